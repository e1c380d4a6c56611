//! Writes logs as a crashed Milvus leaves them: completed segments, and an active last one. Nothing is overwritten.
//!
//! Milvus looks for such segments on the servers of a Woodpecker service. So a log for that has only sealed ones.
//! The old logs stay, in the bucket and on the servers. After three days, Milvus asks the servers to delete the rebuilt
//! segments. If the servers have new addresses, or the queue had another type, Milvus logs a failure at each attempt.

use std::collections::BTreeMap;

use async_trait::async_trait;
use eyrie_milvus_formats::wal::{EMBEDDED_NODE, LogMessage, WoodpeckerFormat};
use prost::Message as _;

use super::Position;
use super::format::{Footer, encode_block};
use super::log::block_name;
use super::store::{DryLog, OpenSegment, Store, StoredLog, next_number};
use super::uploads::Uploads;
use crate::message::write_groups;
use crate::rebuild::{Sink, other_messages};
use crate::{Channel, Error, Message, Needs, Rebuilt, Result, limits};

const ACTIVE: i32 = 0;
const COMPLETED: i32 = 2;
/// Woodpecker gives this state to a segment that it has compacted. Its readers go by the footer, so they also read one
/// that is not.
const SEALED: i32 = 3;
/// For a segment or an entry: there is none.
const NONE: i64 = -1;

pub(crate) struct Writer {
    /// `None` in a dry run.
    store: Option<Store>,
    needs: Needs,
    logs: BTreeMap<Channel, NewLog>,
    uploads: Uploads,
}

#[derive(Default)]
struct NewLog {
    /// The first and the last message so far, including those that the bucket had.
    extent: Option<(Position, Position)>,
    /// The last message's segment, once this writer has added a block to it.
    segment: Option<OpenSegment>,
    /// The time of the newest message. Keys get it instead of the present, so that every restore writes the same ones.
    newest_ms: u64,
    dry: DryLog,
}

/// Where and how the blocks of one channel are written.
struct Output<'a> {
    log: StoredLog,
    format: WoodpeckerFormat,
    channel: &'a Channel,
    uploads: &'a mut Uploads,
}

/// The value of `logs/<channel>`.
#[derive(prost::Message)]
struct LogMetadata {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(fixed64, tag = "6")]
    created_secs: u64,
    #[prost(int64, tag = "8")]
    truncated_segment: i64,
    #[prost(int64, tag = "9")]
    truncated_entry: i64,
}

/// The value of `logs/<channel>/segments/<number>`.
#[derive(prost::Message)]
struct SegmentMetadata {
    #[prost(int64, tag = "1")]
    number: i64,
    #[prost(int64, tag = "2")]
    created_ms: i64,
    #[prost(int32, tag = "4")]
    state: i32,
    #[prost(int64, tag = "5")]
    completed_ms: i64,
    #[prost(int64, tag = "6")]
    last_entry: i64,
    #[prost(int64, tag = "7")]
    size: i64,
    /// Since version 6.
    #[prost(message, optional, tag = "9")]
    quorum: Option<Quorum>,
}

/// The servers that have a segment.
#[derive(prost::Message)]
struct Quorum {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int32, tag = "2")]
    servers: i32,
    #[prost(int32, tag = "3")]
    writes: i32,
    #[prost(int32, tag = "4")]
    acknowledgments: i32,
    #[prost(string, repeated, tag = "5")]
    nodes: Vec<String>,
}

impl Writer {
    pub(crate) fn new(store: Option<Store>, needs: &Needs, channels: &[Channel]) -> Self {
        let logs = channels.iter().map(|channel| (channel.clone(), NewLog::default())).collect();
        let uploads = Uploads::new(store.as_ref().map_or(1, Store::parallel_writes));
        Self { store, needs: needs.clone(), logs, uploads }
    }
}

