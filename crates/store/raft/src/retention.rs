//! Which applied entries stay in memory and on disk, so that followers need no snapshot.

use std::collections::{BTreeSet, VecDeque};

use raft::{ProgressState, StateRole, eraftpb};

use crate::log::{Entry, LogStart};
use crate::message::SnapshotMark;
use crate::node::RaftNode;

/// How many applied entries stay in memory.
#[derive(Debug, Clone, Copy)]
pub struct RetentionLimits {
    /// Entries kept when no follower is behind.
    pub entries: u64,
    /// Entries kept for a follower that is catching up: without them it would need the next snapshot when the current
    /// one is installed, and so on.
    pub entries_during_catch_up: u64,
    /// Entries beyond the limit before any are released.
    pub entries_slack: u64,
    /// Bytes of entries that no follower needs: entries may be large.
    pub bytes: usize,
    /// Bytes kept for a follower that is catching up.
    pub bytes_during_catch_up: usize,
}

impl RetentionLimits {
    /// Enough for what is written while a snapshot of some GiB is transferred.
    pub const DEFAULT: Self = Self {
        entries: 5_000,
        entries_during_catch_up: 200_000,
        entries_slack: 1_000,
        bytes: 64 << 20,
        bytes_during_catch_up: 256 << 20,
    };
}

/// The entries in memory.
#[derive(Debug)]
pub(crate) struct Retention {
    pub(crate) limits: RetentionLimits,
    first: u64,
    /// The last index and the bytes of each batch that is still in memory.
    batches: VecDeque<(u64, usize)>,
    bytes: usize,
    /// Followers that were sent a snapshot and have not caught up since.
    catching_up: BTreeSet<u64>,
}

impl Retention {
    /// For a log that has these entries after `start`.
    pub(crate) fn of_log(start: u64, entries: &[Entry], limits: RetentionLimits) -> Self {
        let batches: VecDeque<_> = entries.iter().map(|entry| (entry.index, entry.data.len())).collect();
        let bytes = batches.iter().map(|(_, bytes)| bytes).sum();
        Self { limits, first: start + 1, batches, bytes, catching_up: BTreeSet::new() }
    }
}

impl RaftNode {
    /// Where the log on disk may start now, if that is after `log_start`. `durable` is the index and term of the last
    /// entry in the durable tables. Up to `keep` entries before it stay, but none that was too large to keep in memory.
    pub fn next_log_start(&self, durable: (u64, u64), log_start: u64, keep: u64) -> Option<LogStart> {
        let (durable_index, durable_term) = durable;
        let wanted = durable_index.saturating_sub(keep);
        let is_released = self.retention.first > log_start + 1;
        let index = if is_released { wanted.max(self.retention.first).min(durable_index) } else { wanted };
        if index <= log_start {
            return None;
        }

        let term = if index == durable_index { durable_term } else { self.term_of(index)? };
        Some(LogStart { index, term, membership: self.membership() })
    }

    /// Bytes of all entries in memory.
    pub fn bytes_in_memory(&self) -> usize {
        self.retention.bytes
    }

    pub(crate) fn retain(&mut self, entries: &[eraftpb::Entry]) {
        let Some(last) = entries.last() else { return };
        self.node.mut_store().entries.wl().append(entries).expect("raft returns entries without gaps");
        let bytes = entries.iter().map(|entry| entry.data.len()).sum();
        self.retention.batches.push_back((last.index, bytes));
        self.retention.bytes += bytes;
    }

    /// A follower that was sent a snapshot is catching up until it has almost all entries, whether it responds or not: it may
    /// be busy with the snapshot.
    pub(crate) fn track_catching_up(&mut self) {
        let raft = &self.node.raft;
        let members = raft.prs();
        let catching_up = &mut self.retention.catching_up;
        let slack = self.retention.limits.entries_slack;
        catching_up.retain(|id| raft.state == StateRole::Leader && members.get(*id).is_some());
        if raft.state != StateRole::Leader {
            return;
        }
        for (id, progress) in members.iter() {
            if progress.state == ProgressState::Snapshot {
                catching_up.insert(*id);
            } else if progress.matched + slack >= raft.raft_log.applied {
                catching_up.remove(id);
            }
        }
    }

    /// Releases entries that are applied up to `index` and that no follower needs.
    pub(crate) fn release_entries(&mut self, index: u64) {
        let limits = self.retention.limits;
        let too_many = index > self.retention.first + limits.entries + limits.entries_slack;
        let needed =
            if too_many || self.retention.bytes > limits.bytes { self.needed_by_followers() } else { u64::MAX };
        let mut keep_from = 0;
        if too_many {
            keep_from = needed.min(index - limits.entries).max(index.saturating_sub(limits.entries_during_catch_up));
        }
        let kept = &mut self.retention;
        while let Some((last, bytes)) = kept.batches.front().copied() {
            let limit = if last > needed { limits.bytes_during_catch_up } else { limits.bytes };
            if last >= index || (kept.bytes <= limit && last >= keep_from) {
                break;
            }
            kept.batches.pop_front();
            kept.bytes = kept.bytes.saturating_sub(bytes);
            keep_from = keep_from.max(last);
        }
        if keep_from > kept.first && self.node.mut_store().entries.wl().compact(keep_from).is_ok() {
            self.retention.first = keep_from;
        }
    }

    /// The entry before the first one that a follower which is catching up will request: its term is sent with that request.
    ///
    /// A recent response is no sufficient sign of life: raft forgets it at each quorum check, and the entries would be released
    /// before the next heartbeat is answered.
    fn needed_by_followers(&self) -> u64 {
        let raft = &self.node.raft;
        if raft.state != StateRole::Leader {
            return u64::MAX;
        }
        let has = |progress: &raft::Progress| match progress.state {
            ProgressState::Snapshot => progress.pending_snapshot,
            ProgressState::Probe => progress.next_idx.saturating_sub(1),
            // What was sent may have to be sent again.
            ProgressState::Replicate => progress.matched,
        };
        let counts = |id: &u64, progress: &raft::Progress| {
            progress.recent_active
                || progress.state == ProgressState::Snapshot
                || self.retention.catching_up.contains(id)
        };
        let followers = raft.prs().iter().filter(|(id, progress)| **id != self.id() && counts(id, progress));
        // A follower that needs released entries is sent a snapshot: keeping more would not help it.
        let has_all = |has: &u64| *has >= self.retention.first;
        followers.map(|(_, progress)| has(progress)).filter(has_all).min().unwrap_or(u64::MAX)
    }

    /// Snapshots can be sent from now on that contain everything up to `applied`.
    pub(crate) fn update_snapshot_mark(&mut self, applied: u64) {
        let newest = &self.node.store().snapshot;
        if newest.as_ref().is_some_and(|mark| mark.index == applied) {
            return;
        }
        let Some(term) = self.term_of(applied) else { return };
        // Reading the members allocates, and they seldom change.
        if !std::mem::take(&mut self.membership_changed)
            && let Some(mark) = &mut self.node.mut_store().snapshot
        {
            (mark.index, mark.term) = (applied, term);
            return;
        }
        let membership = self.membership();
        self.node.mut_store().snapshot = Some(SnapshotMark { index: applied, term, membership });
    }
}
