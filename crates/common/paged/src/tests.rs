use std::collections::BTreeMap;

use proptest::prelude::*;

use crate::limits::Shape;
use crate::{PagedList, PagedMap, PagedSet};

const TINY: Shape = Shape { page_len: 3, resident_pages: 2 };

#[derive(Debug, Clone)]
enum Step {
    Insert(u8, u32),
    Change(u8, u32),
    Remove(u8),
    PopFirst,
    ReadFrom(u8),
    Copy,
}

fn step() -> impl Strategy<Value = Step> {
    let key = || 0..80_u8;
    prop_oneof![
        6 => (key(), any::<u32>()).prop_map(|(key, value)| Step::Insert(key, value)),
        2 => (key(), any::<u32>()).prop_map(|(key, value)| Step::Change(key, value)),
        3 => key().prop_map(Step::Remove),
        1 => Just(Step::PopFirst),
        1 => key().prop_map(Step::ReadFrom),
        1 => Just(Step::Copy),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_map_and_its_copies_behave_like_maps_in_memory(steps in prop::collection::vec(step(), 0..400)) {
        let mut map = PagedMap::with_shape(TINY);
        let mut model = BTreeMap::new();
        let mut copies = Vec::new();
        for step in steps {
            match step {
                Step::Insert(key, value) => prop_assert_eq!(map.insert(key, value), model.insert(key, value)),
                Step::Change(key, value) => {
                    let replace = |old: &mut u32| std::mem::replace(old, value);
                    prop_assert_eq!(map.get_mut(&key).map(replace), model.get_mut(&key).map(replace));
                }
                Step::Remove(key) => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                Step::PopFirst => prop_assert_eq!(map.pop_first(), model.pop_first()),
                Step::ReadFrom(key) => {
                    prop_assert_eq!(map.get(&key), model.get(&key).copied());
                    prop_assert!(map.iter_from(&key).eq(model.range(key..).map(|(key, value)| (*key, *value))));
                }
                Step::Copy => copies.push((map.clone(), model.clone())),
            }
            prop_assert_eq!(map.len(), model.len());
            prop_assert!(map.pages.lock().resident_entries() <= TINY.page_len * TINY.resident_pages);
        }

        copies.push((map, model));
        for (map, model) in copies {
            prop_assert_eq!(map.last(), model.last_key_value().map(|(key, value)| (*key, *value)));
            prop_assert!(map.into_iter().eq(model));
        }
    }
}

#[test]
fn sets_are_sorted_and_lists_are_not() {
    let items = || (0..40_000_u32).rev();
    let set: PagedSet<u32> = items().chain(0..10).collect();
    let list: PagedList<u32> = items().collect();

    assert!(set.iter().eq(0..40_000));
    assert_eq!(set.iter_from(&39_998).collect::<Vec<_>>(), [39_998, 39_999]);
    assert_eq!(list.get(1), Some(39_998));
    assert!(list.into_iter().eq(items()));
}
