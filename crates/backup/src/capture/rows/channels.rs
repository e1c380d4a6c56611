//! Decides which channels the follower reads, and from where; and checks that they are those of this Milvus.

use std::cmp::Ordering;

use eyrie_archive::record::{ChannelMark, RowLogStart, RowMark};
use eyrie_archive::{Catalog, Timeline};
use eyrie_basics::UnixMillis;
use eyrie_message_queue::{Message, compare_ids};
use eyrie_milvus::QueueKind;
use eyrie_milvus::ids::HybridTs;
use eyrie_milvus::wal::{LogMessage, LogPositions, PhysicalChannel};

use super::identity::Probe;
use super::state::{LogState, begin_channel, check_first};
use super::{Failure, Follower};
use crate::limits::ROWS_EARLIER_TIMELINES;
use crate::repository::rows::millis_of;
use crate::{Error, ErrorKind};

/// Where earlier logs of the same type of queue have ended.
#[derive(Debug, Default)]
pub(super) struct EarlierLogs {
    /// The last log of this timeline.
    pub(super) last: Vec<ChannelMark>,
    /// The last ones of the timelines before.
    before_restore: Vec<ChannelMark>,
}

impl EarlierLogs {
    pub(super) fn of(catalog: &Catalog, queue: &str) -> Self {
        let ends = |line: &Timeline| {
            let log = line.rows.logs.last().filter(|log| log.start.queue == queue);
            log.map(|log| log.mark.channels.clone()).unwrap_or_default()
        };
        let before = catalog.timelines().rev().skip(1).take(ROWS_EARLIER_TIMELINES);
        Self { last: ends(catalog.current()), before_restore: before.flat_map(ends).collect() }
    }
}

impl Follower {
    /// The bucket of a Woodpecker service gets messages minutes late, so reading it to its end proves nothing.
    pub(super) fn check_readable(&self) -> Result<(), Failure> {
        let is_service = self.positions.as_ref().is_some_and(|positions| positions.keys.is_woodpecker_service());
        if !is_service || self.config.kind() != QueueKind::Woodpecker {
            return Ok(());
        }

        let cause = "Woodpecker runs as a service, whose servers Eyrie does not read. A restore has the writes that \
                     Milvus had flushed, which it does within ten minutes";
        let next = "remove `milvus.queue`, and limit that period with `milvus.max-unflushed`";
        Err(Failure::Queue(Error::new(ErrorKind::SourceConfig, cause).advise(next)))
    }

    /// Begins a log at the checkpoints, or adds the channels of new collections from their creation on.
    pub(super) async fn follow_new_channels(&mut self) -> Result<(), Failure> {
        let (kind, Some(positions)) = (self.config.kind(), &self.positions) else { return Ok(()) };
        let is_streaming = positions.keys.is_streaming();
        if let Some(log) = self.log.as_ref().filter(|log| log.start.is_streaming != is_streaming) {
            self.check_last_read(log.mark.channels.clone()).await?;
            return Err(Failure::NewFormat { is_upgrade: is_streaming });
        }

        let created = self.created.take();
        if let Some(log) = &mut self.log {
            // a collection may have been created and dropped since the last round
            let created = LogPositions::read(&self.roots, created.iter().map(|(key, value)| (&key[..], &value[..])));
            let created = created.channels(kind);
            let all = || positions.channels.iter().chain(&created);
            for channel in all() {
                if log.mark.channels.iter().all(|known| known.name != channel.name) {
                    let same = all().filter(|other| other.name == channel.name);
                    let starts: Vec<_> = same.flat_map(|other| other.starts.iter().cloned()).collect();
                    log.mark.channels.push(begin_channel(kind, &channel.name, &starts));
                }
            }
            return Ok(());
        }

        let from = positions.revisions.1;
        let mut channels: Vec<ChannelMark> =
            positions.channels.iter().map(|one| begin_channel(kind, &one.name, &one.checkpoints)).collect();
        let mut lacks_until_ms = None;
        for channel in &mut channels {
            if !self.has_beginning(channel).await? {
                *channel = self.begin_after_gap(channel).await?;
                lacks_until_ms = lacks_until_ms.max(Some(channel.since_ms));
            }
        }

        let queue = self.config.type_name().into();
        let start = RowLogStart { began_ms: UnixMillis::now(), from, queue, is_streaming, lacks_until_ms };
        self.log =
            Some(LogState::new(start, RowMark { revision: from.before(), channels, ..RowMark::default() }, kind));
        self.recorded = None;
        Ok(())
    }

