//! The raft loop: passes what arrives to the driver, and executes the driver's actions.
//!
//! ```text
//! inbox ─▶ Driver ─▶ messages to peers, writes to the log ─▶ durable ─▶ committed entries ─▶ apply
//! ```
//! While one batch is being synced, the next one gathers in the inbox (group commit). `raft_thread.rs` decides which thread
//! runs an iteration.

use std::sync::Arc;
use std::time::Duration;

use eyrie_disk::transfer;
use eyrie_raft::driver::DiskTrouble;
use eyrie_raft::{Action, Driver, Message, NextRequest, ProposalError, RaftStatus};
use eyrie_state::RequestError;

use crate::errors::{Fatal, ServeError};
use crate::limits::{LOG_ENTRIES_KEPT_MAX, RELEASE_MEMORY_INTERVAL};
use crate::node::apply_queue::ApplyQueue;
use crate::node::completions::Waiter;
use crate::node::inbox::{Item, Member, Outcome, Runners};
use crate::node::peer::{push_forwarded, push_result};
use crate::node::wal_writer::{WalCommand, WalWriter};
use crate::node::{MemberState, ToApply};
use crate::{log_info, log_warn};

/// How often log segments are looked for that can be dropped.
const RELEASE_INTERVAL: Duration = Duration::from_secs(10);

/// How often a stopping member checks whether another one leads.
const STOP_INTERVAL: Duration = Duration::from_millis(10);

/// See the module.
pub(super) struct RaftLoop {
    shared: Arc<MemberState>,
    driver: Driver<Member>,
    wal: WalWriter,
    apply: ApplyQueue,
    settings: LoopSettings,
    next: Schedule,
    /// Whom a stopping member has asked to lead; `None` while it does not stop.
    successor: Option<Option<u64>>,
    /// Until then client threads leave the log to the raft thread, because the disk was slow.
    disk_slow_until: Duration,
}

/// Settings from the configuration.
#[derive(Clone, Copy)]
pub(super) struct LoopSettings {
    /// The heartbeat interval.
    pub(super) tick: Duration,
    /// Log entries kept on disk for followers.
    pub(super) snapshot_count: u64,
    pub(super) release_memory: fn(),
}

/// When periodic work is due.
struct Schedule {
    tick: Duration,
    release: Duration,
    release_memory: Duration,
}

impl RaftLoop {
    pub(super) fn new(
        shared: Arc<MemberState>,
        driver: Driver<Member>,
        wal: WalWriter,
        apply: ApplyQueue,
        settings: LoopSettings,
    ) -> Self {
        let now = shared.clock.now();
        let next = Schedule { tick: now + settings.tick, release: now + RELEASE_INTERVAL, release_memory: now };
        Self { shared, driver, wal, apply, settings, next, successor: None, disk_slow_until: Duration::ZERO }
    }

    /// To be called once, before the first iteration.
    ///
    /// # Errors
    /// Consensus is impossible.
    pub(super) fn start(&mut self) -> Result<(), Fatal> {
        self.driver.start().map_err(Fatal::raft)?;
        self.sync_membership()?;
        self.process()
    }

    /// Processes what has arrived and what is due, and executes everything that the driver wants, until it waits for
    /// something.
    ///
    /// # Errors
    /// The log cannot be written, or consensus is impossible: the member must stop.
    pub(super) fn iterate(&mut self) -> Result<(), Fatal> {
        let now = self.shared.clock.now();
        let items = self.shared.inbox.take(self.driver.waiting(), self.runners(now));
        self.do_periodic_work(items.is_empty(), now)?;
        for item in items {
            match item {
                Item::Input(input) => self.driver.input(input, now).map_err(Fatal::raft)?,
                Item::Stop if self.successor.is_none() => self.successor = Some(self.begin_stop(now)),
                Item::Stop => {}
            }
        }
        if self.successor.is_some() {
            // Readers learn that the member has stopped.
            drop(self.shared.inbox.take_readers());
        } else {
            self.request_read_index(now);
        }
        self.process()
    }

    /// For how long nothing is due, unless something arrives.
    pub(super) fn max_wait(&self) -> Duration {
        let now = self.shared.clock.now();
        let max_wait = self.until_tick(now).min(self.wal.retry_after()).min(self.read_timeout(now));
        if self.successor.is_some() { max_wait.min(STOP_INTERVAL) } else { max_wait }
    }

