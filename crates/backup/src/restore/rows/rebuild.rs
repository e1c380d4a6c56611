//! Writes the selected messages to a queue.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use eyrie_message_queue::{Message, Queue, Rebuilt, compare_ids};
use eyrie_milvus::ids::HybridTs;
use eyrie_milvus::wal::LogMessage;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Identities;

use super::{ArchivedRows, PreparedRows};
use crate::capture::rows::earliest_id;
use crate::repository::rows::{PartReader, millis_of};
use crate::{Error, ErrorKind, Result};

/// Selects the messages of one channel.
struct ChannelFilter<'a> {
    rows: &'a ArchivedRows,
    name: &'a str,
    /// The ID at which the first consumer continues.
    start: Vec<u8>,
    /// The ID of the last selected message.
    last: Option<Vec<u8>>,
    has_start: bool,
    is_ended: bool,
}

impl PreparedRows {
    /// The queue, if its present content must be moved aside first.
    pub(in crate::restore) fn queue_to_move(&self) -> Option<Queue> {
        self.moves_aside.then(|| self.queue.clone())
    }

    /// Rebuilds the queue, and reads it back. After an interruption, it continues.
    pub(in crate::restore) async fn rebuild(&self, archive: &Bucket, identities: &Identities) -> Result<()> {
        self.write_to(&self.queue, archive, identities).await.map(drop)
    }

    pub(super) async fn write_to(&self, queue: &Queue, archive: &Bucket, identities: &Identities) -> Result<Rebuilt> {
        let rows = &self.archived;
        let mut filters: BTreeMap<&str, ChannelFilter<'_>> = BTreeMap::new();
        for (channel, physical) in self.channels.iter().zip(rows.positions.channels(rows.kind)) {
            let (name, start) = (channel.name.as_str(), earliest_id(rows.kind, &physical.checkpoints).to_vec());
            filters.insert(name, ChannelFilter { rows, name, start, last: None, has_start: false, is_ended: false });
        }

        let mut writer = queue.writer(&self.channels).await?;
        for file in &rows.files {
            let mut parts = PartReader::open(archive, identities, file).await?;
            while let Some(messages) = parts.next().await? {
                let mut selected: BTreeMap<String, Vec<Message>> = BTreeMap::new();
                for (channel, message) in messages {
                    if let Some(message) = filters.get_mut(channel.as_str()).and_then(|filter| filter.select(message)) {
                        selected.entry(channel).or_default().push(message);
                    }
                }
                for channel in &self.channels {
                    if let Some(messages) = selected.remove(&channel.name) {
                        writer.append(channel, messages).await?;
                    }
                }
            }
        }

        // The backup of the restored Milvus needs a tick after the last write, also before that Milvus has started.
        for channel in self.channels.iter().filter(|_| !rows.is_streaming) {
            let Some(filter) = filters.get_mut(channel.name.as_str()) else { continue };
            let time = HybridTs::from_unix_ms(rows.cut_ms.0.unsigned_abs() + 1);
            let (id, payload) = (filter.next_id(time).into(), LogMessage::encode_closing_tick(time).into());
            writer.append(channel, vec![Message { id, properties: BTreeMap::new(), payload }]).await?;
        }

        // the streaming service would number new messages from the start, and never read those before its checkpoint
        if let Some(empty) = filters.values().find(|filter| rows.is_streaming && filter.lacks_start()) {
            let cause = format!("the row log lacks the message at the checkpoint of the channel {}", empty.name);
            return Err(Error::new(ErrorKind::Request, cause).advise("leave out --replay-unverified"));
        }
        Ok(writer.finish().await?)
    }
}

impl ChannelFilter<'_> {
    /// The message as it is written to the queue, if it is replayed.
    fn select(&mut self, message: Message) -> Option<Message> {
        let decoded = LogMessage::decode(&message.properties, &message.payload);
        if self.rows.is_streaming {
            // Its messages refer to each other by ID, so they stay a part of the original log. It discards
            // transactions without a commit itself.
            let is_new = self
                .last
                .as_ref()
                .map_or(self.compare(&message, &self.start).is_ge(), |last| self.compare(&message, last).is_gt());
            self.is_ended |= is_new && self.last.is_some() && millis_of(decoded.time) > self.rows.cut_ms;
            if !is_new || self.is_ended {
                return None;
            }
            self.has_start |= self.compare(&message, &self.start).is_eq();
            self.last = Some(message.id.to_vec());
            return Some(message);
        }

        if !self.rows.replay.accepts(self.name, &decoded) {
            return None;
        }
        Some(Message { id: self.next_id(decoded.time).into(), ..message })
    }

    /// Rocksmq takes its IDs from Milvus's clock, so these are below all future ones, whichever queue the source had.
    fn next_id(&mut self, time: HybridTs) -> Vec<u8> {
        let last = self.last.as_ref().and_then(|last| last[..].try_into().ok()).map_or(0, u64::from_le_bytes);
        self.last.insert(time.0.max(last + 1).to_le_bytes().to_vec()).clone()
    }

    fn lacks_start(&self) -> bool {
        !self.has_start && self.start != self.rows.kind.start()
    }

    fn compare(&self, message: &Message, id: &[u8]) -> Ordering {
        compare_ids(self.rows.kind, &message.id, id).unwrap_or(Ordering::Less)
    }
}
