//! Writes the live rows of a segment as new binlogs, where Milvus cannot import the segment as it is: the target has other
//! field IDs or a field that the import does not fill, the rows need [new times](super::new_times), or the segment has
//! a storage version that this Milvus does not import.

mod folder;
mod long_texts;

use std::ops::Range;

use bytes::Bytes;
use eyrie_milvus_client::{dynamic_field, schema};
use eyrie_milvus_formats::binlog::{Column, Descriptor, FieldReader, Values};
use eyrie_milvus_formats::ids::FieldId;
use eyrie_milvus_formats::logical::meta::{CollectionSchema, FieldSchema, SegmentBackup};
use eyrie_milvus_formats::logical::{LiveRows, find_max_field_id, layout};
use eyrie_milvus_formats::salvage::schema::TIME_FIELD;

use self::folder::FolderWriter;
use super::counts::rows_expire;
use super::import::segment_path;
use super::known::may_miss_column_groups;
use super::new_times::NewTimes;
use super::row_selection::VERIFY_BACKUP;
use super::term_vectors::missing_term_fields;
use super::{Item, L0Deletes, Run};
use crate::limits::{COLUMN_PART_LEN, COLUMN_PART_ROWS, CONVERTED_FILE_LEN_MAX};
use crate::repository::journal::Journal;
use crate::{Error, ErrorKind, Result};

/// Milvus pairs the binlogs of the fields in the order of their names as text, so all names have the same length.
const FIRST_LOG_ID: u64 = 1_000_000_000_000;

/// What the target needs of a collection's rows.
pub(super) struct Conversion {
    /// The fields of the target, each with its ID in the backup.
    fields: Vec<(FieldSchema, Option<i64>)>,
    times: Option<NewTimes>,
    /// Whether Milvus must get the times of commits. An import leaves out rows whose stored time is beyond the TTL.
    needs_commit_times: bool,
    /// Whether Milvus would not find the files of column groups.
    needs_plain_logs: bool,
}

/// The conversion of one segment.
struct SegmentWriter<'w> {
    run: &'w Run<'w>,
    item: &'w Item,
    segment: &'w SegmentBackup,
    conversion: &'w Conversion,
    live: &'w LiveRows,
}

impl Conversion {
    pub(super) fn is_needed_for(&self, segment: &SegmentBackup) -> bool {
        let has_groups = segment.storage_version >= layout::COLUMN_GROUPS;
        if segment.folder.is_some() || has_groups && self.needs_plain_logs {
            return true;
        }
        let is_obstacle = |(field, source_id): &(FieldSchema, Option<i64>)| {
            let has_logs = segment.binlogs.iter().any(|logs| logs.field_id == field.field_id);
            source_id.is_some_and(|id| id != field.field_id) || !has_logs && field.is_required_by_import(has_groups)
        };
        let needs_commit_time = self.needs_commit_times && segment.commit_timestamp > 0;
        self.times.is_some() || needs_commit_time || self.fields.iter().any(is_obstacle)
    }

    /// The storage version in which Milvus gets a segment.
    pub(super) fn storage_version_of(&self, segment: &SegmentBackup) -> i64 {
        if self.is_needed_for(segment) { 0 } else { segment.storage_version }
    }
}

impl Run<'_> {
    /// Compares the backup with the target, which must exist.
    pub(super) async fn plan_conversion(&self, item: &Item, journal: &Journal) -> Result<Conversion> {
        let sources = item.collection.schema.clone().unwrap_or_default().list_stored_fields();
        let dynamic_id = sources.iter().find(|source| source.is_dynamic).map(|source| source.field_id);
        let target = self.describe_target(item, dynamic_id).await?;
        let fields = target.list_stored_fields().into_iter().map(|field| {
            let source_id = sources.iter().find(|source| source.name == field.name).map(|source| source.field_id);
            (field, source_id)
        });

        let times = self.read_new_times(item, journal).await?;
        let needs_commit_times = rows_expire(item) && item.key.is_none();
        let needs_plain_logs = may_miss_column_groups(self.milvus, self.settings) && item.key.is_none();
        Ok(Conversion { fields: fields.collect(), times, needs_commit_times, needs_plain_logs })
    }

    /// The schema of the target. Milvus hides the dynamic field, whose ID the others do not tell once one of them was
    /// dropped. Under a wrong ID, its import would skip the values without an error.
    async fn describe_target(&self, item: &Item, dynamic_id_in_backup: Option<i64>) -> Result<CollectionSchema> {
        let described = self.milvus.collection(&item.target).await?;
        let mut target = schema::read(&described)?;
        let Some(mut id) = dynamic_id_in_backup else { return Ok(target) };

        if described.collection_id != item.collection.collection_id {
            if !target.is_dynamic_id_ambiguous(find_max_field_id(&schema::pairs(described.properties))) {
                return Ok(target);
            }
            id = dynamic_field::read_id(&self.settings.milvus, &item.target, described.collection_id).await?;
        }
        target.set_dynamic_field(id);
        Ok(target)
    }

    /// The rows of a segment that its conversion keeps.
    pub(super) async fn select_for_conversion(
        &self,
        item: &Item,
        segment: &SegmentBackup,
        l0: &L0Deletes,
        conversion: &Conversion,
    ) -> Result<LiveRows> {
        let expired_before = conversion.times.as_ref().map_or(0, |times| times.expired_before);
        let mut live = self.read_live_rows(item, segment, l0, expired_before).await?.0.map_err(|why| {
            let what =
                format!("segment {} must be converted for its target, but cannot be read: {why}", segment.segment_id);
            Error::new(ErrorKind::Damaged, what).advise(VERIFY_BACKUP)
        })?;

        if let Some(unwanted) = conversion.times.as_ref().and_then(|times| times.left_out_of(segment.segment_id)) {
            live.leave_out(unwanted);
        }
        Ok(live)
    }

    /// Writes these rows to the temporary folder, and returns the paths for an import.
    pub(super) async fn convert(
        &self,
        item: &Item,
        segment: &SegmentBackup,
        live: &LiveRows,
        conversion: &Conversion,
    ) -> Result<Vec<String>> {
        let _turn = self.reading.acquire().await;
        let writer = SegmentWriter { run: self, item, segment, conversion, live };
        if let Some(folder) = &segment.folder {
            FolderWriter::new(&writer, folder).convert().await?;
        } else {
            let mut first_row = 0;
            for (position, rows) in live.logs.iter().enumerate() {
                writer.convert_files(position, first_row..first_row + rows).await?;
                first_row += rows;
            }
        }
        Ok(vec![segment_path(self.milvus.version(), &self.temporary_path(item, &writer.folder()))])
    }
}