    fn until_tick(&self, now: Duration) -> Duration {
        self.next.tick.saturating_sub(now)
    }

    /// Whether the raft thread, which sleeps until the next tick, has to be woken earlier.
    pub(super) fn needs_raft_thread(&self) -> bool {
        self.max_wait() < self.until_tick(self.shared.clock.now())
    }

    /// Who may run iterations now. The only voter writes the log in them, and the thread serves nobody else meanwhile. So
    /// the disk must be quick, and no peer may wait for a heartbeat.
    pub(super) fn runners(&self, now: Duration) -> Runners {
        match (self.successor.is_some(), self.wal.has_thread()) {
            (true, _) => Runners::RaftThread,
            (false, true) => Runners::Everyone,
            (false, false) if now < self.disk_slow_until => Runners::RaftThread,
            (false, false) => Runners::Clients,
        }
    }

    /// Leaves the log to the raft thread for a while, if it writes it.
    pub(super) fn disk_is_slow_until(&mut self, end: Duration) {
        self.disk_slow_until = end;
    }

    /// Completes a stop that was requested, if everything for it is done. Returns whether the member has stopped.
    ///
    /// # Errors
    /// The log cannot be written.
    pub(super) fn stop(&mut self) -> Result<bool, Fatal> {
        if self.successor.is_none() || !self.driver.is_stopped(self.shared.clock.now()) {
            return Ok(false);
        }
        self.report_handover(self.successor.flatten());
        self.wal.mark_synced(self.driver.node().hard_state().commit);
        self.wal.close()?;
        Ok(true)
    }

    /// Answers everybody who waits, because the member fails.
    pub(super) fn fail_all(&mut self) {
        // Clients learn it now, not only when everything has ended.
        self.driver.stop(None, self.shared.clock.now());
        if let Ok(actions) = self.driver.poll(self.shared.clock.now()) {
            for action in actions {
                if let Action::Fail(waiter, error) = action {
                    self.fail(waiter, error);
                }
            }
        }
        self.shared.pending.fail_all(&ServeError::Stopped);
    }

    fn do_periodic_work(&mut self, is_idle: bool, now: Duration) -> Result<(), Fatal> {
        if now >= self.next.tick {
            self.tick(now);
            self.next.tick = now + self.settings.tick;
        }
        if now >= self.next.release {
            self.release_log();
            // The log may have been busy when the membership changed.
            self.sync_membership()?;
            self.next.release = now + RELEASE_INTERVAL;
        }
        if !is_idle {
            return Ok(());
        }
        if self.shared.inbox.is_closed() {
            // The apply thread has failed. Nobody can request a stop any more, and no commit would reveal the failure.
            return Err(Fatal::apply_ended());
        }
        if !self.driver.is_writing() {
            self.wal.mark_synced(self.driver.node().hard_state().commit);
        }
        if now >= self.next.release_memory {
            (self.settings.release_memory)();
            self.next.release_memory = now + RELEASE_MEMORY_INTERVAL;
        }
        Ok(())
    }

    /// Executes everything that the driver wants, until it waits for something.
    fn process(&mut self) -> Result<(), Fatal> {
        self.report_applied()?;
        loop {
            let now = self.shared.clock.now();
            if let Some(status) = self.wal.poll()? {
                self.driver.log_status(status, now);
            }
            let actions = self.driver.poll(now).map_err(Fatal::raft)?;
            if actions.is_empty() {
                break;
            }
            for action in actions {
                self.execute(action)?;
            }
        }
        self.follow_leader();
        Ok(())
    }

