//! Temporary directories, which the next run removes if their process was killed.
//!
//! Decrypted data belongs in a file without a name. Where another program must find it, use [`Scratch::with_cleaner`].

use std::fs::{File, TryLockError};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use eyrie_disk::atomic;
use eyrie_object_storage::ids;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use crate::{Error, ErrorKind, Result};

/// How often a directory is created if other processes remove it at once.
const CREATE_ATTEMPTS_MAX: usize = 5;
/// The extension of files with the process ID of a child that uses the directory.
const PID: &str = "pid";
/// How the names of these directories begin, also those of earlier releases.
const PREFIXES: [&str; 7] =
    ["eyrie-drill-", "eyrie-open-", "eyrie-queue-", "eyrie-recover-", "eyrie-rescue-", "eyrie-rows-", "eyrie-undo-"];
/// Waits for the end of its input, and then does to the directory in `$1` what [`clear_leftovers`] would do.
const CLEANER: &str = r#"
trap '' HUP INT TERM
read -r _
for file in "$1"/*.pid; do
    pid=$(cat "$file") && [ "$pid" -gt 1 ] && grep -qF -- "$1" "/proc/$pid/cmdline" "/proc/$pid/environ" &&
        kill -s KILL -- "-$pid"
done
rm -rf -- "$1" || { sleep 1; rm -rf -- "$1"; }
"#;

/// A temporary directory, removed on drop.
#[derive(Debug)]
pub struct Scratch {
    path: PathBuf,
    /// Shows that it is in use, also to processes in other containers.
    _lock: File,
    cleaner: Option<Child>,
}

impl Scratch {
    /// Creates a directory in `folder` whose name begins with `prefix`, which is one of `PREFIXES`.
    ///
    /// # Errors
    /// The directory can't be created.
    pub fn make(folder: &Path, prefix: &str) -> Result<Self> {
        let make = || {
            let folder = std::path::absolute(folder)?;
            clear_leftovers(&folder);
            let name = || format!("{prefix}{}-{}", std::process::id(), ids::random_hex(4));
            let (path, lock) = create_locked(|| folder.join(name()), atomic::create_dir)?;
            Ok(Self { path, _lock: lock, cleaner: None })
        };
        make().map_err(|cause: std::io::Error| {
            Error::local("create a directory in", folder, format!("{cause}. Nothing was done"))
                .advise("choose another directory with --scratch")
        })
    }

    /// Starts a process that removes the directory as soon as this process is killed. Without `sh`, the next run does that.
    pub fn with_cleaner(mut self) -> Self {
        let mut shell = Command::new("sh");
        shell.args(["-c", CLEANER, "sh"]).arg(&self.path).process_group(0);
        self.cleaner = shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok();
        self
    }

    /// The directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Records a child that leads its own process group, so that the next run can end it.
    ///
    /// # Errors
    /// The record can't be written.
    pub fn record_child(&self, name: &str, pid: u32) -> std::io::Result<()> {
        std::fs::write(self.path.join(name).with_extension(PID), pid.to_string())
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.path);
        if let Some(cleaner) = &mut self.cleaner {
            // closes its input
            let _ = cleaner.wait();
        }
    }
}

/// Creates a directory, and locks it. Until the lock is taken, a process in another container can mistake the directory for a
/// leftover, and remove it. Another directory is then created.
fn create_locked(
    choose_path: impl Fn() -> PathBuf,
    create: impl Fn(&Path) -> std::io::Result<()>,
) -> std::io::Result<(PathBuf, File)> {
    let attempt = || {
        let path = choose_path();
        create(&path)?;
        let lock = File::open(&path)?;
        // some network file systems have no locks
        let _ = lock.lock();
        path.metadata().map(|_| (path, lock))
    };

    for _ in 1..CREATE_ATTEMPTS_MAX {
        match attempt() {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            result => return result,
        }
    }
    attempt()
}

/// Ends the children of killed processes, and removes their directories.
fn clear_leftovers(folder: &Path) {
    for entry in folder.read_dir().into_iter().flatten().flatten() {
        let name = entry.file_name();
        let path = entry.path();
        let rest = PREFIXES.iter().find_map(|prefix| name.to_str()?.strip_prefix(*prefix));
        let Some((owner, random)) = rest.and_then(|rest| rest.split_once('-')) else {
            continue;
        };
        let is_ours = owner.parse::<u32>().is_ok() && random.len() == 8 && u32::from_str_radix(random, 16).is_ok();
        // The lock lasts until the directory is gone, so that its creator cannot begin to use it meanwhile.
        let Some(_lock) = is_ours.then(|| lock_if_unused(&path, owner)).flatten() else {
            continue;
        };
        let files = path.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
        for pid in files.filter(|file| file.extension() == Some(PID.as_ref())).filter_map(|file| child(&file, &path)) {
            let _ = kill_process_group(pid, Signal::KILL).or_else(|_| kill_process(pid, Signal::KILL));
        }
        let _ = std::fs::remove_dir_all(&path);
    }
}

/// The lock decides, since a restarted container uses the same process IDs again.
fn lock_if_unused(directory: &Path, owner: &str) -> Option<File> {
    let lock = File::open(directory).ok()?;
    let may_owner_run = Path::new("/proc").join(owner).exists();
    let is_in_use = match lock.try_lock() {
        // a new directory is not locked yet
        Ok(()) => may_owner_run && directory.read_dir().is_ok_and(|mut entries| entries.next().is_none()),
        Err(TryLockError::WouldBlock) => true,
        Err(TryLockError::Error(_)) => may_owner_run,
    };
    (!is_in_use).then_some(lock)
}

/// The process in a file. IDs are reused, so its arguments or its environment must name the directory.
fn child(file: &Path, directory: &Path) -> Option<Pid> {
    let pid = std::fs::read_to_string(file).ok()?.trim().parse::<i32>().ok().filter(|pid| *pid > 1)?;
    let place = directory.as_os_str().as_encoded_bytes();
    let names_it = |part: &str| {
        std::fs::read(format!("/proc/{pid}/{part}")).is_ok_and(|text| text.windows(place.len()).any(|one| one == place))
    };
    if names_it("cmdline") || names_it("environ") { Pid::from_raw(pid) } else { None }
}

/// A temporary file can't be written or read.
pub fn temporary_fault(scratch: &Path, cause: &std::io::Error) -> Error {
    Error::new(ErrorKind::LocalFile, cause.to_string())
        .context(format!("cannot use a temporary file in {}", scratch.display()))
        .advise("free disk space in that directory, then run the same command again")
}

/// A path to an open, unlinked file.
pub fn nameless(file: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

/// Creates an unlinked temporary file in a folder, so that a crash leaves no copy of the cluster's keys and secrets behind.
/// On file systems without `O_TMPFILE`, the file has a name until it is unlinked here.
///
/// # Errors
/// The folder cannot be written.
pub fn create_temporary(scratch: &Path) -> std::io::Result<File> {
    let path = scratch.join(format!("eyrie-inside-{}-{}.db", std::process::id(), ids::random_hex(4)));
    if let Some(file) = atomic::create_unnamed(atomic::parent_of(&path)) {
        return Ok(file);
    }
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    std::fs::remove_file(path)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cleaner_ends_the_children_of_a_killed_process_and_removes_its_files() {
        let folder = tempfile::tempdir().unwrap();
        let mut scratch = Scratch::make(folder.path(), "eyrie-drill-").unwrap().with_cleaner();
        let mut store = Command::new("sleep").arg("60").env("DATA", scratch.path()).process_group(0).spawn().unwrap();
        scratch.record_child("store", store.id()).unwrap();
        while child(&scratch.path().join("store.pid"), scratch.path()).is_none() {
            assert_eq!(store.try_wait().unwrap(), None);
        }

        // like a kill, this closes the cleaner's input
        scratch.cleaner.take().unwrap().wait().unwrap();
        assert!(!store.wait().unwrap().success());
        assert!(!scratch.path().exists());
    }

    #[test]
    fn a_directory_that_another_container_removes_at_once_is_created_again() {
        let folder = tempfile::tempdir().unwrap();
        // no process of this container has that ID
        let choose_path = || folder.path().join(format!("eyrie-rows-{}-{}", u32::MAX, ids::random_hex(4)));
        let is_first = std::cell::Cell::new(true);
        let create = |path: &Path| {
            std::fs::create_dir(path)?;
            if is_first.replace(false) {
                clear_leftovers(folder.path());
                assert!(!path.exists());
            }
            Ok(())
        };

        let (path, _lock) = create_locked(choose_path, create).unwrap();
        clear_leftovers(folder.path());
        assert!(path.exists());
    }

    #[test]
    fn leftovers_of_any_command_are_removed_although_their_process_id_exists() {
        let folder = tempfile::tempdir().unwrap();
        let used = Scratch::make(folder.path(), "eyrie-open-").unwrap();
        let left = folder.path().join(format!("eyrie-rows-{}-0000abcd", std::process::id()));
        for directory in [used.path(), left.as_path()] {
            std::fs::create_dir_all(directory.join("data")).unwrap();
        }

        Scratch::make(folder.path(), "eyrie-drill-").unwrap();
        assert!(used.path().exists() && !left.exists());
    }
}
