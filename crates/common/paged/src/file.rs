//! The temporary file that all tables of a process share. It has no name, so it vanishes with the process.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::limits::{BLOCK_LEN, COMPRESSION_LEVEL};

static SPACE: Mutex<Space> =
    Mutex::new(Space { directory: None, file: None, end: 0, free: BTreeMap::new(), in_use: 0, trouble: None });

struct Space {
    directory: Option<PathBuf>,
    file: Option<Arc<File>>,
    end: u64,
    /// Offsets of unused places, by their length.
    free: BTreeMap<u64, Vec<u64>>,
    in_use: usize,
    trouble: Option<String>,
}

/// Sets the directory of the file, instead of the system's one for temporary files.
pub fn set_directory(directory: PathBuf) {
    SPACE.lock().directory = Some(directory);
}

/// Why the latest page could not be written, so that tables grow in memory; `None` if it was written.
pub fn trouble() -> Option<String> {
    SPACE.lock().trouble.clone()
}

/// A page in the file. Its place is free again when this is dropped.
#[derive(Debug)]
pub(crate) struct Slot {
    file: Arc<File>,
    offset: u64,
    len: usize,
    plain_len: usize,
    checksum: u32,
}

impl Slot {
    /// Writes a page; `None` if that fails.
    pub(crate) fn write(plain: &[u8]) -> Option<Self> {
        let outcome = Self::try_write(plain);
        let mut space = SPACE.lock();
        space.trouble = outcome
            .as_ref()
            .err()
            .map(|cause| format!("cannot write a temporary file in {}: {cause}", space.directory().display()));
        outcome.ok()
    }

    fn try_write(plain: &[u8]) -> io::Result<Self> {
        let bytes = zstd::bulk::compress(plain, COMPRESSION_LEVEL)?;
        let (file, offset) = SPACE.lock().allocate(room_for(bytes.len()))?;
        let slot = Self { file, offset, len: bytes.len(), plain_len: plain.len(), checksum: crc32c::crc32c(&bytes) };
        slot.file.write_all_at(&bytes, offset)?;
        Ok(slot)
    }

    pub(crate) fn read(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.len];
        self.file.read_exact_at(&mut bytes, self.offset)?;
        if crc32c::crc32c(&bytes) != self.checksum {
            return Err(io::Error::other("its content has changed"));
        }
        zstd::bulk::decompress(&bytes, self.plain_len)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        SPACE.lock().release(self.offset, room_for(self.len));
    }
}

impl Space {
    fn directory(&self) -> PathBuf {
        self.directory.clone().unwrap_or_else(std::env::temp_dir)
    }

    fn allocate(&mut self, len: u64) -> io::Result<(Arc<File>, u64)> {
        let file = match self.file.clone() {
            Some(file) => file,
            None => Arc::new(tempfile::tempfile_in(self.directory())?),
        };
        self.file = Some(file.clone());
        self.in_use += 1;

        let offset = self.free.get_mut(&len).and_then(Vec::pop).unwrap_or(self.end);
        self.end = self.end.max(offset + len);
        Ok((file, offset))
    }

    fn release(&mut self, offset: u64, len: u64) {
        self.in_use -= 1;
        self.free.entry(len).or_default().push(offset);
        if self.in_use == 0 {
            // closing the file returns its space
            self.file = None;
            self.end = 0;
            self.free.clear();
        }
    }
}

fn room_for(len: usize) -> u64 {
    (len as u64).next_multiple_of(BLOCK_LEN)
}
