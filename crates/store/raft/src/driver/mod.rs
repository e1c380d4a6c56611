//! The driver: everything that a member does between its clients, its peers, its log and its state machine, without I/O.
//!
//! ```text
//! input(), tick(), applied(), log_status() ─▶ Driver ─▶ poll() ─▶ actions, to be executed in order
//! ```
//! - One batch of proposals is written at a time; what arrives meanwhile forms the next one (group commit).
//! - Followers forward proposals to the leader. A proposal is only sent again if it is certain that no log has it.
//! - Whatever depends on a write is sent after the write is durable.
//! - Every queue has a limit in [`Settings`], and takes one item of any size while it is below that.
//!
//! Times are relative to any fixed point; the caller passes them.

mod disk_trouble;
#[cfg(feature = "flaws")]
mod flaws;
mod forward;
mod handover;
mod proposals;
mod types;

use std::collections::VecDeque;
use std::time::Duration;

use self::disk_trouble::DiskState;
#[cfg(feature = "flaws")]
pub use self::flaws::Flaw;
pub use self::forward::{ForwardError, ForwardResult, ForwardedProposal};
use self::forward::{ForwardQueue, ForwardedQueue};
use self::handover::Handover;
pub use self::types::{Action, DiskTrouble, Host, Input, LogStatus, Proposal, ProposalError, Settings};
use crate::backlog::Backlog;
use crate::in_flight::InFlightWrites;
use crate::log::{HardState, LogStart};
use crate::membership::MembershipChange;
use crate::message::{Message, SnapshotMark};
use crate::node::{RaftError, RaftNode, RaftStatus};
use crate::read_index::{NextRequest, ReadIndexBatcher};

/// How often in an election timeout a read-index request without a response is repeated.
const READ_REQUESTS_PER_ELECTION_TIMEOUT: u32 = 5;

/// See the module.
pub struct Driver<H: Host> {
    node: RaftNode,
    settings: Settings,
    now: Duration,
    actions: Vec<Action<H>>,
    /// Own proposals that wait: for the write in progress, or for a leader.
    waiting: VecDeque<Proposal<H::Proposer>>,
    /// Membership changes that wait for the one in progress.
    waiting_changes: Vec<Proposal<H::Proposer>>,
    /// Proposals of followers that wait for the write in progress.
    waiting_forwarded: ForwardedQueue,
    forward: ForwardQueue<H::Proposer>,
    reads: ReadIndexBatcher<H::Reader>,
    in_flight: InFlightWrites,
    /// Since when the oldest write is in progress.
    writing_since: Option<Duration>,
    /// The newest durable write that is not processed yet.
    written: Option<u64>,
    /// Bytes that can be appended without risk.
    log_free: u64,
    space_requested: bool,
    disk: DiskState,
    /// Entries in the log that are not applied, and the committed ones among them.
    appended: Backlog,
    committed: Backlog,
    /// The snapshot that arrived and its index, while raft decides about it.
    arrived: Option<(u64, H::Snapshot)>,
    /// The snapshot behind which the log is being restarted, with the number of that write.
    installing: Option<(u64, SnapshotMark, H::Snapshot)>,
    /// The index of the last snapshot.
    snapshot_index: u64,
    status: RaftStatus,
    /// When a leader was lost last.
    leader_lost: Option<Duration>,
    handover: Option<Handover>,
    #[cfg(feature = "flaws")]
    flaw: Option<Flaw>,
}

impl<H: Host> Driver<H> {
    /// A driver for a member that has just opened its log.
    pub fn new(mut node: RaftNode, settings: Settings) -> Self {
        node.retention.limits = settings.retention;
        Self {
            status: node.status(),
            forward: ForwardQueue::new(node.timing.seed),
            node,
            settings,
            now: Duration::ZERO,
            actions: Vec::new(),
            waiting: VecDeque::new(),
            waiting_changes: Vec::new(),
            waiting_forwarded: ForwardedQueue::default(),
            reads: ReadIndexBatcher::new(settings.election_timeout / READ_REQUESTS_PER_ELECTION_TIMEOUT),
            in_flight: InFlightWrites::default(),
            writing_since: None,
            written: None,
            log_free: 0,
            space_requested: false,
            disk: DiskState::default(),
            appended: Backlog::default(),
            committed: Backlog::default(),
            arrived: None,
            installing: None,
            snapshot_index: 0,
            leader_lost: None,
            handover: None,
            #[cfg(feature = "flaws")]
            flaw: None,
        }
    }

    /// Starts an election if this member is the only voter, instead of waiting for the timeout.
    ///
    /// # Errors
    /// The log does not allow it.
    pub fn start(&mut self) -> Result<(), RaftError> {
        if self.node.membership().voters == [self.node.id()] { self.node.campaign() } else { Ok(()) }
    }

