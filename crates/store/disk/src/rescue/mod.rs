//! Recovers what is left in damaged data directories of etcd or Eyrie, and creates a new one from it.
//!
//! ```text
//! read/      files ─▶ what is intact in each log and each database          (the only part that opens the originals)
//! merge      directories of one store ─▶ one log of committed entries
//! plan       a database, or the empty store ─▶ replay ─▶ the newest state
//! verdict    what may be claimed about it
//! write      result ─▶ a data directory of a new single-member cluster
//! ```
//! The originals are opened read-only, and nothing is created in them. Their content is held in memory.

mod database;
mod last_writes;
mod limits;
mod log;
mod merge;
mod plan;
mod read;
mod replay;
mod report;
mod verdict;

use std::path::{Path, PathBuf};

use bytes::Bytes;
use eyrie_state::{Bucket, MemTables, Position, Records, Tables};

pub use self::report::{DirectoryReport, Outcome, RescueReport, StoreFormat};
use crate::datadir::{DataDir, DataDirFormat};
use crate::snapshot::{Content, RestoreTarget, Visitor, restore_content};
use crate::{Error, ErrorKind};

/// What to read, and which of it to use.
#[derive(Debug, Clone, Default)]
pub struct RescueRequest {
    /// Data directories of members of one cluster.
    pub dirs: Vec<PathBuf>,
    /// The log of the only directory, if it is elsewhere.
    pub wal_dir: Option<PathBuf>,
    /// Use nothing that was written after a lost write.
    pub exact_only: bool,
    /// Also apply entries at the end of the log that are not known to be committed.
    pub uncommitted: bool,
}

/// The recovered store, in memory.
#[derive(Debug)]
pub struct Rescue {
    /// What was recovered, and what may be missing.
    pub report: RescueReport,
    tables: MemTables,
}

impl Rescue {
    /// Checks that `target`, if there is one, is unused and outside the originals, reads these, and recovers their data.
    /// Writes nothing.
    ///
    /// # Errors
    /// [`ErrorKind::InUse`] if a store runs on a directory; [`ErrorKind::NotRescuable`] if the directories belong to
    /// different stores, or contain no key.
    pub fn plan(request: &RescueRequest, target: Option<&Path>) -> Result<Self, Error> {
        if let Some(target) = target {
            check_target(request, target)?;
        }

        let mut directories = Vec::new();
        for dir in &request.dirs {
            directories.push(read::read_directory(dir, request.wal_dir.as_deref())?);
        }

        let (report, tables) = plan::recover(directories, request)?;
        Ok(Self { report, tables })
    }

    /// Creates the new data directory, and reads it back. The revision is raised as the report says, whatever
    /// `target` asks for.
    ///
    /// # Errors
    /// The new directory is then absent or marked unfinished.
    pub fn write(&self, target: RestoreTarget<'_>, format: DataDirFormat) -> Result<(), Error> {
        let bump_revision = self.report.revision.abs_diff(self.report.recovered_revision);
        let target = RestoreTarget { bump_revision, ..target };
        match format {
            DataDirFormat::Eyrie => restore_content(self, target).map(drop),
            DataDirFormat::Etcd => crate::etcd::restore(self, target).map(drop),
        }
    }

    /// The keys that exist in the recovered store, in order, with their values.
    pub fn live_keys(&self) -> Vec<(Bytes, Bytes)> {
        let live = database::live_keys(&database::history_of(&self.tables));
        live.into_iter().map(|(key, pair)| (key, pair.value)).collect()
    }
}

impl Content for Rescue {
    fn visit_history(&self, visit: &mut Visitor<'_>) -> Result<(), Error> {
        let mut result = Ok(());
        self.tables.records().scan(Position::default(), database::END, &mut |at, tombstone, record| {
            result = visit(at, tombstone, record);
            result.is_ok()
        })?;
        result
    }

    fn rows(&self, bucket: Bucket) -> Result<Vec<(Bytes, Bytes)>, Error> {
        // Alarms name members of the old cluster, and would keep the new one from writing.
        Ok(if bucket == Bucket::Alarm { Vec::new() } else { database::rows_of(&self.tables, bucket) })
    }
}

fn check_target(request: &RescueRequest, target: &Path) -> Result<(), Error> {
    let refuse = |what: String| Error::new(ErrorKind::NotRescuable, what).advise("pass a new directory with --to");

    let absolute = std::path::absolute(target).map_err(Error::io("resolve", target))?;
    let existing = absolute.ancestors().find_map(|dir| dir.canonicalize().ok()).unwrap_or_default();
    for original in request.dirs.iter().chain(&request.wal_dir) {
        if original.canonicalize().is_ok_and(|original| existing.starts_with(original)) {
            return Err(refuse(format!(
                "{} is inside {}, which must not change",
                target.display(),
                original.display()
            )));
        }
    }

    DataDir::may_restore(target, None).map_err(|error| refuse(error.what))
}
