//! Refuses an undo after an import. Imported rows are in no message, so their keys are not known.

use bytes::Bytes;
use eyrie_archive::PointInTime;
use eyrie_milvus::ids::{CollectionId, TaskId};
use eyrie_milvus::undo::find_import_target;
use eyrie_milvus::{Key, Roots};

use super::prepare::Session;
use super::row_log::{RowLogReader, gap};
use crate::Result;
use crate::history::{EntryContent, History, HistoryEntry, HistoryQuery, KeySelection};
use crate::repository::Archive;

impl Session {
    /// Searches the change log from the revision before the period on, if that can have news.
    pub(super) async fn refuse_imports(&mut self) -> Result<()> {
        let Self { archive, log, roots, collection, .. } = &*self;
        if log.mark.needs > self.imports_checked_until {
            search(archive, log, roots, collection.id).await?;
            self.imports_checked_until = log.reading.catalog.current().newest_revision().unwrap_or_default();
        }
        Ok(())
    }
}

async fn search(archive: &Archive, log: &RowLogReader, roots: &Roots, id: CollectionId) -> Result<()> {
    let catalog = &log.reading.catalog;
    let (timeline, revision) = log.point;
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
        let since = Some(PointInTime::Revision(revision));
        let keys = Some(KeySelection::Prefix(prefix));
        let query = HistoryQuery { since, timeline: Some(timeline), keys, ..HistoryQuery::default() };
        History::new(archive.clone(), query, catalog)?.advance(catalog, &mut inspect).await?;
    }
    cause.map_or(Ok(()), |cause| Err(gap(&cause)))
}
