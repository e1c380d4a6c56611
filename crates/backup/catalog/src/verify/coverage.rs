//! Decides which files a verification reads.

use std::collections::BTreeSet;

use super::{Listing, Part, PassProgress, ShardsDone, file_of, shards::shard_of};
use crate::{
    catalog::Catalog,
    ids::{Seq, StoredPath},
    index::Entry,
    limits::ROWS_SAMPLED,
    names::PackId,
    packs::pack_of,
    record::{Depth, Stored},
    shard::Shard,
};

/// How thoroughly to verify.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Coverage {
    /// Check that all files exist and have the recorded length.
    Structure,
    /// Also read all metadata files and a sample of the objects.
    Sample {
        /// Number of objects to read. Of packed ones, the same share is read in complete packs.
        objects: usize,
        /// Seed for the selection of the objects.
        seed: u64,
    },
    /// Read all files completely.
    Data,
    /// Read the files of one shard, and ignore the others.
    Shard(Shard),
    /// Read what the shards have not found intact, and check the length of the rest.
    AfterShards(ShardsDone),
    /// Read these files and packs, and check the length of the rest.
    Suspects(BTreeSet<StoredPath>),
    /// Read what the slices have not found intact, and check the length of the rest.
    AfterSlices(PassProgress),
}

impl Coverage {
    /// The corresponding value in catalog records.
    pub fn depth(&self) -> Depth {
        match self {
            Self::Structure | Self::Suspects(_) => Depth::Structure,
            Self::Sample { .. } => Depth::Sample,
            Self::Data | Self::Shard(_) | Self::AfterShards(_) | Self::AfterSlices(_) => Depth::Data,
        }
    }

    /// Whether the file is checked at all.
    pub(super) fn includes(&self, stored: &Stored) -> bool {
        match self {
            Self::Shard(shard) => shard_of(stored, shard.count) == *shard,
            _ => true,
        }
    }

    /// Whether a file that record `seq` names is read.
    pub(super) fn reads_metadata(&self, catalog: &Catalog, seq: Seq, stored: &Stored, is: &Part) -> bool {
        let is_rows = matches!(is, Part::Rows(..));
        let is_damaged = catalog.is_damaged(&stored.path);
        match self {
            Self::Structure => is_damaged,
            // files of a row log are as large as the objects, so a sample has only some of them
            Self::Sample { seed, .. } => {
                !is_rows || is_damaged || (stored.hash.bytes()[0] ^ seed.to_le_bytes()[0]).is_multiple_of(ROWS_SAMPLED)
            }
            Self::Data | Self::Shard(_) => true,
            Self::AfterShards(done) => is_damaged || seq > done.head || done.suspects(stored),
            Self::Suspects(files) => is_damaged || files.contains(&stored.path),
            Self::AfterSlices(done) => !is_rows || is_damaged || !done.has_confirmed_rows(stored),
        }
    }
}

/// Selects the objects to read.
pub(super) struct ObjectSelection<'a> {
    catalog: &'a Catalog,
    coverage: &'a Coverage,
    sample: Draw,
    sampled_packs: BTreeSet<PackId>,
}

impl<'a> ObjectSelection<'a> {
    /// `entries` is the length of the index.
    pub(super) fn new(catalog: &'a Catalog, coverage: &'a Coverage, entries: usize, listing: &Listing) -> Self {
        let (objects, seed) = match coverage {
            Coverage::Sample { objects, seed } => (*objects as u64, *seed),
            _ => (0, 0),
        };
        let entries = entries as u64;
        let packs = listing.packs.len() as u64;
        let wanted = packs.saturating_mul(objects).div_ceil(entries.max(1));
        let mut of_packs = Draw { wanted, left: packs, state: !seed };
        let sampled_packs = listing.packs.keys().copied().filter(|_| of_packs.takes_next()).collect();
        Self { catalog, coverage, sample: Draw { wanted: objects, left: entries, state: seed }, sampled_packs }
    }

    /// Call it once for each entry of the index.
    pub(super) fn reads(&mut self, entry: &Entry, listing: &Listing) -> bool {
        let is_drawn = self.sample.takes_next();
        // the length of an object with recorded damage says nothing, and it needs a repair
        if self.catalog.is_damaged(&entry.stored.path) {
            return true;
        }
        match self.coverage {
            Coverage::Structure => false,
            Coverage::Sample { .. } => pack_of(&entry.stored)
                .map_or(is_drawn, |pack| self.sampled_packs.contains(&pack) || !listing.packs.contains_key(&pack)),
            Coverage::Data | Coverage::Shard(_) => true,
            Coverage::AfterShards(done) => done.suspects(&entry.stored) || self.may_have_unnamed_damage(entry),
            Coverage::Suspects(files) => files.contains(&file_of(&entry.stored)),
            Coverage::AfterSlices(done) => !done.has_confirmed_object(entry) || self.may_have_unnamed_damage(entry),
        }
    }

    /// A result with the depth `data` withdraws such reports, which may be newer than the shards or slices.
    fn may_have_unnamed_damage(&self, entry: &Entry) -> bool {
        let mut ranges = self.catalog.damaged_unnamed.values().flatten();
        ranges.any(|range| entry.uses.is_empty() || entry.uses.iter().any(|one| one.overlaps(range)))
    }
}

/// Takes exactly `wanted` of the `left` items that follow, each with the same probability (Knuth's selection sampling).
struct Draw {
    wanted: u64,
    left: u64,
    state: u64,
}

impl Draw {
    fn takes_next(&mut self) -> bool {
        let is_taken = self.wanted > 0 && self.next_random() % self.left.max(1) < self.wanted;
        self.wanted -= u64::from(is_taken);
        self.left = self.left.saturating_sub(1);
        is_taken
    }

    /// The generator `SplitMix64`: the same seed selects the same items.
    fn next_random(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}
