//! Sorts pairs that arrive in any order, without the random accesses that a map would need.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fmt;

use crate::limits::{PAGE_LEN, Shape};
use crate::{Item, PagedMap};

/// Collects pairs, and returns them in the order of their keys. Pairs with equal keys keep their order.
pub struct Sorter<K, V> {
    unsorted: Vec<(K, V)>,
    /// Sorted runs of `run_len` pairs, one after another.
    runs: PagedMap<usize, (K, V)>,
    run_len: usize,
}

impl<K, V> Default for Sorter<K, V> {
    fn default() -> Self {
        // The merge holds one page of each run, so up to 16 million pairs it needs no more memory than one run.
        let page_len = Shape::of(PAGE_LEN).page_len;
        Self { unsorted: Vec::new(), runs: PagedMap::new(), run_len: page_len * page_len }
    }
}

impl<K, V> fmt::Debug for Sorter<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sorter").field("len", &(self.runs.len() + self.unsorted.len())).finish_non_exhaustive()
    }
}

impl<K: Item + Ord, V: Item> Sorter<K, V> {
    /// Adds a pair.
    pub fn push(&mut self, key: K, value: V) {
        self.unsorted.push((key, value));
        if self.unsorted.len() >= self.run_len {
            self.end_run();
        }
    }

    /// Builds a collection from the sorted pairs.
    pub fn finish<C: FromIterator<(K, V)>>(mut self) -> C {
        self.end_run();
        self.unsorted = Vec::new();
        let starts = (0..self.runs.len()).step_by(self.run_len);
        let mut runs: Vec<_> = starts.map(|start| self.runs.iter_from(&start).take(self.run_len)).collect();

        let mut keys = BinaryHeap::new();
        let mut values: Vec<Option<V>> = vec![None; runs.len()];
        let mut advance = |run: usize, keys: &mut BinaryHeap<Reverse<(K, usize)>>, values: &mut [Option<V>]| {
            if let Some((_, (key, value))) = runs[run].next() {
                keys.push(Reverse((key, run)));
                values[run] = Some(value);
            }
        };
        for run in 0..values.len() {
            advance(run, &mut keys, &mut values);
        }

        let merged = std::iter::from_fn(|| {
            let Reverse((key, run)) = keys.pop()?;
            let value = values[run].take()?;
            advance(run, &mut keys, &mut values);
            Some((key, value))
        });
        merged.collect()
    }

    fn end_run(&mut self) {
        self.unsorted.sort_by(|one, other| one.0.cmp(&other.0));
        for pair in self.unsorted.drain(..) {
            self.runs.insert(self.runs.len(), pair);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_number_of_runs_gives_a_stable_order() {
        for count in [0, 1, 7, 8, 100] {
            let mut pairs: Vec<(u32, u32)> = (0..count).map(|number| (number * 37 % 11, number)).collect();
            let mut sorter = Sorter { run_len: 7, ..Sorter::default() };
            for (key, value) in &pairs {
                sorter.push(*key, *value);
            }
            pairs.sort_unstable();
            assert_eq!(sorter.finish::<Vec<_>>(), pairs);
        }
    }
}
