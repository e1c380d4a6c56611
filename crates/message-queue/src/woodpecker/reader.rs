//! Follows logs of Woodpecker through the bucket alone, unless they are those of a service.

use std::collections::HashMap;

use async_trait::async_trait;
use bytes::Bytes;
use eyrie_object_storage::bucket::Bucket;
use prost::Message as _;
use tokio::time::Instant;

use super::Position;
use super::format::{Block, Footer};
use super::log::{FOOTER_NAME, Log, Slot, block_name, find_lowest_block, find_missing_block};
use super::service_reader::{Keys, ServiceReader};
use crate::batch::BatchBuilder;
use crate::message::Envelope;
use crate::{Batch, Channel, Message, QueueReader, Result, limits};

pub(crate) struct Reader {
    bucket: Bucket,
    /// Where the last read of each log ended.
    cursors: HashMap<u64, Cursor>,
    /// Since when a log's segment has been seen without a footer, but with a later segment.
    unfinished_since: HashMap<(u64, i64), Instant>,
    service: ServiceReader,
}

struct Cursor {
    message: Message,
    /// The block with the entry after the message, if the segment was active.
    next_block: Option<u32>,
    /// When the bucket was last searched for this position.
    listed_at: Instant,
}

/// One read of one log.
pub(super) struct Scan {
    pub(super) log: Log,
    pub(super) batch: BatchBuilder,
    /// The first position that is not in the batch yet.
    pub(super) next: Position,
    /// The block to continue with, if the segment is active and that is known.
    next_block: Option<u32>,
    /// The value of `next_block` after the batch's last message.
    block_after_last: Option<u32>,
    /// The block with which the segment begins.
    first_block: u32,
}

/// Where the read of a segment stopped.
pub(super) enum SegmentEnd {
    BatchEnded,
    /// Nothing can be added to the segment.
    Closed,
    /// The segment is active, or does not exist.
    Open,
}

/// Where the read of a log stopped.
enum LogEnd {
    BatchEnded,
    Reached,
    /// At a segment that may still grow, although a later one exists.
    UnfinishedSegment,
}

impl Reader {
    pub(crate) fn new(bucket: &Bucket) -> Self {
        let service = ServiceReader::new(bucket);
        Self { bucket: bucket.clone(), cursors: HashMap::new(), unfinished_since: HashMap::new(), service }
    }
}

#[async_trait]
impl QueueReader for Reader {
    async fn read(&mut self, channel: &Channel, from: &[u8], max_bytes: usize) -> Result<Batch> {
        let from = Position::from_id(from)?.max(Position::default());
        let Some(id) = channel.log_id else { return Ok(BatchBuilder::new(from.id(), max_bytes).finish_at_end()) };
        if channel.is_served() {
            return self.service.read(id, Keys::of(channel), from, max_bytes).await;
        }
        let mut scan = Scan::new(Log::new(&self.bucket, id)?, from, max_bytes);

        let cursor = self.cursors.remove(&id).filter(|cursor| {
            cursor.message.id == from.id() && cursor.listed_at.elapsed() < limits::WOODPECKER_CURSOR_LIFETIME
        });
        let listed_at = cursor.as_ref().map_or_else(Instant::now, |cursor| cursor.listed_at);
        let is_resumed = cursor.is_some();
        let mut end = match cursor {
            Some(cursor) => scan.resume(cursor).await?,
            None => scan.run(Search::Listing).await?,
        };

        // Milvus also begins a segment when it starts on an emptied log. The remembered message must not hide that loss.
        if is_resumed && scan.last_segment() != Some(from.segment) {
            scan = Scan::new(scan.log, from, max_bytes);
            end = scan.run(Search::Listing).await?;
        }

        if matches!(end, LogEnd::UnfinishedSegment) {
            let since = self.unfinished_since.entry((id, scan.next.segment)).or_insert_with(Instant::now);
            if since.elapsed() > limits::WOODPECKER_FOOTER_TIMEOUT {
                return Err(scan.missing_footer());
            }
        } else {
            self.unfinished_since.retain(|(log_id, _), _| *log_id != id);
        }

        if let Some(last) = scan.batch.last()
            && last.size() <= limits::CACHED_MESSAGE_BYTES_MAX
        {
            // The payload is a part of a block, which must not stay in memory.
            let message = Message { payload: Bytes::copy_from_slice(&last.payload), ..last.clone() };
            self.cursors.insert(id, Cursor { message, next_block: scan.block_after_last, listed_at });
        }
        Ok(if matches!(end, LogEnd::Reached) { scan.batch.finish_at_end() } else { scan.batch.finish_early() })
    }