    /// A checkpoint that the queue does not have shows that Milvus writes to another one.
    pub(super) async fn check_checkpoints(&mut self) -> Result<(), Failure> {
        let (Some(log), Some(positions)) = (&self.log, &self.positions) else { return Ok(()) };
        let (kind, mut unchecked) = (self.config.kind(), Vec::new());
        for channel in &log.mark.channels {
            let known = positions.channel(&channel.name).into_iter().flat_map(PhysicalChannel::known_positions);
            let by_id = |(_, one): &&(_, Vec<u8>), (_, other): &&(_, Vec<u8>)| compare_ids(kind, one, other);
            let Some(newest) = known.max_by(|one, other| by_id(one, other).unwrap_or(Ordering::Equal)) else {
                continue;
            };
            // this log says that it lacks the messages at such a checkpoint
            let is_in_gap = log.start.lacks_until_ms.is_some() && millis_of(newest.0) < channel.since_ms;
            if is_in_gap {
                continue;
            }
            if compare_ids(kind, &newest.1, &channel.id) == Some(Ordering::Greater) {
                return Err(self.not_the_queue(&format!("ends before Milvus's checkpoint of {}", channel.name)));
            }
            if self.checked.get(&channel.name) != Some(&newest.1) {
                unchecked.push((channel.name.clone(), newest.clone()));
            }
        }

        for (name, checkpoint) in unchecked {
            // The log has read on without a gap, so it has what retention has dropped since.
            let mut probe = self.probe(&name)?;
            if !probe.has_checkpoint(&checkpoint).await? && probe.find_oldest_after(&checkpoint.1).await?.is_none() {
                return Err(self.not_the_queue(&format!("lacks the message at Milvus's checkpoint of {name}")));
            }
            self.checked.insert(name, checkpoint.1);
        }
        Ok(())
    }

    /// A queue that was lost during an upgrade must not pass for the upgrade.
    async fn check_last_read(&mut self, marks: Vec<ChannelMark>) -> Result<(), Failure> {
        for mark in marks.iter().filter(|mark| mark.time.is_some()) {
            if self.probe(&mark.name)?.find_last_read(mark).await?.is_none() {
                return Err(Failure::lost_after(mark));
            }
        }
        Ok(())
    }

    /// Whether the queue has the messages from Milvus's checkpoint on.
    async fn has_beginning(&mut self, channel: &ChannelMark) -> Result<bool, Failure> {
        let kind = self.config.kind();
        let is_same = |mark: &&ChannelMark| mark.name == channel.name && mark.time.is_some();

        // After a restore, the checkpoints are at the start, which the old queue has too.
        let before_restore = self.earlier.before_restore.iter().filter(|_| channel.id == kind.start());
        for mark in before_restore.filter(is_same).cloned().collect::<Vec<_>>() {
            let found = self.probe(&channel.name)?.find_last_read(&mark).await?;
            if found.is_some_and(|old| !LogMessage::decode(&old.properties, &old.payload).is_closing_tick()) {
                return Err(self.not_the_queue("is the one from before the restore"));
            }
        }

        // Retention drops older messages first, so a queue without a later message that was read is a new one.
        let is_later =
            |mark: &&ChannelMark| mark.time.is_some_and(|time| millis_of(HybridTs(time)) >= channel.since_ms);
        let is_replaced = match self.earlier.last.iter().filter(is_same).find(is_later).cloned() {
            Some(mark) => self.probe(&channel.name)?.find_last_read(&mark).await?.is_none(),
            None => false,
        };

        let Probe { reader, channel: named, .. } = self.probe(&channel.name)?;
        let batch = reader.read(&named, &channel.id, 1).await?;
        Ok(!is_replaced && !batch.lacks_beginning && check_first(kind, channel, batch.messages.first()).is_ok())
    }

    /// Begins at the oldest message. Only after an earlier log: a first one that lacks a checkpoint is on the wrong queue.
    async fn begin_after_gap(&mut self, channel: &ChannelMark) -> Result<ChannelMark, Failure> {
        let (kind, name, since_ms) = (self.config.kind(), &channel.name, channel.since_ms);
        let Probe { reader, channel: named, .. } = self.probe(name)?;
        let oldest = reader.read(&named, kind.start(), 1).await?.messages.into_iter().next();

        let time_of = |message: &Message| millis_of(LogMessage::decode(&message.properties, &message.payload).time);
        match oldest.filter(|oldest| time_of(oldest) >= since_ms) {
            // the first millisecond may have one half of an upsert
            Some(oldest) if !self.earlier.last.is_empty() => Ok(ChannelMark {
                name: name.clone(),
                since_ms: UnixMillis(time_of(&oldest).0 + 1),
                id: oldest.id.to_vec(),
                time: None,
                complete_ms: UnixMillis(time_of(&oldest).0 - 1),
            }),
            _ => Err(self.not_the_queue(&format!("lacks the message at Milvus's checkpoint of {name} ({since_ms})"))),
        }
    }

    fn not_the_queue(&self, what: &str) -> Failure {
        let next = "check that `milvus.queue` names the queue of this Milvus, and not a copy; if it does, flush its \
                    collections";
        Failure::Queue(Error::new(ErrorKind::SourceConfig, format!("the queue {} {what}", self.config)).advise(next))
    }
}
