//! Reads documents (objects that list others) before a restore is planned: the metadata alone does not tell which
//! objects a segment with a manifest needs.

use bytes::Bytes;
use eyrie_archive::damage::is_damage;
use eyrie_archive::limits::DOCUMENT_BYTES_MAX;
use eyrie_archive::{Error, HeldFiles, Result};
use eyrie_catalog::{Entry, Index, SourcePath};
use eyrie_milvus_formats::object::Document;
use eyrie_milvus_formats::{ObjectName, ObjectRef, References, SnapshotPart};
use eyrie_paged::PagedSet;
use futures::{StreamExt, TryStreamExt};

use super::objects::ObjectTarget;
use crate::limits::DOCUMENTS_AT_ONCE;

/// Where documents are read.
pub(super) enum DocumentSource<'a> {
    /// The archive, at the revision of the index.
    Archive {
        files: &'a HeldFiles,
        /// The object index.
        index: &'a Index,
        /// Whether a damaged document counts as missing.
        is_partial: bool,
    },
    /// Milvus's own bucket.
    Bucket(&'a ObjectTarget),
}

/// Adds to `references` what each document lists. A missing document is skipped, and reported later as a missing
/// object.
pub(super) async fn read(references: &mut References, source: &DocumentSource<'_>) -> Result<()> {
    let mut tried = PagedSet::new();
    loop {
        // a document may list further documents
        let untried = references.unread().filter(|one| tried.insert(one.path.clone()));
        let unread: Vec<ObjectRef> = untried.take(DOCUMENTS_AT_ONCE).collect();
        if unread.is_empty() {
            return Ok(());
        }
        let reads = unread.into_iter().map(|one| async move {
            let bytes = source.read(&one.path).await?.map(|bytes| source.with_old_paths(&one.name, bytes));
            Ok::<_, Error>((one.name, bytes))
        });
        let reads = futures::stream::iter(reads).buffer_unordered(source.parallel());
        let read: Vec<(ObjectName, Option<Bytes>)> = reads.try_collect().await?;
        for (name, bytes) in read {
            if let Some(bytes) = bytes {
                references.read_document(&name, &bytes);
            }
        }
    }
}

impl DocumentSource<'_> {
    pub(super) fn parallel(&self) -> usize {
        match self {
            Self::Archive { files, .. } => files.parallel(),
            Self::Bucket(target) => target.bucket.parallel(),
        }
    }

    /// An object's index entry; `None` if the archive does not have it, or for Milvus's own bucket.
    pub(super) fn entry(&self, path: &str) -> Option<Entry> {
        match self {
            Self::Archive { index, .. } => index.get(path),
            Self::Bucket(_) => None,
        }
    }

    /// A file of a snapshot with the archive's paths. An earlier restore may have adapted it to its destination.
    fn with_old_paths(&self, name: &ObjectName, bytes: Bytes) -> Bytes {
        let part = match name {
            ObjectName::Document(Document::Snapshot, _) => SnapshotPart::Description,
            ObjectName::Document(Document::SnapshotSegment(format), _) => SnapshotPart::Segment { format: *format },
            _ => return bytes,
        };
        match self {
            Self::Bucket(target) if target.from != target.at => {
                let old = part.moved(&bytes, &target.at, &target.from);
                old.ok().flatten().map_or(bytes, Bytes::from)
            }
            _ => bytes,
        }
    }

    /// Reads an object completely; `None` if it does not exist.
    pub(super) async fn read(&self, path: &str) -> Result<Option<Bytes>> {
        match self {
            Self::Archive { files, index, is_partial } => match index.get(path) {
                // returned empty, so that parsing an oversized document fails
                Some(entry) if entry.len > DOCUMENT_BYTES_MAX => Ok(Some(Bytes::new())),
                Some(entry) => match files.read_object(&entry).await {
                    Err(error) if *is_partial && is_damage(&error) => Ok(None),
                    read => read.map(Some),
                },
                None => Ok(None),
            },
            Self::Bucket(target) => {
                let Ok(source) = SourcePath::new(path) else { return Ok(None) };
                match target.bucket.read(&target.name(&source)).await {
                    Ok(bytes) => Ok(Some(bytes)),
                    Err(error) if error.is_not_found() || error.is_missing_bucket() => Ok(None),
                    Err(error) => Err(error.into()),
                }
            }
        }
    }
}
