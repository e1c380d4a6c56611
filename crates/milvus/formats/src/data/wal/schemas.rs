//! What the schemas of Milvus 3.0 demand of replayed inserts, and of the segments that get them.

use std::collections::{BTreeMap, BTreeSet};

use super::LogMessage;
use crate::data::long_texts::TEXT;
use crate::data::salvage::schema::FIELD_FIRST;
use crate::ids::{CollectionId, FieldId};
use crate::metadata::wire::{has_field, read_bytes, read_id, read_number};

/// Field numbers of a collection's schema, and of the version in that.
const SCHEMA_OF_COLLECTION: u32 = 2;
const VERSION_OF_SCHEMA: u32 = 10;
/// Field numbers in the schema of a field.
pub(super) const ID_OF_FIELD: u32 = 1;
const TYPE_OF_FIELD: u32 = 5;
const DEFAULT_OF_FIELD: u32 = 11;
const NULLABLE_OF_FIELD: u32 = 15;
const COMPUTED_OF_FIELD: u32 = 16;

/// The schemas of one revision.
#[derive(Clone, Debug, Default)]
pub(super) struct Schemas(BTreeMap<CollectionId, Schema>);

#[derive(Clone, Debug, Default)]
struct Schema {
    version: u64,
    has_text: bool,
    /// The fields whose values Milvus cannot fill in.
    required: BTreeSet<FieldId>,
}

impl Schemas {
    /// Takes the value of a collection's key.
    pub(super) fn add_collection(&mut self, collection: CollectionId, value: &[u8]) {
        let schema = read_bytes(value, SCHEMA_OF_COLLECTION).next().unwrap_or_default();
        self.0.entry(collection).or_default().version = read_number(schema, VERSION_OF_SCHEMA);
    }

    /// Takes the encoded schema of a field, or of a member of a struct.
    pub(super) fn add_field(&mut self, collection: CollectionId, field: &[u8]) {
        let schema = self.0.entry(collection).or_default();
        schema.has_text |= read_number(field, TYPE_OF_FIELD) == TEXT as u64;

        let id = FieldId(read_id(field, ID_OF_FIELD));
        let is_optional = has_field(field, DEFAULT_OF_FIELD)
            || read_number(field, NULLABLE_OF_FIELD) != 0
            || read_number(field, COMPUTED_OF_FIELD) != 0;
        if id.0 >= FIELD_FIRST && !is_optional {
            schema.required.insert(id);
        }
    }

    /// The version of a collection's schema. Milvus writes all replayed rows in that one.
    pub(super) fn version_of(&self, collection: CollectionId) -> u64 {
        self.0.get(&collection).map_or(0, |schema| schema.version)
    }

    /// Whether a collection has a field of the type TEXT. Milvus saves its segments only with storage version 3.
    pub(super) fn has_text(&self, collection: CollectionId) -> bool {
        self.0.get(&collection).is_some_and(|schema| schema.has_text)
    }

    /// Whether an insert follows the drop of a field that the schema requires. Milvus would panic at each start.
    pub(super) fn follows_drop(&self, collection: CollectionId, insert: &LogMessage<'_>) -> bool {
        // The columns of an encrypted message are unknown.
        let inserted: BTreeSet<FieldId> = insert.inserted_fields().collect();
        !inserted.is_empty() && self.0.get(&collection).is_some_and(|schema| !schema.required.is_subset(&inserted))
    }
}
