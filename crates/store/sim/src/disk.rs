//! A simulated disk: a log that may lose unsynced records, tables that lag behind it, and a received snapshot.

use std::collections::BTreeSet;
use std::rc::Rc;

use anyhow::Result;
use eyrie_cluster::Roster;
use eyrie_raft::recovery::membership_at_start;
use eyrie_raft::{Entry, EntryKind, HardState, LogStart, MembershipChange, SnapshotMark, VoteChange};
use eyrie_state::{MemTables, State, Tables};
use eyrie_tests::load::Rng;

use crate::member::membership_of;

/// A log record.
#[derive(Debug, Clone)]
enum Record {
    /// The log starts here.
    Start(LogStart, HardState),
    Entry(Entry),
    Hard(HardState),
}

/// The content of a recovered log.
#[derive(Debug, Clone)]
pub(crate) struct Recovered {
    pub(crate) start: LogStart,
    pub(crate) hard_state: HardState,
    pub(crate) entries: Vec<Entry>,
}

impl Recovered {
    pub(crate) fn last_index(&self) -> u64 {
        self.start.index + self.entries.len() as u64
    }
}

/// A log record has an invalid checksum.
#[derive(Debug)]
pub(crate) struct Corrupt;

/// What a disk contains about the voters of the cluster.
#[derive(Debug, Default)]
pub(crate) struct KnownVoters {
    /// The voters according to the tables, and those after each later change in the log. None if the member has no data.
    pub(crate) voter_sets: Vec<BTreeSet<u64>>,
    /// Members that were removed, or will be if the change in the log is committed.
    pub(crate) removed: BTreeSet<u64>,
}

/// The disk of a member.
#[derive(Debug, Clone)]
pub(crate) struct Disk {
    records: Vec<Record>,
    /// Number of records that survive a power failure.
    synced: usize,
    tables: MemTables,
    /// A snapshot received from the leader: durable, but not installed yet.
    incoming: Option<(SnapshotMark, MemTables)>,
    corrupt: bool,
    /// What the member knows about data directories; `None` before its first start.
    pub(crate) roster: Option<Rc<Roster>>,
    /// The disk took the place of the member's own disk. Members cannot see this.
    pub(crate) is_replacement: bool,
    /// The tables have damage that the member finds while it runs.
    pub(crate) has_damaged_tables: bool,
    /// What is left of the log's preallocated space, if the disk is full.
    pub(crate) room: Option<u64>,
    /// The tables are on another disk, which is almost full.
    pub(crate) are_tables_full: bool,
}

impl Disk {
    /// Creates the disk of a new member.
    pub(crate) fn new(start: LogStart, tables: MemTables) -> Self {
        let hard_state = HardState { term: start.term, vote: 0, commit: start.index };
        Self {
            records: vec![Record::Start(start, hard_state)],
            synced: 1,
            tables,
            incoming: None,
            corrupt: false,
            roster: None,
            is_replacement: false,
            has_damaged_tables: false,
            room: None,
            are_tables_full: false,
        }
    }

    /// Appends records, which are durable after [`Disk::sync`].
    pub(crate) fn append(&mut self, entries: &[Entry], hard_state: Option<HardState>) {
        self.records.extend(entries.iter().cloned().map(Record::Entry));
        self.records.extend(hard_state.map(Record::Hard));
    }

    /// Makes all appended records durable.
    pub(crate) fn sync(&mut self) {
        self.synced = self.records.len();
    }

    /// Restarts the log after a snapshot, atomically and durably.
    pub(crate) fn restart_after(&mut self, start: LogStart, hard_state: HardState) {
        self.records = vec![Record::Start(start, hard_state)];
        self.synced = 1;
    }

    /// Removes entries up to `start.index`. The durable tables must contain them.
    pub(crate) fn release_before(&mut self, start: LogStart) {
        let Recovered { hard_state, entries, .. } = self.replay();
        self.records = vec![Record::Start(start.clone(), hard_state)];
        self.records.extend(entries.into_iter().filter(|entry| entry.index > start.index).map(Record::Entry));
        self.sync();
    }

    /// Makes these tables durable atomically.
    pub(crate) fn commit_tables(&mut self, tables: &MemTables) {
        self.tables = tables.clone();
    }

    /// Stores a complete snapshot from the leader durably next to the current tables.
    pub(crate) fn snapshot_arrived(&mut self, mark: SnapshotMark, tables: MemTables) {
        self.incoming = Some((mark, tables));
    }

