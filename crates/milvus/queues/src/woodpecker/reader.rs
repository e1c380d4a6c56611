//! Follows logs of Woodpecker through the bucket alone, unless they are those of a service.
//!
//! A read continues at the cursor of the one before. It then checks that the log still has the cursor's message: Milvus
//! also writes on in a log that was emptied or replaced, and a remembered message must not hide that loss.
//!
//! After a deletion of the log, the row log counts as complete only up to a time before it, at most 90 seconds earlier.

use std::collections::HashMap;

use async_trait::async_trait;
use bytes::Bytes;
use eyrie_object_storage::bucket::Bucket;
use tokio::time::Instant;

use super::Position;
use super::log::{Log, block_name, find_missing_block};
use super::read_ahead::ReadAhead;
use super::scan::{KnownBlock, LogEnd, Place, Scan, Search, look_up};
use super::service_reader::ServiceReader;
use crate::batch::BatchBuilder;
use crate::{Batch, Channel, IdleChannel, Message, QueueReader, Result, limits};

pub(crate) struct Reader {
    bucket: Bucket,
    /// Where the last read of each log ended.
    cursors: HashMap<u64, Cursor>,
    /// Since when a log's segment has been seen without a footer, but with a later segment.
    unfinished_since: HashMap<(u64, i64), Instant>,
    service: ServiceReader,
}

struct Cursor {
    /// The last message that was read, and its block.
    message: Message,
    block: KnownBlock,
    /// Where the log continues. That may be in a later segment.
    next: Position,
    place: Place,
    ahead: ReadAhead,
    is_at_end: bool,
    /// When the log was last listed.
    listed_at: Instant,
}

/// A scan that has ended.
struct Scanned {
    scan: Scan,
    end: LogEnd,
    listed_at: Instant,
}

impl Reader {
    pub(crate) fn new(bucket: &Bucket) -> Self {
        let service = ServiceReader::new(bucket);
        Self { bucket: bucket.clone(), cursors: HashMap::new(), unfinished_since: HashMap::new(), service }
    }

    /// Gives Milvus time to complete the segment at which a scan has stopped.
    async fn await_footer(&mut self, id: u64, scan: &Scan) -> Result<()> {
        let key = (id, scan.next.segment);
        let Some(since) = self.unfinished_since.get(&key).copied() else {
            self.unfinished_since.insert(key, Instant::now());
            return Ok(());
        };
        if since.elapsed() > limits::WOODPECKER_FOOTER_TIMEOUT {
            return Err(scan.missing_footer());
        }
        tokio::time::sleep(limits::WOODPECKER_FOOTER_PAUSE).await;
        Ok(())
    }
}

#[async_trait]
impl QueueReader for Reader {
    async fn read(&mut self, channel: &Channel, from: &[u8], max_bytes: usize) -> Result<Batch> {
        let from = Position::from_id(from)?.max(Position::default());
        let Some(id) = channel.log_id else { return Ok(BatchBuilder::new(from.id(), max_bytes).finish_at_end()) };
        let cursor = self.cursors.remove(&id).filter(|cursor| cursor.message.id == from.id());
        if channel.is_served() {
            return self.service.read(id, channel, from, max_bytes).await;
        }

        let log = Log::new(&self.bucket, id)?;
        let resumed = match cursor {
            Some(cursor) => cursor.resume(&log, from, max_bytes).await?,
            None => None,
        };
        let scanned = match resumed {
            Some(scanned) => scanned,
            None => Scanned::read_anew(&log, from, max_bytes).await?,
        };

        if scanned.end == LogEnd::UnfinishedSegment {
            self.await_footer(id, &scanned.scan).await?;
        } else {
            self.unfinished_since.retain(|(log_id, _), _| *log_id != id);
        }

        let (batch, cursor) = scanned.finish();
        self.cursors.extend(cursor.map(|cursor| (id, cursor)));
        Ok(batch)
    }

    async fn read_first(&mut self, channel: &Channel, from: &[u8]) -> Result<Option<Message>> {
        let Some(id) = find_stored_log(channel) else {
            return Ok(self.read(channel, from, 1).await?.messages.into_iter().next());
        };
        look_up(&Log::new(&self.bucket, id)?, Position::from_id(from)?.max(Position::default())).await
    }

    async fn read_idle(&mut self, channel: &Channel, from: &[u8]) -> Result<Option<IdleChannel>> {
        let from = Position::from_id(from)?.id();
        let Some(id) = find_stored_log(channel) else { return Ok(None) };
        let Some(cursor) = self.cursors.get(&id) else { return Ok(None) };
        let Place::Block(number) = cursor.place else { return Ok(None) };
        let is_recent = cursor.listed_at.elapsed() < limits::WOODPECKER_IDLE_LISTING_EVERY;
        if cursor.message.id != from || !cursor.is_at_end || !is_recent {
            return Ok(None);
        }

        let log = Log::new(&self.bucket, id)?;
        let segment = cursor.next.segment;
        if log.find_size(segment, &block_name(number)).await?.is_some() {
            return Ok(None);
        }

        let mut batch = BatchBuilder::new(from, 0);
        batch.push(cursor.message.clone());
        Ok(Some(IdleChannel { batch: batch.finish_at_end(), segment }))
    }

