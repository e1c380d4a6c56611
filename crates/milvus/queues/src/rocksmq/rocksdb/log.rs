//! RocksDB's log format, of `.log` files and manifests: records, split into fragments at every 32 KiB.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::checksum;
use crate::{Error, Result, limits};

const BLOCK_LEN: u64 = 32 << 10;
/// Checksum (4 bytes), length (2) and type (1) of a fragment.
const HEADER_LEN: usize = 7;

const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;

/// A log that may be growing.
pub(crate) struct LogReader {
    path: PathBuf,
    /// Stays readable when RocksDB deletes it.
    file: File,
    /// Device and inode.
    identity: (u64, u64),
    /// The length at the last refresh. Nothing beyond it is read.
    len: u64,
    /// The rest of one block, so that small records don't take a system call each.
    buffer: Vec<u8>,
    buffer_offset: u64,
}

/// A complete record.
pub(crate) struct Record {
    pub(crate) content: Bytes,
    /// The offset from which the next record is read.
    pub(crate) end: u64,
}

impl LogReader {
    pub(crate) fn open(path: &Path) -> Result<Self> {
        let file = File::open(path).map_err(|error| Error::io("open", path, error))?;
        let metadata = file.metadata().map_err(|error| Error::io("read", path, error))?;
        let identity = (metadata.dev(), metadata.ino());
        Ok(Self { path: path.to_owned(), file, identity, len: metadata.len(), buffer: Vec::new(), buffer_offset: 0 })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Makes appended records readable. Returns false if the file was removed, replaced or truncated.
    pub(crate) fn try_refresh(&mut self) -> bool {
        self.buffer.clear();
        match std::fs::metadata(&self.path) {
            Ok(metadata) if (metadata.dev(), metadata.ino()) == self.identity && metadata.len() >= self.len => {
                self.len = metadata.len();
                true
            }
            _ => false,
        }
    }

    /// Reads the record at `offset`. Returns `None` if it is not completely written yet.
    pub(crate) fn read(&mut self, mut offset: u64) -> Result<Option<Record>> {
        let mut content = Vec::new();
        let mut is_continued = false;
        loop {
            if block_room(offset) < HEADER_LEN {
                offset = offset.next_multiple_of(BLOCK_LEN);
            }
            let start = content.len();
            let Some(kind) = self.read_fragment(offset, &mut content)? else { return Ok(None) };
            let end = offset + (HEADER_LEN + content.len() - start) as u64;

            match (kind, is_continued) {
                (FULL, false) | (LAST, true) => return Ok(Some(Record { content: content.into(), end })),
                (FIRST, false) => content.reserve_exact(self.continuation_len(end)),
                (MIDDLE, true) if content.len() <= limits::RECORD_BYTES_MAX => {}
                _ => return Err(self.damage(offset, "a part of a record is missing or of an unknown type")),
            }
            is_continued = true;
            offset = end;
        }
    }

    /// Appends the fragment at `offset` to `content`, and returns its type.
    fn read_fragment(&mut self, offset: u64, content: &mut Vec<u8>) -> Result<Option<u8>> {
        let Some((&header, rest)) = self.rest_of_block(offset)?.split_first_chunk::<HEADER_LEN>() else {
            return Ok(None);
        };
        let [c0, c1, c2, c3, l0, l1, kind] = header;
        let len = usize::from(u16::from_le_bytes([l0, l1]));

        match rest.get(..len) {
            Some(data) if checksum(&[kind], data) == u32::from_le_bytes([c0, c1, c2, c3]) => {
                content.extend_from_slice(data);
                Ok(Some(kind))
            }
            None if HEADER_LEN + len <= block_room(offset) => Ok(None),
            _ => {
                // After a power failure, a file may end in zeros.
                if header == [0; HEADER_LEN] && self.is_zero_from(offset)? {
                    return Ok(None);
                }
                Err(self.damage(offset, "a record has a wrong checksum or length"))
            }
        }
    }

    /// An upper bound for the rest of a record, so that a large one is not copied as its buffer grows.
    fn continuation_len(&self, mut offset: u64) -> usize {
        let mut len = block_room(0);
        let mut header = [0; HEADER_LEN];
        while len < limits::RECORD_BYTES_MAX && self.file.read_exact_at(&mut header, offset).is_ok() {
            if header[HEADER_LEN - 1] != MIDDLE {
                return len - block_room(0) + usize::from(u16::from_le_bytes([header[4], header[5]]));
            }
            len += block_room(0);
            offset += BLOCK_LEN;
        }
        len
    }

    fn is_zero_from(&mut self, mut offset: u64) -> Result<bool> {
        while offset < self.len {
            if self.rest_of_block(offset)?.iter().any(|byte| *byte != 0) {
                return Ok(false);
            }
            offset += block_room(offset) as u64;
        }
        Ok(true)
    }

    /// The bytes from `offset` to the end of its block or of the file.
    fn rest_of_block(&mut self, offset: u64) -> Result<&[u8]> {
        let skipped = offset.checked_sub(self.buffer_offset).and_then(|skipped| usize::try_from(skipped).ok());
        if let Some(skipped) = skipped
            && skipped < self.buffer.len()
        {
            return Ok(&self.buffer[skipped..]);
        }

        let remaining = usize::try_from(self.len.saturating_sub(offset)).unwrap_or(usize::MAX);
        self.buffer.resize(block_room(offset).min(remaining), 0);
        self.buffer_offset = offset;
        if let Err(error) = self.file.read_exact_at(&mut self.buffer, offset) {
            self.buffer.clear();
            return Err(Error::io("read", &self.path, error));
        }
        Ok(&self.buffer)
    }

    fn damage(&self, offset: u64, what: &str) -> Error {
        Error::damaged(format!("{} is damaged at byte {offset}: {what}", self.path.display()))
    }
}

/// Writes a new log.
pub(crate) struct LogWriter<W> {
    pub(crate) output: W,
    offset: u64,
}

impl<W: Write> LogWriter<W> {
    pub(crate) fn new(output: W) -> Self {
        Self { output, offset: 0 }
    }

    pub(crate) fn append(&mut self, mut record: &[u8]) -> io::Result<()> {
        let mut is_first = true;
        while is_first || !record.is_empty() {
            let room = block_room(self.offset);
            if room < HEADER_LEN {
                self.write(&[0; HEADER_LEN][..room])?;
                continue;
            }

            let (data, rest) = record.split_at(record.len().min(room - HEADER_LEN));
            let kind = match (is_first, rest.is_empty()) {
                (true, true) => FULL,
                (true, false) => FIRST,
                (false, false) => MIDDLE,
                (false, true) => LAST,
            };
            self.write(&checksum(&[kind], data).to_le_bytes())?;
            self.write(&(data.len() as u64).to_le_bytes()[..2])?;
            self.write(&[kind])?;
            self.write(data)?;
            record = rest;
            is_first = false;
        }
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.offset += bytes.len() as u64;
        self.output.write_all(bytes)
    }
}

/// The bytes from `offset` to the end of its block.
fn block_room(offset: u64) -> usize {
    usize::try_from(BLOCK_LEN - offset % BLOCK_LEN).unwrap_or_default()
}
