//! What was read of each channel, and up to which time that proves the row log complete. Pure.
//!
//! A *round* reads every channel to its end. Every write that was acknowledged before the round began is then among the
//! messages. But a restore can only end at a time tick, so the round counts once ticks have passed all these messages.
//! The streaming service (Milvus 2.6) has transactions instead, so there it counts at once. This needs no agreement between the clocks of Milvus and the backup.

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use eyrie_archive::rows::{Part, millis_of};
use eyrie_catalog::record::{ChannelMark, RowLogStart, RowMark};
use eyrie_catalog::rows::RowLog;
use eyrie_catalog::{Revision, UnixMillis};
use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::wal::{Body, LogMessage, NamedQueue, PendingInserts, Transactions, read_split_insert};
use eyrie_milvus_queues::{Batch, Message, compare_ids, kind_of_type};

use super::claims::Claims;
use super::identity::MessageTime;
use super::part::PartBuilder;
use super::seen_rows::SeenRows;
use crate::limits::{MILVUS_CLOCK_LEAD_MAX_MS, ROWS_RECENT_MESSAGES, ROWS_ROUNDS_MAX};

/// A row log that is being written.
#[derive(Debug)]
pub struct LogState {
    /// How the log began.
    pub start: RowLogStart,
    /// Includes the messages of `part`.
    pub mark: RowMark,
    /// The inserts that this process has read.
    pub inserts: PendingInserts,
    /// The inserts that were read of each segment.
    pub seen: SeenRows,
    /// Whether the reader has copied a message that it cannot decode.
    pub has_unreadable: bool,
    /// The channels that rest at the announcement of a switch, with its target.
    pub announced: BTreeMap<String, NamedQueue>,
    claims: Claims,
    /// Whether the mark was set back, and that is not recorded yet.
    pub is_withdrawn: bool,
    /// The kind of `start`.
    kind: QueueKind,
    part: PartBuilder,
    /// The time of the newest message before `part`.
    before_ms: UnixMillis,
    /// The last message of each channel, if it is a tick. That precedes the next message in the archive.
    held: BTreeMap<String, Message>,
    /// The IDs and times of the last messages of each channel in Woodpecker, which only returns entire blocks.
    recent: BTreeMap<String, VecDeque<(Bytes, MessageTime)>>,
    /// The time of the last tick in each channel, since this process reads it.
    ticks: BTreeMap<String, HybridTs>,
    /// The time of the newest message that this process has read, not counting ticks.
    newest: HybridTs,
    /// Whether the newest message was later than the ticks at the last cut.
    was_cut_before_tick: bool,
    /// The open transactions of each channel, whose rows are counted at their commit.
    transactions: BTreeMap<String, Transactions<Body>>,
    /// Rounds that do not count yet, oldest first.
    rounds: VecDeque<WaitingRound>,
}

/// How far the tail has received the source's changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Followed {
    /// The newest revision.
    pub revision: Revision,
    /// As [`RowMark::needs`].
    pub needs: Revision,
}

/// What was known when a round began.
#[derive(Debug, Clone, Copy)]
pub struct Round {
    /// By the writer's clock.
    pub began_ms: UnixMillis,
    /// The source's revision after that time, and Milvus's clock at that revision.
    pub revision: Revision,
    /// Milvus's clock at that revision.
    pub clock_ms: UnixMillis,
    /// The revision whose channels were read, and its oldest checkpoint.
    pub channels_at: Revision,
    /// The oldest checkpoint of that revision.
    pub checkpoint_ms: UnixMillis,
}

#[derive(Debug)]
struct WaitingRound {
    round: Round,
    /// Ticks must reach this time.
    required_ms: UnixMillis,
    /// Set once the change log shows that the round has missed no channel.
    needs: Option<Revision>,
}

/// The queue does not have the message at which reading continues.
#[derive(Debug, PartialEq, Eq)]
pub struct Dropped;

impl LogState {
    /// A log that continues at this mark.
    pub fn new(start: RowLogStart, mark: RowMark, kind: QueueKind) -> Self {
        let before_ms = mark.newest_ms;
        let was_cut_before_tick = false;
        Self {
            seen: SeenRows::new(mark.newest_ms, start.is_streaming),
            has_unreadable: false,
            announced: BTreeMap::new(),
            claims: Claims::new(start.from),
            is_withdrawn: false,
            start,
            mark,
            inserts: Default::default(),
            kind,
            part: Default::default(),
            before_ms,
            held: Default::default(),
            recent: BTreeMap::new(),
            ticks: Default::default(),
            newest: Default::default(),
            was_cut_before_tick,
            transactions: Default::default(),
            rounds: Default::default(),
        }
    }

