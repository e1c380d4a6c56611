//! Keeps etcd from starting on a data directory of Eyrie.
//!
//! etcd ignores files that it doesn't know, and would create an empty store beside them. A Milvus on that store would
//! delete its objects as garbage. etcd needs a directory named `member`, so a regular file of that name stops it.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use rustix::fs::{CWD, FlockOperation, RenameFlags, flock, renameat_with};
use rustix::io::Errno;

use super::{DataDir, at, wal_dir};
use crate::{Error, ErrorKind, atomic};

pub(super) const GUARD: &str = "member";
const TEXT: &str = "\
This is a data directory of Eyrie. etcd cannot read it, and would start with an empty store.
This file prevents that: do not delete it.

To serve the data:  eyrie serve --data-dir THIS_DIRECTORY
To move it to etcd: serve it, run `eyrie ctl snapshot save FILE`, and restore FILE with etcd's own etcdutl.
";

impl DataDir {
    /// Makes etcd refuse to start on this directory. If an etcd has already created a store in it, that store is
    /// renamed to `member.etcd-N`, and its new path is returned. Deletes nothing.
    ///
    /// # Errors
    /// [`ErrorKind::InUse`] if that etcd is still running, or [`ErrorKind::Io`]. Eyrie's own store is usable anyway.
    pub fn guard_against_etcd(&self) -> Result<Option<PathBuf>, Error> {
        let guard = self.path.join(GUARD);
        // A release without the guard may have put the log there, which stops etcd too.
        let has_own_log = wal_dir::find_in_member(&self.path, &self.wal_path).is_some();
        let moved = if guard.is_dir() && !has_own_log { Some(move_aside(&guard)?) } else { None };
        create(&self.path)?;
        Ok(moved)
    }
}

/// Creates the guard in the directory `path`, unless its name is taken.
pub(crate) fn create(path: &Path) -> Result<(), Error> {
    let guard = path.join(GUARD);
    let mut file = match File::options().write(true).create_new(true).mode(atomic::FILE_MODE).open(&guard) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
        other => other.map_err(at("create", &guard))?,
    };

    // Only the existence of the file matters, so it needs no temporary name.
    file.write_all(TEXT.as_bytes()).map_err(at("write", &guard))?;
    file.sync_all().map_err(atomic::sync_failed).map_err(at("write", &guard))?;
    atomic::sync_dir(path).map_err(at("sync", path))
}

/// Exchanges the guard in the directory `guarded` with etcd's folder in the directory `other`; durable when it returns.
///
/// Some file systems, such as NFS, cannot do that atomically. There, a crash may leave a directory with neither.
pub(crate) fn swap(guarded: &Path, other: &Path) -> Result<(), Error> {
    let guard = guarded.join(GUARD);
    let folder = other.join(GUARD);
    match renameat_with(CWD, &folder, CWD, &guard, RenameFlags::EXCHANGE) {
        Ok(()) => {}
        Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => {
            fs::remove_file(&guard).and_then(|()| fs::rename(&folder, &guard)).map_err(at("move", &folder))?;
            create(other)?;
        }
        Err(cause) => return Err(at("move", &folder)(cause.into())),
    }
    atomic::sync_dir(guarded).map_err(at("sync", guarded))?;
    atomic::sync_dir(other).map_err(at("sync", other))
}

/// Whether `path` is a guard, possibly one whose writing was interrupted.
pub(crate) fn is_guard(path: &Path) -> bool {
    path.ends_with(GUARD)
        && fs::metadata(path).is_ok_and(|meta| meta.is_file() && meta.len() <= TEXT.len() as u64)
        && fs::read(path).is_ok_and(|bytes| TEXT.as_bytes().starts_with(&bytes))
}

fn move_aside(store: &Path) -> Result<PathBuf, Error> {
    let database = File::open(store.join("snap/db"));
    if database.as_ref().is_ok_and(|file| flock(file, FlockOperation::NonBlockingLockShared).is_err()) {
        let what = format!("an etcd is running on {}, with a store that does not have Eyrie's data", store.display());
        return Err(
            Error::new(ErrorKind::InUse, what).advise("stop that etcd and its Milvus, then restart this member")
        );
    }

    let mut number = 1;
    let name = |number: u32| store.with_extension(format!("etcd-{number}"));
    while name(number).exists() {
        number += 1;
    }
    atomic::rename(store, &name(number)).map_err(at("move", store))?;
    Ok(name(number))
}
