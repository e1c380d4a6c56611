//! Keeps rows in a temporary file, so that memory depends only on the number of keys.

use std::num::NonZeroU64;
use std::path::Path;

use eyrie_archive::Result;
use eyrie_archive::scratch::Scratch;
use eyrie_milvus_formats::undo::StoredRow;

use super::super::temporary_log::{TemporaryFile, advise_on_scratch};

/// Rows, each after its length.
#[derive(Debug)]
pub(super) struct RowStore {
    file: TemporaryFile,
    folder: Scratch,
}

impl RowStore {
    pub(super) fn create(parent: &Path) -> Result<Self> {
        let folder = Scratch::make(parent, "eyrie-undo-")?;
        Ok(Self { file: TemporaryFile::in_scratch(folder.path())?, folder })
    }

    /// A folder for other temporary files.
    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The offset of the next row.
    pub(super) fn len(&self) -> u64 {
        self.file.len()
    }

    pub(super) fn add(&self, row: &[u8]) -> Result<StoredRow> {
        let record = [&(row.len() as u32).to_le_bytes()[..], row].concat();
        Ok(StoredRow { digest: hash(row), offset: self.file.append(&record).map_err(advise_on_scratch)? })
    }

    /// The verified bytes of a row.
    pub(super) fn read(&self, stored: StoredRow) -> Result<Vec<u8>> {
        let len = u32::from_le_bytes(self.file.read(stored.offset, 4)?.try_into().unwrap_or_default());
        let row = self.file.read(stored.offset + 4, len.into())?;
        if hash(&row) != stored.digest {
            return Err(self.file.describe_failed_read(std::io::Error::other("the file has changed")));
        }
        Ok(row)
    }
}

/// A hash that is the same in every release.
pub(super) fn hash(bytes: &[u8]) -> NonZeroU64 {
    let start = blake3::hash(bytes).as_bytes().first_chunk().copied().unwrap_or_default();
    NonZeroU64::new(u64::from_le_bytes(start)).unwrap_or(NonZeroU64::MIN)
}
