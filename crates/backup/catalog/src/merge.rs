//! Selects the index files to merge into a longer one, and counts their objects.

use serde::{Deserialize, Serialize};

use crate::{
    catalog::{Catalog, Piece, Totals},
    ids::Seq,
    limits::{INDEX_PIECES_MAX, INDEX_WHOLE_MERGE_BYTES, PART_BYTES_PER_LIST_BYTE},
    names,
};

impl Catalog {
    /// Whether the index has more than [`INDEX_PIECES_MAX`] files and some should be merged.
    pub fn index_merge_due(&self) -> bool {
        self.pieces.len() > INDEX_PIECES_MAX
    }

    /// Whether the index was rebuilt since it was last merged as a whole. A referenced object may then lack its use.
    pub fn is_index_rebuilt(&self) -> bool {
        self.is_index_rebuilt
    }

    /// The record of the oldest index file to merge with all later ones; `None` for the whole index.
    ///
    /// A file is written again only when the later ones together have reached its size. So each line is written a few
    /// times in all, and the files that stay are few: each is larger than all after it.
    pub fn index_merge_start(&self) -> Option<Seq> {
        let is_damaged = self.pieces.values().any(|piece| self.is_damaged(&piece.stored.path));
        let mut later: u64 = self.pieces.values().map(Piece::weight).sum();
        if is_damaged || self.lost_records().next().is_some() || later < INDEX_WHOLE_MERGE_BYTES {
            return None;
        }
        let position = self.pieces.values().position(|piece| {
            later -= piece.weight();
            piece.weight() <= later
        })?;
        if position > 0 { self.pieces.keys().nth(position).copied() } else { None }
    }

    /// The index files that bring an index up to date which was read at record `as_of`. `None` if a merge has joined
    /// lines from before and after it: the index must then be read again, since lines must not apply twice.
    pub fn pieces_after(&self, as_of: Seq) -> Option<Vec<&Piece>> {
        let later: Vec<&Piece> = self.pieces.range(as_of.next()..).map(|(_, piece)| piece).collect();
        let overlaps = later.iter().any(|piece| piece.merged.is_some_and(|range| range.first <= as_of));
        (!overlaps).then_some(later)
    }
}

/// What a merged index file has replaced, if that was not the whole index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergedRange {
    /// The first record whose lines it has.
    pub first: Seq,
    /// The objects that it removes.
    pub removed: Totals,
}

impl MergedRange {
    pub(crate) fn of(from: Seq, replaced: &[(Seq, Piece)]) -> Self {
        let pieces = || replaced.iter().map(|(_, piece)| piece);
        let first = pieces().next().and_then(|piece| piece.merged).map_or(from, |range| range.first);
        Self { first, removed: pieces().map(Piece::removed).fold(Totals::default(), Totals::plus) }
    }
}

impl Piece {
    /// The objects that it adds to the index.
    pub fn added(&self) -> Totals {
        if self.removes { Totals::default() } else { self.counted() }
    }

    /// The objects that it removes from the index.
    pub fn removed(&self) -> Totals {
        if self.removes { self.counted() } else { self.merged.map(|range| range.removed).unwrap_or_default() }
    }

    fn counted(&self) -> Totals {
        Totals { objects: self.objects, bytes: self.bytes, stored_bytes: self.stored_bytes }
    }

    /// The index file's approximate size in bytes, with its parts.
    fn weight(&self) -> u64 {
        let has_parts = names::index_parts_folder(&self.stored.path).is_some();
        self.stored.len.saturating_mul(if has_parts { PART_BYTES_PER_LIST_BYTE } else { 1 })
    }
}

impl Totals {
    /// The sum of both.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    pub(crate) fn minus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_sub)
    }

    fn combine(self, other: Self, operation: fn(u64, u64) -> u64) -> Self {
        Self {
            objects: operation(self.objects, other.objects),
            bytes: operation(self.bytes, other.bytes),
            stored_bytes: operation(self.stored_bytes, other.stored_bytes),
        }
    }
}
