//! Compares the binlogs of segments with the schema of their collection.
//!
//! A field may lack binlogs only if it can be newer than the segment. Since Milvus 2.6, fields can be added: they are
//! nullable, have a default, are the dynamic field or the output of a function, and get a higher ID than all others.

use std::collections::BTreeMap;
use std::fmt;

use super::layout::COLUMN_GROUPS;
use super::meta::{CollectionBackup, CollectionSchema, FieldSchema, SegmentBackup};
use crate::Release;
use crate::data::salvage::schema::FIELD_FIRST;

/// Milvus's own fields: the row ID and the timestamp. In storage version 2 they are in the first column group.
const SYSTEM_FIELDS: [(i64, &str); 2] = [(0, "RowID"), (1, "Timestamp")];
/// The lowest number of a vector's data type.
const VECTOR_TYPE_MIN: i32 = 100;
/// Numbers of data types from this one on are structs.
const STRUCT_TYPE_MIN: i32 = 200;

/// A segment that lacks binlogs of some fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncompleteSegment {
    /// Database and name of its collection.
    pub collection: String,
    pub segment_id: i64,
    /// Names of the fields.
    pub fields: Vec<String>,
    /// False for column groups: the metadata does not say which fields each one has, so Milvus's default is assumed.
    pub is_certain: bool,
}

impl fmt::Display for IncompleteSegment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { collection, segment_id, fields, .. } = self;
        let noun = if fields.len() == 1 { "field" } else { "fields" };
        write!(f, "segment {segment_id} of {collection} is missing binlogs of the {noun} {}", fields.join(", "))
    }
}

/// Applies [`check_segment`] to all segments of a collection.
pub fn incomplete_segments(collection: &CollectionBackup, release: &str) -> impl Iterator<Item = IncompleteSegment> {
    collection.segments().filter_map(move |segment| check_segment(collection, segment, release))
}

/// Returns what a segment lacks, if anything. `release` is the version that Milvus reports, such as `v2.3.5`.
pub fn check_segment(
    collection: &CollectionBackup,
    segment: &SegmentBackup,
    release: &str,
) -> Option<IncompleteSegment> {
    let schema = collection.schema.as_ref()?;
    let logs = segment.binlogs.iter().filter(|field| !field.binlogs.is_empty());
    let counts: BTreeMap<i64, usize> = logs.map(|field| (field.field_id, field.binlogs.len())).collect();
    let has_rows = segment.num_of_rows > 0 || !counts.is_empty();
    if segment.is_l0 || !has_rows || segment.storage_version > COLUMN_GROUPS || collection.snapshot_backup.is_some() {
        return None;
    }

    let is_certain = segment.storage_version < COLUMN_GROUPS;
    let fields = if is_certain { missing_fields(schema, &counts, release) } else { missing_groups(schema, &counts) };
    let collection = format!("{}.{}", collection.database(), collection.collection_name);
    (!fields.is_empty()).then_some(IncompleteSegment { collection, segment_id: segment.segment_id, fields, is_certain })
}

/// Whether this data type is a vector.
pub fn is_vector_type(data_type: i32) -> bool {
    (VECTOR_TYPE_MIN..STRUCT_TYPE_MIN).contains(&data_type)
}

/// The ID of the dynamic field, if the schema has one but leaves it out, as Milvus's API does. It follows the fields
/// with which the collection was created, and precedes those that were added. If a dropped field precedes it, the
/// schema must have it: see [`CollectionSchema::set_dynamic_field`].
pub(crate) fn hidden_dynamic_field(schema: &CollectionSchema) -> Option<i64> {
    if !schema.enable_dynamic_field || schema.fields.iter().any(|field| field.is_dynamic) {
        return None;
    }
    list_unused_ids(schema).next()
}

/// The IDs that no field of the schema has, without an end.
pub(super) fn list_unused_ids(schema: &CollectionSchema) -> impl Iterator<Item = i64> {
    let arrays = schema.struct_array_fields.iter();
    let of_arrays = arrays.flat_map(|array| array.fields.iter().map(|field| field.field_id).chain([array.field_id]));
    let used: Vec<i64> = schema.fields.iter().map(|field| field.field_id).chain(of_arrays).collect();
    (FIELD_FIRST..).filter(move |id| !used.contains(id))
}

/// With one folder per field, all fields of a segment have the same number of binlogs.
fn missing_fields(schema: &CollectionSchema, counts: &BTreeMap<i64, usize>, release: &str) -> Vec<String> {
    let expected = counts.values().copied().max().unwrap_or(1);
    let newest = counts.keys().copied().max().unwrap_or_default();
    let is_schema_fixed = release.parse::<Release>().is_ok_and(|release| release < Release::V2_6);
    let is_missing = |field: &&FieldSchema| match counts.get(&field.field_id) {
        Some(count) => *count < expected,
        None if field.is_function_output => false,
        None => is_schema_fixed || field.field_id < newest || !can_be_added(field),
    };

    let system = SYSTEM_FIELDS.iter().filter(|(id, _)| counts.get(id) != Some(&expected));
    let mut missing: Vec<String> = system.map(|(_, name)| (*name).to_owned()).collect();
    missing.extend(user_fields(schema).filter(is_missing).map(|field| field.name.clone()));

    // Milvus leaves the dynamic field out of the schema that it returns. It follows the user's fields.
    let last = user_fields(schema).map(|field| field.field_id).max();
    if hidden_dynamic_field(schema).is_some() && is_schema_fixed && last.is_some_and(|last| newest <= last) {
        missing.push("$meta".into());
    }
    missing
}

