//! Values that are built from files, and rebuilt when the files change.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::errors::Fatal;
use crate::{log_info, log_warn};

/// Metadata that changes when a file is replaced or rewritten; `None` for a missing file.
type Stamp = Option<(u64, u64, i64, i64, i64, i64)>;

/// A value that is built from files.
pub(super) struct Reloading<T> {
    what: &'static str,
    files: Vec<PathBuf>,
    make: Box<dyn Fn() -> Result<T, Fatal> + Send + Sync>,
    current: Mutex<(Vec<Stamp>, Arc<T>)>,
}

impl<T> std::fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reloading").field("what", &self.what).field("files", &self.files).finish_non_exhaustive()
    }
}

impl<T> Reloading<T> {
    /// Builds the first value. `files` are all files that `make` reads.
    ///
    /// # Errors
    /// Those of `make`.
    pub(super) fn new(
        what: &'static str,
        files: Vec<PathBuf>,
        make: impl Fn() -> Result<T, Fatal> + Send + Sync + 'static,
    ) -> Result<Self, Fatal> {
        // Metadata first: a change between the two steps is then detected the next time.
        let stamps = files.iter().map(|file| stamp(file)).collect();
        let value = Arc::new(make()?);
        Ok(Self { what, files, make: Box::new(make), current: Mutex::new((stamps, value)) })
    }

    /// The value for the current files. If they are invalid, logs that once per change and keeps the previous value.
    pub(super) fn current(&self) -> Arc<T> {
        let stamps: Vec<Stamp> = self.files.iter().map(|file| stamp(file)).collect();
        let mut current = self.current.lock();
        if current.0 != stamps {
            current.0 = stamps;
            match (self.make)() {
                Ok(value) => {
                    current.1 = Arc::new(value);
                    log_info!("reloaded the certificates; new connections use them", "for" = self.what);
                }
                Err(error) => log_warn!(
                    "cannot load the changed certificates; the old ones remain in use",
                    "for" = self.what,
                    "error" = error.to_string()
                ),
            }
        }
        current.1.clone()
    }
}

fn stamp(file: &Path) -> Stamp {
    let meta = std::fs::metadata(file).ok()?;
    Some((meta.ino(), meta.size(), meta.mtime(), meta.mtime_nsec(), meta.ctime(), meta.ctime_nsec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_changes_are_loaded() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        std::fs::write(&file, "one").unwrap();
        let path = file.clone();
        let make = move || match std::fs::read_to_string(&path) {
            Ok(text) if text.starts_with("bad") => Err(Fatal::Other("bad".to_owned())),
            read => read.map_err(|error| Fatal::Other(error.to_string())),
        };
        let reloading = Reloading::new("tests", vec![file.clone()], make).unwrap();
        assert_eq!(*reloading.current(), "one");
        std::fs::write(&file, "two!").unwrap();
        assert_eq!(*reloading.current(), "two!");
        std::fs::write(&file, "bad words").unwrap();
        assert_eq!(*reloading.current(), "two!");
        std::fs::remove_file(&file).unwrap();
        assert_eq!(*reloading.current(), "two!");
        // Kubernetes updates secrets by renaming.
        std::fs::write(dir.path().join("next"), "four").unwrap();
        std::fs::rename(dir.path().join("next"), &file).unwrap();
        assert_eq!(*reloading.current(), "four");
    }
}
