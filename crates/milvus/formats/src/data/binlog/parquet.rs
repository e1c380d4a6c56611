//! Reads Parquet files with the crate `parquet`: the footer by itself, and each chunk of a column from its own bytes, so
//! that callers can fetch parts of a large file.
//!
//! The crate trusts some sizes in a file, and panics at some damage. So counts of values are checked here, and panics are
//! caught. A damaged page can still reserve 2 GiB of address space, which is not used.

use std::ops::Range;

use bytes::Bytes;
use parquet::basic::{ConvertedType, Type};
use parquet::errors::Result as ParquetResult;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData, ParquetMetaDataReader};
use parquet::schema::types::ColumnDescriptor;

use super::chunk_reader::{ChunkReader, Content};
use super::lists::ListLevels;
use super::{Column, ListForm, Physical};
use crate::Error;
use crate::limits::LOG_VALUES_MAX;

/// The first and last four bytes.
const MAGIC: &[u8] = b"PAR1";
/// The length of the metadata and the magic bytes, which end a file.
const END_LEN: usize = 8;
/// Key in the footer of a column group. Its value is like `0,1,100;102,103;101`.
const FIELD_LIST_KEY: &str = "group_field_id_list";
const CUT: Error = Error::binlog("the Parquet data is truncated");
const NO_PARQUET: Error = Error::binlog("the data is not a Parquet file");
const BAD_FOOTER: Error = Error::binlog("the Parquet metadata is invalid");
pub(super) const BAD_PAGE: Error = Error::binlog("a page is damaged, or its compression or encoding is not supported");
pub(super) const UNSUPPORTED: Error = Error::binlog("the column type is not supported");

/// The footer of a Parquet file.
#[derive(Clone, Debug)]
pub struct Parquet {
    /// Number of rows.
    pub rows: u64,
    /// The columns, in the order of the file.
    pub columns: Vec<ColumnType>,
    pub(super) metadata: ParquetMetaData,
}

/// What the footer says about a column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnType {
    /// The name; in a column group, that of Milvus's field.
    pub name: String,
    /// The ID of Milvus's field, which only column groups have.
    pub field: Option<i64>,
    /// The physical type, if it is supported.
    pub physical: Option<Physical>,
    /// For a list of vectors: the bytes of one vector.
    pub item_len: Option<usize>,
    /// What else is known of the values.
    pub annotation: Annotation,
    /// Whether rows may be null.
    pub is_optional: bool,
}

/// The logical types that tell Milvus's data types apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Annotation {
    /// None of the others.
    Plain,
    /// Integers of 8 bits.
    Int8,
    /// Integers of 16 bits.
    Int16,
    /// UTF-8 text.
    Text,
}

/// The part of a column that is in one row group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The chunk's rows within the file.
    pub rows: Range<u64>,
    /// The chunk's bytes within the file.
    pub bytes: Range<u64>,
    /// The chunk's size after decompression, in bytes.
    pub plain_len: u64,
    row_group: usize,
    column: usize,
}

impl Parquet {
    /// Whether the first bytes of a file are those of Parquet.
    pub fn is_start(head: &[u8]) -> bool {
        head.starts_with(MAGIC)
    }

    /// Parses the footer of a complete file.
    ///
    /// # Errors
    /// The bytes are not a Parquet file, or the file is truncated.
    pub fn read(bytes: &[u8]) -> Result<Parquet, Error> {
        if !Parquet::is_start(bytes) {
            return Err(NO_PARQUET);
        }
        Parquet::of_tail(bytes, bytes.len() as u64)?.ok_or(CUT)
    }

    /// The number of bytes that the footer takes, from the last bytes of a file of `len` bytes.
    ///
    /// # Errors
    /// The bytes are not the end of a Parquet file.
    pub fn footer_len(tail: &[u8], len: u64) -> Result<u64, Error> {
        let (rest, magic) = tail.split_last_chunk::<4>().ok_or(CUT)?;
        if magic != MAGIC {
            return Err(NO_PARQUET);
        }
        let metadata_len = u32::from_le_bytes(*rest.last_chunk().ok_or(CUT)?);
        let footer_len = u64::from(metadata_len) + END_LEN as u64;
        if footer_len + MAGIC.len() as u64 > len { Err(CUT) } else { Ok(footer_len) }
    }