impl SegmentWriter<'_> {
    /// Converts the file at this position of each field or group. They all have these rows of the segment.
    async fn convert_files(&self, position: usize, rows: Range<u64>) -> Result<()> {
        let Self { run, item, segment, .. } = *self;
        let mut found = Vec::new();
        for group in &segment.binlogs {
            let logs = layout::field_logs(segment, item.grouping, FieldId(group.field_id));
            let log = if logs.len() == self.live.logs.len() { logs.get(position) } else { None };
            let log = log.ok_or_else(|| self.describe_damage("its fields have different numbers of binlogs"))?;
            found.extend(self.convert_file(&run.read_log_up_to(log, CONVERTED_FILE_LEN_MAX).await?, &rows).await?);
        }
        for field in missing_term_fields(item, segment) {
            let log = run.compute_term_vectors(item, segment, &field, position).await?;
            found.extend(self.convert_file(&log.into(), &rows).await?);
        }

        for (field, source_id) in &self.conversion.fields {
            match source_id {
                Some(id) if found.contains(id) => {}
                _ if field.may_be_added_member()
                    && source_id.is_none_or(|id| found.iter().all(|older| *older < id)) => {}
                // Only the newest fields can have been added after the segment was written.
                Some(id) if found.iter().any(|newer| newer > id) => {
                    return Err(self.describe_damage(format!("the field {} is missing", field.name)));
                }
                _ => self.write_field(field, &rows, &mut |count| field.fill_older_rows(count)).await?,
            }
        }
        Ok(())
    }

    /// Returns the IDs of the fields that the file has.
    async fn convert_file(&self, file: &Bytes, rows: &Range<u64>) -> Result<Vec<i64>> {
        let mut found = Vec::new();
        for (field, source_id) in &self.conversion.fields {
            if let Some(id) = *source_id
                && let Some(mut reader) =
                    FieldReader::open(file, id, field.list_form()).map_err(|cause| self.describe_damage(cause))?
            {
                self.write_field(field, rows, &mut |count| reader.read(count)).await?;
                found.push(id);
            }
        }
        Ok(found)
    }

    async fn write_field(
        &self,
        field: &FieldSchema,
        rows: &Range<u64>,
        read: &mut dyn FnMut(usize) -> Result<Column, eyrie_milvus_formats::Error>,
    ) -> Result<()> {
        let damaged = |cause| self.describe_damage(format!("field {}: {cause}", field.name));
        let SegmentBackup { collection_id: collection, partition_id: partition, segment_id: segment, .. } =
            *self.segment;
        let at = Descriptor { collection, partition, segment, field: 0, from: 0, to: 0, data_type: 0 };
        let folder = format!("{}/{}{}", self.run.temporary(self.item), self.folder(), field.field_id);

        let part_rows = self.count_rows_per_log();
        for start in rows.clone().step_by(part_rows as usize) {
            let mut column = read(part_rows.min(rows.end - start) as usize).map_err(damaged)?;
            if field.field_id == TIME_FIELD {
                column.values = self.segment.apply_commit_time(column.values);
            }
            if let (TIME_FIELD, Some(new), Values::Numbers(times)) =
                (field.field_id, &self.conversion.times, &mut column.values)
            {
                new.replace(segment, start, times);
            }

            let column = column.only(&|row| self.live.rows.has(start + row as u64));
            if !column.valid.is_empty() {
                let log = field.encode_log(&at, column).map_err(damaged)?;
                self.run.storage.put(&format!("{folder}/{}", FIRST_LOG_ID + start), log).await?;
            }
        }
        Ok(())
    }

    fn count_rows_per_log(&self) -> u64 {
        let stored_len = self.segment.logs_len().unsigned_abs() / self.live.all().max(1);
        let vector_lens = self.conversion.fields.iter().filter_map(|(field, _)| field.vector_len());
        let row_len = vector_lens.fold(stored_len.max(1), |longest, len| longest.max(len as u64));
        (COLUMN_PART_LEN / row_len).clamp(1, COLUMN_PART_ROWS)
    }

    /// An earlier release may have left copies of the original files in the usual folder.
    fn folder(&self) -> String {
        format!("converted/{}", layout::insert_folder(self.segment, self.item.grouping))
    }

    fn describe_damage(&self, cause: impl std::fmt::Display) -> Error {
        let what = format!("cannot convert segment {}: {cause}", self.segment.segment_id);
        Error::new(ErrorKind::Damaged, what).advise(VERIFY_BACKUP)
    }
}
