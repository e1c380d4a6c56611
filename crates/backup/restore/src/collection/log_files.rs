//! Assembles rows from the logs of a segment that have the same rows: one for each field, or for each group of columns.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use eyrie_archive::relocation::CurrentIndex;
use eyrie_archive::{Error, ErrorKind, HeldFiles, Result};
use eyrie_catalog::Entry;
use eyrie_milvus_formats::binlog::{Chunk, Column, ListForm, Log, Parquet, Values};
use eyrie_milvus_formats::logical::meta::SegmentBackup;
use eyrie_milvus_formats::long_texts::{LongText, LongTextFile, TextColumn};
use eyrie_milvus_formats::undo::RowLayout;
use futures::TryStreamExt;

use super::copy::Binlog;
use super::temporary_log::{TemporaryFile, TemporaryLog, advise_on_scratch};
use crate::limits::{UNDO_DECODED_ROWS, UNDO_WINDOW_LEN};

/// The bytes at the end of a Parquet file that give the length of its footer.
const END_LEN: u64 = 8;

/// Gets some rows of a field, and the position of the first.
type TakeRows<'t> = dyn FnMut(Column, u64) -> Result<()> + 't;

/// Where the bytes of a log are.
enum Content {
    Memory(Bytes),
    File(TemporaryFile),
}

/// A verified log. A group of columns can have a gigabyte, so it is decoded chunk by chunk.
pub(super) struct LogFile {
    content: Content,
    len: u64,
    /// The ID of its folder, which is that of its field unless it is a group.
    group: i64,
    /// The footer of a group.
    footer: Option<Parquet>,
    /// With storage version 3, the fields that the manifest takes from it.
    listed_fields: Option<Vec<i64>>,
    /// The long texts that were fetched for its TEXT fields.
    long_texts: BTreeMap<LongText, TemporaryLog>,
}

impl LogFile {
    /// Fetches a log of a segment's field or group into a temporary file in `scratch`, or else into memory.
    pub(super) async fn fetch(
        archive: &HeldFiles,
        (segment, group): (&SegmentBackup, i64),
        binlog: &Binlog,
        scratch: Option<&Path>,
    ) -> Result<Self> {
        let content = match (binlog, scratch) {
            (Binlog::Archived(entry), Some(folder)) => Content::File(download_to_file(archive, entry, folder).await?),
            _ => Content::Memory(binlog.read(archive).await?),
        };

        let len = match &content {
            Content::Memory(bytes) => bytes.len() as u64,
            Content::File(file) => file.len(),
        };
        let listed_fields = segment.folder.as_ref().map(|folder| folder.fields_of(group).to_vec());
        let mut log = Self { content, len, group, footer: None, listed_fields, long_texts: BTreeMap::new() };
        if Parquet::is_start(&log.read(0..END_LEN.min(len))?) {
            let footer_len = Parquet::footer_len(&log.read_end(END_LEN)?, len).map_err(undecodable)?;
            log.footer = Parquet::of_tail(&log.read_end(footer_len)?, len).map_err(undecodable)?;
        }
        Ok(log)
    }

    pub(super) fn has(&self, field: i64) -> bool {
        self.listed_fields.as_ref().is_none_or(|fields| fields.contains(&field))
            && self.footer.as_ref().map_or(self.group == field, |footer| footer.position_of(field).is_some())
    }

    /// The long texts of a TEXT field at these ascending positions: their rows, by the name of their file.
    pub(super) fn list_long_texts(&self, field: i64, positions: &[u64]) -> Result<BTreeMap<String, BTreeSet<u64>>> {
        let mut wanted: BTreeMap<String, BTreeSet<u64>> = BTreeMap::new();
        if self.listed_fields.is_none() || !self.has(field) {
            return Ok(wanted);
        }
        self.read_field((field, ListForm::Joined), &|chunk| has_position(chunk, positions), &mut |column, first| {
            for (position, text) in TextColumn::parse(column).map_err(undecodable)?.long_texts() {
                if positions.binary_search(&(first + position)).is_ok() {
                    wanted.entry(text.file.clone()).or_default().insert(text.row);
                }
            }
            Ok(())
        })?;
        Ok(wanted)
    }

