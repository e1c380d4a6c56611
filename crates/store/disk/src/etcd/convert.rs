//! Converts a stopped etcd's data directory to another etcd release in place, like `etcdutl migrate`.
//!
//! ```text
//! 3.5   no row `storageVersion` in bucket `meta`
//! 3.6   the row contains 3.6.0
//! 3.7   the row contains 3.7.0
//! ```
//! Nothing else differs. For a downgrade, the WAL must not contain entries that the lower release doesn't support.

use std::fs::{self, File};
use std::path::Path;

use bytes::Bytes;
use eyrie_state::{Bucket, LogIndex};
use rustix::fs::{FlockOperation, flock};

use super::source::{bad_database, io, list_segments, lock_segments, missing, read_log, refuse_own_directory, running};
use super::translate;
use crate::bbolt::Database;
use crate::storage_version::{STORAGE_VERSION, SUPPORTED, StorageVersion};
use crate::{Error, ErrorKind};

/// Result of a conversion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Converted {
    /// The directory already had the target release.
    Unchanged,
    /// The directory was converted through these releases.
    Steps(Vec<StorageVersion>),
    /// The target release was recorded although a check had failed.
    Forced {
        /// The failed check.
        cause: String,
    },
}

/// Converts the etcd data directory `dir` to `target`. With `force`, failed version and WAL checks are ignored.
///
/// # Errors
/// The directory is then unchanged.
pub fn convert(dir: &Path, wal_dir: Option<&Path>, target: StorageVersion, force: bool) -> Result<Converted, Error> {
    refuse_own_directory(dir)?;
    let path = dir.join("member/snap/db");
    let segments = list_segments(&wal_dir.map_or_else(|| dir.join("member/wal"), Path::to_path_buf))?;
    let file = File::options().read(true).write(true).open(&path).map_err(|cause| match cause.kind() {
        std::io::ErrorKind::NotFound => missing(&path),
        _ => io(&path)(cause),
    })?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(rustix::io::Errno::AGAIN) => return Err(running(&path)),
        Err(cause) => return Err(io(&path)(cause.into())),
    }
    let locks = lock_segments(segments)?;
    let fault = |cause: Error| bad_database(&path, cause);
    let database = Database::open(file, None).map_err(fault)?;
    let mut rows = meta_rows(&database).map_err(fault)?;
    let row = rows.iter().position(|(key, _)| key == STORAGE_VERSION);

    let plan = || -> Result<Vec<StorageVersion>, Error> {
        let current = detect(&rows)?;
        let steps = steps(current, target)?;
        if target < current {
            let snapshots = snapshot_files(dir)?;
            let log = read_log(&locks, LogIndex(snapshots.get(1).map_or(0, |(index, _)| *index)))?;
            let after =
                log.snapshots.iter().filter(|mark| snapshots.contains(mark)).max().map_or(0, |(index, _)| *index);
            let needed = log.entries.iter().filter(|entry| entry.index > after).filter_map(translate::needs).max();
            if let Some(needed) = needed.filter(|needed| *needed > target) {
                return Err(newer_entries(needed, target));
            }
        }
        Ok(steps)
    };
    let done = match plan() {
        Ok(steps) if steps.is_empty() && row.is_some() == (target != SUPPORTED[0]) => return Ok(Converted::Unchanged),
        Ok(steps) => Converted::Steps(steps),
        Err(cause) if force && cause.kind == ErrorKind::Conversion => Converted::Forced { cause: cause.to_string() },
        Err(cause) => return Err(cause),
    };
    if let Some(row) = row {
        rows.remove(row);
    }
    if target > SUPPORTED[0] {
        rows.push((Bytes::from_static(STORAGE_VERSION), target.stored().into()));
        rows.sort();
    }
    database.replace_bucket(Bucket::Meta.name().as_bytes(), &rows).map_err(fault)?;
    Ok(done)
}

fn unknown_schema(row: &str) -> Error {
    let what = format!("cannot detect storage schema version: missing {row} information");
    Error::new(ErrorKind::StorageVersion, what).advise(
        "an etcd that was upgraded from 3.4 writes this information with its first raft snapshot: start etcd with \
         --snapshot-count=1, put a key, stop etcd, and run this command again",
    )
}

fn newer_entries(needed: StorageVersion, target: StorageVersion) -> Error {
    let what =
        format!("cannot downgrade storage, WAL contains newer entries: they need etcd {needed}. Nothing was changed");
    Error::new(ErrorKind::Conversion, what).advise(format!(
        "start that etcd, and run `etcdctl downgrade enable {target}`. When `etcdctl endpoint status -w json` shows \
         version {target}, stop etcd and run this command again"
    ))
}

fn meta_rows(database: &Database<File>) -> Result<Vec<(Bytes, Bytes)>, Error> {
    let mut rows = Vec::new();
    if let Some(mut cursor) = database.bucket(Bucket::Meta.name().as_bytes())? {
        while let Some(row) = cursor.next_pair()? {
            rows.push(row);
        }
    }
    Ok(rows)
}

/// The release that wrote the database. Like etcd, treats an invalid version as a missing one, which means 3.5. That
/// release is confirmed by two rows that it writes with its first snapshot.
fn detect(rows: &[(Bytes, Bytes)]) -> Result<StorageVersion, Error> {
    let value = |name: &[u8]| rows.iter().find(|(key, _)| key == name).map(|(_, value)| value);
    let version = value(STORAGE_VERSION).and_then(|text| std::str::from_utf8(text).ok()?.parse().ok());
    if let Some(version) = version {
        return Ok(version);
    }
    if value(b"confState").is_none() {
        return Err(unknown_schema("confstate"));
    }
    if value(b"term").is_none_or(|term| term.iter().all(|byte| *byte == 0)) {
        return Err(unknown_schema("term"));
    }
    Ok(SUPPORTED[0])
}

/// The releases after `current` up to `target`, all of which must be supported.
fn steps(current: StorageVersion, target: StorageVersion) -> Result<Vec<StorageVersion>, Error> {
    if current.major() != target.major() {
        return Err(Error::new(
            ErrorKind::Conversion,
            "cannot create migration plan: changing major storage version is not supported",
        ));
    }
    if let Some(unknown) = [current, target].into_iter().find(|version| !SUPPORTED.contains(version)) {
        return Err(Error::new(
            ErrorKind::Conversion,
            format!("cannot create migration plan: version \"{}\" is not supported", unknown.stored()),
        ));
    }
    let between = |version: &StorageVersion| (current.min(target)..=current.max(target)).contains(version);
    let mut steps: Vec<StorageVersion> =
        SUPPORTED.into_iter().filter(between).filter(|version| *version != current).collect();
    if target < current {
        steps.reverse();
    }
    Ok(steps)
}

/// Index and term of the Raft snapshots in the directory, newest first.
pub(super) fn snapshot_files(dir: &Path) -> Result<Vec<(u64, u64)>, Error> {
    let dir = dir.join("member/snap");
    let mut found = Vec::new();
    for entry in fs::read_dir(&dir).map_err(io(&dir))? {
        let name = entry.map_err(io(&dir))?.file_name();
        let numbers = name.to_str().and_then(|name| name.strip_suffix(".snap")?.split_once('-'));
        let number = |text: &str| u64::from_str_radix(text, 16).ok();
        found.extend(numbers.and_then(|(term, index)| Some((number(index)?, number(term)?))));
    }
    found.sort_by(|a, b| b.cmp(a));
    Ok(found)
}
