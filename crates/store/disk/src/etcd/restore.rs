//! Restores to a data directory in etcd's own format, on which etcd starts as after its `etcdutl snapshot restore`.
//!
//! ```text
//! guard ─▶ database, Raft snapshot and log in unfinished-restore/ ─▶ read back ─▶ they replace the guard
//! ```
//! Until the last step, neither etcd nor Eyrie starts on the directory.

use std::io::BufWriter;
use std::path::Path;

use bytes::Bytes;
use eyrie_state::record::{META_COMPACT_FINISHED, META_COMPACT_SCHEDULED, position_key, revision_bytes};
use eyrie_state::{Bucket, Member, Position, member_json, member_key};
use sha2::{Digest, Sha256};

use super::EtcdDir;
use super::raft_files::{self, FIRST_TERM};
use crate::bbolt::{BucketPlan, Extent, Image};
use crate::datadir::wal_dir::{ETCD_WAL, find_in_data_dir};
use crate::datadir::{DataDir, Identity};
use crate::snapshot::{Content, RestoreTarget, Restored, compact_revision};
use crate::{Error, ErrorKind, atomic, storage_version};

type Rows = Vec<(Bytes, Bytes)>;

/// Creates the data directory of one member of a new etcd cluster, in the format of etcd 3.5, which later releases read.
///
/// # Errors
/// The data directory is then unchanged or marked unfinished.
pub fn restore(content: &impl Content, target: RestoreTarget<'_>) -> Result<Restored, Error> {
    refuse_wal_dir(target.data_dir, target.wal_dir)?;
    DataDir::may_restore(target.data_dir, None)?;
    let RestoreTarget { data_dir, identity, mut members, bump_revision, .. } = target;
    members.sort_by_key(|member| member.id);
    let database = DatabasePlan::new(content, &members, bump_revision)?;

    let dir = DataDir::create_for_restore(data_dir, None, identity.clone())?;
    let staged = dir.stage_for_etcd()?;
    database.write(content, &staged.join("member/snap"))?;
    raft_files::write(&staged.join("member"), &identity, &members)?;
    let auth_enabled = database.read_back(&staged, &identity, &members).map_err(|error| {
        Error::new(ErrorKind::Incomplete, format!("cannot read back the new data directory: {}", error.what))
    })?;

    dir.finish_for_etcd()?;
    Ok(Restored { records: database.history.extent.records, revision: database.history.newest, auth_enabled })
}

/// Refuses a log directory for a restore in etcd's format: only one directory can be completed atomically.
///
/// # Errors
/// One is given that is not etcd's default.
pub fn refuse_wal_dir(data_dir: &Path, wal_dir: Option<&Path>) -> Result<(), Error> {
    let Some(wal_dir) = wal_dir else { return Ok(()) };
    if find_in_data_dir(data_dir, wal_dir).as_deref() == Some(Path::new(ETCD_WAL)) {
        return Ok(());
    }
    Err(Error::new(ErrorKind::WrongDirectory, "--wal-dir cannot be combined with --data-dir-format etcd")
        .advise(format!("omit --wal-dir, and afterwards move DATA-DIR/member/wal to {}", wal_dir.display())))
}

/// Everything in the database, except for the records themselves.
struct DatabasePlan {
    history: HistorySummary,
    /// The position of an empty record after the history, which raises the revision as in `etcdutl`.
    bump: Option<Position>,
    small: Vec<(Bucket, Rows)>,
}

#[derive(Debug, PartialEq, Eq)]
struct HistorySummary {
    extent: Extent,
    /// Revision of the last record.
    newest: i64,
    digest: [u8; 32],
}

impl DatabasePlan {
    fn new(content: &impl Content, members: &[Member], bump_revision: u64) -> Result<Self, Error> {
        let history = summarize(content, None)?;
        let mut marks = content.rows(Bucket::Meta)?;
        marks.retain(|(key, _)| key == META_COMPACT_SCHEDULED || key == META_COMPACT_FINISHED);
        let bump = schedule_bump(&mut marks, history.newest, bump_revision)?;

        let mut small = Vec::new();
        for bucket in Bucket::ALL {
            let mut rows = match bucket {
                Bucket::Meta => marks.iter().cloned().chain(log_position(members)).collect(),
                Bucket::Members => {
                    members.iter().map(|one| (member_key(one.id).into(), member_json(one).into())).collect()
                }
                Bucket::MembersRemoved => Rows::new(),
                _ => content.rows(bucket)?,
            };
            rows.retain(|(key, value)| storage_version::belongs(bucket, key, value));
            rows.sort();
            small.push((bucket, rows));
        }
        Ok(Self { history, bump, small })
    }

