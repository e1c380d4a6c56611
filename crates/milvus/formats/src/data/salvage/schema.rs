//! Reconstructs the schema of a collection whose metadata was lost.
//!
//! The logs contain the ID and type of each field, the size of vectors and, if there are statistics, which field is the
//! primary key. Column groups contain the names, but only a part of the types. Everything else is guessed.
//! Guesses are marked in a YAML file for the user to correct, which is checked
//! against the logs before it is used.

mod check;
mod functions;
mod observed;
mod structs;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::Not;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

pub use self::functions::Function;
pub use self::observed::{ObservedField, ObservedSchema};
use crate::data::logical::meta::{CollectionSchema, FieldSchema, KeyValue};
use crate::data::wal::columns::{ARRAY_OF_VECTORS, JSON};
use crate::limits::TEXT_LEN_MAX;

/// The ID of the first user field; lower IDs are system fields.
pub const FIELD_FIRST: i64 = 100;
/// The system field with row IDs.
pub const ROW_ID_FIELD: i64 = 0;
/// The system field with timestamps.
pub const TIME_FIELD: i64 = 1;
/// Milvus's name of the dynamic field.
pub(crate) const DYNAMIC_NAME: &str = "$meta";
/// Data types with Milvus's numbers and names.
const TYPES: [(i32, &str); 20] = [
    (1, "Bool"),
    (2, "Int8"),
    (3, "Int16"),
    (4, "Int32"),
    (5, "Int64"),
    (10, "Float"),
    (11, "Double"),
    (20, "String"),
    (21, "VarChar"),
    (22, "Array"),
    (23, "JSON"),
    (24, "Geometry"),
    (26, "Timestamptz"),
    (100, "BinaryVector"),
    (101, "FloatVector"),
    (102, "Float16Vector"),
    (103, "BFloat16Vector"),
    (104, "SparseFloatVector"),
    (105, "Int8Vector"),
    (106, "ArrayOfVector"),
];
pub(crate) const INT64: i32 = 5;
pub(crate) const VARCHAR: i32 = 21;
pub(crate) const ARRAY: i32 = 22;
const SPARSE: i32 = 104;

/// Milvus's name of a data type.
pub fn type_name(data_type: i32) -> String {
    let known = TYPES.iter().find(|(number, _)| *number == data_type);
    known.map_or_else(|| format!("type {data_type}"), |(_, name)| (*name).to_owned())
}

fn type_number(name: &str) -> Option<i32> {
    TYPES.iter().find(|(_, known)| known.eq_ignore_ascii_case(name)).map(|(number, _)| *number)
}

/// Whether a column of a column group has the name of a field. Some releases name columns by their ID.
pub fn is_field_name(name: &str) -> bool {
    name == DYNAMIC_NAME || check::is_name(name) || structs::split_name(name).is_some()
}

/// The schema file that the user edits.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Schema {
    /// The collection ID in the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub collection: Option<i64>,
    #[serde(default)]
    pub description: String,
    /// Number of shards of the new collection.
    #[serde(default = "one")]
    pub shards: i32,
    /// Number of partitions, for a collection with a partition key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub num_partitions: Option<i64>,
    /// The partitions with their IDs in the bucket.
    #[serde(default)]
    pub partitions: Vec<Partition>,
    pub fields: Vec<Field>,
    /// The functions that fill fields, such as BM25 for full-text search.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub functions: Vec<Function>,
    /// The properties of the collection, such as `timezone`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub properties: BTreeMap<String, String>,
}

