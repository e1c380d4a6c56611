//! Keeps messages that are in no archive in temporary files of the row log's format.

use std::path::Path;
use std::sync::LazyLock;

use eyrie_catalog::TimelineId;
use eyrie_catalog::record::RowFile;
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl};
use eyrie_object_storage::crypto::Identities;

use super::{Part, PartReader};
use crate::Result;
use crate::scratch::Scratch;
use crate::unguarded::row_files::write;

/// Encrypts the files. It exists only in memory, so nobody can read what a killed process leaves.
static KEY: LazyLock<Identities> = LazyLock::new(Identities::generate);

/// A folder of such files. It is removed on drop.
#[derive(Debug)]
pub struct TemporaryRows {
    bucket: Bucket,

    _folder: Scratch,
}

impl TemporaryRows {
    /// Creates the folder in `scratch`.
    ///
    /// # Errors
    /// That can't be written.
    pub fn create(scratch: &Path) -> Result<Self> {
        let folder = Scratch::make(scratch, "eyrie-rescue-")?;
        let bucket = Bucket::open(&BucketConfig::new(BucketUrl::File(folder.path().to_owned())))?;
        Ok(Self { bucket, _folder: folder })
    }

    /// Writes a file.
    ///
    /// # Errors
    /// The folder can't be written.
    pub async fn write(&self, part: Part) -> Result<RowFile> {
        write(&self.bucket, &KEY.to_recipients(), TimelineId(1), part).await
    }

    /// Opens a file that it has written.
    ///
    /// # Errors
    /// The file can't be read.
    pub async fn open<'f>(&self, file: &'f RowFile) -> Result<PartReader<'f>> {
        PartReader::open(&self.bucket, &KEY, file).await
    }
}
