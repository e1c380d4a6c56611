//! Reads the keys, times and deletes of a collection's segments, and the values of their newest rows.

use std::collections::BTreeMap;

use eyrie_archive::Entry;
use eyrie_milvus::binlog::Values;
use eyrie_milvus::comparison::{ArchivedWrites, ComparedFields, Coverage, SampledRow};
use eyrie_milvus::ids::{FieldId, HybridTs, PartitionId};
use eyrie_milvus::logical::meta::{CollectionBackup, SegmentBackup};
use eyrie_milvus::logical::stored_segments::log_names;
use eyrie_milvus::logical::{Grouping, layout};
use eyrie_milvus::salvage::schema::TIME_FIELD;
use eyrie_milvus::salvage::{PrimaryKey, read_deletes};
use eyrie_repository::{HeldFiles, Result};

use super::obstacle;
use super::turn::{Budget, CountCost, Extent};
use crate::collection::contents::{ArchivedLogs, find_log};
use crate::collection::log_files::{LogFile, assemble, download_log};
use crate::collection::metadata::CollectionAtPoint;
use crate::limits::COMPARED_ROWS;

/// The archived binlogs of one collection.
pub(super) struct BinlogReader<'a> {
    archive: &'a HeldFiles,
    backup: &'a CollectionBackup,
    fields: &'a ComparedFields,
    /// The newest comes last.
    batches: Vec<Batch<'a>>,
    delete_logs: Vec<(&'a SegmentBackup, &'a Entry)>,
}

/// The logs of a segment that have the same rows.
struct Batch<'a> {
    segment: &'a SegmentBackup,
    /// One for each field, or for each group of fields.
    logs: BTreeMap<i64, &'a Entry>,
}

/// The keys and times of a batch, and the logs that were fetched for them.
struct BatchRows {
    rows: Vec<(PrimaryKey, HybridTs)>,
    files: BTreeMap<i64, LogFile>,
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
            let find = |path: &String| {
                let entry = names.get(path).and_then(|name| find_log(logs, name, collection));
                entry.ok_or_else(|| obstacle(format!("a binlog of segment {} is not archived", segment.segment_id)))
            };
            for path in layout::delta_logs(segment, Grouping::Groups) {
                reader.delete_logs.push((segment, find(&path)?));
            }

