//! A running member: passes what arrives to the driver, and executes the driver's actions.

use std::collections::VecDeque;

use anyhow::{Context as _, Result, ensure};
use eyrie_cluster::alarms::{self, PendingAlarms};
use eyrie_cluster::leases::Checkpoint;
use eyrie_raft::{
    Action, Driver, Entry, Host, Input, MembershipChange, Message, PendingProposals, Proposal, ProposalError, RaftNode,
    SnapshotMark,
};
use eyrie_state::{Command, MemTables, MemberId, Range, State, Tables, Term};

use super::leases::{CHECKPOINT_TICKS, LEASE_TICKS, Leases, Renewing};
use super::log::{LogCommand, LogQueue};
use super::peers::Connections;
use super::progress::WatchStream;
use super::{Context, Effect, Packet, Received, Reply, Request, RequestId, Sender, membership_of};
use crate::disk::Disk;
use crate::flaw::Flaw;
use crate::limits::MEMBER_BYTES_MAX;

/// Ticks between two introductions: longer than a round trip.
const INTRODUCTION_TICKS: u64 = 3;
/// Ticks between two checks for alarms that are due.
const ALARM_TICKS: u64 = 8;

/// The types that the driver works with.
pub(crate) struct Simulated;

impl Host for Simulated {
    type Proposer = Waiter;
    type Reader = Read;
    /// The tables, and the member that sent them.
    type Snapshot = (MemTables, u64);
}

/// Who waits for the outcome of a proposal.
#[derive(Debug)]
pub(crate) enum Waiter {
    /// A client, with the checksum of its command.
    Client(RequestId, u32),
    /// A renewal that clears this checkpoint.
    Clearing(Renewing, Checkpoint),
    Nobody,
}

/// What waits for a read index.
#[derive(Debug)]
pub(crate) enum Read {
    Range(RequestId, Range),
    Renewal(Renewing),
}

pub(super) enum ToApply {
    Entries(VecDeque<Entry>),
    /// A snapshot, and the member that sent it.
    Install(SnapshotMark, MemTables, u64),
}

/// What a crash loses.
pub(crate) struct Running {
    pub(super) id: u64,
    driver: Driver<Simulated>,
    pub(crate) state: State<MemTables>,
    received: Vec<Input<Simulated>>,
    pub(super) log: LogQueue,
    pub(super) to_apply: VecDeque<ToApply>,
    pub(super) apply_is_due: bool,
    run_is_due: bool,
    ticks: u64,
    /// Membership changes that the state machine has applied and the driver has not.
    pub(super) changes: Vec<(u64, Option<MembershipChange>)>,
    pub(super) applied: u64,
    pub(super) pending: PendingProposals<Waiter>,
    /// Readers without a read index.
    pub(super) readers: Vec<Read>,
    /// Readers whose read index is not applied yet.
    pub(super) reads: Vec<(u64, Read)>,
    pub(super) peers: Connections,
    pub(super) leases: Leases,
    pub(super) watch: WatchStream,
    alarms: PendingAlarms,
    has_found_damage: bool,
    /// Bytes of the log at the start: what the tables lacked is in memory, however much it is.
    recovered_bytes: usize,
    leader: (u64, u64),
    /// A snapshot has arrived, and is not installed or discarded yet.
    has_snapshot: bool,
    is_stopping: bool,
}

impl Running {
    pub(super) fn new(driver: Driver<Simulated>, state: State<MemTables>, context: &mut Context<'_>) -> Self {
        let id = driver.node().id();
        let (applied, term) = state.applied();
        let mut running = Running {
            id,
            recovered_bytes: driver.node().bytes_in_memory(),
            watch: WatchStream::new(state.revision()),
            driver,
            state,
            received: vec![],
            log: LogQueue::default(),
            to_apply: VecDeque::new(),
            apply_is_due: false,
            run_is_due: false,
            ticks: 0,
            changes: vec![],
            applied: applied.0,
            pending: PendingProposals::default(),
            readers: vec![],
            reads: vec![],
            peers: Connections::new(id),
            leases: Leases::new(context),
            alarms: PendingAlarms::default(),
            has_found_damage: false,
            leader: (0, 0),
            has_snapshot: false,
            is_stopping: false,
        };
        running.update_peers();
        running.restart_leases(term, context);
        running.wake(context);
        running
    }

