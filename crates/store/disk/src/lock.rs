//! An exclusive advisory lock on a data directory, released when its process ends.

use std::{
    fs::{File, OpenOptions},
    io::{self, Read, Seek, SeekFrom, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use rustix::fs::{FlockOperation, flock};

use crate::atomic::FILE_MODE;

/// Holds the lock until dropped or until the process ends.
#[derive(Debug)]
pub struct DirLock {
    _file: File,
}

/// Why the lock was not acquired.
#[derive(Debug)]
pub enum LockFailure {
    /// Another process holds it, with its pid if readable.
    Held(Option<u32>),
    /// The underlying I/O error.
    Io(io::Error),
}

/// Acquires the lock file `path`, creating it if absent, without blocking.
///
/// # Errors
/// See [`LockFailure`].
pub fn acquire(path: &Path) -> Result<DirLock, LockFailure> {
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(FILE_MODE)
        .open(path)
        .map_err(LockFailure::Io)?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(rustix::io::Errno::WOULDBLOCK) => return Err(LockFailure::Held(holder(&mut file))),
        Err(e) => return Err(LockFailure::Io(e.into())),
    }
    // The pid is only informational: a full disk must not prevent a member from starting.
    let _ = write_pid(&mut file);
    Ok(DirLock { _file: file })
}

fn write_pid(file: &mut File) -> io::Result<()> {
    file.set_len(0)?;
    file.seek(SeekFrom::Start(0))?;
    writeln!(file, "{}", std::process::id())
}

fn holder(file: &mut File) -> Option<u32> {
    let mut text = String::new();
    file.take(32).read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_lock_fails_with_the_pid_of_the_holder() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("LOCK");
        let first = acquire(&path).unwrap();
        match acquire(&path) {
            Err(LockFailure::Held(Some(pid))) => assert_eq!(pid, std::process::id()),
            other => panic!("{other:?}"),
        }
        drop(first);
        acquire(&path).unwrap();
    }
}