            // A field that was added later has fewer logs, whose rows are not known.
            let list_paths = |group| (group, layout::field_logs(segment, Grouping::Groups, FieldId(group)));
            let mut groups: Vec<_> = segment.binlogs.iter().map(|group| list_paths(group.field_id)).collect();
            let unaligned = segment.list_unaligned_groups();
            groups.retain(|(group, _)| !unaligned.contains(group));
            let count = groups.iter().map(|(_, paths)| paths.len()).max().unwrap_or(0);
            groups.retain(|(_, paths)| paths.len() == count);
            for number in 0..count {
                let logs = groups.iter().map(|(group, paths)| Ok((*group, find(&paths[number])?)));
                reader.batches.push(Batch { segment, logs: logs.collect::<Result<_>>()? });
            }
        }
        Ok(reader)
    }

    pub(super) fn estimate_cost(&self, message_bytes: u64) -> CountCost {
        let key_bytes: u64 = self.batches.iter().map(|batch| self.estimate_key_bytes(batch)).sum();
        let delete_bytes: u64 = self.delete_logs.iter().map(|(_, entry)| entry.len).sum();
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

        for (segment, entry) in &self.delete_logs {
            spend(budget, entry)?;
            for delete in read_deletes(&download_log(self.archive, entry).await?).map_err(obstacle)? {
                let (key, time) = delete.ok_or_else(|| obstacle("a delete has an unknown format"))?;
                writes.delete(&key, PartitionId(segment.partition_id), HybridTs(time));
            }
        }

        let mut unread_rows = self.backup.rows().unsigned_abs();
        let mut newest = None;
        for batch in &self.batches {
            let read = self.read_keys(batch, budget).await?;
            let partition = PartitionId(batch.segment.partition_id);
            read.rows.iter().for_each(|(key, time)| writes.insert(key, partition, *time));
            unread_rows = unread_rows.saturating_sub(read.rows.len() as u64);
            newest = Some((batch, read));
        }
        if extent != Extent::Everything {
            let has_counts = self.backup.segments().all(|segment| segment.is_l0 || segment.num_of_rows > 0);
            writes.coverage = if has_counts { Coverage::AllBut(unread_rows) } else { Coverage::Unknown };
        }

        let Some((batch, read)) = newest else { return Ok((writes, Vec::new())) };
        Ok((writes, self.read_sample(batch, read, budget).await?))
    }

    /// Keeps the newest batch that the budget allows, with the deletes that can apply to it.
    fn keep_newest_batch(&mut self, budget: Budget) {
        let applies = |segment: &SegmentBackup, batch: &Batch<'_>| {
            segment.segment_id == batch.segment.segment_id
                || segment.is_l0 && segment.v_channel == batch.segment.v_channel
        };
        let kept = std::mem::take(&mut self.batches).into_iter().rfind(|batch| {
            let logs = self.delete_logs.iter().filter(|(segment, _)| applies(segment, batch));
            let bytes = self.estimate_key_bytes(batch) + logs.map(|(_, entry)| entry.len).sum::<u64>();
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
        batch.logs.iter().filter(|(group, _)| groups.contains(&Some(**group))).map(|(_, entry)| entry.len).sum()
    }

    async fn read_keys(&self, batch: &Batch<'_>, budget: &mut Budget) -> Result<BatchRows> {
        let mut files = BTreeMap::new();
        let keys = self.read_field(batch, self.fields.key.key_field().field_id, &mut files, budget).await?;
        let times = self.read_field(batch, TIME_FIELD, &mut files, budget).await?;
        match (PrimaryKey::from_values(keys), batch.segment.apply_commit_time(times)) {
            (Some(keys), Values::Numbers(times)) if keys.len() == times.len() => {
                let times = times.into_iter().map(|time| HybridTs(time.cast_unsigned()));
                Ok(BatchRows { rows: keys.into_iter().zip(times).collect(), files })
            }
            _ => Err(obstacle(format!("the keys and times of segment {} do not match", batch.segment.segment_id))),
        }
    }

    /// Adds logs to `files` until one has the field.
    async fn read_field(
        &self,
        batch: &Batch<'_>,
        field: i64,
        files: &mut BTreeMap<i64, LogFile>,
        budget: &mut Budget,
    ) -> Result<Values> {
        for group in layout::groups_for(self.backup, batch.segment, field) {
            let is_needless = files.contains_key(&group) || files.values().any(|file| file.has(field));
            if !is_needless && let Some(entry) = batch.logs.get(&group) {
                files.insert(group, self.fetch(group, entry, budget).await?.of_segment(batch.segment));
            }
        }

        let lacking = || obstacle(format!("segment {} lacks the field {field}", batch.segment.segment_id));
        files.values().find(|file| file.has(field)).ok_or_else(lacking)?.read_values(field)
    }

    /// The newest rows of a batch, with the fields whose logs the budget allows.
    async fn read_sample(&self, batch: &Batch<'_>, read: BatchRows, budget: &mut Budget) -> Result<Vec<SampledRow>> {
        let BatchRows { rows, files } = read;
        let count = rows.len() as u64;
        let mut positions = Vec::from_iter(0..count);
        positions.sort_by_key(|position| std::cmp::Reverse(rows[*position as usize].1));
        positions.truncate(COMPARED_ROWS);
        positions.sort_unstable();

        let mut unread: Vec<_> = batch.logs.iter().filter(|(group, _)| !files.contains_key(group)).collect();
        unread.sort_by_key(|(_, entry)| entry.len);
        let mut files: Vec<LogFile> = files.into_values().collect();
        let mut share = Budget::new(budget.sample_share());
        for (group, entry) in unread.into_iter().take_while(|(_, entry)| share.try_spend(entry.len)) {
            files.push(self.fetch(*group, entry, budget).await?.of_segment(batch.segment));
        }

        let values = self.fields.collect_values(positions.len(), |field| {
            let file = files.iter().find(|file| file.has(field.schema.field_id))?;
            assemble(&field.layout, std::slice::from_ref(file), count, &positions).ok()
        });
        let sampled = positions.iter().map(|position| rows[*position as usize].clone());
        Ok(sampled.zip(values).map(|((key, time), values)| SampledRow { key, time, values: Some(values) }).collect())
    }

    async fn fetch(&self, group: i64, entry: &Entry, budget: &mut Budget) -> Result<LogFile> {
        spend(budget, entry)?;
        LogFile::fetch(self.archive, entry, group, &self.archive.scratch).await
    }
}

fn spend(budget: &mut Budget, entry: &Entry) -> Result<()> {
    match budget.try_spend(entry.len) {
        true => Ok(()),
        false => Err(obstacle("its binlogs exceed `agent.drill-compare-bytes`")),
    }
}