    /// The consensus state.
    pub(crate) fn node(&self) -> &RaftNode {
        self.driver.node()
    }

    /// The last applied index.
    pub(crate) fn applied(&self) -> u64 {
        self.applied
    }

    /// The current term, if this member is its leader.
    pub(crate) fn own_term(&self) -> Option<Term> {
        let status = self.node().status();
        status.is_leader.then_some(Term(status.term))
    }

    /// Begins an orderly stop.
    pub(crate) fn stop(&mut self, context: &mut Context<'_>) {
        if !std::mem::replace(&mut self.is_stopping, true) {
            let successor = self.driver.successor(|_| true);
            self.driver.stop(successor, context.time());
            self.wake(context);
        }
    }

    /// Advances time by a tick, and runs the jobs that are due.
    pub(crate) fn tick(&mut self, disk: &mut Disk, context: &mut Context<'_>) -> Result<()> {
        self.ticks += 1;
        self.driver.set_tables_full(disk.are_tables_full);
        self.driver.tick(context.time());
        self.log.retry();
        self.wake(context);

        if self.ticks % INTRODUCTION_TICKS == 1 {
            self.introduce(disk, context)?;
        }
        if self.ticks.is_multiple_of(LEASE_TICKS) {
            self.expire_leases(context)?;
        }
        if self.ticks.is_multiple_of(CHECKPOINT_TICKS) {
            self.checkpoint_leases(context);
        }
        if self.ticks.is_multiple_of(ALARM_TICKS) {
            self.keep_alarms(disk, context);
        }

        let bytes = self.node().bytes_in_memory() + self.driver.forwarded_bytes() as usize;
        ensure!(bytes <= MEMBER_BYTES_MAX + self.recovered_bytes, "member {} has {bytes} bytes in memory", self.id);
        self.watch.tick(self.ticks, self.state.revision(), context)
    }

    /// The disk has completed its writes, and starts those that were requested meanwhile.
    pub(crate) fn written(&mut self, disk: &mut Disk, context: &mut Context<'_>) {
        let status = self.log.complete(disk, context.rng);
        self.driver.log_status(status, context.time());
        self.write(disk, context);
        self.wake(context);
    }

    pub(crate) fn receive(&mut self, received: Received, disk: &mut Disk, context: &mut Context<'_>) -> Result<()> {
        match received {
            Received::Request(request, what) => self.receive_request(request, what, context)?,
            Received::Packet(sender, packet) => self.receive_packet(&sender, packet, disk, context)?,
            Received::SnapshotFailed(member) => self.received.push(Input::SnapshotSent(member, false)),
            Received::PeerLost(member) => self.received.push(Input::PeerLost(member)),
            Received::TransferLeader(member) => self.received.push(Input::TransferLeader(member)),
        }
        self.wake(context);
        Ok(())
    }

    /// Runs the driver on everything that was received.
    pub(crate) fn run(&mut self, disk: &mut Disk, context: &mut Context<'_>) -> Result<()> {
        self.run_is_due = false;
        let now = context.time();
        for input in std::mem::take(&mut self.received) {
            self.driver.input(input, now)?;
        }
        self.driver.misplace_readers(&mut self.readers);
        loop {
            self.driver.applied(self.applied, std::mem::take(&mut self.changes))?;
            self.request_read_index(context);
            let actions = self.driver.poll(now)?;
            if actions.is_empty() {
                break;
            }
            for action in actions {
                self.execute(action, disk, context)?;
            }
        }

        self.write(disk, context);
        self.follow_leader(context)?;
        if self.is_stopping && self.driver.is_stopped(now) {
            context.effects.push(Effect::Stopped);
        }
        Ok(())
    }

    pub(super) fn wake(&mut self, context: &mut Context<'_>) {
        if !self.run_is_due {
            self.run_is_due = true;
            context.effects.push(Effect::Run(5 + context.rng.below(40)));
        }
    }

    /// Proposes a command of the member itself.
    pub(super) fn propose_own(
        &mut self,
        command: &Command,
        term: Option<Term>,
        waiter: Waiter,
        context: &mut Context<'_>,
    ) {
        let data = command.encode().into();
        let only_in_term = term.map(|term| term.0);
        let since = context.time();
        self.received.push(Input::Propose(Proposal { data, change: None, only_in_term, waiter, since }));
        self.wake(context);
    }

