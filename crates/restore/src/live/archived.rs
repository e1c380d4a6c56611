//! What an archive knows of Milvus's files.

use eyrie_archive::{Catalog, Entry, Index};
use eyrie_milvus::damage::{DamagedFile, Fault, has_header};
use eyrie_milvus::object::is_written_again;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Identities;
use eyrie_repository::archive::cut_files::SuspectFiles;
use eyrie_repository::archive::index::read_index;
use eyrie_repository::archive::relocation::CurrentIndex;
use eyrie_repository::config::Config;
use eyrie_repository::{Archive, ErrorKind, Result};

/// The catalog and the object index of an archive.
#[derive(Debug)]
pub(crate) struct ArchivedFiles {
    /// Reads objects wherever they are intact.
    pub(crate) places: CurrentIndex,
    pub(crate) bucket: Bucket,
    pub(crate) catalog: Catalog,
    pub(crate) suspects: SuspectFiles,
    index: Index,
}

impl ArchivedFiles {
    /// Reads them; `None` if there has never been an archive at the address.
    pub(crate) async fn read(config: &Config) -> Result<Option<Self>> {
        let archive = Archive::open(config, &Identities::default())?;
        let catalog = match archive.read_catalog().await {
            Err(error) if error.kind == ErrorKind::NoArchive => return Ok(None),
            reading => reading?.catalog,
        };
        let index = read_index(&archive.bucket, &catalog).await?;
        let suspects = SuspectFiles::of(&catalog);
        Ok(Some(Self { places: CurrentIndex::new(&archive), bucket: archive.bucket, suspects, catalog, index }))
    }

    /// The archived contents of a name, oldest first.
    pub(crate) fn versions(&self, path: &str) -> Vec<Entry> {
        self.index.get(path).map(|newest| self.index.versions(&newest.source).collect()).unwrap_or_default()
    }

    /// The content that the archive's newest revision references.
    pub(crate) fn in_use(&self, path: &str) -> Option<Entry> {
        let timeline = self.catalog.current().id;
        self.index.get(path).filter(|entry| entry.uses.iter().any(|one| one.timeline == timeline && one.to.is_none()))
    }

    /// The size of a file whose name has only one content.
    pub(crate) fn size(&self, path: &str) -> Option<u64> {
        if is_written_again(path) || self.suspects.may_be_cut(path) {
            return None;
        }
        self.in_use(path).filter(|entry| entry.version().is_none()).map(|entry| entry.len)
    }

    /// The contents of a damaged file's name that may be the right one.
    pub(crate) fn candidates(&self, file: &DamagedFile) -> Vec<Entry> {
        // The stated size decides only if a content has it.
        let versions = self.versions(&file.path);
        let confirmed_size = file.object.size.filter(|size| versions.iter().any(|entry| entry.len == *size));
        let fits = |entry: &Entry| match (confirmed_size, file.fault) {
            _ if self.suspects.is_outdated(entry, file.object.size) => false,
            (Some(size), _) => entry.len == size,
            // the backup may have copied the file when it was short already
            (None, Fault::WrongSize) => Some(entry.len) > file.found_bytes,
            (None, Fault::OtherContent) => Some(entry.len) >= file.found_bytes,
            (None, Fault::Missing) => entry.len > 0 || !has_header(&file.object.name),
        };
        versions.into_iter().filter(fits).collect()
    }

    /// Whether one of them is not known to be damaged.
    pub(crate) fn has(&self, file: &DamagedFile) -> bool {
        let is_intact = |entry: &Entry| {
            !self.catalog.is_damaged(&entry.stored.path) && self.suspects.is_trusted(entry, file.object.size)
        };
        self.candidates(file).iter().any(is_intact)
    }
}
