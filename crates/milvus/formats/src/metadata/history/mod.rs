//! Changes of etcd keys in terms of Milvus: what was created, altered or dropped, and what happened to rows.
//!
//! ```text
//! keys ─▶ Deployments ─▶ Inventory (one per Milvus): items and segments
//!                          apply(one revision) ─▶ events
//!                          differences(other)  ─▶ events
//! ```

mod event;
mod inventory;
mod item;
mod segments;
mod summary;
mod tasks;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use self::event::{Action, MilvusEvent, Subject, grouped};
use self::inventory::Inventory;
pub use self::summary::{CollectionSummary, NamedPart, SegmentSummary};
use crate::ids::CollectionId;
use crate::metadata::layout::RootFinder;

/// A key with its new value; `None` if it was deleted.
pub type KeyChange<'a> = (&'a [u8], Option<&'a [u8]>);

/// All Milvus deployments in a key space, at one revision.
#[derive(Debug, Default)]
pub struct Deployments {
    finder: RootFinder,
    all: Vec<Inventory>,
    /// Keys that matter, but do not prove that there is a Milvus, and belong to none so far.
    unclaimed: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
}

impl Deployments {
    /// Reads a complete key space.
    pub fn of<'a>(pairs: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> Self {
        let mut deployments = Self::default();
        pairs.for_each(|(key, value)| deployments.load((key, Some(value))));
        deployments
    }

    /// Adds the deployment of a key, if it is new.
    fn discover(&mut self, key: &[u8]) {
        self.finder.see(key);
        if self.finder.count() > self.all.len() {
            for roots in self.finder.roots() {
                if !self.all.iter().any(|known| known.is_at(&roots)) {
                    let mut new = Inventory::new(roots);
                    self.unclaimed.iter().for_each(|(key, value)| new.load((key, value.as_deref())));
                    self.all.push(new);
                }
            }
        }
    }

    /// Applies a change without reporting it.
    pub fn load(&mut self, change @ (key, value): KeyChange<'_>) {
        self.discover(key);
        let matters = |key: &str| key.contains("/field-index/") || key.contains("/querycoord-collection-loadinfo/");
        if !self.owns(key) && std::str::from_utf8(key).is_ok_and(matters) {
            self.unclaimed.insert(key.to_vec(), value.map(<[u8]>::to_vec));
        }
        self.all.iter_mut().for_each(|one| one.load(change));
    }

    /// Like `load`, for a key that was created at this revision, which tells where an unfinished task has begun.
    pub fn load_created(&mut self, change: KeyChange<'_>, revision: i64) {
        self.load(change);
        self.all.iter_mut().for_each(|one| one.tasks.date_new(revision));
    }

    /// Applies the changes of one revision, which happened at `at_ms`.
    pub fn apply(&mut self, revision: i64, at_ms: i64, changes: &[KeyChange<'_>]) -> Vec<MilvusEvent> {
        changes.iter().for_each(|(key, _)| self.discover(key));
        self.all.iter_mut().flat_map(|one| one.apply(revision, at_ms, changes)).collect()
    }

    /// The net changes that lead from this state to `other`.
    pub fn differences(&self, other: &Self) -> Vec<MilvusEvent> {
        let mut events = Vec::new();
        for old in &self.all {
            let empty = Inventory::new(old.roots.clone());
            events.extend(old.differences(other.all.iter().find(|new| new.is_at(&old.roots)).unwrap_or(&empty)));
        }
        for new in other.all.iter().filter(|new| !self.all.iter().any(|old| old.is_at(&new.roots))) {
            events.extend(Inventory::new(new.roots.clone()).differences(new));
        }
        events
    }

    /// The event for rows that messages of the queue wrote; `None` if no deployment at one of `roots` has the collection.
    pub fn row_event(&self, roots: &[String], id: CollectionId, action: Action, rows: i64) -> Option<MilvusEvent> {
        self.all.iter().filter(|one| roots.contains(&one.roots.root)).find_map(|one| {
            Some(MilvusEvent { rows: Some(rows), ..one.event(Subject::Rows, action, Some(one.collection(id)?)) })
        })
    }

    /// The `etcd.rootPath` of each deployment.
    pub fn roots(&self) -> Vec<&str> {
        self.all.iter().map(|one| one.roots.root.as_str()).collect()
    }

    /// Whether a key belongs to one of the deployments.
    pub fn owns(&self, key: &[u8]) -> bool {
        self.all.iter().any(|one| one.roots.claim(key).is_some())
    }

    /// All collections.
    pub fn collections(&self) -> Vec<CollectionSummary> {
        self.all.iter().flat_map(Inventory::collections).collect()
    }

    /// The names of all databases.
    pub fn databases(&self) -> Vec<String> {
        self.all.iter().flat_map(Inventory::databases).collect()
    }
}
