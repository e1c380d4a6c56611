//! Converts between the rows of a Parquet column of lists and its items with their levels.
//!
//! Each level of lists adds a repetition level, a definition level for "has an element", and one more if its elements
//! may be null.

use parquet::basic::Repetition;
use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::data_type::DataType;
use parquet::errors::{ParquetError, Result as ParquetResult};
use parquet::schema::types::Type;

use super::{Column, Physical, Values};
use crate::Error;

const NULL_LEN: u32 = u32::MAX;

/// The form of a list in memory. A file does not tell which of them fits its field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListForm {
    /// The bytes of all items, for an array of vectors without nulls.
    Joined,
    /// Each element has its length in four bytes and then its value, which may be such a list again. A null has the
    /// length 2^32 - 1.
    Elements,
}

/// The type of a column of lists.
#[derive(Clone, Debug)]
pub(crate) struct ListType {
    pub(crate) item: Physical,
    /// Milvus's number of the type of an item.
    pub(crate) data_type: i32,
    /// For each level, the outermost first: whether its elements may be null.
    pub(crate) nullable: Vec<bool>,
}

/// Where a column of lists has nulls.
#[derive(Clone, Debug)]
pub(super) struct ListLevels {
    pub(super) has_null_rows: bool,
    /// As in [`ListType`].
    pub(super) nullable: Vec<bool>,
}

/// The items of some rows, as Parquet stores them.
#[derive(Default)]
pub(super) struct Items<'v> {
    pub(super) values: Vec<&'v [u8]>,
    pub(super) definitions: Vec<i16>,
    pub(super) repetitions: Vec<i16>,
}

/// Makes rows of items.
struct Assembler<'l, T> {
    levels: &'l ListLevels,
    form: ListForm,
    /// The definition and the repetition level of each position.
    positions: std::iter::Peekable<std::iter::Zip<std::vec::IntoIter<i16>, std::vec::IntoIter<i16>>>,
    values: std::vec::IntoIter<T>,
    append: fn(&mut Vec<u8>, T),
}

/// Encodes values in the form [`ListForm::Elements`].
pub(crate) fn join_elements(elements: impl IntoIterator<Item = Option<impl AsRef<[u8]>>>) -> Vec<u8> {
    let mut list = Vec::new();
    elements.into_iter().for_each(|element| append_value(&mut list, element.as_ref().map(AsRef::as_ref)));
    list
}

/// The values of a list in the form [`ListForm::Elements`].
pub(crate) fn split_elements(mut list: &[u8]) -> Result<Vec<Option<&[u8]>>, Error> {
    std::iter::from_fn(|| (!list.is_empty()).then(|| take_value(&mut list))).collect()
}

/// Appends a value or a null to such a list.
pub(crate) fn append_value(list: &mut Vec<u8>, value: Option<&[u8]>) {
    list.extend(value.map_or(NULL_LEN, |value| value.len() as u32).to_le_bytes());
    list.extend_from_slice(value.unwrap_or_default());
}

/// Removes the next value from the rest of such a list; `None` for a null.
pub(crate) fn take_value<'l>(rest: &mut &'l [u8]) -> Result<Option<&'l [u8]>, Error> {
    let cut = || Error::new(crate::ErrorKind::Unconvertible, "a row has too few values");
    let (len, after) = rest.split_first_chunk().ok_or_else(cut)?;
    *rest = after;
    match u32::from_le_bytes(*len) {
        NULL_LEN => Ok(None),
        len => rest.split_off(..len as usize).map(Some).ok_or_else(cut),
    }
}

impl ListLevels {
    /// The levels of a column; `None` unless it has Parquet's standard form of lists.
    pub(super) fn of(root: &Type) -> Option<Self> {
        let mut nullable = Vec::new();
        let mut node = root;
        while node.is_group() {
            let [list] = node.get_fields() else { return None };
            if !list.is_group() || list.get_basic_info().repetition() != Repetition::REPEATED {
                return None;
            }
            let [element] = list.get_fields() else { return None };
            nullable.push(element.is_optional());
            node = element;
        }
        (!nullable.is_empty()).then_some(Self { has_null_rows: root.is_optional(), nullable })
    }