    /// Parses the footer from the last bytes of a file of `len` bytes. `None` if more bytes are needed.
    ///
    /// # Errors
    /// The bytes are not the end of a Parquet file.
    pub fn of_tail(tail: &[u8], len: u64) -> Result<Option<Parquet>, Error> {
        let footer_len = Parquet::footer_len(tail, len)?;
        let Some(start) = (tail.len() as u64).checked_sub(footer_len) else { return Ok(None) };
        let encoded = &tail[start as usize..tail.len() - END_LEN];
        let metadata = call_library(BAD_FOOTER, || ParquetMetaDataReader::decode_metadata(encoded))?;

        let rows = u64::try_from(metadata.file_metadata().num_rows()).map_err(|_| BAD_FOOTER)?;
        let mut row_counts = metadata.row_groups().iter().map(|group| u64::try_from(group.num_rows()).ok());
        if row_counts.try_fold(0u64, |sum, rows| sum.checked_add(rows?)) != Some(rows) {
            return Err(Error::binlog("the row counts are inconsistent"));
        }

        let columns = metadata.file_metadata().schema_descr().columns();
        let is_in_file = |chunk| locate(chunk).is_some_and(|bytes| bytes.end <= len - footer_len);
        let mut groups = metadata.row_groups().iter().filter(|group| group.num_rows() > 0);
        if !groups.all(|group| group.num_columns() == columns.len() && group.columns().iter().all(is_in_file)) {
            return Err(BAD_FOOTER);
        }
        let schema = metadata.file_metadata().schema_descr();
        let columns = columns.iter().enumerate();
        let columns =
            columns.map(|(position, column)| ColumnType::of(column, schema.get_column_root(position))).collect();
        Ok(Some(Parquet { rows, columns, metadata }))
    }

    /// The physical type of a file with a single column, if it is supported.
    pub fn physical(&self) -> Option<Physical> {
        if let [column] = &self.columns[..] { column.physical } else { None }
    }

    /// The position of a field among the columns of a column group.
    pub fn position_of(&self, field: i64) -> Option<usize> {
        self.columns.iter().position(|column| column.field == Some(field))
    }

    /// Decodes a field of a complete column group.
    ///
    /// # Errors
    /// It has no such field, or as [`Parquet::read_column`].
    pub fn read_field(&self, field: i64, file: &[u8]) -> Result<Column, Error> {
        self.read_column(self.position_of(field).ok_or(Error::binlog("a field is missing in the column group"))?, file)
    }

    /// The IDs of the fields in all column groups that were written with this file, if it lists them.
    ///
    /// # Errors
    /// The list is invalid.
    pub fn fields_of_segment(&self) -> Result<Vec<i64>, Error> {
        let mut pairs = self.metadata.file_metadata().key_value_metadata().into_iter().flatten();
        let list = pairs.find(|pair| pair.key == FIELD_LIST_KEY).and_then(|pair| pair.value.as_deref());
        let ids = list.unwrap_or_default().split([';', ',']).filter(|id| !id.is_empty());
        ids.map(|id| id.parse().map_err(|_| BAD_FOOTER)).collect()
    }

    /// The chunks of a column that have rows, in the order of the rows.
    pub fn chunks(&self, column: usize) -> Vec<Chunk> {
        let mut chunks = Vec::new();
        let mut next_row = 0;
        for (row_group, group) in self.metadata.row_groups().iter().enumerate() {
            let rows = next_row..next_row + group.num_rows().unsigned_abs();
            next_row = rows.end;
            if !rows.is_empty()
                && let Some(chunk) = group.columns().get(column)
                && let Some(bytes) = locate(chunk)
            {
                chunks.push(Chunk {
                    rows,
                    bytes,
                    plain_len: chunk.uncompressed_size().unsigned_abs(),
                    row_group,
                    column,
                });
            }
        }
        chunks
    }

    /// Decodes a column of the complete file.
    ///
    /// # Errors
    /// The type, encoding or compression is not supported, or the data is corrupt.
    pub fn read_column(&self, column: usize, file: &[u8]) -> Result<Column, Error> {
        let mut all = Column::empty(self.columns.get(column).and_then(|column| column.physical).ok_or(UNSUPPORTED)?);
        self.check_row_count()?;
        for chunk in self.chunks(column) {
            let bytes = file.get(chunk.bytes.start as usize..chunk.bytes.end as usize).ok_or(CUT)?;
            all = all.and(self.read_chunk(&chunk, Bytes::copy_from_slice(bytes))?)?;
        }
        Ok(all)
    }

