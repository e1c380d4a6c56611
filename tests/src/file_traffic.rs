//! Counts the files of a folder that other processes read and write, by their times of access.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::{File, FileTimes};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Result;

use crate::files::paths_below;

/// A folder whose files are marked as unread.
pub struct FileTraffic {
    folder: PathBuf,
    marked: BTreeSet<PathBuf>,
}

/// Some files.
#[derive(Debug, Default, Clone, Copy)]
pub struct Amount {
    /// Their number.
    pub files: u64,
    /// Their whole sizes, also of those of which only a part was read.
    pub bytes: u64,
}

impl FileTraffic {
    /// Begins to count. Nothing counts as read on a file system that is mounted with `noatime`.
    pub fn begin(folder: &Path) -> Result<Self> {
        let marked = if folder.exists() { paths_below(folder)? } else { Vec::new() };
        for file in marked.iter().filter_map(|path| File::open(path).ok()) {
            file.set_times(FileTimes::new().set_accessed(SystemTime::UNIX_EPOCH))?;
        }
        Ok(Self { folder: folder.to_owned(), marked: marked.into_iter().collect() })
    }

    /// The files of these subfolders that were read since, and the new ones. Deleted files are not counted.
    pub fn read_and_written(&self, subfolders: &[&str]) -> Result<(Amount, Amount)> {
        let mut read = Amount::default();
        let mut written = Amount::default();
        for folder in subfolders.iter().map(|name| self.folder.join(name)).filter(|folder| folder.exists()) {
            for path in paths_below(&folder)? {
                let Ok(file) = path.metadata() else { continue };
                if !self.marked.contains(&path) {
                    written.add(file.len());
                } else if file.accessed()? != SystemTime::UNIX_EPOCH {
                    read.add(file.len());
                }
            }
        }
        Ok((read, written))
    }
}

impl Amount {
    fn add(&mut self, len: u64) {
        self.files += 1;
        self.bytes += len;
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} files of {} kB", self.files, self.bytes / 1000)
    }
}