    async fn confirm_idle(&mut self, channel: &Channel) -> Result<bool> {
        let Some((id, cursor)) = find_stored_log(channel).and_then(|id| self.cursors.get_key_value(&id)) else {
            return Ok(false);
        };
        has_block(&Log::new(&self.bucket, *id)?, &cursor.block).await
    }

    async fn read_outermost(&mut self, channel: &Channel, ids: &[Vec<u8>]) -> Result<Option<Vec<Message>>> {
        let Some(id) = find_stored_log(channel) else { return Ok(None) };
        let positions = ids.iter().map(|id| Position::from_id(id)).collect::<Result<_>>()?;
        super::positions::read_outermost(&Log::new(&self.bucket, id)?, positions).await
    }

    fn ends_with(&self, channel: &Channel, id: &[u8]) -> bool {
        let (Some(log_id), Ok(position)) = (channel.log_id, Position::from_id(id)) else { return false };
        channel.is_served() && self.service.ends_with(log_id, position)
    }
}

impl Cursor {
    /// Reads on. `None` if the log no longer has the message.
    async fn resume(self, log: &Log, from: Position, max_bytes: usize) -> Result<Option<Scanned>> {
        let lists = self.listed_at.elapsed() >= limits::WOODPECKER_LISTING_EVERY;
        let listed_at = if lists { Instant::now() } else { self.listed_at };
        // A read that has stopped before the end has not shown which segments follow.
        let search = if lists || !self.is_at_end { Search::Listing } else { Search::NextSegment };

        let mut scan = Scan::new(log.clone(), from, max_bytes);
        scan.batch.push(self.message.clone());
        scan.next = self.next;
        scan.place = self.place;
        scan.ahead = self.ahead;
        let end = scan.run(search).await?;

        // This comes last, so that it also covers a loss during the scan.
        let mut is_intact = !scan.is_cut_short && has_block(log, &self.block).await?;
        if is_intact && lists {
            is_intact = has_earlier_blocks(log, &self.block).await?;
        }

        // A block is also gone when compaction has moved its messages to another.
        if is_intact {
            scan.last_block.get_or_insert(self.block);
        } else if look_up(log, from).await? != Some(self.message) {
            return Ok(None);
        }
        Ok(Some(Scanned { scan, end, listed_at }))
    }
}

impl Scanned {
    /// Reads without a cursor.
    async fn read_anew(log: &Log, from: Position, max_bytes: usize) -> Result<Self> {
        let listed_at = Instant::now();
        let mut scan = Scan::new(log.clone(), from, max_bytes);
        let mut end = scan.run(Search::Listing).await?;

        // A log that was deleted during the scan only seems to end. The next read finds out.
        if let (LogEnd::Reached, Some(block)) = (end, &scan.last_block)
            && !has_block(log, block).await?
        {
            end = LogEnd::BatchEnded;
        }
        Ok(Self { scan, end, listed_at })
    }

    /// The batch, and the cursor for the read from its last message.
    fn finish(self) -> (Batch, Option<Cursor>) {
        let Scan { batch, next, place, ahead, last_block, .. } = self.scan;
        let is_at_end = self.end == LogEnd::Reached;
        let ahead = if self.end == LogEnd::BatchEnded { ahead } else { ReadAhead::default() };
        let listed_at = self.listed_at;

        let cursor = batch.last().zip(last_block).map(|(last, block)| Cursor {
            message: detach(last),
            block,
            next,
            place,
            ahead,
            is_at_end,
            listed_at,
        });
        (if is_at_end { batch.finish_at_end() } else { batch.finish_early() }, cursor)
    }
}

/// The ID of a channel's log, if the bucket has all of that.
fn find_stored_log(channel: &Channel) -> Option<u64> {
    if channel.is_served() { None } else { channel.log_id }
}

/// Whether the log still has a block with the same entries and checksum.
async fn has_block(log: &Log, block: &KnownBlock) -> Result<bool> {
    Ok(log.read_head(block.segment, block.name.clone()).await? == Some(block.head))
}

/// Whether no block is missing before one that is not merged.
async fn has_earlier_blocks(log: &Log, block: &KnownBlock) -> Result<bool> {
    let number = block.head.index.number;
    if number == 0 || block.name != block_name(number) {
        return Ok(true);
    }
    Ok(find_missing_block(&log.list(block.segment).await?, 0) > number)
}

/// Copies a small message, so that it does not keep its block in memory.
fn detach(message: &Message) -> Message {
    if message.size() > limits::CACHED_MESSAGE_BYTES_MAX {
        return message.clone();
    }
    Message { payload: Bytes::copy_from_slice(&message.payload), ..message.clone() }
}

#[cfg(test)]
mod tests;
