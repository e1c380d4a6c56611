//! The ordered set.

use std::borrow::Borrow;
use std::iter::Map;

use crate::sequence::impl_sequence;
use crate::{Item, Iter, PagedMap};

/// An ordered set, stored like a [`PagedMap`].
#[derive(Clone)]
pub struct PagedSet<T>(PagedMap<T, ()>);

impl_sequence!(PagedSet, insert, Ord);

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
