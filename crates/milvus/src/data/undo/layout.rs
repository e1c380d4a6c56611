//! One form for a row, whether it comes from a binlog or from a message.
//!
//! ```text
//! row = for each field that a client writes, except the key: length 4 | value        a null has the length 2^32 - 1
//! ```
//! Values are those of binlogs. Equal rows have equal bytes.

use crate::data::binlog::{self, Physical, Values};
use crate::data::logical::hidden_dynamic_field;
use crate::data::logical::meta::{CollectionSchema, FieldSchema};
use crate::data::salvage::PrimaryKey;
use crate::data::wal::columns::{ARRAY_OF_VECTORS, Column, GEOMETRY, JSON, decode_deleted_keys};
use crate::data::wal::{Body, LogMessage};
use crate::metadata::wire::{Content, fields, read_bytes};
use crate::{Error, ErrorKind};

const NULL_LEN: u32 = u32::MAX;
/// The field of a `VectorField` whose floats are in a message of their own.
pub(super) const FLOAT_VECTORS: u32 = 2;

/// The fields of a collection that a client writes. Milvus computes the outputs of functions again.
#[derive(Clone, Debug)]
pub struct RowLayout {
    pub(super) key: Field,
    pub(super) fields: Vec<Field>,
}

#[derive(Clone, Debug)]
pub(super) struct Field {
    pub(super) schema: FieldSchema,
    pub(super) column: Column,
    /// The name of the array of structs that it is a member of.
    pub(super) parent: Option<String>,
    /// What Milvus makes of a null in a request. Rows from before the field was added can have nulls nevertheless.
    default: Option<Vec<u8>>,
}

impl Field {
    fn of(schema: &FieldSchema, parent: Option<String>) -> Result<Self, Error> {
        // dynamic fields may have been turned on later
        let column =
            Column::of_field(&FieldSchema { nullable: schema.nullable || schema.is_dynamic, ..schema.clone() })?;
        let default = match column.read_default() {
            _ if schema.is_dynamic => Some(b"{}".to_vec()),
            Ok(Some(default)) => default.values.iter().next().map(|value| value.to_vec()),
            Ok(None) | Err(_) => None,
        };
        Ok(Self { schema: schema.clone(), column, parent, default })
    }
}

impl RowLayout {
    /// The layout for a schema as Milvus describes it.
    ///
    /// # Errors
    /// The type of a field is unknown.
    pub fn of(schema: &CollectionSchema) -> Result<Self, Error> {
        let dynamic = hidden_dynamic_field(schema).map(|field_id| FieldSchema {
            field_id,
            name: "$meta".into(),
            data_type: JSON,
            is_dynamic: true,
            ..FieldSchema::default()
        });
        let plain = schema.fields.iter().chain(&dynamic).filter(|field| !field.is_function_output);
        let members =
            schema.struct_array_fields.iter().flat_map(|array| array.fields.iter().map(|one| (one, Some(&array.name))));

        let mut key = None;
        let mut fields = Vec::new();
        for (schema, parent) in plain.map(|field| (field, None)).chain(members) {
            let field = Field::of(schema, parent.cloned())?;
            if schema.is_primary_key { key = Some(field) } else { fields.push(field) }
        }
        Ok(Self { key: key.ok_or_else(|| invalid("the collection has no primary key"))?, fields })
    }

    /// The field of the primary key.
    pub fn key_field(&self) -> &FieldSchema {
        &self.key.schema
    }

    /// The IDs of the other fields, in the order of a row.
    pub fn field_ids(&self) -> impl Iterator<Item = i64> {
        self.fields.iter().map(|field| field.schema.field_id)
    }

    /// Whether fields were added after the dynamic one, so that [`RowLayout::find_hidden_name`] may find one.
    pub fn may_hide_names(&self) -> bool {
        let dynamic = self.fields.iter().find(|field| field.schema.is_dynamic);
        dynamic.is_some_and(|dynamic| self.field_ids().any(|id| id > dynamic.schema.field_id))
    }

    /// A dynamic field of a row whose name is now that of a field of the schema. Milvus rejects such a row.
    pub fn find_hidden_name(&self, mut row: &[u8]) -> Option<&str> {
        let mut values = self.fields.iter().map(|field| (field, take_value(&mut row)));
        let json = values.find(|(field, _)| field.schema.is_dynamic)?.1.ok()??;
        let dynamic: serde_json::Map<_, _> = serde_json::from_slice(json).ok()?;
        let plain = self.fields.iter().filter(|field| field.parent.is_none());
        plain.map(|field| field.schema.name.as_str()).find(|name| dynamic.contains_key(*name))
    }

