//! Imports a stopped etcd into a new data directory with the same cluster, member and name.

use std::path::Path;

use eyrie_raft::{HardState, LogStart, Membership};
use eyrie_state::{ClusterId, FatalError, LogIndex, State, Term};

use super::source::EtcdDir;
use crate::datadir::{DataDir, Identity};
use crate::snapshot::{Edits, finish, load_tables};
use crate::tables::{Options, RedbTables};
use crate::{Error, ErrorKind};

/// Result of an import.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Imported {
    /// The store's revision.
    pub revision: i64,
    /// Number of existing keys.
    pub keys: usize,
    /// Number of leases.
    pub leases: usize,
    /// Number of records of history in the database.
    pub records: u64,
    /// Number of log entries applied on top of the database.
    pub entries: usize,
}

impl EtcdDir {
    /// Imports into a new data directory; the source is unchanged. `name` overrides the member's name.
    ///
    /// # Errors
    /// The data directory is then unchanged or marked unfinished.
    pub fn import(&self, data_dir: &Path, wal_dir: Option<&Path>, name: Option<&str>) -> Result<Imported, Error> {
        let name = name.unwrap_or(self.name()).to_owned();
        let identity = Identity { cluster: ClusterId(self.cluster), member: self.member, name };
        let dir = DataDir::create_for_restore(data_dir, wal_dir, identity)?;
        let edits = Edits { members: Some(self.stored_members.clone()), ..Edits::default() };
        let loaded = load_tables(&dir, &self.database, &edits, self.applied)?;
        let (state, applied) =
            self.replay(&dir).map_err(|cause| Error::new(ErrorKind::Incomplete, cause.to_string()))?;
        let imported = Imported {
            revision: state.revision().0,
            keys: state.key_count(),
            leases: state.leases().len(),
            records: loaded.records,
            entries: self.tail.len(),
        };
        drop(state);
        let start = LogStart {
            index: applied.0.0,
            term: applied.1.0,
            membership: Membership { voters: vec![self.member.0], learners: Vec::new() },
        };
        let term = self.hard_state.term.max(start.term);
        let vote = if term == self.hard_state.term { self.hard_state.vote } else { 0 };
        finish(&dir, &start, &HardState { term, vote, commit: start.index })?;
        Ok(imported)
    }

    /// Applies the remaining log entries and waits until they are durable in the tables.
    fn replay(&self, dir: &DataDir) -> Result<(State<RedbTables>, (LogIndex, Term)), FatalError> {
        let tables = RedbTables::open(&dir.tables_path(), Options::default())?;
        let mut state = State::open(tables)?;
        for entry in &self.tail {
            match &entry.command {
                Some(command) => drop(state.apply(entry.index, entry.term, command.clone())?),
                None => state.apply_noop(entry.index, entry.term)?,
            }
        }
        state.tables().flush()?;
        let applied = state.applied();
        Ok((state, applied))
    }
}
