//! Compares random watchers and events with a simple model that scans a list.

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::command::KeyRange;
use crate::ids::Revision;
use crate::response::{Event, KeyValue};

fn event(key: Bytes, delete: bool, revision: i64) -> Event {
    Event { delete, kv: KeyValue { key, mod_revision: revision, ..Default::default() }, prev: None }
}

/// Short keys of few letters, so that ranges overlap, nest and share bounds.
fn key() -> impl Strategy<Value = Bytes> {
    prop::collection::vec(prop::sample::select(vec![0u8, b'a', b'b', 0xff]), 1..4).prop_map(Bytes::from)
}

fn keys() -> impl Strategy<Value = KeyRange> {
    prop_oneof![
        3 => key().prop_map(KeyRange::One),
        6 => (key(), key()).prop_map(|(a, b)| KeyRange::Span(a, b)),
        1 => key().prop_map(KeyRange::From),
    ]
}

#[derive(Debug, Clone)]
enum Step {
    Join(KeyRange, bool, bool, bool),
    Leave(prop::sample::Index),
    Events(Vec<(Bytes, bool)>),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (keys(), any::<bool>(), any::<bool>(), any::<bool>()).prop_map(|(k, p, d, v)| Step::Join(k, p, d, v)),
        2 => any::<prop::sample::Index>().prop_map(Step::Leave),
        4 => prop::collection::vec((key(), any::<bool>()), 1..6).prop_map(Step::Events),
    ]
}

fn in_range(keys: &KeyRange, key: &[u8]) -> bool {
    match keys {
        KeyRange::One(one) => one == key,
        KeyRange::Span(start, end) => &start[..] <= key && key < &end[..],
        KeyRange::From(start) => &start[..] <= key,
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn matches_equal_those_of_a_linear_scan(steps in prop::collection::vec(step(), 1..120)) {
        let mut registry = Registry::default();
        let mut watchers: Vec<(KeyRange, Filters, GroupId)> = Vec::new();
        for (number, step) in steps.into_iter().enumerate() {
            match step {
                Step::Join(keys, no_put, no_delete, prev_kv) => {
                    let filters = Filters { no_put, no_delete };
                    match WatchFilter::new(keys.clone(), filters, prev_kv) {
                        Ok(filter) => {
                            let (group, _) = registry.join(&filter);
                            prop_assert_eq!(registry.filter(group), &filter);
                            watchers.push((keys, filters, group));
                        }
                        Err(EmptyRange) => {
                            let empty = matches!(&keys, KeyRange::Span(a, b) if a >= b);
                            prop_assert!(empty);
                        }
                    }
                }
                Step::Leave(which) if !watchers.is_empty() => {
                    let (_, _, group) = watchers.swap_remove(which.index(watchers.len()));
                    let last = registry.leave(group);
                    prop_assert_eq!(last, !watchers.iter().any(|(_, _, other)| *other == group));
                }
                Step::Leave(_) => {}
                Step::Events(changes) => {
                    let events: Vec<_> = changes.into_iter().map(|(k, d)| event(k, d, number as i64)).collect();
                    let found = registry.matches(&events);
                    prop_assert!(found.windows(2).all(|pair| pair[0].group < pair[1].group));
                    for (keys, filters, group) in &watchers {
                        let want: Vec<u32> = (0..events.len() as u32)
                            .filter(|index| {
                                let event = &events[*index as usize];
                                in_range(keys, &event.kv.key) && filters.pass(event.delete)
                            })
                            .collect();
                        let got = found.iter().find(|m| m.group == *group).map_or(&[][..], |m| &m.events[..]);
                        prop_assert_eq!(got, &want[..]);
                    }
                }
            }
            prop_assert_eq!(registry.members(), watchers.len());
        }
    }

    #[test]
    fn an_event_buffer_never_hides_a_gap(pushes in prop::collection::vec((1i64..4, any::<bool>()), 1..60), reads in prop::collection::vec((0i64..120, 0i64..120), 1..40)) {
        let mut buffer = EventBuffer::new(Revision(0));
        let mut all = Vec::new();
        let mut revision = 0;
        for (gap, forget) in pushes {
            revision += gap;
            buffer.push(Revision(revision), revision);
            all.push(revision);
            if forget {
                buffer.forget(Revision(revision - 3));
            }
        }
        for (next, forget) in reads {
            match buffer.pull(Revision(next)) {
                Fetch::Synced(seen) => {
                    let seen: Vec<i64> = seen.map(|(_, r)| *r).collect();
                    let want: Vec<i64> = all.iter().copied().filter(|r| *r >= next).collect();
                    prop_assert_eq!(seen, want);
                }
                Fetch::Unsynced(from) => {
                    prop_assert!(next < from.0);
                    prop_assert_eq!(from, buffer.complete_from());
                }
            }
            buffer.forget(Revision(forget - 60));
        }
        buffer.clear();
        prop_assert!(buffer.is_empty());
        prop_assert!(buffer.complete_from() > Revision(revision));
    }
}

#[test]
fn the_tree_is_balanced_for_sorted_input() {
    let mut registry = Registry::default();
    let span = |n: u32| KeyRange::Span(Bytes::from(format!("k{n:06}")), Bytes::from(format!("k{:06}", n + 1)));
    for n in 0..20_000 {
        registry.join(&WatchFilter::new(span(n), Filters::default(), false).unwrap());
    }
    // At this length, a degenerate tree would overflow the stack of the recursive lookup and take minutes.
    for n in 0..20_000 {
        let found = registry.matches(&[event(Bytes::from(format!("k{n:06}x")), false, 1)]);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].group, GroupId(n));
    }
}
