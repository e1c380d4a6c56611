//! Streams of bytes, and file access outside of the runtime's threads.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::PathBuf;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};

use crate::limits::BLOCK_LEN;

/// The content of an object. If it ends with an error, all of its data must be discarded.
pub type ByteStream = BoxStream<'static, io::Result<Bytes>>;

/// Runs blocking work on another thread. The work is completed even if the caller is cancelled.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

/// Reads the first block of a range of a file.
pub(crate) async fn read_block(path: PathBuf, range: Range<u64>) -> io::Result<Bytes> {
    let len = (range.end - range.start).min(BLOCK_LEN as u64);
    blocking(move || {
        let mut block = Vec::with_capacity(len as usize);
        let read = File::open(&path).and_then(|mut file| {
            file.seek(SeekFrom::Start(range.start))?;
            file.take(len).read_to_end(&mut block)
        });
        match read {
            Ok(read) if read as u64 == len => Ok(block.into()),
            Ok(_) => Err(io::Error::other(format!("{} is shorter than it was written", path.display()))),
            Err(cause) => Err(io::Error::other(format!("cannot read {}: {cause}", path.display()))),
        }
    })
    .await
}

/// A range of a stream. What follows it is not read.
pub(crate) fn range_of(all: ByteStream, range: Range<u64>) -> ByteStream {
    let Range { start, end } = range;
    let blocks = futures::stream::try_unfold((all, 0), move |(mut all, mut at)| async move {
        while at < end {
            let block = all.try_next().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
            let within = |offset: u64| offset.saturating_sub(at).min(block.len() as u64) as usize;
            let part = block.slice(within(start)..within(end));
            at += block.len() as u64;
            if !part.is_empty() {
                return Ok(Some((part, (all, at))));
            }
        }
        io::Result::Ok(None)
    });
    blocks.boxed()
}
