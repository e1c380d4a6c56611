//! Keys and values that are read many times from first to last. Their lists of objects can be larger than memory.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use bytes::{Buf, BufMut, Bytes};
use eyrie_archive::Result;
use eyrie_archive::scratch::{create_temporary, temporary_fault};
use eyrie_state::record;

use crate::limits::KEY_BLOCKS;

/// Encoded `mvccpb.KeyValue`s in blocks, of which the first are in memory and the others in a temporary file.
///
/// A failure of that file ends an iteration early. So results count only after [`Pairs::check`].
#[derive(Debug)]
pub(crate) struct Pairs {
    scratch: PathBuf,
    /// The size of a block, and the number of those in memory.
    shape: (usize, usize),
    /// The block that is being filled.
    filling: Vec<u8>,
    blocks: Vec<Block>,
    file: Option<File>,
    file_len: u64,
    failure: OnceLock<io::Error>,
}

/// Records, each after its length.
#[derive(Debug)]
enum Block {
    Memory(Bytes),
    File { offset: u64, len: usize, checksum: u32 },
}

impl Pairs {
    /// A temporary file is made in the folder `scratch`.
    pub(crate) fn new(scratch: &Path) -> Self {
        let scratch = scratch.to_owned();
        let failure = OnceLock::new();
        Self { scratch, shape: KEY_BLOCKS, filling: Vec::new(), blocks: Vec::new(), file: None, file_len: 0, failure }
    }

    /// Appends a record. It is visible after [`Pairs::finish`].
    pub(crate) fn push(&mut self, record: &[u8]) {
        self.filling.put_u64_le(record.len() as u64);
        self.filling.extend_from_slice(record);
        if self.filling.len() >= self.shape.0 {
            self.close_block();
        }
    }

    /// Fails if a record could not be stored.
    pub(crate) fn finish(&mut self) -> Result<()> {
        self.close_block();
        self.check()
    }

    /// Fails if a record could not be stored or read.
    pub(crate) fn check(&self) -> Result<()> {
        self.failure.get().map_or(Ok(()), |cause| Err(temporary_fault(&self.scratch, cause)))
    }

    /// Keys and values. Each keeps its block in memory.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Bytes, Bytes)> + Clone {
        self.records().map(|record| {
            let view = record::view_valid(&record);
            (record.slice(view.key), record.slice(view.value))
        })
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Bytes> + Clone {
        let mut blocks = self.blocks.iter();
        let mut rest = Bytes::new();
        std::iter::from_fn(move || {
            while rest.is_empty() {
                rest = self.read(blocks.next()?).map_err(|cause| self.failure.set(cause)).ok()?;
            }
            let len = rest.get_u64_le() as usize;
            Some(rest.split_to(len))
        })
    }

    fn close_block(&mut self) {
        let bytes = std::mem::take(&mut self.filling);
        if self.blocks.len() < self.shape.1 {
            self.blocks.push(Block::Memory(bytes.into_boxed_slice().into()));
        } else if let Err(cause) = self.write(&bytes) {
            let _ = self.failure.set(cause);
        }
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let file = match self.file.take() {
            Some(file) => file,
            None => create_temporary(&self.scratch)?,
        };
        self.file.insert(file).write_all_at(bytes, self.file_len)?;

        self.blocks.push(Block::File { offset: self.file_len, len: bytes.len(), checksum: crc32c::crc32c(bytes) });
        self.file_len += bytes.len() as u64;
        Ok(())
    }

    fn read(&self, block: &Block) -> io::Result<Bytes> {
        match *block {
            Block::Memory(ref bytes) => Ok(bytes.clone()),
            Block::File { offset, len, checksum } => {
                let mut bytes = vec![0; len];
                self.file.as_ref().ok_or(io::ErrorKind::NotFound)?.read_exact_at(&mut bytes, offset)?;
                if crc32c::crc32c(&bytes) != checksum {
                    return Err(io::Error::other("its content differs from what was written"));
                }
                Ok(bytes.into())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use eyrie_api::mvccpb::KeyValue;
    use prost::Message;

    use super::*;

    #[test]
    fn pairs_in_the_file_are_read_back_and_damage_to_it_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let mut pairs = Pairs { shape: (100, 2), ..Pairs::new(dir.path()) };
        let written: Vec<(Bytes, Bytes)> = (0..100).map(|n| (format!("key {n}").into(), vec![7; n].into())).collect();
        for (key, value) in written.clone() {
            pairs.push(&KeyValue { key, value, ..KeyValue::default() }.encode_to_vec());
        }
        pairs.finish().unwrap();
        assert_eq!(pairs.iter().collect::<Vec<_>>(), written);
        pairs.check().unwrap();

        pairs.file.as_ref().unwrap().write_all_at(b"x", 1000).unwrap();
        assert!(pairs.iter().count() < written.len() && pairs.check().is_err());
    }
}
