//! Temporary files for rows and logs that need not fit in memory.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use eyrie_archive::scratch::create_temporary;
use eyrie_archive::{Error, Result};
use eyrie_catalog::Sha256;

/// A file that only grows. It has no name, so that a killed process leaves no rows behind; they are not encrypted in it.
#[derive(Debug)]
pub(super) struct TemporaryFile {
    file: File,
    len: AtomicU64,
    folder: PathBuf,
}

/// A binlog in a temporary file.
#[derive(Debug, Clone)]
pub(super) struct TemporaryLog {
    pub(super) len: u64,
    pub(super) sha256: Sha256,
    offset: u64,
    shared: Arc<TemporaryFile>,
}

impl TemporaryFile {
    pub(super) fn create(folder: &Path) -> Result<Arc<Self>> {
        let created = eyrie_disk::atomic::create_dir(folder).and_then(|()| create_temporary(folder));
        let file = created.map_err(|cause| Error::local("create a temporary file in", folder, cause))?;
        Ok(Arc::new(Self { file, len: AtomicU64::new(0), folder: folder.to_owned() }))
    }

    /// A temporary file in the folder of `--scratch`, which exists.
    pub(super) fn in_scratch(folder: &Path) -> Result<Self> {
        let file = create_temporary(folder).map_err(|cause| advise_on_scratch(describe_failed_write(folder, cause)))?;
        Ok(Self { file, len: AtomicU64::new(0), folder: folder.to_owned() })
    }

    pub(super) fn len(&self) -> u64 {
        self.len.load(Ordering::Relaxed)
    }

    /// Returns the offset of the bytes.
    pub(super) fn append(&self, bytes: &[u8]) -> Result<u64> {
        let offset = self.len.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        self.file.write_all_at(bytes, offset).map_err(|cause| describe_failed_write(&self.folder, cause))?;
        Ok(offset)
    }

    pub(super) fn read(&self, offset: u64, len: u64) -> Result<Vec<u8>> {
        let mut bytes = vec![0; len as usize];
        self.file.read_exact_at(&mut bytes, offset).map_err(|cause| self.describe_failed_read(cause))?;
        Ok(bytes)
    }

    pub(super) fn describe_failed_read(&self, cause: io::Error) -> Error {
        Error::local("read a temporary file in", &self.folder, cause)
    }
}

impl TemporaryLog {
    pub(super) fn write(shared: &Arc<TemporaryFile>, bytes: &[u8]) -> Result<Self> {
        let offset = shared.append(bytes)?;
        Ok(Self { len: bytes.len() as u64, sha256: Sha256::of(bytes), offset, shared: shared.clone() })
    }

    /// The binlog's verified content.
    pub(super) fn read(&self) -> Result<Vec<u8>> {
        let bytes = self.shared.read(self.offset, self.len)?;
        if Sha256::of(&bytes) != self.sha256 {
            return Err(self
                .shared
                .describe_failed_read(io::Error::other("the file has changed since it was written")));
        }
        Ok(bytes)
    }
}

pub(super) fn advise_on_scratch(error: Error) -> Error {
    error.advise("free disk space in that directory, or choose another directory with --scratch")
}

fn describe_failed_write(folder: &Path, cause: io::Error) -> Error {
    Error::local("write a temporary file in", folder, cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_are_read_back_from_a_file_without_a_name() {
        let folder = tempfile::tempdir().unwrap();
        let file = TemporaryFile::create(folder.path()).unwrap();
        let logs = ["first", "the second"].map(|text| (text, TemporaryLog::write(&file, text.as_bytes()).unwrap()));

        assert_eq!(folder.path().read_dir().unwrap().count(), 0);
        for (text, log) in logs {
            assert_eq!(log.read().unwrap(), text.as_bytes());
        }
    }
}
