//! Refuses an undo after an import. Imported rows are in no message, so their keys are not known.

use bytes::Bytes;
use eyrie_archive::PointInTime;
use eyrie_milvus::ids::{CollectionId, TaskId};
use eyrie_milvus::undo::find_import_target;
use eyrie_milvus::{Key, Roots};

use super::row_log::{RowLogReader, gap};
use crate::Result;
use crate::history::{EntryContent, History, HistoryEntry, HistoryQuery, KeySelection};
use crate::repository::Archive;

/// Searches the change log from the revision before the period on.
pub(super) async fn refuse_imports(
    archive: &Archive,
    log: &RowLogReader,
    roots: &Roots,
    id: CollectionId,
) -> Result<()> {
    let (catalog, (timeline, revision)) = (&log.reading.catalog, log.point);
    if log.mark.needs <= revision {
        return Ok(());
    }

    let mut cause = None;
    let mut inspect = |entry: HistoryEntry| match &entry.what {
        EntryContent::Key(change) if entry.at.revision > revision => {
            let target = change.value.as_ref().and_then(|value| find_import_target(roots, &change.key, value));
            if target == Some(id) {
                cause.get_or_insert(format!("an import into the collection was active at {}", entry.at.at_ms));
            }
        }
        _ => {}
    };
    for key in [Key::ImportJob(TaskId(0)), Key::OldImportTask(TaskId(0))] {
        let prefix = Bytes::from(key.print(roots).trim_end_matches('0').to_owned());
        let (since, keys) = (Some(PointInTime::Revision(revision)), Some(KeySelection::Prefix(prefix)));
        let query = HistoryQuery { since, timeline: Some(timeline), keys, ..HistoryQuery::default() };
        History::new(archive.clone(), query, catalog)?.advance(catalog, &mut inspect).await?;
    }
    cause.map_or(Ok(()), |cause| Err(gap(&cause)))
}
