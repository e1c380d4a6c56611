//! An adapter for raft-rs: one member's consensus state, with plain values as input and output.
//!
//! [`RaftNode::ready`] returns what must happen next. Its write may take long: [`RaftNode::written`] reports it later, and
//! meanwhile the node goes on. Until then no peer receives a message that depends on the write, and this member's copy counts
//! for no quorum. A leader's appends are sent before its own write is durable, so that all members write at the same time.

use std::collections::VecDeque;

use bytes::Bytes;
use raft::eraftpb::{self, ConfChange, EntryType, MessageType};
use raft::storage::MemStorage;
use raft::{RawNode, SnapshotStatus, StateRole};

use crate::election::Candidacy;
use crate::log::{Entry, EntryKind, HardState, LogStart, Membership};
use crate::lost_quorum::{LeadershipOffer, Silence};
use crate::membership::MembershipChange;
use crate::message::{Message, SnapshotMark, conf_state, mark_of, membership_of, raft_snapshot};
use crate::retention::{Retention, RetentionLimits};
use crate::storage::LogStorage;

/// Bytes of committed entries returned at once.
const COMMITTED_BYTES_MAX: u64 = 16 << 20;
/// Bytes of entries in one message (etcd's value).
const MESSAGE_BYTES_MAX: u64 = 1 << 20;
/// Unacknowledged appends to one follower (etcd's value): limits what a stalled follower costs.
const APPENDS_IN_FLIGHT_MAX: usize = 512;

/// Timing of elections and heartbeats, in ticks.
#[derive(Debug, Clone, Copy)]
pub struct RaftTiming {
    /// Ticks without a leader before an election.
    pub election_ticks: usize,
    /// Ticks between two heartbeats.
    pub heartbeat_ticks: usize,
    /// Seed of this member's random election timeouts. Must differ for each start.
    pub seed: u64,
}

/// Consensus cannot continue: the log is inconsistent.
#[derive(Debug, thiserror::Error)]
pub enum RaftError {
    /// The leader knows that this member has had more entries.
    #[error("raft: the log is missing entries that this member has acknowledged")]
    LogWentBack,
    /// This member has committed entries that its leader does not have.
    #[error("raft: the leader is missing entries that this member has committed")]
    AheadOfLeader,
    /// Any other inconsistency.
    #[error("raft: {0}")]
    Other(String),
}

impl From<raft::Error> for RaftError {
    fn from(error: raft::Error) -> Self {
        Self::Other(error.to_string())
    }
}

/// Why a proposal was not appended. It is safe to propose again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This member is not the leader, or is transferring its leadership.
    #[error("not the leader")]
    NotLeader,
    /// Another membership change is in progress.
    #[error("another membership change is in progress")]
    Busy,
}

/// Term, leader and commit index of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RaftStatus {
    pub term: u64,
    /// The leader it knows; 0 for none.
    pub leader: u64,
    /// The member is the leader itself.
    pub is_leader: bool,
    /// The last committed index it knows.
    pub commit: u64,
}

/// The state of a member as its leader knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerProgress {
    pub member: u64,
    /// The follower has all entries up to this index.
    pub matched: u64,
    /// The follower votes.
    pub voter: bool,
    /// The follower has responded recently.
    pub active: bool,
}

/// What must happen next. `entries` and `hard_state` are to be written in the order of the numbers, and reported to
/// [`RaftNode::written`] once they are durable.
#[derive(Debug, Default)]
pub struct Ready {
    /// Numbers only grow.
    pub number: u64,
    /// To send now.
    pub messages: Vec<Message>,
    /// To send once this `Ready` and all before it are durable.
    pub messages_after_write: Vec<Message>,
    /// The log restarts behind this mark: a snapshot replaces the tables.
    pub snapshot: Option<SnapshotMark>,
    /// To write.
    pub entries: Vec<Entry>,
    /// To write with them.
    pub hard_state: Option<HardState>,
    /// To apply, in order.
    pub committed: Vec<Entry>,
    /// Answered read-index requests: their contexts, each with the index that must be applied first.
    pub reads: Vec<(u64, u64)>,
}

/// See the module.
pub struct RaftNode {
    pub(crate) node: RawNode<LogStorage>,
    id: u64,
    pub(crate) timing: RaftTiming,
    pub(crate) candidacy: Candidacy,
    pub(crate) silence: Silence,
    offer: LeadershipOffer,
    pub(crate) retention: Retention,
    /// Since the last snapshot mark.
    pub(crate) membership_changed: bool,
    /// The last hard state that was returned in a [`Ready`].
    returned_state: HardState,
    /// The newest durable term, and terms being written with the number of their [`Ready`].
    durable_term: u64,
    terms: VecDeque<(u64, u64)>,
}

