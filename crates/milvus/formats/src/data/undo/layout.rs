//! One form for a row, whether it comes from a binlog or from a message.
//!
//! ```text
//! row = for each field that a client writes, except the key: length 4 | value        a null has the length 2^32 - 1
//! ```
//! The vectors that a model has computed may follow in the same form. Values are those of binlogs. Equal rows have equal bytes.

use crate::Error;
use crate::data::binlog::{self, ListForm, append_value, split_elements, take_value};
use crate::data::logical::hidden_dynamic_field;
use crate::data::logical::meta::{CollectionSchema, FieldSchema};
use crate::data::long_texts::TEXT;
use crate::data::salvage::PrimaryKey;
use crate::data::salvage::schema::type_name;
use crate::data::wal::columns::{Column, GEOMETRY, decode_deleted_keys, invalid};
use crate::data::wal::{Body, LogMessage};

/// Vectors of one model for the same text differ by less than this share of their length.
const MODEL_NOISE_MAX: f64 = 0.05;

/// The fields of a collection that a client writes. Milvus computes the outputs of functions again.
#[derive(Clone, Debug)]
pub struct RowLayout {
    pub(super) key: Field,
    pub(super) fields: Vec<Field>,
    /// The number of first fields that a request has.
    pub(super) written_count: usize,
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
    fn of(collection: &CollectionSchema, schema: &FieldSchema, parent: Option<String>) -> Result<Self, Error> {
        let column = Column::of_field_in(collection, schema)?;
        let default = match column.read_default() {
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
        let dynamic = hidden_dynamic_field(schema).map(FieldSchema::dynamic);
        let plain = schema.fields.iter().chain(&dynamic).filter(|field| !field.is_function_output);
        let members =
            schema.struct_array_fields.iter().flat_map(|array| array.fields.iter().map(|one| (one, Some(&array.name))));

        let mut key = None;
        let mut fields = Vec::new();
        for (field, parent) in plain.map(|field| (field, None)).chain(members) {
            let field = Field::of(schema, field, parent.cloned())?;
            if field.schema.is_primary_key { key = Some(field) } else { fields.push(field) }
        }
        let key = key.ok_or_else(|| invalid("the collection has no primary key"))?;
        Ok(Self { key, written_count: fields.len(), fields })
    }

    /// Like `of`, but with the vectors that a model computes. `are_accepted`: Milvus takes them from a request, too.
    ///
    /// # Errors
    /// As [`RowLayout::of`].
    pub fn with_embeddings(schema: &CollectionSchema, are_accepted: bool) -> Result<Self, Error> {
        let mut layout = Self::of(schema)?;
        for field in schema.fields.iter().filter(|field| field.is_function_output && field.vector_len().is_some()) {
            layout.fields.push(Field::of(schema, field, None)?);
        }
        if are_accepted {
            layout.written_count = layout.fields.len();
        }
        Ok(layout)
    }

    /// Whether rows end with vectors that Milvus computes again.
    pub fn has_computed_fields(&self) -> bool {
        self.written_count < self.fields.len()
    }

    /// Splits a row into the values that a request has, and those that Milvus computes.
    pub fn split_row<'r>(&self, row: &'r [u8]) -> (&'r [u8], &'r [u8]) {
        let mut rest = row;
        if self.has_computed_fields() && (0..self.written_count).all(|_| take_value(&mut rest).is_ok()) {
            row.split_at(row.len() - rest.len())
        } else {
            (row, &[])
        }
    }

    /// Whether the computed values of two rows can be results of the same model.
    pub fn are_similar(&self, mut one: &[u8], mut other: &[u8]) -> bool {
        self.fields[self.written_count..].iter().all(|field| {
            let read = |rest: &mut &[u8]| read_numbers(field, take_value(rest).ok().flatten().unwrap_or_default());
            let one = read(&mut one);
            let other = read(&mut other);

            let distance: f64 = one.iter().zip(&other).map(|(one, other)| (one - other).powi(2)).sum();
            let length: f64 = one.iter().map(|number| number.powi(2)).sum();
            one.len() == other.len() && distance.sqrt() <= MODEL_NOISE_MAX * length.sqrt()
        })
    }

    /// The field of the primary key.
    pub fn key_field(&self) -> &FieldSchema {
        &self.key.schema
    }

    /// The IDs of the other fields, in the order of a row.
    pub fn field_ids(&self) -> impl Iterator<Item = i64> {
        self.fields.iter().map(|field| field.schema.field_id)
    }

    /// The form in which the field with this index is read, if it is stored as lists.
    pub fn list_form(&self, index: usize) -> ListForm {
        self.fields[index].schema.list_form()
    }

    /// The IDs of those that are TEXT fields.
    pub fn text_field_ids(&self) -> impl Iterator<Item = i64> {
        self.fields.iter().filter(|field| field.schema.data_type == TEXT).map(|field| field.schema.field_id)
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
        message.check_understood()?;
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
            let column = field.column.read(message, inserted.count as usize)?;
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
        if !column.values.fit(field.column.physical()) {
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
        if let Some(sibling) = column.sibling()
            && let Some(position) = self.field_ids().take(index).position(|id| id == sibling.field_id)
            && newest_field < schema.field_id
        {
            for row in rows {
                let of_sibling = split_elements(row)?.get(position).copied().flatten();
                let nulls = of_sibling.map(|value| sibling.imitate_with_nulls(value)).transpose()?;
                append_value(row, nulls.as_deref());
            }
            return Ok(());
        }

        if column.read_default()?.is_none() || newest_field > schema.field_id {
            return Err(invalid(format!("a segment is missing the field {}", schema.name)));
        }
        rows.iter_mut().for_each(|row| append_value(row, default.as_deref()));
        Ok(())
    }
}

/// The components of a vector of floats.
pub(crate) fn decode_floats(vector: &[u8]) -> Vec<f64> {
    vector.as_chunks().0.iter().map(|bytes| f64::from(f32::from_le_bytes(*bytes))).collect()
}

/// A model's vectors have floats or bytes.
fn read_numbers(field: &Field, vector: &[u8]) -> Vec<f64> {
    if type_name(field.schema.data_type) == "FloatVector" {
        decode_floats(vector)
    } else {
        vector.iter().map(|byte| f64::from(byte.cast_signed())).collect()
    }
}
