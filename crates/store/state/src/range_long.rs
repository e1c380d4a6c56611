//! Long reads: tells them from short ones, and prepares them in steps, between which the lock is free.

use crate::command::{Compare, CompareTarget, KeyRange, Op, Range, Txn};
use crate::ids::{Position, Revision};
use crate::range::{Chosen, RangePlan};
use crate::response::{KeyValue, RequestError};
use crate::state::State;
use crate::tables::{Records, TableFault, Tables};
use crate::txn::{TxnPlan, compare_numbers, range_is_possible};

/// A condition that reads a record under the lock counts as this many keys, since the record may be large.
const KEYS_PER_COMPARED_RECORD: usize = 16;

/// The positions of a range at one revision, as far as they are selected.
#[derive(Debug)]
pub struct RangeSelection<'a> {
    range: &'a Range,
    revision: Revision,
    /// The keys that are not visited yet.
    rest: KeyRange,
    chosen: Chosen,
}

impl<'a> RangeSelection<'a> {
    /// Begins to select a range at `revision`, which replaces that of the range.
    pub fn new(range: &'a Range, revision: Revision) -> Self {
        Self { range, revision, rest: range.keys.clone(), chosen: Chosen::NOTHING }
    }
}

impl<T: Tables> State<T> {
    /// As [`State::plan_range`], but `None` if that would visit more than `keys_max` keys, including deleted ones.
    ///
    /// # Errors
    /// The revision is compacted or in the future.
    pub fn plan_short_range(
        &self,
        range: &Range,
        keys_max: usize,
    ) -> Result<Option<RangePlan<T::Records>>, RequestError> {
        let end = Position::after(self.readable(range.revision)?);
        let mut chosen = Chosen::NOTHING;
        let rest = chosen.extend(&self.index, range, &range.keys, end, keys_max);
        Ok(rest.is_none().then(|| self.plan_chosen(range, chosen)))
    }

    /// Whether the ranges of a read-only transaction have at most `keys_max` keys, whichever branch it takes.
    pub fn is_short_txn(&self, txn: &Txn, keys_max: usize) -> bool {
        let compared = txn.compare.iter().map(|compare| match compare.target {
            CompareTarget::Value(_) | CompareTarget::Lease(_) => (&compare.keys, KEYS_PER_COMPARED_RECORD),
            _ => (&compare.keys, 1),
        });
        let read = txn.success.iter().chain(&txn.failure).filter_map(|op| match op {
            Op::Range(range) => Some((&range.keys, 1)),
            _ => None,
        });

        let spend = |left: usize, (keys, weight): (&KeyRange, usize)| {
            left.checked_sub(self.count_keys(keys, left).max(1) * weight)
        };
        compared.chain(read).try_fold(keys_max, spend).is_some()
    }

    /// As [`State::readable`], for a range in a transaction.
    ///
    /// # Errors
    /// The revision is compacted or in the future.
    pub fn readable_in_txn(&self, range: &Range) -> Result<Revision, RequestError> {
        range_is_possible(self, range)?;
        self.readable(range.revision)
    }

    /// Visits the next `keys_max` keys of a selection. After the last one, returns the plan; the selection is used up then.
    ///
    /// As for [`State::plan_part`], the caller guarantees that compaction keeps the revision.
    pub fn select(&self, selection: &mut RangeSelection<'_>, keys_max: usize) -> Option<RangePlan<T::Records>> {
        let end = Position::after(selection.revision);
        if let Some(rest) = selection.chosen.extend(&self.index, selection.range, &selection.rest, end, keys_max) {
            selection.rest = rest;
            return None;
        }
        Some(self.plan_chosen(selection.range, std::mem::replace(&mut selection.chosen, Chosen::NOTHING)))
    }

    /// Stops counting above `keys_max`.
    fn count_keys(&self, keys: &KeyRange, keys_max: usize) -> usize {
        match keys {
            KeyRange::One(_) => 1,
            _ => self.index.range(keys).take(keys_max.saturating_add(1)).count(),
        }
    }
}