    /// The keys of an insert or a delete.
    ///
    /// # Errors
    /// They cannot be read, for example because Milvus has encrypted the message.
    pub fn read_keys(&self, message: &LogMessage<'_>) -> Result<Vec<PrimaryKey>, Error> {
        let (keys, count) = match message.body {
            Body::Delete(rows) => (decode_deleted_keys(message), rows.count),
            Body::Insert(rows) => {
                let values = self.key.column.read(message, rows.count as usize)?.without_nulls()?;
                (PrimaryKey::from_values(values).unwrap_or_default(), rows.count)
            }
            _ => return Ok(Vec::new()),
        };
        if keys.len() as u64 == count { Ok(keys) } else { Err(invalid("the keys of a message cannot be read")) }
    }

    /// The rows of an insert at these ascending positions.
    ///
    /// # Errors
    /// The message lacks a field, or is invalid.
    pub fn read_rows(&self, message: &LogMessage<'_>, positions: &[u64]) -> Result<Vec<Vec<u8>>, Error> {
        let (Body::Insert(inserted), false) = (message.body, positions.is_empty()) else { return Ok(Vec::new()) };
        let mut rows = vec![Vec::new(); positions.len()];
        for (index, field) in self.fields.iter().enumerate() {
            let mut column = field.column.read(message, inserted.count as usize)?;
            if let (ARRAY_OF_VECTORS, Values::Texts(arrays)) = (field.schema.data_type, &mut column.values) {
                arrays.iter_mut().for_each(|array| *array = unwrap_vectors(array));
            }
            self.append_field(index, (&column, 0), positions, &mut rows)?;
        }
        Ok(rows)
    }

    /// Appends the field with this index to `rows`, which are at these ascending positions. The column begins at the
    /// position `first`; rows outside of it are not changed.
    ///
    /// # Errors
    /// The column has another type than the field.
    pub fn append_field(
        &self,
        index: usize,
        (column, first): (&binlog::Column, u64),
        positions: &[u64],
        rows: &mut [Vec<u8>],
    ) -> Result<(), Error> {
        let field = &self.fields[index];
        if !has_type(&column.values, field.column.physical()) {
            return Err(invalid(format!(
                "the stored values of {} have another type than the field",
                field.schema.name
            )));
        }

        let skipped = positions.partition_point(|position| *position < first);
        let mut wanted = positions.iter().zip(rows).skip(skipped).peekable();
        let mut values = column.values.iter();
        for (position, is_valid) in (first..).zip(&column.valid) {
            let value = if *is_valid { values.next() } else { None };
            if let Some((_, row)) = wanted.next_if(|(wanted, _)| **wanted == position) {
                // Milvus 2.6.3 flushes a null geometry as an empty one
                let value = value.as_deref().filter(|value| !(value.is_empty() && field.schema.data_type == GEOMETRY));
                append_value(row, value.or(field.default.as_deref()));
            }
        }
        Ok(())
    }

    /// Appends the field with this index to rows that were inserted before it was added.
    ///
    /// # Errors
    /// Every row must have this field, or the newest field of these rows was added after it.
    pub fn append_default(&self, index: usize, newest_field: i64, rows: &mut [Vec<u8>]) -> Result<(), Error> {
        let Field { schema, column, default, .. } = &self.fields[index];
        if column.read_default()?.is_none() || newest_field > schema.field_id {
            return Err(invalid(format!("a segment lacks the field {}", schema.name)));
        }
        rows.iter_mut().for_each(|row| append_value(row, default.as_deref()));
        Ok(())
    }
}

/// Removes the next value from the rest of a row; `None` for a null.
pub(super) fn take_value<'r>(rest: &mut &'r [u8]) -> Result<Option<&'r [u8]>, Error> {
    let cut = || invalid("a row has too few values");
    let (len, after) = rest.split_first_chunk().ok_or_else(cut)?;
    *rest = after;
    match u32::from_le_bytes(*len) {
        NULL_LEN => Ok(None),
        len => rest.split_off(..len as usize).map(Some).ok_or_else(cut),
    }
}

pub(super) fn invalid(cause: impl Into<std::borrow::Cow<'static, str>>) -> Error {
    Error::new(ErrorKind::Unconvertible, cause)
}

fn append_value(row: &mut Vec<u8>, value: Option<&[u8]>) {
    row.extend(value.map_or(NULL_LEN, |value| value.len() as u32).to_le_bytes());
    row.extend_from_slice(value.unwrap_or_default());
}

fn has_type(values: &Values, physical: Physical) -> bool {
    match (values, physical.none()) {
        (Values::Fixed(width, _), Values::Fixed(wanted, _)) => *width == wanted,
        (Values::Numbers(_), Values::Numbers(_)) | (Values::Texts(_), Values::Texts(_)) => true,
        _ => false,
    }
}

/// The bytes of the vectors in an encoded `VectorField`.
fn unwrap_vectors(encoded: &[u8]) -> Vec<u8> {
    let parts = fields(encoded).flatten().map(|field| match field.content {
        Content::Bytes(floats) if field.number == FLOAT_VECTORS => read_bytes(floats, 1).collect::<Vec<_>>().concat(),
        Content::Bytes(bytes) => bytes.to_vec(),
        Content::Number(_) | Content::Fixed => Vec::new(),
    });
    parts.flatten().collect()
}
