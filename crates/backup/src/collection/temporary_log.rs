//! A binlog that was made of messages, while it waits for its copy to Milvus's bucket.

use std::path::PathBuf;
use std::sync::Arc;

use eyrie_archive::Sha256;

use crate::scratch::Scratch;
use crate::{Error, Result};

/// A binlog in a temporary file.
#[derive(Debug, Clone)]
pub(super) struct TemporaryLog {
    pub(super) len: u64,
    pub(super) sha256: Sha256,
    path: PathBuf,
    /// Removed with its last log.
    _folder: Arc<Scratch>,
}

impl TemporaryLog {
    pub(super) fn write(folder: &Arc<Scratch>, name: &str, bytes: &[u8]) -> Result<Self> {
        let path = folder.path().join(name.replace('/', "-"));
        std::fs::write(&path, bytes).map_err(|cause| Error::local("write", &path, cause))?;
        Ok(Self { len: bytes.len() as u64, sha256: Sha256::of(bytes), path, _folder: folder.clone() })
    }

    /// Its verified content.
    pub(super) fn read(&self) -> Result<Vec<u8>> {
        let bytes = std::fs::read(&self.path).map_err(|cause| Error::local("read", &self.path, cause))?;
        if Sha256::of(&bytes) != self.sha256 {
            return Err(Error::local("read", &self.path, "the file has changed since it was written"));
        }
        Ok(bytes)
    }
}
