//! A binlog that was made of messages, while it waits for its copy to Milvus's bucket.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use eyrie_archive::Sha256;
use eyrie_repository::archive::archive_reader::create_temporary;
use eyrie_repository::{Error, Result};

/// A file with many binlogs. It has no name, so that a killed process leaves no rows behind.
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
}

impl TemporaryLog {
    pub(super) fn write(shared: &Arc<TemporaryFile>, bytes: &[u8]) -> Result<Self> {
        let len = bytes.len() as u64;
        let offset = shared.len.fetch_add(len, Ordering::Relaxed);
        let written = shared.file.write_all_at(bytes, offset);
        written.map_err(|cause| Error::local("write a temporary file in", &shared.folder, cause))?;
        Ok(Self { len, sha256: Sha256::of(bytes), offset, shared: shared.clone() })
    }

    /// Its verified content.
    pub(super) fn read(&self) -> Result<Vec<u8>> {
        let failed = |cause: std::io::Error| Error::local("read a temporary file in", &self.shared.folder, cause);
        let mut bytes = vec![0; self.len as usize];
        self.shared.file.read_exact_at(&mut bytes, self.offset).map_err(failed)?;
        if Sha256::of(&bytes) != self.sha256 {
            return Err(failed(std::io::Error::other("the file has changed since it was written")));
        }
        Ok(bytes)
    }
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
