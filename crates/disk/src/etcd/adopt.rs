//! Turns the data directory of a stopped etcd into one of Eyrie, in place. etcd's files are kept.
//!
//! ```text
//! import into adopting/ ─▶ member/ and a guard change places: member/ is in before-adoption/ ─▶ adopting/* moves up
//! ```
//! Before the second step, etcd still starts and may write, so an interrupted import starts over. After it, etcd does not
//! start, and [`finish_adoption`] does the rest. So a member never runs as both etcd and Eyrie.

use std::fs;
use std::path::{Path, PathBuf};

use super::{EtcdDir, Imported, kept};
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
}

/// A complete store beside etcd's files, which are still in their place. Dropping it removes the store.
#[derive(Debug)]
pub struct StagedAdoption {
    dir: PathBuf,
    /// `None` once etcd's files may have moved.
    imported: Option<Imported>,
    source: EtcdDir,
    _lock: DirLock,
}

impl EtcdDir {
    /// Creates a store of Eyrie for the same member in `dir`, from which this was opened.
    ///
    /// # Errors
    /// The directory is as it was.
    pub fn stage_adoption(self, dir: &Path, name: &str) -> Result<StagedAdoption, Error> {
        let lock = datadir::acquire(dir)?;
        let kind = DataDir::inspect(dir)?;
        if kind != Kind::Etcd {
            return Err(datadir::refusal(dir, &kind));
        }
        let kept = dir.join(BEFORE_ADOPTION);
        if let Some(other) = [kept.join(MEMBER), dir.join(TABLES), dir.join(WAL)]
            .iter()
            .find(|path| path.exists() && !datadir::is_guard(path))
        {
            let what =
                format!("{} has data of etcd, and also {} of an earlier adoption", dir.display(), other.display());
            return Err(Error::new(ErrorKind::WrongDirectory, what).advise(
                "keep the data that you want as the folder member, and move everything else out of the directory",
            ));
        }

        let staging = dir.join(STAGING);
        atomic::remove_dir(&staging).map_err(Error::io("remove", &staging))?;
        let imported = self.import(&staging, None, Some(name)).map_err(|error| {
            let _ = atomic::remove_dir(&staging);
            if error.kind == ErrorKind::NotImportable {
                return error;
            }
            error.advise("check the disk, which needs room for a copy of etcd's database and 100 MiB, and start again")
        })?;

        let staged = StagedAdoption { dir: dir.to_owned(), imported: Some(imported), source: self, _lock: lock };
        check_room(dir)?;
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
        datadir::create_guard(&kept)?;

        let imported = self.imported.take().expect("only this takes it");
        datadir::swap_guard(&kept, &self.dir)?;
        move_up(&self.dir)?;
        Ok(Adopted { imported, kept })
    }
}

impl Drop for StagedAdoption {
    fn drop(&mut self) {
        if self.imported.is_some() {
            let _ = atomic::remove_dir(&self.dir.join(STAGING));
        }
    }
}

/// A store that would reject its first write must not take the place of one that works.
fn check_room(dir: &Path) -> Result<(), Error> {
    let free = crate::free_bytes(dir).unwrap_or(u64::MAX);
    let missing = (Options::default().reserve_bytes + ROOM_TO_RUN).saturating_sub(free);
    if missing == 0 {
        return Ok(());
    }
    let what = format!("the disk of {} has too little room for a copy of etcd's data", dir.display());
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
    let is_due =
        || dir.join(STAGING).is_dir() && dir.join(BEFORE_ADOPTION).join(MEMBER).is_dir() && !dir.join(MEMBER).is_dir();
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
