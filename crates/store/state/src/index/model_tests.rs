//! Compares the index with a plain map of lists, with enough keys for many leaves.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::ids::Revision;

/// The revisions of each key's changes, and whether they are tombstones.
type Model = BTreeMap<Vec<u8>, Vec<(i64, bool)>>;

#[derive(Debug, Clone)]
enum Step {
    /// Neighbouring keys.
    Put(Run),
    Delete(Run),
    /// A compaction at this share of the revisions, in parts of so many keys.
    Compact(f64, usize),
    /// A range, which is also counted at this share of the revisions.
    Range(Vec<u8>, Vec<u8>, f64),
}

/// `count` keys: a prefix, and numbers from `first` on.
#[derive(Debug, Clone)]
struct Run {
    prefix: Vec<u8>,
    first: usize,
    every: usize,
    count: usize,
}

impl Run {
    fn keys(&self) -> Vec<Vec<u8>> {
        let number = |n: usize| (self.first + n * self.every) % 1000;
        (0..self.count).map(|n| [&self.prefix[..], format!("{:03}", number(n)).as_bytes()].concat()).collect()
    }
}

/// Nested, neighbouring, and so long that few keys fit into a leaf.
fn prefix() -> impl Strategy<Value = Vec<u8>> {
    let long = vec![b'b'; 3000];
    prop::sample::select(vec![b"".to_vec(), b"a".to_vec(), b"a/b/c/d/e/".to_vec(), b"a/b/c/x/".to_vec(), long])
}

fn run() -> impl Strategy<Value = Run> {
    (prefix(), 0_usize..1000, 1_usize..30, 1_usize..400).prop_map(|(prefix, first, every, count)| Run {
        prefix,
        first,
        every,
        count,
    })
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    (prefix(), 0..1000, 0_usize..4)
        .prop_map(|(prefix, number, len)| [&prefix[..], &format!("{number:03}").as_bytes()[..len]].concat())
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        5 => run().prop_map(Step::Put),
        3 => run().prop_map(Step::Delete),
        2 => (0.0..1.0, 1_usize..2000).prop_map(|(share, budget)| Step::Compact(share, budget)),
        4 => (key(), key(), 0.0..1.2).prop_map(|(from, to, share)| Step::Range(from, to, share)),
    ]
}

/// Removes what a compaction removes, and returns how many changes that were.
fn compact(model: &mut Model, revision: i64) -> usize {
    let mut dropped = 0;
    model.retain(|_, changes| {
        let covered = changes.partition_point(|(main, _)| *main <= revision);
        let newest = covered.checked_sub(1).map(|at| changes[at]);
        let is_gone = newest.is_some_and(|(main, tombstone)| tombstone && main < revision);
        let end = if is_gone { covered } else { covered.saturating_sub(1) };
        dropped += changes.drain(..end).count();
        !changes.is_empty()
    });
    dropped
}

fn is_live(changes: &[(i64, bool)]) -> bool {
    changes.last().is_some_and(|(_, tombstone)| !tombstone)
}

fn same(index: &KeyIndex, model: &Model, keys: &KeyRange) {
    let found = index.range(keys).map(|(key, history)| (key.to_vec(), history.newest_until(i64::MAX)));
    let found: Vec<_> = found.map(|(key, newest)| (key, newest.map(|mark| (mark.main, mark.tombstone)))).collect();
    let is_in = |key: &[u8]| match keys {
        KeyRange::One(one) => one == key,
        KeyRange::Span(from, to) => &from[..] <= key && key < &to[..],
        KeyRange::From(from) => &from[..] <= key,
    };
    let expected = model.iter().filter(|(key, _)| is_in(key));
    let expected: Vec<_> = expected.map(|(key, changes)| (key.clone(), changes.last().copied())).collect();
    assert!(found == expected, "{keys:?}: {} keys, expected {}", found.len(), expected.len());
}

