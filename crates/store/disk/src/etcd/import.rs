//! Imports a stopped etcd into a new data directory with the same cluster, member and name.
//!
//! A member of a cluster keeps its term, its vote and the positions of its log entries. To Raft, members that are already
//! imported and those that still run etcd are the two sides of a partition, so no acknowledged write is lost in between.

use std::path::Path;

use eyrie_raft::{Entry, EntryKind, HardState, LogStart, Membership, MembershipChange, VoteChange};
use eyrie_state::{Author, ClusterId, Command, FatalError, LogIndex, Member, State};

use super::raft_files::FIRST_TERM;
use super::requests::{is_refusal_uncertain, with_etcds_author};
use super::source::{EtcdDir, TailEntry};
use crate::datadir::{DataDir, Identity};
use crate::snapshot::{Edits, finish, finish_with_entries, load_tables};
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
    /// Number of log entries after the database. Those of a single member are applied; in a cluster, Raft decides.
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
        if self.member_count() > 1 {
            return self.import_cluster_member(data_dir, wal_dir, identity);
        }

        let dir = DataDir::create_for_restore(data_dir, wal_dir, identity)?;
        let records = self.load(&dir)?;
        let mut state = open_state(&dir)?;
        self.replay(&mut state)?;
        state.tables().flush().map_err(|fault| incomplete(fault.into()))?;
        let applied = state.applied();
        let imported = Imported {
            revision: state.revision().0,
            keys: state.key_count(),
            leases: state.leases().len(),
            records,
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

    fn import_cluster_member(
        &self,
        data_dir: &Path,
        wal_dir: Option<&Path>,
        identity: Identity,
    ) -> Result<Imported, Error> {
        let commands = self.find_permitted_commands(data_dir, wal_dir, &identity)?;
        let entries = self.tail.iter().zip(commands).map(log_entry).collect::<Result<Vec<_>, _>>()?;

        let dir = DataDir::create_for_restore(data_dir, wal_dir, identity)?;
        let membership = Membership::of(self.members.list().map(|member| (member.id.0, member.learner)));
        let records = self.load(&dir)?;
        let state = open_state(&dir)?;
        let imported = Imported {
            revision: state.revision().0,
            keys: state.key_count(),
            leases: state.leases().len(),
            records,
            entries: entries.len(),
        };
        drop(state);

        let start = LogStart { index: self.applied.0.0, term: self.applied.1.0, membership };
        let term = entries.last().map_or(start.term, |entry| entry.term).max(self.hard_state.term);
        let vote = if term == self.hard_state.term { self.hard_state.vote } else { 0 };
        let commit = self.hard_state.commit.max(start.index);
        finish_with_entries(&dir, &start, &entries, &HardState { term, vote, commit })?;
        Ok(imported)
    }

    /// The members as the new store has them before it applies its log.
    pub fn list_imported_members(&self) -> Vec<Member> {
        let mut members: Vec<Member> = self.members.list().cloned().collect();
        if self.member_count() > 1 && self.hard_state.term > FIRST_TERM {
            members.iter_mut().for_each(mark_as_started);
        }
        members
    }

    /// The commands that etcd's log has beyond its database.
    pub fn logged_commands(&self) -> impl Iterator<Item = &Command> {
        self.tail.iter().filter_map(|entry| Some(&entry.request.as_ref()?.command))
    }

    /// Loads the database, and returns the number of its records.
    fn load(&self, dir: &DataDir) -> Result<u64, Error> {
        let removed = Some(self.members.removed.iter().copied().collect());
        let edits = Edits { members: Some(self.list_imported_members()), removed, ..Edits::default() };
        Ok(load_tables(dir, &self.database, &edits, self.applied)?.records)
    }

    /// For each remaining entry its command, unless etcd denies it to its author. That depends on the state before the
    /// entry, so with authentication they are applied to tables that are discarded afterwards.
    fn find_permitted_commands(
        &self,
        data_dir: &Path,
        wal_dir: Option<&Path>,
        identity: &Identity,
    ) -> Result<Vec<Option<&Command>>, Error> {
        let commands = || self.tail.iter().map(|entry| entry.request.as_ref().map(|request| &request.command));
        let is_enabled = self.auth_enabled()?;
        if !commands().flatten().any(|command| is_enabled || matches!(command, Command::Auth(_))) {
            return Ok(commands().collect());
        }

        let dir = DataDir::create_for_restore(data_dir, wal_dir, identity.clone())?;
        self.load(&dir)?;
        let permitted = self.replay(&mut open_state(&dir)?)?;
        Ok(commands().zip(permitted).map(|(command, is_permitted)| command.filter(|_| is_permitted)).collect())
    }

    /// Applies the remaining entries. Returns for each whether its author may do that.
    fn replay(&self, state: &mut State<RedbTables>) -> Result<Vec<bool>, Error> {
        let mut permitted = Vec::with_capacity(self.tail.len());
        for TailEntry { index, term, request } in &self.tail {
            let Some(request) = request else {
                state.apply_noop(*index, *term).map_err(incomplete)?;
                permitted.push(true);
                continue;
            };
            if is_refusal_uncertain(state, request) {
                return Err(uncertain(*index));
            }
            let request = with_etcds_author(state, request);
            permitted.push(state.permit(&request.author, &request.command).is_ok());
            state.apply_unanswered(*index, *term, request).map_err(incomplete)?;
        }
        Ok(permitted)
    }
}

fn open_state(dir: &DataDir) -> Result<State<RedbTables>, Error> {
    let tables = RedbTables::open(&dir.tables_path(), Options::default());
    tables.map_err(FatalError::from).and_then(State::open).map_err(incomplete)
}

fn incomplete(cause: FatalError) -> Error {
    Error::new(ErrorKind::Incomplete, cause.to_string())
}

fn uncertain(index: LogIndex) -> Error {
    let what = format!(
        "log entry {index} is a transaction that only some releases of etcd permit to its user, and is not in the database yet"
    );
    Error::new(ErrorKind::NotImportable, what)
}

/// The entry with a command whose permission is decided.
fn log_entry((entry, command): (&TailEntry, Option<&Command>)) -> Result<Entry, Error> {
    // Every member publishes itself again.
    let command = command.filter(|command| !matches!(command, Command::MemberPublish { .. }));
    let data = command.map(|command| command.encode_by(&Author::Store)).unwrap_or_default().into();
    let normal = Entry { index: entry.index.0, term: entry.term.0, kind: EntryKind::Normal, data };

    let (member, vote) = match command {
        Some(Command::MemberAdd(new)) if new.learner => (new.id, VoteChange::Learner),
        Some(Command::MemberAdd(Member { id, .. }) | Command::MemberPromote { id }) => (*id, VoteChange::Voter),
        Some(Command::MemberRemove { id }) => (*id, VoteChange::Removed),
        _ => return Ok(normal),
    };
    let data = MembershipChange { member: member.0, vote }.encode(&normal.data);
    let data = data.map_err(|cause| Error::new(ErrorKind::NotImportable, cause.to_string()))?;
    Ok(Entry { kind: EntryKind::Membership, data: data.into(), ..normal })
}

/// Client URLs show that a member has run, so that its ID is never given to an empty disk; but etcd 3.5.1 does not store
/// them in the database. Without a name, the member publishes the right ones at its start.
fn mark_as_started(member: &mut Member) {
    member.name.clear();
    if member.client_urls.is_empty() {
        member.client_urls.clone_from(&member.peer_urls);
    }
}
