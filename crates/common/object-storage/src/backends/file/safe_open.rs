//! Opens files below a root, component by component, without following links.

use std::collections::hash_map::RandomState;
use std::fs::File;
use std::hash::BuildHasher;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{self, AtFlags, FileType, Mode, OFlags, RenameFlags};
use rustix::io::Errno;

use super::{spelling, stat_of};
use crate::ErrorKind;
use crate::backends::http::plain_cause;
use crate::key::{Key, TEMPORARY_PREFIX};
use crate::object_store::Stat;
use crate::owner::Owner;
use crate::store_error::StoreError;

/// Error for names of links, folders and devices.
const NOT_AN_OBJECT: &str = "this is a symbolic link, a folder or a device, not a regular file; nothing was changed";
/// Backups are readable by their owner only.
const FILE_MODE: Mode = Mode::from_raw_mode(0o600);
const FOLDER_MODE: Mode = Mode::from_raw_mode(0o700);
/// The bits that let other users read a file, and read and pass a folder.
const FILE_READERS: Mode = Mode::from_raw_mode(0o044);
const FOLDER_READERS: Mode = Mode::from_raw_mode(0o055);

/// The open parent folder of an object, with the object's file name.
pub(super) struct ParentDir {
    folder: OwnedFd,
    name: String,
    /// What other users may do with new files and folders.
    readers: Mode,
}

/// A temporary file that is being written. It is removed on drop.
pub(super) struct Temporary {
    parent_dir: ParentDir,
    pub(super) file: File,
    name: String,
    /// Whether the file still has its temporary name.
    is_there: bool,
}

impl ParentDir {
    /// Opens the parent folder of an existing object.
    pub(super) fn find(root: &Path, key: &Key) -> Result<Self, StoreError> {
        let (folders, name) = split(key);
        let mut folder = open_root(root)?;
        for part in folders {
            folder = open_folder(&folder, part)?;
        }
        Ok(Self { folder, name: name.to_owned(), readers: Mode::empty() })
    }

    /// Opens the parent folder of an object to be written. Missing folders are created durably.
    pub(super) fn make(root: &Path, key: &Key, inherits_readers: bool) -> Result<Self, StoreError> {
        let nearest = root.ancestors().filter(|_| inherits_readers).find_map(|above| fs::stat(above).ok());
        let readers = nearest.map_or(Mode::empty(), |stat| Mode::from_raw_mode(stat.st_mode) & FOLDER_READERS);
        let (folders, name) = split(key);
        let mut folder = match open_root(root) {
            Ok(root) => root,
            Err(fault) if fault.kind == ErrorKind::NotFound => make_root(root, FOLDER_MODE | readers)?,
            Err(fault) => return Err(fault),
        };
        for part in folders {
            let below = match open_folder(&folder, part) {
                Ok(below) => {
                    spelling::must_be_exact(&folder, part)?;
                    below
                }
                Err(fault) if fault.kind == ErrorKind::NotFound => make_folder(&folder, part, FOLDER_MODE | readers)?,
                Err(fault) => return Err(fault),
            };
            // also an existing one, which a killed or concurrent writer may have created
            inherit_owner(&below, &folder);
            folder = below;
        }
        Ok(Self { folder, name: name.to_owned(), readers })
    }

    /// Opens the object for reading.
    pub(super) fn open(&self) -> Result<(File, Stat), StoreError> {
        // NONBLOCK: opening a FIFO must not block.
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = match fs::openat(&self.folder, self.name.as_str(), flags, Mode::empty()) {
            Ok(file) => file,
            Err(Errno::LOOP) => return Err(StoreError::config(NOT_AN_OBJECT)),
            Err(errno) => return Err(errno_fault(errno)),
        };
        let stat = stat_of(&fs::fstat(&file).map_err(errno_fault)?);
        let stat = stat.ok_or_else(|| StoreError::config(NOT_AN_OBJECT))?;
        Ok((File::from(file), stat))
    }

    /// Returns the object's metadata.
    pub(super) fn stat(&self) -> Result<Stat, StoreError> {
        let stat = fs::statat(&self.folder, self.name.as_str(), AtFlags::SYMLINK_NOFOLLOW).map_err(errno_fault)?;
        match FileType::from_raw_mode(stat.st_mode) {
            // Folders are not objects, as in all other stores.
            FileType::Directory => {
                Err(StoreError::permanent(ErrorKind::NotFound, "this name is a folder, not an object"))
            }
            _ => stat_of(&stat).ok_or_else(|| StoreError::config(NOT_AN_OBJECT)),
        }
    }

    /// Whether the name exists. If so, it is durable when this returns.
    pub(super) fn is_taken(&self) -> Result<bool, StoreError> {
        match fs::statat(&self.folder, self.name.as_str(), AtFlags::SYMLINK_NOFOLLOW) {
            Ok(_) => sync(&self.folder).map(|()| true),
            Err(Errno::NOENT) => Ok(false),
            Err(errno) => Err(errno_fault(errno)),
        }
    }

