//! The files of one log on Milvus's volume. A segment is one file: its blocks, and once it is completed, its footer.

use std::fs::{File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::format::{
    BLOCK_HEADER_LEN, Block, BlockHead, BlockIndex, FILE_END_LEN, FileEnd, HEADER_LEN, check_header, has_block_head,
    read_file_end,
};
use crate::{Error, Result, files, limits};

const DATA: &str = "data.log";
/// The writer of a segment holds a lock on this file.
const LOCK: &str = "write.lock";
/// A new writer creates this file when it takes a segment from one that has crashed.
const FENCE: &str = "write.fence";

#[derive(Clone)]
pub(super) struct LocalLog(PathBuf);

/// A segment's file, as it was when it was opened.
pub(super) struct SegmentFile {
    file: File,
    path: PathBuf,
    len: u64,
    pub(super) end: FileEnd,
    /// See [`check_header`].
    pub(super) warning: Option<String>,
}

impl LocalLog {
    pub(super) fn new(folder: &Path, id: u64) -> Self {
        Self(folder.join(id.to_string()))
    }

    /// The lowest segment from `first` on that has a file. Woodpecker's readers create empty folders.
    pub(super) fn first_segment_from(&self, first: i64) -> Result<Option<i64>> {
        let mut segments = list_numbers(&self.0)?;
        segments.retain(|segment| *segment >= first);
        for segment in segments {
            if files::exists(&self.folder(segment).join(DATA))? {
                return Ok(Some(segment));
            }
        }
        Ok(None)
    }

    pub(super) fn open(&self, segment: i64) -> Result<Option<SegmentFile>> {
        let path = self.folder(segment).join(DATA);
        let file = match File::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(|error| Error::io("open", &path, error))?,
        };
        let len = file.metadata().map_err(|error| Error::io("read", &path, error))?.len();

        let mut opened = SegmentFile { file, path, len, end: FileEnd::Open, warning: None };
        opened.warning =
            check_header(opened.read(0, HEADER_LEN)?).map_err(|error| error.within(opened.path.display()))?;
        let end = opened.read(len.saturating_sub(FILE_END_LEN as u64), FILE_END_LEN)?;
        opened.end = read_file_end(&end).map_err(|error| error.within(opened.path.display()))?;
        Ok(Some(opened))
    }

    /// Whether the writer of a segment has crashed, and so may have left half a block.
    pub(super) fn is_fenced(&self, segment: i64) -> Result<bool> {
        files::exists(&self.folder(segment).join(FENCE))
    }

    /// Writes durably at an offset of a segment's file, and removes whatever an interrupted write has left there.
    pub(super) fn write_at(&self, segment: i64, offset: u64, bytes: &[u8]) -> Result<()> {
        let folder = self.folder(segment);
        let path = folder.join(DATA);
        if !files::exists(&path)? {
            files::create_folder(&folder)?;
            files::create_file(&folder, DATA)?;
            files::sync(&folder)?;
        }

        let written = File::options().append(true).open(&path).and_then(|mut file| {
            file.set_len(offset)?;
            file.write_all(bytes)?;
            file.sync_all()
        });
        written.map_err(|error| Error::io("write", &path, error))
    }

    fn folder(&self, segment: i64) -> PathBuf {
        self.0.join(segment.to_string())
    }
}

impl SegmentFile {
    /// The block at an offset, if it is there in its whole length. Its entries are not read.
    pub(super) fn find_block(&self, offset: u64) -> Result<Option<BlockIndex>> {
        let head_len = if offset == 0 { BlockHead::LEN_MAX } else { BLOCK_HEADER_LEN };
        let head = self.read(offset, head_len)?;
        if head.len() < head_len {
            return Ok(None);
        }

        match BlockHead::decode(head) {
            Ok(BlockHead { index, .. }) => Ok((offset + u64::from(index.size) <= self.len).then_some(index)),
            // the index, or what a crash has left
            Err(_) => Ok(None),
        }
    }

    /// The entries of a block; `None` if its checksum is wrong.
    pub(super) fn read_block(&self, offset: u64, index: BlockIndex) -> Result<Option<Block>> {
        if index.size as usize > limits::RECORD_BYTES_MAX {
            return Ok(None);
        }
        Ok(Block::decode(self.read(offset, index.size as usize)?).ok())
    }

    /// All blocks up to the first one that is not whole.
    pub(super) fn list_blocks(&self) -> Result<Vec<BlockIndex>> {
        let mut blocks = Vec::new();
        let mut offset = 0;
        while let Some(index) = self.find_block(offset)? {
            blocks.push(index);
            offset += u64::from(index.size);
        }
        Ok(blocks)
    }

    /// Whether a block begins anywhere after an offset at which none can be read.
    pub(super) fn has_block_after(&self, offset: u64) -> Result<bool> {
        // A block that is being written has a header, and rows in it could look like another one.
        let head = self.read(offset, BlockHead::LEN_MAX)?;
        if let Ok(BlockHead { index, .. }) = BlockHead::decode(head) {
            return Ok(self.find_block(offset + u64::from(index.size))?.is_some());
        }
        Ok(has_block_head(&self.read(offset + 1, limits::RECORD_BYTES_MAX)?))
    }

    pub(super) fn damage(&self, what: &str) -> Error {
        Error::damaged(format!("{} {what}", self.path.display()))
    }

    /// Reads up to `len` bytes.
    fn read(&self, offset: u64, len: usize) -> Result<Bytes> {
        let left = usize::try_from(self.len.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; len.min(left)];
        self.file.read_exact_at(&mut bytes, offset).map_err(|error| Error::io("read", &self.path, error))?;
        Ok(bytes.into())
    }
}

/// See [`crate::Queue::move_aside`].
pub(super) fn move_aside(folder: &Path, suffix: &str) -> Result<Vec<PathBuf>> {
    if !files::exists(folder)? {
        return Ok(Vec::new());
    }
    check_unlocked(folder)?;

    let target = files::name_aside(folder, suffix)?;
    files::rename(folder, &target)?;
    files::sync(folder.parent().unwrap_or(&target))?;
    Ok(vec![target])
}

/// See [`crate::Queue::check_unlocked`].
pub(super) fn check_unlocked(folder: &Path) -> Result<()> {
    for id in list_numbers(folder)? {
        let log = folder.join(id.to_string());
        for segment in list_numbers(&log)? {
            let Ok(lock) = File::open(log.join(segment.to_string()).join(LOCK)) else { continue };
            if matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)) {
                return Err(Error::not_empty(format!("{} is in use by Milvus", folder.display())));
            }
        }
    }
    Ok(())
}

/// The names in a folder that are numbers, in their order. A folder that does not exist has none.
fn list_numbers(folder: &Path) -> Result<Vec<i64>> {
    let names = if files::exists(folder)? { files::list(folder)? } else { Vec::new() };
    let mut numbers: Vec<i64> = names.iter().filter_map(|name| name.to_str()?.parse().ok()).collect();
    numbers.sort_unstable();
    Ok(numbers)
}
