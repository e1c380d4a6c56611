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
pub const PASSABLE: u32 = 0o711;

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

    /// The same for an open folder.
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

    /// Gives a file, or a folder with its content, to this owner. Only a link to the folder itself is followed.
    ///
    /// # Errors
    /// As [`Owner::give`], or an entry cannot be opened.
    pub fn give_tree(self, path: &Path) -> io::Result<()> {
        let kind = if path.is_dir() { OFlags::DIRECTORY } else { OFlags::NOFOLLOW };
        self.give_open_tree(&rustix::fs::open(path, OFlags::RDONLY | OFlags::CLOEXEC | kind, Mode::empty())?)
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
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let created = File::from(rustix::fs::open(folder, flags, Mode::empty())?);
        // whatever the umask is
        created.set_permissions(Permissions::from_mode(mode))?;
        File::open(parent)?.sync_all()?;
        self.give(&created)
    }

    fn give_open_tree(self, file: &OwnedFd) -> io::Result<()> {
        if FileType::from_raw_mode(rustix::fs::fstat(file)?.st_mode) != FileType::Directory {
            return self.give(file);
        }

        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        for entry in Dir::read_from(file)? {
            let entry = entry?;
            if [c".", c"..", c"lost+found"].contains(&entry.file_name()) {
                continue;
            }
            match rustix::fs::openat(file, entry.file_name(), flags, Mode::empty()) {
                Err(Errno::LOOP) => {}
                opened => self.give_open_tree(&opened?)?,
            }
        }
        self.give(file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bucket::Bucket;

    const MILVUS: Owner = Owner { uid: 4711, gid: 4712 };

    #[test]
    fn heavy_a_tree_is_given_away_without_the_targets_of_its_links() {
        let dir = tempfile::tempdir().unwrap();
        let tree = dir.path().join("volume/data");
        MILVUS.create_folder(&tree).expect("this test needs root");
        std::fs::create_dir(tree.join("member")).unwrap();
        std::fs::write(tree.join("member/db"), "").unwrap();
        std::fs::write(dir.path().join("outside"), "").unwrap();
        std::os::unix::fs::symlink(dir.path().join("outside"), tree.join("link")).unwrap();

        MILVUS.give_tree(&tree).unwrap();
        assert_eq!(Owner::of(&tree.join("member/db")), Some(MILVUS));
        assert_ne!(Owner::of(&dir.path().join("outside")), Some(MILVUS));
        assert_eq!(dir.path().join("volume").metadata().unwrap().mode() & 0o777, PASSABLE);
    }

    #[tokio::test]
    async fn heavy_objects_belong_to_the_owner_of_their_bucket() {
        let dir = tempfile::tempdir().unwrap();
        MILVUS.give_tree(dir.path()).expect("this test needs root");
        // as a killed writer leaves it
        std::fs::create_dir(dir.path().join("a")).unwrap();

        Bucket::at(dir.path().to_str().unwrap()).unwrap().put("a/b/c", "content").await.unwrap();
        for path in ["a", "a/b", "a/b/c"] {
            assert_eq!(Owner::of(&dir.path().join(path)), Some(MILVUS), "{path}");
        }
    }
}
