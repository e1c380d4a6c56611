//! Decodes a Parquet column of lists, which is how Milvus stores an array of vectors.

use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::data_type::DataType;
use parquet::errors::{ParquetError, Result as ParquetResult};

use super::{Column, Values};

/// What the definition levels of a column of lists mean.
#[derive(Clone, Copy, Debug)]
pub(super) struct ListLevels {
    /// The least level of a list that is not null.
    pub(super) list: i16,
    /// The level of an item that exists.
    pub(super) item: i16,
}

/// The value of each row is the bytes of its items.
pub(super) fn decode(reader: &mut ColumnReader, rows: usize, levels: ListLevels) -> ParquetResult<Column> {
    match reader {
        ColumnReader::FloatColumnReader(reader) => {
            join_items(reader, rows, levels, |row, number| row.extend(number.to_le_bytes()))
        }
        // Parquet has no smaller integers
        ColumnReader::Int32ColumnReader(reader) => join_items(reader, rows, levels, |row, byte| row.push(byte as u8)),
        ColumnReader::FixedLenByteArrayColumnReader(reader) => {
            join_items(reader, rows, levels, |row, vector| row.extend_from_slice(vector.data()))
        }
        _ => Err(ParquetError::General("the type of the items is not supported".into())),
    }
}

fn join_items<T: DataType>(
    reader: &mut ColumnReaderImpl<T>,
    rows: usize,
    levels: ListLevels,
    append: fn(&mut Vec<u8>, T::T),
) -> ParquetResult<Column> {
    let mut definitions = Vec::new();
    let mut repetitions = Vec::new();
    let mut items = Vec::new();
    reader.read_records(rows, Some(&mut definitions), Some(&mut repetitions), &mut items)?;

    let mut valid = Vec::new();
    let mut lists = Vec::new();
    let mut items = items.into_iter();
    for (definition, repetition) in definitions.into_iter().zip(repetitions) {
        if repetition == 0 {
            let is_valid = definition >= levels.list;
            valid.push(is_valid);
            lists.extend(is_valid.then(Vec::new));
        }
        if definition == levels.item {
            let pair = lists.last_mut().zip(items.next());
            let (list, item) = pair.ok_or_else(|| ParquetError::General("an item is outside of a list".into()))?;
            append(list, item);
        }
    }
    Ok(Column { valid, values: Values::Texts(lists) })
}
