//! Prepares and compares schemas, and converts users and roles between Milvus's messages and the metadata files.

use std::collections::BTreeMap;

use eyrie_api::milvus as pb;
use eyrie_milvus_formats::logical::meta::{self, KeyValue};

use crate::{Error, ErrorKind, Result};

/// Key-value pairs for the metadata files.
pub fn pairs(pairs: Vec<pb::KeyValuePair>) -> Vec<KeyValue> {
    pairs.into_iter().map(|pb::KeyValuePair { key, value }| KeyValue { key, value }).collect()
}

/// Key-value pairs for Milvus.
pub fn pairs_back(pairs: &[KeyValue]) -> Vec<pb::KeyValuePair> {
    pairs.iter().map(|pair| pb::KeyValuePair { key: pair.key.clone(), value: pair.value.clone() }).collect()
}

/// An index for the metadata files, without the attributes that only a secondary needs.
pub fn index(field_name: String, index_name: String, params: Vec<pb::KeyValuePair>) -> meta::IndexInfo {
    let params: BTreeMap<String, String> = params.into_iter().map(|pair| (pair.key, pair.value)).collect();
    let index_type = params.get("index_type").cloned().unwrap_or_default();
    meta::IndexInfo { field_name, index_name, index_type, params, ..meta::IndexInfo::default() }
}

/// The schema in Milvus's description of a collection.
///
/// # Errors
/// Milvus has sent a damaged one.
pub fn read(described: &pb::DescribeCollectionResponse) -> Result<meta::CollectionSchema> {
    meta::CollectionSchema::decode(&described.schema).map_err(|bad| {
        Error::new(ErrorKind::Refused, format!("Milvus returned an invalid schema: {bad}"))
            .advise("run the same command again")
            .caused_by(bad)
    })
}

/// The schema with which a collection of another name is created.
pub fn for_creation(schema: &meta::CollectionSchema, name: &str) -> meta::CollectionSchema {
    let mut made = meta::CollectionSchema { name: name.to_owned(), version: 0, ..schema.clone() };
    // Milvus adds the hidden dynamic field itself; fields that are being dropped are not restored.
    made.enable_dynamic_field |= made.fields.iter().any(|field| field.is_dynamic);
    made.fields.retain(|field| !field.is_dynamic && field.state == 0);
    made
}

/// Removes and returns the fields that were added after the collection was created, to be added again in the same
/// order. Field IDs are sequential; the hidden dynamic field and the arrays of structs follow the original fields.
pub fn fields_added_later(schema: &mut meta::CollectionSchema) -> Vec<meta::FieldSchema> {
    schema.fields.sort_by_key(|field| field.field_id);
    let first = schema.fields.first().map_or(0, |field| field.field_id);
    let gap = schema.fields.iter().zip(first..).position(|(field, id)| field.field_id != id);

    let inputs: Vec<&String> = schema.functions.iter().flat_map(|function| &function.input_field_names).collect();
    let can_be_added =
        |field: &meta::FieldSchema| field.nullable && !field.is_function_output && !inputs.contains(&&field.name);
    let gap = gap.filter(|gap| schema.fields[*gap..].iter().all(can_be_added));
    gap.map(|gap| schema.fields.split_off(gap)).unwrap_or_default()
}

/// The error for a schema or a field that cannot be encoded.
pub fn refuse_encoding(bad: eyrie_milvus_formats::Error) -> Error {
    Error::from(bad)
        .advise("create the collection manually with this schema, then restore with --skip_create_collection")
}

/// Describes the first reason why a collection cannot take the rows of a backup. Fields are matched by name.
pub fn difference(backup: &meta::CollectionSchema, found: &meta::CollectionSchema) -> Option<String> {
    let stored = backup.list_stored_fields();
    let existing = found.list_stored_fields();
    for field in &stored {
        match existing.iter().find(|other| other.name == field.name) {
            None if field.is_dynamic => return Some("only the backup has dynamic fields enabled".into()),
            None => return Some(format!("the field {} is missing", field.name)),
            Some(other) if !field.is_dynamic && !takes_values_of(other, field) => {
                return Some(format!("the field {} has a different id, type or size", field.name));
            }
            Some(_) => {}
        }
    }

    let mut required = existing.iter().filter(|other| !other.is_dynamic && !other.nullable);
    let extra = required.find(|other| stored.iter().all(|field| field.name != other.name));
    extra.map(|field| format!("the field {} is in Milvus, but not in the backup", field.name))
}

