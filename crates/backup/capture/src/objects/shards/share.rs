//! Selects the objects of one shard. Shards read different revisions, so an object's shard depends only on its name.

use eyrie_catalog::Shard;
use eyrie_milvus_formats::object::is_written_again;
use eyrie_milvus_formats::{ObjectName, ObjectRef, References};
use eyrie_paged::{PagedMap, Sorter};

/// The objects of a shard that never change, by path, and whether a restore needs each. The files that only a document
/// lists are left to the backup.
pub(super) fn select(shard: Shard, milvus: &[References]) -> PagedMap<String, bool> {
    let mut share: Sorter<String, bool> = Sorter::default();
    for references in milvus {
        for object in references.iter().filter(|object| shard_of(object, shard.count) == shard) {
            if is_immutable(&object.name, &object.path) {
                let is_required = object.is_irreplaceable();
                share.push(object.path, is_required);
            }
        }
    }
    share.finish()
}

/// The objects of a segment are in one shard, and so mostly in one pack: they expire together.
fn shard_of(object: &ObjectRef, count: u32) -> Shard {
    match object.name.segment().or(object.segment) {
        Some(path) => Shard::of_key(path.segment.to_string().as_bytes(), count),
        None => Shard::of_key(object.path.as_bytes(), count),
    }
}

/// All other objects are left to the backup, which follows their keys.
fn is_immutable(name: &ObjectName, path: &str) -> bool {
    !(name.is_document() || name.is_folder() || is_written_again(path))
}
