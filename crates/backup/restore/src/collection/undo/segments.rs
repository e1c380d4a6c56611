//! Finds the rows that the keys had before the period in the binlogs of a revision.
//!
//! A segment is left out if its shard, or the range in its statistics, has none of the keys. Of the others, the keys are
//! read first, and the remaining fields only of the logs that have a wanted row.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use eyrie_archive::{HeldFiles, Result};
use eyrie_milvus_formats::ids::{FieldId, PartitionId};
use eyrie_milvus_formats::logical::meta::SegmentBackup;
use eyrie_milvus_formats::logical::{Grouping, layout};
use eyrie_milvus_formats::salvage::schema::ROW_ID_FIELD;
use eyrie_milvus_formats::undo::{Change, read_key_range};
use eyrie_milvus_formats::wal::Shard;
use eyrie_milvus_formats::{LogKind, ObjectName, ObjectRoot, References};
use eyrie_object_storage::progress::Reporter;
use eyrie_text::{Advice, advice, command};
use futures::{StreamExt, TryStreamExt};

use super::super::contents::{ArchivedLogs, Contents, archived_logs, find_log};
use super::super::copy::download_log;
use super::super::log_files::{LogFile, assemble, count_rows_at_once, invalid};
use super::super::metadata::{CollectionAtPoint, Instance};
use super::super::point::Reader;
use super::super::segment_reader::{Batch, SegmentReader, list_batches};
use super::super::temporary_log::TemporaryFile;
use super::ledger::{KeyIndex, Ledger};
use crate::limits::SEGMENTS_COUNTED_AT_ONCE;

/// Searches the binlogs of one collection for the keys of a ledger.
struct Search<'a> {
    reader: SegmentReader<'a>,
    scratch: &'a Path,
    contents: &'a Contents,
    ledger: &'a mut Ledger,
}