    /// Continues a recorded log. `None` if this release does not know one of its queues.
    pub fn resume(log: &RowLog) -> Option<Self> {
        let mut state = Self::new(log.start.clone(), log.mark.clone(), kind_of_type(&log.start.queue)?);
        log.files.iter().for_each(|file| state.claims.add(file.complete_ms, file.revision));
        state.claims.add(log.mark.until_ms, log.mark.revision);
        log.mark.other_queues.iter().all(|queue| kind_of_type(queue).is_some()).then_some(state)
    }

    /// The kind of queue in which a channel is read.
    pub fn kind_of(&self, channel: &ChannelMark) -> QueueKind {
        channel.queue.as_deref().and_then(kind_of_type).unwrap_or(self.kind)
    }

    /// Begins to read a channel in the queue of this type.
    pub fn add_channel(&mut self, channel: ChannelMark, queue: &str) {
        self.mark.channels.push(channel);
        self.set_queue(self.mark.channels.len() - 1, queue);
    }

    /// Continues a channel in the queue of this type. `messages` are the rest of the old queue, and the first of the new one.
    pub fn switch_channel(&mut self, index: usize, queue: &str, messages: Vec<Message>) {
        let name = self.mark.channels[index].name.clone();
        for message in messages {
            let decoded = message.decode();
            self.add(&name, &message, &decoded);
            self.advance(index, &message, &decoded);
        }
        self.announced.remove(&name);
        self.recent.remove(&name);
        self.set_queue(index, queue);
    }

    /// No longer claims to have the writes after this time. Its messages stay.
    pub fn withdraw_after(&mut self, after_ms: UnixMillis) {
        self.is_withdrawn = true;
        self.claims.withdraw(&mut self.mark, after_ms);
        self.rounds.clear();
        // there, a restore takes ticks for proof
        if !self.start.is_streaming {
            self.mark.complete_ms = self.mark.complete_ms.min(after_ms);
            self.mark.complete_ts = None;
        }
    }

    /// The time of a message that was read recently, if that is remembered.
    pub fn recall(&self, channel: &str, id: &[u8]) -> Option<MessageTime> {
        self.recent.get(channel)?.iter().rfind(|(known, _)| known[..] == *id).map(|(_, time)| *time)
    }

    /// The size of the messages that are not cut yet.
    pub fn pending_len(&self) -> usize {
        self.part.len()
    }

    /// Takes a batch that was read from the mark of the channel with this index. Returns whether the channel is at its
    /// end, or at the announcement of a switch.
    ///
    /// # Errors
    /// The batch does not continue the mark.
    pub fn take_batch(&mut self, index: usize, batch: Batch) -> Result<bool, Dropped> {
        if batch.lacks_beginning {
            return Err(Dropped);
        }
        self.take(index, batch.messages)?;
        Ok(batch.is_at_end || self.announced.contains_key(&self.mark.channels[index].name))
    }

    /// Takes messages up to the announcement of a switch.
    fn take(&mut self, index: usize, messages: Vec<Message>) -> Result<(), Dropped> {
        let channel = self.mark.channels[index].clone();
        let kind = self.kind_of(&channel);
        check_first(kind, &channel, messages.first())?;

        let mut is_known = channel.time.is_some();
        for message in messages {
            let decoded = message.decode();
            if !std::mem::take(&mut is_known) {
                self.add(&channel.name, &message, &decoded);
            }
            self.advance(index, &message, &decoded);
            if kind == QueueKind::Woodpecker {
                self.remember(&channel.name, &message, &decoded);
            }

            // a queue that Milvus has returned to still has the announcement with which it was left
            if let Some(target) = NamedQueue::of_announcement(&message.properties, decoded.time)
                && target.kind != Some(kind)
                && millis_of(target.time) >= channel.since_ms
            {
                self.announced.insert(channel.name, target);
                break;
            }
        }
        Ok(())
    }