#[async_trait]
impl Sink for Writer {
    async fn write(&mut self, channel: &Channel, messages: Vec<Message>, present: usize) -> Result<()> {
        if messages.is_empty() {
            return Ok(());
        }
        let id = channel.log_id.ok_or_else(|| Error::config(format!("Woodpecker has no log for {}", channel.name)))?;
        let new_log = self.logs.entry(channel.clone()).or_default();
        let log = new_log.open(self.store.as_ref(), id)?;
        let mut output = Output { log, format: self.needs.woodpecker_format, channel, uploads: &mut self.uploads };

        for message in &messages[..present] {
            new_log.advance(channel, message)?;
        }
        let segment_of = |message: &Message| Position::from_id(&message.id).ok().map(|position| position.segment);
        let runs: Vec<_> = messages[present..].chunk_by(|a, b| segment_of(a) == segment_of(b)).collect();
        for run in runs {
            for group in write_groups(run, crate::limits::WRITE_BYTES) {
                new_log.write_block(&mut output, group).await?;
            }
        }

        // An interrupted writer leaves a gap only among the blocks of one call, so any others are foreign.
        if new_log.segment.as_ref().is_some_and(|open| !open.strays.is_empty()) {
            return Err(other_messages(channel));
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<()> {
        self.uploads.flush().await
    }

    async fn commit(&mut self) -> Result<Rebuilt> {
        let mut keys = Vec::new();
        refuse_later_segments(self.store.as_ref(), &self.logs).await?;
        for (channel, new_log) in &mut self.logs {
            let Some(id) = channel.log_id else { continue };
            let log = new_log.open(self.store.as_ref(), id)?;
            let mut output = Output { log, format: self.needs.woodpecker_format, channel, uploads: &mut self.uploads };

            let next_segment = new_log.extent.map_or(0, |(_, last)| last.segment + 1);
            if self.needs.seals_woodpecker
                && let Some((_, last)) = new_log.extent
            {
                new_log.complete_segment(&mut output, last.segment).await?;
            }

            keys.push((format!("logs/{}", channel.name), Some(new_log.describe(id).encode_to_vec())));
            for segment in new_log.extent.map_or(0, |(first, _)| first.segment)..next_segment {
                let footer = output.log.read_footer(segment).await?;
                let metadata = describe_segment(&self.needs, segment, footer.as_ref(), new_log.newest_ms.cast_signed());
                keys.push((format!("logs/{}/segments/{segment}", channel.name), Some(metadata.encode_to_vec())));
            }
        }
        Ok(Rebuilt { keys })
    }
}

impl NewLog {
    fn open(&self, store: Option<&Store>, id: u64) -> Result<StoredLog> {
        store.map_or_else(|| Ok(StoredLog::Dry(self.dry.clone())), |store| store.open(id))
    }

    /// Checks that the message is the next one of the log, and returns its position.
    fn advance(&mut self, channel: &Channel, message: &Message) -> Result<Position> {
        let position = Position::from_id(&message.id)?;
        let is_valid = (0..i64::MAX).contains(&position.segment) && u32::try_from(position.entry).is_ok();
        let is_next = |(_, last): (Position, Position)| match position.segment - last.segment {
            0 => position.entry == last.entry + 1,
            distance => position.entry == 0 && (1..=limits::WOODPECKER_EMPTY_SEGMENTS_MAX).contains(&distance),
        };
        if !is_valid || !self.extent.is_none_or(is_next) {
            return Err(Error::config(format!(
                "Woodpecker needs every message, but some are missing before entry {} of segment {} of {}",
                position.entry, position.segment, channel.name
            )));
        }

        self.newest_ms = self.newest_ms.max(LogMessage::decode(&message.properties, &message.payload).time.unix_ms());
        self.extent = Some((self.extent.map_or(position, |(first, _)| first), position));
        Ok(position)
    }

    /// Writes messages of one segment, after completing the segments before it.
    async fn write_block(&mut self, output: &mut Output<'_>, messages: &[Message]) -> Result<()> {
        let channel = output.channel;
        let previous_segment = self.extent.map(|(_, last)| last.segment);
        let first = self.advance(channel, &messages[0])?;
        for message in &messages[1..] {
            self.advance(channel, message)?;
        }

        for segment in previous_segment.unwrap_or(first.segment)..first.segment {
            self.complete_segment(output, segment).await?;
        }

        let mut open = match self.segment.take() {
            Some(open) => open,
            None => output.log.read_open_segment(first.segment).await?.ok_or_else(|| other_messages(channel))?,
        };
        let entries: Vec<_> = messages.iter().map(|message| message.envelope().encode_to_vec()).collect();
        let (index, object) = encode_block(output.format, next_number(&open.blocks), first.entry, &entries)?;
        if !open.strays.remove(&block_name(index.number)) {
            drop(entries);
            output.log.append(first.segment, &open.blocks, object, output.uploads).await?;
        } else if !output.log.has_block(first.segment, index, &entries).await? {
            return Err(other_messages(channel));
        }

        open.blocks.push(index);
        self.segment = Some(open);
        Ok(())
    }

    /// Writes the footer of a segment after all its blocks, unless an earlier writer has.
    async fn complete_segment(&mut self, output: &mut Output<'_>, segment: i64) -> Result<()> {
        let Output { log, format, channel, uploads } = output;
        let open = match self.segment.take() {
            Some(open) => open,
            None if log.read_footer(segment).await?.is_some() => return Ok(()),
            None => log.read_open_segment(segment).await?.ok_or_else(|| other_messages(channel))?,
        };
        if !open.strays.is_empty() {
            return Err(other_messages(channel));
        }
        uploads.flush().await?;
        log.complete(segment, open.blocks, *format).await
    }

    /// The log is truncated just before its first message, where a reader from the start then begins.
    fn describe(&self, id: u64) -> LogMetadata {
        let (truncated_segment, truncated_entry) = match self.extent {
            Some((first, _)) if first != Position::default() => (first.segment, first.entry - 1),
            _ => (NONE, NONE),
        };
        let created_secs = self.newest_ms / 1000;
        LogMetadata { id, created_secs, truncated_segment, truncated_entry }
    }
}

fn describe_quorum(servers: &[String]) -> Quorum {
    let nodes = if servers.is_empty() { vec![EMBEDDED_NODE.to_owned()] } else { servers.to_vec() };
    let count = i32::try_from(nodes.len()).unwrap_or(i32::MAX);
    Quorum { id: NONE, servers: count, writes: count, acknowledgments: count / 2 + 1, nodes }
}

/// Milvus would write its next segments into old objects, and lose them.
async fn refuse_later_segments(store: Option<&Store>, logs: &BTreeMap<Channel, NewLog>) -> Result<()> {
    let mut checks = Vec::new();
    for (channel, new_log) in logs {
        let Some(id) = channel.log_id else { continue };
        let log = new_log.open(store, id)?;
        let next_segment = new_log.extent.map_or(0, |(_, last)| last.segment + 1);
        checks.push(async move {
            if log.first_segment_from(next_segment).await?.is_some() { Err(other_messages(channel)) } else { Ok(()) }
        });
    }
    futures::future::join_all(checks).await.into_iter().collect()
}

fn describe_segment(needs: &Needs, number: i64, footer: Option<&Footer>, at_ms: i64) -> SegmentMetadata {
    let active = SegmentMetadata {
        number,
        created_ms: at_ms,
        state: ACTIVE,
        completed_ms: 0,
        last_entry: NONE,
        size: 0,
        quorum: (needs.woodpecker_format >= WoodpeckerFormat::V6).then(|| describe_quorum(&needs.woodpecker_servers)),
    };
    let Some(footer) = footer else { return active };

    let state = if footer.is_compacted || needs.seals_woodpecker { SEALED } else { COMPLETED };
    SegmentMetadata { state, completed_ms: at_ms, last_entry: footer.last_entry(), size: footer.size(), ..active }
}
