//! The two folders of rocksmq: their files and their lock.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::FlockOperation;
use rustix::io::Errno;

use crate::files::{
    FILE_MODE_MASK, create_folder, exists, inherit_access, list, name_aside, refuse_existing, rename, sync, with_suffix,
};
use crate::{Error, Result};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FileKind {
    Log,
    Table,
    Manifest,
}

pub(super) struct NumberedFile {
    pub(super) kind: FileKind,
    pub(super) number: u64,
    pub(super) path: PathBuf,
}

/// The folder of the second database, in which rocksmq keeps its topics and the pages for its retention.
pub(crate) fn metadata_path(path: &Path) -> PathBuf {
    with_suffix(path, "_meta_kv")
}

/// Lists the logs, tables and manifests.
pub(super) fn numbered_files(folder: &Path) -> Result<Vec<NumberedFile>> {
    let parse = |name: OsString| {
        let text = name.to_str()?;
        let (kind, number) = match text.split_once(['.', '-'])? {
            (number, "log") => (FileKind::Log, number),
            (number, "sst") => (FileKind::Table, number),
            ("MANIFEST", number) => (FileKind::Manifest, number),
            _ => return None,
        };
        Some(NumberedFile { kind, number: number.parse().ok()?, path: folder.join(text) })
    };
    Ok(list(folder)?.into_iter().filter_map(parse).collect())
}

/// Takes RocksDB's lock until the file is closed, so that Milvus neither runs nor starts.
pub(super) fn lock(folder: &Path) -> Result<File> {
    let path = folder.join("LOCK");
    let file = match File::create_new(&path) {
        Ok(file) => {
            inherit_access(&file, folder, FILE_MODE_MASK);
            Ok(file)
        }
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => File::options().write(true).open(&path),
        Err(error) => Err(error),
    };
    let file = file.map_err(|error| Error::io("open", &path, error))?;

    match rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(Errno::AGAIN | Errno::ACCESS) => {
            Err(Error::not_empty(format!("{} is in use by Milvus or by another restore", folder.display())))
        }
        Err(error) => Err(Error::io("lock", folder, error.into())),
    }
}

/// Fails if another process has the lock. It creates no file.
pub(super) fn check_unlocked(folder: &Path) -> Result<()> {
    if exists(&folder.join("LOCK"))? { lock(folder).map(drop) } else { Ok(()) }
}

/// See [`crate::Queue::move_aside`].
pub(super) fn move_aside(path: &Path, suffix: &str) -> Result<Vec<PathBuf>> {
    // The messages move last, so that an interrupted move leaves a queue that is not empty.
    let mut locked = Vec::new();
    for folder in [metadata_path(path), path.to_owned()] {
        if exists(&folder)? {
            let target = name_aside(&folder, suffix)?;
            locked.push((lock(&folder)?, folder, target));
        }
    }

    let mut moved = locked.iter().map(|(_, folder, target)| move_folder(folder, target)).collect::<Result<Vec<_>>>()?;
    moved.reverse();
    Ok(moved)
}

fn move_folder(folder: &Path, target: &Path) -> Result<PathBuf> {
    // A link leads to the volume on which the queue must stay.
    if !folder.is_symlink() && fs::rename(folder, target).is_ok() {
        sync(folder.parent().unwrap_or(target))?;
        return Ok(target.to_owned());
    }

    let target = folder.join(target.file_name().unwrap_or_default());
    let mut names = list(folder)?;
    names.retain(|name| name != "LOCK" && !folder.join(name).is_dir());
    names.sort_by_key(|name| name == "CURRENT");
    for name in &names {
        refuse_existing(&target.join(name))?;
    }

    create_folder(&target)?;
    for name in &names {
        rename(&folder.join(name), &target.join(name))?;
    }
    sync(&target)?;
    sync(folder)?;
    Ok(target)
}
