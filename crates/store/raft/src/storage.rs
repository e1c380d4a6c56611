//! The entries that raft may still read, in memory. Older ones are in the tables and reach followers as a snapshot.

use raft::eraftpb::{Entry, Snapshot};
use raft::storage::MemStorage;
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use crate::message::{SnapshotMark, raft_snapshot};

/// The log as raft-rs reads it.
pub(crate) struct LogStorage {
    pub(crate) entries: MemStorage,
    /// The newest entry that a snapshot can contain now; `None` while nothing is applied.
    pub(crate) snapshot: Option<SnapshotMark>,
}

impl Storage for LogStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        self.entries.initial_state()
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        self.entries.entries(low, high, max_size, context)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        // A log that starts at index 0 belongs to a cluster that was bootstrapped by one member. A member that joins later lacks
        // the rows that bootstrapping put into the tables, so it must start with a snapshot.
        if index == 0 && self.entries.last_index()? > 0 {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        self.entries.term(index)
    }

    fn first_index(&self) -> raft::Result<u64> {
        self.entries.first_index()
    }

    fn last_index(&self) -> raft::Result<u64> {
        self.entries.last_index()
    }

    fn snapshot(&self, request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        match &self.snapshot {
            Some(mark) if mark.index >= request_index && mark.index > 0 => Ok(raft_snapshot(mark)),
            _ => Err(raft::Error::Store(StorageError::SnapshotTemporarilyUnavailable)),
        }
    }
}
