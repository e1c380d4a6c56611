//! Writes selected rows of a segment as binlogs with one field each, which every Milvus imports. The nth binlog of every
//! field has the same rows.

use std::ops::Range;

use eyrie_milvus_formats::binlog::{self, Column, Descriptor, Values};
use eyrie_milvus_formats::salvage::Rows;
use eyrie_milvus_formats::salvage::schema::{Schema, TIME_FIELD};
use eyrie_object_storage::bucket::Bucket;

use super::FoundSegment;
use super::column_group::BatchReader;
use super::restore_rows::ImportContext;
use super::source::insert_key;
use super::unread::{Read, Unread, read_log};
use crate::{Error, ErrorKind, Result};

/// Number of rows that [`check_first_rows`] reads.
const SAMPLE_ROWS: u64 = 100;

/// The rewriting of one segment.
pub(super) struct Rewrite<'r> {
    pub(super) context: &'r ImportContext<'r>,
    pub(super) segment: &'r FoundSegment,
    /// The selected rows; `None` for all.
    pub(super) rows: Option<&'r Rows>,
}

impl Rewrite<'_> {
    /// Writes the binlogs, and returns their keys.
    pub(super) async fn run(&self) -> Result<Vec<String>> {
        let written = if self.segment.logs.is_grouped() { self.split_groups().await } else { self.filter_logs().await };
        written.map_err(into_error)
    }

    async fn filter_logs(&self) -> Read<Vec<String>> {
        let mut written = Vec::new();
        for (field, logs) in &self.segment.logs.inserts {
            let mut first_row = 0;
            for (log, count) in logs.keys().zip(&self.segment.logs.batches) {
                let key = insert_key(&self.segment.path, *field, *log);
                let bytes = read_log(&self.context.source.bucket, &key).await?;
                let filtered = binlog::only(&bytes, &|row| self.is_selected(first_row + row as u64));
                if let Some(filtered) = filtered.map_err(|bad| Unread::damage(&key, bad))? {
                    written.push(self.put(*field, *log, filtered).await?);
                }
                first_row += count;
            }
        }
        Ok(written)
    }

    async fn split_groups(&self) -> Read<Vec<String>> {
        let logs = &self.segment.logs;
        let mut written = Vec::new();
        let mut first_row = 0;
        for (batch, count) in logs.batches.iter().copied().enumerate() {
            let mut reader = BatchReader::new(&self.context.source.bucket, self.segment, batch);
            let mut part_rows = count.max(1);
            for field in logs.groups.keys() {
                if let Some(file) = reader.open_group(*field).await? {
                    part_rows = part_rows.min(file.rows_per_part(*field)?);
                }
            }

            for start in (0..count).step_by(part_rows as usize) {
                written.extend(self.write_part(&mut reader, first_row, start..count.min(start + part_rows)).await?);
            }
            first_row += count;
        }
        Ok(written)
    }

    /// Writes one binlog for each field from `rows` of its file, which begins at `first_row` of the segment.
    async fn write_part(&self, reader: &mut BatchReader<'_>, first_row: u64, rows: Range<u64>) -> Read<Vec<String>> {
        let offset = first_row + rows.start;
        let keep = |row: usize| self.is_selected(offset + row as u64);
        let missing = || Unread::Damage(format!("a binlog of field {TIME_FIELD} is missing"));
        let file = reader.open_group(TIME_FIELD).await?.ok_or_else(missing)?;
        let times = file.read(TIME_FIELD, rows.clone()).await?.only(&keep);
        let Values::Numbers(times) = times.values else { return Ok(Vec::new()) };
        let (Some(from), Some(to)) = (times.iter().min(), times.iter().max()) else { return Ok(Vec::new()) };

        let mut written = Vec::new();
        let path = self.segment.path;
        let at = Descriptor {
            collection: path.collection.0,
            partition: path.partition.0,
            segment: path.segment.0,
            field: 0,
            from: from.cast_unsigned(),
            to: to.cast_unsigned(),
            data_type: 0,
        };
        for (id, field) in &self.context.fields {
            let column = match reader.open_group(*id).await? {
                Some(file) => file.read(*id, rows.clone()).await?.only(&keep),
                None => field.fill_older_rows(times.len()).map_err(|cause| Unread::damage(&field.name, cause))?,
            };
            let log = self.encode(&at, *id, column).map_err(Unread::Store)?;
            written.push(self.put(field.field_id, offset.cast_signed() + 1, log).await?);
        }
        Ok(written)
    }

    fn encode(&self, at: &Descriptor, id: i64, column: Column) -> Result<Vec<u8>> {
        self.context.schema.check_rows(id, &column).map_err(|problem| wrong_schema(self.segment, &problem.cause))?;
        Ok(self.context.fields[&id].encode_log(at, column)?)
    }

    fn is_selected(&self, row: u64) -> bool {
        self.rows.is_none_or(|rows| rows.has(row))
    }

    async fn put(&self, field: i64, log: i64, bytes: Vec<u8>) -> Read<String> {
        let key = format!("{}/{}", self.context.task, insert_key(&self.segment.path, field, log));
        self.context.clients.storage.put(&key, bytes).await.map_err(|error| Unread::Store(error.into()))?;
        Ok(key)
    }
}

/// Checks the first rows of a segment with column groups against the schema, so that most mistakes in it are found before
/// anything is created.
pub(super) async fn check_first_rows(source: &Bucket, segment: &FoundSegment, schema: &Schema) -> Result<()> {
    let Some(batch) = segment.first_batch_with_rows() else { return Ok(()) };
    let rows = 0..segment.logs.batches[batch].min(SAMPLE_ROWS);
    let mut reader = BatchReader::new(source, segment, batch);
    for field in schema.fields.iter().map(|field| field.id) {
        let Some(file) = reader.open_group(field).await.map_err(into_error)? else { continue };
        let column = file.read(field, rows.clone()).await.map_err(into_error)?;
        schema.check_rows(field, &column).map_err(|problem| wrong_schema(segment, &problem.cause))?;
    }
    Ok(())
}

fn wrong_schema(segment: &FoundSegment, problem: &str) -> Error {
    let what = format!("the schema does not match segment {}: {problem}", segment.path.segment);
    Error::new(ErrorKind::Request, what).advise("correct the schema file")
}

fn into_error(unread: Unread) -> Error {
    match unread {
        Unread::Store(error) => error,
        Unread::Damage(why) => Error::new(ErrorKind::Damaged, why)
            .advise("restore this object from another copy of the bucket, or exclude this segment with --segments"),
    }
}
