//! A log belongs to one data directory. Unless the log is a real `DATA/wal`, the file `owner` beside its segments names that
//! directory.
//!
//! Copies of a data directory record the same log as their original, and copies of a log name the same owner. So only
//! both directions together are ownership: the log names the directory, and the directory records the log.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};

use super::{IDENTITY, WAL, at, read_identity};
use crate::{Error, ErrorKind, atomic};

const OWNER: &str = "owner";

/// Keeps other processes from using a log, until it is dropped. It also works between containers, whose paths can be equal.
#[derive(Debug)]
pub(super) struct LogLock {
    _directory: File,
}

/// The content of the file `owner`.
struct Owner {
    /// The inode tells a directory that was moved from a copy.
    inode: u64,
    path: PathBuf,
}

/// Locks `log`, and makes `data_dir` its owner.
///
/// # Errors
/// Another process uses the log.
pub(super) fn claim(data_dir: &Path, log: &Path) -> Result<LogLock, Error> {
    let directory = File::open(log).map_err(at("open", log))?;
    // NFS cannot lock a directory
    if flock(&directory, FlockOperation::NonBlockingLockExclusive) == Err(rustix::io::Errno::WOULDBLOCK) {
        let what = format!("log directory {} is in use by another process", log.display());
        return Err(
            Error::new(ErrorKind::InUse, what).advise("if this data directory is a copy, give it a copy of the log")
        );
    }

    let file = log.join(OWNER);
    let path = data_dir.canonicalize().map_err(at("resolve", data_dir))?;
    let inode = fs::metadata(&path).map_err(at("read", &path))?.ino();
    let content = [format!("{inode} ").as_bytes(), path.as_os_str().as_bytes()].concat();
    let is_inside = log.canonicalize().is_ok_and(|log| log == path.join(WAL));
    if !is_inside && fs::read(&file).ok().as_ref() != Some(&content) {
        match atomic::write(&file, &content) {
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
    let data_dir = data_dir.display();
    let log = log.display();
    let owner = owner.display();
    let what = format!("the log in {log} belongs to the data directory {owner}, not to {data_dir}");
    Err(Error::new(ErrorKind::WrongDirectory, what).advise(format!(
        "if {data_dir} is a copy, copy the log's *.wal files to a directory of their own, and pass that with --wal-dir. If \
         it replaces {owner}, move {owner} away first"
    )))
}

/// Refuses a log that no flag names, if `data_dir` may be a copy of an owner that was moved.
///
/// # Errors
/// [`ErrorKind::WrongDirectory`].
pub(super) fn refuse_unnamed(data_dir: &Path, log: &Path) -> Result<(), Error> {
    let was_moved = |owner: &Owner| fs::metadata(data_dir).is_ok_and(|found| found.ino() == owner.inode);
    let is_inside =
        log.canonicalize().is_ok_and(|log| log.parent().is_some_and(|parent| is_same_file(parent, data_dir)));
    let other = read_owner(log).filter(|owner| !is_inside && !is_same_file(&owner.path, data_dir) && !was_moved(owner));
    let Some(owner) = other else { return Ok(()) };

    let data_dir = data_dir.display();
    let log = log.display();
    let owner = owner.path.display();
    let what = format!("the log in {log} was last used by the data directory {owner}, not by {data_dir}");
    Err(Error::new(ErrorKind::WrongDirectory, what).advise(format!(
        "if {data_dir} replaces that directory, pass --wal-dir {log}. If it is a copy, pass a copy of the log"
    )))
}

/// The data directory that owns `log`, unless that is `data_dir`.
pub(crate) fn find_other_owner(data_dir: &Path, log: &Path) -> Option<PathBuf> {
    let parent =
        log.canonicalize().ok().filter(|log| log.ends_with(WAL)).and_then(|log| Some(log.parent()?.to_owned()));
    // a file with the name of the identity can also be the program
    let parent = parent.filter(|parent| read_identity(parent).is_ok());
    let mut candidates = read_owner(log).map(|owner| owner.path).into_iter().chain(parent);
    candidates.find(|owner| !is_same_file(owner, data_dir) && records_log(owner, log))
}

/// Whether `log` names another directory than `data_dir` as its owner. That directory may no longer exist.
pub(super) fn names_other_owner(data_dir: &Path, log: &Path) -> bool {
    read_owner(log).is_some_and(|owner| !is_same_file(&owner.path, data_dir))
}

/// Whether two paths lead to the same existing file or directory.
pub(super) fn is_same_file(one: &Path, other: &Path) -> bool {
    let identify = |path: &Path| fs::metadata(path).map(|found| (found.dev(), found.ino())).ok();
    identify(one).is_some_and(|found| Some(found) == identify(other))
}

/// Whether the store in `data_dir` has `log` as its log, or segments that are hard links to those in `log`.
fn records_log(data_dir: &Path, log: &Path) -> bool {
    match read_identity(data_dir) {
        Ok(None) => false,
        Ok(Some(identity)) => {
            let recorded = identity.wal_dir.unwrap_or_else(|| data_dir.join(WAL));
            let is_linked = |entry: fs::DirEntry| {
                let file = entry.path();
                file.extension().is_some_and(|extension| extension == "wal")
                    && is_same_file(&file, &recorded.join(entry.file_name()))
            };
            is_same_file(&recorded, log) || fs::read_dir(log).into_iter().flatten().flatten().any(is_linked)
        }
        // the directory is another user's; a copy of its log is not
        Err(_) => {
            let user = |path: &Path| fs::metadata(path).map(|found| found.uid()).ok();
            user(&data_dir.join(IDENTITY)).or_else(|| user(data_dir)) == user(log)
        }
    }
}

/// Earlier releases wrote no owner.
fn read_owner(log: &Path) -> Option<Owner> {
    let content = fs::read(log.join(OWNER)).ok()?;
    let (inode, path) = content.split_at(content.iter().position(|byte| *byte == b' ')?);
    Some(Owner { inode: std::str::from_utf8(inode).ok()?.parse().ok()?, path: OsStr::from_bytes(&path[1..]).into() })
}
