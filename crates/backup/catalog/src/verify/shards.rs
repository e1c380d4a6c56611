//! Divides the reading of all files among processes, and decides whether their results make one verification.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::file_of;
use crate::{
    catalog::Catalog,
    ids::{ArchiveId, Revision, Seq, StoredPath, UnixMillis},
    limits::SHARD_AGE_MAX_MS,
    record::{Depth, Link, Stored, Verified},
    shard::Shard,
};

/// What a shard has read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardResult {
    pub shard: Shard,
    pub archive: ArchiveId,
    /// The catalog's newest record when the shard began.
    pub head: Link,
    /// The time at which the shard began.
    pub began_ms: UnixMillis,
    /// The chains at that record: each full snapshot with the last revision.
    pub chains: Vec<(Seq, Revision)>,
    /// Bytes read.
    pub bytes: u64,
    /// The damaged files; `None` if they are too many to name.
    pub damaged: Option<Vec<StoredPath>>,
}

/// The combined results of all shards. They have read all files that the archive had at `head`, and still needed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardsDone {
    /// The oldest state that any of them saw.
    pub head: Seq,
    /// Bytes that they have read.
    pub bytes: u64,
    count: u32,
    chains: BTreeMap<Seq, Revision>,
    damaged: BTreeSet<StoredPath>,
    /// Shards with too much damage to name it.
    damaged_shards: BTreeSet<u32>,
}

impl ShardResult {
    /// Why it does not count as the result of `shard` for the archive's present state; `None` if it does. The caller
    /// checks that the record `head` is the archive's.
    pub fn find_fault(&self, shard: Shard, catalog: &Catalog, now: UnixMillis) -> Option<&'static str> {
        let is_later =
            |past: &crate::catalog::Past<Verified>| past.seq > self.head.seq && past.what.depth == Depth::Data;
        if self.shard != shard || self.archive != *catalog.archive() {
            Some("its result belongs to another archive or shard")
        } else if self.head.seq > catalog.head().seq {
            Some("it has read a state that is newer than the archive's current state")
        } else if now.since(self.began_ms) > SHARD_AGE_MAX_MS {
            Some("it began more than a week ago")
        } else if catalog.last_repack > Some(self.head.seq) {
            Some("retention has since moved objects to other packs, which may belong to other shards")
        } else if catalog.verifications().iter().any(is_later) {
            Some("it began before the last verification of all data was recorded")
        } else {
            None
        }
    }
}

impl ShardsDone {
    /// Combines one result of each shard; `None` unless there is exactly that.
    pub fn of(results: &[ShardResult]) -> Option<Self> {
        let oldest = results.iter().min_by_key(|result| result.head.seq)?;
        let count = oldest.shard.count;
        if !results.iter().map(|result| result.shard).eq((1..=count).map(|number| Shard { number, count })) {
            return None;
        }

        let unnamed = results.iter().filter(|result| result.damaged.is_none());
        Some(Self {
            head: oldest.head.seq,
            bytes: results.iter().map(|result| result.bytes).fold(0, u64::saturating_add),
            count,
            chains: oldest.chains.iter().copied().collect(),
            damaged: results.iter().filter_map(|result| result.damaged.clone()).flatten().collect(),
            damaged_shards: unnamed.map(|result| result.shard.number).collect(),
        })
    }

    /// Limits the result of a chain to what the shards have read of it.
    pub fn limit(&self, result: Verified) -> Verified {
        match self.chains.get(&result.full) {
            Some(up_to) => Verified { up_to: result.up_to.min(*up_to), ..result },
            None => Verified { depth: Depth::Structure, ..result },
        }
    }

    /// Whether a shard may have found the file or its pack damaged.
    pub(super) fn suspects(&self, stored: &Stored) -> bool {
        let is_named = || self.damaged.contains(&stored.path) || self.damaged.contains(&file_of(stored));
        (!self.damaged.is_empty() && is_named())
            || (!self.damaged_shards.is_empty() && self.damaged_shards.contains(&shard_of(stored, self.count).number))
    }
}

/// All objects of a pack are in one shard.
pub(super) fn shard_of(stored: &Stored, count: u32) -> Shard {
    Shard::of_key(file_of(stored).as_str().as_bytes(), count)
}
