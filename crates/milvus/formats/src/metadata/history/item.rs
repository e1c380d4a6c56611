//! What users create and drop in Milvus, each read from one key.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_text::suggests_secret;

use super::Subject;
use crate::data::salvage::schema::type_name;
use crate::ids::{CollectionId, DatabaseId, FieldId, IndexId, PartitionId};
use crate::metadata::catalog::DEFAULT_DATABASE;
use crate::metadata::key::{AliasPlace, Key};
use crate::metadata::value::{CREATED, Value};
use crate::proto::{self, KeyValuePair};

/// The last state of a database that exists: 0 is unknown, 1 created.
const DATABASE_CREATED: i32 = 1;
/// The load status `Loading`.
const LOADING: i32 = 1;

/// Identifies an item, also when its key changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ItemId {
    Database(DatabaseId),
    Collection(CollectionId),
    Field(CollectionId, FieldId),
    Partition(CollectionId, PartitionId),
    Index(CollectionId, IndexId),
    Load(CollectionId),
    Alias(DatabaseId, String),
    User(String),
    Role(String),
    UserRole(String, String),
    /// The ID of a grantee, and a privilege.
    Privilege(String, String),
}

/// An item that is completely created, and not being dropped.
#[derive(Clone, Debug)]
pub(super) struct Item {
    pub(super) key: Key,
    pub(super) name: String,
    /// The collection that it is, belongs to or points to.
    pub(super) collection: Option<CollectionId>,
    /// The field of an index.
    pub(super) field: Option<FieldId>,
    properties: BTreeMap<String, String>,
}

impl ItemId {
    /// The item that a key stores, if any.
    pub(super) fn of(key: &Key) -> Option<Self> {
        Some(match key {
            Key::Database(id) => Self::Database(*id),
            Key::Collection(_, id) => Self::Collection(*id),
            Key::Field(collection, id) => Self::Field(*collection, *id),
            Key::Partition(collection, id) => Self::Partition(*collection, *id),
            Key::FieldIndex(collection, id) => Self::Index(*collection, *id),
            Key::CollectionLoad(id) => Self::Load(*id),
            Key::Alias(AliasPlace::Database(database), name) => Self::Alias(*database, name.clone()),
            Key::Alias(_, name) => Self::Alias(DEFAULT_DATABASE, name.clone()),
            Key::User(name) => Self::User(name.clone()),
            Key::Role(name) => Self::Role(name.clone()),
            Key::UserRole(user, role) => Self::UserRole(user.clone(), role.clone()),
            Key::GranteeId(id, privilege) => Self::Privilege(id.clone(), privilege.clone()),
            _ => return None,
        })
    }

    pub(super) fn subject(&self) -> Subject {
        match self {
            Self::Database(_) => Subject::Database,
            Self::Collection(_) | Self::Load(_) => Subject::Collection,
            Self::Field(..) => Subject::Field,
            Self::Partition(..) => Subject::Partition,
            Self::Index(..) => Subject::Index,
            Self::Alias(..) => Subject::Alias,
            Self::User(_) => Subject::User,
            Self::Role(_) => Subject::Role,
            Self::UserRole(..) | Self::Privilege(..) => Subject::Grant,
        }
    }

    /// The collection with which this item is created and dropped.
    pub(super) fn parent(&self) -> Option<CollectionId> {
        match self {
            Self::Field(id, _) | Self::Partition(id, _) | Self::Index(id, _) | Self::Load(id) => Some(*id),
            _ => None,
        }
    }
}

