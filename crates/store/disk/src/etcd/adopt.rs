//! Turns the data directory of a stopped etcd into one of Eyrie, in place. etcd's files are kept.
//!
//! ```text
//! import into adopting/ ─▶ member/ and a guard change places: member/ is in before-adoption/ ─▶ adopting/* moves up
//! ```
//! Before the second step, etcd still starts and may write, so an interrupted import starts over. After it, etcd does not
//! start, and [`finish_adoption`] does the rest. So a member never runs as both etcd and Eyrie.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::{EtcdDir, Imported, kept};
use crate::datadir::wal_dir::{ADOPTED_WAL, ETCD_WAL, find_in_data_dir, find_in_member};
use crate::datadir::{self, BEFORE_ADOPTION, DataDir, IDENTITY, Kind, TABLES, WAL};
use crate::lock::DirLock;
use crate::tables::Options;
use crate::{Error, ErrorKind, atomic};

const STAGING: &str = "adopting";
pub(super) const MEMBER: &str = "member";
/// What the new store needs beyond the reserve of its tables: some small segments of its log, and the first commits.
const ROOM_TO_RUN: u64 = 68 << 20;

/// Result of an adoption.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Adopted {
    /// What the new store contains.
    pub imported: Imported,
    /// A data directory with etcd's unchanged files.
    pub kept: PathBuf,
    /// The new store's log, if it is in etcd's `--wal-dir`.
    pub external_log: Option<PathBuf>,
}

/// A complete store beside etcd's files, which are still in their place. Dropping it removes the store.
#[derive(Debug)]
pub struct StagedAdoption {
    dir: PathBuf,
    /// etcd's `--wal-dir`: relative to `dir` if it moves with `member`, else absolute.
    etcd_log: Option<PathBuf>,
    external_log: Option<PathBuf>,
    /// `None` once etcd's files may have moved.
    imported: Option<Imported>,
    source: EtcdDir,
    _lock: DirLock,
}

impl EtcdDir {
    /// Creates a store of Eyrie for the same member in `dir` and `wal_dir`, from which this was opened.
    ///
    /// # Errors
    /// The directory is as it was.
    pub fn stage_adoption(self, dir: &Path, wal_dir: Option<&Path>, name: &str) -> Result<StagedAdoption, Error> {
        let lock = datadir::acquire(dir)?;
        let kind = DataDir::inspect(dir)?;
        if kind != Kind::Etcd {
            return Err(datadir::refusal(dir, &kind));
        }

        let wal_dir = wal_dir.map(std::path::absolute).transpose().map_err(Error::io("resolve", dir))?;
        let etcd_log = wal_dir.map(|wal_dir| find_in_member(dir, &wal_dir).unwrap_or(wal_dir));
        let external_log = etcd_log.as_ref().filter(|log| log.is_absolute()).map(|log| log.join(ADOPTED_WAL));
        etcd_log.iter().filter(|log| log.is_absolute()).try_for_each(|log| refuse_mounted_log(dir, log))?;
        discard_staging(dir, external_log.as_deref())?;
        refuse_earlier_adoption(dir, external_log.as_deref())?;

        let room_bytes = Options::default().reserve_bytes + ROOM_TO_RUN;
        let imported = self.import(&dir.join(STAGING), external_log.as_deref(), Some(name)).map_err(|error| {
            let _ = discard_staging(dir, external_log.as_deref());
            if error.kind == ErrorKind::NotImportable {
                return error;
            }
            let mib = room_bytes >> 20;
            error.advise(format!(
                "check the disk, which needs room for a copy of etcd's database and {mib} MiB, and start again"
            ))
        })?;

        let staged = StagedAdoption {
            dir: dir.to_owned(),
            etcd_log,
            external_log,
            imported: Some(imported),
            source: self,
            _lock: lock,
        };
        check_room(dir, room_bytes)?;
        if let Some(log) = &staged.external_log {
            check_room(log, ROOM_TO_RUN)?;
        }
        Ok(staged)
    }
}

impl StagedAdoption {
    /// The new store, for checks.
    ///
    /// # Errors
    /// It can't be opened.
    pub fn open(&self) -> Result<DataDir, Error> {
        DataDir::open(&self.dir.join(STAGING), None)
    }

    /// Puts the new store in the place of etcd's files.
    ///
    /// # Errors
    /// etcd's files are unchanged, in their place or in `before-adoption`.
    pub fn commit(mut self) -> Result<Adopted, Error> {
        let kept = self.dir.join(BEFORE_ADOPTION);
        atomic::create_dir(&kept).map_err(Error::io("create", &kept))?;
        kept::note_log_end(&kept, &self.source)?;
        kept::note_log_dir(&kept, self.etcd_log.as_deref())?;
        datadir::create_guard(&kept)?;

        let imported = self.imported.take().expect("only this takes it");
        datadir::swap_guard(&kept, &self.dir)?;
        move_up(&self.dir)?;
        Ok(Adopted { imported, kept, external_log: self.external_log.take() })
    }
}

