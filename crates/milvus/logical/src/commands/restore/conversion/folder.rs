//! Converts a segment of storage version 3, which no import of Milvus reads.
//!
//! Its column groups may end their files at different rows, but the binlogs of all fields must have the same rows. So
//! the segment is cut into parts, each of which lies within one file of every group.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use eyrie_milvus_formats::binlog::{Column, FieldReader, ListForm, Parquet, Values};
use eyrie_milvus_formats::ids::FieldId;
use eyrie_milvus_formats::logical::bm25::TermField;
use eyrie_milvus_formats::logical::layout;
use eyrie_milvus_formats::logical::meta::{FieldSchema, SegmentFolder};
use eyrie_milvus_formats::long_texts::{TEXT, TextColumn};

use super::SegmentWriter;
use super::long_texts::LongTextReader;
use crate::Result;
use crate::commands::restore::term_vectors::list_texts;
use crate::limits::{COLUMN_PART_LEN, CONVERTED_FILE_LEN_MAX};

/// The conversion of one such segment.
pub(super) struct FolderWriter<'f> {
    writer: &'f SegmentWriter<'f>,
    folder: &'f SegmentFolder,
    long_texts: LongTextReader<'f>,
}

/// Reads the fields of a column group in the order of their rows, with one file in memory.
struct GroupReader {
    /// The files after the current one, each with its number of rows.
    files: VecDeque<(String, u64)>,
    current: Bytes,
    /// The row of the segment after the last one of the current file.
    end: u64,
    fields: BTreeMap<i64, FieldReader>,
}

impl<'f> FolderWriter<'f> {
    pub(super) fn new(writer: &'f SegmentWriter<'f>, folder: &'f SegmentFolder) -> Self {
        Self { writer, folder, long_texts: LongTextReader::new(writer, folder) }
    }

    /// Writes the live rows of every field of the target.
    pub(super) async fn convert(mut self) -> Result<()> {
        let writer = self.writer;
        let folder = self.folder;
        let parts = self.split_rows().await?;

        let mut stored: BTreeMap<i64, Vec<(&FieldSchema, i64)>> = BTreeMap::new();
        let mut absent = Vec::new();
        for (field, source_id) in &writer.conversion.fields {
            match source_id.and_then(|id| Some((id, folder.group_of(id)?))) {
                Some((id, group)) => stored.entry(group).or_default().push((field, id)),
                None if field.may_be_added_member() => {}
                None => absent.push((field, *source_id)),
            }
        }

        for (group, fields) in stored {
            let mut reader = GroupReader::new(writer, group);
            for part in &parts {
                for (field, id) in &fields {
                    let column = self.read_values(&mut reader, (*id, field.list_form()), part).await?;
                    self.write_part(field, part, column).await?;
                }
            }
        }

        let term_fields = TermField::list_readable(&writer.item.collection);
        for (field, source_id) in absent {
            if let Some(terms) = term_fields.iter().find(|terms| Some(terms.id) == source_id) {
                self.compute_terms(field, terms, &parts).await?;
                continue;
            }
            for part in &parts {
                writer.write_field(field, part, &mut |count| field.fill_older_rows(count)).await?;
            }
        }
        Ok(())
    }

    /// The rows of each new binlog.
    async fn split_rows(&mut self) -> Result<Vec<Range<u64>>> {
        let writer = self.writer;
        let folder = self.folder;
        let mut ends = BTreeSet::new();
        for group in &writer.segment.binlogs {
            let mut end = 0_u64;
            for log in &group.binlogs {
                end = end.saturating_add(log.entries_num.unsigned_abs());
                ends.insert(end);
            }
            if end != writer.live.all() {
                return Err(writer.describe_damage("its column groups have different numbers of rows"));
            }
        }

        // The size of a column group says nothing about that of its long texts.
        let rows_max = writer.count_rows_per_log();
        let parts = cut_at(&ends, rows_max);
        for field in folder.long_texts.iter().map(|files| files.field_id) {
            let (Some(group), true) = (folder.group_of(field), self.is_text(field)) else { continue };
            let mut reader = GroupReader::new(writer, group);
            for part in &parts {
                let column = self.parse_texts(reader.read(writer, (field, ListForm::Joined), part).await?)?;
                let mut len = 0;
                for (position, text) in column.long_texts() {
                    if len >= COLUMN_PART_LEN {
                        ends.insert(part.start + position);
                        len = 0;
                    }
                    len += self.long_texts.estimate_len(field, text).await?;
                }
            }
        }
        ends.extend(parts.iter().map(|part| part.end));
        Ok(cut_at(&ends, rows_max))
    }