    /// Decodes one of this file's chunks from its bytes.
    ///
    /// # Errors
    /// As [`Parquet::read_column`].
    pub fn read_chunk(&self, chunk: &Chunk, bytes: Bytes) -> Result<Column, Error> {
        self.open_chunk(chunk, bytes, ListForm::Joined)?.read(usize::MAX)
    }

    /// Like [`Parquet::read_chunk`], for some rows at a time. In a column of lists, the value of a row has this form.
    ///
    /// # Errors
    /// As [`Parquet::read_column`].
    pub fn open_chunk(&self, chunk: &Chunk, bytes: Bytes, form: ListForm) -> Result<ChunkReader, Error> {
        self.check_row_count()?;
        let metadata = self.metadata.row_group(chunk.row_group).column(chunk.column);
        let content = match self.columns[chunk.column].physical {
            Some(physical) => Content::Values(physical),
            None => {
                let root = self.metadata.file_metadata().schema_descr().get_column_root(chunk.column);
                Content::Lists(ListLevels::of(root).ok_or(UNSUPPORTED)?, form)
            }
        };
        ChunkReader::open(metadata, content, (chunk.rows.end - chunk.rows.start) as usize, bytes)
    }

    fn check_row_count(&self) -> Result<(), Error> {
        if self.rows > LOG_VALUES_MAX {
            Err(Error::binlog("there are more rows than a binlog can have"))
        } else {
            Ok(())
        }
    }
}

impl ColumnType {
    /// The name and the ID of a list are those of its `root`, and not those of its items.
    fn of(column: &ColumnDescriptor, root: &parquet::schema::types::Type) -> ColumnType {
        let physical = match column.physical_type() {
            _ if column.path().parts().len() > 1 || column.max_rep_level() > 0 => None,
            Type::BOOLEAN => Some(Physical::Bool),
            Type::INT32 => Some(Physical::Int32),
            Type::INT64 => Some(Physical::Int64),
            Type::FLOAT => Some(Physical::Float),
            Type::DOUBLE => Some(Physical::Double),
            Type::BYTE_ARRAY => Some(Physical::Text),
            Type::FIXED_LEN_BYTE_ARRAY if column.type_length() > 0 => {
                Some(Physical::Fixed(column.type_length() as usize))
            }
            Type::FIXED_LEN_BYTE_ARRAY | Type::INT96 => None,
        };
        let annotation = match column.converted_type() {
            ConvertedType::INT_8 => Annotation::Int8,
            ConvertedType::INT_16 => Annotation::Int16,
            ConvertedType::UTF8 => Annotation::Text,
            _ => Annotation::Plain,
        };

        let is_list = column.max_rep_level() == 1 && column.physical_type() == Type::FIXED_LEN_BYTE_ARRAY;
        let item_len = usize::try_from(column.type_length()).ok().filter(|len| is_list && *len > 0);
        let info = root.get_basic_info();
        let field = info.has_id().then(|| i64::from(info.id()));
        ColumnType {
            name: root.name().to_owned(),
            item_len,
            field,
            physical,
            annotation,
            is_optional: !is_list && column.max_def_level() > 0,
        }
    }
}

/// Runs code of the crate, and returns `error` if that fails or panics.
pub(super) fn call_library<T>(error: Error, work: impl FnOnce() -> ParquetResult<T>) -> Result<T, Error> {
    let result = eyrie_basics::catch_panic("a Parquet file is damaged, and this process cannot continue", work);
    let Ok(outcome) = result else { return Err(error) };
    outcome.map_err(|source| error.caused_by(source))
}

/// The bytes of a chunk in its file. Some writers give the offset 0 for a dictionary that does not exist.
fn locate(chunk: &ColumnChunkMetaData) -> Option<Range<u64>> {
    let dictionary = chunk.dictionary_page_offset().filter(|offset| *offset > 0);
    let start = u64::try_from(dictionary.unwrap_or(i64::MAX).min(chunk.data_page_offset())).ok()?;
    Some(start..start.checked_add(u64::try_from(chunk.compressed_size()).ok()?)?)
}