    /// Passes on the outcome of a proposal.
    pub(super) fn answer(&mut self, waiter: Waiter, reply: Reply, context: &mut Context<'_>) {
        match waiter {
            Waiter::Client(request, _) => context.effects.push(Effect::Respond(request, reply)),
            Waiter::Clearing(renewing, checkpoint) => self.cleared(renewing, checkpoint, &reply, context),
            Waiter::Nobody => {}
        }
    }

    pub(super) fn snapshot_done(&mut self, from: u64, installed: bool, context: &mut Context<'_>) {
        self.has_snapshot = false;
        context.effects.push(Effect::Send { to: from, packet: Packet::SnapshotTaken { installed } });
    }

    fn receive_request(&mut self, request: RequestId, what: Request, context: &mut Context<'_>) -> Result<()> {
        match what {
            Request::Read { range, serializable: false } if context.flaw != Some(Flaw::StaleReads) => {
                self.readers.push(Read::Range(request, range));
            }
            Request::Read { range, .. } => context.effects.push(self.read(request, &range)?),
            Request::Renew(id) => self.begin_renewal(request, id, context),
            Request::Propose { command, change } => {
                let waiter = Waiter::Client(request, crc32c::crc32c(&command));
                let since = context.time();
                let proposal = Proposal { data: command.into(), change, only_in_term: None, waiter, since };
                self.received.push(Input::Propose(proposal));
            }
        }
        Ok(())
    }

    fn receive_packet(
        &mut self,
        sender: &Sender,
        packet: Packet,
        disk: &mut Disk,
        context: &mut Context<'_>,
    ) -> Result<()> {
        let from = sender.id;
        let is_consensus = !matches!(packet, Packet::Introduction | Packet::Answer(_) | Packet::SnapshotTaken { .. });
        let is_accepted = !is_consensus || self.accepts(sender, disk, context)?;
        match packet {
            // One at a time.
            Packet::Snapshot { .. } if self.has_snapshot || !is_accepted => {
                context.effects.push(Effect::Send { to: from, packet: Packet::SnapshotTaken { installed: false } });
            }
            _ if !is_accepted => {}
            Packet::Introduction => self.answer_introduction(sender, disk, context)?,
            Packet::Answer(answer) => self.note_answer(*answer),
            Packet::Raft(bytes) => self.received.push(Input::Message(Box::new(Message::decode(&bytes)?))),
            Packet::Snapshot { message, tables } => {
                self.has_snapshot = true;
                let message = Message::decode(&message)?;
                let mark = message.snapshot().context("the announcement of a snapshot")?;
                // It is complete and durable beside the tables in use before the driver decides about it.
                disk.snapshot_arrived(mark, tables.clone());
                self.received.push(Input::Snapshot(Box::new(message), (tables, from)));
            }
            Packet::SnapshotTaken { installed } => self.received.push(Input::SnapshotSent(from, installed)),
            Packet::Forward(proposals) => self.received.push(Input::Forwarded(from, proposals)),
            Packet::ForwardResult(result) => self.received.push(Input::ForwardResult(result)),
        }
        Ok(())
    }

    /// Raises the alarm for this member's damaged tables, and stops once it is raised. A leader clears obsolete alarms.
    fn keep_alarms(&mut self, disk: &Disk, context: &mut Context<'_>) {
        let own = MemberId(self.id);
        if alarms::is_corrupt(&self.state, own) {
            return context.effects.push(Effect::Unfit);
        }
        if disk.has_damaged_tables && !std::mem::replace(&mut self.has_found_damage, true) {
            self.alarms.add(own);
        }

        let mut commands = self.alarms.due(&self.state);
        if context.flaw == Some(Flaw::ProposesAlarmOnce) {
            self.alarms = PendingAlarms::default();
        }
        if self.own_term().is_some() && context.flaw != Some(Flaw::AlarmStays) {
            commands.extend(alarms::clear_obsolete(&self.state));
        }
        commands.iter().for_each(|command| self.propose_own(command, None, Waiter::Nobody, context));
    }

    fn request_read_index(&mut self, context: &Context<'_>) {
        let now = context.time();
        self.driver.expire_read_request(now);
        let enough = self.driver.next_read_request(now).readers();
        if enough.is_some_and(|enough| self.readers.len() >= enough) {
            self.driver.request_read_index(std::mem::take(&mut self.readers), |_| true, now);
        }
    }

