//! The grants on single collections. Since 2.6.12, Milvus deletes them with a collection, and moves them with its name.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use prost::Message;
use serde::{Deserialize, Serialize};

use crate::ids::DatabaseId;
use crate::logical::CollectionName;
use crate::value::CREATED;
use crate::{Key, proto};

/// The type of object of these grants. Grants of groups of privileges have another, and stay with the name.
pub const OBJECT_TYPE: &str = "Collection";

/// A privilege of a role.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Grant {
    pub role: String,
    /// The privilege, as Milvus's API names it.
    pub privilege: String,
}

/// The grants in the keys of one Milvus.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredGrants {
    /// The roles of each collection, each with the ID of its privileges.
    roles: BTreeMap<CollectionName, Vec<(String, String)>>,
    privileges: BTreeMap<String, Vec<String>>,
}

/// The collections in the keys of one Milvus, also the dropped ones that it has not forgotten yet.
#[derive(Debug, Default)]
pub struct StoredNames {
    databases: BTreeMap<DatabaseId, String>,
    /// The IDs under each name, and whether each is live.
    collections: BTreeMap<(DatabaseId, String), BTreeMap<i64, bool>>,
}

/// The grants on a collection that has the name of a dropped one. When Milvus forgets the dropped collection, hours
/// later, it deletes the grants on that name a second time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndangeredGrants {
    database: String,
    name: String,
    /// The ID of the live collection.
    pub collection_id: i64,
    dropped_ids: Vec<i64>,
    pub grants: BTreeSet<Grant>,
}

impl StoredGrants {
    /// Takes a key, and ignores it unless it is a part of a grant.
    pub fn add(&mut self, key: &Key, value: &[u8]) {
        match key {
            Key::Grantee(role, object, name) if object == OBJECT_TYPE => {
                let (database, name) = name.split_once('.').unwrap_or(("", name));
                let id = String::from_utf8_lossy(value).into_owned();
                self.roles.entry(CollectionName::new(database, name)).or_default().push((role.clone(), id));
            }
            Key::GranteeId(id, stored) => {
                let privilege = stored.strip_prefix("PrivilegeGroup").or(stored.strip_prefix("Privilege"));
                self.privileges.entry(id.clone()).or_default().push(privilege.unwrap_or(stored).to_owned());
            }
            _ => {}
        }
    }

    /// Whether any grant is on a single collection.
    pub fn names_a_collection(&self) -> bool {
        self.roles.keys().any(|collection| collection.name != "*")
    }

    /// The grants that name exactly this collection.
    pub fn list(&self, collection: &CollectionName) -> BTreeSet<Grant> {
        let mut grants = BTreeSet::new();
        for (role, id) in self.roles.get(collection).into_iter().flatten() {
            let privileges = self.privileges.get(id).into_iter().flatten();
            grants.extend(privileges.map(|privilege| Grant { role: role.clone(), privilege: privilege.clone() }));
        }
        grants
    }
}

impl StoredNames {
    /// Takes a key, and ignores it unless it is that of a database or a collection.
    pub fn add(&mut self, key: &Key, value: &[u8]) {
        match key {
            Key::Database(id) => self.databases.extend(proto::DatabaseInfo::decode(value).map(|info| (*id, info.name))),
            Key::Collection(Some(database), id) => {
                if let Ok(proto::CollectionInfo { schema: Some(schema), state, .. }) = Message::decode(value) {
                    self.collections.entry((*database, schema.name)).or_default().insert(id.0, state == CREATED);
                }
            }
            _ => {}
        }
    }

    /// The grants that Milvus may delete by mistake.
    pub fn list_endangered(&self, grants: &StoredGrants) -> Vec<EndangeredGrants> {
        let endangered = self.iter().filter_map(|(name, ids)| {
            let list_ids = |is_live| ids.iter().filter(move |one| *one.1 == is_live).map(|(id, _)| *id);
            Some(EndangeredGrants {
                collection_id: list_ids(true).next()?,
                dropped_ids: list_ids(false).collect(),
                grants: grants.list(&name),
                database: name.database,
                name: name.name,
            })
        });
        endangered.filter(|one| !one.dropped_ids.is_empty() && !one.grants.is_empty()).collect()
    }

    /// The dropped collections with their IDs.
    pub fn list_dropped(&self) -> impl Iterator<Item = (CollectionName, i64)> {
        self.iter().flat_map(|(name, ids)| {
            ids.iter().filter(|(_, is_live)| !**is_live).map(move |(id, _)| (name.clone(), *id))
        })
    }

    /// Whether Milvus has forgotten a collection, and has another one of its name.
    pub fn has_only_namesake(&self, name: &CollectionName, id: i64) -> bool {
        self.iter().any(|(other, ids)| other == *name && !ids.contains_key(&id))
    }

    fn iter(&self) -> impl Iterator<Item = (CollectionName, &BTreeMap<i64, bool>)> {
        self.collections
            .iter()
            .filter_map(|((database, name), ids)| Some((CollectionName::new(self.databases.get(database)?, name), ids)))
    }
}

impl EndangeredGrants {
    /// The name of their collection.
    pub fn collection(&self) -> CollectionName {
        CollectionName::new(&self.database, &self.name)
    }

    /// Whether Milvus has deleted them by now. A user's revocation would have left the keys of the roles.
    pub fn are_swept(&self, names: &StoredNames, grants: &StoredGrants) -> bool {
        let collection = self.collection();
        let Some((_, ids)) = names.iter().find(|(name, _)| *name == collection) else { return false };
        ids.get(&self.collection_id) == Some(&true)
            && self.dropped_ids.iter().any(|id| !ids.contains_key(id))
            && !grants.roles.contains_key(&collection)
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} for the role {}", self.privilege, self.role)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn make_names(ids: &[(i64, bool)]) -> StoredNames {
        let collections = [((DatabaseId(1), "birds".into()), ids.iter().copied().collect())].into();
        StoredNames { databases: [(DatabaseId(1), "default".into())].into(), collections }
    }

    fn make_grants(privileges: &[&str]) -> StoredGrants {
        let mut grants = StoredGrants::default();
        grants.add(&Key::Grantee("shop".into(), OBJECT_TYPE.into(), "default.birds".into()), b"id");
        privileges.iter().for_each(|name| grants.add(&Key::GranteeId("id".into(), (*name).into()), b"root"));
        grants
    }

    #[test]
    fn only_grants_that_vanish_with_a_dropped_namesake_count_as_swept() {
        let both = make_names(&[(1, false), (2, true)]);
        let endangered = both.list_endangered(&make_grants(&["PrivilegeQuery"])).remove(0);
        assert_eq!(endangered.grants, [Grant { role: "shop".into(), privilege: "Query".into() }].into());

        let forgotten = make_names(&[(2, true)]);
        let none = StoredGrants::default();
        assert!(endangered.are_swept(&forgotten, &none));
        assert!(!endangered.are_swept(&forgotten, &make_grants(&[])), "a user has revoked the grant");
        assert!(!endangered.are_swept(&both, &none), "a user has dropped the role");
        assert!(!endangered.are_swept(&make_names(&[(2, false), (3, true)]), &none), "the collection is another one");
    }
}