    fn ends_with(&self, channel: &Channel, id: &[u8]) -> bool {
        let (Some(log_id), Ok(position)) = (channel.log_id, Position::from_id(id)) else { return false };
        channel.is_served() && self.service.ends_with(log_id, position)
    }
}

/// How to find out whether an open segment is the last one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Search {
    Listing,
    /// The log was listed seconds ago, so a later segment would be the next one, and not compacted yet.
    NextSegment,
}

impl Scan {
    pub(super) fn new(log: Log, from: Position, max_bytes: usize) -> Self {
        let batch = BatchBuilder::new(from.id(), max_bytes);
        Self { log, batch, next: from, next_block: None, block_after_last: None, first_block: 0 }
    }

    async fn resume(&mut self, cursor: Cursor) -> Result<LogEnd> {
        self.batch.push(cursor.message);
        self.next.entry += 1;
        self.next_block = cursor.next_block;
        self.block_after_last = cursor.next_block;
        self.run(Search::NextSegment).await
    }

    async fn run(&mut self, search: Search) -> Result<LogEnd> {
        loop {
            let segment = self.next.segment;
            let end = self.read_segment().await?;
            let Some(following) = segment.checked_add(1) else { return Ok(LogEnd::Reached) };
            match end {
                SegmentEnd::BatchEnded => return Ok(LogEnd::BatchEnded),
                SegmentEnd::Closed => {
                    self.enter_segment(following);
                    continue;
                }
                SegmentEnd::Open => {}
            }

            if search == Search::NextSegment && !self.log.has(following, &block_name(0)).await? {
                return Ok(LogEnd::Reached);
            }
            let Some(later) = self.log.first_segment_from(following).await? else { return Ok(LogEnd::Reached) };

            let names = self.log.list(segment).await?;
            if names.is_empty() {
                // Retention has deleted the segment.
                if !self.batch.try_skip_gap() {
                    return Ok(LogEnd::BatchEnded);
                }
                self.enter_segment(later);
                self.next_block = None;
            } else if !names.contains(FOOTER_NAME) && names.iter().any(|name| name.starts_with("m_")) {
                return Err(self.missing_footer());
            } else {
                return Ok(LogEnd::UnfinishedSegment);
            }
        }
    }

    pub(super) fn enter_segment(&mut self, segment: i64) {
        self.next = Position { segment, entry: 0 };
        self.next_block = Some(0);
        self.first_block = 0;
    }

    async fn read_segment(&mut self) -> Result<SegmentEnd> {
        let segment = self.next.segment;
        let mut number = match self.next_block {
            Some(number) => number,
            None => match self.log.read_footer(segment).await? {
                Some(footer) => return self.read_completed(footer).await,
                None => self.find_block().await?,
            },
        };

        loop {
            let name = block_name(number);
            match self.log.read_block(segment, &name).await? {
                Slot::Block(block) => {
                    let last_entry = block.index.last_entry;
                    let may_continue = self.take(block, &name)?;
                    if self.next.entry > last_entry {
                        number += 1;
                    }
                    self.block_after_last = self.ends_in_segment().then_some(number);
                    if !may_continue {
                        return Ok(SegmentEnd::BatchEnded);
                    }
                }
                Slot::Fence => return Ok(SegmentEnd::Closed),
                Slot::Missing => break,
            }
        }

        // The block may be missing because compaction has deleted it, which it does after writing the footer.
        match self.log.read_footer(segment).await? {
            Some(footer) => self.read_completed(footer).await,
            None => Ok(SegmentEnd::Open),
        }
    }

