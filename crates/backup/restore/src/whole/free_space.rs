//! Decides whether the objects of a restore fit into a folder.

use std::path::{Path, PathBuf};

use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_text::byte_size;

/// The magic numbers of ext4, XFS and tmpfs. Other file systems may compress, or grow on demand.
const EXACT_FILE_SYSTEMS: [i128; 3] = [0xEF53, 0x5846_5342, 0x0102_1994];

/// The free space of a folder's file system.
#[derive(Debug)]
pub struct FreeSpace {
    folder: PathBuf,
    /// What any user may write.
    available_bytes: u64,
    /// What not even root can exceed, if that is known.
    limit_bytes: Option<u64>,
}

impl FreeSpace {
    /// The free space, if it is known to be less than `bytes`. The folder need not exist.
    pub fn find_shortage(folder: &Path, bytes: u64) -> Option<Self> {
        let folder = std::path::absolute(folder).ok()?;
        let existing = folder.ancestors().find(|path| path.exists())?;
        let disk = rustix::fs::statvfs(existing).ok().filter(|disk| disk.f_blocks > 0)?;
        let is_exact =
            rustix::fs::statfs(existing).is_ok_and(|kind| EXACT_FILE_SYSTEMS.contains(&i128::from(kind.f_type)));

        let available_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
        let limit_bytes = is_exact.then_some(disk.f_bfree.saturating_mul(disk.f_frsize));
        (available_bytes < bytes).then_some(Self { folder, available_bytes, limit_bytes })
    }

    /// Refuses new objects that cannot fit. Returns a warning for those that may not.
    ///
    /// # Errors
    /// The objects cannot fit.
    pub fn check(&self, bytes: u64) -> Result<Option<String>> {
        let needed = byte_size(bytes);
        let free = byte_size(self.available_bytes);
        let what =
            format!("the missing objects need at least {needed}, and {} has only {free} free", self.folder.display());
        let next = "free some space or enlarge that volume, and run this command again";

        if self.limit_bytes.is_some_and(|limit| bytes > limit) {
            return Err(Error::new(ErrorKind::Request, what).advise(next));
        }
        Ok((bytes > self.available_bytes).then(|| format!("{what}. If the volume fills up, {next}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_objects_that_certainly_do_not_fit_are_refused() {
        let exact = FreeSpace { folder: "/data".into(), available_bytes: 10, limit_bytes: Some(12) };
        assert_eq!(exact.check(10).unwrap(), None);
        assert!(exact.check(12).unwrap().is_some());
        assert!(exact.check(13).unwrap_err().what().contains("/data"));

        let compressing = FreeSpace { limit_bytes: None, ..exact };
        assert!(compressing.check(1000).unwrap().is_some());
    }
}
