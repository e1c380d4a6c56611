//! The list.

use std::iter::Map;

use crate::sequence::impl_sequence;
use crate::{Item, Iter, PagedMap};

/// A list that grows at its end, stored like a [`PagedMap`].
#[derive(Clone)]
pub struct PagedList<T>(PagedMap<usize, T>);

impl_sequence!(PagedList, push);

impl<T: Item> PagedList<T> {
    /// Appends an item.
    pub fn push(&mut self, item: T) {
        self.0.insert(self.0.len(), item);
    }

    /// A copy of the item at a position.
    pub fn get(&self, position: usize) -> Option<T> {
        self.0.get(&position)
    }

    /// Copies of all items, in the order in which they were appended.
    pub fn iter(&self) -> impl Iterator<Item = T> {
        self.0.values()
    }
}

impl<T: Item> IntoIterator for PagedList<T> {
    type Item = T;
    type IntoIter = Map<Iter<PagedMap<usize, T>, usize, T>, fn((usize, T)) -> T>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter().map(|(_, item)| item)
    }
}
