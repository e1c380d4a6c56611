//! One Milvus with everything that a check of its bucket needs to know of its metadata.

use std::collections::BTreeMap;

use crate::data::logical::meta::ALL_PARTITIONS;
use crate::data::object::{ObjectName, ObjectRoot};
use crate::ids::{BuildId, CollectionId, SegmentPath};
use crate::metadata::catalog::{Catalog, CollectionState};
use crate::metadata::key::Key;
use crate::metadata::layout::{Generation, Layout, UnsupportedLayout};
use crate::metadata::references::{LossImpact, ObjectRef, References};
use crate::metadata::value::{SegmentState, Value};

/// The metadata of one Milvus at one revision.
#[derive(Clone, Debug)]
pub struct Instance {
    /// The instance's prefixes and release.
    pub layout: Layout,
    /// The instance's collections and segments.
    pub catalog: Catalog,
    /// The instance's objects. The caller adds those that documents list.
    pub references: References,
    /// The sizes of indexes that consist of one file.
    index_bytes: BTreeMap<(SegmentPath, BuildId), u64>,
}

impl Instance {
    /// Decodes the keys of the Milvus with this layout, and ignores all others.
    pub fn read<B: AsRef<[u8]>>(
        layout: Layout,
        objects_at: ObjectRoot,
        pairs: impl Iterator<Item = (B, B)> + Clone,
    ) -> Instance {
        let catalog = Catalog::read(&layout.roots, pairs.clone());
        let references = References::of(layout.roots.clone(), objects_at, pairs.clone());

        let index_bytes = |(raw, value): (B, B)| {
            let key = Key::parse(&layout.roots, raw.as_ref()).ok()?;
            let Key::SegmentIndex(segment, build) = key else { return None };
            let Ok(Value::SegmentIndex(index)) = Value::decode(&key, value.as_ref()) else { return None };
            (index.index_file_keys.len() == 1).then_some(((segment, build), index.serialize_size))
        };
        // what later releases store in this field was not compared with their files
        let is_size_of_file = layout.generation == Generation::V2_3;
        let index_bytes = if is_size_of_file { pairs.filter_map(index_bytes).collect() } else { BTreeMap::new() };
        Instance { layout, catalog, references, index_bytes }
    }

    /// The objects that Milvus needs.
    pub fn needed(&self) -> impl Iterator<Item = ObjectRef> + '_ {
        self.references.iter().filter(|object| self.needs(object))
    }

    /// Whether Milvus needs an object. Segments outlive their dropped collection or partition for some time.
    pub fn needs(&self, object: &ObjectRef) -> bool {
        let state = object.segment.and_then(|path| self.catalog.segments.state_of(&path));
        let is_of_snapshot = state == Some(SegmentState::Dropped);
        object.need == LossImpact::Required && (is_of_snapshot || !self.is_owner_dropped(object))
    }

    /// Whether a collection exists, and is not being dropped.
    pub fn has_collection(&self, id: CollectionId) -> bool {
        self.catalog.collections.get(&id).is_some_and(|collection| {
            !collection.name.is_empty()
                && matches!(collection.state, CollectionState::Created | CollectionState::Creating)
        })
    }

    /// Whether a process of this Milvus has a session.
    pub fn is_running(&self) -> bool {
        self.layout.classes.contains_key(Key::Session(String::new()).class())
    }

    /// Why the needed objects may be more than [`Instance::needed`] gives.
    pub fn why_incomplete(&self) -> Option<String> {
        let root = &self.layout.roots.root;
        if let Err(UnsupportedLayout::MetadataElsewhere { .. }) = self.layout.check()
            && self.catalog.segments.is_empty()
        {
            return Some(format!("Milvus at {root} has sessions, but no metadata in this store"));
        }
        let first = self.catalog.unparsed_keys.iter().chain(self.references.unparsed_keys()).next()?;
        Some(format!("some metadata of Milvus at {root} is not understood, and may name further files: {first}"))
    }

    /// A size in bytes that the object must have at least, where the metadata does not state the exact one.
    pub(crate) fn least_bytes(&self, object: &ObjectRef) -> Option<u64> {
        let ObjectName::IndexFile(build, _) = &object.name else { return None };
        self.index_bytes.get(&(build.segment, build.build)).copied().filter(|bytes| *bytes > 0)
    }

    fn is_owner_dropped(&self, object: &ObjectRef) -> bool {
        let Some(id) = object.collection else { return false };
        let Some(collection) = self.catalog.collections.get(&id) else { return true };
        if !self.has_collection(id) {
            return true;
        }
        let partition = object.segment.map(|path| path.partition).filter(|partition| partition.0 != ALL_PARTITIONS);
        !collection.partitions.is_empty() && partition.is_some_and(|id| !collection.partitions.contains_key(&id))
    }
}
