//! This member's progress and status, readable by all threads at any time.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use eyrie_raft::{FollowerProgress, Membership, RaftStatus};
use eyrie_state::Revision;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{log_error, log_info};

/// Term, leader, and the indexes committed and applied.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    term: AtomicU64,
    leader: AtomicU64,
    /// The current term if this member is its leader, else 0.
    own_term: AtomicU64,
    committed: AtomicU64,
    applied: AtomicU64,
    applied_term: AtomicU64,
    revision: AtomicI64,
    is_disk_full: AtomicBool,
    /// The log or the commit index does not advance, though entries wait.
    is_stalled: AtomicBool,
    has_last_write_failed: AtomicBool,
    /// This member is the only voter.
    alone: AtomicBool,
    learner: AtomicBool,
    /// When the last leader was lost, if ever.
    leader_lost: Mutex<Option<Duration>>,
    /// The progress of all members, as known by the leader.
    followers: Mutex<Vec<FollowerProgress>>,
}

impl Progress {
    pub(crate) fn begin(&self, applied: u64, term: u64, revision: Revision) {
        self.set_revision(revision);
        self.applied.store(applied, Ordering::Release);
        self.committed.store(applied, Ordering::Release);
        self.applied_term.store(term, Ordering::Release);
    }

    /// Records Raft's status. Returns the previous one.
    pub(crate) fn update_status(&self, now: RaftStatus, time: Duration) -> RaftStatus {
        let before = self.raft_status();
        if before.term != now.term {
            self.term.store(now.term, Ordering::Release);
        }
        if before.leader != now.leader {
            if before.leader != 0 {
                *self.leader_lost.lock() = Some(time);
            }
            self.leader.store(now.leader, Ordering::Release);
        }
        if (before.is_leader, before.term) != (now.is_leader, now.term) {
            self.own_term.store(if now.is_leader { now.term } else { 0 }, Ordering::Release);
        }
        before
    }

    /// The current term, if this member is its leader.
    pub(crate) fn own_term(&self) -> Option<u64> {
        Some(self.own_term.load(Ordering::Acquire)).filter(|term| *term > 0)
    }

    pub(crate) fn raft_status(&self) -> RaftStatus {
        RaftStatus {
            term: self.term.load(Ordering::Acquire),
            leader: self.leader.load(Ordering::Acquire),
            is_leader: self.own_term().is_some(),
            commit: self.committed.load(Ordering::Acquire),
        }
    }

    /// Whether a leader was lost after `since`.
    pub(crate) fn leader_lost_since(&self, since: Duration) -> bool {
        self.leader_lost.lock().is_some_and(|lost| lost >= since)
    }

    /// Records the membership.
    pub(crate) fn update_votes(&self, own: u64, membership: &Membership) {
        self.alone.store(membership.voters == [own] && membership.learners.is_empty(), Ordering::Release);
        // Includes a new member that has not received its membership yet.
        self.learner.store(!membership.voters.contains(&own), Ordering::Release);
    }

    /// Whether this member is a learner.
    pub(crate) fn is_learner(&self) -> bool {
        self.learner.load(Ordering::Acquire)
    }

    /// Whether this member is the only one, so that no other one can have been elected.
    pub(crate) fn is_alone(&self) -> bool {
        self.alone.load(Ordering::Acquire)
    }

    pub(crate) fn update_followers(&self, followers: Vec<FollowerProgress>) {
        *self.followers.lock() = followers;
    }

    /// The progress of all members; only valid on the leader.
    pub(crate) fn followers(&self) -> Vec<FollowerProgress> {
        self.followers.lock().clone()
    }

    pub(crate) fn committed_up_to(&self, index: u64) {
        self.committed.fetch_max(index, Ordering::AcqRel);
    }

    pub(crate) fn applied_up_to(&self, index: u64, term: u64) {
        self.applied_term.store(term, Ordering::Release);
        self.applied.store(index, Ordering::Release);
    }

    pub(crate) fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    /// An entry of the current term is applied, and so is everything that was committed in earlier terms.
    pub(crate) fn leads_and_caught_up(&self) -> bool {
        self.own_term() == Some(self.applied_term.load(Ordering::Acquire))
    }

    pub(crate) fn set_revision(&self, revision: Revision) {
        self.revision.store(revision.0, Ordering::Release);
    }

    /// The revision of the last answered write or a later one, without the lock of the state.
    pub(crate) fn revision(&self) -> Revision {
        Revision(self.revision.load(Ordering::Acquire))
    }

    /// Records what the driver knows about writing.
    pub(crate) fn update_writing(&self, is_disk_full: bool, is_stalled: bool) {
        self.is_disk_full.store(is_disk_full, Ordering::Relaxed);
        self.is_stalled.store(is_stalled, Ordering::Relaxed);
    }

    /// Records whether a proposal of this member was applied.
    pub(crate) fn note_write(&self, is_applied: bool) {
        // Read first: all client threads share it.
        if self.has_last_write_failed.load(Ordering::Relaxed) == is_applied {
            self.has_last_write_failed.store(!is_applied, Ordering::Relaxed);
        }
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        self.is_disk_full.load(Ordering::Relaxed)
    }

    /// Whether there is a sign that the next write could fail.
    pub(crate) fn are_writes_in_doubt(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed) || self.has_last_write_failed.load(Ordering::Relaxed)
    }
}

/// Whether the disk of the log or the tables is full. Logs each change once.
#[derive(Debug, Default)]
pub(crate) struct DiskFull(AtomicBool);

impl DiskFull {
    pub(crate) fn raise(&self, why: &dyn std::fmt::Display) {
        if !self.0.swap(true, Ordering::AcqRel) {
            let why = why.to_string();
            log_error!(
                "the disk is full: writes are rejected, reads still work. Free space on the disk of the data directory; writes then resume automatically",
                "error" = &why
            );
        }
    }

    pub(crate) fn clear(&self) {
        if self.0.load(Ordering::Acquire) && self.0.swap(false, Ordering::AcqRel) {
            log_info!("the disk has free space again: writes are accepted");
        }
    }

    pub(crate) fn is_raised(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

/// Why a member had to stop, for those who wait for it.
#[derive(Debug)]
pub(crate) struct ShutdownReason {
    sender: watch::Sender<Option<String>>,
    /// The reason is corrupt data, which can be restored from the other members.
    to_rebuild: AtomicBool,
}

impl Default for ShutdownReason {
    fn default() -> Self {
        Self { sender: watch::Sender::new(None), to_rebuild: AtomicBool::new(false) }
    }
}

impl ShutdownReason {
    /// Stops the member with a reason; the first reason is kept.
    pub(crate) fn end(&self, why: String) {
        self.sender.send_if_modified(|reason| {
            let first = reason.is_none();
            if first {
                *reason = Some(why);
            }
            first
        });
    }

    /// Stops the member because its data is corrupt.
    pub(crate) fn end_to_rebuild(&self, why: String) {
        if self.sender.borrow().is_none() {
            self.to_rebuild.store(true, Ordering::Release);
        }
        self.end(why);
    }

    /// The corruption for which the member stopped, if that is the reason.
    pub(crate) fn damage(&self) -> Option<String> {
        if self.to_rebuild.load(Ordering::Acquire) { self.sender.borrow().clone() } else { None }
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Option<String>> {
        self.sender.subscribe()
    }
}
