//! What is left of one database, in either format, and how other copies complete it.

use std::collections::BTreeMap;
use std::ops::Bound::Excluded;

use bytes::Bytes;
use eyrie_state::record::{self, META_COMPACT_FINISHED, META_COMPACT_SCHEDULED, parse_position_key};
use eyrie_state::{Bucket, KeyValue, MemTables, Position, Records, Tables};

use super::limits::COMPARED_RECORDS;

/// Before every record.
pub(super) const BEGIN: Position = Position { main: 0, sub: 0 };
/// After every record.
pub(super) const END: Position = Position { main: i64::MAX, sub: u32::MAX };

/// Records by position, each with whether it is a tombstone.
pub(super) type History = BTreeMap<Position, (bool, Bytes)>;
/// The rows of a small bucket.
pub(super) type Rows = Vec<(Bytes, Bytes)>;

/// Records between these two positions may be missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Gap {
    pub after: Position,
    pub before: Position,
}

impl Gap {
    pub(super) const ALL: Self = Self { after: BEGIN, before: END };
}

/// One version of a database.
#[derive(Debug, Clone, Default)]
pub(super) struct Database {
    /// The file, for messages.
    pub name: String,
    /// Index and term of the last applied log entry.
    pub applied: Option<(u64, u64)>,
    pub history: History,
    pub gaps: Vec<Gap>,
    /// The small buckets that could be read completely.
    pub buckets: BTreeMap<Bucket, Rows>,
    /// Whether each record had a checksum. In etcd it has none.
    pub has_checksums: bool,
    /// Whether the last record was followed by an unreadable place.
    is_in_gap: bool,
}

impl Database {
    pub(super) fn new(name: &str, has_checksums: bool) -> Self {
        Self { name: name.to_owned(), has_checksums, ..Self::default() }
    }

    /// Adds the next record of a tree that is read in order.
    pub(super) fn push(&mut self, at: Position, tombstone: bool, record: Bytes) {
        if self.history.last_key_value().is_some_and(|(last, _)| at <= *last) {
            // A page is in the wrong place, and nothing tells what it has replaced.
            self.gaps = vec![Gap::ALL];
            self.is_in_gap = false;
        } else if std::mem::take(&mut self.is_in_gap)
            && let Some(gap) = self.gaps.last_mut()
        {
            gap.before = at;
        }
        self.history.entry(at).or_insert((tombstone, record));
    }

    /// Records that something unreadable follows the last record.
    pub(super) fn push_gap(&mut self) {
        if !std::mem::replace(&mut self.is_in_gap, true) {
            let after = self.history.last_key_value().map_or(BEGIN, |(last, _)| *last);
            self.gaps.push(Gap { after, before: END });
        }
    }

    /// Whether nothing is known to be missing.
    pub(super) fn is_complete(&self) -> bool {
        self.gaps.is_empty() && self.applied.is_some() && self.buckets.len() == Bucket::ALL.len()
    }

    /// Revision of the last record.
    pub(super) fn newest(&self) -> i64 {
        self.history.last_key_value().map_or(1, |(at, _)| at.main)
    }

    /// The revision of a compaction mark; 0 if there is none, `None` if the marks are lost.
    pub(super) fn mark(&self, name: &[u8]) -> Option<i64> {
        let row = self.buckets.get(&Bucket::Meta)?.iter().find(|(key, _)| key == name);
        Some(row.and_then(|(_, value)| parse_position_key(value)).map_or(0, |(at, _)| at.main))
    }

    /// Records up to this revision may have been removed by a compaction. `None` if that is unknown.
    pub(super) fn compacted(&self) -> Option<i64> {
        self.mark(META_COMPACT_SCHEDULED).max(self.mark(META_COMPACT_FINISHED))
    }

    /// Adds the gaps that the positions show: after the compaction, no revision and no change in one is left out.
    pub(super) fn find_gaps(&mut self) {
        let Some(compacted) = self.compacted() else { return };

        let mut after = BEGIN;
        for at in self.history.keys().copied() {
            let follows = match at.sub {
                0 => at.main - 1 == after.main.max(compacted).max(1),
                sub => after == Position { main: at.main, sub: sub - 1 },
            };
            let is_known = || self.gaps.iter().any(|gap| gap.after <= after && at <= gap.before);
            if at.main > compacted && !follows && !is_known() {
                self.gaps.push(Gap { after, before: at });
            }
            after = at;
        }
    }

    /// The first record after the compaction whose version does not continue that of its key: it or an earlier record
    /// is damaged or missing.
    pub(super) fn find_broken_version(&self) -> Option<Position> {
        let compacted = self.compacted()?;

        let mut versions: BTreeMap<&[u8], (i64, i64)> = BTreeMap::new();
        for (at, (tombstone, bytes)) in &self.history {
            let Ok(view) = record::view(bytes) else { return Some(*at) };
            let key = &bytes[view.key];
            let follows = if *tombstone {
                versions.remove(key).is_some()
            } else {
                let current = (view.create_revision, view.version);
                let (create, version) = versions.insert(key, current).unwrap_or((at.main, 0));
                current == (create, version.wrapping_add(1))
            };
            if !follows && at.main > compacted {
                return Some(*at);
            }
        }
        None
    }

    /// Adds the records that `other` has in the gaps. The gaps remain: `other` may lack some, too.
    pub(super) fn fill_from(&mut self, other: &History) {
        for gap in &self.gaps {
            for (at, record) in other.range((Excluded(gap.after), Excluded(gap.before))) {
                self.history.entry(*at).or_insert_with(|| record.clone());
            }
        }
    }

