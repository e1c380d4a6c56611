//! Decides which channels the follower reads, in which queue, and from where.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use eyrie_archive::rows::{last_of, millis_of};
use eyrie_basics::UnixMillis;
use eyrie_catalog::record::{ChannelMark, RowLogStart, RowMark};
use eyrie_catalog::{Catalog, Timeline};
use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::wal::{LogMessage, LogPositions, PhysicalChannel};
use eyrie_milvus_queues::{Message, compare_ids, kind_of_type};
use eyrie_source::queue::{LogState, MessageTime, Probe, begin_channel, check_first};

use super::switch::describe_unknown_queue;
use super::{Failure, Follower};
use crate::limits::{ROWS_EARLIER_TIMELINES, ROWS_SEARCH_PAUSE_FACTOR};

/// Where earlier logs have ended. Each mark names its queue.
#[derive(Debug, Default)]
pub(super) struct EarlierLogs {
    /// The last log of this timeline.
    pub(super) last: Vec<ChannelMark>,
    /// The last ones of the timelines before.
    before_restore: Vec<ChannelMark>,
    /// When Milvus continued in each channel that has lost its end. An earlier checkpoint may name a lost message.
    pub(super) continued_at: BTreeMap<String, HybridTs>,
    /// Channels, with IDs that they had reached before a gap.
    pub(super) lost_ids: BTreeSet<(String, Vec<u8>)>,
}

impl EarlierLogs {
    pub(super) fn of(catalog: &Catalog) -> Self {
        let ends =
            |line: &Timeline| line.rows.logs.last().map(|log| list_ends(&log.start, &log.mark)).unwrap_or_default();
        let before = catalog.timelines().rev().skip(1).take(ROWS_EARLIER_TIMELINES);

        // the open log may have begun after a lost end, of which the catalog knows the part that was read
        let ended = catalog.current().rows.logs.iter().nth_back(1).filter(|log| log.lost.is_some() && !log.is_upgraded);
        let marks = ended.into_iter().flat_map(|log| &log.mark.channels);
        let continued_at =
            marks.filter_map(|mark| Some((mark.name.clone(), HybridTs(mark.time?.saturating_add(1))))).collect();

        let lost = catalog.current().rows.logs.iter().filter(|log| log.lost.is_some());
        let lost_ids = lost.flat_map(|log| &log.mark.channels).filter_map(find_read_id).collect();
        Self { last: ends(catalog.current()), before_restore: before.flat_map(ends).collect(), continued_at, lost_ids }
    }

    /// The mark at which the last log has ended in this channel of this queue, with the time of its message.
    fn find_end(&self, channel: &ChannelMark) -> Option<(ChannelMark, HybridTs)> {
        let mark = self.last.iter().find(|mark| mark.name == channel.name && mark.queue == channel.queue)?;
        Some((mark.clone(), HybridTs(mark.time?)))
    }
}

impl Follower {
    /// Begins a log at the checkpoints, or adds the channels of new collections from their creation on.
    pub(super) async fn follow_new_channels(&mut self) -> Result<(), Failure> {
        if self.is_reconfigured() {
            self.log = None;
        }
        let Some(positions) = &self.positions else { return Ok(()) };
        let is_streaming = positions.keys.is_streaming();
        if let Some(log) = self.log.as_ref().filter(|log| log.start.is_streaming != is_streaming) {
            self.check_last_read(log.mark.channels.iter().map(|mark| (mark.clone(), log.kind_of(mark))).collect())
                .await?;
            return Err(Failure::NewFormat { is_upgrade: is_streaming });
        }

        let created = std::mem::take(&mut self.links.changes.lock().created);
        let Some(log) = &self.log else { return self.begin_log().await };
        // a collection may have been created and dropped since the last round
        let created = LogPositions::read(&self.roots, created.iter().map(|(key, value)| (&key[..], &value[..])));
        let created = created.channels(positions.kind);
        let all = || positions.channels.iter().chain(&created);

        let mut new = BTreeMap::new();
        for channel in all().filter(|channel| log.mark.channels.iter().all(|known| known.name != channel.name)) {
            let same = all().filter(|other| other.name == channel.name);
            let mut starts: Vec<_> = same.flat_map(|other| other.starts.iter().cloned()).collect();
            let mut kind = self.choose_kind(channel)?;
            if is_streaming {
                kind = find_first_queue(kind, log, &mut starts);
            }
            new.entry(channel.name.clone()).or_insert_with(|| (begin_channel(kind, &channel.name, &starts), kind));
        }

        for (mark, kind) in new.into_values() {
            // reading it reports a queue that cannot be found
            let queue = self.locate(kind).map_or(kind.setting(), |config| config.type_name());
            if let Some(log) = &mut self.log {
                log.add_channel(mark, queue);
            }
        }
        Ok(())
    }

