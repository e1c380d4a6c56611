//! Keeps rows in a temporary file, so that memory depends only on the number of keys.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::num::NonZeroU64;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use eyrie_milvus::undo::StoredRow;
use eyrie_repository::scratch::Scratch;
use eyrie_repository::{Error, Result};

const BUFFER_LEN: usize = 1 << 20;

/// Rows, each after its length.
#[derive(Debug)]
pub(super) struct RowStore {
    file: BufWriter<File>,
    len: u64,
    folder: Scratch,
}

impl RowStore {
    pub(super) fn create(parent: &Path) -> Result<Self> {
        let folder = Scratch::make(parent, "eyrie-undo-")?;
        let file = create_unnamed(folder.path())?;
        Ok(Self { file: BufWriter::with_capacity(BUFFER_LEN, file), len: 0, folder })
    }

    /// A folder for other temporary files.
    pub(super) fn folder(&self) -> PathBuf {
        self.folder.path().to_owned()
    }

    /// The offset of the next row.
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    pub(super) fn add(&mut self, row: &[u8]) -> Result<StoredRow> {
        let stored = StoredRow { digest: hash(row), offset: self.len };
        let written = self.file.write_all(&(row.len() as u32).to_le_bytes()).and_then(|()| self.file.write_all(row));
        written.map_err(|cause| lack_room(self.folder.path(), cause))?;
        self.len += 4 + row.len() as u64;
        Ok(stored)
    }

    /// The verified bytes of a row.
    pub(super) fn read(&mut self, stored: StoredRow) -> Result<Vec<u8>> {
        self.file.flush().map_err(|cause| lack_room(self.folder.path(), cause))?;
        let read = || {
            let file = self.file.get_ref();
            let mut len = [0; 4];
            file.read_exact_at(&mut len, stored.offset)?;
            let mut row = vec![0; u32::from_le_bytes(len) as usize];
            file.read_exact_at(&mut row, stored.offset + 4)?;
            if hash(&row) == stored.digest { Ok(row) } else { Err(std::io::Error::other("the file has changed")) }
        };
        read().map_err(|cause| Error::local("read a temporary file in", self.folder.path(), cause))
    }
}

/// A hash that is the same in every release.
pub(super) fn hash(bytes: &[u8]) -> NonZeroU64 {
    let start = blake3::hash(bytes).as_bytes().first_chunk().copied().unwrap_or_default();
    NonZeroU64::new(u64::from_le_bytes(start)).unwrap_or(NonZeroU64::MIN)
}

/// A file that only this process can read, and that is gone when it ends. Rows are not encrypted in it.
pub(crate) fn create_unnamed(folder: &Path) -> Result<File> {
    let path = folder.join(eyrie_object_storage::ids::random_hex(8));
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path);
    file.and_then(|file| std::fs::remove_file(&path).map(|()| file)).map_err(|cause| lack_room(folder, cause))
}

pub(crate) fn lack_room(folder: &Path, cause: std::io::Error) -> Error {
    Error::local("write a temporary file in", folder, cause)
        .advise("make room for the rows there, or choose another directory with --scratch")
}