    /// Creates a temporary file in the same folder.
    pub(super) fn temporary(self) -> Result<Temporary, StoreError> {
        let chance = RandomState::new().hash_one(&self.name);
        let name = format!("{TEMPORARY_PREFIX}{}-{chance:016x}", std::process::id());
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let mode = FILE_MODE | (self.readers & FILE_READERS);
        let file = fs::openat(&self.folder, name.as_str(), flags, mode).map_err(write_fault)?;
        inherit_owner(&file, &self.folder);
        Ok(Temporary { parent_dir: self, file: File::from(file), name, is_there: true })
    }

    /// Removes the object and its parent folders that become empty.
    pub(super) fn remove(&self, root: &Path, key: &Key) -> Result<(), StoreError> {
        match self.stat() {
            Err(fault) if fault.kind == ErrorKind::NotFound => return Ok(()),
            Err(fault) => return Err(fault),
            // On a case-insensitive file system this is another object: the requested one does not exist.
            Ok(_) if spelling::other(&self.folder, &self.name)?.is_some() => return Ok(()),
            Ok(_) => {}
        }
        match fs::unlinkat(&self.folder, self.name.as_str(), AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => sync(&self.folder)?,
            Err(Errno::PERM) => return Err(write_fault(Errno::PERM)),
            Err(errno) => return Err(errno_fault(errno)),
        }
        remove_empty_folders(root, key);
        Ok(())
    }
}

impl Temporary {
    /// Renames the file to the object's name, replacing an existing object, and makes this durable.
    pub(super) fn replace(mut self) -> Result<(), StoreError> {
        sync(&self.file)?;
        let ParentDir { folder, name, .. } = &self.parent_dir;
        // Most names are free. An existing one must match exactly, even on a case-insensitive file system.
        if fs::renameat_with(folder, self.name.as_str(), folder, name.as_str(), RenameFlags::NOREPLACE).is_err() {
            spelling::must_be_exact(folder, name)?;
            fs::renameat(folder, self.name.as_str(), folder, name.as_str()).map_err(write_fault)?;
        }
        self.is_there = false;
        sync(folder)
    }

    /// Renames the file to the object's name durably. Returns `false` if the name exists.
    pub(super) fn take_free_name(mut self) -> Result<bool, StoreError> {
        sync(&self.file)?;
        let ParentDir { folder, name, .. } = &self.parent_dir;
        let named = match fs::renameat_with(folder, self.name.as_str(), folder, name.as_str(), RenameFlags::NOREPLACE) {
            Ok(()) => {
                self.is_there = false;
                Ok(())
            }
            // Some network file systems don't support this flag but support hard links.
            Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => {
                match fs::linkat(folder, self.name.as_str(), folder, name.as_str(), AtFlags::empty()) {
                    Err(Errno::PERM | Errno::NOSYS | Errno::OPNOTSUPP) => {
                        let cause = "two writers could overwrite each other, because this file system supports neither \
                            hard links nor a rename without replacing; use another file system, or the bucket behind \
                            this mount";
                        return Err(StoreError::config(cause));
                    }
                    linked => linked,
                }
            }
            Err(errno) => Err(errno),
        };
        match named {
            Ok(()) => sync(folder).map(|()| true),
            Err(Errno::EXIST) => sync(folder).map(|()| false),
            Err(errno) => Err(write_fault(errno)),
        }
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if self.is_there {
            // If this fails, listings omit the file, and one removes it a day later.
            let _ = fs::unlinkat(&self.parent_dir.folder, self.name.as_str(), AtFlags::empty());
        }
    }
}

/// Opens the root, which may be a symbolic link.
pub(super) fn open_root(root: &Path) -> Result<OwnedFd, StoreError> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    fs::open(root, flags, Mode::empty()).map_err(|errno| match errno {
        Errno::NOENT => StoreError::permanent(ErrorKind::NotFound, "the folder does not exist"),
        Errno::NOTDIR => StoreError::config("this is not a folder"),
        errno => errno_fault(errno),
    })
}

/// Opens a subfolder unless it is a link.
pub(super) fn open_folder(folder: &impl AsFd, part: &str) -> Result<OwnedFd, StoreError> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match fs::openat(folder, part, flags, Mode::empty()) {
        Ok(below) => Ok(below),
        Err(Errno::NOTDIR | Errno::LOOP) => match fs::statat(folder, part, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) if FileType::from_raw_mode(stat.st_mode) == FileType::Symlink => {
                let cause = format!("`{part}` in the path is a symbolic link; links are not followed");
                Err(StoreError::config(cause))
            }
            Ok(_) => {
                Err(StoreError::permanent(ErrorKind::NotFound, format!("`{part}` in the path is a file, not a folder")))
            }
            Err(errno) => Err(errno_fault(errno)),
        },
        Err(errno) => Err(errno_fault(errno)),
    }
}

