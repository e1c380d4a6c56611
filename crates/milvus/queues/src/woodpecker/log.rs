//! The objects of one log.

use std::collections::BTreeSet;

use bytes::Bytes;
use eyrie_object_storage::bucket::Bucket;
use futures::TryStreamExt;

use super::format::{Block, BlockHead, Footer};
use crate::{Error, Result, limits};

pub(super) const FOOTER_NAME: &str = "footer.blk";

/// The size of the object with which a new writer takes the name of the old one's next block.
const FENCE_LEN: usize = 1;

#[derive(Clone)]
pub(super) struct Log(Bucket);

/// What is stored under the name of a block.
pub(super) enum Slot {
    Block(Block),
    Fence,
    Missing,
}

impl Log {
    pub(super) fn new(bucket: &Bucket, id: u64) -> Result<Self> {
        Ok(Self(bucket.below(&id.to_string())?))
    }

    /// The lowest segment from `first` on that has objects.
    pub(super) async fn first_segment_from(&self, first: i64) -> Result<Option<i64>> {
        let folders = or_missing(self.0.folders().await)?.unwrap_or_default();
        let segments: BTreeSet<i64> = folders.iter().filter_map(|name| name.parse().ok()).collect();
        for segment in segments.into_iter().filter(|segment| *segment >= first) {
            // A file system keeps empty folders.
            if !self.list(segment).await?.is_empty() {
                return Ok(Some(segment));
            }
        }
        Ok(None)
    }

    /// The names of a segment's objects.
    pub(super) async fn list(&self, segment: i64) -> Result<BTreeSet<String>> {
        let prefix = format!("{segment}/");
        let entries: Vec<_> = or_missing(self.0.list(&prefix).try_collect().await)?.unwrap_or_default();
        Ok(entries.iter().filter_map(|entry| Some(entry.key.strip_prefix(&prefix)?.to_owned())).collect())
    }

    /// The size of an object, if it exists.
    pub(super) async fn find_size(&self, segment: i64, name: &str) -> Result<Option<u64>> {
        Ok(self.0.stat(&format!("{segment}/{name}")).await?.map(|stat| stat.len))
    }

    /// Downloads only the head of a block. `None` unless the object has one, and the length that it names.
    pub(super) async fn read_head(&self, segment: i64, name: String) -> Result<Option<BlockHead>> {
        let key = format!("{segment}/{name}");
        let opened = self.0.read_stream(&key, 0..BlockHead::LEN_MAX as u64).await;
        let Some(reading) = or_missing(opened)? else { return Ok(None) };
        let len = reading.stat.len;

        let Some(chunks) = or_missing(reading.bytes.try_collect::<Vec<Bytes>>().await)? else { return Ok(None) };
        let start: Vec<u8> = chunks.concat();
        let head = BlockHead::decode(start.into()).ok();
        Ok(head.filter(|head| u64::from(head.index.size) == len))
    }

    pub(super) async fn read_footer(&self, segment: i64) -> Result<Option<Footer>> {
        let object = self.read(segment, FOOTER_NAME).await?;
        object.map(Footer::decode).transpose().map_err(|error| error.within(self.address(segment, FOOTER_NAME)))
    }

    pub(super) async fn read_block(&self, segment: i64, name: &str) -> Result<Slot> {
        match self.read(segment, name).await? {
            None => Ok(Slot::Missing),
            Some(object) if object.len() == FENCE_LEN => Ok(Slot::Fence),
            Some(object) => {
                Block::decode(object).map(Slot::Block).map_err(|error| error.within(self.address(segment, name)))
            }
        }
    }

    pub(super) async fn write(&self, segment: i64, name: &str, object: Vec<u8>) -> Result<()> {
        Ok(self.0.put(&format!("{segment}/{name}"), object).await?)
    }

    pub(super) fn address(&self, segment: i64, name: &str) -> String {
        format!("{}/{segment}/{name}", self.0)
    }

    pub(super) fn damage(&self, segment: i64, name: &str, what: &str) -> Error {
        Error::damaged(format!("{} {what}", self.address(segment, name)))
    }

    async fn read(&self, segment: i64, name: &str) -> Result<Option<Bytes>> {
        or_missing(self.0.read_max(&format!("{segment}/{name}"), limits::RECORD_BYTES_MAX as u64).await)
    }
}

pub(super) fn block_name(number: u32) -> String {
    format!("{number}.blk")
}

/// The first missing block from `first` on. Blocks are uploaded in parallel, and those behind a gap are not acknowledged.
pub(super) fn find_missing_block(names: &BTreeSet<String>, first: u32) -> u32 {
    (first..u32::MAX).find(|number| !names.contains(&block_name(*number))).unwrap_or(u32::MAX)
}

pub(super) fn find_lowest_block(names: &BTreeSet<String>) -> Option<u32> {
    names.iter().filter_map(|name| name.strip_suffix(".blk")?.parse().ok()).min()
}

fn or_missing<T>(result: eyrie_object_storage::Result<T>) -> Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.is_not_found() || error.is_missing_bucket() => Ok(None),
        Err(error) => Err(error.into()),
    }
}