    /// All channels were read to their end. Those that `is_used` rejects are no longer read.
    pub fn end_round(&mut self, round: Option<Round>, is_used: impl Fn(&str) -> bool) {
        self.mark.channels.retain(|channel| is_used(&channel.name));
        self.held.retain(|name, _| is_used(name));
        self.recent.retain(|name, _| is_used(name));
        self.ticks.retain(|name, _| is_used(name));
        self.transactions.retain(|name, _| is_used(name));

        // The streaming service stores no ticks in an idle channel, and its own transactions keep a request whole.
        let has_ticks = !self.start.is_streaming && !self.mark.channels.is_empty();
        let ticks = self.mark.channels.iter().map(|channel| channel.complete_ms);
        let complete_ms = if has_ticks { ticks.min() } else { ticks.chain([self.mark.newest_ms]).max() };
        self.mark.complete_ms = self.mark.complete_ms.max(complete_ms.unwrap_or_default());
        if has_ticks {
            let last_ticks = self.mark.channels.iter().map(|channel| self.ticks.get(&channel.name).map(|tick| tick.0));
            self.mark.complete_ts = self.mark.complete_ts.max(last_ticks.min().flatten());
        }

        let Some(round) = round else { return };
        // a queue whose ticks stay behind Milvus's clock is not the one that Milvus writes to
        let of_clock = UnixMillis(round.clock_ms.0.saturating_sub_unsigned(MILVUS_CLOCK_LEAD_MAX_MS));
        let required_ms = if has_ticks { self.mark.newest_ms.max(of_clock) } else { UnixMillis(0) };
        if self.rounds.len() >= ROWS_ROUNDS_MAX {
            self.rounds.remove(ROWS_ROUNDS_MAX / 2);
        }
        self.rounds.push_back(WaitingRound { round, required_ms, needs: None });
    }

    /// Advances the mark to the newest round that counts. Returns whether there was one.
    pub fn prove(&mut self, followed: Followed) -> bool {
        self.rounds.retain_mut(|waiting| {
            if waiting.needs.is_some() || followed.revision < waiting.round.revision {
                return true;
            }
            waiting.needs = Some(followed.needs);
            followed.needs <= waiting.round.channels_at
        });

        let complete_ms = self.mark.complete_ms;
        let newest = self.rounds.iter().rposition(|one| one.needs.is_some() && one.required_ms <= complete_ms);
        let Some(proven) = newest.and_then(|newest| self.rounds.drain(..=newest).next_back()) else { return false };
        let Round { began_ms, revision, checkpoint_ms, .. } = proven.round;
        (self.mark.until_ms, self.mark.revision) = (began_ms, revision);
        self.claims.add(began_ms, revision);
        self.mark.needs = proven.needs.unwrap_or(revision);
        self.mark.checkpoint_ms = self.mark.checkpoint_ms.max(checkpoint_ms);
        true
    }

    /// Whether a round waits for nothing but time ticks.
    pub fn awaits_ticks(&self) -> bool {
        self.rounds.iter().any(|waiting| waiting.needs.is_some())
    }

    /// Whether a cut would let a restore have more messages: new ones, or those that ticks have passed since the last cut.
    pub fn has_news(&self) -> bool {
        self.pending_len() > 0 || self.was_cut_before_tick && !self.is_ahead_of_ticks()
    }

    /// Removes the pending messages, and returns them as the next part.
    pub fn cut(&mut self) -> Option<Part> {
        self.was_cut_before_tick = self.is_ahead_of_ticks();
        let part = std::mem::take(&mut self.part).finish(self.mark.parts, self.before_ms, self.mark.newest_ms)?;
        self.mark.parts += 1;
        self.before_ms = self.mark.newest_ms;
        Some(part)
    }

    fn is_ahead_of_ticks(&self) -> bool {
        self.mark.complete_ts.is_some_and(|complete| complete < self.newest.0)
    }

    fn set_queue(&mut self, index: usize, queue: &str) {
        let other = (queue != self.start.queue).then(|| queue.to_owned());
        let new = other.clone().filter(|other| !self.mark.other_queues.contains(other));
        self.mark.other_queues.extend(new);
        self.mark.channels[index].queue = other;
    }

    fn remember(&mut self, channel: &str, message: &Message, decoded: &LogMessage<'_>) {
        let recent = self.recent.entry(channel.to_owned()).or_default();
        if recent.back().is_none_or(|(last, _)| *last != message.id) {
            recent.push_back((message.id.clone(), MessageTime::of(decoded)));
        }
        if recent.len() > ROWS_RECENT_MESSAGES {
            recent.pop_front();
        }
    }

