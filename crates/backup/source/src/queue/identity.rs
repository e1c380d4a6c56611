//! Finds out whether a queue is the one that Milvus's keys belong to. No queue has an ID of its own, and every new Kafka
//! topic has the same offsets, so known messages are looked up.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use eyrie_catalog::record::ChannelMark;
use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::wal::{Body, LogMessage, LogPositions, PhysicalChannel};
use eyrie_milvus_queues::{Channel, Message, Queue, QueueReader, Result, compare_ids};

use crate::limits::{ROWS_BATCH_LEN, ROWS_CHECKPOINT_LEAD_MAX_MS};

/// The channels that have shards.
pub fn list_used_channels(positions: &LogPositions, kind: QueueKind) -> Vec<Channel> {
    positions.channels(kind).iter().map(|used| Channel::of(positions, &used.name)).collect()
}

/// Whether a queue has the messages at all of Milvus's checkpoints.
///
/// # Errors
/// The queue can't be read.
pub async fn has_checkpoints(queue: &Queue, kind: QueueKind, positions: &LogPositions) -> Result<bool> {
    let used = positions.channels(kind);
    let mut readers = queue.readers();
    for group in used.chunks(readers.len()) {
        let mut checks = Vec::new();
        for (physical, reader) in group.iter().zip(&mut readers) {
            let channel = Channel::of(positions, &physical.name);
            checks.push(has_positions(queue, Probe { reader: &mut **reader, kind, channel }, physical));
        }
        for has_all in futures::future::join_all(checks).await {
            if !has_all? {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

async fn has_positions(queue: &Queue, mut probe: Probe<'_>, physical: &PhysicalChannel) -> Result<bool> {
    let kind = probe.kind;
    if physical.has_unreadable_progress || physical.queue.is_some_and(|named| named.kind != Some(kind)) {
        return Ok(false);
    }
    // Milvus writes a tick at each start. A checkpoint at the start of the queue would fit an empty one, too.
    if queue.is_empty(std::slice::from_ref(&probe.channel)).await? {
        return Ok(false);
    }

    let mut unproven = list_distinct(physical);
    let ids: Vec<Vec<u8>> = unproven.iter().map(|(_, id)| id.clone()).filter(|id| id != kind.start()).collect();
    let are_valid = ids.iter().all(|id| compare_ids(kind, id, id).is_some());

    // Only Woodpecker shows that. It gives no ID twice, so two messages of Milvus's log have no others between them.
    if are_valid && let Some(outermost) = probe.reader.read_outermost(&probe.channel, &ids).await? {
        let (starts, others): (Vec<_>, Vec<_>) = unproven.into_iter().partition(|(_, id)| id == kind.start());
        if !outermost.iter().all(|message| fits_all(kind, message, &others)) {
            return Ok(false);
        }
        unproven = starts;
    }

    for checkpoint in &unproven {
        if !probe.has_checkpoint(checkpoint).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Each ID of a channel's positions with its earliest time, newest first: a queue mostly lacks its end.
fn list_distinct(physical: &PhysicalChannel) -> Vec<(HybridTs, Vec<u8>)> {
    let mut earliest: BTreeMap<&[u8], HybridTs> = BTreeMap::new();
    for (time, id) in physical.known_positions() {
        let known = earliest.entry(id.as_slice()).or_insert(*time);
        *known = (*known).min(*time);
    }

    let mut distinct: Vec<_> = earliest.into_iter().map(|(id, time)| (time, id.to_vec())).collect();
    distinct.sort();
    distinct.reverse();
    distinct
}

/// Whether a message fits those of the checkpoints that have its ID.
fn fits_all(kind: QueueKind, message: &Message, checkpoints: &[(HybridTs, Vec<u8>)]) -> bool {
    let found = MessageTime::of(&message.decode());
    checkpoints
        .iter()
        .all(|(time, id)| compare_ids(kind, id, &message.id) != Some(Ordering::Equal) || found.fits(*time))
}

/// What a checkpoint must agree with, of the message at its position.
#[derive(Debug, Clone, Copy)]
pub struct MessageTime {
    time: HybridTs,
    is_tick: bool,
}

impl MessageTime {
    /// The time of a message.
    pub fn of(message: &LogMessage<'_>) -> Self {
        Self { time: message.time, is_tick: message.body == Body::Tick }
    }

    /// Whether the message is the checkpoint's tick or an earlier one, or a later write that had arrived before that tick.
    pub fn fits(self, checkpoint: HybridTs) -> bool {
        let lead_ms = if self.is_tick { 0 } else { ROWS_CHECKPOINT_LEAD_MAX_MS };
        self.time.unix_ms() <= checkpoint.unix_ms().saturating_add(lead_ms)
    }
}

/// Looks up single messages of one channel.
pub struct Probe<'a> {
    pub reader: &'a mut dyn QueueReader,
    pub kind: QueueKind,
    pub channel: Channel,
}

impl Probe<'_> {
    /// Whether the queue has the message at which a checkpoint continues. Every queue has its start, unless it shows that it
    /// has lost that.
    ///
    /// # Errors
    /// The queue can't be read.
    pub async fn has_checkpoint(&mut self, (time, id): &(HybridTs, Vec<u8>)) -> Result<bool> {
        if id == self.kind.start() {
            return Ok(!self.kind.chooses_ids() || !self.reader.read(&self.channel, id, 1).await?.lacks_beginning);
        }
        let Some(message) = self.find(id).await? else { return Ok(false) };
        Ok(MessageTime::of(&message.decode()).fits(*time))
    }

    /// The last message that an earlier log has read, if the queue has it.
    ///
    /// # Errors
    /// The queue can't be read.
    pub async fn find_last_read(&mut self, mark: &ChannelMark) -> Result<Option<Message>> {
        Ok(self.find(&mark.id).await?.filter(|message| Some(message.decode().time.0) == mark.time))
    }

    /// The oldest message of the channel, if retention may have dropped the one with this ID, because that is older.
    ///
    /// # Errors
    /// The queue can't be read.
    pub async fn find_oldest_after(&mut self, id: &[u8]) -> Result<Option<Message>> {
        let oldest = self.reader.read_first(&self.channel, self.kind.start()).await?;
        Ok(oldest.filter(|oldest| compare_ids(self.kind, &oldest.id, id) == Some(Ordering::Greater)))
    }

    /// Reads from an ID on, and returns the first message that `is_wanted` accepts.
    ///
    /// # Errors
    /// The queue can't be read.
    pub async fn search(
        &mut self,
        from: &[u8],
        mut is_wanted: impl FnMut(&LogMessage<'_>) -> bool + Send,
    ) -> Result<Option<Message>> {
        let mut last_id: Option<Vec<u8>> = None;
        loop {
            let mut batch = self.reader.read(&self.channel, last_id.as_deref().unwrap_or(from), ROWS_BATCH_LEN).await?;
            batch.messages.retain(|message| last_id.as_deref() != Some(&message.id[..]));
            last_id = batch.messages.last().map(|message| message.id.to_vec());

            let found = batch.messages.into_iter().find(|one| is_wanted(&one.decode()));
            if found.is_some() || batch.is_at_end || last_id.is_none() {
                return Ok(found);
            }
        }
    }

    async fn find(&mut self, id: &[u8]) -> Result<Option<Message>> {
        let first = self.reader.read_first(&self.channel, id).await?;
        Ok(first.filter(|first| compare_ids(self.kind, &first.id, id) == Some(Ordering::Equal)))
    }
}

#[cfg(test)]
mod tests;
