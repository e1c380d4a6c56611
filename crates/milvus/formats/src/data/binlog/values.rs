//! The values of a column in memory.

use std::borrow::Cow;

use crate::Error;

/// The physical type of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Physical {
    /// One bit per value.
    Bool,
    /// Four bytes; also used for smaller integers.
    Int32,
    /// Eight bytes.
    Int64,
    /// Four bytes.
    Float,
    /// Eight bytes.
    Double,
    /// A length, followed by that number of bytes.
    Text,
    /// A fixed number of bytes per value; used for vectors.
    Fixed(usize),
}

impl Physical {
    /// An empty list of this type.
    pub(crate) fn none(self) -> Values {
        match self {
            Physical::Int64 => Values::Numbers(Vec::new()),
            Physical::Text => Values::Texts(Vec::new()),
            Physical::Bool => Values::Fixed(1, Vec::new()),
            Physical::Int32 | Physical::Float => Values::Fixed(4, Vec::new()),
            Physical::Double => Values::Fixed(8, Vec::new()),
            Physical::Fixed(width) => Values::Fixed(width, Vec::new()),
        }
    }
}

/// The values of a column without nulls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Values {
    /// 64-bit integers.
    Numbers(Vec<i64>),
    /// Strings or byte arrays.
    Texts(Vec<Vec<u8>>),
    /// All other types: bytes per value, and the concatenated values. A Boolean takes one byte.
    Fixed(usize, Vec<u8>),
}

impl Values {
    /// The reverse of [`Values::iter`]; `None` if a value has another length than this type.
    pub(crate) fn collect(physical: Physical, values: &[&[u8]]) -> Option<Values> {
        match physical.none() {
            Values::Numbers(_) => {
                let numbers = values.iter().map(|value| (*value).try_into().ok().map(i64::from_le_bytes));
                numbers.collect::<Option<_>>().map(Values::Numbers)
            }
            Values::Texts(_) => Some(Values::Texts(values.iter().map(|value| value.to_vec()).collect())),
            Values::Fixed(width, _) => {
                values.iter().all(|value| value.len() == width).then(|| Values::Fixed(width, values.concat()))
            }
        }
    }

    /// Number of values.
    pub fn len(&self) -> usize {
        match self {
            Values::Numbers(values) => values.len(),
            Values::Texts(values) => values.len(),
            Values::Fixed(width, bytes) => bytes.len() / width,
        }
    }

    /// The values at positions for which `keep` returns true, in order.
    pub(crate) fn only(self, keep: &dyn Fn(usize) -> bool) -> Values {
        fn picked<T>(values: Vec<T>, keep: &dyn Fn(usize) -> bool) -> Vec<T> {
            values.into_iter().enumerate().filter(|(place, _)| keep(*place)).map(|(_, value)| value).collect()
        }
        match self {
            Values::Numbers(values) => Values::Numbers(picked(values, keep)),
            Values::Texts(values) => Values::Texts(picked(values, keep)),
            Values::Fixed(width, bytes) => {
                let kept = bytes.chunks_exact(width).enumerate().filter(|(place, _)| keep(*place));
                Values::Fixed(width, kept.flat_map(|(_, value)| value.iter().copied()).collect())
            }
        }
    }

    /// Appends `more`.
    pub(crate) fn append(&mut self, more: Values) -> Result<(), Error> {
        match (self, more) {
            (Values::Numbers(all), Values::Numbers(more)) => all.extend(more),
            (Values::Texts(all), Values::Texts(more)) => all.extend(more),
            (Values::Fixed(width, all), Values::Fixed(other, more)) if *width == other => all.extend(more),
            _ => return Err(Error::binlog("the column changes its type")),
        }
        Ok(())
    }

    /// The bytes of each value; numbers are little endian.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Cow<'_, [u8]>> {
        (0..self.len()).map(move |index| match self {
            Values::Numbers(numbers) => Cow::Owned(numbers[index].to_le_bytes().to_vec()),
            Values::Texts(texts) => Cow::Borrowed(&texts[index][..]),
            Values::Fixed(width, bytes) => Cow::Borrowed(&bytes[index * width..][..*width]),
        })
    }

    /// Whether the values can be those of a column of this type. Milvus stores a nullable vector as a byte string.
    pub(crate) fn fit(&self, physical: Physical) -> bool {
        match (self, physical.none(), physical) {
            (Values::Texts(vectors), _, Physical::Fixed(width)) => vectors.iter().all(|vector| vector.len() == width),
            (Values::Fixed(width, _), Values::Fixed(wanted, _), _) => *width == wanted,
            (Values::Numbers(_), Values::Numbers(_), _) | (Values::Texts(_), Values::Texts(_), _) => true,
            _ => false,
        }
    }

    /// Whether there are no values.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The rows of a column that may have nulls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    /// The values of the rows that are not null.
    pub values: Values,
    /// For each row, whether it has a value.
    pub valid: Vec<bool>,
}

impl Column {
    /// A column without rows.
    pub fn empty(physical: Physical) -> Column {
        Column { values: physical.none(), valid: Vec::new() }
    }

    /// Appends the rows of `more`.
    ///
    /// # Errors
    /// It has another type.
    pub fn and(mut self, more: Column) -> Result<Column, Error> {
        self.valid.extend(more.valid);
        self.values.append(more.values)?;
        Ok(self)
    }

    /// The rows for which `keep` returns true, in order.
    pub fn only(self, keep: &dyn Fn(usize) -> bool) -> Column {
        let rows = || self.valid.iter().copied().enumerate();
        let kept_values: Vec<bool> = rows().filter(|(_, is_valid)| *is_valid).map(|(row, _)| keep(row)).collect();
        let valid = rows().filter(|(row, _)| keep(*row)).map(|(_, is_valid)| is_valid).collect();
        Column { values: self.values.only(&|position| kept_values[position]), valid }
    }

    /// The values, one for each row.
    ///
    /// # Errors
    /// A row is null.
    pub fn without_nulls(self) -> Result<Values, Error> {
        if self.values.len() != self.valid.len() {
            return Err(Error::binlog("there are nulls in a column without nulls"));
        }
        Ok(self.values)
    }
}
