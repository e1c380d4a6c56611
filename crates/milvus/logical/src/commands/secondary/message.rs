//! Encodes messages of Milvus's write-ahead log, splits them by channel and assigns time ticks.
//!
//! ```text
//! properties  _t type, _v version, _h header, _bh broadcast header, _vc virtual channel, _tt time tick,
//!             _lc last confirmed id
//! payload     the body
//! ```
//!
//! In properties, numbers are in base 36 and encoded messages in base64.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_api::milvus as pb;
use eyrie_api::milvus_log as log;
use prost::Message;

use crate::commands::create::{physical, time_of};
use crate::{Error, ErrorKind, Result};

const TYPE: &str = "_t";
const VERSION: &str = "_v";
const HEADER: &str = "_h";
const BROADCAST_HEADER: &str = "_bh";
const VIRTUAL_CHANNEL: &str = "_vc";
const TIME_TICK: &str = "_tt";
const LAST_CONFIRMED: &str = "_lc";

/// Message types that a restore writes, with Milvus's numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MessageType {
    CreateCollection = 5,
    Import = 11,
    AlterLoadConfig = 14,
    CreateDatabase = 16,
    AlterAlias = 19,
    RestoreRbac = 21,
    CreateIndex = 34,
    CommitImport = 45,
}

/// The source's message queue. All message ids must have its format, since replication resumes at the last one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wal {
    RocksMq = 1,
    Pulsar = 2,
    Kafka = 3,
    Woodpecker = 4,
}

impl Wal {
    fn of(number: i32) -> Option<Wal> {
        [Wal::RocksMq, Wal::Pulsar, Wal::Kafka, Wal::Woodpecker].into_iter().find(|wal| *wal as i32 == number)
    }

    /// A message id in this queue's format for a time tick.
    fn id(self, tick: u64) -> pb::MessageId {
        let entry = i64::try_from(tick).unwrap_or(i64::MAX);
        let id = match self {
            Wal::RocksMq | Wal::Kafka => base36(tick),
            Wal::Woodpecker => encoded(&log::WoodpeckerMessageId { segment_id: 0, entry_id: entry }),
            Wal::Pulsar => encoded(&log::PulsarMessageId {
                ledger_id: Some(tick),
                entry_id: Some(0),
                partition: Some(-1),
                batch_index: Some(-1),
                batch_size: Some(0),
            }),
        };
        pb::MessageId { id, wal_name: self as i32 }
    }
}

/// A message for one or more virtual channels.
#[derive(Debug, Clone)]
pub(super) struct Broadcast {
    kind: MessageType,
    header: String,
    body: Vec<u8>,
    vchannels: Vec<String>,
}

/// A message for one physical channel.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct LogMessage {
    pub(super) channel: String,
    pub(super) tick: u64,
    pub(super) message: pb::ImmutableMessage,
}

impl Broadcast {
    /// Encodes a message for these virtual channels.
    pub(super) fn new(
        kind: MessageType,
        header: &impl Message,
        body: &impl Message,
        vchannels: impl IntoIterator<Item = String>,
    ) -> Broadcast {
        let mut distinct: Vec<String> = Vec::new();
        for vchannel in vchannels {
            if !distinct.contains(&vchannel) {
                distinct.push(vchannel);
            }
        }
        Broadcast { kind, header: encoded(header), body: body.encode_to_vec(), vchannels: distinct }
    }

