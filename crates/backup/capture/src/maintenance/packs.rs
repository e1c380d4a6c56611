//! Packs in memory, for verification, copies and repairs. A pack has no recorded hash, but each of its objects has.

use std::collections::BTreeSet;

use bytes::Bytes;
use eyrie_archive::Result;
use eyrie_archive::unguarded::pack::decode_contents;
use eyrie_catalog::names::{self, PackId};
use eyrie_catalog::record::Stored;
use eyrie_catalog::{Entry, FileHash};
use eyrie_object_storage::bucket::Bucket;

use super::if_found;
use crate::limits::PACK_FILE_LEN_MAX;

/// Reads a pack with one request; `None` if it is missing.
pub(super) async fn read_pack(bucket: &Bucket, pack: PackId) -> Result<Option<Bytes>> {
    if_found(bucket.read_max(names::pack(pack).as_str(), PACK_FILE_LEN_MAX).await)
}

/// The offset of an object in its pack.
pub(super) fn start_of(stored: &Stored) -> u64 {
    names::packed_at(&stored.path).map_or(0, |at| at.offset)
}

/// The offset after it.
pub(super) fn end_of(stored: &Stored) -> u64 {
    start_of(stored).saturating_add(stored.len)
}

/// The bytes at an object's place; `None` if the pack is too short.
pub(super) fn bytes_of<'a>(pack: &'a [u8], stored: &Stored) -> Option<&'a [u8]> {
    pack.get(usize::try_from(start_of(stored)).ok()?..usize::try_from(end_of(stored)).ok()?)
}

/// The bytes at an object's place, if they have the recorded hash.
pub(super) fn intact_bytes<'a>(pack: &'a [u8], stored: &Stored) -> Option<&'a [u8]> {
    bytes_of(pack, stored).filter(|bytes| stored.hash.matches(bytes))
}

/// What is wrong with the table of contents of a pack that must have these objects.
pub(super) fn find_contents_damage<'a>(
    pack: PackId,
    bytes: &[u8],
    objects: impl Iterator<Item = &'a Stored>,
) -> Option<String> {
    let listed = match decode_contents(pack, bytes) {
        Ok(contents) => places(&contents),
        Err(error) => return Some(error.cause),
    };
    let mut unlisted = objects.filter(|stored| !listed.contains(&place(stored)));
    unlisted.next().map(|stored| format!("{} is missing from the pack's table of contents", stored.path))
}

/// What identifies these objects in a pack. Their names may have another version in a replica.
pub(super) fn places(entries: &[Entry]) -> BTreeSet<(u64, FileHash)> {
    entries.iter().map(|entry| place(&entry.stored)).collect()
}

/// See [`places`].
pub(super) fn place(stored: &Stored) -> (u64, FileHash) {
    (start_of(stored), stored.hash)
}
