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
    /// The pairs of the first positions.
    fetched: Vec<KeyValue>,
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
        Ok(self.plan_chosen(range, choose(&self.index, range, Position::after(revision))))
    }

    pub(crate) fn plan_chosen(&self, range: &Range, chosen: Chosen) -> RangePlan<T::Records> {
        let records = (!matches!(chosen.at, Places::None)).then(|| self.tables.records());
        RangePlan { records, revision: self.revision, chosen, shape: Shape::of(range), fetched: Vec::new() }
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

    /// Fetches pairs until `bytes_left` is used up, and subtracts their sizes from it. Returns whether all are fetched.
    ///
    /// # Errors
    /// [`TableFault`] if a record is corrupt or missing.
    pub fn fetch_within(&mut self, bytes_left: &mut usize) -> Result<bool, TableFault> {
        let Some(records) = &self.records else { return Ok(true) };
        let rest = &self.chosen.positions()[self.fetched.len()..];
        self.fetched.reserve_exact(rest.len());
        for &at in rest {
            if *bytes_left == 0 {
                return Ok(false);
            }
            let record = record_at(records, at)?;
            *bytes_left = bytes_left.saturating_sub(record.len());
            self.fetched.push(key_value(&record, at, self.shape.skips_values())?);
        }
        Ok(true)
    }

    /// Fetches the remaining pairs, and builds the response.
    ///
    /// # Errors
    /// [`TableFault`] if a record is corrupt or missing.
    pub fn run(mut self) -> Result<RangeOutput, TableFault> {
        let mut unlimited = usize::MAX;
        self.fetch_within(&mut unlimited)?;
        Ok(self.shape.apply(self.fetched, self.chosen.count))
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

/// Selects the positions of a range after all changes before `end`, which the caller has checked.
pub(crate) fn choose(index: &KeyIndex, range: &Range, end: Position) -> Chosen {
    let mut chosen = Chosen::NOTHING;
    chosen.extend(index, range, &range.keys, end, usize::MAX);
    chosen
}

/// Builds the response from positions; `fetch` reads one pair.
pub(crate) fn answer(
    chosen: Chosen,
    shape: Shape,
    fetch: impl Fn(Position, bool) -> Result<KeyValue, TableFault>,
) -> Result<RangeOutput, TableFault> {
    let kvs = chosen.positions().iter().map(|at| fetch(*at, shape.skips_values())).collect::<Result<_, _>>()?;
    Ok(shape.apply(kvs, chosen.count))
}

impl Chosen {
    pub(crate) const NOTHING: Self = Self { at: Places::None, count: 0 };

    /// Adds `keys`, the next part of a range: the positions that the range needs, and the count of all. Begin with
    /// [`Chosen::NOTHING`]. Returns the keys that are left after `visits_max` visits.
    pub(crate) fn extend(
        &mut self,
        index: &KeyIndex,
        range: &Range,
        keys: &KeyRange,
        end: Position,
        visits_max: usize,
    ) -> Option<KeyRange> {
        if let KeyRange::One(key) = keys {
            let at = index.get(key).and_then(|history| history.before(end));
            self.at = at.filter(|_| !range.count_only).map_or(Places::None, Places::One);
            self.count = i64::from(at.is_some());
            return None;
        }

        let mut places = match std::mem::replace(&mut self.at, Places::None) {
            Places::Many(places) => places,
            Places::None | Places::One(_) => Vec::new(),
        };
        let places_max = count_needed_pairs(range);
        let places_before = places.len();
        let mut visits_left = visits_max;
        let mut found = index.range(keys);
        while places.len() < places_max
            && visits_left > 0
            && let Some((_, history)) = found.next()
        {
            visits_left -= 1;
            places.extend(history.before(end));
        }
        self.count += (places.len() - places_before) as i64;
        self.at = if places.is_empty() { Places::None } else { Places::Many(places) };

        let rest = keys.beginning_at(found.next()?.0.to_vec().into());
        if visits_left == 0 {
            return Some(rest);
        }
        let (count, uncounted) = index.count(&rest, end, &mut visits_left);
        self.count += count as i64;
        uncounted.map(|key| keys.beginning_at(key.to_vec().into()))
    }

    fn positions(&self) -> &[Position] {
        match &self.at {
            Places::None => &[],
            Places::One(at) => std::slice::from_ref(at),
            Places::Many(places) => places,
        }
    }
}

/// How many of its first pairs a range must read. One more than the limit shows that there are more.
fn count_needed_pairs(range: &Range) -> usize {
    // As in etcd: when sorting by another field than the key without a direction, only pairs within the limit are
    // considered.
    let is_in_key_order =
        matches!((range.order, range.target), (SortOrder::None, _) | (SortOrder::Ascend, SortTarget::Key));
    if range.count_only {
        0
    } else if range.limit > 0 && is_in_key_order && Filters::of(range).is_none() {
        range.limit.saturating_add(1)
    } else {
        usize::MAX
    }
}

impl Shape {
    pub(crate) fn of(range: &Range) -> Self {
        let Range { limit, order, target, keys_only, .. } = *range;
        Self { limit, order, target, keys_only, filters: Filters::of(range) }
    }

    /// Sorting by value needs the values even if they are not returned.
    fn skips_values(&self) -> bool {
        self.keys_only && self.target != SortTarget::Value
    }

    fn apply(&self, mut kvs: Vec<KeyValue>, count: i64) -> RangeOutput {
        if let Some(filters) = self.filters {
            kvs.retain(|kv| filters.let_pass(kv));
        }
        self.sort(&mut kvs);

        let more = self.limit > 0 && kvs.len() > self.limit;
        if more {
            kvs.truncate(self.limit);
            // A transaction keeps the results of all its ranges.
            kvs.shrink_to_fit();
        }
        if self.keys_only && !self.skips_values() {
            kvs.iter_mut().for_each(|kv| kv.value.clear());
        }
        RangeOutput { kvs, more, count }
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
