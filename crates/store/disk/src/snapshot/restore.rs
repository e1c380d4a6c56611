//! Restores a snapshot file to the data directory of one member of a new cluster.
//!
//! Kept from the file: keys with their history, leases, alarms, users and roles, compaction marks, cluster version.
//! Created: members, ids, the log.

use std::path::Path;

use bytes::Bytes;
use eyrie_raft::{HardState, LogStart, Membership};
use eyrie_state::record::AUTH_ENABLED;
use eyrie_state::{Bucket, LogIndex, Member, MemberId, Term, parse_member_key};

use super::install::{Content, Edits, Installed, StagedTables, finish, load_tables};
use super::{SnapshotFile, UnverifiedSnapshot};
use crate::Error;
use crate::datadir::{DataDir, Identity};

/// The first term of a new cluster, as in etcd.
const FIRST_TERM: u64 = 1;

/// Options of a restore.
#[derive(Debug, Clone)]
pub struct RestoreTarget<'a> {
    /// The data directory: absent, empty, or left by an interrupted restore.
    pub data_dir: &'a Path,
    /// The log directory, if it is outside the data directory.
    pub wal_dir: Option<&'a Path>,
    /// The member that will own the directory.
    pub identity: Identity,
    /// All members of the new cluster.
    pub members: Vec<Member>,
    /// Increases the revision by this much and marks everything up to there as compacted. 0 keeps the revision.
    pub bump_revision: u64,
}

/// Result of a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Restored {
    /// Number of records of history, read back and compared with the file.
    pub records: u64,
    /// Revision of the last record.
    pub revision: i64,
    /// Whether authentication is enabled.
    pub auth_enabled: bool,
}

/// Creates the data directory from a file opened by [`SnapshotFile::open_for_restore`]. If it was opened by another
/// function, its records are verified before anything is written.
///
/// The same file and cluster produce the same log position on every member, so the members are consistent from the
/// start.
///
/// # Errors
/// The data directory is then unchanged or marked unfinished.
pub fn restore(file: &SnapshotFile, target: RestoreTarget<'_>) -> Result<Restored, Error> {
    file.ensure_content()?;
    restore_content(file, target)
}

/// Same as [`restore`], for any content.
///
/// # Errors
/// The data directory is then unchanged or marked unfinished.
pub fn restore_content(content: &impl Content, target: RestoreTarget<'_>) -> Result<Restored, Error> {
    let plan = RestoreSetup::new(content, &target)?;
    let mut dir = DataDir::create_for_restore(target.data_dir, target.wal_dir, target.identity)?;
    let installed = load_tables(&dir, content, &plan.edits, plan.applied())?;
    plan.finish(&mut dir, installed)
}

/// Same as [`restore`], for a file whose hash is still being verified. The tables are built meanwhile in an unnamed
/// file; the data directory is created after all checks have succeeded.
///
/// # Errors
/// [`Error`], as for [`restore`]. A problem with the file takes precedence over other errors.
pub fn restore_unverified(file: UnverifiedSnapshot, target: RestoreTarget<'_>) -> Result<Restored, Error> {
    DataDir::may_restore(target.data_dir, target.wal_dir)?;
    let plan = RestoreSetup::new(file.file(), &target)?;
    let staged = StagedTables::load(nearest_existing_dir(target.data_dir), file.file(), &plan.edits, plan.applied());
    let file = file.verified(matches!(staged, Ok(Some(_))))?;
    let staged = staged?;
    let mut dir = DataDir::create_for_restore(target.data_dir, target.wal_dir, target.identity)?;
    let installed = match staged {
        Some(staged) => staged.install(&dir)?,
        None => None,
    };
    let installed = match installed {
        Some(installed) => installed,
        None => load_tables(&dir, &file, &plan.edits, plan.applied())?,
    };
    plan.finish(&mut dir, installed)
}

/// What is known before the first record is read.
struct RestoreSetup {
    edits: Edits,
    start: LogStart,
    auth_enabled: bool,
    /// The members of the cluster that had the content.
    replaces: Vec<MemberId>,
}

impl RestoreSetup {
    fn new(content: &impl Content, target: &RestoreTarget<'_>) -> Result<Self, Error> {
        let mut voters: Vec<u64> = target.members.iter().map(|member| member.id.0).collect();
        voters.sort_unstable();
        let start = LogStart {
            index: voters.len() as u64,
            term: FIRST_TERM,
            membership: Membership { voters, learners: Vec::new() },
        };
        let members = Some(target.members.clone());
        let edits = Edits { members, removed: Some(Vec::new()), bump_revision: target.bump_revision };
        let is_enabled = |(key, value): &(Bytes, Bytes)| key == AUTH_ENABLED && **value == [1];
        let replaces = content.rows(Bucket::Members)?.iter().filter_map(|(key, _)| parse_member_key(key)).collect();
        Ok(Self { edits, start, auth_enabled: content.rows(Bucket::Auth)?.iter().any(is_enabled), replaces })
    }

    fn applied(&self) -> (LogIndex, Term) {
        (LogIndex(self.start.index), Term(self.start.term))
    }

    fn finish(self, dir: &mut DataDir, installed: Installed) -> Result<Restored, Error> {
        let Self { start, auth_enabled, replaces, .. } = self;
        dir.replace_cluster(replaces);
        finish(dir, &start, &HardState { term: start.term, vote: 0, commit: start.index })?;
        Ok(Restored { records: installed.records, revision: installed.revision, auth_enabled })
    }
}

/// The closest existing directory at or above `data_dir`, which is on the same file system.
fn nearest_existing_dir(data_dir: &Path) -> &Path {
    let mut dir = data_dir;
    while !dir.is_dir() {
        match dir.parent() {
            Some(above) if !above.as_os_str().is_empty() => dir = above,
            _ => return Path::new("."),
        }
    }
    dir
}