impl<R: Records> TxnPlan<R> {
    /// As [`RangePlan::fetch_within`], for all ranges.
    ///
    /// # Errors
    /// [`TableFault`] if a record is corrupt or missing.
    pub fn fetch_within(&mut self, bytes_left: &mut usize) -> Result<bool, TableFault> {
        for plan in &mut self.ranges {
            if !plan.fetch_within(bytes_left)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Compare {
    /// Whether the condition holds for one of its pairs; with `None`, whether it holds if it has no pair.
    pub fn holds_for(&self, pair: Option<&KeyValue>) -> bool {
        let ordering = match (&self.target, pair) {
            (CompareTarget::Value(value), Some(pair)) => pair.value.cmp(value),
            (CompareTarget::Lease(lease), Some(pair)) => pair.lease.0.cmp(lease),
            (target, Some(pair)) => compare_numbers(target, pair.version, pair.create_revision, pair.mod_revision),
            // For a missing key there is no value to compare, and all numbers are 0.
            (CompareTarget::Value(_), None) => return false,
            (CompareTarget::Lease(lease), None) => 0.cmp(lease),
            (target, None) => compare_numbers(target, 0, 0, 0),
        };
        self.result.holds(ordering)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::command::{Command, DeleteRange, Put, SortOrder, SortTarget};
    use crate::ids::{LogIndex, Term};
    use crate::tables::MemTables;

    fn apply(state: &mut State<MemTables>, command: Command) {
        let index = LogIndex(state.applied().0.0 + 1);
        state.apply(index, Term(1), command).unwrap();
    }

    /// Keys `00` to `49`, written in another order.
    fn filled() -> State<MemTables> {
        let mut state = State::open(MemTables::default()).unwrap();
        for n in 0..50_u8 {
            let key = format!("{:02}", usize::from(n) * 7 % 50).into();
            apply(&mut state, Command::Put(Put { key, value: vec![n % 9; 10].into(), ..Put::default() }));
        }
        state
    }

    #[test]
    fn a_range_in_steps_equals_the_range_at_its_beginning() {
        let all = Range::of(KeyRange::From(Bytes::new()));
        let ranges = [
            all.clone(),
            Range { limit: 9, ..all.clone() },
            Range { count_only: true, ..all.clone() },
            Range { limit: 3, order: SortOrder::Descend, target: SortTarget::Mod, ..all.clone() },
            Range { keys_only: true, order: SortOrder::Ascend, target: SortTarget::Value, ..all.clone() },
            Range { limit: 4, min_mod_revision: 30, ..all },
            Range::one("07"),
        ];
        for range in ranges {
            let mut state = filled();
            let expected = state.plan_range(&range).unwrap().run().unwrap();

            let mut selection = RangeSelection::new(&range, state.revision());
            let mut plan = loop {
                if let Some(plan) = state.select(&mut selection, 4) {
                    break plan;
                }
                apply(&mut state, Command::DeleteRange(DeleteRange { keys: range.keys.clone(), prev_kv: false }));
                apply(&mut state, Command::Put(Put { key: "48x".into(), ..Put::default() }));
            };
            plan.fetch_within(&mut 40).unwrap();
            assert_eq!(plan.run().unwrap(), expected, "{range:?}");
        }
    }

    #[test]
    fn a_page_of_a_large_range_is_a_short_read() {
        let mut state = State::open(MemTables::default()).unwrap();
        for n in 0..5_000 {
            apply(&mut state, Command::Put(Put { key: format!("{n:04}").into(), ..Put::default() }));
        }
        for order in [SortOrder::None, SortOrder::Ascend] {
            let page = Range { limit: 100, order, ..Range::of(KeyRange::Span("1".into(), "4".into())) };
            let output = state.plan_short_range(&page, 200).unwrap().unwrap().run().unwrap();
            assert_eq!((output.kvs.len(), output.more, output.count), (100, true, 3_000));
        }
    }

    #[test]
    fn the_ranges_of_a_transaction_add_up() {
        let state = filled();
        let keys = KeyRange::Span("1".into(), "2".into());
        let is_short = |keys_max| state.plan_short_range(&Range::of(keys.clone()), keys_max).unwrap().is_some();
        assert!(is_short(10) && !is_short(9));

        let txn = Txn { success: vec![Op::Range(Range::of(keys)); 3], ..Txn::default() };
        assert!(state.is_short_txn(&txn, 30) && !state.is_short_txn(&txn, 29));
    }
}
