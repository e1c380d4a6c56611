//! Gives new files to the user who needs them. Root often restores for a Milvus or an etcd with a user of its own.

use std::fs::{DirBuilder, File, Permissions};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use rustix::fs::{Dir, FileType, Mode, OFlags};
use rustix::io::Errno;

/// Marks a folder such as `/tmp`, whose owner says nothing about its content.
const STICKY: u32 = 0o1000;
/// Lets every user reach a known name in a folder, but not list the folder.
const PASSABLE: u32 = 0o711;
/// Opens an entry unless it is a symbolic link, and does not wait for a pipe.
const NO_LINK: OFlags = OFlags::RDONLY.union(OFlags::NOFOLLOW).union(OFlags::NONBLOCK).union(OFlags::CLOEXEC);

/// A user and a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner {
    /// The user's ID.
    pub uid: u32,
    /// The group's ID.
    pub gid: u32,
}

impl Owner {
    /// The owner of a folder; `None` if the folder is missing, or is shared like `/tmp`.
    pub fn of(folder: &Path) -> Option<Self> {
        let folder = std::fs::metadata(folder).ok()?;
        (folder.mode() & STICKY == 0).then_some(Self { uid: folder.uid(), gid: folder.gid() })
    }

    /// Like `of`, for an open folder.
    pub(crate) fn of_open(folder: &OwnedFd) -> Option<Self> {
        let folder = rustix::fs::fstat(folder).ok()?;
        (folder.st_mode & STICKY == 0).then_some(Self { uid: folder.st_uid, gid: folder.st_gid })
    }

    /// The owner of a folder, or of the nearest one above it that exists.
    pub fn nearest(folder: &Path) -> Option<Self> {
        Self::of(std::path::absolute(folder).ok()?.ancestors().find(|above| above.exists())?)
    }

    /// Whether this process is root, and the owner is another user.
    pub fn needs_handover(&self) -> bool {
        self.uid != 0 && rustix::process::geteuid().is_root()
    }

    /// Gives an open file or folder to this owner. A process that may not do so still tries to set the group.
    ///
    /// # Errors
    /// The process is not root, or the volume has no owners.
    pub fn give(self, file: impl AsFd) -> io::Result<()> {
        fchown(&file, Some(self.uid), Some(self.gid)).inspect_err(|_| drop(fchown(&file, None, Some(self.gid))))
    }

    /// Gives a file, or a folder with its content, to this owner. Links in the folder and their targets stay as they are.
    ///
    /// # Errors
    /// As [`Owner::give`]; an entry cannot be opened; or `path` is a user's link to what that user does not own.
    pub fn give_tree(self, path: &Path) -> io::Result<()> {
        self.give_open_tree(&open_target(path)?.into())
    }

    /// Gives a folder to this owner, without its content.
    ///
    /// # Errors
    /// As [`Owner::give_tree`].
    pub fn give_folder(self, folder: &Path) -> io::Result<()> {
        self.give(open_target(folder)?)
    }

    /// Gives one file to this owner, and lets every user pass its folder.
    ///
    /// # Errors
    /// As [`Owner::give`], or one of the two is a link.
    pub fn give_file_in(self, folder: &Path, name: &str) -> io::Result<()> {
        let folder = File::from(rustix::fs::open(folder, NO_LINK | OFlags::DIRECTORY, Mode::empty())?);
        let file = rustix::fs::openat(&folder, name, NO_LINK, Mode::empty())?;
        folder.set_permissions(Permissions::from_mode(PASSABLE))?;
        self.give_open_tree(&file)
    }

    /// Whether this owner may pass all folders above a path, without the help of further groups.
    pub fn can_reach(self, path: &Path) -> bool {
        path.ancestors().skip(1).filter_map(|above| above.metadata().ok()).all(|folder| {
            let bit = match (folder.uid() == self.uid, folder.gid() == self.gid) {
                (true, _) => 0o100,
                (false, true) => 0o010,
                (false, false) => 0o001,
            };
            folder.mode() & bit != 0
        })
    }

    /// Creates a private folder for this owner, durably, unless it exists.
    ///
    /// # Errors
    /// As [`Owner::give`], or a folder cannot be created.
    pub fn create_folder(self, folder: &Path) -> io::Result<()> {
        self.create(&std::path::absolute(folder)?, 0o700)
    }

    /// Creates the missing folders above a path. Every user may pass them, since they may also lead to another's data.
    ///
    /// # Errors
    /// As [`Owner::create_folder`].
    pub fn create_parents(self, path: &Path) -> io::Result<()> {
        std::path::absolute(path)?.parent().map_or(Ok(()), |parent| self.create(parent, PASSABLE))
    }

    fn create(self, folder: &Path, mode: u32) -> io::Result<()> {
        let (Some(parent), false) = (folder.parent(), folder.exists()) else { return Ok(()) };
        self.create(parent, PASSABLE)?;

        DirBuilder::new().mode(mode).create(folder)?;
        let created = File::from(rustix::fs::open(folder, NO_LINK | OFlags::DIRECTORY, Mode::empty())?);
        // whatever the umask is
        created.set_permissions(Permissions::from_mode(mode))?;
        File::open(parent)?.sync_all()?;
        self.give(&created)
    }

    fn give_open_tree(self, file: &OwnedFd) -> io::Result<()> {
        let stat = rustix::fs::fstat(file)?;
        if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
            // a second name may be anywhere
            return if stat.st_nlink > 1 { Ok(()) } else { self.give(file) };
        }

        for entry in Dir::read_from(file)? {
            let entry = entry?;
            if [c".", c"..", c"lost+found"].contains(&entry.file_name()) {
                continue;
            }
            match rustix::fs::openat(file, entry.file_name(), NO_LINK, Mode::empty()) {
                Err(Errno::LOOP) => {}
                opened => self.give_open_tree(&opened?)?,
            }
        }
        self.give(file)
    }
}

/// Follows a link only if root has made it, or the owner of its target.
fn open_target(path: &Path) -> io::Result<File> {
    // a final slash would hide a link
    let path = path.components().as_path();
    let entry = path.symlink_metadata()?;
    let flags = if entry.is_symlink() { NO_LINK.difference(OFlags::NOFOLLOW) } else { NO_LINK };
    let target = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    if entry.uid() != 0 && entry.uid() != target.metadata()?.uid() {
        return Err(io::Error::other(format!(
            "user {} has linked this path to the files of another user",
            entry.uid()
        )));
    }
    Ok(target)
}