    /// Takes one input. Its effects are in the actions of the next [`Driver::poll`].
    ///
    /// # Errors
    /// This member cannot continue.
    pub fn input(&mut self, input: Input<H>, now: Duration) -> Result<(), RaftError> {
        self.now = now;
        match input {
            Input::Propose(proposal) => self.enqueue(proposal),
            // Dropped, like on a bad network: the leader sends it again when this member has caught up.
            Input::Message(message) if self.is_suspended() || (message.is_append() && self.is_overloaded()) => {}
            Input::Message(message) => self.node.step(*message)?,
            Input::Forwarded(from, proposals) => self.enqueue_forwarded(from, proposals),
            Input::ForwardResult(result) => self.forwarded(result),
            Input::PeerLost(member) => {
                self.node.unreachable(member);
                self.fail_forwarded(|to, _| to == member, ProposalError::ConnectionLost);
            }
            Input::Snapshot(_, snapshot) if self.handover.is_some() => {
                self.actions.push(Action::DiscardSnapshot(snapshot));
            }
            Input::Snapshot(message, snapshot) => self.consider_snapshot(*message, snapshot)?,
            Input::SnapshotSent(to, installed) => self.node.snapshot_sent(to, installed),
            Input::TransferLeader(member) => self.node.transfer_leader(member),
        }
        Ok(())
    }

    /// Advances time by one tick.
    pub fn tick(&mut self, now: Duration) {
        self.now = now;
        self.watch_disk();
        if !self.is_suspended() {
            self.node.tick();
        }

        self.waiting.extend(self.waiting_changes.drain(..));
        self.forward.retry();
        let max_wait = self.settings.election_timeout;
        let replaced = |since: Option<Duration>| since.is_some_and(|since| now.saturating_sub(since) > max_wait);
        self.fail_forwarded(|_, in_doubt_since| replaced(in_doubt_since), ProposalError::LeaderReplaced);
        self.fail_overdue();
    }

    /// The log reports what it has done.
    pub fn log_status(&mut self, status: LogStatus, now: Duration) {
        self.now = now;
        self.written = status.written.or(self.written);
        self.disk.is_log_blocked = status.is_blocked;
        if self.written.is_some() {
            self.complete_writes();
        }
        if let Some(free) = status.free {
            self.log_free = free.saturating_sub(self.in_flight.bytes());
            self.space_requested = false;
            self.disk.is_refused &= free < self.disk.requested.0;
        }
        if status.refused {
            (self.space_requested, self.disk.is_refused) = (false, true);
            self.fail_for_full_disk();
        }
    }

    /// Entries up to `index` are applied; `changes` are the membership entries among them, with `None` for those that the state
    /// machine rejected.
    ///
    /// # Errors
    /// This member cannot continue.
    pub fn applied(&mut self, index: u64, changes: Vec<(u64, Option<MembershipChange>)>) -> Result<(), RaftError> {
        if !changes.is_empty() {
            self.waiting.extend(self.waiting_changes.drain(..));
        }
        // The snapshot contains the changes before it.
        for (_, change) in changes.into_iter().filter(|(index, _)| *index > self.snapshot_index) {
            self.node.apply_change(change)?;
        }
        self.node.applied(index);
        self.appended.release(index);
        self.committed.release(index);
        Ok(())
    }

    /// Processes all inputs. Returns what to do, in order; empty when there is nothing to do until the next input.
    ///
    /// # Errors
    /// This member cannot continue.
    pub fn poll(&mut self, now: Duration) -> Result<Vec<Action<H>>, RaftError> {
        self.now = now;
        loop {
            self.complete_writes();
            self.follow_leader();
            self.propose_waiting();
            if !self.node.has_ready() {
                break;
            }
            self.process_ready()?;
        }
        Ok(std::mem::take(&mut self.actions))
    }

    fn process_ready(&mut self) -> Result<(), RaftError> {
        let ready = self.node.ready();
        self.send(ready.messages);
        self.appended.add(&ready.entries);
        self.committed.add(&ready.committed);
        #[cfg(feature = "flaws")]
        self.apply_flaw();
        for (context, index) in ready.reads {
            let readers = self.reads.response(context, self.now);
            if !readers.is_empty() {
                self.actions.push(Action::Read(readers, index));
            }
        }
        if !ready.committed.is_empty() {
            self.actions.push(Action::Apply(ready.committed));
        }
        #[allow(unused_mut, reason = "only a planted flaw changes it")]
        let mut messages = ready.messages_after_write;
        #[cfg(feature = "flaws")]
        if self.flaw == Some(Flaw::SendsBeforeWrite) {
            self.send(std::mem::take(&mut messages));
        }
        let number = ready.number;
        if let Some(mark) = ready.snapshot {
            self.in_flight.add(number, Some((self.settings.log_bytes)(0, 0)), messages);
            return self.restart_log(number, mark, ready.hard_state);
        }
        if ready.entries.is_empty() && ready.hard_state.is_none() {
            self.in_flight.add(number, None, messages);
            return Ok(());
        }
        let data: usize = ready.entries.iter().map(|entry| entry.data.len()).sum();
        let bytes = (self.settings.log_bytes)(data as u64, ready.entries.len() as u64);
        self.in_flight.add(number, Some(bytes), messages);
        self.writing_since.get_or_insert(self.now);
        self.actions.push(Action::Write { number, entries: ready.entries, hard_state: ready.hard_state });
        Ok(())
    }