    /// Keeps these rows of a file with long texts in `store`, for [`assemble`].
    pub(super) fn add_long_texts(
        &mut self,
        (name, file): (&str, &[u8]),
        rows: &BTreeSet<u64>,
        store: &Arc<TemporaryFile>,
    ) -> Result<()> {
        let unreadable =
            |cause: eyrie_milvus_formats::Error| invalid(format!("{name} cannot be read: {cause}")).caused_by(cause);
        let footer = LongTextFile::read(file).map_err(unreadable)?;
        for chunk in footer.chunks_with(rows).map_err(unreadable)? {
            let texts = footer.decode_in(chunk, file).map_err(unreadable)?;
            for (row, text) in texts.into_iter().filter(|(row, _)| rows.contains(row)) {
                self.long_texts.insert(LongText { file: name.to_owned(), row }, TemporaryLog::write(store, &text)?);
            }
        }
        Ok(())
    }

    /// Gives the rows of a TEXT field, which begin at `first`, their texts. Long ones at other positions stay empty.
    fn fill_texts(&self, column: Column, first: u64, positions: &[u64]) -> Result<Column> {
        TextColumn::parse(column).map_err(undecodable)?.fill(|position, text| {
            if positions.binary_search(&(first + position)).is_err() {
                return Ok(Vec::new());
            }
            self.long_texts.get(text).ok_or_else(|| invalid("a long text was not read"))?.read()
        })
    }

    /// All values of a field without nulls.
    pub(super) fn read_values(&self, field: i64) -> Result<Values> {
        let mut all: Option<Column> = None;
        self.read_field((field, ListForm::Joined), &|_| true, &mut |column, _| {
            all = Some(match all.take() {
                Some(all) => all.and(column).map_err(undecodable)?,
                None => column,
            });
            Ok(())
        })?;
        all.map_or(Ok(Values::Numbers(Vec::new())), |all| all.without_nulls().map_err(undecodable))
    }

    /// Decodes the chunks of a field that `is_wanted` accepts by their rows. Returns the number of rows of the log.
    fn read_field(
        &self,
        (field, form): (i64, ListForm),
        is_wanted: &dyn Fn(&Chunk) -> bool,
        take: &mut TakeRows<'_>,
    ) -> Result<u64> {
        let Some(footer) = &self.footer else { return self.read_events(form, take) };
        let chunks = footer.position_of(field).map(|column| footer.chunks(column)).unwrap_or_default();
        for chunk in chunks.iter().filter(|chunk| is_wanted(chunk)) {
            decode_chunk(footer, chunk, self.read(chunk.bytes.clone())?, form, take)?;
        }
        Ok(footer.rows)
    }

    /// In the log of one field, each event is a Parquet file.
    fn read_events(&self, form: ListForm, take: &mut TakeRows<'_>) -> Result<u64> {
        let bytes = self.read(0..self.len)?;
        let mut rows = 0;
        for event in Log::read(&bytes).map_err(undecodable)?.events {
            let footer = Parquet::read(event.payload).map_err(undecodable)?;
            if footer.columns.len() != 1 {
                return Err(invalid("a binlog has an unknown type"));
            }
            for chunk in footer.chunks(0) {
                let encoded = bytes.slice_ref(&event.payload[chunk.bytes.start as usize..chunk.bytes.end as usize]);
                decode_chunk(&footer, &chunk, encoded, form, &mut |column, first| take(column, rows + first))?;
            }
            rows += footer.rows;
        }
        Ok(rows)
    }

