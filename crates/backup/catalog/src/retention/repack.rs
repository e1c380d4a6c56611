//! Selects the packs that are mostly unused. Their objects move to new packs, so that the space is freed.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_paged::Sorter;

use crate::{
    catalog::Catalog,
    ids::UnixMillis,
    index::{Entry, Index},
    limits::{PACK_LINE_BYTES, REPACKED_OBJECTS_MAX, REPACKED_PACKS_MAX},
    names::{self, PackId},
    packs::{ByPack, pack_of},
};

/// What the index has in one pack.
#[derive(Default)]
struct Usage {
    objects: usize,
    /// With an upper estimate of their lines in the table of contents, so that a new pack never counts as unused.
    bytes: u64,
    must_stay: bool,
}

/// The entries of the packs to replace: those of which less than half is in use, the most wasteful first, up to the
/// limits of one run. `lengths` has the packs that exist; the writer is about to record objects in those of `pending`.
pub fn plan_repack(
    catalog: &Catalog,
    index: &Index,
    lengths: &BTreeMap<PackId, u64>,
    pending: &BTreeSet<PackId>,
    now: UnixMillis,
) -> ByPack<Entry> {
    let mut usages: BTreeMap<PackId, Usage> = BTreeMap::new();
    for entry in index.entries() {
        let Some(pack) = pack_of(&entry.stored) else { continue };
        let usage = usages.entry(pack).or_default();
        usage.objects += 1;
        usage.bytes += entry.stored.len + PACK_LINE_BYTES + entry.source.as_str().len() as u64;
        // a report of damage has the object's present name
        usage.must_stay |= catalog.is_damaged(&entry.stored.path);
        usage.must_stay |= entry.stored.locked_until_ms.is_some_and(|until| until > now);
    }

    let mut wasteful = Vec::new();
    for (pack, usage) in usages {
        let len = lengths.get(&pack).copied().unwrap_or(0);
        let may_move = !usage.must_stay && !pending.contains(&pack) && !catalog.names(&names::pack(pack));
        if may_move && usage.bytes < len / 2 {
            wasteful.push((len - usage.bytes, pack, usage.objects));
        }
    }
    wasteful.sort_unstable();

    let mut selected = BTreeSet::new();
    let mut all_objects = 0;
    for (_, pack, objects) in wasteful.into_iter().rev().take(REPACKED_PACKS_MAX) {
        all_objects += objects;
        if all_objects <= REPACKED_OBJECTS_MAX {
            selected.insert(pack);
        }
    }
    entries_in(index, &selected)
}

fn entries_in(index: &Index, packs: &BTreeSet<PackId>) -> ByPack<Entry> {
    let mut entries = Sorter::default();
    if !packs.is_empty() {
        for entry in index.entries() {
            if let Some(pack) = pack_of(&entry.stored).filter(|pack| packs.contains(pack)) {
                entries.push(pack, entry);
            }
        }
    }
    entries.finish()
}
