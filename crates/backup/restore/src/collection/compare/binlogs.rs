//! Reads the keys, times and deletes of a collection's segments, and the values of their newest rows.

use std::cell::RefCell;
use std::collections::BTreeMap;

use eyrie_archive::{Error, HeldFiles, Result};
use eyrie_milvus_formats::comparison::{ArchivedWrites, ComparedFields, Coverage, SampledRow};
use eyrie_milvus_formats::ids::{HybridTs, PartitionId};
use eyrie_milvus_formats::logical::meta::{CollectionBackup, SegmentBackup};
use eyrie_milvus_formats::logical::stored_segments::log_names;
use eyrie_milvus_formats::logical::{Grouping, layout};
use eyrie_milvus_formats::salvage::PrimaryKey;
use eyrie_milvus_formats::salvage::schema::TIME_FIELD;

use super::obstacle;
use super::turn::{Budget, CountCost, Extent};
use crate::collection::contents::{ArchivedLogs, find_log};
use crate::collection::copy::Binlog;
use crate::collection::log_files::assemble;
use crate::collection::metadata::CollectionAtPoint;
use crate::collection::segment_reader::{Batch, Fault, SegmentReader, list_batches};
use crate::limits::COMPARED_ROWS;

/// The archived binlogs of one collection.
pub(super) struct BinlogReader<'a> {
    archive: &'a HeldFiles,
    backup: &'a CollectionBackup,
    fields: &'a ComparedFields,
    /// The newest comes last.
    batches: Vec<Batch<'a>>,
    delete_logs: Vec<(&'a SegmentBackup, Binlog)>,
}

impl<'a> BinlogReader<'a> {
    /// Finds the logs in the index, and reads none.
    pub(super) fn new(
        archive: &'a HeldFiles,
        collection: &'a CollectionAtPoint,
        logs: &'a ArchivedLogs,
        fields: &'a ComparedFields,
    ) -> Result<Self> {
        let backup = &collection.archived.backup;
        let mut segments: Vec<_> = backup.segments().collect();
        segments.sort_by_cached_key(|segment| {
            let logs = segment.binlogs.iter().flat_map(|field| &field.binlogs);
            (logs.map(|log| log.timestamp_to).max(), segment.segment_id)
        });

        let mut reader = Self { archive, backup, fields, batches: Vec::new(), delete_logs: Vec::new() };
        for segment in segments {
            let names: BTreeMap<_, _> = log_names(segment).into_iter().map(|(name, path)| (path, name)).collect();
            let find = |path: &str| {
                let entry = names.get(path).and_then(|name| find_log(logs, name, collection));
                let log = entry.cloned().map(Binlog::Archived);
                log.ok_or_else(|| obstacle(format!("a binlog of segment {} is not archived", segment.segment_id)))
            };
            for path in layout::delta_logs(segment, Grouping::Groups) {
                reader.delete_logs.push((segment, find(&path)?));
            }
            reader.batches.extend(list_batches(segment, find)?);
        }
        Ok(reader)
    }

    pub(super) fn estimate_cost(&self, message_bytes: u64) -> CountCost {
        let key_bytes: u64 = self.batches.iter().map(|batch| self.estimate_key_bytes(batch)).sum();
        let delete_bytes: u64 = self.delete_logs.iter().map(|(_, log)| log.content().0).sum();
        let writes =
            self.backup.rows().unsigned_abs() + self.backup.segments().map(SegmentBackup::count_deletes).sum::<u64>();
        CountCost { message_bytes, binlog_bytes: key_bytes + delete_bytes, writes }
    }

