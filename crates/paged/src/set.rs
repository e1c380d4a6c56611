//! The ordered set.

use std::borrow::Borrow;
use std::fmt;
use std::iter::Map;

use serde::{Serialize, Serializer};

use crate::{Item, Iter, PagedMap};

/// An ordered set, stored like a [`PagedMap`].
#[derive(Clone)]
pub struct PagedSet<T>(PagedMap<T, ()>);

impl<T> PagedSet<T> {
    /// Creates an empty set.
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

impl<T: Item + Ord> PagedSet<T> {
    /// Adds an item, and returns whether it is new.
    pub fn insert(&mut self, item: T) -> bool {
        self.0.insert(item, ()).is_none()
    }

    /// Whether the set has the item.
    pub fn contains<Q: Ord + ?Sized>(&self, item: &Q) -> bool
    where
        T: Borrow<Q>,
    {
        self.0.contains_key(item)
    }

    /// Removes an item, and returns whether the set had it.
    pub fn remove<Q: Ord + ?Sized>(&mut self, item: &Q) -> bool
    where
        T: Borrow<Q>,
    {
        self.0.remove(item).is_some()
    }

    /// The smallest item.
    pub fn first(&self) -> Option<T> {
        self.0.first().map(|(item, ())| item)
    }

    /// Removes the smallest item.
    pub fn pop_first(&mut self) -> Option<T> {
        self.0.pop_first().map(|(item, ())| item)
    }

    /// Copies of all items, in order.
    pub fn iter(&self) -> impl Iterator<Item = T> {
        self.0.keys()
    }

    /// Copies of the items from `item` on.
    pub fn iter_from<'a, Q: Ord + ?Sized>(&'a self, item: &Q) -> impl Iterator<Item = T> + use<'a, T, Q>
    where
        T: Borrow<Q>,
    {
        self.0.iter_from(item).map(|(item, ())| item)
    }
}

impl<T: Item + Ord> IntoIterator for PagedSet<T> {
    type Item = T;
    type IntoIter = Map<Iter<PagedMap<T, ()>, T, ()>, fn((T, ())) -> T>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter().map(|(item, ())| item)
    }
}

impl<T> Default for PagedSet<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: Item + Ord> PartialEq for PagedSet<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<T: Item + Ord> Eq for PagedSet<T> {}

impl<T: Item + Ord + fmt::Debug> fmt::Debug for PagedSet<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl<T: Item + Ord> Serialize for PagedSet<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

impl<T: Item + Ord> Extend<T> for PagedSet<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, items: I) {
        for item in items {
            self.insert(item);
        }
    }
}

impl<T: Item + Ord> FromIterator<T> for PagedSet<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        let mut table = Self::new();
        table.extend(items);
        table
    }
}