    /// Discards the received snapshot.
    pub(crate) fn discard_snapshot(&mut self) {
        self.incoming = None;
    }

    /// Replaces the tables with the received snapshot.
    pub(crate) fn install_snapshot(&mut self) {
        if let Some((_, tables)) = self.incoming.take() {
            self.tables = tables;
        }
    }

    /// Index and term of the last entry in the durable tables.
    pub(crate) fn durable_applied(&self) -> (u64, u64) {
        let (index, term) = self.tables.applied();
        (index.0, term.0)
    }

    /// Index at which the log starts.
    pub(crate) fn log_start(&self) -> u64 {
        match self.records.first() {
            Some(Record::Start(start, _)) => start.index,
            _ => 0,
        }
    }

    /// Bytes of entries in the log that the durable tables contain too.
    pub(crate) fn bytes_before_tables(&self) -> usize {
        let applied = self.durable_applied().0;
        let entries = self.replay().entries;
        entries.iter().filter(|entry| entry.index <= applied).map(|entry| entry.data.len()).sum()
    }

    /// Whether the member has been admitted with this disk.
    pub(crate) fn is_admitted(&self) -> bool {
        self.roster.as_ref().is_some_and(|roster| roster.is_admitted())
    }

    /// Whether the log has this entry and all before it, or begins after it.
    pub(crate) fn contains(&self, (index, term): (u64, u64)) -> bool {
        let log = self.replay();
        index <= log.start.index || log.entries.iter().any(|entry| (entry.index, entry.term) == (index, term))
    }

    /// Simulates a power failure: a random number of the last unsynced records is lost.
    pub(crate) fn power_cut(&mut self, rng: &mut Rng) {
        let at_risk = (self.records.len() - self.synced) as u64;
        self.records.truncate(self.synced + rng.below(at_risk + 1) as usize);
        self.sync();
    }

    /// Makes the log corrupt.
    pub(crate) fn corrupt(&mut self) {
        self.corrupt = true;
    }

    /// Recovers log and tables. Installs the received snapshot if the log starts after it.
    pub(crate) fn open(&mut self) -> std::result::Result<(Recovered, MemTables), Corrupt> {
        if self.corrupt {
            return Err(Corrupt);
        }
        let recovered = self.replay();
        if let Some((mark, tables)) = self.incoming.take()
            && mark.index == recovered.start.index
        {
            self.tables = tables;
        }
        Ok((recovered, self.tables.clone()))
    }

    /// The voters that this member may count for a quorum, now or after a crash.
    pub(crate) fn known_voters(&self) -> Result<KnownVoters> {
        let Ok((recovered, tables)) = self.clone().open() else { return Ok(KnownVoters::default()) };
        let state = State::open(tables)?;
        let applied = state.applied().0.0;
        let membership = membership_at_start(&recovered.start, applied, membership_of(state.members()));
        let mut voters: BTreeSet<u64> = membership.voters.into_iter().collect();
        let mut voter_sets = vec![voters.clone()];
        let mut removed: BTreeSet<u64> = state.removed_members().map(|id| id.0).collect();
        let changes = recovered.entries.iter().filter(|entry| entry.kind == EntryKind::Membership);
        for entry in changes.filter(|entry| entry.index > applied) {
            let (MembershipChange { member, vote }, _) = MembershipChange::decode(&entry.data)?;
            if vote == VoteChange::Voter {
                voters.insert(member);
            } else {
                voters.remove(&member);
            }
            if vote == VoteChange::Removed {
                removed.insert(member);
            }
            voter_sets.push(voters.clone());
        }
        voter_sets.retain(|voters| !voters.is_empty());
        Ok(KnownVoters { voter_sets, removed })
    }

    fn replay(&self) -> Recovered {
        let mut recovered =
            Recovered { start: LogStart::default(), hard_state: HardState::default(), entries: Vec::new() };
        for record in &self.records {
            match record {
                Record::Start(start, hard_state) => {
                    recovered = Recovered { start: start.clone(), hard_state: *hard_state, entries: Vec::new() };
                }
                Record::Entry(entry) => {
                    let keep = entry.index.saturating_sub(recovered.start.index + 1);
                    recovered.entries.truncate(usize::try_from(keep).unwrap_or(usize::MAX));
                    recovered.entries.push(entry.clone());
                }
                Record::Hard(hard_state) => recovered.hard_state = *hard_state,
            }
        }
        recovered
    }
}
