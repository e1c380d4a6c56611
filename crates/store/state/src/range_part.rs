//! Reads a range in parts, so that neither memory nor the time under the lock depends on its size.

use bytes::Bytes;

use crate::command::KeyRange;
use crate::ids::{Position, Revision};
use crate::range::{key_value, record_at};
use crate::response::KeyValue;
use crate::state::State;
use crate::tables::{Records, TableFault, Tables};

/// The next keys of a range at one revision. They are read without the lock, from a read snapshot.
#[derive(Debug, Clone)]
pub struct PartPlan<R> {
    records: R,
    keys: KeyRange,
    found: Vec<Position>,
    rest: Option<KeyRange>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RangePart {
    /// The pairs, in key order. May be empty although others follow.
    pub kvs: Vec<KeyValue>,
    /// The keys after this part; `None` at the end.
    pub rest: Option<KeyRange>,
}

impl<T: Tables> State<T> {
    /// Selects the next pairs of a range. Visits at most `keys_max` keys, including deleted ones.
    ///
    /// The caller guarantees that compaction has not removed records of this revision: see [`State::readable`] and
    /// [`State::compaction_to_begin`].
    pub fn plan_part(&self, keys: KeyRange, revision: Revision, keys_max: usize) -> PartPlan<T::Records> {
        let mut entries = self.index.range(&keys);
        let found = entries.by_ref().take(keys_max).filter_map(|(_, history)| history.at(revision.0)).collect();
        let rest = entries.next().map(|(key, _)| keys.beginning_at(key.to_vec().into()));
        drop(entries);
        PartPlan { records: self.tables.records(), keys, found, rest }
    }

    /// Counts the keys of a range, as far as that visits at most `keys_max`. Also returns the keys that are left.
    pub fn count_part(&self, keys: &KeyRange, revision: Revision, mut keys_max: usize) -> (i64, Option<KeyRange>) {
        let (count, rest) = self.index.count(keys, Position::after(revision), &mut keys_max);
        (count as i64, rest.map(|key| keys.beginning_at(key.to_vec().into())))
    }
}

impl<R: Records> PartPlan<R> {
    /// Reads at most `pairs_max` pairs, and ends after `bytes_max` bytes of records, but never before the first pair.
    ///
    /// # Errors
    /// [`TableFault`] if a record is corrupt or missing.
    pub fn run(self, pairs_max: usize, bytes_max: usize, keys_only: bool) -> Result<RangePart, TableFault> {
        let Self { records, keys, found, rest } = self;
        let mut kvs = Vec::with_capacity(found.len().min(pairs_max));
        let mut bytes = 0;
        for at in &found {
            if kvs.len() == pairs_max || bytes >= bytes_max {
                break;
            }
            let record = record_at(&records, *at)?;
            bytes += record.len();
            kvs.push(key_value(&record, *at, keys_only)?);
        }
        let rest = match kvs.last() {
            Some(last) if kvs.len() < found.len() => {
                Some(keys.beginning_at([last.key.as_ref(), b"\0"].concat().into()))
            }
            _ => rest,
        };
        Ok(RangePart { kvs, rest })
    }
}

impl KeyRange {
    /// The keys of this range from `key` on.
    pub(crate) fn beginning_at(&self, key: Bytes) -> Self {
        match self {
            Self::One(_) => Self::One(key),
            Self::Span(_, to) => Self::Span(key, to.clone()),
            Self::From(_) => Self::From(key),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, DeleteRange, Put, Range};
    use crate::ids::{LogIndex, Term};
    use crate::tables::MemTables;

    /// Keys `00` to `49`, of which every fifth is deleted, and the revision after that.
    fn filled() -> (State<MemTables>, Revision) {
        let mut state = State::open(MemTables::default()).unwrap();
        let mut apply = |command| {
            let index = LogIndex(state.applied().0.0 + 1);
            state.apply(index, Term(1), command).unwrap().revision
        };
        let key = |n: u8| Bytes::from(format!("{n:02}"));
        for n in 0..50 {
            apply(Command::Put(Put { key: key(n), value: vec![n; usize::from(n)].into(), ..Put::default() }));
        }
        let mut revision = Revision(0);
        for n in (0..50).step_by(5) {
            revision = apply(Command::DeleteRange(DeleteRange { keys: KeyRange::One(key(n)), prev_kv: false }));
        }
        // Not visible at that revision.
        apply(Command::DeleteRange(DeleteRange { keys: KeyRange::From(key(0)), prev_kv: false }));
        apply(Command::Put(Put { key: "33x".into(), ..Put::default() }));
        (state, revision)
    }

    #[test]
    fn all_parts_together_are_the_range() {
        let (state, revision) = filled();
        let ranges = [
            KeyRange::From(Bytes::new()),
            KeyRange::Span("07".into(), "33".into()),
            KeyRange::Span("3".into(), "3".into()),
            KeyRange::One("08".into()),
            KeyRange::One("05".into()),
        ];
        for keys in ranges {
            let whole = state.plan_range(&Range { revision: Some(revision), ..Range::of(keys.clone()) }).unwrap();
            let whole = whole.run().unwrap();
            for (keys_max, pairs_max, bytes_max) in [(1, 9, 999), (7, 3, 999), (7, 9, 1), (50, 50, 200), (50, 50, 9999)]
            {
                let mut rest = Some(keys.clone());
                let mut kvs = Vec::new();
                while let Some(keys) = rest.take() {
                    let part = state.plan_part(keys, revision, keys_max).run(pairs_max, bytes_max, false).unwrap();
                    assert!(part.kvs.len() <= pairs_max.min(keys_max));
                    assert!(bytes_max > 1 || part.kvs.len() <= 1);
                    kvs.extend(part.kvs);
                    rest = part.rest;
                }
                assert_eq!(kvs, whole.kvs, "{keys:?} in parts of {keys_max}, {pairs_max}, {bytes_max}");
                let mut rest = Some(keys.clone());
                let mut count = 0;
                while let Some(keys) = rest.take() {
                    let counted = state.count_part(&keys, revision, keys_max);
                    count += counted.0;
                    rest = counted.1;
                }
                assert_eq!(count, whole.count, "{keys:?}");
            }
        }
    }
}
