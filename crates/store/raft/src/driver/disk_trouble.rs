//! A member whose disk is full or hangs leaves the leadership to one that can write.

use std::time::Duration;

use super::{Action, DiskTrouble, Driver, Host};

/// Election timeouts without progress of the log's disk after which a leader transfers its leadership.
const STALLED_TIMEOUTS_MAX: u32 = 2;
/// Election timeouts between two rounds over all other members. Writes wait during each attempt, and if all disks are
/// full, deletions are the way out.
const ROUND_PAUSE_TIMEOUTS: u32 = 10;

/// What is known about the disk, and what was done about it.
#[derive(Debug, Default)]
pub(super) struct DiskState {
    pub(super) is_log_blocked: bool,
    pub(super) are_tables_full: bool,
    /// The space that was last requested for the log, and when.
    pub(super) requested: (u64, Duration),
    /// The last request for space was refused, and there has not been room for it since.
    pub(super) is_refused: bool,
    /// Members that were asked to take over in this round.
    asked: Vec<u64>,
    next_round: Duration,
    /// The commit index, and since when entries after it have been waiting.
    uncommitted: Option<(u64, Duration)>,
}

impl<H: Host> Driver<H> {
    /// Whether the disk of the tables is too full for writes.
    pub fn set_tables_full(&mut self, is_full: bool) {
        self.disk.are_tables_full = is_full;
    }

    /// Why this member cannot write now, if that is known.
    pub fn disk_trouble(&self, now: Duration) -> Option<DiskTrouble> {
        if self.disk.is_log_blocked || self.disk.is_refused || self.disk.are_tables_full {
            return Some(DiskTrouble::Full);
        }
        let stalled = self.writing_since.map_or(Duration::ZERO, |since| now.saturating_sub(since));
        (stalled > self.settings.election_timeout * STALLED_TIMEOUTS_MAX).then_some(DiskTrouble::Stalled(stalled))
    }

    /// Whether entries wait for their commit and none was committed for an election timeout.
    pub fn is_commit_stalled(&self, now: Duration) -> bool {
        self.disk.uncommitted.is_some_and(|(_, since)| now.saturating_sub(since) > self.settings.election_timeout)
    }

    /// To be called at each tick.
    pub(super) fn watch_disk(&mut self) {
        self.watch_commits();
        let (bytes, requested_at) = self.disk.requested;
        if self.disk.is_refused && !self.is_writing() && self.now >= requested_at + self.settings.election_timeout {
            // Without proposals, nothing else would show that there is room again.
            self.request_space(bytes);
        }

        let trouble = self.disk_trouble(self.now);
        #[cfg(feature = "flaws")]
        let trouble = trouble.filter(|_| self.flaw != Some(super::Flaw::LeadsWithFullDisk));
        self.node.candidacy.is_reluctant = trouble == Some(DiskTrouble::Full);
        match trouble.filter(|_| self.node.status().is_leader) {
            Some(trouble) => self.step_aside(trouble),
            None => (self.disk.asked, self.disk.next_round) = (Vec::new(), Duration::ZERO),
        }
    }

    fn watch_commits(&mut self) {
        let commit = self.node.status().commit;
        let known = self.disk.uncommitted.filter(|(before, _)| *before == commit);
        self.disk.uncommitted = (self.node.last_index() > commit).then(|| known.unwrap_or((commit, self.now)));
    }

    /// Asks one member after the other to take over. Those with a full disk decline.
    fn step_aside(&mut self, trouble: DiskTrouble) {
        if !self.node.can_propose() || self.now < self.disk.next_round {
            return;
        }
        if let Some(successor) = self.successor(|member| !self.disk.asked.contains(&member)) {
            self.disk.asked.push(successor);
            self.node.transfer_leader(successor);
            self.actions.push(Action::ReportTransfer(successor, trouble));
        } else if !self.disk.asked.is_empty() && self.successor(|_| true).is_some() {
            self.disk.asked.clear();
            self.disk.next_round = self.now + self.settings.election_timeout * ROUND_PAUSE_TIMEOUTS;
        }
    }
}