    /// The items of rows in the form [`ListForm::Elements`].
    pub(super) fn flatten<'v>(&self, rows: impl Iterator<Item = Option<&'v [u8]>>) -> Result<Items<'v>, Error> {
        let mut items = Items::default();
        for row in rows {
            self.flatten_value(row, self.has_null_rows, (0, 0, 0), &mut items)?;
        }
        Ok(items)
    }

    /// Adds a list, or at the last depth an item. `definition` is the level that says that its place exists.
    fn flatten_value<'v>(
        &self,
        value: Option<&'v [u8]>,
        is_nullable: bool,
        (depth, definition, repetition): (usize, i16, i16),
        items: &mut Items<'v>,
    ) -> Result<(), Error> {
        if value.is_none() && !is_nullable {
            return Err(Error::binlog("a list has a null where its type allows none"));
        }
        let definition = definition + i16::from(is_nullable && value.is_some());
        let elements = match (value, self.nullable.get(depth)) {
            (Some(list), Some(_)) => split_elements(list)?,
            (item, _) => {
                items.values.extend(item);
                Vec::new()
            }
        };

        if elements.is_empty() {
            items.definitions.push(definition);
            items.repetitions.push(repetition);
        }
        for (position, element) in elements.into_iter().enumerate() {
            let repetition = if position == 0 { repetition } else { depth as i16 + 1 };
            self.flatten_value(element, self.nullable[depth], (depth + 1, definition + 1, repetition), items)?;
        }
        Ok(())
    }
}

/// Decodes so many rows.
pub(super) fn decode(
    reader: &mut ColumnReader,
    rows: usize,
    levels: &ListLevels,
    form: ListForm,
) -> ParquetResult<Column> {
    let list = (rows, levels, form);
    match reader {
        ColumnReader::BoolColumnReader(reader) => assemble(reader, list, |out, truth| out.push(u8::from(truth))),
        // Parquet has no smaller integers for the bytes of a vector
        ColumnReader::Int32ColumnReader(reader) if form == ListForm::Joined => {
            assemble(reader, list, |out, byte| out.push(byte as u8))
        }
        ColumnReader::Int32ColumnReader(reader) => assemble(reader, list, |out, one| out.extend(one.to_le_bytes())),
        ColumnReader::Int64ColumnReader(reader) => assemble(reader, list, |out, one| out.extend(one.to_le_bytes())),
        ColumnReader::FloatColumnReader(reader) => assemble(reader, list, |out, one| out.extend(one.to_le_bytes())),
        ColumnReader::DoubleColumnReader(reader) => assemble(reader, list, |out, one| out.extend(one.to_le_bytes())),
        ColumnReader::ByteArrayColumnReader(reader) => assemble(reader, list, |out, text| out.extend(text.data())),
        ColumnReader::FixedLenByteArrayColumnReader(reader) => {
            assemble(reader, list, |out, one| out.extend(one.data()))
        }
        ColumnReader::Int96ColumnReader(_) => Err(invalid("the type of the items is not supported")),
    }
}

fn assemble<T: DataType>(
    reader: &mut ColumnReaderImpl<T>,
    (rows, levels, form): (usize, &ListLevels, ListForm),
    append: fn(&mut Vec<u8>, T::T),
) -> ParquetResult<Column> {
    let mut definitions = Vec::new();
    let mut repetitions = Vec::new();
    let mut items = Vec::new();
    reader.read_records(rows, Some(&mut definitions), Some(&mut repetitions), &mut items)?;

    let positions = definitions.into_iter().zip(repetitions).peekable();
    let mut assembler = Assembler { levels, form, positions, values: items.into_iter(), append };
    let mut valid = Vec::new();
    let mut lists = Vec::new();
    while assembler.positions.peek().is_some() {
        let mut list = Vec::new();
        let is_valid = assembler.read_value(levels.has_null_rows, (0, 0), &mut list)?;
        valid.push(is_valid);
        lists.extend(is_valid.then_some(list));
    }
    Ok(Column { valid, values: Values::Texts(lists) })
}

impl<T> Assembler<'_, T> {
    /// Appends a list, or at the last depth an item. Returns false for a null. `definition` is the level that says that
    /// its place exists.
    fn read_value(
        &mut self,
        is_nullable: bool,
        (depth, definition): (usize, i16),
        out: &mut Vec<u8>,
    ) -> ParquetResult<bool> {
        let found = self.positions.peek().map_or(0, |(definition, _)| *definition);
        let present = definition + i16::from(is_nullable);
        if found <= present {
            self.positions.next();
            if found == present && depth == self.levels.nullable.len() {
                (self.append)(out, self.values.next().ok_or_else(|| invalid("an item has no value"))?);
            }
            return Ok(found == present);
        }

        let has_nulls = *self.levels.nullable.get(depth).ok_or_else(|| invalid("an item has too high a level"))?;
        let mut element = Vec::new();
        loop {
            element.clear();
            let is_valid = self.read_value(has_nulls, (depth + 1, present + 1), &mut element)?;
            match self.form {
                ListForm::Elements => append_value(out, is_valid.then_some(&element)),
                ListForm::Joined if is_valid && self.levels.nullable.len() == 1 => out.extend_from_slice(&element),
                ListForm::Joined => return Err(invalid("an array of vectors has a null or a list")),
            }
            if self.positions.peek().is_none_or(|(_, repetition)| *repetition as usize <= depth) {
                return Ok(true);
            }
        }
    }
}

fn invalid(what: &str) -> ParquetError {
    ParquetError::General(what.into())
}