/// Each vector has a column group of its own, with the ID of its field. Other fields may share groups in any way.
fn missing_groups(schema: &CollectionSchema, counts: &BTreeMap<i64, usize>) -> Vec<String> {
    let is_vector = |field: &&FieldSchema| is_vector_type(field.data_type);
    let vectors = user_fields(schema).filter(is_vector).filter(|field| !can_be_added(field));
    let required = [SYSTEM_FIELDS[0]].into_iter().chain(vectors.map(|field| (field.field_id, field.name.as_str())));
    required.filter(|(id, _)| !counts.contains_key(id)).map(|(_, name)| name.to_owned()).collect()
}

/// Old releases of milvus-backup did not record the IDs of fields; such fields can't be checked.
fn user_fields(schema: &CollectionSchema) -> impl Iterator<Item = &FieldSchema> {
    let of_structs = schema.struct_array_fields.iter().filter(|array| !array.nullable).flat_map(|array| &array.fields);
    schema.fields.iter().chain(of_structs).filter(|field| field.field_id >= FIELD_FIRST)
}

fn can_be_added(field: &FieldSchema) -> bool {
    let has_default = field.default_value.as_ref().is_some_and(|value| !value.is_null())
        || !field.default_value_proto.is_empty()
        || !field.default_value_base64.is_empty();
    field.nullable || has_default || field.is_dynamic || field.is_function_output
}

#[cfg(test)]
mod tests {
    use super::super::meta::{FieldLogs, Log};
    use super::*;

    /// The missing fields of a segment with one binlog for each of these IDs.
    fn missing(release: &str, storage_version: i64, ids: &[i64]) -> Vec<String> {
        let field = |field_id, name: &str, data_type| FieldSchema {
            field_id,
            name: name.into(),
            data_type,
            ..Default::default()
        };
        let fields = vec![
            field(100, "id", 5),
            field(101, "vector", 101),
            FieldSchema { is_function_output: true, ..field(102, "sparse", 104) },
            FieldSchema { nullable: true, ..field(103, "note", 21) },
        ];
        let schema = CollectionSchema { fields, enable_dynamic_field: true, ..Default::default() };
        let collection = CollectionBackup { schema: Some(schema), ..Default::default() };

        let mut binlogs: Vec<FieldLogs> = Vec::new();
        for &field_id in ids {
            match binlogs.last_mut() {
                Some(last) if last.field_id == field_id => last.binlogs.push(Log::default()),
                _ => binlogs.push(FieldLogs { field_id, binlogs: vec![Log::default()] }),
            }
        }
        let segment = SegmentBackup { binlogs, storage_version, num_of_rows: 1, ..Default::default() };

        let deletes = SegmentBackup { is_l0: true, ..segment.clone() };
        assert_eq!(check_segment(&collection, &deletes, release), None);
        check_segment(&collection, &segment, release).map(|incomplete| incomplete.fields).unwrap_or_default()
    }

    #[test]
    fn before_2_6_every_stored_field_is_required() {
        assert_eq!(missing("v2.5.4", 0, &[0, 1, 100, 101, 103, 104]), [""; 0]);
        assert_eq!(missing("v2.5.4", 0, &[0, 1, 100, 103, 104]), ["vector"]);
        assert_eq!(missing("v2.5.4", 0, &[1, 100, 101]), ["RowID", "note", "$meta"]);
        assert_eq!(missing("v2.5.4", 0, &[0, 0, 1, 1, 100, 100, 101, 103, 103, 104, 104]), ["vector"]);
    }

    #[test]
    fn fields_that_can_be_newer_than_the_segment_are_optional() {
        assert_eq!(missing("2.6.4", 0, &[0, 1, 100, 101]), [""; 0]);
        assert_eq!(missing("unknown", 0, &[0, 1, 100]), ["vector"]);
        assert_eq!(missing("2.6.4", 0, &[0, 1, 100, 101, 104]), ["note"]);
    }

    #[test]
    fn column_groups_need_the_first_group_and_the_vectors() {
        assert_eq!(missing("2.6.4", 2, &[0, 101]), [""; 0]);
        assert_eq!(missing("2.6.4", 2, &[0, 1]), ["vector"]);
        assert_eq!(missing("2.6.4", 2, &[]), ["RowID", "vector"]);
    }
}
