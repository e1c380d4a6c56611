//! Reads the fields of a segment. A file of storage version 2 is a plain Parquet file with the columns of several
//! fields. It can be as large as a segment, so only its footer and the needed rows are fetched.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use eyrie_milvus_formats::binlog::{self, Chunk, Column, Parquet, Physical, Values};
use eyrie_object_storage::bucket::Bucket;

use super::FoundSegment;
use super::source::insert_key;
use super::unread::{Read, Unread, read_log, read_range};
use crate::limits::{COLUMN_PART_LEN, COLUMN_PART_ROWS, LOG_LEN_MAX, LOG_TAIL_LEN};

/// One file of a column group, with its footer.
pub(super) struct GroupFile<'b> {
    bucket: &'b Bucket,
    key: String,
    pub(super) parquet: Parquet,
}

/// Reads fields from the nth files of a segment, which have the same rows. Each footer is fetched once.
pub(super) struct BatchReader<'b> {
    bucket: &'b Bucket,
    segment: &'b FoundSegment,
    batch: usize,
    groups: BTreeMap<String, GroupFile<'b>>,
}

impl<'b> BatchReader<'b> {
    pub(super) fn new(bucket: &'b Bucket, segment: &'b FoundSegment, batch: usize) -> Self {
        Self { bucket, segment, batch, groups: BTreeMap::new() }
    }

    /// Reads all values of a field without nulls.
    pub(super) async fn read_values(&mut self, field: i64) -> Read<Values> {
        let missing = || Unread::Damage(format!("a binlog of field {field} is missing"));
        match self.segment.logs.is_grouped() {
            true => self.open_group(field).await?.ok_or_else(missing)?.read_values(field).await,
            false => read_values(self.bucket, &self.find_file(field).ok_or_else(missing)?.0, field).await,
        }
    }

    /// The column group that has a field, if there is one.
    pub(super) async fn open_group(&mut self, field: i64) -> Read<Option<&GroupFile<'b>>> {
        let Some((key, len)) = self.find_file(field) else { return Ok(None) };
        if !self.groups.contains_key(&key) {
            let file = GroupFile::open(self.bucket, &key, len).await?;
            self.groups.insert(key.clone(), file);
        }
        Ok(self.groups.get(&key))
    }

    /// The key and the length of the file that has the values of a field.
    fn find_file(&self, field: i64) -> Option<(String, u64)> {
        let (folder, logs) = self.segment.logs.of_field(field)?;
        let (log, len) = logs.iter().nth(self.batch)?;
        Some((insert_key(&self.segment.path, folder, *log), *len))
    }
}

impl<'b> GroupFile<'b> {
    /// Reads the footer of the object `key`, which has `len` bytes.
    pub(super) async fn open(bucket: &'b Bucket, key: &str, len: u64) -> Read<GroupFile<'b>> {
        let damage = |bad| Unread::damage(key, bad);
        let mut tail = read_range(bucket, key, len.saturating_sub(LOG_TAIL_LEN)..len).await?;
        let footer_len = Parquet::footer_len(&tail, len).map_err(damage)?;
        if (tail.len() as u64..LOG_LEN_MAX).contains(&footer_len) {
            tail = read_range(bucket, key, len - footer_len..len).await?;
        }

        let parquet = Parquet::of_tail(&tail, len).map_err(damage)?;
        let parquet = parquet.ok_or_else(|| Unread::damage(key, "its footer is too large"))?;
        Ok(GroupFile { bucket, key: key.to_owned(), parquet })
    }

    /// The position of a field among the columns, and its type.
    pub(super) fn find(&self, field: i64) -> Read<(usize, Physical)> {
        // A list of vectors is read as their bytes.
        let found = self.parquet.position_of(field).and_then(|position| {
            let column = &self.parquet.columns[position];
            Some((position, column.physical.or(column.item_len.and(Some(Physical::Text)))?))
        });
        found.ok_or_else(|| Unread::damage(&self.key, format!("it has no readable column of field {field}")))
    }

    /// The size of a field's values in bytes, without compression. Repeated strings count once.
    pub(super) fn plain_len(&self, field: i64) -> Read<u64> {
        let (position, physical) = self.find(field)?;
        Ok(match physical {
            Physical::Fixed(width) => self.parquet.rows.saturating_mul(width as u64),
            _ => self.parquet.chunks(position).iter().fold(0, |sum, chunk| sum.saturating_add(chunk.plain_len)),
        })
    }

    /// How many rows of a field are read at once to make a binlog.
    pub(super) fn rows_per_part(&self, field: i64) -> Read<u64> {
        let row_len = self.plain_len(field)?.div_ceil(self.parquet.rows.max(1)).max(1);
        Ok((COLUMN_PART_LEN / row_len).clamp(1, COLUMN_PART_ROWS))
    }

    /// Reads all values of a field without nulls.
    pub(super) async fn read_values(&self, field: i64) -> Read<Values> {
        self.read(field, 0..self.parquet.rows).await?.without_nulls().map_err(|bad| Unread::damage(&self.key, bad))
    }

    /// Reads some rows of a field.
    pub(super) async fn read(&self, field: i64, rows: Range<u64>) -> Read<Column> {
        let damage = |bad| Unread::damage(&self.key, bad);
        let (position, physical) = self.find(field)?;
        let mut chunks = self.parquet.chunks(position);
        chunks.retain(|chunk| chunk.rows.start < rows.end && rows.start < chunk.rows.end);

        let mut column = Column::empty(physical);
        let mut remaining = &chunks[..];
        while !remaining.is_empty() {
            let (near, rest) = remaining.split_at(count_near(remaining));
            let span = near[0].bytes.start..near[near.len() - 1].bytes.end;
            let bytes = self.fetch(span.clone()).await?;
            for chunk in near {
                let within = (chunk.bytes.start - span.start) as usize..(chunk.bytes.end - span.start) as usize;
                let decoded = self.parquet.read_chunk(chunk, bytes.slice(within)).map_err(damage)?;
                column =
                    column.and(decoded.only(&|row| rows.contains(&(chunk.rows.start + row as u64)))).map_err(damage)?;
            }
            remaining = rest;
        }

        if column.valid.len() as u64 != rows.end - rows.start {
            return Err(Unread::damage(&self.key, "it has fewer rows than the other files of its segment"));
        }
        Ok(column)
    }

    async fn fetch(&self, span: Range<u64>) -> Read<Bytes> {
        let len = span.end - span.start;
        if len > LOG_LEN_MAX {
            return Err(Unread::damage(&self.key, "one of its row groups is too large"));
        }
        let bytes = read_range(self.bucket, &self.key, span).await?;
        if bytes.len() as u64 == len { Ok(bytes) } else { Err(Unread::damage(&self.key, "it is truncated")) }
    }
}

/// Reads all values of a field without nulls from its binlog.
pub(super) async fn read_values(bucket: &Bucket, key: &str, field: i64) -> Read<Values> {
    binlog::read_values(&read_log(bucket, key).await?, field).map_err(|bad| Unread::damage(key, bad))
}

/// The number of first chunks that one request can fetch: at least one.
fn count_near(chunks: &[Chunk]) -> usize {
    let start = chunks[0].bytes.start;
    let follows =
        |pair: &&[Chunk]| pair[0].bytes.end <= pair[1].bytes.start && pair[1].bytes.end - start <= COLUMN_PART_LEN;
    1 + chunks.windows(2).take_while(follows).count()
}
