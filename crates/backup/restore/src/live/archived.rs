//! What an archive knows of Milvus's files.

use eyrie_archive::config::Config;
use eyrie_archive::cut_files::SuspectFiles;
use eyrie_archive::relocation::CurrentIndex;
use eyrie_archive::{Archive, ErrorKind, HeldFiles, Result};
use eyrie_catalog::{Catalog, Entry, Index, Revision, TimelineId};
use eyrie_milvus_formats::damage::{DamagedFile, Fault, has_header};
use eyrie_milvus_formats::object::is_written_again;
use eyrie_object_storage::crypto::Identities;
use tokio::sync::OnceCell;

/// The catalog and the object index of an archive.
#[derive(Debug)]
pub(crate) struct ArchivedFiles {
    /// A view. A heal that copies holds [`ArchivedFiles::list_points`].
    pub(crate) archive: Archive,
    places: OnceCell<CurrentIndex>,
    pub(crate) catalog: Catalog,
    pub(crate) suspects: SuspectFiles,
    index: Index,
}

impl ArchivedFiles {
    /// Reads them; `None` if there has never been an archive at the address.
    pub(crate) async fn read(config: &Config, identities: &Identities) -> Result<Option<Self>> {
        let archive = Archive::open(config, identities)?.for_view();
        let catalog = match archive.read_catalog().await {
            Err(error) if error.kind == ErrorKind::NoArchive => return Ok(None),
            reading => reading?.catalog,
        };
        let index = archive.read_index(&catalog).await?;
        let suspects = SuspectFiles::of(&catalog);
        Ok(Some(Self { archive, places: OnceCell::new(), suspects, catalog, index }))
    }

    /// Holds the newest point. A check that reads no object does not call this, and so writes nothing.
    pub(crate) async fn hold(&self) -> HeldFiles {
        let timeline = self.catalog.current();
        self.archive.hold((timeline.id, timeline.newest_revision().unwrap_or_default())).await
    }

    /// Reads objects wherever they are intact.
    pub(crate) async fn places(&self) -> &CurrentIndex {
        self.places.get_or_init(|| async { CurrentIndex::new(&self.hold().await) }).await
    }

    /// The fewest points whose holds keep these objects.
    pub(crate) fn list_points(&self, entries: &[&Entry]) -> Vec<(TimelineId, Revision)> {
        let newest = |id| self.catalog.timeline(id).and_then(|line| line.mirrored_to.min(line.newest_revision()));
        let uses = entries.iter().filter_map(|entry| entry.uses.iter().max_by_key(|one| (one.timeline, one.from)));
        let mut ranges: Vec<_> =
            uses.filter_map(|one| Some((one.timeline, one.to.or(newest(one.timeline))?, one.from))).collect();

        ranges.sort();
        ranges.dedup_by(|(timeline, to, from), held| *timeline == held.0 && (*from).min(*to) <= held.1);
        ranges.into_iter().map(|(timeline, to, _)| (timeline, to)).collect()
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
