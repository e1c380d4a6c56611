//! Files and folders of the queues on Milvus's volume, with the owner that Milvus needs.

use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use eyrie_object_storage::owner::Owner;

use crate::{Error, Result};

/// The permissions that new folders and files take from their parent.
const FOLDER_MODE_MASK: u32 = 0o2777;
pub(crate) const FILE_MODE_MASK: u32 = 0o666;

pub(crate) fn exists(path: &Path) -> Result<bool> {
    path.try_exists().map_err(|error| Error::io("read", path, error))
}

/// Creates a folder and its parents. Milvus often runs as another user, so they get the owner of the folder above.
pub(crate) fn create_folder(folder: &Path) -> Result<()> {
    let Some(parent) = folder.parent() else { return Ok(()) };
    if exists(folder)? {
        return Ok(());
    }

    create_folder(parent)?;
    let opened = fs::create_dir(folder).and_then(|()| File::open(folder));
    inherit_access(&opened.map_err(|error| Error::io("create", folder, error))?, parent, FOLDER_MODE_MASK);
    sync(parent)
}

/// Creates or replaces a file, with the owner of its folder. It does not follow a link of that name.
pub(crate) fn create_file(folder: &Path, name: &str) -> Result<File> {
    let path = folder.join(name);
    let _ = fs::remove_file(&path);
    let file = File::create_new(&path).map_err(|error| Error::io("create", &path, error))?;
    inherit_access(&file, folder, FILE_MODE_MASK);
    Ok(file)
}

pub(crate) fn rename(from: &Path, to: &Path) -> Result<()> {
    fs::rename(from, to).map_err(|error| Error::io("rename", from, error))
}

pub(crate) fn sync(folder: &Path) -> Result<()> {
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(|error| Error::io("sync", folder, error))
}

pub(crate) fn refuse_existing(path: &Path) -> Result<()> {
    if exists(path)? {
        return Err(Error::not_empty(format!(
            "the old queue cannot be moved to {}, because that path already exists",
            path.display()
        )));
    }
    Ok(())
}

/// Failures are ignored: only root may give files away, and some volumes have no owners.
pub(crate) fn inherit_access(file: &File, parent: &Path, mode_mask: u32) {
    let (Some(owner), Ok(parent)) = (Owner::of(parent), fs::metadata(parent)) else { return };
    let _ = owner.give(file);
    let _ = file.set_permissions(Permissions::from_mode(parent.mode() & mode_mask));
}

pub(crate) fn list(folder: &Path) -> Result<Vec<OsString>> {
    let names: io::Result<_> =
        fs::read_dir(folder).and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
    names.map_err(|error| Error::io("list", folder, error))
}

pub(crate) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// The name that a folder gets when it is moved aside.
pub(crate) fn name_aside(folder: &Path, suffix: &str) -> Result<PathBuf> {
    if suffix.is_empty() || suffix.contains('/') {
        return Err(Error::config(format!("`{suffix}` cannot be appended to the name of a folder")));
    }

    let separator = if suffix.starts_with(['.', '-', '_']) { "" } else { "." };
    let target = with_suffix(folder, &format!("{separator}{suffix}"));
    refuse_existing(&target)?;
    Ok(target)
}

/// The folders that [`name_aside`] has named for this one, beside it or inside it; the last name comes first.
pub(crate) fn list_moved_aside(folder: &Path) -> Vec<PathBuf> {
    let mut prefix = folder.file_name().unwrap_or_default().to_owned();
    prefix.push(".before-");
    let is_moved = |name: &OsString| name.as_encoded_bytes().starts_with(prefix.as_encoded_bytes());

    let mut moved = Vec::new();
    for parent in folder.parent().into_iter().chain([folder]) {
        moved.extend(list(parent).unwrap_or_default().into_iter().filter(is_moved).map(|name| parent.join(name)));
    }
    moved.sort_by(|one, other| other.file_name().cmp(&one.file_name()));
    moved
}

/// Runs work on files without blocking other tasks.
pub(crate) async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(|error| Error::unavailable("the work on the queue's files was interrupted").because(error))?
}