    fn execute(&mut self, action: Action<Member>) -> Result<(), Fatal> {
        match action {
            Action::Send(messages) => self.send(messages),
            Action::Write { number, entries, hard_state } => {
                self.wal.request(WalCommand::Write { number, entries, hard_state });
            }
            Action::ReserveSpace(bytes) => self.wal.request(WalCommand::Reserve(bytes)),
            Action::RestartLog { number, start, hard_state } => {
                log_info!("installing a snapshot from the leader; the log was reset", "index" = &start.index);
                self.wal.request(WalCommand::Restart { number, start, hard_state });
            }
            Action::InstallSnapshot(mark, snapshot) => {
                self.shared.progress.committed_up_to(mark.index);
                self.sync_membership()?;
                self.apply.send(ToApply::Install { snapshot, mark })?;
            }
            Action::DiscardSnapshot(snapshot) => {
                transfer::discard(&snapshot.path).map_err(|fault| Fatal::Other(fault.to_string()))?;
                let _ = snapshot.done.send(false);
            }
            Action::Apply(entries) => {
                if let Some(last) = entries.last() {
                    self.shared.progress.committed_up_to(last.index);
                }
                self.apply.apply(entries)?;
            }
            Action::Await { first, term, waiters } => self.shared.pending.add(first, term, waiters),
            Action::Read(readers, index) => {
                self.shared.read_completions.answer(readers.into_iter().map(|reader| (reader, Ok(index))));
            }
            Action::Forward(to, proposals) => {
                let link = self.shared.peers.link(to);
                if !link.is_some_and(|link| push_forwarded(&link, &proposals)) {
                    self.driver.forward_failed(proposals.into_iter().map(|proposal| proposal.number));
                }
            }
            Action::ForwardResult(to, result) => {
                if let Some(link) = self.shared.peers.link(to) {
                    // Lost with the connection: then the follower gives up on its own.
                    push_result(&link, result);
                }
            }
            Action::Fail(waiter, error) => self.fail(waiter, error),
            Action::ReportTransfer(to, trouble) => log_transfer(to, trouble),
        }
        Ok(())
    }

    fn fail(&self, waiter: Waiter<Outcome>, error: ProposalError) {
        self.shared.metrics.server.proposals_failed.inc();
        waiter.answer(Err(error.into()));
    }

    fn send(&mut self, messages: Vec<Message>) {
        for member in self.shared.peers.send(messages) {
            self.driver.unreachable(member);
        }
    }

    /// Tells the driver what the apply thread has done.
    fn report_applied(&mut self) -> Result<(), Fatal> {
        // Read first: the changes up to there are in the list by then.
        let applied = self.shared.progress.applied();
        let changes = std::mem::take(&mut *self.shared.changes.lock());
        let has_changes = !changes.is_empty();
        self.driver.applied(applied, changes).map_err(Fatal::raft)?;
        if has_changes { self.sync_membership() } else { Ok(()) }
    }

