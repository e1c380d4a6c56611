//! Range reads: positions are selected in the index under the lock; pairs are fetched, filtered and sorted without it.

use std::cmp::Ordering;

use bytes::Bytes;

use crate::command::{KeyRange, Range, SortOrder, SortTarget};
use crate::ids::{Position, Revision};
use crate::index::KeyIndex;
use crate::open::damaged_record;
use crate::record;
use crate::response::{KeyValue, RangeOutput, RequestError};
use crate::state::State;
use crate::tables::{Records, TableFault, Tables};

/// A prepared read. It holds a read snapshot, so that later writes and compactions do not affect it.
#[derive(Debug, Clone)]
pub struct RangePlan<R> {
    records: Option<R>,
    revision: Revision,
    chosen: Chosen,
    shape: Shape,
}

/// Positions of the selected pairs, in key order.
#[derive(Debug, Clone)]
pub(crate) struct Chosen {
    at: Places,
    count: i64,
}

#[derive(Debug, Clone)]
enum Places {
    None,
    One(Position),
    Many(Vec<Position>),
}

/// How to process the pairs after they are fetched.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shape {
    limit: usize,
    order: SortOrder,
    target: SortTarget,
    keys_only: bool,
    filters: Option<Filters>,
}

#[derive(Debug, Clone, Copy)]
struct Filters {
    mod_min: i64,
    mod_max: i64,
    create_min: i64,
    create_max: i64,
}

impl<T: Tables> State<T> {
    /// Prepares a read. Accesses only the index.
    ///
    /// # Errors
    /// The revision is compacted or in the future.
    pub fn plan_range(&self, range: &Range) -> Result<RangePlan<T::Records>, RequestError> {
        let revision = self.readable(range.revision)?;
        let chosen = choose(&self.index, range, revision);
        let records = (!matches!(chosen.at, Places::None)).then(|| self.tables.records());
        Ok(RangePlan { records, revision: self.revision, chosen, shape: Shape::of(range) })
    }

    /// Resolves the requested revision and checks that it is readable. `None` and numbers below 1 mean the current one.
    ///
    /// # Errors
    /// The revision is compacted or in the future.
    pub fn readable(&self, revision: Option<Revision>) -> Result<Revision, RequestError> {
        match revision.filter(|revision| revision.0 > 0) {
            None => Ok(self.revision),
            Some(revision) if revision > self.revision => Err(RequestError::FutureRevision),
            Some(revision) if self.compacted().is_some_and(|line| revision < line) => Err(RequestError::Compacted),
            Some(revision) => Ok(revision),
        }
    }
}

impl<R: Records> RangePlan<R> {
    /// The store's revision when the read was prepared, for the response header.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Fetches the pairs.
    ///
    /// # Errors
    /// [`TableFault`] if a record is corrupt or missing.
    pub fn run(self) -> Result<RangeOutput, TableFault> {
        let Self { records, chosen, shape, .. } = self;
        match records {
            Some(records) => answer(chosen, shape, |at, keys_only| fetch(&records, at, keys_only)),
            None => Ok(RangeOutput { kvs: Vec::new(), more: false, count: chosen.count }),
        }
    }
}

/// Reads one pair.
pub(crate) fn fetch(records: &impl Records, at: Position, keys_only: bool) -> Result<KeyValue, TableFault> {
    key_value(&record_at(records, at)?, at, keys_only)
}

/// Reads the record of a key that is in the index.
pub(crate) fn record_at(records: &impl Records, at: Position) -> Result<Bytes, TableFault> {
    let missing = || damaged_record(at, "the record is in the index, but missing in the tables");
    records.record(at)?.ok_or_else(missing)
}

/// Decodes a record.
pub(crate) fn key_value(record: &Bytes, at: Position, keys_only: bool) -> Result<KeyValue, TableFault> {
    record::key_value(record, keys_only).map_err(|what| damaged_record(at, what))
}

