//! Aliases and names of the fake Milvus.
//!
//! Milvus 2.3.5 keeps the aliases of a dropped collection (observed). The refusal of newer releases to drop it is from
//! `internal/rootcoord/drop_collection_task.go` at commit 00e116b (of the time of Milvus 2.5). Milvus 2.6.20
//! describes a collection with the aliases that it had when it entered the cache (observed).

use eyrie_api::milvus as pb;

use super::{FakeMilvus, ok};

impl FakeMilvus {
    /// Creates or moves an alias.
    pub(crate) fn set_alias(&self, alias: &str, collection: &str) {
        let id = self.find(collection).unwrap().id;
        self.state.lock().unwrap().aliases.insert(alias.into(), id);
    }

    /// Drops all aliases.
    pub(crate) fn drop_aliases(&self) {
        self.state.lock().unwrap().aliases.clear();
    }

    /// The ID of the collection that a name or alias leads to.
    pub(crate) fn resolve(&self, name: &str) -> Option<i64> {
        self.find(name).ok().map(|collection| collection.id)
    }

    /// Takes the privilege `ListAliases` from the user.
    pub(crate) fn denies_listing_aliases(&self) {
        self.state.lock().unwrap().denies_listing_aliases = true;
    }

    pub(super) fn describe_aliases(&self, id: i64, name: &str) -> Vec<String> {
        let current = self.aliases_of(id);
        let mut state = self.state.lock().unwrap();
        if state.version.starts_with("v2.3") {
            return current;
        }
        state.cached_aliases.entry((id, name.to_owned())).or_insert(current).clone()
    }

    pub(super) fn aliases_of(&self, id: i64) -> Vec<String> {
        let state = self.state.lock().unwrap();
        state.aliases.iter().filter(|(_, owner)| **owner == id).map(|(alias, _)| alias.clone()).collect()
    }

    pub(super) fn create_alias_now(&self, request: &pb::CreateAliasRequest) -> pb::Status {
        if self.state.lock().unwrap().aliases.contains_key(&request.alias) {
            return refusal("alias exists and already aliased to another collection");
        }
        self.set_alias(&request.alias, &request.collection_name);
        ok()
    }

    pub(super) fn rename_now(&self, name: &str, new_name: &str) -> pb::Status {
        if self.resolve(new_name).is_some() {
            return refusal("duplicated new collection name with other collection name or alias");
        }
        self.move_grants(name, new_name);
        let collections = &mut self.state.lock().unwrap().collections;
        let Some(collection) = collections.remove(name) else { return refusal("collection not found") };
        collections.insert(new_name.to_owned(), collection);
        ok()
    }

    pub(super) fn drop_unless_aliased(&self, name: &str) -> pb::Status {
        let has_aliases = self.resolve(name).is_some_and(|id| !self.aliases_of(id).is_empty());
        if has_aliases && !self.state.lock().unwrap().version.starts_with("v2.3") {
            return refusal("unable to drop the collection because it has associated aliases");
        }
        self.drop_collection_now(name);
        ok()
    }
}

pub(super) fn refusal(reason: &str) -> pb::Status {
    pb::Status { error_code: 1, code: 65535, reason: reason.into(), ..ok() }
}
