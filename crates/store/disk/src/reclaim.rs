//! Frees the space of deleted files in small steps.
//!
//! A file system that passes freed blocks to the disk (`discard`) holds up every sync meanwhile: tens of milliseconds for one
//! segment of the log.

use std::{fs::File, io, os::unix::fs::MetadataExt, path::Path, thread, time::Duration};

const STEP_BYTES: u64 = 1 << 20;
const PAUSE: Duration = Duration::from_millis(2);
/// With less free space, it is needed at once.
const FREE_BYTES_MIN: u64 = 2 << 30;

/// Keeps the space of a file allocated beyond its deletion. Dropping it frees all at once.
pub(crate) struct HeldFile(File);

impl HeldFile {
    /// Call this before the deletion. `None` if the file can't be opened; it then goes the usual way.
    pub(crate) fn open(path: &Path) -> Option<Self> {
        File::options().write(true).open(path).ok().map(Self)
    }

    fn shrink(&self, free_bytes_min: u64) -> io::Result<()> {
        let metadata = self.0.metadata()?;
        // Another name, such as a hard link in a copy of the directory, must keep the content.
        let mut len = if metadata.nlink() == 0 { metadata.len() } else { 0 };
        while len > STEP_BYTES {
            let disk = rustix::fs::fstatvfs(&self.0)?;
            if disk.f_bavail.saturating_mul(disk.f_frsize) < free_bytes_min {
                break;
            }
            len -= STEP_BYTES;
            self.0.set_len(len)?;
            thread::sleep(PAUSE);
        }
        Ok(())
    }
}

/// Frees the files on another thread. Their deletion must be durable, and this process must have finished reading them.
pub(crate) fn in_background(files: Vec<HeldFile>) {
    if files.is_empty() {
        return;
    }
    // After any error, closing a file frees the rest.
    let free = move || files.into_iter().for_each(|file| drop(file.shrink(FREE_BYTES_MIN)));
    let _ = thread::Builder::new().name("reclaim".into()).spawn(free);
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_a_file_without_any_name_is_shortened() {
        let dir = tempfile::tempdir().unwrap();
        let [file, hard, soft] = ["file", "hard", "soft"].map(|name| dir.path().join(name));
        File::create(&file).unwrap().set_len(3 * STEP_BYTES).unwrap();
        fs::hard_link(&file, &hard).unwrap();
        std::os::unix::fs::symlink(&file, &soft).unwrap();
        let held = HeldFile::open(&soft).unwrap();
        for (name, steps_left) in [(soft, 3), (file, 3), (hard, 1)] {
            fs::remove_file(&name).unwrap();
            held.shrink(0).unwrap();
            assert_eq!(held.0.metadata().unwrap().len(), steps_left * STEP_BYTES, "{name:?}");
        }
    }
}