/// Adds the earlier rows and deletes to the ledger. Returns the number of segments that were read.
pub(super) async fn read_earlier_rows(
    reader: &mut Reader<'_>,
    (instance, shards): (&Instance<'_>, &[Shard]),
    mut collection: CollectionAtPoint,
    ledger: &mut Ledger,
    reporter: &Reporter,
) -> Result<u64> {
    let fields = collection.archived.backup.schema.clone().unwrap_or_default().list_stored_fields();
    if fields.iter().any(|field| field.is_dynamic && ledger.layout.field_ids().all(|id| id != field.field_id)) {
        return Err(
            invalid("the dynamic field of the collection has since been disabled").advise(offer_restore_beside())
        );
    }

    let index = reader.read_index().await?;
    let logs = archived_logs(&index, &[collection.archived.backup.collection_id].into());
    let archive = &collection.hold(reader.archive).await;
    let needless = list_needless(archive, (instance, shards), (&collection, &logs), ledger).await;
    let backup = &mut collection.archived.backup;
    let lists = backup.partition_backups.iter_mut().map(|partition| &mut partition.segment_backups);
    for segments in lists.chain([&mut backup.l0_segments]) {
        segments.retain(|segment| !needless.contains(&segment.segment_id));
    }

    let scratch = &ledger.rows.folder().to_owned();
    let key_field = ledger.layout.key_field().field_id;
    let mut count = 0;
    for contents in &reader.find_binlogs_in(&index, &logs, vec![collection]).await? {
        let backup = &contents.at_point.archived.backup;
        let reader =
            SegmentReader { scratch: Some(scratch.as_path()), ..SegmentReader::new(archive, backup, key_field) };
        let mut search = Search { reader, scratch, contents, ledger };
        for segment in backup.segments() {
            search.read_deletes(segment).await.map_err(|error| error.context(describe(segment)))?;
        }
        for segment in backup.segments().filter(|segment| !segment.is_l0) {
            count += 1;
            reporter.step(format!("reading the earlier rows in segment {}", segment.segment_id));
            search.read_rows(segment).await.map_err(|error| error.context(describe(segment)))?;
        }
    }
    Ok(count)
}

/// The IDs of the segments that cannot have any of the keys. Statistics that cannot be read exclude nothing.
async fn list_needless(
    archive: &HeldFiles,
    (instance, shards): (&Instance<'_>, &[Shard]),
    (collection, logs): (&CollectionAtPoint, &ArchivedLogs),
    ledger: &Ledger,
) -> Vec<i64> {
    let mut statistics: BTreeMap<i64, Vec<ObjectName>> = BTreeMap::new();
    for object in References::of(instance.layout.roots.clone(), ObjectRoot::bucket(""), instance.keys.iter()).iter() {
        if let ObjectName::Log(LogKind::Stats, path, field, _) = object.name
            && field.0 == ledger.layout.key_field().field_id
        {
            statistics.entry(path.segment.0).or_default().push(object.name);
        }
    }

    let statistics = &statistics;
    let checks = collection.archived.backup.segments().map(|segment| async move {
        let shard = (0..).zip(shards).find(|(_, shard)| shard.channel == segment.v_channel).map(|(number, _)| number);
        if shard.is_some_and(|shard| !ledger.shards.contains(&shard)) {
            return Some(segment.segment_id);
        }
        for name in statistics.get(&segment.segment_id)? {
            let log = download_log(archive, find_log(logs, name, collection)?).await.ok()?;
            if ledger.has_key_in(&read_key_range(&log)?, shard) {
                return None;
            }
        }
        Some(segment.segment_id)
    });
    let checked = futures::stream::iter(checks).buffer_unordered(SEGMENTS_COUNTED_AT_ONCE);
    checked.filter_map(std::future::ready).collect().await
}

impl Search<'_> {
    async fn read_deletes(&mut self, segment: &SegmentBackup) -> Result<()> {
        let Self { reader, contents, ledger, .. } = self;
        let partition = PartitionId(segment.partition_id);
        for path in layout::delta_logs(segment, Grouping::Groups) {
            let log = contents.find_binlog(&path)?;
            let read = reader.read_deletes(&log, |key, time| {
                // the row log has the later ones
                if let Some(index) = ledger.find(&key)
                    && time < *ledger.rules.period.start()
                {
                    ledger.histories[index].add(Change { time, partition, row: None });
                }
            });
            read.await?;
        }
        Ok(())
    }

    async fn read_rows(&mut self, segment: &SegmentBackup) -> Result<()> {
        if segment.storage_version > layout::COLUMN_GROUPS && segment.folder.is_none() {
            return Err(invalid(format!("its storage version {} is not supported", segment.storage_version)));
        }
        // Such a group usually has the output of a function that was added later, which Milvus computes again.
        let unaligned = segment.list_unaligned_groups();
        let find_group = |field: i64| segment.folder.as_ref()?.group_of(field);
        if self.ledger.layout.field_ids().filter_map(find_group).any(|group| unaligned.contains(&group)) {
            return Err(
                invalid("the files of the segment's fields end at different rows").advise(offer_restore_beside())
            );
        }

        let aligned = segment.binlogs.iter().filter(|group| !unaligned.contains(&group.field_id));
        let counts: BTreeSet<usize> = aligned.map(|group| group.binlogs.len()).filter(|count| *count > 0).collect();
        if counts.len() > 1 {
            return Err(invalid("the segment's fields have different numbers of binlogs"));
        }

        let contents = self.contents;
        for batch in list_batches(segment, |path| contents.find_binlog(path))? {
            self.read_batch(batch).await?;
        }
        Ok(())
    }

    async fn read_batch(&mut self, mut batch: Batch<'_>) -> Result<()> {
        let partition = PartitionId(batch.segment.partition_id);
        let keys = self.reader.read_keys(&mut batch).await?;
        let count = keys.len() as u64;
        let ledger = &*self.ledger;
        let found: Vec<(u64, KeyIndex)> =
            (0..).zip(keys).filter_map(|(at, key)| Some((at, ledger.find(&key)?))).collect();
        if found.is_empty() {
            return Ok(());
        }

        let times = self.reader.read_times(&mut batch, count as usize).await?;
        let time_at = |position: u64| times[position as usize];
        // the row log or another segment may have had the row
        let Ledger { histories, rules, .. } = &*self.ledger;
        let is_wanted =
            |(position, index): &(u64, KeyIndex)| histories[*index].may_need(rules, time_at(*position), partition);
        let wanted: Vec<_> = found.into_iter().filter(is_wanted).collect();
        if wanted.is_empty() {
            return Ok(());
        }

        let Batch { segment, mut unread, mut logs } = batch;
        if segment.storage_version < layout::COLUMN_GROUPS {
            unread.remove(&ROW_ID_FIELD);
        }
        let fetches = futures::stream::iter(&unread).map(|(group, log)| self.reader.fetch(segment, *group, log));
        logs.extend(fetches.buffered(SEGMENTS_COUNTED_AT_ONCE).try_collect::<Vec<_>>().await?);
        let positions: Vec<u64> = wanted.iter().map(|(position, _)| *position).collect();
        self.fetch_long_texts(segment, &mut logs, &positions).await?;
        for window in wanted.chunks(count_rows_at_once(&logs, count)) {
            let positions: Vec<u64> = window.iter().map(|(position, _)| *position).collect();
            for ((position, index), row) in window.iter().zip(assemble(&self.ledger.layout, &logs, count, &positions)?)
            {
                let row = Some(self.ledger.store(&row, time_at(*position))?);
                self.ledger.histories[*index].add(Change { time: time_at(*position), partition, row });
            }
        }
        Ok(())
    }

    /// Gives the logs the long texts of the rows at these ascending positions.
    async fn fetch_long_texts(&self, segment: &SegmentBackup, logs: &mut [LogFile], positions: &[u64]) -> Result<()> {
        let Some(folder) = &segment.folder else { return Ok(()) };
        for field in self.ledger.layout.text_field_ids() {
            let Some(log) = logs.iter_mut().find(|log| log.has(field)) else { continue };
            let store = TemporaryFile::create(self.scratch)?;
            for (name, rows) in log.list_long_texts(field, positions)? {
                let unlisted = || invalid(format!("a row has its text in {name}, which the manifest does not list"));
                let listed = folder.find_long_texts(field, &name).ok_or_else(unlisted)?;
                let binlog = self.contents.find_binlog(&layout::long_text_file(segment, FieldId(field), listed))?;
                let file = binlog.read(self.reader.archive).await?;
                log.add_long_texts((name.as_str(), &file[..]), &rows, &store)?;
            }
        }
        Ok(())
    }
}

fn describe(segment: &SegmentBackup) -> String {
    format!("cannot read segment {}", segment.segment_id)
}

/// What works where an undo cannot read the earlier rows.
fn offer_restore_beside() -> Advice {
    advice!(
        "restore the earlier rows into a separate collection: `{}`",
        command!("restore --collection NAME --at TIME --as OTHER_NAME")
    )
}