    pub(super) async fn read_completed(&mut self, mut footer: Footer) -> Result<SegmentEnd> {
        let segment = self.next.segment;
        if self.ends_in_segment() {
            self.block_after_last = None;
        }

        while let Some(&index) = footer.blocks.iter().find(|index| index.last_entry >= self.next.entry) {
            let name = format!("{}{}", if footer.is_compacted { "m_" } else { "" }, block_name(index.number));
            match self.log.read_block(segment, &name).await? {
                Slot::Block(block)
                    if (block.index.first_entry, block.index.last_entry) == (index.first_entry, index.last_entry) =>
                {
                    self.block_after_last = None;
                    if !self.take(block, &name)? {
                        return Ok(SegmentEnd::BatchEnded);
                    }
                }
                Slot::Block(_) | Slot::Fence => {
                    return Err(self.log.damage(segment, &name, "does not match its footer"));
                }
                Slot::Missing => match self.log.read_footer(segment).await? {
                    Some(current) if current.is_compacted && !footer.is_compacted => footer = current,
                    Some(_) => return Err(self.log.damage(segment, &name, "is missing")),
                    None => return Ok(SegmentEnd::Open),
                },
            }
        }
        Ok(SegmentEnd::Closed)
    }

    /// Finds a block of an active segment that does not begin after the next entry, as late as possible.
    async fn find_block(&mut self) -> Result<u32> {
        let segment = self.next.segment;
        let names = self.log.list(segment).await?;

        // A Milvus whose log was emptied goes on in the middle of its segment. In a later segment, block 0 is on its way.
        if let Some(lowest @ 1..) = find_lowest_block(&names)
            && !names.contains(FOOTER_NAME)
            && self.log.first_segment_from(0).await? == Some(segment)
        {
            self.first_block = lowest;
        }

        let mut low = self.first_block;
        let mut high = find_missing_block(&names, low).saturating_sub(1);
        // A follower is mostly at the last block.
        let mut probe = high;
        while low < high {
            match self.log.read_block(segment, &block_name(probe)).await? {
                Slot::Block(block) if block.index.first_entry <= self.next.entry => low = probe,
                _ => high = probe - 1,
            }
            probe = low + (high - low).div_ceil(2);
        }
        Ok(low)
    }

    /// Adds the block's entries from the next one on. Returns whether the batch may continue.
    fn take(&mut self, block: Block, name: &str) -> Result<bool> {
        let segment = self.next.segment;
        if block.index.first_entry > self.next.entry {
            // Only a restored or emptied log begins in the middle of a segment.
            if block.index.number > self.first_block {
                return Err(self.log.damage(segment, name, "does not continue the block before"));
            }
            if !self.batch.try_skip_gap() {
                return Ok(false);
            }
        }

        self.batch.warn(block.warning);
        for (entry, encoded) in (block.index.first_entry..).zip(block.entries) {
            if entry < self.next.entry {
                continue;
            }
            let Envelope { payload, properties } =
                Envelope::decode(encoded).map_err(|_| self.log.damage(segment, name, "has an invalid message"))?;
            self.batch.push(Message { id: Position { segment, entry }.id(), properties, payload });
            self.next.entry = entry + 1;
            if self.batch.is_full() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the batch's last message is in the segment that is being read.
    pub(super) fn ends_in_segment(&self) -> bool {
        self.last_segment() == Some(self.next.segment)
    }

    fn last_segment(&self) -> Option<i64> {
        Some(Position::from_id(&self.batch.last()?.id).ok()?.segment)
    }

    fn missing_footer(&self) -> crate::Error {
        self.log.damage(self.next.segment, FOOTER_NAME, "is missing, although a later segment exists")
    }
}