impl Item {
    /// Reads an item; `None` if it does not exist yet or any more.
    pub(super) fn read(id: &ItemId, key: &Key, value: Value, raw: &[u8]) -> Option<Self> {
        let mut collection = id.parent();
        let mut field = None;
        let (name, properties) = match (id, value) {
            (_, Value::Database(database)) if database.state <= DATABASE_CREATED => {
                (database.name, database.properties)
            }
            (ItemId::Collection(id), Value::Collection(mut info)) if info.state == CREATED => {
                let schema = info.schema.unwrap_or_default();
                collection = Some(*id);
                info.properties.push(pair("description", schema.description));
                info.properties.push(pair("consistency level", info.consistency_level));
                (schema.name, info.properties)
            }
            (_, Value::Field(schema)) => of_field(schema),
            (_, Value::Partition(partition)) if partition.state == CREATED => (partition.partition_name, Vec::new()),
            (_, Value::FieldIndex(index)) if !index.deleted => {
                let info = index.index_info.unwrap_or_default();
                field = Some(FieldId(info.field_id));
                (info.index_name, info.index_params)
            }
            (_, Value::CollectionLoad(load)) if load.status != LOADING => {
                (String::new(), vec![pair("replicas", load.replica_number)])
            }
            (ItemId::Alias(_, name), Value::Alias(alias)) if alias.state == CREATED => {
                collection = Some(CollectionId(alias.collection_id));
                (name.clone(), Vec::new())
            }
            (ItemId::User(name), _) => (name.clone(), vec![pair("password", raw.escape_ascii())]),
            (ItemId::Role(name), _) => (name.clone(), Vec::new()),
            (ItemId::UserRole(user, role), _) => (format!("role `{role}` for user `{user}`"), Vec::new()),
            (ItemId::Privilege(_, name), _) => {
                let text = match name.strip_prefix("PrivilegeGroup") {
                    Some(group) => format!("privilege group `{group}`"),
                    None => format!("privilege `{}`", name.strip_prefix("Privilege").unwrap_or(name)),
                };
                (text, Vec::new())
            }
            _ => return None,
        };
        let properties = properties.into_iter().filter(|one| !one.value.is_empty()).map(|one| (one.key, one.value));
        Some(Self { key: key.clone(), name, collection, field, properties: properties.collect() })
    }

    /// The database of a collection.
    pub(super) fn database(&self) -> DatabaseId {
        match self.key {
            Key::Collection(Some(id), _) if id.0 != 0 => id,
            _ => DEFAULT_DATABASE,
        }
    }

    /// The type of a field or an index, followed by its other properties.
    pub(super) fn description(&self) -> String {
        let shown = self.properties.iter().filter(|(name, value)| !suggests_secret(name) && !suggests_secret(value));
        let (types, others): (Vec<_>, Vec<_>) = shown.partition(|(name, _)| matches!(&***name, "type" | "index_type"));
        let others = others.into_iter().map(|(name, value)| match value.as_str() {
            "true" => name.clone(),
            value => format!("{name} {value}"),
        });
        types.into_iter().map(|(_, value)| value.clone()).chain(others).collect::<Vec<_>>().join(", ")
    }

    /// How name and properties differ in `new`.
    pub(super) fn alterations(&self, new: &Self) -> Vec<String> {
        let mut found = Vec::new();
        if self.name != new.name {
            found.push(format!("renamed from `{}`", self.name));
        }
        for name in self.properties.keys().chain(new.properties.keys()).collect::<BTreeSet<_>>() {
            found.push(match (self.properties.get(name), new.properties.get(name)) {
                (old, new) if old == new => continue,
                (old, new) if [Some(name), old, new].into_iter().flatten().any(|text| suggests_secret(text)) => {
                    format!("{name} changed")
                }
                (Some(old), Some(new)) => format!("{name} from {old} to {new}"),
                (None, Some(new)) => format!("{name} set to {new}"),
                (_, None) => format!("{name} removed"),
            });
        }
        found
    }
}

fn of_field(schema: proto::FieldSchema) -> (String, Vec<KeyValuePair>) {
    let mut properties = schema.type_params;
    properties.push(pair("type", type_name(schema.data_type)));
    let flags = [
        ("primary key", schema.is_primary_key),
        ("partition key", schema.is_partition_key),
        ("dynamic", schema.is_dynamic),
    ];
    properties.extend(flags.into_iter().filter(|(_, is)| *is).map(|(name, is)| pair(name, is)));
    (schema.name, properties)
}

fn pair(key: &str, value: impl ToString) -> KeyValuePair {
    KeyValuePair { key: key.to_owned(), value: value.to_string() }
}
