//! The list.

use std::fmt;
use std::iter::Map;

use serde::{Serialize, Serializer};

use crate::{Item, Iter, PagedMap};

/// A list that grows at its end, stored like a [`PagedMap`].
#[derive(Clone)]
pub struct PagedList<T>(PagedMap<usize, T>);

impl<T> PagedList<T> {
    /// Creates an empty list.
    pub fn new() -> Self {
        Self(PagedMap::new())
    }

    /// Number of items.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no items.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes all items.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}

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

impl<T> Default for PagedList<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: Item + PartialEq> PartialEq for PagedList<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<T: Item + Eq> Eq for PagedList<T> {}

impl<T: Item + fmt::Debug> fmt::Debug for PagedList<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl<T: Item> Serialize for PagedList<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

impl<T: Item> Extend<T> for PagedList<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, items: I) {
        for item in items {
            self.push(item);
        }
    }
}

impl<T: Item> FromIterator<T> for PagedList<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        let mut table = Self::new();
        table.extend(items);
        table
    }
}