    /// Writes the file `db` in `folder`; durable when it returns.
    fn write(&self, content: &impl Content, folder: &Path) -> Result<(), Error> {
        // With room for the bump.
        let Extent { records, bytes, key_len_max } = self.history.extent;
        let extent = Extent { records: records + 1, bytes: bytes + key_len_max as u64, key_len_max };
        let mut buckets = vec![("key".to_owned(), BucketPlan::Streamed(extent))];
        buckets.extend(self.small.iter().map(|(bucket, rows)| (bucket.name().into(), BucketPlan::Small(rows.clone()))));
        buckets.sort_by(|one, other| one.0.cmp(&other.0));

        let path = folder.join("db");
        let write = || -> Result<(), Error> {
            atomic::create_dir(folder)?;
            let out = Image::plan(buckets).write(BufWriter::new(atomic::create(&path)?), |_, sink| {
                content.visit_history(&mut |at, tombstone, record| {
                    let (key, len) = position_key(at, tombstone);
                    sink(&key[..len], record)
                })?;
                self.bump.map_or(Ok(()), |at| sink(&revision_bytes(at), &[]))
            })?;
            let file = out.into_inner().map_err(std::io::IntoInnerError::into_error)?;
            file.sync_all().map_err(atomic::sync_failed)?;
            Ok(atomic::sync_dir(folder)?)
        };
        write().map_err(|error| {
            Error::new(ErrorKind::Incomplete, format!("cannot write {}: {}", path.display(), error.what))
        })
    }

    /// Opens the directory as that of a stopped etcd, and compares it. Returns whether authentication is enabled.
    fn read_back(&self, dir: &Path, identity: &Identity, members: &[Member]) -> Result<bool, Error> {
        let differs =
            |what: &str| Err(Error::new(ErrorKind::Incomplete, format!("{what} differs from what was written")));
        let written = EtcdDir::open_any_member(dir, None)?;

        if summarize(&written.database, self.bump)? != self.history {
            return differs("the history");
        }
        for (bucket, rows) in &self.small {
            if written.database.small(*bucket)? != *rows {
                return differs(&format!("bucket {}", bucket.name()));
            }
        }
        let is_own = (written.cluster, written.member) == (identity.cluster.0, identity.member);
        if !is_own || written.hard_state.commit != members.len() as u64 || !written.tail.is_empty() {
            return differs("the log");
        }
        if !raft_files::is_intact(&dir.join("member"), identity, members)? {
            return differs("the log or the Raft snapshot");
        }
        written.auth_enabled()
    }
}

/// Reads the history, except for the record at `skipped`.
fn summarize(content: &impl Content, skipped: Option<Position>) -> Result<HistorySummary, Error> {
    let mut extent = Extent { key_len_max: position_key(Position::default(), true).1, ..Extent::default() };
    let mut newest = 0;
    let mut hash = Sha256::new();
    content.visit_history(&mut |at, tombstone, record| {
        if Some(at) != skipped {
            let (key, len) = position_key(at, tombstone);
            hash.update(&key[..len]);
            hash.update((record.len() as u64).to_le_bytes());
            hash.update(record);
            extent.records += 1;
            extent.bytes += (len + record.len()) as u64;
            newest = at.main;
        }
        Ok(())
    })?;
    Ok(HistorySummary { extent, newest, digest: hash.finalize().into() })
}

/// Raises the mark of the scheduled compaction by `by`. Returns where a record must be added: etcd takes its revision from
/// the last record and from the finished compaction, but not from a scheduled one.
fn schedule_bump(marks: &mut Rows, newest: i64, by: u64) -> Result<Option<Position>, Error> {
    let latest = newest.max(compact_revision(marks)?).max(1);
    let Some(main) = i64::try_from(by).ok().and_then(|by| latest.checked_add(by)) else {
        let what = format!("--bump-revision {by} raises revision {latest} above the maximum");
        return Err(Error::new(ErrorKind::InvalidInput, what));
    };
    let finished: Rows = marks.iter().filter(|(key, _)| key == META_COMPACT_FINISHED).cloned().collect();
    if main == newest.max(compact_revision(&finished)?).max(1) {
        return Ok(None);
    }

    let at = Position { main, sub: 0 };
    *marks = finished;
    marks.push((Bytes::from_static(META_COMPACT_SCHEDULED), Bytes::copy_from_slice(&revision_bytes(at))));
    Ok(Some(at))
}

/// The rows of bucket `meta` after one log entry for each member.
fn log_position(members: &[Member]) -> [(Bytes, Bytes); 3] {
    let voters = members.iter().map(|member| member.id.0.to_string()).collect::<Vec<_>>().join(",");
    let number = |value: u64| Bytes::copy_from_slice(&value.to_be_bytes());
    [
        ("confState".into(), format!("{{\"voters\":[{voters}],\"auto_leave\":false}}").into()),
        ("consistent_index".into(), number(members.len() as u64)),
        ("term".into(), number(FIRST_TERM)),
    ]
}