    /// Returns the writes, and a sample of the newest rows.
    pub(super) async fn read(
        mut self,
        extent: Extent,
        budget: &mut Budget,
    ) -> Result<(ArchivedWrites, Vec<SampledRow>)> {
        let mut writes = ArchivedWrites::default();
        match extent {
            Extent::Everything => {}
            Extent::NewestBinlogs => self.keep_newest_batch(*budget),
            Extent::NewestMessages => {
                writes.coverage = Coverage::Unknown;
                return Ok((writes, Vec::new()));
            }
        }

        let budget = RefCell::new(budget);
        let admit = |len: u64| match budget.borrow_mut().try_spend(len) {
            true => Ok(()),
            false => Err(obstacle("its binlogs exceed `agent.drill-compare-bytes`")),
        };
        let reader = SegmentReader {
            scratch: Some(self.archive.scratch.as_path()),
            admit: &admit,
            describe: describe_fault,
            ..SegmentReader::new(self.archive, self.backup, self.fields.key.key_field().field_id)
        };
        for (segment, log) in &self.delete_logs {
            reader.read_deletes(log, |key, time| writes.delete(&key, PartitionId(segment.partition_id), time)).await?;
        }

        let mut unread_rows = self.backup.rows().unsigned_abs();
        let mut newest = None;
        for mut batch in std::mem::take(&mut self.batches) {
            let keys = reader.read_keys(&mut batch).await?;
            let times = reader.read_times(&mut batch, keys.len()).await?;
            let rows: Vec<_> = keys.into_iter().zip(times).collect();
            rows.iter().for_each(|(key, time)| writes.insert(key, PartitionId(batch.segment.partition_id), *time));
            unread_rows = unread_rows.saturating_sub(rows.len() as u64);
            newest = Some((batch, rows));
        }
        if extent != Extent::Everything {
            let has_counts = self.backup.segments().all(|segment| segment.is_l0 || segment.num_of_rows > 0);
            writes.coverage = if has_counts { Coverage::AllBut(unread_rows) } else { Coverage::Unknown };
        }

        let Some((batch, rows)) = newest else { return Ok((writes, Vec::new())) };
        let share = Budget::new(budget.borrow().sample_share());
        let sample = self.read_sample(&reader, batch, &rows, share).await?;
        Ok((writes, sample))
    }

    /// Keeps the newest batch that the budget allows, with the deletes that can apply to it.
    fn keep_newest_batch(&mut self, budget: Budget) {
        let applies = |segment: &SegmentBackup, batch: &Batch<'_>| {
            segment.segment_id == batch.segment.segment_id
                || segment.is_l0 && segment.v_channel == batch.segment.v_channel
        };
        let kept = std::mem::take(&mut self.batches).into_iter().rfind(|batch| {
            let logs = self.delete_logs.iter().filter(|(segment, _)| applies(segment, batch));
            let bytes = self.estimate_key_bytes(batch) + logs.map(|(_, log)| log.content().0).sum::<u64>();
            let deletes: u64 = self
                .backup
                .segments()
                .filter(|segment| applies(segment, batch))
                .map(SegmentBackup::count_deletes)
                .sum();
            bytes <= budget.sample_share() && deletes <= budget.writes_max()
        });

        self.delete_logs.retain(|(segment, _)| kept.as_ref().is_some_and(|batch| applies(segment, batch)));
        self.batches.extend(kept);
    }

    fn estimate_key_bytes(&self, batch: &Batch<'_>) -> u64 {
        let find_group = |field| layout::groups_for(self.backup, batch.segment, field).first().copied();
        let groups = [self.fields.key.key_field().field_id, TIME_FIELD].map(find_group);
        batch.unread.iter().filter(|(group, _)| groups.contains(&Some(**group))).map(|(_, log)| log.content().0).sum()
    }

    /// The newest rows of a batch, with the fields whose logs `share` allows. In storage version 3, the sample
    /// leaves out a field with long texts, and one that was backfilled into files of other lengths.
    async fn read_sample(
        &self,
        reader: &SegmentReader<'_>,
        batch: Batch<'_>,
        rows: &[(PrimaryKey, HybridTs)],
        mut share: Budget,
    ) -> Result<Vec<SampledRow>> {
        let count = rows.len() as u64;
        let mut positions = Vec::from_iter(0..count);
        positions.sort_by_key(|position| std::cmp::Reverse(rows[*position as usize].1));
        positions.truncate(COMPARED_ROWS);
        positions.sort_unstable();

        let Batch { segment, unread, logs: mut files } = batch;
        let mut unread = Vec::from_iter(unread);
        unread.sort_by_key(|(_, log)| log.content().0);
        for (group, log) in unread.into_iter().take_while(|(_, log)| share.try_spend(log.content().0)) {
            files.push(reader.fetch(segment, group, &log).await?);
        }

        let values = self.fields.collect_values(positions.len(), |field| {
            let file = files.iter().find(|file| file.has(field.schema.field_id))?;
            assemble(&field.layout, std::slice::from_ref(file), count, &positions).ok()
        });
        let sampled = positions.iter().map(|position| rows[*position as usize].clone());
        Ok(sampled.zip(values).map(|((key, time), values)| SampledRow { key, time, values: Some(values) }).collect())
    }
}

fn describe_fault(segment: &SegmentBackup, fault: Fault) -> Error {
    let id = segment.segment_id;
    obstacle(match fault {
        Fault::MissingField(field) => format!("the field {field} is missing from segment {id}"),
        Fault::UnknownKeyType | Fault::UnmatchedTimes => format!("the keys and times of segment {id} do not match"),
    })
}
