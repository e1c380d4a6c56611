//! An `.sst` file: blocks of sorted keys, an index of the blocks, and deleted ranges.

use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::block::{Block, Handle, TRAILER_LEN};
use super::{Deletion, split_internal_key, unsupported};
use crate::input::Input;
use crate::{Error, ErrorKind, Result, limits};

const FOOTER_LEN: u64 = 53;
/// The footer's room for two handles.
const HANDLES_LEN: u64 = 40;
const MAGIC: u64 = 0x88e2_41b7_85f4_cff7;
const CRC32C: u8 = 1;
/// The type of an entry that is a value.
const VALUE: u8 = 1;

/// What is needed to search a table. It is small, and holds no file open.
#[derive(Default)]
pub(crate) struct Table {
    path: PathBuf,
    index: Handle,
    index_has_user_keys: bool,
    index_has_deltas: bool,
    pub(crate) deletions: Vec<Deletion>,
}

impl Table {
    pub(crate) fn open(path: PathBuf) -> Result<Self> {
        let file = TableFile::open(&path)?;
        let mut table = Self { path, ..Self::default() };
        table.read_metadata(&file).map_err(|error| error.within(table.path.display()))?;
        Ok(table)
    }

    /// Calls `visit` with each key from `start` on and its value, until it breaks. Holds one block at a time.
    pub(crate) fn scan<T>(
        &self,
        start: &[u8],
        visit: impl FnMut(&[u8], Bytes) -> Result<ControlFlow<T>>,
    ) -> Result<Option<T>> {
        let file = TableFile::open(&self.path)?;
        self.scan_file(&file, start, visit).map_err(|error| error.within(self.path.display()))
    }

    fn scan_file<T>(
        &self,
        file: &TableFile,
        start: &[u8],
        mut visit: impl FnMut(&[u8], Bytes) -> Result<ControlFlow<T>>,
    ) -> Result<Option<T>> {
        let mut index = file.read_block(self.index)?;
        let mut previous = Handle::default();
        while let Some(handle) = self.next_handle(&mut index, previous)? {
            previous = handle;
            let upper_bound = if self.index_has_user_keys { &index.key[..] } else { split_internal_key(&index.key)?.0 };
            if upper_bound < start {
                continue;
            }

            let mut block = file.read_block(handle)?;
            while let Some(value) = block.next_value()? {
                let (key, kind) = split_internal_key(&block.key)?;
                if kind != VALUE {
                    return Err(unsupported(&format!("an entry of type {kind}")));
                }
                if key >= start
                    && let ControlFlow::Break(result) = visit(key, value)?
                {
                    return Ok(Some(result));
                }
            }
        }
        Ok(None)
    }

    fn next_handle(&self, index: &mut Block, previous: Handle) -> Result<Option<Handle>> {
        if self.index_has_deltas {
            return index.next_delta_handle(previous);
        }
        index.next_value()?.map(|value| Handle::decode(&mut Input::new(value))).transpose()
    }

    fn read_metadata(&mut self, file: &TableFile) -> Result<()> {
        let mut footer = Input::new(file.read(file.len.saturating_sub(FOOTER_LEN), FOOTER_LEN)?);
        let checksum_type = footer.u8()?;
        let mut handles = Input::new(footer.bytes(HANDLES_LEN)?);
        let version = footer.u32()?;
        if footer.u64()? != MAGIC {
            return Err(Error::damaged("the file does not end like a table"));
        }
        if checksum_type != CRC32C || !(2..=5).contains(&version) {
            return Err(unsupported(&format!("format {version} with checksums of type {checksum_type}")));
        }

        let mut names = file.read_block(Handle::decode(&mut handles)?)?;
        self.index = Handle::decode(&mut handles)?;
        while let Some(value) = names.next_value()? {
            let read_block = || file.read_block(Handle::decode(&mut Input::new(value))?);
            match &names.key[..] {
                b"rocksdb.properties" => self.read_properties(read_block()?)?,
                b"rocksdb.range_del" => {
                    let mut block = read_block()?;
                    while let Some(end) = block.next_value()? {
                        self.deletions.push(split_internal_key(&block.key)?.0.to_vec()..end.to_vec());
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn read_properties(&mut self, mut block: Block) -> Result<()> {
        while let Some(value) = block.next_value()? {
            let is_set = value.iter().any(|byte| *byte != 0);
            match &block.key[..] {
                b"rocksdb.index.key.is.user.key" => self.index_has_user_keys = is_set,
                b"rocksdb.index.value.is.delta.encoded" => self.index_has_deltas = is_set,
                b"rocksdb.block.based.table.index.type" if is_set => return Err(unsupported("this type of index")),
                _ => {}
            }
        }
        Ok(())
    }
}

struct TableFile {
    file: File,
    len: u64,
}

impl TableFile {
    fn open(path: &Path) -> Result<Self> {
        let file = File::open(path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => Error::damaged(format!("rocksmq's table {} is missing", path.display())),
            _ => Error::io("open", path, error),
        })?;
        let len = file.metadata().map_err(|error| Error::io("read", path, error))?.len();
        Ok(Self { file, len })
    }

    fn read_block(&self, handle: Handle) -> Result<Block> {
        Block::decode(self.read(handle.offset, handle.len.saturating_add(TRAILER_LEN))?)
    }

    fn read(&self, offset: u64, len: u64) -> Result<Bytes> {
        let mut bytes = match usize::try_from(len) {
            Ok(size) if size <= limits::RECORD_BYTES_MAX && offset.saturating_add(len) <= self.len => vec![0; size],
            _ => return Err(Error::damaged("a block lies beyond the end of the file")),
        };
        self.file.read_exact_at(&mut bytes, offset).map_err(|error| Error::of(ErrorKind::Unavailable, error))?;
        Ok(bytes.into())
    }
}
