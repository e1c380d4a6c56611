//! Immutable files with the data of written objects and parts.

use std::fs::File;
use std::io::{self, Read, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::BytesMut;
use eyrie_disk::atomic;
use futures::{Stream, StreamExt, TryStreamExt};
use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};

use crate::limits::{BLOCK_LEN, BODY_LEN_MAX};
use crate::streams::{ByteStream, blocking, read_block};

/// Bytes per checksum. A part of the stored format.
const CHECKED_LEN: usize = 512 << 10;
const _: () = assert!(CHECKED_LEN <= BLOCK_LEN);

/// What the table stores of a file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct BlobRecord {
    /// The file's name.
    pub(super) id: u64,
    pub(crate) len: u64,
    pub(crate) md5: [u8; 16],
    /// CRC-32C of each block.
    checksums: Vec<u32>,
}

/// A file. It is deleted with its last reference, unless the table may name it.
#[derive(Debug)]
pub(crate) struct Blob {
    pub(crate) record: BlobRecord,
    path: PathBuf,
    is_recorded: AtomicBool,
}

impl Blob {
    /// A file that the table names.
    pub(super) fn recorded(dir: &Path, record: BlobRecord) -> Self {
        Self { path: dir.join(record.id.to_string()), record, is_recorded: true.into() }
    }

    /// Writes a new file, durably.
    pub(super) async fn write(
        dir: &Path,
        id: u64,
        content: impl Stream<Item = io::Result<bytes::Bytes>>,
    ) -> io::Result<Arc<Self>> {
        let mut blob = Self::recorded(dir, BlobRecord { id, len: 0, md5: [0; 16], checksums: Vec::new() });
        blob.set_recorded(false);
        let mut file = atomic::create(&blob.path)?;
        let mut md5 = Md5::new();
        let mut content = std::pin::pin!(content.fuse());
        let mut buffer = BytesMut::new();
        loop {
            while buffer.len() < CHECKED_LEN
                && let Some(bytes) = content.try_next().await?
            {
                buffer.extend_from_slice(&bytes);
            }
            let block = buffer.split_to(buffer.len().min(CHECKED_LEN));
            if block.is_empty() {
                break;
            }
            blob.record.len += block.len() as u64;
            if blob.record.len > BODY_LEN_MAX {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            blob.record.checksums.push(crc32c::crc32c(&block));
            (file, md5) = blocking(move || file.write_all(&block).map(|()| (file, md5.chain_update(&block)))).await?;
        }
        blob.record.md5 = md5.finalize().into();
        let dir = dir.to_owned();
        blocking(move || file.sync_all().and_then(|()| atomic::sync_dir(&dir))).await?;
        Ok(Arc::new(blob))
    }

    /// Moves a file of the same file system here, durably.
    pub(super) fn move_in(dir: &Path, id: u64, from: &Path) -> io::Result<Arc<Self>> {
        let mut blob = Self::recorded(dir, BlobRecord { id, len: 0, md5: [0; 16], checksums: Vec::new() });
        blob.set_recorded(false);
        let file = File::options().read(true).write(true).open(from)?;

        let mut md5 = Md5::new();
        let mut block = Vec::with_capacity(CHECKED_LEN);
        while (&file).take(CHECKED_LEN as u64).read_to_end(&mut block)? > 0 {
            blob.record.len += block.len() as u64;
            blob.record.checksums.push(crc32c::crc32c(&block));
            md5.update(&block);
            block.clear();
        }
        blob.record.md5 = md5.finalize().into();

        file.sync_all()?;
        atomic::rename(from, &blob.path)?;
        Ok(Arc::new(blob))
    }

    pub(super) fn set_recorded(&self, is_recorded: bool) {
        self.is_recorded.store(is_recorded, Ordering::Relaxed);
    }

    /// The MD5 in hexadecimal digits.
    pub(crate) fn etag(&self) -> String {
        format!("{:032x}", u128::from_be_bytes(self.record.md5))
    }

    /// Reads a range, and verifies each block.
    pub(super) fn read(self: Arc<Self>, range: Range<u64>) -> ByteStream {
        let Range { start, end } = range;
        let step = CHECKED_LEN as u64;
        let blocks = futures::stream::iter(start / step..end.div_ceil(step)).then(move |number| {
            let blob = self.clone();
            let at = number * step;
            async move {
                let block = read_block(blob.path.clone(), at..blob.record.len.min(at + step)).await?;
                if blob.record.checksums.get(number as usize) != Some(&crc32c::crc32c(&block)) {
                    let path = blob.path.display();
                    return Err(io::Error::other(format!("{path} is damaged: checksum mismatch at offset {at}")));
                }
                Ok(block.slice(start.saturating_sub(at) as usize..(end - at).min(step) as usize))
            }
        });
        blocks.boxed()
    }
}

impl Drop for Blob {
    fn drop(&mut self) {
        if !*self.is_recorded.get_mut() {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}
