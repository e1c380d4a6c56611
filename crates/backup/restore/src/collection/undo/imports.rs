//! Refuses an undo after an import or a backfill. Their rows and values are in no message, so they are not known.

use bytes::Bytes;
use eyrie_archive::{Archive, Result};
use eyrie_catalog::PointInTime;
use eyrie_milvus_client::Version;
use eyrie_milvus_formats::ids::{CollectionId, TaskId};
use eyrie_milvus_formats::undo::{find_backfill_target, find_import_target};
use eyrie_milvus_formats::{Key, Roots};

use super::prepare::Session;
use super::row_log::{RowLogReader, gap};
use crate::history::{EntryContent, History, HistoryEntry, HistoryQuery, KeySelection};

/// First version with backfills.
const BACKFILLS: Version = Version(3, 0, 0);

impl Session {
    /// Searches the change log from the revision before the period on, if that can have news.
    pub(super) async fn refuse_imports(&mut self) -> Result<()> {
        let Self { archive, log, roots, collection, .. } = &*self;
        if log.mark.needs > self.imports_checked_until {
            let classes = [Key::ImportJob(TaskId(0)), Key::OldImportTask(TaskId(0))];
            search(archive, log, roots, collection.id, &classes).await?;
            self.imports_checked_until = log.reading.catalog.current().newest_revision().unwrap_or_default();
        }
        Ok(())
    }

    /// Searches the change log from the revision before the period on.
    pub(super) async fn refuse_backfills(&self) -> Result<()> {
        if self.milvus.version() < BACKFILLS {
            return Ok(());
        }
        search(&self.archive, &self.log, &self.roots, self.collection.id, &[Key::BroadcastTask("0".into())]).await
    }
}

/// `classes` has one key of each class to read, with the ID 0.
async fn search(archive: &Archive, log: &RowLogReader, roots: &Roots, id: CollectionId, classes: &[Key]) -> Result<()> {
    let catalog = &log.reading.catalog;
    let (timeline, revision) = log.point;
    let mut cause = None;
    let mut inspect = |entry: HistoryEntry| match &entry.what {
        EntryContent::Key(change) if entry.at.revision > revision => {
            let target = change.value.as_ref().and_then(|value| find_import_target(roots, &change.key, value));
            if target == Some(id) {
                cause.get_or_insert(format!("an import into the collection was active at {}", entry.at.at_ms));
            }
            if change.value.as_ref().and_then(|value| find_backfill_target(roots, &change.key, value)) == Some(id) {
                cause.get_or_insert(format!("a backfill changed rows of the collection at {}", entry.at.at_ms));
            }
        }
        _ => {}
    };
    for key in classes {
        let prefix = Bytes::from(key.print(roots).trim_end_matches('0').to_owned());
        let since = Some(PointInTime::Revision(revision));
        let keys = Some(KeySelection::Prefix(prefix));
        let query = HistoryQuery { since, timeline: Some(timeline), keys, ..HistoryQuery::default() };
        History::new(archive.clone(), query, catalog)?.advance(catalog, &mut inspect).await?;
    }
    cause.map_or(Ok(()), |cause| Err(gap(&cause)))
}