impl std::fmt::Debug for RaftNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftNode").field("id", &self.id).field("status", &self.status()).finish_non_exhaustive()
    }
}

impl RaftNode {
    /// Opens a member on its recovered log. Entries up to `applied` are not returned again; `membership` is that of `applied`.
    ///
    /// # Errors
    /// `start`, `hard_state` and `entries` are inconsistent.
    pub fn open(
        id: u64,
        timing: RaftTiming,
        start: &LogStart,
        hard_state: HardState,
        entries: &[Entry],
        applied: u64,
        membership: &Membership,
    ) -> Result<Self, RaftError> {
        check_consistency(start, hard_state, entries, applied)?;
        let log = MemStorage::new();
        {
            let mut core = log.wl();
            if start.index > 0 {
                let mark = SnapshotMark { index: start.index, term: start.term, membership: membership.clone() };
                core.apply_snapshot(raft_snapshot(&mark))?;
            } else {
                core.set_conf_state(conf_state(membership));
            }
            let entries: Vec<_> = entries.iter().map(to_raft).collect();
            core.append(&entries)?;
            // What the tables contain was committed, even if the log did not record it.
            core.set_hardstate(eraftpb::HardState {
                term: hard_state.term,
                vote: hard_state.vote,
                commit: hard_state.commit.max(applied),
                ..Default::default()
            });
        }
        let config = raft::Config {
            id,
            election_tick: timing.election_ticks,
            heartbeat_tick: timing.heartbeat_ticks,
            applied: applied.max(start.index),
            max_size_per_msg: MESSAGE_BYTES_MAX,
            max_inflight_msgs: APPENDS_IN_FLIGHT_MAX,
            max_committed_size_per_ready: COMMITTED_BYTES_MAX,
            check_quorum: true,
            pre_vote: true,
            // The library's batching adds entries to a waiting message even if that message starts at a later index. Its
            // receiver would acknowledge entries that it never received.
            batch_append: false,
            ..Default::default()
        };
        let storage = LogStorage { entries: log, snapshot: None };
        let node = RawNode::new(&config, storage, &slog::Logger::root(slog::Discard, slog::o!()))?;
        let mut node = Self {
            node,
            id,
            timing,
            candidacy: Candidacy::default(),
            silence: Silence::default(),
            offer: LeadershipOffer::default(),
            retention: Retention::of_log(start.index, entries, RetentionLimits::DEFAULT),
            membership_changed: true,
            returned_state: hard_state,
            durable_term: hard_state.term,
            terms: VecDeque::new(),
        };
        node.update_snapshot_mark(applied);
        Ok(node)
    }

    /// Advances time by one tick.
    pub fn tick(&mut self) {
        let successor = self.tick_quorum();
        self.tick_election();
        if let Some(successor) = successor {
            self.offer_leadership(successor);
        }

        self.offer.tick();
        self.track_catching_up();
    }

    /// Starts an election now: for a member that is the only voter.
    ///
    /// # Errors
    /// The log does not allow it.
    pub fn campaign(&mut self) -> Result<(), RaftError> {
        Ok(self.node.campaign()?)
    }

