//! What the logs say about a collection and its fields.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::IgnoredAny;

use super::structs::split_name;
use super::{ARRAY, DYNAMIC_NAME, INT64, JSON, SPARSE, Schema, VARCHAR, type_name, type_number};
use crate::data::binlog::{Annotation, Column, ColumnType, Physical, Values};
use crate::data::wal::columns::{ARRAY_OF_VECTORS, GEOMETRY, TIMESTAMPTZ};
use crate::{Error, ErrorKind};

const BINARY_VECTOR: i32 = 100;
const FLOAT_VECTOR: i32 = 101;
/// The data types of dense vectors, with the bits of one dimension.
const ELEMENT_BITS: [(i32, u64); 5] = [(FLOAT_VECTOR, 32), (102, 16), (103, 16), (105, 8), (BINARY_VECTOR, 1)];
/// The bytes of one element of a sparse vector: its index and its value.
const SPARSE_ELEMENT_LEN: usize = 8;

/// Properties of a field, as found in the logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObservedField {
    /// Milvus's number of the data type.
    pub data_type: i32,
    /// Physical type of the values.
    pub physical: Option<Physical>,
    /// Whether other data types are stored in the same way, so that `data_type` is only the most likely one.
    pub is_type_guessed: bool,
    /// Whether a column group allows nulls in it.
    pub is_nullable: bool,
}

impl ObservedField {
    /// A field whose logs name its data type.
    pub fn certain(data_type: i32, physical: Option<Physical>) -> ObservedField {
        ObservedField { data_type, physical, is_type_guessed: false, is_nullable: false }
    }

    /// A field in a column group, which has only Parquet's type. `None` if that is not supported.
    pub fn of_column(column: &ColumnType) -> Option<ObservedField> {
        if let Some(width) = column.item_len {
            return Some(ObservedField::certain(ARRAY_OF_VECTORS, Some(Physical::Fixed(width))));
        }

        let (data_type, is_type_guessed) = match (column.physical?, column.annotation) {
            (Physical::Bool, _) => (1, false),
            (Physical::Int32, Annotation::Int8) => (2, false),
            (Physical::Int32, Annotation::Int16) => (3, false),
            (Physical::Int32, _) => (4, false),
            (Physical::Int64, _) => (INT64, true),
            (Physical::Float, _) => (10, false),
            (Physical::Double, _) => (11, false),
            (Physical::Text, Annotation::Text) => (VARCHAR, false),
            (Physical::Text, _) if split_name(&column.name).is_some() => (ARRAY, false),
            (Physical::Text, _) => (JSON, column.name != DYNAMIC_NAME),
            (Physical::Fixed(width), _) => (guess_vector_type(width), true),
        };
        Some(ObservedField { data_type, physical: column.physical, is_type_guessed, is_nullable: column.is_optional })
    }

    /// The data types that the field may have.
    pub fn possible_types(&self) -> Vec<i32> {
        match self.physical {
            Some(Physical::Int64) if self.is_type_guessed => vec![INT64, TIMESTAMPTZ],
            Some(Physical::Text) if self.is_type_guessed => {
                let vectors = ELEMENT_BITS.iter().map(|(data_type, _)| *data_type).filter(|_| self.is_nullable);
                [JSON, ARRAY, SPARSE, GEOMETRY].into_iter().chain(vectors).collect()
            }
            Some(Physical::Fixed(width)) if self.is_type_guessed => {
                let fitting = ELEMENT_BITS.iter().filter(|(_, bits)| (width as u64 * 8).is_multiple_of(*bits));
                fitting.map(|(data_type, _)| *data_type).collect()
            }
            _ => vec![self.data_type],
        }
    }

    /// What both observations say about one field; `None` if they contradict each other.
    pub fn merge(self, other: ObservedField) -> Option<ObservedField> {
        let (better, worse) = if self.is_type_guessed { (other, self) } else { (self, other) };
        let agree = self.physical == other.physical && worse.possible_types().contains(&better.data_type);
        agree.then_some(ObservedField { is_nullable: self.is_nullable || other.is_nullable, ..better })
    }

    /// The dimension, if this is a vector.
    pub fn dim(&self) -> Option<u64> {
        self.dim_as(self.guess_element_type().unwrap_or(self.data_type))
    }

    /// The most likely type of the vectors, if this is an array of them.
    pub(super) fn guess_element_type(&self) -> Option<i32> {
        let (ARRAY_OF_VECTORS, Some(Physical::Fixed(width))) = (self.data_type, self.physical) else { return None };
        Some(guess_vector_type(width))
    }

    /// The dimension that its vectors have if they are of this type.
    pub(super) fn dim_as(&self, vector_type: i32) -> Option<u64> {
        let Some(Physical::Fixed(width)) = self.physical else { return None };
        let (_, bits) = ELEMENT_BITS.iter().find(|(data_type, _)| *data_type == vector_type)?;
        Some(width as u64 * 8 / bits)
    }
}