/// Counts a range in steps of few visits, and compares that with a visit of every key.
fn same_count(index: &KeyIndex, keys: &KeyRange, end: Position) {
    let expected = index.range(keys).filter(|(_, history)| history.before(end).is_some()).count();
    let mut rest = Some(keys.clone());
    let mut count = 0;
    while let Some(keys) = rest {
        let (counted, next) = index.count(&keys, end, &mut 50);
        count += counted;
        rest = next.map(|key| keys.beginning_at(key.to_vec().into()));
    }
    assert_eq!(count, expected, "{keys:?} before {end:?}");
}

#[test]
fn a_count_visits_only_the_ends_of_its_range_and_what_was_created_or_deleted_since() {
    let key = |number: i64| format!("{number:06}").into_bytes();
    let at = |main| Position { main, sub: 0 };
    let mut index = KeyIndex::default();
    for number in 0..50_000 {
        index.put(&key(number * 7919 % 50_000), Mark::live(at(2 + number)), None);
    }
    for number in 0..50_000 {
        index.put(&key(number), Mark::live(at(100_000 + number)), None);
    }
    index.delete(&key(20_000), Mark::tombstone(at(200_000)));

    let keys = KeyRange::Span(key(1_000).into(), key(41_000).into());
    for (end, leaves, expected) in [(200_001, 2, 39_999), (200_000, 3, 40_000), (60_000, 3, 40_000)] {
        let (count, rest) = index.count(&keys, at(end), &mut (leaves * KEYS_MAX));
        assert_eq!((count, rest.map(Key::to_vec)), (expected, None), "before {end}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_index_equals_a_plain_map(steps in prop::collection::vec(step(), 1..30)) {
        let mut index = KeyIndex::default();
        let mut model = Model::new();
        let mut revision = 1;
        let mut compacted = 0;
        for step in steps {
            match step {
                Step::Put(run) => for key in run.keys() {
                    revision += 1;
                    let (before, _) = index.put(&key, Mark::live(Position { main: revision, sub: 0 }), None);
                    let changes = model.entry(key).or_default();
                    prop_assert_eq!(before.is_some(), is_live(changes));
                    changes.push((revision, false));
                }
                Step::Delete(run) => for key in run.keys() {
                    revision += 1;
                    let before = index.delete(&key, Mark::tombstone(Position { main: revision, sub: 0 }));
                    let changes = model.get_mut(&key).filter(|changes| is_live(changes));
                    prop_assert_eq!(before.is_some(), changes.is_some());
                    changes.into_iter().for_each(|changes| changes.push((revision, true)));
                }
                Step::Compact(share, budget) => {
                    #[allow(clippy::cast_possible_truncation)]
                    let at = (revision as f64 * share) as i64;
                    compacted = compacted.max(at);
                    let mut cursor = None;
                    let mut dropped = 0;
                    loop {
                        let mut marks = Vec::new();
                        cursor = index.compact(at, cursor.as_deref(), budget, &mut marks);
                        prop_assert!(marks.len() <= budget);
                        dropped += marks.len();
                        if cursor.is_none() {
                            break;
                        }
                    }
                    prop_assert_eq!(dropped, compact(&mut model, at));
                }
                Step::Range(from, to, share) => {
                    #[allow(clippy::cast_possible_truncation)]
                    let end = Position::after(Revision(compacted.max((revision as f64 * share) as i64)));
                    let one = KeyRange::One(from.clone().into());
                    for keys in [one, KeyRange::From(to.clone().into()), KeyRange::Span(from.into(), to.into())] {
                        same(&index, &model, &keys);
                        same_count(&index, &keys, end);
                    }
                }
            }
            prop_assert_eq!(index.live_count(), model.values().filter(|changes| is_live(changes)).count());
        }
        same(&index, &model, &KeyRange::From(Bytes::new()));
        for (key, changes) in &model {
            let live = index.get(key).and_then(History::live).map(|live| live.at.main);
            prop_assert_eq!(live, changes.last().filter(|(_, tombstone)| !tombstone).map(|(main, _)| *main));
        }
        // Compactions leave no empty leaves. Only the first one stays, for its bound.
        let mut leaves = index.leaves.stretches(b"", Bound::Unbounded, i64::MIN).skip(1);
        let is_filled = |stretch| matches!(stretch, Stretch::Keys(leaf, _) if leaf.len() > 0);
        prop_assert!(leaves.all(is_filled));
    }
}
