//! Writes the selected messages to a queue.

use std::collections::BTreeMap;

use bytes::Bytes;
use eyrie_archive::{HeldFiles, Result};
use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::wal::{Body, LogMessage, Replay, Request, confirm_from, describe_tick};
use eyrie_milvus_queues::{Channel, Message, Numbering, QueueWriter, Rebuilt};

use super::{PreparedRows, Requests, decode_all};
use crate::limits::{ROWS_MESSAGE_OVERHEAD_LEN, ROWS_REBUILD_BATCH_LEN};

/// Gives the messages of one channel their places in the new queue.
struct NewChannel {
    kind: QueueKind,
    /// Before 2.6, Milvus cannot read properties beside a payload in rocksmq. They only repeat what the payload says.
    keeps_properties: bool,
    numbering: Numbering,
    first_id: Option<Bytes>,
    /// Messages that are not written yet.
    pending: Vec<Message>,
}

impl PreparedRows {
    /// Rebuilds the queue, and reads it back. After an interruption, it continues.
    pub(in crate::whole) async fn rebuild(&self, archive: &HeldFiles) -> Result<()> {
        self.write_to(self.queue.writer(&self.channels).await?, archive).await.map(drop)
    }

    pub(super) async fn write_to(&self, mut writer: QueueWriter, archive: &HeldFiles) -> Result<Rebuilt> {
        let rows = &self.archived;
        let mut new: BTreeMap<&str, NewChannel> = self
            .channels
            .iter()
            .map(|channel| (channel.name.as_str(), NewChannel::new(self.config.kind(), rows.is_streaming)))
            .collect();
        let mut requests = Requests::default();
        // Messages that are left out count too, since a pending one keeps its whole part in memory.
        let mut batch_len = 0;

        let files = [rows.earlier_files.as_slice(), rows.files.as_slice()].concat();
        let mut reader = rows.open(&files, archive);
        while let Some(mut part) = reader.next().await? {
            batch_len +=
                part.messages.iter().map(|(_, one)| one.payload.len() + ROWS_MESSAGE_OVERHEAD_LEN).sum::<usize>();
            part.messages.retain(|(name, _)| new.contains_key(name.as_str()));
            for (name, request) in requests.push_part(rows, part) {
                let Some(channel) = new.get_mut(name.as_str()) else { continue };
                select(&rows.replay, &name, &request).for_each(|message| channel.add(message.clone(), request.time));
            }
            if batch_len >= ROWS_REBUILD_BATCH_LEN {
                writer.append_all(self.take_pending(&mut new)).await?;
                batch_len = 0;
            }
        }
        writer.append_all(self.take_pending(&mut new)).await?;

        // The backup of the restored Milvus needs a tick after the last write, also before that Milvus has started.
        let time = HybridTs::from_unix_ms(rows.cut.unix_ms() + 1);
        for channel in new.values_mut() {
            let properties = if rows.is_streaming { describe_tick(time) } else { BTreeMap::new() };
            let payload = LogMessage::encode_closing_tick(time).into();
            channel.add(Message { id: Bytes::new(), properties, payload }, time);
        }
        writer.append_all(self.take_pending(&mut new)).await?;
        Ok(writer.finish().await?)
    }

    /// Takes the messages that are not written yet, by channel.
    fn take_pending(&self, new: &mut BTreeMap<&str, NewChannel>) -> Vec<(Channel, Vec<Message>)> {
        let mut batches = Vec::new();
        for channel in &self.channels {
            if let Some(one) = new.get_mut(channel.name.as_str()).filter(|one| !one.pending.is_empty()) {
                batches.push((channel.clone(), std::mem::take(&mut one.pending)));
            }
        }
        batches
    }
}

impl NewChannel {
    fn new(kind: QueueKind, is_streaming: bool) -> Self {
        let keeps_properties = is_streaming || kind != QueueKind::RocksMq;
        Self { kind, keeps_properties, numbering: Numbering::new(kind), first_id: None, pending: Vec::new() }
    }

    fn add(&mut self, mut message: Message, time: HybridTs) {
        if !self.keeps_properties {
            message.properties.clear();
        }
        message.id = self.numbering.next_id(time, message.payload.len());
        let first_id = self.first_id.get_or_insert_with(|| message.id.clone());
        confirm_from(&mut message.properties, self.kind, first_id);
        self.pending.push(message);
    }
}

/// The messages of a request that are replayed. What is left of a transaction keeps its beginning and its commit.
fn select<'r>(replay: &Replay, channel: &str, request: &'r Request<Message>) -> impl Iterator<Item = &'r Message> {
    // The last message of a transaction is its commit.
    let last = decode_all(request).zip(&request.messages).last();
    let is_carried = last.is_some_and(|(message, stored)| replay.carries(channel, &message, &stored.properties));
    let is_wanted =
        |message: &LogMessage<'_>| is_carried || replay.accepts(channel, message) || replay.repeats(channel, message);
    let has_any = decode_all(request).any(|message| is_wanted(&message));
    let is_kept =
        |message: LogMessage<'_>| has_any && matches!(message.body, Body::Begin | Body::Commit) || is_wanted(&message);
    let kept: Vec<bool> = decode_all(request).map(is_kept).collect();
    request.messages.iter().zip(kept).filter_map(|(message, is_kept)| is_kept.then_some(message))
}

#[cfg(test)]
mod selection_tests;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_headers_that_milvus_2_5_writes_to_kafka_do_not_reach_rocksmq() {
        for (kind, is_streaming, is_kept) in
            [(QueueKind::RocksMq, false, false), (QueueKind::RocksMq, true, true), (QueueKind::Kafka, false, true)]
        {
            let properties = BTreeMap::from([("msg_type".into(), "Insert".into())]);
            let mut channel = NewChannel::new(kind, is_streaming);
            channel.add(Message { id: Bytes::new(), properties, payload: "rows".into() }, HybridTs::from_unix_ms(1));
            assert_eq!(channel.pending[0].properties.contains_key("msg_type"), is_kept, "{kind:?}");
        }
    }
}
