//! One cached object, which can be read while it is downloaded.

use std::io::{self, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use eyrie_disk::atomic;
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::Wanted;
use crate::limits::BLOCK_LEN;
use crate::origin::Verification;
use crate::streams::{ByteStream, blocking, read_block};

/// An object in memory, or in a file that is deleted on drop. Its readers subscribe to its progress.
pub(super) struct Entry {
    file: Option<PathBuf>,
    len: u64,
    /// Whether bytes are verified when they are written, and not only at the end.
    is_verified_in_order: bool,
    /// Without a file: the blocks with their offsets.
    blocks: Mutex<Vec<(u64, Bytes)>>,
    progress: watch::Sender<Progress>,
}

#[derive(Clone)]
enum Progress {
    Written(u64),
    Verified,
    Failed(String),
}

impl Entry {
    pub(super) fn new(wanted: &Wanted, file: Option<PathBuf>) -> Self {
        let len = wanted.len;
        let is_verified_in_order = wanted.verification != Verification::AtEnd;
        Self {
            file,
            len,
            is_verified_in_order,
            blocks: Mutex::default(),
            progress: watch::Sender::new(Progress::Written(0)),
        }
    }

    pub(super) async fn write(&self, mut content: ByteStream) -> io::Result<()> {
        let file = self.file.as_deref().map(atomic::create).transpose()?.map(Arc::new);
        let mut written = 0;
        while let Some(block) = content.try_next().await? {
            let at = written;
            written += block.len() as u64;
            match file.clone() {
                Some(file) => blocking(move || (&*file).write_all(&block)).await?,
                // a small block may be a part of a large buffer, which it would keep
                None if block.len() < BLOCK_LEN / 4 => self.blocks.lock().push((at, Bytes::copy_from_slice(&block))),
                None => self.blocks.lock().push((at, block)),
            }
            self.progress.send_replace(Progress::Written(written));
        }
        Ok(())
    }

    /// Tells the readers how the download has ended.
    pub(super) fn finish(&self, result: io::Result<()>) {
        self.progress
            .send_replace(result.map_or_else(|error| Progress::Failed(error.to_string()), |()| Progress::Verified));
    }

    pub(super) fn has_readers(&self) -> bool {
        !self.progress.is_closed()
    }

    pub(super) async fn without_readers(&self) {
        self.progress.closed().await;
    }

    /// Reads a range, as far as it is verified.
    pub(super) fn read(self: Arc<Self>, range: Range<u64>) -> ByteStream {
        let Range { start, end } = range;
        let progress = self.progress.subscribe();
        let blocks =
            futures::stream::try_unfold((self, progress, start), move |(entry, mut progress, at)| async move {
                if at >= end {
                    return Ok(None);
                }
                // a reader who leaves before the download has ended would cancel it
                let may_send = |len: u64| entry.is_verified_in_order && len > at && len < entry.len;
                let has_more = |now: &Progress| !matches!(*now, Progress::Written(len) if !may_send(len));
                let now = progress.wait_for(has_more).await.map_err(io::Error::other)?.clone();
                let block = match now {
                    Progress::Written(len) => entry.block(at..len.min(end)).await?,
                    Progress::Verified => entry.block(at..end).await?,
                    Progress::Failed(why) => return Err(io::Error::other(why)),
                };
                let next = at + block.len() as u64;
                Ok(Some((block, (entry, progress, next))))
            });
        blocks.boxed()
    }

    /// The first block of a range that is written.
    async fn block(&self, range: Range<u64>) -> io::Result<Bytes> {
        if let Some(file) = &self.file {
            return read_block(file.clone(), range).await;
        }
        let blocks = self.blocks.lock();
        let found = blocks.get(blocks.partition_point(|(at, block)| at + block.len() as u64 <= range.start));
        let (at, block) = found.ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(block.slice((range.start - at) as usize..(range.end - at).min(block.len() as u64) as usize))
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        if let Some(file) = &self.file {
            let _ = std::fs::remove_file(file);
        }
    }
}
