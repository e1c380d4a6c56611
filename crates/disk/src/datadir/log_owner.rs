//! A log outside `DATA/wal` belongs to one data directory, which the file `owner` beside its segments names.
//!
//! Copies of a data directory record the same log as their original, and copies of a log name the same owner. So only
//! both directions together are ownership: the log names the directory, and the directory records the log.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};

use super::{IDENTITY, at, read_identity};
use crate::{Error, ErrorKind, atomic};

const OWNER: &str = "owner";

/// Keeps other processes from using a log, until it is dropped. It also works between containers, whose paths can be equal.
#[derive(Debug)]
pub(super) struct LogLock {
    _directory: File,
}

/// Makes `data_dir` the owner of `log`, and locks the log.
///
/// # Errors
/// Another directory owns the log, or another process uses it.
pub(super) fn claim(data_dir: &Path, log: &Path) -> Result<LogLock, Error> {
    refuse_foreign(data_dir, log)?;
    let directory = File::open(log).map_err(at("open", log))?;
    // NFS cannot lock a directory
    if flock(&directory, FlockOperation::NonBlockingLockExclusive) == Err(rustix::io::Errno::WOULDBLOCK) {
        let what = format!("log directory {} is in use by another process", log.display());
        return Err(
            Error::new(ErrorKind::InUse, what).advise("if this data directory is a copy, give it a copy of the log")
        );
    }

    if !is_owner(data_dir, log) {
        let (file, owner) = (log.join(OWNER), data_dir.canonicalize().map_err(at("resolve", data_dir))?);
        match atomic::write(&file, owner.as_os_str().as_bytes()) {
            // a full disk must not keep the store closed; the next start tries again
            Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {}
            written => written.map_err(at("write", &file))?,
        }
    }
    Ok(LogLock { _directory: directory })
}

/// Refuses a log that belongs to another data directory than `data_dir`.
///
/// # Errors
/// [`ErrorKind::WrongDirectory`].
pub(super) fn refuse_foreign(data_dir: &Path, log: &Path) -> Result<(), Error> {
    let Some(owner) = find_other_owner(data_dir, log) else { return Ok(()) };
    let (data_dir, log, owner) = (data_dir.display(), log.display(), owner.display());
    let what =
        format!("the log in {log} belongs to the data directory {owner}, not to {data_dir}. Nothing was changed");
    Err(Error::new(ErrorKind::WrongDirectory, what).advise(format!(
        "if {data_dir} is a copy, pass the copy of its log with --wal-dir. If it replaces {owner}, move {owner} away first"
    )))
}

/// The data directory that owns `log`, unless that is `data_dir`.
pub(crate) fn find_other_owner(data_dir: &Path, log: &Path) -> Option<PathBuf> {
    let owner = read_owner(log).filter(|owner| !is_same_directory(owner, data_dir))?;
    let records_log = match read_identity(&owner) {
        Ok(identity) => {
            identity.and_then(|file| file.wal_dir).is_some_and(|recorded| is_same_directory(&recorded, log))
        }
        // the owner of a copied log is another user's, and the copy is not
        Err(_) => {
            let user = |path: &Path| fs::metadata(path).map(|found| found.uid()).ok();
            user(&owner.join(IDENTITY)).or_else(|| user(&owner)) == user(log)
        }
    };
    records_log.then_some(owner)
}

/// Whether `log` names `data_dir` as its owner.
pub(super) fn is_owner(data_dir: &Path, log: &Path) -> bool {
    read_owner(log).is_some_and(|owner| is_same_directory(&owner, data_dir))
}

/// Whether two paths lead to the same existing directory.
pub(super) fn is_same_directory(one: &Path, other: &Path) -> bool {
    let identify = |path: &Path| fs::metadata(path).map(|found| (found.dev(), found.ino())).ok();
    identify(one).is_some_and(|found| Some(found) == identify(other))
}

/// Earlier releases wrote no owner.
fn read_owner(log: &Path) -> Option<PathBuf> {
    fs::read(log.join(OWNER)).ok().map(|bytes| OsString::from_vec(bytes).into())
}
