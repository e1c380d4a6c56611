//! The values of TEXT fields in storage version 3.
//!
//! ```text
//! value in a column group = 0 | the text
//!                           1 | unused 3 | UUID 16 | row 4      in <partition>/lobs/<field>/_data/<UUID>.vx
//! ```
//! Milvus puts a text of at least `dataNode.text.inlineThreshold` bytes into such a file, whose format is Vortex.
//! Eyrie reads only what its release 0.56 writes for one column of texts without nulls. All else is an error.

mod arrays;
mod file;
mod tables;

pub use self::file::{LongTextFile, TextChunk};
use crate::data::binlog::{Column, Values};
use crate::{Error, ErrorKind};

/// Milvus's number of the data type TEXT.
pub const TEXT: i32 = 25;

const DAMAGED: Error = Error::constant(ErrorKind::Unconvertible, "it is not a valid Vortex file of texts");
const NO_TEXT: Error = Error::binlog("a value of a TEXT field is neither a text nor a reference to one");

/// Where a long text is.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LongText {
    /// The name of its file, without a folder.
    pub file: String,
    /// The text's row in that file.
    pub row: u64,
}

/// Some rows of a TEXT field, whose long texts are not read yet.
#[derive(Debug)]
pub struct TextColumn {
    /// The rows that are not null, each with its position in the column.
    values: Vec<(u64, StoredText)>,
    valid: Vec<bool>,
}

#[derive(Debug)]
enum StoredText {
    Inline(Vec<u8>),
    Long(LongText),
}

impl TextColumn {
    /// Parses the values as a column group has them.
    ///
    /// # Errors
    /// A value has an unknown form.
    pub fn parse(column: Column) -> Result<Self, Error> {
        let Column { values: Values::Texts(values), valid } = column else { return Err(NO_TEXT) };
        let positions = (0_u64..).zip(&valid).filter(|(_, is_valid)| **is_valid).map(|(position, _)| position);
        let parsed = positions.zip(values).map(|(position, value)| Ok((position, StoredText::parse(value)?)));
        let values = parsed.collect::<Result<_, Error>>()?;
        Ok(Self { values, valid })
    }

    /// The long texts, each with its position in the column.
    pub fn long_texts(&self) -> impl Iterator<Item = (u64, &LongText)> {
        self.values.iter().filter_map(|(position, value)| match value {
            StoredText::Long(text) => Some((*position, text)),
            StoredText::Inline(_) => None,
        })
    }

    /// The column with plain texts. `read` returns the long text at a position.
    ///
    /// # Errors
    /// Those of `read`.
    pub fn fill<E>(self, mut read: impl FnMut(u64, &LongText) -> Result<Vec<u8>, E>) -> Result<Column, E> {
        let texts = self.values.into_iter().map(|(position, value)| match value {
            StoredText::Inline(text) => Ok(text),
            StoredText::Long(text) => read(position, &text),
        });
        Ok(Column { values: Values::Texts(texts.collect::<Result<_, E>>()?), valid: self.valid })
    }
}

impl StoredText {
    fn parse(value: Vec<u8>) -> Result<Self, Error> {
        match value.as_slice() {
            [0, text @ ..] => Ok(Self::Inline(text.to_vec())),
            [1, _, _, _, uuid @ .., _, _, _, _] if uuid.len() == 16 => {
                let parts = [0..4, 4..6, 6..8, 8..10, 10..16].map(|part| eyrie_basics::hex(&uuid[part]));
                let row = tables::read_number(&value, 20, 4)?;
                Ok(Self::Long(LongText { file: format!("{}.vx", parts.join("-")), row }))
            }
            _ => Err(NO_TEXT),
        }
    }
}

/// The error for a part of Vortex that is not read.
fn refuse(kind: &str, name: &str) -> Error {
    Error::new(ErrorKind::Unconvertible, format!("its {kind} `{}` is not supported", name.escape_debug()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_texts_lose_their_flag_and_long_ones_are_asked_for() {
        let reference: Vec<u8> = [1, 0, 0, 0].into_iter().chain(0xf0..=0xff).chain([2, 1, 0, 0]).collect();
        let values = Values::Texts(vec![b"\0short".to_vec(), reference, vec![0]]);
        let valid = vec![true, false, true, true];

        let column = TextColumn::parse(Column { values, valid: valid.clone() }).unwrap();

        let long = LongText { file: "f0f1f2f3-f4f5-f6f7-f8f9-fafbfcfdfeff.vx".into(), row: 258 };
        assert_eq!(column.long_texts().collect::<Vec<_>>(), [(2, &long)]);
        let filled = column.fill(|_, _| Ok::<_, Error>(b"long".to_vec())).unwrap();
        assert_eq!(filled, Column { values: Values::Texts(vec![b"short".to_vec(), b"long".to_vec(), vec![]]), valid });
    }

    #[test]
    fn a_value_without_a_known_flag_is_not_taken_for_a_text() {
        for value in [&b""[..], b"plain", &[1; 23], &[1; 25]] {
            let column = Column { values: Values::Texts(vec![value.to_vec()]), valid: vec![true] };
            assert!(TextColumn::parse(column).is_err(), "{value:?}");
        }
    }
}
