//! Reads the manifests of segments with storage version 3, and checks that their rows can be converted for an import.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use eyrie_archive::damage::is_damage;
use eyrie_archive::limits::DOCUMENT_BYTES_MAX;
use eyrie_archive::{Archive, Error, ErrorKind, HeldFiles, Result};
use eyrie_catalog::Entry;
use eyrie_milvus_formats::logical::folders::{apply_manifests, find_conversion_obstacle, name_in_folder};
use eyrie_milvus_formats::logical::stored_segments::Removed;
use eyrie_milvus_formats::logical::{CollectionName, layout};
use eyrie_milvus_formats::long_texts::LongTextFile;
use eyrie_object_storage::progress::Reporter;
use eyrie_text::command_name;
use futures::{StreamExt, TryStreamExt};

use super::contents::{ArchivedLogs, Contents};
use super::copy::{Binlog, advise_on_archive, download_log};
use super::metadata::CollectionAtPoint;
use crate::limits::SEGMENTS_COUNTED_AT_ONCE;

/// Gives such segments the files that their manifests list. Returns what is left out for want of a usable manifest.
pub(super) async fn read_manifests(
    archive: &HeldFiles,
    logs: &ArchivedLogs,
    collection: &mut CollectionAtPoint,
) -> Result<Removed> {
    let mut entries = Vec::new();
    for segment in collection.archived.backup.segments() {
        let entry = segment.folder.as_ref().and_then(|folder| find_manifest(logs, &folder.manifest, collection));
        entries.extend(entry.map(|entry| (segment.segment_id, entry)));
    }

    let reads = futures::stream::iter(entries).map(|(segment, entry)| async move {
        match download_log(archive, entry).await {
            Ok(manifest) => Ok(Some((segment, manifest))),
            Err(error) if is_damage(&error) => Ok(None),
            Err(error) => Err(advise_on_archive(error)),
        }
    });
    let read: Vec<Option<(i64, Bytes)>> = reads.buffer_unordered(archive.parallel()).try_collect().await?;
    let manifests: BTreeMap<i64, Bytes> = read.into_iter().flatten().collect();
    Ok(apply_manifests(&mut collection.archived.backup, &manifests))
}

/// The refusal of rows that the archive has, but only Milvus can read.
pub(super) fn refuse_rows(name: &CollectionName, why: &str) -> Error {
    let message = format!("{name}: {why}. The archive has these rows");
    Error::new(ErrorKind::Request, message).advise(concat!(
        "start a second Milvus on `",
        command_name!("open"),
        "`, and copy the rows from it, as docs/runbooks/collection-dropped.md describes"
    ))
}

impl Contents {
    /// Whether the collection has segments of storage version 3.
    pub(super) fn has_manifests(&self) -> bool {
        self.at_point.archived.backup.segments().any(|segment| segment.folder.is_some())
    }

    /// Refuses what the conversion of such segments would fail at. Reads all their long texts, because Vortex chooses
    /// the encodings chunk by chunk.
    pub(super) async fn check_convertible(&self, archive: &Archive, reporter: &Reporter) -> Result<()> {
        let name = &self.at_point.archived.name();
        let backup = &self.at_point.archived.backup;
        if let Some(why) = find_conversion_obstacle(backup) {
            return Err(refuse_rows(name, &why));
        }

        let paths: BTreeSet<String> =
            backup.segments().flat_map(layout::long_text_files).map(|(path, _)| path).collect();
        if !paths.is_empty() {
            reporter.step(format!("{name}: checking the files of long texts"));
        }
        let entries = paths.iter().filter_map(|path| match self.binlogs.get(path)? {
            Binlog::Archived(entry) => Some(entry),
            Binlog::Replayed(_) => None,
        });
        let archive = &self.at_point.hold(archive).await;
        let checks = futures::stream::iter(entries).map(|entry| async move {
            let file = download_log(archive, entry).await.map_err(advise_on_archive)?;
            let refuse = |cause: eyrie_milvus_formats::Error| {
                refuse_rows(name, &format!("the long texts in {} cannot be read: {cause}", entry.source.as_str()))
            };
            let footer = LongTextFile::read(&file).map_err(refuse)?;
            footer.chunks().iter().try_for_each(|chunk| footer.decode_in(chunk, &file).map(drop)).map_err(refuse)
        });
        checks.buffer_unordered(SEGMENTS_COUNTED_AT_ONCE).try_collect::<()>().await
    }
}

/// After a restore, Milvus uses the numbers of manifests again. So that of another timeline is of no use.
fn find_manifest<'l>(logs: &'l ArchivedLogs, path: &str, of: &CollectionAtPoint) -> Option<&'l Entry> {
    let versions = logs.get(&name_in_folder(path))?.iter().filter(|entry| entry.len <= DOCUMENT_BYTES_MAX);
    let own = versions.filter(|entry| entry.uses.iter().any(|range| range.timeline == of.timeline));
    own.max_by_key(|entry| entry.is_used_at(of.timeline, of.revision))
}