    fn sync_membership(&mut self) -> Result<(), Fatal> {
        let own = self.shared.identity.member.0;
        let membership = self.driver.node().membership();
        self.shared.progress.update_votes(own, &membership);
        match (membership.voters == [own], self.wal.has_thread()) {
            (false, false) => self.wal.start_thread(),
            // Only without a pending write: Raft forbids pending entries when a member elects itself.
            (true, true) if !self.driver.is_writing() => {
                let status = self.wal.stop_thread()?;
                status.into_iter().for_each(|status| self.driver.log_status(status, self.shared.clock.now()));
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn tick(&mut self, now: Duration) {
        self.driver.set_tables_full(self.shared.tables_full.is_raised());
        self.driver.tick(now);

        let progress = &self.shared.progress;
        let trouble = self.driver.disk_trouble(now);
        progress.update_writing(
            trouble == Some(DiskTrouble::Full),
            trouble.is_some() || self.driver.is_commit_stalled(now),
        );
        if self.driver.node().status().is_leader && !progress.is_alone() {
            progress.update_followers(self.driver.node().progress());
        }
    }

    fn successor(&self) -> Option<u64> {
        self.driver.successor(|member| self.shared.peers.connected_for(member).is_some())
    }

    /// Stops to accept proposals and transfers leadership. Returns to whom.
    fn begin_stop(&mut self, now: Duration) -> Option<u64> {
        let successor = self.successor().filter(|_| self.driver.node().status().is_leader);
        if let Some(successor) = successor {
            let to = format!("{successor:x}");
            log_info!("transferring leadership before stopping", "to" = &to);
        }
        self.driver.stop(successor, now);
        self.shared.pending.fail_all(&ServeError::Stopped);
        successor
    }

    fn report_handover(&self, successor: Option<u64>) {
        let Some(successor) = successor else { return };
        let to = format!("{successor:x}");
        if self.driver.node().status().is_leader {
            log_warn!("leadership transfer failed; the other members will elect a leader", "asked" = &to);
        } else {
            log_info!("transferred leadership", "asked" = &to);
        }
    }

    /// How long the thread may sleep with regard to readers. The inbox wakes it when enough of them wait.
    fn read_timeout(&self, now: Duration) -> Duration {
        let inbox = &self.shared.inbox;
        let next = self.driver.next_read_request(now);
        let enough = inbox.await_readers(next.readers());
        match next {
            // Other work is due before a request expires.
            NextRequest::InFlight => Duration::MAX,
            NextRequest::Now => Duration::ZERO,
            NextRequest::For(_) | NextRequest::ForOrAfter(..) if enough => Duration::ZERO,
            NextRequest::For(_) => Duration::MAX,
            NextRequest::ForOrAfter(_, rest) => rest,
        }
    }

    fn request_read_index(&mut self, now: Duration) {
        let expired = self.driver.expire_read_request(now);
        self.shared.metrics.server.slow_read_indexes.inc_by(expired as u64);
        let next = self.driver.next_read_request(now);
        if self.shared.inbox.await_readers(next.readers()) {
            self.driver.request_read_index(self.shared.inbox.take_readers(), |reader| !reader.is_gone(), now);
        }
    }

    /// Publishes and logs a change of the leader.
    fn follow_leader(&mut self) {
        let now = self.driver.node().status();
        let before = self.shared.progress.update_status(now, self.shared.clock.now());
        if (now.leader, now.term, now.is_leader) == (before.leader, before.term, before.is_leader) {
            return;
        }
        if now.leader != before.leader && now.leader != 0 {
            self.shared.metrics.server.leader_changes.inc();
        }
        log_leader_change(self.shared.identity.member.0, before, now);
    }

    /// Drops log segments that the durable tables replace.
    fn release_log(&mut self) {
        let (index, term) = self.shared.tables().durable_applied();
        let keep = self.settings.snapshot_count.min(LOG_ENTRIES_KEPT_MAX);
        if let Some(start) = self.driver.node().next_log_start((index.0, term.0), self.wal.start_index(), keep) {
            self.wal.request(WalCommand::Release(start));
        }
    }
}

fn log_transfer(to: u64, trouble: DiskTrouble) {
    let to = format!("{to:x}");
    match trouble {
        DiskTrouble::Full => log_warn!(
            "the disk is full: transferring leadership so that writes continue. Free space on the disk of this member",
            "to" = &to
        ),
        DiskTrouble::Stalled(waited) => log_warn!(
            "the disk of the log does not respond: transferring leadership so that writes continue. Check the disk of this member",
            "waited" = &format!("{waited:?}"),
            "to" = &to
        ),
    }
}

fn log_leader_change(own: u64, before: RaftStatus, now: RaftStatus) {
    let member = format!("{own:x}");
    let term = now.term;
    if now.is_leader && !before.is_leader {
        log_info!("became leader", "member-id" = &member, "term" = &term);
    }
    if before.is_leader && !now.is_leader {
        log_warn!("lost leadership", "member-id" = &member, "term" = &term);
    }
    if now.leader == before.leader {
        return;
    }
    let old = format!("{:x}", before.leader);
    let new = format!("{:x}", now.leader);
    if now.leader == 0 {
        log_warn!("lost the leader", "leader" = &old, "term" = &term);
    } else if !now.is_leader {
        log_info!("elected leader", "leader" = &new, "term" = &term);
    }
}

impl From<ProposalError> for ServeError {
    fn from(error: ProposalError) -> Self {
        match error {
            ProposalError::NoLeader => ServeError::NoLeader,
            ProposalError::TooMany => ServeError::TooManyRequests,
            ProposalError::DiskFull => ServeError::DiskFull,
            ProposalError::LeaderDiskFull => RequestError::NoSpace.into(),
            ProposalError::TimedOut => ServeError::Timeout,
            ProposalError::LeaderReplaced => ServeError::TimeoutLeaderFailed,
            ProposalError::ConnectionLost => ServeError::TimeoutConnectionLost,
            ProposalError::Stopped => ServeError::Stopped,
        }
    }
}

#[cfg(test)]
mod tests;
