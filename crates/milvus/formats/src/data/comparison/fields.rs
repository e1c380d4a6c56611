//! Reads and compares the values of rows field by field, so that one that cannot be read leaves the others.

use std::collections::BTreeMap;

use crate::Error;
use crate::data::binlog::take_value;
use crate::data::logical::hidden_dynamic_field;
use crate::data::logical::meta::{CollectionSchema, FieldSchema};
use crate::data::salvage::PrimaryKey;
use crate::data::salvage::schema::type_name;
use crate::data::undo::{RowLayout, decode_floats};
use crate::data::wal::columns::{COLUMNS_OF_INSERT, Column, GEOMETRY, TIMESTAMPTZ};
use crate::data::wal::{Body, LogMessage, Rows};
use crate::ids::{HybridTs, SegmentPath};
use crate::metadata::wire::{Content, fields, put_bytes};

/// The rounding error of a component of a vector of length 1.
const NORMALIZED_TOLERANCE: f64 = 1e-5;

/// For each [`ComparedField`], a row of its layout; `None` if the value was not read.
pub type FieldValues = Vec<Option<Vec<u8>>>;

/// The fields of a collection.
#[derive(Debug)]
pub struct ComparedFields {
    /// The layout of the primary key alone.
    pub key: RowLayout,
    /// The other fields whose values can be compared.
    pub values: Vec<ComparedField>,
    /// The names of the rest: their type is unknown, or a query does not return them as they are stored.
    pub(super) unsupported: Vec<String>,
}

/// A field beside the primary key.
#[derive(Debug)]
pub struct ComparedField {
    pub schema: FieldSchema,
    /// The layout of rows that have only this field.
    pub layout: RowLayout,
}

impl ComparedFields {
    /// The fields of a schema as Milvus describes it.
    ///
    /// # Errors
    /// It has no primary key of a known type.
    pub fn of(schema: &CollectionSchema) -> Result<Self, Error> {
        let lay_out = |field: Option<FieldSchema>| {
            let key = schema.fields.iter().filter(|field| field.is_primary_key).cloned();
            RowLayout::of(&CollectionSchema { fields: key.chain(field).collect(), ..CollectionSchema::default() })
        };
        let dynamic = hidden_dynamic_field(schema).map(FieldSchema::dynamic);

        let mut values = Vec::new();
        let mut unsupported: Vec<String> = schema.struct_array_fields.iter().map(|array| array.name.clone()).collect();
        for field in schema.fields.iter().chain(&dynamic).filter(|field| !field.is_primary_key) {
            match lay_out(Some(FieldSchema { is_function_output: false, ..field.clone() })) {
                Ok(layout) if !matches!(field.data_type, GEOMETRY | TIMESTAMPTZ) => {
                    values.push(ComparedField { schema: field.clone(), layout });
                }
                _ => unsupported.push(field.name.clone()),
            }
        }
        Ok(Self { key: lay_out(None)?, values, unsupported })
    }

    /// The values of `count` rows. `read` returns those of one field, if it can.
    pub fn collect_values(
        &self,
        count: usize,
        read: impl Fn(&ComparedField) -> Option<Vec<Vec<u8>>>,
    ) -> Vec<FieldValues> {
        let mut columns: Vec<_> = self.values.iter().map(|field| read(field).unwrap_or_default().into_iter()).collect();
        (0..count).map(|_| columns.iter_mut().map(Iterator::next).collect()).collect()
    }

    /// The values of an insert's rows at these ascending positions.
    pub fn read_insert(&self, message: &LogMessage<'_>, positions: &[u64]) -> Vec<FieldValues> {
        self.collect_values(positions.len(), |field| field.layout.read_rows(message, positions).ok())
    }

    /// The rows in the encoded `FieldData` of a query's result.
    ///
    /// # Errors
    /// Its keys cannot be read.
    pub fn read_result(&self, columns: &[Vec<u8>]) -> Result<BTreeMap<PrimaryKey, FieldValues>, Error> {
        // A result has the same columns as an insert.
        let mut payload = Vec::new();
        columns.iter().for_each(|column| put_bytes(&mut payload, COLUMNS_OF_INSERT, column));
        let count = Column::of_field(self.key.key_field())?.count_values(&payload) as u64;
        let body = Body::Insert(Rows { path: SegmentPath::new(0, 0, 0), count });
        let insert = LogMessage {
            time: HybridTs(0),
            body,
            payload: &payload,
            transaction: None,
            is_streaming: false,
            unknown_in_header: None,
        };

        let values = self.read_insert(&insert, &Vec::from_iter(0..count));
        Ok(self.key.read_keys(&insert)?.into_iter().zip(values).collect())
    }
}

impl ComparedField {
    /// Whether Milvus may serve the archived value in this form.
    pub(super) fn is_same(&self, mut archived: &[u8], mut served: &[u8]) -> bool {
        if archived == served {
            return true;
        }
        let (Ok(Some(archived)), Ok(Some(served))) = (take_value(&mut archived), take_value(&mut served)) else {
            return false;
        };

        let parse = |json| serde_json::from_slice::<serde_json::Value>(json).ok();
        match type_name(self.schema.data_type).as_str() {
            "JSON" => parse(archived).is_some_and(|value| Some(value) == parse(served)),
            "Array" if !self.schema.has_listed_elements() => unwrap_elements(archived) == unwrap_elements(served),
            "FloatVector" => is_normalized(&decode_floats(archived), &decode_floats(served)),
            _ => false,
        }
    }
}

/// An empty array may or may not name the type of its elements.
fn unwrap_elements(array: &[u8]) -> Vec<u8> {
    let parts = fields(array).flatten().map(|field| match field.content {
        Content::Bytes(bytes) => bytes,
        Content::Number(_) | Content::Fixed => &[],
    });
    parts.flatten().copied().collect()
}

/// An index for the cosine may keep only the direction of a vector.
fn is_normalized(archived: &[f64], served: &[f64]) -> bool {
    let length = archived.iter().map(|component| component * component).sum::<f64>().sqrt();
    archived.iter().zip(served).all(|(archived, served)| (archived / length - served).abs() <= NORMALIZED_TOLERANCE)
}