    fn send(&mut self, messages: Vec<Message>) {
        if !messages.is_empty() {
            self.actions.push(Action::Send(messages));
        }
    }

    /// Continues with everything that depends on writes which are durable now.
    fn complete_writes(&mut self) {
        let written = self.written.take();
        let completed = self.in_flight.complete(written);
        if written.is_some() {
            // The next one starts now, as far as is known here.
            self.writing_since = (self.in_flight.bytes() > 0).then_some(self.now);
        }
        let Some(number) = completed.up_to else { return };
        if let Some((_, mark, snapshot)) = self.installing.take_if(|(restart, ..)| *restart <= number) {
            self.actions.push(Action::InstallSnapshot(mark, snapshot));
        }
        self.send(completed.messages);
        self.node.written(number);
    }

    /// Lets raft decide whether it needs this snapshot.
    fn consider_snapshot(&mut self, message: Message, snapshot: H::Snapshot) -> Result<(), RaftError> {
        let Some(mark) = message.snapshot() else {
            self.actions.push(Action::DiscardSnapshot(snapshot));
            return Ok(());
        };
        self.arrived = Some((mark.index, snapshot));
        self.node.step(message)?;
        while self.node.has_ready() {
            self.process_ready()?;
        }
        self.actions.extend(self.arrived.take().map(|(_, snapshot)| Action::DiscardSnapshot(snapshot)));
        Ok(())
    }

    fn restart_log(&mut self, number: u64, mark: SnapshotMark, state: Option<HardState>) -> Result<(), RaftError> {
        let Some((_, snapshot)) = self.arrived.take_if(|(index, _)| *index == mark.index) else {
            return Err(RaftError::Other(format!(
                "the snapshot of entry {} was accepted, but never arrived",
                mark.index
            )));
        };
        let start = LogStart { index: mark.index, term: mark.term, membership: mark.membership.clone() };
        let state = state.unwrap_or_else(|| self.node.hard_state());
        let hard_state = HardState { commit: state.commit.max(mark.index), ..state };
        self.snapshot_index = mark.index;
        self.appended = Backlog::default();
        self.writing_since.get_or_insert(self.now);
        self.installing = Some((number, mark, snapshot));
        self.actions.push(Action::RestartLog { number, start, hard_state });
        Ok(())
    }

    /// Follows a change of the leader.
    fn follow_leader(&mut self) {
        let before = std::mem::replace(&mut self.status, self.node.status());
        if self.status.leader == before.leader {
            return;
        }
        if before.leader != 0 {
            self.leader_lost = Some(self.now);
        }
        self.reads.retry();
        self.forward.leader_changed(self.status.leader, self.now);
    }

    /// A message to `member` was lost.
    pub fn unreachable(&mut self, member: u64) {
        self.node.unreachable(member);
    }

    /// When readers need the next read-index request.
    pub fn next_read_request(&self, now: Duration) -> NextRequest {
        if self.is_suspended() { NextRequest::InFlight } else { self.reads.next_request(now) }
    }

    /// Lets a read-index request without a response be repeated. Returns the number of readers that it has delayed.
    pub fn expire_read_request(&mut self, now: Duration) -> usize {
        self.reads.expire(now)
    }

    /// Requests the read index for these readers, except for those that gave up. Only when [`Driver::next_read_request`]
    /// allows it.
    pub fn request_read_index(
        &mut self,
        readers: Vec<H::Reader>,
        still_waits: impl Fn(&H::Reader) -> bool,
        now: Duration,
    ) {
        self.reads.request(&mut self.node, readers, still_waits, now);
    }

    /// Consensus state: term, leader, members, progress of followers.
    pub fn node(&self) -> &RaftNode {
        &self.node
    }

    /// Own proposals that wait here.
    pub fn waiting(&self) -> usize {
        self.waiting.len() + self.waiting_changes.len()
    }

    /// Whether a write is in progress, or space for one was requested: proposals wait.
    pub fn is_writing(&self) -> bool {
        self.space_requested || self.in_flight.bytes() > 0
    }

    /// Bytes of followers' proposals that wait here.
    pub fn forwarded_bytes(&self) -> u64 {
        self.waiting_forwarded.bytes()
    }

    /// Entries that are not committed do not count: only more entries can replace them.
    fn is_overloaded(&self) -> bool {
        self.in_flight.bytes() > self.settings.in_flight_bytes_max
            || self.committed.bytes() > self.settings.backlog_bytes_max
    }

    /// Each heartbeat leaves a record until the writes before it are complete, and a disk can be full for days.
    fn is_suspended(&self) -> bool {
        self.in_flight.count() > self.settings.in_flight_steps_max
    }
}