/// Properties of a collection, as found in the logs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObservedSchema {
    /// The collection ID in the bucket.
    pub collection: i64,
    /// The fields by ID, without system fields.
    pub fields: BTreeMap<i64, ObservedField>,
    /// The names of the fields that are in column groups.
    pub names: BTreeMap<i64, String>,
    /// The fields with BM25 statistics, which a function has filled.
    pub term_fields: BTreeSet<i64>,
    /// The field with statistics, which is the primary key.
    pub key: Option<i64>,
    /// Whether the primary keys equal the generated row IDs, if this was checked.
    pub keys_are_row_ids: Option<bool>,
    /// The partition IDs.
    pub partitions: BTreeSet<i64>,
    /// Length of the longest string key in bytes.
    pub key_len_max: Option<usize>,
}

impl ObservedSchema {
    /// The most likely primary key: the field with statistics, else the only field with a suitable type.
    pub fn likely_key(&self) -> Option<i64> {
        let could = |field: &ObservedField| matches!(field.data_type, INT64 | VARCHAR);
        self.key.or_else(|| self.fields.iter().find(|(_, field)| could(field)).map(|(id, _)| *id))
    }
}

impl Schema {
    /// Checks rows from a column group against their field. Milvus would import byte strings of another type without an
    /// error.
    ///
    /// # Errors
    /// What does not fit, and what to change in the schema.
    pub fn check_rows(&self, id: i64, column: &Column) -> Result<(), Error> {
        let Some(field) = self.fields.iter().find(|field| field.id == id) else { return Ok(()) };
        let name = &field.name;
        if !field.nullable && !field.dynamic && column.valid.contains(&false) {
            return Err(Error::new(ErrorKind::Schema, format!("field {name} has nulls, and needs `nullable: true`")));
        }

        let Values::Texts(values) = &column.values else { return Ok(()) };
        let element_type = field.element_type.as_deref().and_then(type_number);
        let fits = |value: &Vec<u8>| match self.data_type(id) {
            JSON => is_json(value),
            ARRAY => array_elements(value).is_some_and(|types| element_type.is_some_and(|own| types.contains(&own))),
            SPARSE => value.len().is_multiple_of(SPARSE_ELEMENT_LEN) && !is_json(value),
            GEOMETRY => is_geometry(value),
            other => {
                let bits = ELEMENT_BITS.iter().find(|(data_type, _)| *data_type == other);
                bits.is_none_or(|(_, bits)| {
                    field.dim.map(|dim| dim.saturating_mul(*bits)) == Some(value.len() as u64 * 8)
                })
            }
        };
        let Some(other) = values.iter().find(|value| !value.is_empty() && !fits(value)) else { return Ok(()) };

        let likely = match array_elements(other) {
            _ if is_json(other) => type_name(JSON),
            Some(types) => {
                format!("an Array of {}", types.iter().copied().map(type_name).collect::<Vec<_>>().join(" or "))
            }
            None if is_geometry(other) => type_name(GEOMETRY),
            None if field.nullable && values.iter().all(|value| value.len() == other.len()) => {
                format!(
                    "a vector of {} bytes, such as a FloatVector with dim {}, or a {}",
                    other.len(),
                    other.len() / 4,
                    type_name(SPARSE)
                )
            }
            None => type_name(SPARSE),
        };
        let declared =
            field.element_type.as_ref().map_or(field.kind.clone(), |element| format!("{} of {element}", field.kind));
        Err(Error::new(
            ErrorKind::Schema,
            format!("field {name} is {declared} in the schema, but has a value that looks like {likely}"),
        ))
    }
}

fn guess_vector_type(width: usize) -> i32 {
    if width.is_multiple_of(4) { FLOAT_VECTOR } else { BINARY_VECTOR }
}

/// Well-known binary begins with its byte order, and one of seven types. Further coordinates add thousands to the type.
fn is_geometry(value: &[u8]) -> bool {
    let [1, low, high, 0, 0, ..] = *value else { return false };
    (1..=7).contains(&(u16::from_le_bytes([low, high]) % 1000))
}

fn is_json(value: &[u8]) -> bool {
    serde_json::from_slice::<IgnoredAny>(value).is_ok()
}

/// The possible element types of an array; `None` if the bytes are none. An array is Milvus's `ScalarField`: a protobuf
/// message with one embedded message, whose field number tells the type.
fn array_elements(value: &[u8]) -> Option<&'static [i32]> {
    const EMBEDDED: u8 = 2;
    const ELEMENT_TYPES: [&[i32]; 6] = [&[1], &[2, 3, 4], &[INT64], &[10], &[11], &[VARCHAR]];

    let (tag, mut rest) = value.split_first()?;
    let len = prost::encoding::decode_varint(&mut rest).ok()?;
    if tag & 7 != EMBEDDED || len != rest.len() as u64 {
        return None;
    }
    ELEMENT_TYPES.get(usize::from(tag >> 3).checked_sub(1)?).copied()
}