    /// Splits the message by channel; time ticks start at `first`.
    pub(super) fn split(&self, broadcast_id: u64, first: u64, wal: Wal) -> Vec<LogMessage> {
        let all = log::BroadcastHeader { broadcast_id, vchannels: self.vchannels.clone() };
        let version = if matches!(self.kind, MessageType::CreateCollection | MessageType::Import) { 1 } else { 2 };
        let split = self.vchannels.iter().zip(first..).map(|(vchannel, tick)| {
            let id = wal.id(tick);
            let properties = BTreeMap::from([
                (TYPE.to_owned(), (self.kind as u32).to_string()),
                (VERSION.to_owned(), version.to_string()),
                (HEADER.to_owned(), self.header.clone()),
                (BROADCAST_HEADER.to_owned(), encoded(&all)),
                (VIRTUAL_CHANNEL.to_owned(), vchannel.clone()),
                (TIME_TICK.to_owned(), base36(tick)),
                (LAST_CONFIRMED.to_owned(), id.id.clone()),
            ]);
            let message = pb::ImmutableMessage { id: Some(id), payload: self.body.clone(), properties };
            LogMessage { channel: physical(vchannel).to_owned(), tick, message }
        });
        split.collect()
    }
}

/// Decodes the FlushAll messages in a backup, by physical channel; returns them with the type of the message queue.
///
/// # Errors
/// A message is invalid, or the message queue is not supported.
pub(super) fn recorded(messages: &BTreeMap<String, String>) -> Result<(Wal, Vec<LogMessage>)> {
    let damaged = |channel: &str, why: &str| {
        let what = format!("the flush message of channel {channel} in the backup {why}; nothing was changed");
        Error::new(ErrorKind::Damaged, what)
            .advise("take the backup again, or restore its meta/full_meta.json from another copy")
    };
    let mut read = Vec::new();
    let mut found = None;
    for (channel, text) in messages {
        let bytes = STANDARD.decode(text).map_err(|_| damaged(channel, "is not valid base64"))?;
        let message =
            pb::ImmutableMessage::decode(bytes.as_slice()).map_err(|_| damaged(channel, "cannot be decoded"))?;
        let tick = time_of(&message).ok_or_else(|| damaged(channel, "has no time tick"))?;
        let wal = message.id.as_ref().and_then(|id| Wal::of(id.wal_name));
        found = Some(wal.ok_or_else(|| damaged(channel, "is from an unsupported message queue"))?);
        read.push(LogMessage { channel: channel.clone(), tick, message });
    }
    let wal = found.ok_or_else(|| damaged("-", "is missing"))?;
    Ok((wal, read))
}

fn encoded(message: &impl Message) -> String {
    STANDARD.encode(message.encode_to_vec())
}

fn base36(number: u64) -> String {
    let mut text = if number < 36 { String::new() } else { base36(number / 36) };
    text.extend(char::from_digit((number % 36) as u32, 36));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_as_milvus_reads_them() {
        for number in [0, 35, 36, 451_234_567_890_123_456, u64::MAX] {
            assert_eq!(u64::from_str_radix(&base36(number), 36), Ok(number));
        }
        assert_eq!(base36(71), "1z");
    }

    #[test]
    fn ids_have_the_form_of_the_source_queue() {
        assert_eq!(Wal::RocksMq.id(71), pb::MessageId { id: "1z".into(), wal_name: 1 });
        assert_eq!(Wal::Woodpecker.id(5), pb::MessageId { id: STANDARD.encode([0x10, 5]), wal_name: 4 });
        let pulsar = STANDARD.decode(Wal::Pulsar.id(5).id).unwrap();
        assert_eq!(pulsar[..4], [0x08, 5, 0x10, 0], "ledger and entry are written even when they are zero");
    }

    #[test]
    fn a_broadcast_reaches_each_channel_once_and_with_its_own_tick() {
        let header = log::CreateDatabaseHeader { db_name: "x".into(), db_id: 7 };
        let names = ["a_0_1v0", "a_1_1v1", "a_0_1v0"].map(str::to_owned);
        let all = Broadcast::new(MessageType::CreateDatabase, &header, &(), names).split(9, 4, Wal::Kafka);
        let seen: Vec<(&str, u64)> = all.iter().map(|one| (one.channel.as_str(), one.tick)).collect();
        assert_eq!(seen, [("a_0", 4), ("a_1", 5)]);
        assert_eq!(all[1].message.properties["_tt"], "5");
    }
}