    /// Whether the user has named another queue than that of the log, and no switch of Milvus explains that.
    fn is_reconfigured(&self) -> bool {
        let (Some(log), Some(positions)) = (&self.log, &self.positions) else { return false };
        let is_same_kind = kind_of_type(&log.start.queue) == Some(self.config.kind());
        log.start.queue != self.config.type_name()
            && log.mark.other_queues.is_empty()
            && (is_same_kind || !positions.keys.names_queues())
    }

    /// The kind of queue that a channel is in now.
    fn choose_kind(&self, channel: &PhysicalChannel) -> Result<QueueKind, Failure> {
        match channel.queue {
            Some(named) => Ok(named.kind.ok_or_else(describe_unknown_queue)?),
            None => Ok(self.positions.as_ref().map_or(self.config.kind(), |positions| positions.kind)),
        }
    }

    async fn begin_log(&mut self) -> Result<(), Failure> {
        let Some(positions) = &self.positions else { return Ok(()) };
        let from = positions.revisions.1;
        let is_streaming = positions.keys.is_streaming();
        let first_kind = positions.kind;

        let mut marks = Vec::new();
        let mut empty = Vec::new();
        let mut lacks_until_ms = None;
        for channel in positions.channels.clone() {
            // its checkpoints may be past the announcement
            if channel.is_switching {
                return Err(Failure::switching(&channel));
            }
            let kind = self.choose_kind(&channel)?;
            let is_foreign = |(_, id): &(HybridTs, Vec<u8>)| compare_ids(kind, id, id).is_none();
            if channel.queue.is_none() && channel.checkpoints.iter().all(is_foreign) {
                return Err(
                    self.not_the_queue(kind, "does not match Milvus's checkpoints: Milvus uses another kind of queue")
                );
            }

            let queue = self.locate(kind)?.type_name();
            let mut mark =
                ChannelMark { queue: Some(queue.into()), ..begin_channel(kind, &channel.name, &channel.checkpoints) };
            if !self.has_beginning(&mark, kind).await? {
                if is_streaming && self.follows_log(&mark) && self.read_oldest(&mark.name, kind).await?.is_none() {
                    empty.push((mark, kind));
                    continue;
                }
                mark = self.begin_after_gap(&mark, kind).await?;
                lacks_until_ms = lacks_until_ms.max(Some(mark.since_ms));
            }
            marks.push((mark, kind));
        }

        self.begin_empty_channels(&mut empty, &marks).await?;
        lacks_until_ms = lacks_until_ms.max(empty.iter().map(|(mark, _)| mark.since_ms).max());

        let queue = self.locate(first_kind)?.type_name().into();
        let start = RowLogStart { began_ms: UnixMillis::now(), from, queue, is_streaming, lacks_until_ms };
        let mut log = LogState::new(start, RowMark { revision: from.before(), ..RowMark::default() }, first_kind);
        for (mark, kind) in marks.into_iter().chain(empty) {
            log.add_channel(mark, self.locate(kind)?.type_name());
        }
        self.log = Some(log);
        self.recorded = None;
        Ok(())
    }

    /// A queue that was lost during an upgrade must not pass for the upgrade.
    async fn check_last_read(&mut self, marks: Vec<(ChannelMark, QueueKind)>) -> Result<(), Failure> {
        for (mark, kind) in marks.iter().filter(|(mark, _)| mark.time.is_some()) {
            if self.probe(&mark.name, *kind)?.find_last_read(mark).await?.is_none() {
                return Err(Failure::lost_after(mark));
            }
        }
        Ok(())
    }

    /// Whether the queue has the messages from Milvus's checkpoint on.
    async fn has_beginning(&mut self, channel: &ChannelMark, kind: QueueKind) -> Result<bool, Failure> {
        let is_same =
            |mark: &&ChannelMark| mark.name == channel.name && mark.queue == channel.queue && mark.time.is_some();

        // After a restore, the checkpoints are at the start, which the old queue has too.
        let before_restore = self.earlier.before_restore.iter().filter(|_| channel.id == kind.start());
        for mark in before_restore.filter(is_same).cloned().collect::<Vec<_>>() {
            let found = self.probe(&channel.name, kind)?.find_last_read(&mark).await?;
            if found.is_some_and(|old| !old.decode().is_closing_tick()) {
                return Err(self.not_the_queue(kind, "is the old queue from before the restore"));
            }
        }

        let Probe { reader, channel: named, .. } = self.probe(&channel.name, kind)?;
        let batch = reader.read(&named, &channel.id, 1).await?;
        if batch.lacks_beginning || check_first(kind, channel, batch.messages.first()).is_err() {
            return Ok(false);
        }

        let Some((end, end_time)) = self.earlier.find_end(channel) else { return Ok(true) };
        let is_end_flushed = millis_of(end_time) < channel.since_ms;
        if !is_end_flushed && self.probe(&channel.name, kind)?.find_last_read(&end).await?.is_some() {
            return Ok(true);
        }

        // An emptied Kafka or Pulsar gives the checkpoint's ID to a newer message.
        let fits = batch
            .messages
            .first()
            .is_some_and(|first| MessageTime::of(&first.decode()).fits(last_of(channel.since_ms)));
        if !fits && channel.id != kind.start() {
            return Ok(false);
        }
        if is_end_flushed {
            return Ok(true);
        }

        // Retention drops older messages first. So this is a new queue with the same IDs, or one that has lost its end.
        if batch.messages.first().is_none_or(|first| first.decode().time > end_time) {
            return Ok(false);
        }
        if self.find_continuation(&channel.name, kind, &channel.id, end_time).await?.is_none() {
            let what = format!(
                "has lost its last messages of {}, and Milvus has not written to that channel since",
                channel.name
            );
            return Err(self.not_the_queue(kind, &what));
        }
        Ok(true)
    }

