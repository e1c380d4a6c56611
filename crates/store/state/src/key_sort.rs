//! Sorts millions of keys with few cache misses, however many long prefixes they have.
//!
//! It compares a few bytes that are copied out of the keys, and then the next ones where those were equal. Each pass reads the
//! keys in the order in which they were given.

use crate::index::common_len;

/// How many sorted items to [`fetch`] before the first of them is used.
pub const FETCHED_AT_ONCE: usize = 128;
/// Fewer items are sorted by comparing their keys.
const ITEMS_MIN: usize = 8;
/// So are those that are left after this many passes, which bounds time and stack for keys that are prefixes of each other.
const PASSES_MAX: usize = 16;

/// A small reference to a key, with room for a part of it.
#[derive(Debug, Clone, Copy)]
pub struct Sortable<T> {
    digit: u64,
    /// Finds the key.
    pub place: T,
}

impl<T> From<T> for Sortable<T> {
    fn from(place: T) -> Self {
        Self { digit: 0, place }
    }
}

/// Sorts by key. Items with equal keys keep their order.
pub fn sort<'k, T: Copy>(items: &mut [Sortable<T>], key: impl Fn(T) -> &'k [u8]) {
    sort_after(items, &key, 0, PASSES_MAX);
}

/// Loads short, scattered slices into the processor's cache, which then waits for their misses at the same time.
#[inline]
pub fn fetch<'a>(slices: impl Iterator<Item = &'a [u8]>) {
    let mut sum = 0;
    for bytes in slices {
        if let [first, .., last] = bytes {
            sum ^= first ^ bytes[bytes.len() / 2] ^ last;
        }
    }
    std::hint::black_box(sum);
}

/// Sorts items whose keys are equal in their first `equal` bytes.
fn sort_after<'k, T: Copy>(items: &mut [Sortable<T>], key: &impl Fn(T) -> &'k [u8], equal: usize, passes: usize) {
    let rest = |item: &Sortable<T>| &key(item.place)[equal..];
    if items.len() < ITEMS_MIN || passes == 0 {
        return items.sort_by_key(rest);
    }
    let mut common = rest(&items[0]);
    for key in items.iter().map(rest) {
        if !key.starts_with(common) {
            common = &common[..common_len(common, key)];
        }
    }
    items.iter_mut().for_each(|item| item.digit = digit(&rest(item)[common.len()..]));
    items.sort_by_key(|item| item.digit);
    for same in items.chunk_by_mut(|a, b| a.digit == b.digit) {
        if same.len() > 1 && same[0].digit.to_be_bytes()[7] == 8 {
            sort_after(same, key, equal + common.len() + 7, passes - 1);
        }
    }
}

/// Seven bytes of a key, filled up with zeros, and then its length, or 8 if it continues. Ordered as the keys are.
#[inline]
fn digit(key: &[u8]) -> u64 {
    let mut bytes = key.first_chunk().copied().unwrap_or_else(|| std::array::from_fn(|at| *key.get(at).unwrap_or(&0)));
    bytes[7] = key.len().min(8) as u8;
    u64::from_be_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Keys that are equal, prefixes of each other beyond the last pass, or differ only by zeros at their end.
        #[test]
        fn the_order_is_that_of_a_stable_sort(
            keys in vec((prop_oneof![0..10_usize, 0..400_usize], vec(0..2_u8, 0..10)), 0..600),
        ) {
            let keys: Vec<Vec<u8>> = keys.into_iter().map(|(len, end)| [vec![1; len], end].concat()).collect();
            let mut items: Vec<_> = (0..keys.len()).map(Sortable::from).collect();
            sort(&mut items, |at| &keys[at]);
            let mut expected: Vec<_> = (0..keys.len()).collect();
            expected.sort_by_key(|at| &keys[*at]);
            prop_assert_eq!(items.iter().map(|item| item.place).collect::<Vec<_>>(), expected);
        }
    }
}
