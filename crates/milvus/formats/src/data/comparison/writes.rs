//! The keys and times of a collection's inserts and deletes, and the rows that a query can see of them.

use std::collections::BTreeSet;

use crate::data::delete_rule::{message_reaches, removes_row};
use crate::data::salvage::PrimaryKey;
use crate::ids::{HybridTs, PartitionId};

/// How far the clocks by which Milvus's nodes expire rows may differ from that of its timestamps.
const EXPIRY_MARGIN_MS: u64 = 60_000;

/// The writes that were read from an archive, in any order.
#[derive(Debug, Default)]
pub struct ArchivedWrites {
    /// How many of the collection's rows they have. They always have all deletes of these rows.
    pub coverage: Coverage,
    /// When rows expire, if they do.
    pub expiry: Option<Expiry>,
    inserts: Vec<KeyWrite>,
    deletes: Vec<KeyWrite>,
}

/// The part of a collection's rows that was read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Coverage {
    /// Every row.
    #[default]
    All,
    /// At most this number of rows is left out.
    AllBut(u64),
    /// An unknown number of rows is left out.
    Unknown,
}

/// The time to live of a collection's rows.
#[derive(Debug, Clone, Copy)]
pub struct Expiry {
    /// The time to live's length.
    pub ttl_ms: u64,
    /// Whether queries hide expired rows. Otherwise, Milvus serves them until it has loaded the result of a compaction.
    pub is_hidden: bool,
}

/// Each shard has answered a query with its rows of some time in this period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QueryPeriod {
    /// The query has seen all writes up to this time.
    pub from: HybridTs,
    /// The query has seen none after this time.
    pub to: HybridTs,
}

/// The rows of one key that a query can have seen.
#[derive(Debug, Default)]
pub(super) struct VisibleRows {
    /// Whether one of them existed during the whole period.
    pub(super) is_certain: bool,
    /// The time at which each was written.
    pub(super) times: Vec<HybridTs>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct KeyWrite {
    key_hash: u64,
    time: HybridTs,
    partition: PartitionId,
}

impl ArchivedWrites {
    /// Adds a row.
    pub fn insert(&mut self, key: &PrimaryKey, partition: PartitionId, time: HybridTs) {
        self.inserts.push(KeyWrite { key_hash: key.spread(), time, partition });
    }

    /// Adds a delete of older rows. Without a positive partition, it applies to all.
    pub fn delete(&mut self, key: &PrimaryKey, partition: PartitionId, time: HybridTs) {
        self.deletes.push(KeyWrite { key_hash: key.spread(), time, partition });
    }

    /// The number of writes in memory.
    pub fn count_entries(&self) -> u64 {
        (self.inserts.len() + self.deletes.len()) as u64
    }

    /// Forgets the writes of all other keys, so that the rows can no longer be counted.
    pub fn keep_only<'k>(&mut self, keys: impl Iterator<Item = &'k PrimaryKey>) {
        let kept: BTreeSet<u64> = keys.map(PrimaryKey::spread).collect();
        self.inserts.retain(|write| kept.contains(&write.key_hash));
        self.deletes.retain(|write| kept.contains(&write.key_hash));
        self.coverage = Coverage::Unknown;
    }

    /// Must precede the functions below.
    pub(super) fn sort(&mut self) {
        self.inserts.sort_unstable();
        self.deletes.sort_unstable();
    }

    /// The lowest and the highest number of rows that a query may count. Rows with one key may count once, or each.
    pub(super) fn bound_count(&self, period: QueryPeriod) -> (u64, Option<u64>) {
        let mut lowest = 0;
        let mut highest = 0;
        for rows in self.inserts.chunk_by(|one, next| one.key_hash == next.key_hash) {
            let visible = self.select_visible(rows, period);
            lowest += u64::from(visible.is_certain);
            highest += visible.times.len() as u64;
        }

        match self.coverage {
            Coverage::All => (lowest, Some(highest)),
            Coverage::AllBut(unread) => (lowest, Some(highest.saturating_add(unread))),
            Coverage::Unknown => (lowest, None),
        }
    }

    pub(super) fn find_visible(&self, key: &PrimaryKey, period: QueryPeriod) -> VisibleRows {
        self.select_visible(select_key(&self.inserts, key.spread()), period)
    }

    fn select_visible(&self, rows: &[KeyWrite], period: QueryPeriod) -> VisibleRows {
        let deletes = rows.first().map_or(&[][..], |row| select_key(&self.deletes, row.key_hash));
        let mut visible = VisibleRows::default();
        for row in rows.iter().filter(|row| row.time <= period.to) {
            let later = &deletes[deletes.partition_point(|delete| !removes_row(delete.time, row.time))..];
            let delete = later.iter().find(|delete| message_reaches(delete.partition, row.partition));
            let is_deleted_by = |time| delete.is_some_and(|delete| delete.time <= time);

            let expires_ms = self.expiry.map_or(u64::MAX, |expiry| row.time.unix_ms().saturating_add(expiry.ttl_ms));
            let may_have_expired = expires_ms <= period.to.unix_ms() + EXPIRY_MARGIN_MS;
            let is_hidden = self.expiry.is_some_and(|expiry| expiry.is_hidden)
                && expires_ms.saturating_add(EXPIRY_MARGIN_MS) < period.from.unix_ms();

            if !is_deleted_by(period.from) && !is_hidden {
                visible.times.push(row.time);
                visible.is_certain |= row.time <= period.from && !is_deleted_by(period.to) && !may_have_expired;
            }
        }
        visible
    }
}

fn select_key(sorted: &[KeyWrite], key_hash: u64) -> &[KeyWrite] {
    let rest = &sorted[sorted.partition_point(|write| write.key_hash < key_hash)..];
    &rest[..rest.partition_point(|write| write.key_hash == key_hash)]
}