impl Drop for StagedAdoption {
    fn drop(&mut self) {
        if self.imported.is_some() {
            let _ = discard_staging(&self.dir, self.external_log.as_deref());
        }
    }
}

/// Removes a staged store. The external log is removed only if that store names it: any other one has served clients.
fn discard_staging(dir: &Path, external_log: Option<&Path>) -> Result<(), Error> {
    let staging = dir.join(STAGING);
    let recorded = datadir::read_identity(&staging).ok().flatten().and_then(|identity| identity.wal_dir);
    if let Some(log) = external_log
        && recorded.as_deref() == Some(log)
    {
        atomic::remove_dir(log).map_err(Error::io("remove", log))?;
    }
    atomic::remove_dir(&staging).map_err(Error::io("remove", &staging))
}

/// A directory that is also mounted at etcd's default place moves with etcd's files. Their cleanup would delete the new log.
fn refuse_mounted_log(dir: &Path, etcd_log: &Path) -> Result<(), Error> {
    let default = dir.join(ETCD_WAL);
    let (Ok(log), Ok(other)) = (etcd_log.metadata(), default.symlink_metadata()) else { return Ok(()) };
    if (log.dev(), log.ino()) != (other.dev(), other.ino()) {
        return Ok(());
    }
    let what = format!("--wal-dir {} is also mounted at {}", etcd_log.display(), default.display());
    Err(Error::new(ErrorKind::WrongDirectory, what).advise("remove the second mount, or start without --wal-dir"))
}

fn refuse_earlier_adoption(dir: &Path, external_log: Option<&Path>) -> Result<(), Error> {
    let mut parts = vec![dir.join(BEFORE_ADOPTION).join(MEMBER), dir.join(TABLES)];
    parts.extend(external_log.map(Path::to_path_buf));
    let is_wal_etcds = external_log.and_then(|log| find_in_data_dir(dir, log)).is_some_and(|log| log.starts_with(WAL));
    if !is_wal_etcds {
        parts.push(dir.join(WAL));
    }

    let Some(other) = parts.iter().find(|path| path.exists() && !datadir::is_guard(path)) else { return Ok(()) };
    let what = format!("{} has data of etcd, and also {} of an earlier adoption", dir.display(), other.display());
    Err(Error::new(ErrorKind::WrongDirectory, what).advise(
        "keep the data that you want in the subdirectory `member`, and move the files of the earlier adoption away",
    ))
}

/// A store that would reject its first write must not take the place of one that works.
fn check_room(dir: &Path, needed_bytes: u64) -> Result<(), Error> {
    let free = crate::free_bytes(dir).unwrap_or(u64::MAX);
    let missing = needed_bytes.saturating_sub(free);
    if missing == 0 {
        return Ok(());
    }
    let what = format!("the disk of {} has too little free space for a copy of etcd's data", dir.display());
    Err(Error::new(ErrorKind::NoSpace, what).advise(format!(
        "free at least {} more, for example with `etcdctl defrag`, or enlarge the volume; etcd still starts",
        eyrie_text::byte_size(missing)
    )))
}

/// Completes an adoption that was interrupted after etcd's files were moved. Returns whether there was one.
///
/// # Errors
/// [`ErrorKind::Io`], or [`ErrorKind::InUse`].
pub fn finish_adoption(dir: &Path) -> Result<bool, Error> {
    // The kept files may have been cleaned up. Where the exchange is not atomic, the guard may be missing instead.
    let has_moved = || datadir::is_guard(&dir.join(MEMBER)) || dir.join(BEFORE_ADOPTION).join(MEMBER).is_dir();
    let is_due = || dir.join(STAGING).is_dir() && has_moved() && !dir.join(MEMBER).is_dir();
    if !is_due() {
        return Ok(false);
    }

    let _lock = datadir::acquire(dir)?;
    if is_due() {
        move_up(dir)?;
    }
    Ok(true)
}

/// Moves the new store into place. With the identity, which comes last, the directory is a store.
fn move_up(dir: &Path) -> Result<(), Error> {
    let staging = dir.join(STAGING);
    datadir::create_guard(dir)?;
    for name in [TABLES, WAL, IDENTITY] {
        let from = staging.join(name);
        if fs::exists(&from).map_err(Error::io("read", &from))? && !dir.join(name).exists() {
            atomic::rename(&from, &dir.join(name)).map_err(Error::io("move", &from))?;
        }
    }
    atomic::remove_dir(&staging).map_err(Error::io("remove", &staging))
}