    fn execute(&mut self, action: Action<Simulated>, disk: &mut Disk, context: &mut Context<'_>) -> Result<()> {
        match action {
            Action::Send(messages) => messages.into_iter().try_for_each(|message| self.send(message, context))?,
            Action::Write { number, entries, hard_state } => {
                self.log.request(LogCommand::Write { number, entries, hard_state });
            }
            Action::ReserveSpace(bytes) => self.log.request(LogCommand::Reserve(bytes)),
            Action::RestartLog { number, start, hard_state } => {
                self.log.request(LogCommand::Restart { number, start, hard_state });
            }
            Action::InstallSnapshot(mark, (tables, from)) => {
                self.to_apply.push_back(ToApply::Install(mark, tables, from));
                self.apply_when_due(context);
            }
            Action::DiscardSnapshot((_, from)) => {
                disk.discard_snapshot();
                self.snapshot_done(from, false, context);
            }
            Action::Apply(entries) => {
                entries.iter().try_for_each(|entry| context.invariants.check_committed(self.id, entry))?;
                self.to_apply.push_back(ToApply::Entries(entries.into()));
                self.apply_when_due(context);
            }
            Action::Await { first, term, waiters } => {
                let unknown = self.pending.add(first, term, waiters);
                unknown.into_iter().for_each(|waiter| self.answer(waiter, Reply::Unknown, context));
            }
            Action::Fail(waiter, error) => self.answer(waiter, reply_of(error), context),
            Action::Read(readers, index) => {
                self.reads.extend(readers.into_iter().map(|read| (index, read)));
                self.respond_to_reads(context)?;
            }
            Action::Forward(to, proposals) => {
                let numbers: Vec<u64> = proposals.iter().map(|proposal| proposal.number).collect();
                if !self.queue(to, Packet::Forward(proposals), context) {
                    self.driver.forward_failed(numbers);
                }
            }
            Action::ForwardResult(to, result) => drop(self.queue(to, Packet::ForwardResult(result), context)),
            Action::ReportTransfer(to, trouble) => {
                context
                    .effects
                    .push(Effect::Note(format!("{} asks {to} to lead, because its disk is {trouble:?}", self.id)));
            }
        }
        Ok(())
    }

    fn send(&mut self, message: Message, context: &mut Context<'_>) -> Result<()> {
        let to = message.to();
        if !message.is_snapshot() {
            if !self.queue(to, Packet::Raft(message.encode()?), context) {
                self.driver.unreachable(to);
            }
            return Ok(());
        }

        let tables = self.state.tables().clone();
        let (index, term) = tables.applied();
        let mark = SnapshotMark { index: index.0, term: term.0, membership: membership_of(self.state.members()) };
        let packet = Packet::Snapshot { message: message.with_snapshot(&mark).encode()?, tables };
        context.effects.extend([Effect::Note(format!("a snapshot of {index} for {to}")), Effect::Send { to, packet }]);
        Ok(())
    }

    /// Starts the requested writes, if the disk is idle.
    fn write(&mut self, disk: &mut Disk, context: &mut Context<'_>) {
        if self.log.start(disk) {
            // Some writes are slow.
            let longest = if context.rng.below(50) == 0 { 60_000 } else { context.write_time };
            context.effects.push(Effect::Written(120 + context.rng.below(longest)));
        }
    }

    fn follow_leader(&mut self, context: &mut Context<'_>) -> Result<()> {
        let status = self.node().status();
        context.invariants.check_leader(self.id, status)?;
        if (status.leader, status.term) != self.leader {
            self.leader = (status.leader, status.term);
            let id = self.id;
            let leader = status.leader;
            let term = status.term;
            context.effects.push(Effect::Note(format!("{id} follows {leader} in term {term}")));
        }
        Ok(())
    }
}

/// What the proposer may conclude.
fn reply_of(error: ProposalError) -> Reply {
    match error {
        ProposalError::NoLeader | ProposalError::TooMany | ProposalError::DiskFull | ProposalError::LeaderDiskFull => {
            Reply::Refused(format!("{error:?}"))
        }
        ProposalError::TimedOut
        | ProposalError::LeaderReplaced
        | ProposalError::ConnectionLost
        | ProposalError::Stopped => Reply::Unknown,
    }
}
