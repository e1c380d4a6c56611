//! Decodes the pages of one chunk of a Parquet column.

use std::sync::Arc;

use bytes::Bytes;
use parquet::basic::Encoding;
use parquet::column::page::{Page, PageMetadata, PageReader};
use parquet::column::reader::{ColumnReader, ColumnReaderImpl, get_column_reader};
use parquet::data_type::DataType;
use parquet::errors::{ParquetError, Result as ParquetResult};
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::serialized_reader::SerializedPageReader;

use super::parquet::{BAD_PAGE, call_library};
use super::{Column, Physical, Values, lists};
use crate::Error;
use crate::limits::LOG_VALUES_MAX;

/// Returns the rows of a chunk in order. It decompresses only the pages that they need.
pub struct ChunkReader {
    reader: ColumnReader,
    content: Content,
    rows_left: usize,
}

/// What a row of a column is.
#[derive(Clone, Debug)]
pub(super) enum Content {
    Values(Physical),
    Lists(lists::ListLevels, lists::ListForm),
}

impl ChunkReader {
    pub(super) fn open(
        metadata: &ColumnChunkMetaData,
        content: Content,
        rows: usize,
        bytes: Bytes,
    ) -> Result<Self, Error> {
        let values_max = match content {
            Content::Values(_) => rows,
            Content::Lists(..) => metadata.num_values().unsigned_abs().min(LOG_VALUES_MAX) as usize,
        };

        call_library(BAD_PAGE, || {
            let at_start = metadata.clone().into_builder().set_dictionary_page_offset(None).set_data_page_offset(0);
            let pages = SerializedPageReader::new(Arc::new(bytes), &at_start.build()?, rows, None)?;
            let pages = Box::new(CheckedPages { pages, rows_left: values_max });
            Ok(Self { reader: get_column_reader(metadata.column_descr_ptr(), pages), content, rows_left: rows })
        })
    }

    /// Decodes this many rows, or all that are left.
    ///
    /// # Errors
    /// The encoding or compression is not supported, or the data is corrupt.
    pub fn read(&mut self, rows_max: usize) -> Result<Column, Error> {
        let rows = rows_max.min(self.rows_left);
        self.rows_left -= rows;
        let column = call_library(BAD_PAGE, || match &self.content {
            Content::Values(physical) => decode(&mut self.reader, *physical, rows),
            Content::Lists(levels, form) => lists::decode(&mut self.reader, rows, levels, *form),
        })?;

        let value_count = column.valid.iter().filter(|is_valid| **is_valid).count();
        if column.valid.len() != rows || column.values.len() != value_count {
            return Err(Error::binlog("the number of values differs from the number of rows"));
        }
        Ok(column)
    }
}

impl std::fmt::Debug for ChunkReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ChunkReader").field("rows_left", &self.rows_left).finish_non_exhaustive()
    }
}

fn decode(reader: &mut ColumnReader, physical: Physical, rows: usize) -> ParquetResult<Column> {
    fn read<T: DataType>(
        reader: &mut ColumnReaderImpl<T>,
        rows: usize,
        convert: impl FnOnce(Vec<T::T>) -> Values,
    ) -> ParquetResult<Column> {
        let mut levels = Vec::new();
        let mut values = Vec::new();
        let (count, ..) = reader.read_records(rows, Some(&mut levels), None, &mut values)?;
        // A required column has no levels.
        let valid = if levels.is_empty() { vec![true; count] } else { levels.iter().map(|level| *level > 0).collect() };
        Ok(Column { values: convert(values), valid })
    }
    fn join<T, const WIDTH: usize>(values: Vec<T>, to_bytes: fn(T) -> [u8; WIDTH]) -> Values {
        Values::Fixed(WIDTH, values.into_iter().flat_map(to_bytes).collect())
    }

    match (reader, physical) {
        (ColumnReader::BoolColumnReader(reader), _) => read(reader, rows, |all| join(all, |truth| [u8::from(truth)])),
        (ColumnReader::Int32ColumnReader(reader), _) => read(reader, rows, |all| join(all, i32::to_le_bytes)),
        (ColumnReader::Int64ColumnReader(reader), _) => read(reader, rows, Values::Numbers),
        (ColumnReader::FloatColumnReader(reader), _) => read(reader, rows, |all| join(all, f32::to_le_bytes)),
        (ColumnReader::DoubleColumnReader(reader), _) => read(reader, rows, |all| join(all, f64::to_le_bytes)),
        (ColumnReader::ByteArrayColumnReader(reader), _) => {
            read(reader, rows, |all| Values::Texts(all.iter().map(|text| text.data().to_vec()).collect()))
        }
        (ColumnReader::FixedLenByteArrayColumnReader(reader), Physical::Fixed(width)) => read(reader, rows, |all| {
            Values::Fixed(width, all.iter().map(|value| value.data()).collect::<Vec<_>>().concat())
        }),
        _ => Err(ParquetError::General("the type is not supported".into())),
    }
}

/// Refuses pages that claim more values than they can have, before memory is reserved for them.
struct CheckedPages {
    pages: SerializedPageReader<Bytes>,
    rows_left: usize,
}

impl PageReader for CheckedPages {
    fn get_next_page(&mut self) -> ParquetResult<Option<Page>> {
        let Some(page) = self.pages.get_next_page()? else { return Ok(None) };
        let count = page.num_values() as usize;
        let limit = if page.is_dictionary_page() { page.buffer().len() } else { self.rows_left };
        // Milvus does not use these encodings, whose counts are inside the data.
        let has_own_counts = matches!(page.encoding(), Encoding::DELTA_BYTE_ARRAY | Encoding::DELTA_LENGTH_BYTE_ARRAY);
        if count > limit || has_own_counts {
            return Err(ParquetError::General("a page may have too many values".into()));
        }

        if !page.is_dictionary_page() {
            self.rows_left -= count;
        }
        Ok(Some(page))
    }

    fn peek_next_page(&mut self) -> ParquetResult<Option<PageMetadata>> {
        self.pages.peek_next_page()
    }

    fn skip_next_page(&mut self) -> ParquetResult<()> {
        self.pages.skip_next_page()
    }
}

impl Iterator for CheckedPages {
    type Item = ParquetResult<Page>;

    fn next(&mut self) -> Option<Self::Item> {
        self.get_next_page().transpose()
    }
}
