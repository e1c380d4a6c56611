//! References contained in documents, which are known only after the documents were read.

use std::collections::{BTreeMap, BTreeSet};

use super::{Change, LossImpact, ObjectRef, References, Referrer, UnparsedKey};
use crate::data::documents::{self, Contents, Holds};
use crate::data::object::{Document, ObjectName};
use crate::ids::SegmentPath;
use crate::metadata::key::Key;

/// The documents that are currently referenced.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Documents {
    unread: BTreeSet<ObjectName>,
    /// External folders listed by each document that was read.
    read: BTreeMap<ObjectName, BTreeSet<String>>,
    /// Documents that could not be parsed. Expected to be few, since they are queried at every revision.
    pub(super) unparsed_keys: BTreeMap<ObjectName, UnparsedKey>,
}

impl Documents {
    pub(super) fn came<'n>(&mut self, names: impl Iterator<Item = &'n ObjectName>) {
        self.unread.extend(names.filter(|name| !self.read.contains_key(name)).cloned());
    }

    pub(super) fn went(&mut self, name: &ObjectName) {
        self.unread.remove(name);
        self.read.remove(name);
        self.unparsed_keys.remove(name);
    }
}

impl References {
    /// Referenced documents that were not read yet, so that the objects they list are unknown.
    pub fn unread(&self) -> impl Iterator<Item = ObjectRef> + '_ {
        self.documents.unread.iter().filter_map(|name| self.get(name))
    }

    /// Whether there are unread documents.
    pub fn has_unread(&self) -> bool {
        !self.documents.unread.is_empty()
    }

    /// External folders listed by documents. Milvus needs them and only reads from them; they are not part of a backup.
    pub fn foreign(&self) -> BTreeSet<&str> {
        self.documents.read.values().flatten().map(String::as_str).collect()
    }

    /// Adds the contents of a document. If it cannot be parsed, its previous references stay and the error is reported
    /// by [`References::unparsed_keys`].
    pub fn read_document(&mut self, name: &ObjectName, bytes: &[u8]) -> Change {
        if !self.objects.contains_key(name) {
            return Change::default();
        }
        let listed = self.contents(name, bytes);
        self.documents.went(name);
        let (foreign, change) = match listed {
            Ok(Contents { objects, foreign, holds }) => {
                let objects = objects.into_iter().map(|object| (object, None)).collect();
                let mut change = self.exchange(Referrer::Document(name.clone()), objects);
                // Objects that were already referenced may have become required by this document.
                let held = self.hold(name, holds);
                let added: BTreeSet<&ObjectName> = change.added.iter().map(|object| &object.name).collect();
                let old = held.into_iter().chain(self.listed(name)).filter(|object| !added.contains(&object.name));
                change.needed = old.filter(|object| object.need == LossImpact::Required).collect();
                (foreign, change)
            }
            Err(problem) => {
                self.documents.unparsed_keys.insert(name.clone(), problem);
                Default::default()
            }
        };
        self.documents.read.insert(name.clone(), foreign);
        change
    }

    /// Records the contents of a snapshot and returns the objects that it makes required, even in dropped segments.
    fn hold(&mut self, name: &ObjectName, holds: Holds) -> Vec<ObjectRef> {
        let named = |referrer: &Referrer| {
            self.named.get(referrer).is_some_and(|named| named.iter().any(|(one, _)| one == name))
        };
        let mut ids = self.snapshots.keys().copied();
        let Some(id) = ids.find(|(collection, id)| named(&Referrer::of(&Key::Snapshot(*collection, *id)))) else {
            return Vec::new();
        };
        if self.snapshots.get(&id) == Some(&holds) {
            return Vec::new();
        }
        let first = SegmentPath { collection: id.0, ..SegmentPath::MIN };
        let of_collection =
            self.segments.iter_from(&first).map(|(path, _)| path).take_while(|path| path.collection == id.0);
        let held: Vec<SegmentPath> = of_collection.filter(|path| holds.segments.contains(&path.segment)).collect();
        self.snapshots.insert(id, holds);
        let names = held.into_iter().flat_map(|path| self.depend_on(&Key::Segment(path)));
        names.filter_map(|name| self.get(&name)).filter(|object| object.need == LossImpact::Required).collect()
    }

    /// The complete snapshots: their keys and metadata files, the JSON file first.
    pub fn snapshots(&self) -> Vec<(Key, Vec<ObjectRef>)> {
        let keys = self.snapshots.keys().map(|(collection, id)| Key::Snapshot(*collection, *id));
        let files = |key: &Key| {
            let named = self.named.get(&Referrer::of(key)).into_iter().flatten();
            let description: Vec<ObjectRef> = named.filter_map(|(name, _)| self.get(&name)).collect();
            let listed = description.iter().flat_map(|one| self.listed(&one.name));
            let is_manifest = |one: &ObjectRef| matches!(one.name, ObjectName::Document(Document::Manifest, _));
            let of_segments: Vec<ObjectRef> = listed.filter(|one| !is_manifest(one)).collect();
            description.into_iter().chain(of_segments).collect()
        };
        keys.map(|key| (key.clone(), files(&key))).collect()
    }

    /// The objects listed by a document that was read.
    pub fn listed(&self, name: &ObjectName) -> impl Iterator<Item = ObjectRef> + '_ {
        let listed = self.named.get(&Referrer::Document(name.clone()));
        listed.into_iter().flatten().filter_map(|(name, _)| self.get(&name))
    }

    /// Parses a document that need not be referenced any more, and returns the objects that it lists.
    ///
    /// # Errors
    /// [`UnparsedKey::Document`].
    pub fn list(&self, name: &ObjectName, bytes: &[u8]) -> Result<Vec<ObjectName>, UnparsedKey> {
        self.contents(name, bytes).map(|contents| contents.objects)
    }

    fn contents(&self, name: &ObjectName, bytes: &[u8]) -> Result<Contents, UnparsedKey> {
        let ObjectName::Document(kind, path) = name else { return Ok(Contents::default()) };
        let read = documents::read(*kind, path, bytes, &self.objects_at);
        let mut contents =
            read.map_err(|error| UnparsedKey::Document { path: path.to_string(), what: error.to_string() })?;
        if matches!(kind, Document::SnapshotSegment(_)) {
            // Milvus restores a snapshot without the segments that have no key.
            contents.objects.retain(|log| log.segment().is_some_and(|segment| self.segments.contains_key(&segment)));
        }
        Ok(contents)
    }

    /// When a segment references the next version of its manifest, that version inherits the references of the previous
    /// one until it is read. Most files stay the same, and Milvus deletes no files of a live segment's folder.
    pub(super) fn pass_on_documents(&mut self, key: &Key, next: &[(ObjectName, Option<u64>)]) {
        if !matches!(key, Key::Segment(_)) {
            return;
        }
        let document = |named: &[(ObjectName, Option<u64>)]| {
            named.iter().map(|(name, _)| name).find(|name| name.is_document()).cloned()
        };
        let before = self.named.get(&Referrer::of(key)).and_then(|named| document(&named));
        let (Some(before), Some(next)) = (before, document(next)) else { return };
        if before == next || self.objects.contains_key(&next) {
            return;
        }
        if let Some(listed) = self.named.get(&Referrer::Document(before)) {
            self.exchange(Referrer::Document(next), listed);
        }
    }
}
