//! What the keys of one point in time say about a collection. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_archive::findings::Warning;
use eyrie_archive::key_space::KeySpace;
use eyrie_archive::{Archive, Error, ErrorKind, HeldFiles, Result};
use eyrie_catalog::{Revision, TimelineId, UnixMillis};
use eyrie_milvus_formats::census::Census;
use eyrie_milvus_formats::ids::{CollectionId, HybridTs};
use eyrie_milvus_formats::{Catalog, Doubt, Doubts, Layout, ObjectName, ObjectRoot, References};
use eyrie_milvus_logical::archived::{ArchivedCollection, StoredMetadata};

use super::CollectionVerdict;
use super::point::Wanted;
use super::text::refusal;
use super::unflushed::Unflushed;
use crate::live::layouts_of;

/// One Milvus at one point in time.
pub(super) struct Instance<'k> {
    pub(super) stored: StoredMetadata<'k>,
    pub(super) keys: &'k KeySpace,
    pub(super) timeline: TimelineId,
    pub(super) layout: Layout,
    /// The period of unflushed writes of each collection that is not idle.
    unflushed_ms: BTreeMap<CollectionId, u64>,
    /// The oldest checkpoint of each collection.
    checkpoints: BTreeMap<CollectionId, HybridTs>,
    sizes: BTreeMap<CollectionId, BTreeMap<ObjectName, u64>>,
    /// The collections that have only a part of the snapshot from which Milvus restores them.
    half_restored: BTreeSet<CollectionId>,
    doubts: Doubts,
}

/// A collection at its point in time.
#[derive(Debug)]
pub(super) struct CollectionAtPoint {
    pub(super) archived: ArchivedCollection,
    pub(super) timeline: TimelineId,
    pub(super) revision: Revision,
    pub(super) at_ms: UnixMillis,
    /// The version of its Milvus, or else its release line.
    pub(super) version: String,
    /// Complete once its binlogs were looked up in the archive.
    pub(super) verdict: CollectionVerdict,
    /// Whether Milvus had not finished restoring a snapshot into it.
    pub(super) is_half_restored: bool,
    /// All writes up to this time are in its binlogs.
    pub(super) flushed_until_ms: Option<UnixMillis>,
    /// The sizes of those binlogs for which Milvus has recorded them.
    pub(super) sizes: BTreeMap<ObjectName, u64>,
    /// What the row log adds to `archived`, if it has the collection's messages.
    pub(super) unflushed: Option<Unflushed>,
    /// Whether Milvus drops indexes or segments of the collection between `revision` and the end of `unflushed`.
    pub(super) has_later_removals: bool,
}

impl CollectionAtPoint {
    /// Holds its point in time.
    pub(super) async fn hold(&self, archive: &Archive) -> HeldFiles {
        archive.hold((self.timeline, self.revision)).await
    }
}

impl<'k> Instance<'k> {
    /// The Milvus at `root`, or else the one that has a wanted collection, or else the first.
    pub(super) fn find(
        keys: &'k KeySpace,
        timeline: TimelineId,
        root: Option<&str>,
        wanted: &Wanted,
    ) -> Result<Option<Self>> {
        let layouts = layouts_of(keys, root);
        let all = layouts.into_iter().map(|layout| (StoredMetadata::read(&layout.roots, keys.iter()), layout));
        let (with, without): (Vec<_>, Vec<_>) =
            all.partition(|(stored, _)| stored.collections().any(|(_, name)| wanted.has(&name)));
        if with.len() > 1 {
            let roots: Vec<&str> = with.iter().map(|(_, layout)| layout.roots.root.as_str()).collect();
            let cause =
                format!("several Milvus instances in this archive have a matching collection: {}", roots.join(", "));
            return Err(Error::new(ErrorKind::Request, cause).advise("select one with --milvus-root PATH"));
        }

        Ok(with.into_iter().chain(without).next().map(|(stored, layout)| Self::read(keys, timeline, layout, stored)))
    }

    fn read(keys: &'k KeySpace, timeline: TimelineId, layout: Layout, stored: StoredMetadata<'k>) -> Self {
        let mut census = Census::default();
        let own = keys.iter().filter(|(key, _)| layout.roots.claim(key).is_some());
        own.for_each(|(key, value)| census.put(key, value));
        let unflushed_ms = census.unflushed().into_iter().collect();
        let checkpoints = census.write_states(&layout.roots).iter().map(|state| (state.id, state.checkpoint)).collect();

        let mut sizes: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        for object in References::of(layout.roots.clone(), ObjectRoot::bucket(""), keys.iter()).iter() {
            if let (Some(collection), Some(size)) = (object.collection, object.size) {
                sizes.entry(collection).or_default().insert(object.name, size);
            }
        }

        let catalog = Catalog::read(&layout.roots, keys.iter());
        let half_restored = catalog.list_unfinished_restores().iter().map(|restore| restore.collection_id).collect();
        Self { stored, keys, timeline, layout, unflushed_ms, checkpoints, sizes, half_restored, doubts: catalog.doubts }
    }

    /// Whether the instance has a live collection with this ID.
    pub(super) fn has(&self, id: CollectionId) -> bool {
        self.stored.collections().any(|(known, _)| known == id)
    }

    /// Says so if keys are of an unknown kind.
    pub(super) fn warning(&self) -> Option<Warning> {
        self.layout.check().err().map(|why| Warning::UnknownMetadata { problem: why.to_string(), objects: None })
    }

    /// Describes a live collection, or the wanted partition of it.
    pub(super) fn describe(&self, id: CollectionId, wanted: &Wanted) -> Result<CollectionAtPoint> {
        let mut archived = self.stored.describe(id).map_err(refusal)?;
        if let Some(partition) = &wanted.partition {
            archived.keep_partition(partition).map_err(refusal)?;
        }

        Ok(CollectionAtPoint {
            archived,
            timeline: self.timeline,
            revision: self.keys.revision,
            at_ms: self.keys.at_ms,
            version: self.layout.versions.last().cloned().unwrap_or_else(|| self.layout.release().to_string()),
            verdict: CollectionVerdict {
                unflushed_ms: self.unflushed_ms.get(&id).copied(),
                doubt: self.doubts.of(id).map(Doubt::to_sentence),
                ..CollectionVerdict::default()
            },
            is_half_restored: self.half_restored.contains(&id),
            flushed_until_ms: self.checkpoints.get(&id).and_then(|at| at.unix_ms().try_into().ok()).map(UnixMillis),
            sizes: self.sizes.get(&id).cloned().unwrap_or_default(),
            unflushed: None,
            has_later_removals: false,
        })
    }
}
