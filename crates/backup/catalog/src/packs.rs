//! Groups objects by their packs, so that each pack is read once.

use std::collections::BTreeSet;

use eyrie_paged::{Item, PagedList};

use crate::{
    index::Index,
    names::{self, PackId},
    record::Stored,
};

/// Items about packed objects, sorted by pack.
pub type ByPack<T> = PagedList<(PackId, T)>;

/// Each pack with its items.
pub fn each_pack<T: Item>(items: ByPack<T>) -> impl Iterator<Item = (PackId, Vec<T>)> {
    let mut items = items.into_iter().peekable();
    std::iter::from_fn(move || {
        let (pack, first) = items.next()?;
        let rest = std::iter::from_fn(|| items.next_if(|(other, _)| *other == pack));
        Some((pack, std::iter::once(first).chain(rest.map(|(_, item)| item)).collect()))
    })
}

/// The pack of an object; `None` if it has a file of its own.
pub fn pack_of(stored: &Stored) -> Option<PackId> {
    names::packed_at(&stored.path).map(|at| at.pack)
}

/// The packs that have any entry of the index.
pub fn packs_in_use(index: &Index) -> BTreeSet<PackId> {
    let mut packs = BTreeSet::new();
    // `collect` would first hold one number for each object
    packs.extend(index.entries().filter_map(|entry| pack_of(&entry.stored)));
    packs
}