    /// Moves the mark of a channel to a message.
    fn advance(&mut self, index: usize, message: &Message, decoded: &LogMessage<'_>) {
        let channel = &mut self.mark.channels[index];
        channel.id = message.id.to_vec();
        channel.time = Some(decoded.time.0);
        if decoded.body != Body::Tick {
            self.held.remove(&channel.name);
            return;
        }

        // later messages may have the same millisecond
        channel.complete_ms = channel.complete_ms.max(UnixMillis(millis_of(decoded.time).0 - 1));
        self.ticks.insert(channel.name.clone(), decoded.time);
        self.held.insert(channel.name.clone(), detach(message));
    }

    fn add(&mut self, channel: &str, message: &Message, decoded: &LogMessage<'_>) {
        self.has_unreadable |= decoded.body == Body::Unreadable;
        let inserted =
            if let Body::Insert(rows) = decoded.body { Some(rows) } else { read_split_insert(&message.properties) };
        if let Some(rows) = inserted {
            self.seen.add(channel, rows, millis_of(decoded.time));
            // the right queue has them, once the user has named it
            if let Some(unseen) = self.mark.unseen.as_mut().filter(|unseen| unseen.segment == rows.path.segment.0) {
                let arrived = if millis_of(decoded.time) <= unseen.to_ms { rows.count } else { 0 };
                unseen.count = unseen.count.saturating_sub(arrived);
            }
        }

        let transactions = self.transactions.entry(channel.to_owned()).or_default();
        if let Some(request) = transactions.push(decoded, decoded.body) {
            self.part.count(&request);
            self.inserts.add(channel, &request);
        }

        // of several ticks in a row, a replay needs only the last
        if decoded.body == Body::Tick {
            return;
        }
        self.held.get(channel).into_iter().for_each(|tick| self.part.add_context(channel, tick));
        self.part.add(channel, message, decoded.time);
        self.newest = self.newest.max(decoded.time);
        self.mark.newest_ms = self.mark.newest_ms.max(millis_of(decoded.time));
        if !decoded.has_known_extent() {
            // an unreadable message has no time of its own
            self.part.count_unknown(self.newest);
            self.seen.add_unknown(channel, millis_of(self.newest));
        }
    }
}

/// The mark of a channel that is read from the earliest of these positions.
pub fn begin_channel(kind: QueueKind, name: &str, positions: &[(HybridTs, Vec<u8>)]) -> ChannelMark {
    let since_ms = positions.iter().map(|(time, _)| millis_of(*time)).min().unwrap_or_default();
    let id = earliest_id(kind, positions).to_vec();
    ChannelMark {
        name: name.to_owned(),
        since_ms,
        id,
        time: None,
        complete_ms: UnixMillis(since_ms.0 - 1),
        queue: None,
    }
}

/// The time of the last message that was read in a channel; without one, that at which it begins.
pub fn last_read_ms(mark: &ChannelMark) -> UnixMillis {
    mark.time.map_or(mark.since_ms, |time| millis_of(HybridTs(time)))
}

/// The earliest ID of these positions; the start of the queue if they cannot be compared.
pub fn earliest_id(kind: QueueKind, positions: &[(HybridTs, Vec<u8>)]) -> &[u8] {
    let mut ids = positions.iter().map(|(_, id)| id.as_slice());
    let first = ids.clone().next().unwrap_or(kind.start());
    let earliest =
        ids.try_fold(first, |earliest, id| Some(if compare_ids(kind, id, earliest)?.is_lt() { id } else { earliest }));
    earliest.unwrap_or(kind.start())
}

/// Checks the first message that a read from the mark of a channel has returned.
///
/// # Errors
/// It is not the message of the mark.
pub fn check_first(kind: QueueKind, channel: &ChannelMark, first: Option<&Message>) -> Result<(), Dropped> {
    // a restore sets positions to the start
    let is_start = channel.time.is_none() && channel.id == kind.start();
    let is_expected = |first: &Message| {
        compare_ids(kind, &first.id, &channel.id) == Some(Ordering::Equal)
            && channel.time.is_none_or(|had| had == first.decode().time.0)
    };
    let is_continued = first.map_or(is_start, |first| is_expected(first) || is_start && !kind.has_message_at_start());
    if is_continued { Ok(()) } else { Err(Dropped) }
}

/// Copies a message, so that it does not keep its whole batch in memory.
fn detach(message: &Message) -> Message {
    Message {
        id: message.id.to_vec().into(),
        payload: message.payload.to_vec().into(),
        properties: message.properties.clone(),
    }
}

#[cfg(test)]
mod tests;