    /// The first message that Milvus has written after a lost one. Neither an old copy nor a rebuilt queue has any.
    async fn find_continuation(
        &mut self,
        name: &str,
        kind: QueueKind,
        from: &[u8],
        lost: HybridTs,
    ) -> Result<Option<Message>, Failure> {
        let began = Instant::now();
        let mut is_rebuilt = false;
        let is_later = |message: &LogMessage<'_>| {
            is_rebuilt = message.is_closing_tick();
            message.time > lost
        };
        let found = self.probe(name, kind)?.search(from, is_later).await?;

        let (Some(first), false) = (found, is_rebuilt) else {
            tokio::time::sleep(began.elapsed() * ROWS_SEARCH_PAUSE_FACTOR).await;
            return Ok(None);
        };
        self.earlier.continued_at.insert(name.to_owned(), first.decode().time);
        Ok(Some(first))
    }

    /// Begins at the first message after the gap. Only after an earlier log: a first one that lacks a checkpoint is on the
    /// wrong queue.
    async fn begin_after_gap(&mut self, channel: &ChannelMark, kind: QueueKind) -> Result<ChannelMark, Failure> {
        let ChannelMark { name, since_ms, queue, .. } = channel;
        let follows_log = self.follows_log(channel);
        let oldest = self.read_oldest(name, kind).await?;

        let first = match (oldest, self.earlier.find_end(channel)) {
            (Some(oldest), _) if millis_of(oldest.decode().time) >= *since_ms => Some(oldest),
            // The checkpoint was in the lost end. Only rocksmq never gives the IDs of lost messages to new ones.
            (Some(_), Some((_, end_time))) => {
                let from = if kind == QueueKind::RocksMq { &channel.id[..] } else { kind.start() };
                self.find_continuation(name, kind, from, end_time.max(last_of(*since_ms))).await?
            }
            _ => None,
        };
        match first {
            // the first millisecond may have one half of an upsert
            Some(first) if follows_log => Ok(ChannelMark {
                name: name.clone(),
                since_ms: UnixMillis(millis_of(first.decode().time).0 + 1),
                id: first.id.to_vec(),
                time: None,
                complete_ms: UnixMillis(millis_of(first.decode().time).0 - 1),
                queue: queue.clone(),
            }),
            _ => Err(self.lacks_checkpoint(channel, kind)),
        }
    }

    /// Whether an earlier log has read the queue of this channel, or one that Milvus has left for it.
    fn follows_log(&self, channel: &ChannelMark) -> bool {
        let is_named = self.positions.as_ref().is_some_and(|positions| positions.keys.names_queues());
        self.earlier.last.iter().any(|mark| is_named || mark.queue == channel.queue)
    }

    pub(super) fn lacks_checkpoint(&self, channel: &ChannelMark, kind: QueueKind) -> Failure {
        let ChannelMark { name, since_ms, .. } = channel;
        self.not_the_queue(kind, &format!("lacks the message at Milvus's checkpoint of {name} ({since_ms})"))
    }
}

/// The name of a channel with the ID of the last message that was read in it, if any was.
pub(super) fn find_read_id(mark: &ChannelMark) -> Option<(String, Vec<u8>)> {
    mark.time.is_some().then(|| (mark.name.clone(), mark.id.clone()))
}

/// The marks of a log, each with the type of its queue.
pub(super) fn list_ends(start: &RowLogStart, mark: &RowMark) -> Vec<ChannelMark> {
    let name_queue = |channel: &ChannelMark| channel.queue.clone().or_else(|| Some(start.queue.clone()));
    mark.channels.iter().map(|channel| ChannelMark { queue: name_queue(channel), ..channel.clone() }).collect()
}

/// The queue in which the first collection of a new channel was created: the present one, or one that the log has read
/// before a switch. Removes the starts in other queues.
fn find_first_queue(present: QueueKind, log: &LogState, starts: &mut Vec<(HybridTs, Vec<u8>)>) -> QueueKind {
    let Some((_, first_id)) = starts.iter().min().filter(|(_, id)| !present.may_have(id)) else { return present };
    let mut earlier = log.mark.other_queues.iter().chain([&log.start.queue]).filter_map(|queue| kind_of_type(queue));
    let Some(kind) = earlier.find(|kind| kind.may_have(first_id)) else { return present };

    starts.retain(|(_, id)| kind.may_have(id));
    kind
}