    /// The values of a field of the backup, with plain texts. The long texts of deleted rows are left empty.
    async fn read_values(
        &mut self,
        reader: &mut GroupReader,
        (field, form): (i64, ListForm),
        part: &Range<u64>,
    ) -> Result<Column> {
        let writer = self.writer;
        let column = reader.read(writer, (field, form), part).await?;
        if !self.is_text(field) {
            return Ok(column);
        }

        let column = self.parse_texts(column)?;
        let is_live = |position: u64| writer.live.rows.has(part.start + position);
        let wanted = column.long_texts().filter(|(position, _)| is_live(*position)).map(|(_, text)| text.clone());
        let texts = self.long_texts.read(field, wanted.collect()).await?;
        column.fill(|position, text| match texts.get(text) {
            _ if !is_live(position) => Ok(Vec::new()),
            Some(text) => Ok(text.clone()),
            None => Err(writer.describe_damage(format!("a long text is missing in {}", text.file))),
        })
    }

    /// A function that was added to the collection has no output in the segments that Milvus has not compacted since.
    async fn compute_terms(&mut self, field: &FieldSchema, terms: &TermField, parts: &[Range<u64>]) -> Result<()> {
        let writer = self.writer;
        let folder = self.folder;
        let open = |id: i64| match folder.group_of(id) {
            Some(group) => Ok((id, GroupReader::new(writer, group))),
            None => Err(writer.describe_damage(format!("the input of the field {} is missing", field.name))),
        };
        let (text_id, mut text_reader) = open(terms.text_id)?;
        let mut selector = terms.selector_id.map(open).transpose()?;

        for part in parts {
            let texts = list_texts(self.read_values(&mut text_reader, (text_id, ListForm::Joined), part).await?);
            let selectors = match &mut selector {
                Some((id, reader)) => list_texts(self.read_values(reader, (*id, ListForm::Joined), part).await?),
                None => Vec::new(),
            };
            let vectors = writer.run.analyze(terms, &texts, &selectors).await?;
            let column = Column { valid: vec![true; vectors.len()], values: Values::Texts(vectors) };
            self.write_part(field, part, column).await?;
        }
        Ok(())
    }

    /// A part has at most the rows of one binlog, so they are asked for once.
    async fn write_part(&self, field: &FieldSchema, part: &Range<u64>, column: Column) -> Result<()> {
        let mut column = Some(column);
        let mut take = |_: usize| column.take().ok_or(eyrie_milvus_formats::Error::binlog("it has too many rows"));
        self.writer.write_field(field, part, &mut take).await
    }

    fn parse_texts(&self, column: Column) -> Result<TextColumn> {
        TextColumn::parse(column).map_err(|cause| self.writer.describe_damage(cause))
    }

    fn is_text(&self, id: i64) -> bool {
        self.writer.item.collection.fields().any(|field| field.field_id == id && field.data_type == TEXT)
    }
}

impl GroupReader {
    fn new(writer: &SegmentWriter<'_>, group: i64) -> Self {
        let logs = writer.segment.binlogs.iter().filter(|logs| logs.field_id == group).flat_map(|logs| &logs.binlogs);
        let paths = layout::field_logs(writer.segment, writer.item.grouping, FieldId(group));
        let files = paths.into_iter().zip(logs.map(|log| log.entries_num.unsigned_abs())).collect();
        Self { files, current: Bytes::new(), end: 0, fields: BTreeMap::new() }
    }

    /// Each field must be read in all parts, and all fields in one part before any in the next.
    async fn read(
        &mut self,
        writer: &SegmentWriter<'_>,
        (field, form): (i64, ListForm),
        part: &Range<u64>,
    ) -> Result<Column> {
        let damaged = |cause: eyrie_milvus_formats::Error| writer.describe_damage(format!("field {field}: {cause}"));
        while self.end <= part.start {
            let (path, rows) = self.files.pop_front().ok_or_else(|| writer.describe_damage("a file is missing"))?;
            // A file can have gigabytes, so it is freed before the next one is read.
            self.fields.clear();
            self.current = Bytes::new();
            self.current = writer.run.read_log_up_to(&path, CONVERTED_FILE_LEN_MAX).await?;
            if Parquet::read(&self.current).map_err(damaged)?.rows != rows {
                return Err(
                    writer.describe_damage(format!("{path} does not have the number of rows that its manifest lists"))
                );
            }
            self.end += rows;
        }

        let reader = match self.fields.entry(field) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(place) => {
                let lacking = || writer.describe_damage(format!("the field {field} is missing in a file"));
                place.insert(FieldReader::open(&self.current, field, form).map_err(damaged)?.ok_or_else(lacking)?)
            }
        };
        reader.read((part.end - part.start) as usize).map_err(damaged)
    }
}

/// The ranges from 0 that end at these rows, and have at most `rows_max` each.
fn cut_at(ends: &BTreeSet<u64>, rows_max: u64) -> Vec<Range<u64>> {
    let mut parts = Vec::new();
    let mut start = 0;
    for end in ends {
        while start < *end {
            let next = (start + rows_max).min(*end);
            parts.push(start..next);
            start = next;
        }
    }
    parts
}
