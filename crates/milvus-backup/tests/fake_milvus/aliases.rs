//! Aliases and names of the fake Milvus.
//!
//! Milvus 2.3.5 keeps the aliases of a dropped collection (observed). The refusal of newer releases to drop it is from
//! `internal/rootcoord/drop_collection_task.go` at commit 00e116b (of the time of Milvus 2.5).

use eyrie_api::milvus as pb;

use super::{FakeMilvus, ok};

impl FakeMilvus {
    /// Creates or moves an alias.
    pub(crate) fn set_alias(&self, alias: &str, collection: &str) {
        let id = self.find(collection).unwrap().id;
        self.state.lock().unwrap().aliases.insert(alias.into(), id);
    }

    /// The ID of the collection that a name or alias leads to.
    pub(crate) fn resolve(&self, name: &str) -> Option<i64> {
        self.find(name).ok().map(|collection| collection.id)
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