fn one() -> i32 {
    1
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Partition {
    /// The ID in the bucket.
    pub id: i64,
    /// The new name.
    pub name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Field {
    /// The field ID, which is part of log paths.
    pub id: i64,
    /// The new name; `array[member]` for a member of an array of structs.
    pub name: String,
    /// Milvus's name of the data type.
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    #[serde(default, skip_serializing_if = "Not::not")]
    pub primary_key: bool,
    /// Whether Milvus generates the primary key.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub auto_id: bool,
    #[serde(default, skip_serializing_if = "Not::not")]
    pub partition_key: bool,
    #[serde(default, skip_serializing_if = "Not::not")]
    pub clustering_key: bool,
    #[serde(default, skip_serializing_if = "Not::not")]
    pub dynamic: bool,
    /// Whether rows may have no value.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub nullable: bool,
    /// Dimension of a vector.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dim: Option<u64>,
    /// Maximum length of a string in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_length: Option<u64>,
    /// Maximum number of elements of an array.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_capacity: Option<u64>,
    /// Element type of an array.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub element_type: Option<String>,
    /// Further parameters, such as `enable_analyzer` and `analyzer_params`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub params: BTreeMap<String, String>,
    /// The default value, as a backup has it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub default_value_base64: String,
}

impl Schema {
    /// Guesses the schema from the logs.
    pub fn guess(seen: &ObservedSchema) -> Schema {
        let key = seen.likely_key();
        let last = seen.fields.keys().next_back().copied();
        let fields = seen.fields.iter().map(|(id, field)| {
            let name = seen.names.get(id);
            let dynamic = name.map_or(field.data_type == JSON && Some(*id) == last, |name| name == DYNAMIC_NAME);
            let guessed_name = || if dynamic { DYNAMIC_NAME.into() } else { format!("field_{id}") };
            let text = matches!(field.data_type, 20 | VARCHAR);
            Field {
                id: *id,
                name: name.cloned().unwrap_or_else(guessed_name),
                kind: type_name(field.data_type),
                primary_key: Some(*id) == key,
                auto_id: Some(*id) == key && seen.keys_are_row_ids == Some(true),
                dynamic,
                nullable: field.is_nullable,
                dim: field.dim(),
                element_type: field.guess_element_type().map(type_name),
                max_length: text.then_some(TEXT_LEN_MAX),
                max_capacity: matches!(field.data_type, ARRAY | ARRAY_OF_VECTORS).then_some(4096),
                ..Field::default()
            }
        });
        let only = seen.partitions.len() == 1;
        let partitions = seen.partitions.iter().map(|id| {
            // Milvus allocates consecutive IDs for a collection and its first partitions.
            let name = if only || *id == seen.collection + 1 { "_default".into() } else { format!("partition_{id}") };
            Partition { id: *id, name }
        });
        let fields = fields.collect();
        let partitions = partitions.collect();
        let mut schema =
            Schema { collection: Some(seen.collection), shards: 1, fields, partitions, ..Schema::default() };
        schema.guess_functions(seen);
        schema
    }

    /// Formats the guessed schema as YAML, with comments on how certain each line is.
    pub fn page(seen: &ObservedSchema) -> String {
        let guess = Schema::guess(seen);
        let mut page = format!(
            "# Schema of collection {}, read from its binlogs. Lines marked GUESS are not in the bucket: correct them,\n\
             # then: milvus-backup salvage restore --collection {0} --schema THIS_FILE --to NAME --dry-run\n\
             collection: {0}\ndescription: \"\"           # GUESS\nshards: 1                 # GUESS: any number from 1 to 64\n\
             partitions:               # the ids are certain, the names are a GUESS\n",
            seen.collection
        );
        for Partition { id, name } in &guess.partitions {
            let _ = writeln!(page, "  - {{ id: {id}, name: {name} }}");
        }
        page += "# For a collection with a partition key, mark its field with `partition_key: true`, set the number of partitions\n\
                 # (num_partitions: 64), and name them _default_0, _default_1 and so on, in the order of their ids.\nfields:\n";
        for field in &guess.fields {
            field_lines(&mut page, seen, field);
        }
        guess.write_functions(&mut page);
        page
    }

    /// ID of the primary key. [`Schema::problems`] reports whether there is exactly one.
    pub fn key(&self) -> Option<i64> {
        self.fields.iter().find(|field| field.primary_key).map(|field| field.id)
    }

    /// Milvus's number of a field's data type. System fields are integers.
    pub fn data_type(&self, id: i64) -> i32 {
        self.fields.iter().find(|field| field.id == id).and_then(|field| type_number(&field.kind)).unwrap_or(INT64)
    }

    /// The new name of a partition.
    pub fn partition(&self, id: i64) -> Option<&str> {
        self.partitions.iter().find(|partition| partition.id == id).map(|partition| partition.name.as_str())
    }

    /// Converts the schema for the creation of a collection called `name`.
    pub fn for_milvus(&self, name: &str) -> CollectionSchema {
        let pair = |key: &str, value: Option<u64>| value.map(|v| KeyValue { key: key.into(), value: v.to_string() });
        let fields = self.fields.iter().filter(|field| !field.dynamic).map(|field| FieldSchema {
            field_id: field.id,
            name: field.name.clone(),
            description: field.description.clone(),
            is_primary_key: field.primary_key,
            auto_id: field.auto_id,
            is_partition_key: field.partition_key,
            is_clustering_key: field.clustering_key,
            is_function_output: self.is_output(field),
            nullable: field.nullable,
            default_value_base64: field.default_value_base64.clone(),
            data_type: type_number(&field.kind).unwrap_or_default(),
            element_type: field.element_type.as_deref().and_then(type_number).unwrap_or_default(),
            type_params: [
                pair("dim", field.dim),
                pair("max_length", field.max_length),
                pair("max_capacity", field.max_capacity),
            ]
            .into_iter()
            .flatten()
            .chain(field.params.iter().map(|(key, value)| KeyValue { key: key.clone(), value: value.clone() }))
            .collect(),
            ..FieldSchema::default()
        });
        let (fields, struct_array_fields) = structs::group_members(fields);
        CollectionSchema {
            name: name.to_owned(),
            description: self.description.clone(),
            auto_id: self.fields.iter().any(|field| field.auto_id),
            fields,
            struct_array_fields,
            enable_dynamic_field: self.fields.iter().any(|field| field.dynamic),
            functions: self.functions.iter().map(Function::for_milvus).collect(),
            ..CollectionSchema::default()
        }
    }
}

fn field_lines(page: &mut String, seen: &ObservedSchema, field: &Field) {
    let _ = writeln!(page, "  - id: {}", field.id);
    let _ = match field.dynamic {
        is_dynamic if seen.names.contains_key(&field.id) => {
            let dynamic = if is_dynamic { "\n    dynamic: true" } else { "" };
            writeln!(page, "    name: \"{}\"       # certain{dynamic}", field.name)
        }
        true => writeln!(
            page,
            "    name: {}           # GUESS: the last field is JSON; if you defined it, set its name and remove \
             `dynamic`\n    dynamic: true",
            field.name
        ),
        false => writeln!(page, "    name: {}       # GUESS", field.name),
    };

    let possible_types = seen.fields.get(&field.id).map(ObservedField::possible_types).unwrap_or_default();
    let other_types: Vec<String> =
        possible_types.into_iter().map(type_name).filter(|name| *name != field.kind).collect();
    let (type_note, dim_note) = match other_types.is_empty() {
        true => ("certain".to_owned(), "certain"),
        false => (format!("GUESS: it may also be {}", other_types.join(", ")), "for this type"),
    };
    let _ = writeln!(page, "    type: {}           # {type_note}", field.kind);
    if field.nullable {
        *page += "    nullable: true        # certain\n";
    }

    if field.primary_key {
        let how = match (seen.key, seen.key_len_max) {
            (Some(_), Some(longest)) => format!("certain: it has statistics; its longest value has {longest} bytes"),
            (Some(_), None) => "certain: it has statistics".into(),
            (None, _) => "GUESS: there are no statistics; this is the first field that can be a primary key".into(),
        };
        let _ = writeln!(page, "    primary_key: true     # {how}");
        if field.auto_id {
            *page += "    auto_id: true         # GUESS: its values are the row ids that Milvus assigned\n";
        }
    }
    if let Some(dim) = field.dim {
        let _ = writeln!(page, "    dim: {dim}               # {dim_note}");
    }
    if let Some(len) = field.max_length {
        let _ = writeln!(page, "    max_length: {len}     # GUESS: the largest allowed value");
    }
    if !field.params.is_empty() {
        let params = serde_json::to_string(&field.params).unwrap_or_default();
        let _ = writeln!(page, "    params: {params} # GUESS: add analyzer_params unless it had the standard analyzer");
    }
    if let Some(most) = field.max_capacity {
        let _ = writeln!(page, "    max_capacity: {most}   # GUESS: the largest allowed value");
        let (element, note) = match field.element_type.as_deref() {
            Some(element) => (element, "GUESS: it may be another type of vector"),
            None => ("FILL_IN", "not in the bucket: Bool, Int8 … Int64, Float, Double or VarChar (with max_length)"),
        };
        let _ = writeln!(page, "    element_type: {element} # {note}");
    }
}

/// Converts the schema in a backup's meta files, as returned by milvus-backup's `get`, with the partition IDs.
pub fn of_backup(schema: &CollectionSchema, partitions: Vec<Partition>) -> Schema {
    let number = |field: &FieldSchema, key: &str| {
        field.type_params.iter().find(|pair| pair.key == key).and_then(|pair| pair.value.parse().ok())
    };
    let stored = schema.list_stored_fields();
    let fields = stored.iter().filter(|field| field.field_id >= FIELD_FIRST).map(|field| Field {
        id: field.field_id,
        name: field.name.clone(),
        kind: type_name(field.data_type),
        description: field.description.clone(),
        primary_key: field.is_primary_key,
        auto_id: field.auto_id,
        partition_key: field.is_partition_key,
        clustering_key: field.is_clustering_key,
        dynamic: field.is_dynamic,
        nullable: field.nullable,
        dim: number(field, "dim"),
        max_length: number(field, "max_length"),
        max_capacity: number(field, "max_capacity"),
        element_type: (field.element_type != 0).then(|| type_name(field.element_type)),
        params: other_params(field),
        default_value_base64: STANDARD.encode(field.encoded_default().unwrap_or_default()),
    });
    let mut fields: Vec<Field> = fields.collect();
    fields.sort_by_key(|field| field.id);

    let by_key = fields.iter().any(|field| field.partition_key);
    Schema {
        collection: None,
        description: schema.description.clone(),
        shards: 1,
        num_partitions: by_key.then_some(partitions.len() as i64),
        partitions,
        fields,
        functions: schema.functions.iter().map(Function::of_backup).collect(),
        properties: BTreeMap::new(),
    }
}

/// The parameters of a field that have no key of their own in the file.
fn other_params(field: &FieldSchema) -> BTreeMap<String, String> {
    let pairs = field.type_params.iter().filter(|pair| !["dim", "max_length", "max_capacity"].contains(&&*pair.key));
    pairs.map(|pair| (pair.key.clone(), pair.value.clone())).collect()
}