    /// Processes a message of another member. Invalid ones are ignored, like lost ones.
    ///
    /// # Errors
    /// This member cannot continue.
    pub fn step(&mut self, message: Message) -> Result<(), RaftError> {
        if message.to() != self.id || message.is_local() || self.declines(&message) || self.offer.postpone(&message.0) {
            return Ok(());
        }
        self.silence.note_message(&message.0);

        // a heartbeat commits only what this member has acknowledged
        let is_heartbeat =
            message.0.get_msg_type() == MessageType::MsgHeartbeat && message.0.term >= self.node.raft.term;
        if is_heartbeat && message.0.commit > self.last_index() {
            return Err(RaftError::LogWentBack);
        }
        if self.contradicts_committed(&message.0) {
            return Err(RaftError::AheadOfLeader);
        }
        if self.answer_excess(&message.0) {
            return Ok(());
        }
        match self.node.step(message.0) {
            Ok(()) | Err(raft::Error::StepPeerNotFound | raft::Error::ProposalDropped) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// A message to `member` was lost: send less until it responds.
    pub fn unreachable(&mut self, member: u64) {
        self.node.report_unreachable(member);
    }

    /// The snapshot for `member` was installed, or failed.
    pub fn snapshot_sent(&mut self, member: u64, installed: bool) {
        self.node.report_snapshot(member, if installed { SnapshotStatus::Finish } else { SnapshotStatus::Failure });
    }

    /// Whether the member is the leader and not transferring its leadership.
    pub fn can_propose(&self) -> bool {
        self.node.raft.state == StateRole::Leader && self.node.raft.lead_transferee.is_none()
    }

    /// Appends entries, in order, all or none. Returns the index of the first.
    ///
    /// # Errors
    /// Nothing was appended.
    pub fn propose(&mut self, batch: Vec<Bytes>) -> Result<u64, ProposeError> {
        let count = batch.len() as u64;
        let entry = |data| eraftpb::Entry { data, ..Default::default() };
        self.append(batch.into_iter().map(entry).collect())?;
        Ok(self.node.raft.raft_log.last_index() + 1 - count)
    }

    /// Appends a membership change with the state machine's command for it. Returns its index.
    ///
    /// # Errors
    /// Nothing was appended.
    pub fn propose_change(&mut self, change: MembershipChange, command: &Bytes) -> Result<u64, ProposeError> {
        if self.node.raft.pending_conf_index > self.node.raft.raft_log.applied {
            return Err(ProposeError::Busy);
        }
        let data = change.encode(command).map_err(|_| ProposeError::Busy)?;
        let mut entry = eraftpb::Entry { data: data.into(), ..Default::default() };
        entry.set_entry_type(EntryType::EntryConfChange);
        self.append(vec![entry])?;
        Ok(self.node.raft.raft_log.last_index())
    }

    fn append(&mut self, entries: Vec<eraftpb::Entry>) -> Result<(), ProposeError> {
        if !self.can_propose() {
            return Err(ProposeError::NotLeader);
        }
        let mut message = eraftpb::Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.id;
        message.entries = entries.into();
        self.node.step(message).map_err(|_| ProposeError::NotLeader)
    }

    /// Requests the index that a linearizable read must wait for; [`Ready::reads`] returns it with `context`. The response may
    /// get lost: then request again, with a new context. A context must never be reused, not even after a restart, because
    /// an old response would answer the new request.
    pub fn read_index(&mut self, context: u64) {
        let mut unique = self.id.to_be_bytes().to_vec();
        unique.extend(self.timing.seed.to_be_bytes());
        unique.extend(context.to_be_bytes());
        self.node.read_index(unique);
    }

    /// Transfers leadership to `member`, if that is possible.
    pub fn transfer_leader(&mut self, member: u64) {
        self.node.transfer_leader(member);
    }

    /// Whether [`RaftNode::ready`] would return anything.
    pub fn has_ready(&self) -> bool {
        self.node.has_ready()
    }

    /// Returns what must happen next.
    pub fn ready(&mut self) -> Ready {
        let mut ready = self.node.ready();
        let snapshot = (ready.snapshot().get_metadata().index > 0).then(|| self.restart_log(ready.snapshot()));
        let entries = ready.take_entries();
        self.retain(&entries);
        if let Some(state) = ready.hs() {
            self.node.mut_store().entries.wl().set_hardstate(state.clone());
        }
        let number = ready.number();
        let hard_state = self.changed_hard_state(number, ready.must_sync());
        let mut messages: Vec<_> = ready.take_messages().into_iter().map(Message).collect();
        let reads = ready.take_read_states().into_iter().filter_map(|state| self.read_state(&state)).collect();
        let committed = ready.take_committed_entries().into_iter().map(from_raft).collect();
        let after = ready.take_persisted_messages();
        self.node.advance_append_async(ready);
        let may_go_now = |message: &Message| message.is_independent_of_writes() && message.0.term <= self.durable_term;
        let (now, messages_after_write): (Vec<_>, _) = after.into_iter().map(Message).partition(may_go_now);
        messages.extend(now);
        let entries = entries.into_iter().map(from_raft).collect();
        Ready { number, messages, messages_after_write, snapshot, entries, hard_state, committed, reads }
    }

    /// The hard state to write with a [`Ready`]: only a new term or vote must be durable. A new commit index alone is written
    /// with the next one.
    fn changed_hard_state(&mut self, number: u64, must_sync: bool) -> Option<HardState> {
        let state = self.hard_state();
        if !must_sync || state == self.returned_state {
            return None;
        }
        self.returned_state = state;
        self.terms.push_back((number, state.term));
        Some(state)
    }

    /// All writes up to the [`Ready`] of this number are durable.
    pub fn written(&mut self, number: u64) {
        while let Some((_, term)) = self.terms.front().filter(|(of, _)| *of <= number).copied() {
            self.durable_term = term;
            self.terms.pop_front();
        }
        self.node.on_persist_ready(number);
    }

    /// All entries up to `index` are applied. Membership changes among them must have been passed to
    /// [`RaftNode::apply_change`] before.
    pub fn applied(&mut self, index: u64) {
        self.node.advance_apply_to(index);
        self.update_snapshot_mark(index);
        self.release_entries(index);
    }

    /// Adopts a membership entry; with `None` it changes nothing. Every committed membership entry must be passed here, in
    /// order, before its index is reported as applied.
    ///
    /// # Errors
    /// This member cannot continue.
    pub fn apply_change(&mut self, change: Option<MembershipChange>) -> Result<(), RaftError> {
        let change = change.map_or_else(ConfChange::default, MembershipChange::to_raft);
        self.node.apply_conf_change(&change)?;
        self.membership_changed = true;
        let raft = &mut self.node.raft;
        if raft.state == StateRole::Leader && !raft.prs().conf().voters().contains(self.id) {
            // A member that is no voter cannot lead. The library leaves that to the caller, and fails at its next commit.
            raft.become_follower(raft.term, raft::INVALID_ID);
        }
        Ok(())
    }

    /// The term of an entry that is still in memory.
    pub fn term_of(&self, index: u64) -> Option<u64> {
        self.node.raft.raft_log.term(index).ok().filter(|term| *term > 0)
    }

    /// The index of the last entry in the log, committed or not.
    pub fn last_index(&self) -> u64 {
        self.node.raft.raft_log.last_index()
    }

    /// Term, leader and commit index.
    pub fn status(&self) -> RaftStatus {
        let raft = &self.node.raft;
        RaftStatus {
            term: raft.term,
            leader: raft.leader_id,
            is_leader: raft.state == StateRole::Leader,
            commit: raft.raft_log.committed,
        }
    }

    /// The progress of all members. Meaningful on the leader only.
    pub fn progress(&self) -> Vec<FollowerProgress> {
        let voters = self.node.raft.prs().conf().voters();
        let progress = |(id, progress): (&u64, &raft::Progress)| FollowerProgress {
            member: *id,
            matched: progress.matched,
            voter: voters.contains(*id),
            active: *id == self.id || progress.recent_active,
        };
        self.node.raft.prs().iter().map(progress).collect()
    }

    /// The members as of the last applied change.
    pub fn membership(&self) -> Membership {
        membership_of(&self.node.raft.prs().conf().to_conf_state())
    }

    /// This member's ID.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The current hard state.
    pub fn hard_state(&self) -> HardState {
        let core = self.node.store().entries.rl();
        let state = core.hard_state();
        HardState { term: state.term, vote: state.vote, commit: state.commit }
    }

    /// A snapshot has replaced all entries.
    fn restart_log(&mut self, snapshot: &eraftpb::Snapshot) -> SnapshotMark {
        let mark = mark_of(snapshot);
        // Cannot fail: raft accepts only snapshots beyond its commit index, and memory starts before that.
        let result = self.node.mut_store().entries.wl().apply_snapshot(snapshot.clone());
        debug_assert!(result.is_ok(), "{result:?}");
        self.retention = Retention::of_log(mark.index, &[], self.retention.limits);
        self.candidacy.snapshot_index = mark.index;
        self.membership_changed = true;
        mark
    }

    fn read_state(&self, state: &raft::ReadState) -> Option<(u64, u64)> {
        let unique: &[u8; 24] = state.request_ctx.as_slice().try_into().ok()?;
        let number = |at: usize| unique[at..at + 8].iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
        ((number(0), number(8)) == (self.id, self.timing.seed)).then(|| (number(16), state.index))
    }
}

/// Mixes the bits of a number (the finalizer of splitmix64).
pub(crate) fn mix(mut number: u64) -> u64 {
    number = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

fn check_consistency(start: &LogStart, hard: HardState, entries: &[Entry], applied: u64) -> Result<(), RaftError> {
    let last = entries.last().map_or(start.index, |entry| entry.index);
    for (expected, entry) in (start.index + 1..).zip(entries) {
        if entry.index != expected {
            return Err(RaftError::Other(format!("the log has entry {} in place of {expected}", entry.index)));
        }
    }
    if hard.commit > last {
        return Err(RaftError::Other(format!("the log ends at entry {last}, but was committed up to {}", hard.commit)));
    }
    if applied > last {
        return Err(RaftError::Other(format!("the tables contain entry {applied}, but the log ends at {last}")));
    }
    if applied < start.index {
        return Err(RaftError::Other(format!(
            "the tables end at entry {applied}, but the log starts after {}",
            start.index
        )));
    }
    Ok(())
}

fn to_raft(entry: &Entry) -> eraftpb::Entry {
    let mut out =
        eraftpb::Entry { index: entry.index, term: entry.term, data: entry.data.clone(), ..Default::default() };
    out.set_entry_type(match entry.kind {
        EntryKind::Normal => EntryType::EntryNormal,
        EntryKind::Membership => EntryType::EntryConfChange,
    });
    out
}

fn from_raft(entry: eraftpb::Entry) -> Entry {
    let kind = match entry.entry_type {
        EntryType::EntryNormal => EntryKind::Normal,
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => EntryKind::Membership,
    };
    Entry { index: entry.index, term: entry.term, kind, data: entry.data }
}

#[cfg(test)]
#[path = "node_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "late_writes_tests.rs"]
mod late_writes_tests;