    fn find_newest_field(&self) -> Option<i64> {
        // A manifest says exactly which fields there are, and Milvus can add them in any order.
        if self.listed_fields.is_some() {
            return None;
        }
        let Some(footer) = &self.footer else { return Some(self.group) };
        footer.columns.iter().filter_map(|column| column.field).max()
    }

    fn read_end(&self, len: u64) -> Result<Bytes> {
        self.read(self.len.saturating_sub(len)..self.len)
    }

    fn read(&self, range: std::ops::Range<u64>) -> Result<Bytes> {
        match &self.content {
            Content::Memory(bytes) => Ok(bytes.slice(range.start as usize..range.end as usize)),
            Content::File(file) => Ok(file.read(range.start, range.end - range.start)?.into()),
        }
    }
}

/// How many rows of these logs are assembled at once. A log of one field is decoded again each time.
pub(super) fn count_rows_at_once(logs: &[LogFile], rows: u64) -> usize {
    let longest_text = logs.iter().flat_map(|log| log.long_texts.values()).map(|text| text.len).max().unwrap_or(0);
    let row_len = logs.iter().map(|log| log.len).sum::<u64>() / rows.max(1) + longest_text;
    (UNDO_WINDOW_LEN / row_len.max(64)).max(1) as usize
}

/// The rows at these ascending positions, of logs with `count` rows.
pub(super) fn assemble(layout: &RowLayout, logs: &[LogFile], count: u64, positions: &[u64]) -> Result<Vec<Vec<u8>>> {
    let newest_field = logs.iter().filter_map(LogFile::find_newest_field).max().unwrap_or(0);
    let mut rows = vec![Vec::new(); positions.len()];
    for (index, field) in layout.field_ids().enumerate() {
        let Some(log) = logs.iter().find(|log| log.has(field)) else {
            layout.append_default(index, newest_field, &mut rows).map_err(undecodable)?;
            continue;
        };
        let has_references = log.listed_fields.is_some() && layout.text_field_ids().any(|id| id == field);
        let mut append = |column: Column, first: u64| -> Result<()> {
            let column = if has_references { log.fill_texts(column, first, positions)? } else { column };
            layout.append_field(index, (&column, first), positions, &mut rows).map_err(undecodable)
        };
        if log.read_field((field, layout.list_form(index)), &|chunk| has_position(chunk, positions), &mut append)?
            != count
        {
            return Err(invalid("the binlogs of the segment's fields have different numbers of rows"));
        }
    }
    Ok(rows)
}

async fn download_to_file(archive: &HeldFiles, entry: &Entry, folder: &Path) -> Result<TemporaryFile> {
    let copy = |from: HeldFiles, entry: Entry| async move {
        let mut content = from.stream_object(&entry).await?;
        let file = TemporaryFile::in_scratch(folder)?;
        while let Some(bytes) = content.try_next().await? {
            file.append(&bytes).map_err(advise_on_scratch)?;
        }
        Ok(file)
    };
    CurrentIndex::new(archive).read_anywhere(entry, copy).await
}

fn has_position(chunk: &Chunk, positions: &[u64]) -> bool {
    let next = positions.partition_point(|position| *position < chunk.rows.start);
    positions.get(next).is_some_and(|position| chunk.rows.contains(position))
}

fn decode_chunk(
    footer: &Parquet,
    chunk: &Chunk,
    encoded: Bytes,
    form: ListForm,
    take: &mut TakeRows<'_>,
) -> Result<()> {
    let mut reader = footer.open_chunk(chunk, encoded, form).map_err(undecodable)?;
    for first in chunk.rows.clone().step_by(UNDO_DECODED_ROWS) {
        take(reader.read(UNDO_DECODED_ROWS).map_err(undecodable)?, first)?;
    }
    Ok(())
}

pub(super) fn invalid(cause: impl Into<String>) -> Error {
    Error::new(ErrorKind::NotRestorable, cause)
}

pub(super) fn undecodable(error: eyrie_milvus_formats::Error) -> Error {
    invalid(error.to_string()).caused_by(error)
}
