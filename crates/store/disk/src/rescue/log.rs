//! What is left of one member's log, in either format, and which of its entries are known to be committed.
//!
//! A later record can replace an entry, and that record may be in a damaged place. So a commit index counts only for
//! the entries read since the last damage. Raft extends that: if an entry is committed, so is every earlier entry with
//! its term, wherever it is found.

use std::collections::BTreeMap;

pub(super) use crate::etcd::requests::Action;

/// An entry whose checksum matches.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct LogEntry {
    pub term: u64,
    /// CRC of the stored data, to compare members. In etcd it covers the request's unique ID.
    pub checksum: u32,
    pub action: Action,
}

impl LogEntry {
    pub(super) fn is_same(&self, other: &Self) -> bool {
        (self.term, self.checksum) == (other.term, other.checksum)
    }
}

/// For each term, the highest index of a committed entry with that term.
#[derive(Debug, Clone, Default)]
pub(super) struct Commits(BTreeMap<u64, u64>);

impl Commits {
    pub(super) fn add(&mut self, index: u64, term: u64) {
        let highest = self.0.entry(term).or_default();
        *highest = index.max(*highest);
    }

    pub(super) fn extend(&mut self, other: &Self) {
        other.0.iter().for_each(|(term, index)| self.add(*index, *term));
    }

    pub(super) fn contains(&self, index: u64, term: u64) -> bool {
        self.0.get(&term).is_some_and(|highest| index <= *highest)
    }
}

/// What the store contained before the first entry of its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    Unknown,
    Empty,
    Restored,
}

/// The beginning of a cluster's log, if a member still has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Founding {
    /// The index before the first entry.
    pub index: u64,
    /// The first members, unless entries add them.
    pub voters: Vec<u64>,
    pub origin: Origin,
}

/// The intact records of a log, combined in the order of its files.
#[derive(Debug, Clone, Default)]
pub(super) struct MemberLog {
    /// IDs of the cluster and the member.
    pub owner: Option<(u64, u64)>,
    pub founding: Option<Founding>,
    pub entries: BTreeMap<u64, LogEntry>,
    pub commits: Commits,
    /// The highest recorded commit index.
    pub commit: u64,
    /// Whether entries may have followed the last one.
    pub is_end_lost: bool,
    /// The first entry since the last damage.
    pub intact_from: Option<u64>,
    /// The first entry since the last damage that no commit index has covered.
    pending_from: Option<u64>,
    /// Index of the newest snapshot, which replaces the entries up to it.
    snapshot: u64,
}

impl MemberLog {
    /// Index of the last entry, or of the snapshot that replaces it.
    pub(super) fn last_index(&self) -> u64 {
        self.entries.last_key_value().map_or(0, |(index, _)| *index).max(self.snapshot)
    }

    /// Records that something is missing between the previous record and the next.
    pub(super) fn add_gap(&mut self) {
        self.intact_from = None;
        self.pending_from = None;
        self.is_end_lost = true;
    }

    /// Adds an entry, which replaces those with the same or a later index.
    pub(super) fn add_entry(&mut self, index: u64, entry: LogEntry) {
        // Raft repeats no entry and replaces no committed one: the disk has written a block to the wrong place.
        if self.entries.get(&index).is_some_and(|old| old.is_same(&entry) || self.commits.contains(index, old.term)) {
            return self.add_gap();
        }

        self.entries.split_off(&index);
        let follows = self.entries.contains_key(&index.wrapping_sub(1));
        for first in [&mut self.intact_from, &mut self.pending_from] {
            *first = Some(first.filter(|_| follows).map_or(index, |first| first.min(index)));
        }
        self.entries.insert(index, entry);
        self.is_end_lost = false;
    }

    /// Adds the commit index of a hard state.
    pub(super) fn add_commit(&mut self, commit: u64) {
        self.commit = self.commit.max(commit);
        if let Some(first) = self.pending_from
            && first <= commit
        {
            self.entries.range(first..=commit).for_each(|(index, entry)| self.commits.add(*index, entry.term));
            self.pending_from = Some(commit.saturating_add(1));
        }
    }

    /// Adds the position of a snapshot. One that came from the leader replaces a log that does not contain it.
    pub(super) fn add_snapshot(&mut self, index: u64, term: u64) {
        if index <= self.snapshot {
            return;
        }

        match self.entries.get(&index) {
            Some(entry) if entry.term == term => {}
            Some(_) => {
                self.entries.split_off(&index);
                self.pending_from = None;
            }
            None => self.pending_from = self.pending_from.filter(|first| *first > index),
        }
        self.snapshot = index;
        self.commits.add(index, term);
        self.add_commit(index);
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn entry(term: u64) -> LogEntry {
        LogEntry { term, checksum: 0, action: Action::Nothing }
    }

    fn committed(log: &MemberLog) -> Vec<u64> {
        let entries = log.entries.iter().filter(|(index, entry)| log.commits.contains(**index, entry.term));
        entries.map(|(index, _)| *index).collect()
    }

    #[test]
    fn commit_after_damage_does_not_cover_an_entry_that_may_have_been_replaced() {
        let mut log = MemberLog::default();
        log.add_entry(1, entry(2));
        log.add_commit(1);
        log.add_entry(2, entry(2));
        log.add_gap();
        log.add_entry(3, entry(3));
        log.add_commit(3);
        assert_eq!(committed(&log), [1, 3]);
    }

    #[test]
    fn commit_after_damage_covers_earlier_entries_of_its_term() {
        let mut log = MemberLog::default();
        log.add_entry(1, entry(2));
        log.add_gap();
        log.add_entry(2, entry(2));
        log.add_entry(3, entry(2));
        log.add_commit(2);
        assert_eq!(committed(&log), [1, 2]);
    }

    #[test]
    fn snapshot_of_the_leader_commits_no_entry_that_it_replaces() {
        for snapshot in [2, 9] {
            let mut log = MemberLog::default();
            (1..=3).for_each(|index| log.add_entry(index, entry(2)));
            log.add_snapshot(snapshot, 3);
            log.add_commit(snapshot);
            assert_eq!(committed(&log), [0; 0]);
        }
    }

    #[test]
    fn repeated_block_removes_no_entry() {
        let mut log = MemberLog::default();
        (1..=3).for_each(|index| log.add_entry(index, entry(2)));
        log.add_entry(1, entry(2));
        assert_eq!((log.last_index(), log.is_end_lost), (3, true));
    }
}
