//! Whether this member can serve, and whether it can write, which no read shows.

use eyrie_state::Command;

use crate::errors::ServeError;
use crate::store::Store;

/// Why writes fail on a member without an alarm.
#[derive(Debug)]
pub(crate) enum WriteTrouble {
    /// The disk of its log or its tables is full.
    DiskFull,
    /// The member has found corrupt data, and the alarm is not committed yet.
    Corrupt,
    /// A write without effect has failed.
    Failed(ServeError),
}

impl Store {
    /// Whether the member has joined a cluster, and has received nothing from it yet.
    pub(crate) fn lacks_data(&self) -> bool {
        self.shared.progress.applied() == 0
    }

    /// Whether there are calls that it turns away.
    pub(crate) fn is_restricted(&self) -> bool {
        self.is_learner() || self.lacks_data() || self.shared.rival.is_seen()
    }

    /// Whether the member refuses writes for a reason that needs an operator. Learners and elections are no such reason.
    pub(crate) fn refuses_writes(&self) -> bool {
        let is_full = self.shared.progress.is_disk_full() || self.shared.tables_full.is_raised();
        let has_alarm = self.read(|state| state.alarms().len() > 0)
            || self.shared.pending_alarms.lock().contains(self.identity().member);
        is_full || has_alarm || self.shared.rival.is_seen()
    }

    /// Whether the member's disk is full while another member leads, to which clients can turn.
    pub(crate) fn is_full_follower(&self) -> bool {
        (self.shared.progress.is_disk_full() || self.shared.tables_full.is_raised()) && self.follows_another()
    }

    /// The answer to a write that was rejected for a full disk.
    pub(super) fn explain_full_disk(&self) -> ServeError {
        if self.follows_another() { ServeError::TryElsewhere } else { ServeError::DiskFull }
    }

    fn follows_another(&self) -> bool {
        ![0, self.identity().member.0].contains(&self.shared.progress.raft_status().leader)
    }

    /// Why a write would fail now. If writes have failed or wait for long, it tries one that changes nothing.
    pub(crate) async fn write_trouble(&self) -> Option<WriteTrouble> {
        if self.shared.progress.is_disk_full() {
            return Some(WriteTrouble::DiskFull);
        }
        if self.shared.pending_alarms.lock().contains(self.identity().member) {
            return Some(WriteTrouble::Corrupt);
        }
        if !self.shared.progress.are_writes_in_doubt() {
            return None;
        }

        let system = self.as_system();
        let probe = system.propose_without_quota(Command::LeaseCheckpoint { remaining: Vec::new() });
        let outcome = tokio::time::timeout(2 * self.election_timeout(), probe).await;
        outcome.unwrap_or(Err(ServeError::Timeout)).err().map(WriteTrouble::Failed)
    }
}