/// What root writes into a user's folder belongs to that user. Failures are ignored: some volumes have no owners.
fn inherit_owner(entry: &OwnedFd, folder: &OwnedFd) {
    if let Some(owner) = Owner::of_open(folder).filter(Owner::needs_handover)
        && Owner::of_open(entry).is_some_and(|present| present.uid == 0)
    {
        let _ = owner.give(entry);
    }
}

fn split(key: &Key) -> (impl Iterator<Item = &str>, &str) {
    let (folders, name) = key.as_str().rsplit_once('/').unwrap_or(("", key.as_str()));
    (folders.split('/').filter(|part| !part.is_empty()), name)
}

/// Creates a subfolder durably and opens it.
fn make_folder(folder: &OwnedFd, part: &str, mode: Mode) -> Result<OwnedFd, StoreError> {
    match fs::mkdirat(folder, part, mode) {
        Ok(()) => {}
        // Another thread created it, or a file has this name.
        Err(Errno::EXIST) => {
            let stat = fs::statat(folder, part, AtFlags::SYMLINK_NOFOLLOW).map_err(write_fault)?;
            if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
                let cause = format!("`{part}` in the path is a file, not a folder");
                return Err(StoreError::config(cause));
            }
            spelling::must_be_exact(folder, part)?;
        }
        Err(errno) => return Err(write_fault(errno)),
    }
    sync(folder)?;
    open_folder(folder, part).map_err(|fault| match fault.kind {
        ErrorKind::NotFound => StoreError::transient("the folder was deleted during the operation"),
        _ => fault,
    })
}

/// Creates the root and its missing ancestors durably.
fn make_root(root: &Path, mode: Mode) -> Result<OwnedFd, StoreError> {
    use std::os::unix::fs::DirBuilderExt;
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(mode.as_raw_mode())
        .create(root)
        .map_err(|error| super::io_fault(&error))?;
    for above in root.ancestors().skip(1).take_while(|above| !above.as_os_str().is_empty()) {
        // Ancestors that can't be opened existed before.
        let Ok(above) = open_root(above) else { break };
        sync(&above)?;
    }
    open_root(root)
}

/// Removes empty parent folders. If this includes a folder that another writer has just created, that writer recreates
/// it.
fn remove_empty_folders(root: &Path, key: &Key) {
    let mut path = key.as_str();
    while let Some((folder, _)) = path.rsplit_once('/') {
        let Ok(folder_key) = Key::raw(folder) else { return };
        let Ok(parent_dir) = ParentDir::find(root, &folder_key) else { return };
        if fs::unlinkat(&parent_dir.folder, parent_dir.name.as_str(), AtFlags::REMOVEDIR).is_err() {
            return;
        }
        path = folder;
    }
}

/// Syncs a file or folder. A failure is final for this write: the next attempt writes a new file.
fn sync(of: &impl AsFd) -> Result<(), StoreError> {
    match fs::fsync(of) {
        Ok(()) => Ok(()),
        Err(errno @ (Errno::NOSPC | Errno::DQUOT)) => Err(errno_fault(errno)),
        Err(errno) => Err(StoreError::permanent(ErrorKind::Unavailable, format!("fsync failed: {errno}"))),
    }
}

fn write_fault(errno: Errno) -> StoreError {
    match errno {
        Errno::NOENT => StoreError::transient("the folder was deleted during the operation"),
        Errno::ISDIR | Errno::NOTEMPTY | Errno::EXIST => StoreError::config("a folder has this name"),
        Errno::PERM => {
            StoreError::permanent(ErrorKind::Locked, "the file or its folder is write-protected (immutable or sticky)")
        }
        errno => errno_fault(errno),
    }
}

/// Classifies an error of the operating system.
pub(super) fn errno_fault(errno: Errno) -> StoreError {
    let kind = match errno {
        Errno::NOENT => ErrorKind::NotFound,
        Errno::ACCESS | Errno::PERM => ErrorKind::Denied,
        Errno::NOSPC | Errno::DQUOT => ErrorKind::Full,
        Errno::NAMETOOLONG | Errno::LOOP | Errno::NOTDIR | Errno::ISDIR | Errno::ROFS => ErrorKind::Config,
        Errno::INTR | Errno::AGAIN | Errno::MFILE | Errno::NFILE | Errno::STALE | Errno::TIMEDOUT => {
            return StoreError::transient(plain_cause(&errno));
        }
        _ => ErrorKind::Unavailable,
    };
    StoreError::permanent(kind, plain_cause(&errno))
}
