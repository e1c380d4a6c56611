//! Atomic file replacement: write under a temporary name, sync, rename, sync the directory.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Write},
    os::{
        fd::AsRawFd,
        unix::fs::{DirBuilderExt, OpenOptionsExt},
    },
    path::{Path, PathBuf},
};

use rustix::fs::{AtFlags, CWD, Mode, OFlags};

/// Mode of every directory created here.
pub const DIR_MODE: u32 = 0o700;
/// Mode of every file created here.
pub const FILE_MODE: u32 = 0o600;
/// File name extension of files that are not complete yet.
pub const TEMPORARY: &str = "tmp";

/// Atomically replaces the content of `path` with `bytes`.
///
/// Durable when it returns. After a crash before that, the old content is intact.
///
/// # Errors
/// The underlying I/O error; the old content is then still in place.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = temporary_of(path);
    let mut file = create(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all().map_err(sync_failed)?;
    drop(file);
    rename(&temporary, path)
}

/// Renames a synced file; durable when it returns.
///
/// # Errors
/// The underlying I/O error. The file then has one of the two names.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_dir(parent_of(to))
}

/// Deletes a file if it exists; durable when it returns.
///
/// # Errors
/// The underlying I/O error.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Ok(()) => sync_dir(parent_of(path)),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(e),
    }
}

/// Deletes a directory with its content if it exists; durable when it returns.
///
/// # Errors
/// The underlying I/O error.
pub(crate) fn remove_dir(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Ok(()) => sync_dir(parent_of(path)),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(e),
    }
}

/// Creates a directory and its missing parents with mode 0700; durable when it returns. An existing one is unchanged.
///
/// # Errors
/// The underlying I/O error.
pub fn create_dir(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let above = parent_of(path);
    if !above.exists() {
        create_dir(above)?;
    }
    match DirBuilder::new().mode(DIR_MODE).create(path) {
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => {}
        other => other?,
    }
    sync_dir(above)
}

/// Creates an empty file for reading and writing with mode 0600, replacing an existing one. Not yet durable.
///
/// # Errors
/// The underlying I/O error.
pub fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(true).mode(FILE_MODE).open(path)
}

/// Creates an unnamed file (`O_TMPFILE`) in `dir`. It is deleted when its last handle is closed, unless [`name`] is
/// called. `None` if the file system doesn't support such files.
pub fn create_unnamed(dir: &Path) -> Option<File> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    rustix::fs::open(dir, flags, Mode::from_raw_mode(FILE_MODE)).ok().map(File::from)
}

/// Links an unnamed file at `path`; durable when it returns. `path` must be unused and on the same file system.
///
/// # Errors
/// The underlying I/O error.
pub fn name(file: &File, path: &Path) -> io::Result<()> {
    let handle = format!("/proc/self/fd/{}", file.as_raw_fd());
    rustix::fs::linkat(CWD, &handle, CWD, path, AtFlags::SYMLINK_FOLLOW)?;
    sync_dir(parent_of(path))
}

/// Syncs a directory, which makes its entries durable.
///
/// # Errors
/// The underlying I/O error.
pub fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all().map_err(sync_failed)
}

/// Names the call in the error of a sync, and keeps its kind. The system only says "Input/output error".
pub(crate) fn sync_failed(cause: io::Error) -> io::Error {
    let what = format!("sync failed: {cause}. Next: check the disk (dmesg, df) before you try again");
    io::Error::new(cause.kind(), what)
}

/// The parent directory of `path`, or `.` for a bare file name.
pub fn parent_of(path: &Path) -> &Path {
    match path.parent() {
        Some(p) if !p.as_os_str().is_empty() => p,
        _ => Path::new("."),
    }
}

fn temporary_of(path: &Path) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_os_string();
    name.push(".");
    name.push(TEMPORARY);
    path.with_file_name(name)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn replaces_content_and_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        write(&path, b"one").unwrap();
        write(&path, b"two").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"two");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, FILE_MODE);
    }

    #[test]
    fn an_unnamed_file_is_linked_or_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let Some(file) = create_unnamed(dir.path()) else { return };
        std::io::Write::write_all(&mut &file, b"content").unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        let path = dir.path().join("a");
        name(&file, &path).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"content");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, FILE_MODE);
        let other = create_unnamed(dir.path()).unwrap();
        assert_eq!(name(&other, &path).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        drop(other);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn creates_missing_directories_as_private() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("a/b");
        create_dir(&deep).unwrap();
        create_dir(&deep).unwrap();
        for made in [dir.path().join("a"), deep] {
            assert_eq!(fs::metadata(made).unwrap().permissions().mode() & 0o777, DIR_MODE);
        }
    }
}
