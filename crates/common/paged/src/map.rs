//! The ordered map.

use std::borrow::Borrow;
use std::fmt;

use parking_lot::Mutex;

use crate::Item;
use crate::limits::{PAGE_LEN, Shape};
use crate::pages::{Entries, PageId, Pages};

/// An ordered map whose entries are mostly in a temporary file if they are many. A copy costs about one byte per entry.
pub struct PagedMap<K, V> {
    /// Reading changes which pages are in memory.
    pub(crate) pages: Mutex<Pages<K, V>>,
    len: usize,
}

impl<K, V> PagedMap<K, V> {
    /// Creates an empty map.
    pub fn new() -> Self {
        Self::with_page_len(PAGE_LEN)
    }

    /// Creates an empty map for values that are large: 32 pages of this many entries stay in memory.
    pub fn with_page_len(page_len: usize) -> Self {
        Self::with_shape(Shape::of(page_len))
    }

    pub(crate) fn with_shape(shape: Shape) -> Self {
        Self { pages: Mutex::new(Pages::new(shape)), len: 0 }
    }

    /// Number of entries.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        *self = Self::with_shape(self.pages.get_mut().shape());
    }
}

impl<K: Item + Ord, V: Item> PagedMap<K, V> {
    /// A copy of the value of a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.read(key, V::clone)
    }

    /// What `look` finds in the value of a key, without copying that. `look` must not use this map.
    pub fn read<Q: Ord + ?Sized, T>(&self, key: &Q, look: impl FnOnce(&V) -> T) -> Option<T>
    where
        K: Borrow<Q>,
    {
        let mut pages = self.pages.lock();
        let (id, at) = locate(&mut pages, key)?;
        Some(look(&pages.read(id)[at].1))
    }

    /// Whether the key has a value.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.read(key, |_| ()).is_some()
    }

    /// The value of a key, to change it.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let pages = self.pages.get_mut();
        let (id, at) = locate(pages, key)?;
        Some(&mut pages.change(id)[at].1)
    }

    /// The value of a key, to change it; it is inserted if the key has none.
    pub fn get_or_default(&mut self, key: K) -> &mut V
    where
        V: Default,
    {
        self.get_or_insert_with(key, V::default)
    }

    /// Like `get_or_default`, but with the value that `create` returns.
    pub fn get_or_insert_with(&mut self, key: K, create: impl FnOnce() -> V) -> &mut V {
        if !self.contains_key(&key) {
            self.insert(key.clone(), create());
        }
        self.get_mut(&key).expect("the key was just inserted")
    }

    /// Sets the value of a key, and returns the former one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let former = self.pages.get_mut().insert(key, value);
        self.len += usize::from(former.is_none());
        former
    }

    /// Removes a key, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let pages = self.pages.get_mut();
        let (id, at) = locate(pages, key)?;
        self.len -= 1;
        Some(pages.remove(id, at).1)
    }

    /// Removes the entry with the smallest key.
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        let pages = self.pages.get_mut();
        let id = pages.first()?;
        self.len -= 1;
        Some(pages.remove(id, 0))
    }

    /// The entry with the smallest key.
    pub fn first(&self) -> Option<(K, V)> {
        let mut pages = self.pages.lock();
        let id = pages.first()?;
        pages.read(id).first().cloned()
    }

    /// The entry with the largest key.
    pub fn last(&self) -> Option<(K, V)> {
        let mut pages = self.pages.lock();
        let id = pages.last()?;
        pages.read(id).last().cloned()
    }

    /// Keeps only the entries for which `keep` is true.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &V) -> bool) {
        let mut kept = Self::with_shape(self.pages.get_mut().shape());
        kept.extend(self.iter().filter(|(key, value)| keep(key, value)));
        *self = kept;
    }

    /// Copies of all entries, in the order of their keys.
    pub fn iter(&self) -> Iter<&Self, K, V> {
        Iter::from_start(self)
    }

    /// Copies of the entries from `key` on.
    pub fn iter_from<Q: Ord + ?Sized>(&self, key: &Q) -> Iter<&Self, K, V>
    where
        K: Borrow<Q>,
    {
        let mut pages = self.pages.lock();
        let page = pages.find(key).or(pages.first()).map(|id| pages.read(id).clone());
        let at = page.as_ref().map_or(0, |page| page.partition_point(|(other, _)| Borrow::<Q>::borrow(other) < key));
        Iter { map: self, page, at }
    }

    /// Copies of all keys, in order.
    pub fn keys(&self) -> impl Iterator<Item = K> {
        self.iter().map(|(key, _)| key)
    }

    /// Copies of all values, in the order of their keys.
    pub fn values(&self) -> impl Iterator<Item = V> {
        self.iter().map(|(_, value)| value)
    }
}

fn locate<K, V, Q>(pages: &mut Pages<K, V>, key: &Q) -> Option<(PageId, usize)>
where
    K: Item + Ord + Borrow<Q>,
    V: Item,
    Q: Ord + ?Sized,
{
    let id = pages.find(key)?;
    let at = pages.read(id).binary_search_by(|(other, _)| Borrow::<Q>::borrow(other).cmp(key)).ok()?;
    Some((id, at))
}

/// The entries of the map `M`, which is borrowed or owned.
#[derive(Clone)]
pub struct Iter<M, K, V> {
    map: M,
    page: Option<Entries<K, V>>,
    at: usize,
}

impl<M: Borrow<PagedMap<K, V>>, K: Item + Ord, V: Item> Iter<M, K, V> {
    fn from_start(map: M) -> Self {
        let page = {
            let pages = map.borrow().pages.lock();
            pages.first().map(|id| pages.peek(id))
        };
        Self { map, page, at: 0 }
    }
}

impl<M: Borrow<PagedMap<K, V>>, K: Item + Ord, V: Item> Iterator for Iter<M, K, V> {
    type Item = (K, V);

    fn next(&mut self) -> Option<(K, V)> {
        loop {
            let page = self.page.as_ref()?;
            if let Some(entry) = page.get(self.at) {
                self.at += 1;
                return Some(entry.clone());
            }
            let pages = self.map.borrow().pages.lock();
            self.page = pages.after(&page.last()?.0).map(|id| pages.peek(id));
            self.at = 0;
        }
    }
}

impl<K: Item + Ord, V: Item> IntoIterator for PagedMap<K, V> {
    type Item = (K, V);
    type IntoIter = Iter<Self, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        Iter::from_start(self)
    }
}

impl<K: Item + Ord, V: Item> IntoIterator for &PagedMap<K, V> {
    type Item = (K, V);
    type IntoIter = Iter<Self, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<K, V> Default for PagedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Clone, V: Clone> Clone for PagedMap<K, V> {
    fn clone(&self) -> Self {
        Self { pages: Mutex::new(self.pages.lock().clone()), len: self.len }
    }
}

impl<K: Item + Ord, V: Item + PartialEq> PartialEq for PagedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl<K: Item + Ord, V: Item + Eq> Eq for PagedMap<K, V> {}

impl<K: Item + Ord + fmt::Debug, V: Item + fmt::Debug> fmt::Debug for PagedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: Item + Ord, V: Item> Extend<(K, V)> for PagedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Item + Ord, V: Item> FromIterator<(K, V)> for PagedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}
