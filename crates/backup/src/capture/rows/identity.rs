//! Finds out whether a queue is the one that Milvus's keys belong to. No queue has an ID of its own, and every new Kafka
//! topic has the same offsets, so known messages are looked up.

use std::cmp::Ordering;

use eyrie_archive::record::ChannelMark;
use eyrie_message_queue::{Channel, Message, QueueReader, Result, compare_ids};
use eyrie_milvus::QueueKind;
use eyrie_milvus::ids::HybridTs;
use eyrie_milvus::wal::{Body, LogMessage};

use crate::limits::ROWS_CHECKPOINT_LEAD_MAX_MS;

/// Looks up single messages of one channel.
pub(crate) struct Probe<'a> {
    pub(crate) reader: &'a mut dyn QueueReader,
    pub(crate) kind: QueueKind,
    pub(crate) channel: Channel,
}

impl Probe<'_> {
    /// Whether it has the message at which a checkpoint continues. Every queue has its start.
    pub(crate) async fn has_checkpoint(&mut self, (time, id): &(HybridTs, Vec<u8>)) -> Result<bool> {
        if id == self.kind.start() {
            return Ok(true);
        }
        let Some(message) = self.find(id).await? else { return Ok(false) };

        // it is the checkpoint's tick or an earlier one, or a later write that had arrived before that tick
        let found = LogMessage::decode(&message.properties, &message.payload);
        let lead_ms = if found.body == Body::Tick { 0 } else { ROWS_CHECKPOINT_LEAD_MAX_MS };
        Ok(found.time.unix_ms() <= time.unix_ms().saturating_add(lead_ms))
    }

    /// The last message that an earlier log has read, if the queue has it.
    pub(super) async fn find_last_read(&mut self, mark: &ChannelMark) -> Result<Option<Message>> {
        let time_of = |message: &Message| LogMessage::decode(&message.properties, &message.payload).time.0;
        Ok(self.find(&mark.id).await?.filter(|message| Some(time_of(message)) == mark.time))
    }

    async fn find(&mut self, id: &[u8]) -> Result<Option<Message>> {
        let first = self.reader.read(&self.channel, id, 1).await?.messages.into_iter().next();
        Ok(first.filter(|first| compare_ids(self.kind, &first.id, id) == Some(Ordering::Equal)))
    }
}