/// Selects the positions of a range at a revision that the caller has checked.
pub(crate) fn choose(index: &KeyIndex, range: &Range, revision: Revision) -> Chosen {
    if let KeyRange::One(key) = &range.keys {
        let at = index.get(key).and_then(|history| history.at(revision.0));
        let place = at.filter(|_| !range.count_only).map_or(Places::None, Places::One);
        return Chosen { at: place, count: i64::from(at.is_some()) };
    }
    let found = index.range(&range.keys).filter_map(|(_, history)| history.at(revision.0));
    if range.count_only {
        return Chosen { at: Places::None, count: found.count() as i64 };
    }
    // As in etcd: when sorting by another field than the key without a direction, only pairs within the limit are
    // considered.
    let whole = range.limit == 0 || range.order != SortOrder::None || Filters::of(range).is_some();
    let fetch_max = if whole { usize::MAX } else { range.limit.saturating_add(1) };
    let mut places = Vec::new();
    let mut count = 0;
    for at in found {
        count += 1;
        if places.len() < fetch_max {
            places.push(at);
        }
    }
    Chosen { at: if places.is_empty() { Places::None } else { Places::Many(places) }, count }
}

/// Builds the response from positions; `fetch` reads one pair.
pub(crate) fn answer(
    chosen: Chosen,
    shape: Shape,
    fetch: impl Fn(Position, bool) -> Result<KeyValue, TableFault>,
) -> Result<RangeOutput, TableFault> {
    // Sorting by value needs the values even if they are not returned.
    let keys_only = shape.keys_only && shape.target != SortTarget::Value;
    let mut kvs = match chosen.at {
        Places::None => Vec::new(),
        Places::One(at) => vec![fetch(at, keys_only)?],
        Places::Many(places) => places.into_iter().map(|at| fetch(at, keys_only)).collect::<Result<_, _>>()?,
    };
    if let Some(filters) = shape.filters {
        kvs.retain(|kv| filters.let_pass(kv));
    }
    shape.sort(&mut kvs);
    let more = shape.limit > 0 && kvs.len() > shape.limit;
    if more {
        kvs.truncate(shape.limit);
    }
    if shape.keys_only && !keys_only {
        kvs.iter_mut().for_each(|kv| kv.value.clear());
    }
    Ok(RangeOutput { kvs, more, count: chosen.count })
}

impl Shape {
    pub(crate) fn of(range: &Range) -> Self {
        let Range { limit, order, target, keys_only, .. } = *range;
        Self { limit, order, target, keys_only, filters: Filters::of(range) }
    }

    fn sort(&self, kvs: &mut [KeyValue]) {
        let by = |a: &KeyValue, b: &KeyValue| match self.target {
            SortTarget::Key => a.key.cmp(&b.key),
            SortTarget::Version => a.version.cmp(&b.version),
            SortTarget::Create => a.create_revision.cmp(&b.create_revision),
            SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
            SortTarget::Value => a.value.cmp(&b.value),
        };
        match (self.order, self.target) {
            (SortOrder::Descend, _) => kvs.sort_by(|a, b| by(b, a)),
            (_, SortTarget::Key) => debug_assert!(kvs.is_sorted_by(|a, b| by(a, b) != Ordering::Greater)),
            (SortOrder::None | SortOrder::Ascend, _) => kvs.sort_by(by),
        }
    }
}

impl Filters {
    fn of(range: &Range) -> Option<Self> {
        let filters = Self {
            mod_min: range.min_mod_revision,
            mod_max: range.max_mod_revision,
            create_min: range.min_create_revision,
            create_max: range.max_create_revision,
        };
        let off = [filters.mod_min, filters.mod_max, filters.create_min, filters.create_max] == [0; 4];
        (!off).then_some(filters)
    }

    fn let_pass(&self, kv: &KeyValue) -> bool {
        let within = |n: i64, min: i64, max: i64| (min == 0 || n >= min) && (max == 0 || n <= max);
        within(kv.mod_revision, self.mod_min, self.mod_max)
            && within(kv.create_revision, self.create_min, self.create_max)
    }
}