    /// This version with the newer ones of `found`, if there are any: they belong to a version that is lost.
    pub(super) fn with_newer_records(&self, found: &History) -> Option<Self> {
        let last = self.history.last_key_value().map_or(BEGIN, |(last, _)| *last);
        let compacted = Position { main: self.compacted().unwrap_or(0), sub: u32::MAX };
        let after = last.max(compacted);
        found.range((Excluded(after), Excluded(END))).next()?;

        let mut newer = Self { applied: None, ..self.clone() };
        newer.gaps.push(Gap { after, before: END });
        newer.fill_from(found);
        Some(newer)
    }

    /// Closes the gaps for which another member's database has all records.
    pub(super) fn complete_from(&mut self, other: &Self) {
        let (Some(own), Some(theirs)) = (self.compacted(), other.compacted()) else { return };
        let is_finished = |database: &Self| database.mark(META_COMPACT_FINISHED) == Some(own);
        let is_same_compaction = own == theirs && (own == 0 || (is_finished(self) && is_finished(other)));
        let is_same_entry = self.applied.is_some() && self.applied == other.applied;

        for gap in std::mem::take(&mut self.gaps) {
            let is_covered = (is_same_compaction || gap.after.main > own.max(theirs))
                && (is_same_entry || gap.before.main <= other.newest())
                && other.gaps.iter().all(|lacking| lacking.before <= gap.after || gap.before <= lacking.after);
            if is_covered {
                let range = (Excluded(gap.after), Excluded(gap.before));
                self.history.retain(|at, _| *at <= gap.after || gap.before <= *at);
                self.history.extend(other.history.range(range).map(|(at, record)| (*at, record.clone())));
            } else {
                self.gaps.push(gap);
            }
        }

        if is_same_entry {
            for (bucket, rows) in &other.buckets {
                self.buckets.entry(*bucket).or_insert_with(|| rows.clone());
            }
        }
    }

    /// Replaces the history up to `revision` by an exact one, which ends there.
    pub(super) fn splice(&mut self, exact: &History, revision: i64) {
        // After a later compaction, the deletions of keys that `exact` has would be gone.
        if self.compacted().is_none_or(|compacted| compacted > revision) {
            return self.fill_from(exact);
        }

        let next = Position { main: revision.saturating_add(1), sub: 0 };
        let mut newer = self.history.split_off(&next);
        self.history = exact.clone();
        self.history.append(&mut newer);
        self.gaps.retain(|gap| gap.before > next);
        for gap in &mut self.gaps {
            gap.after = gap.after.max(Position { main: revision, sub: u32::MAX });
        }
    }

    /// The revision up to which no write is missing, if there is one.
    pub(super) fn exact_revision(&self) -> Option<i64> {
        let Some(first) = self.gaps.iter().map(|gap| gap.after).min() else {
            return Some(self.newest().max(self.compacted().unwrap_or(0)));
        };

        // The gap may begin inside a transaction.
        let revision = if first.sub == u32::MAX { first.main } else { first.main - 1 };
        (revision >= self.compacted()?.max(2)).then_some(revision)
    }
}

/// Whether two histories are of the same store, as far as their newest common positions show. `None` if they have none.
pub(super) fn is_same_history(one: &History, other: &History) -> Option<bool> {
    let common = one.iter().rev().filter_map(|(at, record)| Some(other.get(at)? == record));
    let equal: Vec<bool> = common.take(COMPARED_RECORDS).collect();
    (!equal.is_empty()).then(|| equal.iter().filter(|is_equal| **is_equal).count() * 2 > equal.len())
}

/// Whether two histories write different keys at one position, beyond what one changed byte explains. That happens when
/// etcd has begun a new log on an old database.
pub(super) fn has_other_keys(one: &History, other: &History) -> bool {
    let changed_bytes = |(at, (_, record)): (&Position, &(bool, Bytes))| {
        let [one, other] = [record, &other.get(at)?.1].map(|record| record::key_value(record, true).ok());
        let one = one?;
        let other = other?;
        let changed = one.key.iter().zip(&other.key).filter(|(one, other)| one != other).count();
        (one.mod_revision == other.mod_revision).then_some(changed + 2 * one.key.len().abs_diff(other.key.len()))
    };
    one.iter().filter_map(changed_bytes).sum::<usize>() > 1
}

/// The keys that exist at the end of a history.
pub(super) fn live_keys(history: &History) -> BTreeMap<Bytes, KeyValue> {
    let live = live_records(history).into_iter();
    live.filter_map(|(key, at)| Some((key, record::key_value(&history[&at].1, false).ok()?))).collect()
}

/// The position of the last record of each key that exists at the end of a history.
pub(super) fn live_records(history: &History) -> BTreeMap<Bytes, Position> {
    let mut live = BTreeMap::new();
    for (at, (tombstone, bytes)) in history {
        let Ok(view) = record::view(bytes) else { continue };
        if *tombstone {
            live.remove(&bytes[view.key]);
        } else {
            live.insert(bytes.slice(view.key), *at);
        }
    }
    live
}

pub(super) fn history_of(tables: &MemTables) -> History {
    let mut history = History::new();
    let scanned = tables.records().scan(BEGIN, END, &mut |at, tombstone, record| {
        history.insert(at, (tombstone, record.clone()));
        true
    });
    debug_assert!(scanned.is_ok(), "tables in memory do not fail");
    history
}

pub(super) fn rows_of(tables: &MemTables, bucket: Bucket) -> Rows {
    let mut rows = Rows::new();
    let mut add = |key: &[u8], value: &[u8]| rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
    let loaded = tables.load(bucket, &mut add);
    debug_assert!(loaded.is_ok(), "tables in memory do not fail");
    rows
}