fn takes_values_of(target: &meta::FieldSchema, source: &meta::FieldSchema) -> bool {
    // Old backups lack the IDs, by which binlogs are found.
    let describe = |field: &meta::FieldSchema| {
        (field.field_id == 0, field.data_type, field.element_type, field.is_primary_key, field.is_partition_key)
    };
    let fits = |key: &str| {
        let [target, source] = [target, source].map(|field| field.type_params.iter().find(|pair| pair.key == key));
        let number = |pair: Option<&KeyValue>| pair?.value.parse::<u64>().ok();
        match key {
            "mmap.enabled" | "warmup" => true,
            // Milvus's own marks
            _ if key.starts_with("__") => true,
            "max_length" | "max_capacity" => number(target) >= number(source),
            _ => target == source,
        }
    };
    // A Milvus that does not know a property of the field drops it without an error.
    describe(target) == describe(source)
        && target.read_element_type().ok() == source.read_element_type().ok()
        && target.unnamed == source.unnamed
        && (target.nullable || !source.nullable)
        && target.type_params.iter().chain(&source.type_params).all(|pair| fits(&pair.key))
}

/// Users and roles for the metadata files.
pub fn rbac(rbac: pb::RbacMeta) -> meta::RbacMeta {
    let named = |role: pb::RoleEntity| meta::Named { name: role.name };
    meta::RbacMeta {
        users: rbac
            .users
            .into_iter()
            .map(|user| meta::UserInfo {
                user: user.user,
                password: user.password,
                roles: user.roles.into_iter().map(named).collect(),
            })
            .collect(),
        roles: rbac.roles.into_iter().map(named).collect(),
        grants: rbac.grants.into_iter().map(grant).collect(),
        privilege_groups: rbac
            .privilege_groups
            .into_iter()
            .map(|group| meta::PrivilegeGroup {
                group_name: group.group_name,
                privileges: group.privileges.into_iter().map(|p| meta::Named { name: p.name }).collect(),
            })
            .collect(),
    }
}

/// A grant for the metadata files.
pub fn grant(grant: pb::GrantEntity) -> meta::Grant {
    let grantor = grant.grantor.map(|grantor| meta::Grantor {
        user: grantor.user.map(|user| meta::Named { name: user.name }),
        privilege: grantor.privilege.map(|privilege| meta::Named { name: privilege.name }),
    });
    meta::Grant {
        role: grant.role.map(|role| meta::Named { name: role.name }),
        object: grant.object.map(|object| meta::Named { name: object.name }),
        object_name: grant.object_name,
        grantor,
        db_name: grant.db_name,
    }
}

/// Users and roles for Milvus.
pub fn rbac_back(rbac: &meta::RbacMeta) -> pb::RbacMeta {
    let role = |named: &meta::Named| pb::RoleEntity { name: named.name.clone() };
    pb::RbacMeta {
        users: rbac
            .users
            .iter()
            .map(|user| pb::UserInfo {
                user: user.user.clone(),
                password: user.password.clone(),
                roles: user.roles.iter().map(role).collect(),
            })
            .collect(),
        roles: rbac.roles.iter().map(role).collect(),
        grants: rbac.grants.iter().map(grant_back).collect(),
        privilege_groups: rbac
            .privilege_groups
            .iter()
            .map(|group| pb::PrivilegeGroupInfo {
                group_name: group.group_name.clone(),
                privileges: group.privileges.iter().map(|p| pb::PrivilegeEntity { name: p.name.clone() }).collect(),
            })
            .collect(),
    }
}

/// A grant for Milvus.
pub(crate) fn grant_back(grant: &meta::Grant) -> pb::GrantEntity {
    let grantor = grant.grantor.as_ref().map(|grantor| pb::GrantorEntity {
        user: grantor.user.as_ref().map(|user| pb::UserEntity { name: user.name.clone() }),
        privilege: grantor.privilege.as_ref().map(|privilege| pb::PrivilegeEntity { name: privilege.name.clone() }),
    });
    pb::GrantEntity {
        role: grant.role.as_ref().map(|role| pb::RoleEntity { name: role.name.clone() }),
        object: grant.object.as_ref().map(|object| pb::ObjectEntity { name: object.name.clone() }),
        object_name: grant.object_name.clone(),
        grantor,
        db_name: grant.db_name.clone(),
    }
}
