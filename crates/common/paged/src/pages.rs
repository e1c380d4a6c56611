//! The pages of one table, and which of them are in memory.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use crate::Item;
use crate::file::Slot;
use crate::limits::Shape;

/// The sorted entries of a page. Copies of a table and iterators share them until they change.
pub(crate) type Entries<K, V> = Arc<Vec<(K, V)>>;

/// The position of a page in [`Pages::pages`].
pub(crate) type PageId = usize;

#[derive(Clone)]
pub(crate) struct Pages<K, V> {
    /// For each page a key that is at most its first one, and greater than all keys of earlier pages. No page is empty.
    bounds: BTreeMap<K, PageId>,
    pages: Vec<Page<K, V>>,
    unused: Vec<PageId>,
    resident: Vec<PageId>,
    /// Counts accesses.
    clock: u64,
    shape: Shape,
    /// Pages that stay in memory beyond the limit, since the file could not be written.
    allowance: usize,
}

/// A page in use has its entries in memory, in the file, or in both.
#[derive(Clone)]
struct Page<K, V> {
    entries: Option<Entries<K, V>>,
    slot: Option<Arc<Slot>>,
    used_at: u64,
}

impl<K, V> Pages<K, V> {
    pub(crate) fn new(shape: Shape) -> Self {
        Self {
            bounds: BTreeMap::new(),
            pages: Vec::new(),
            unused: Vec::new(),
            resident: Vec::new(),
            clock: 0,
            shape,
            allowance: 0,
        }
    }

    pub(crate) fn shape(&self) -> Shape {
        self.shape
    }

    #[cfg(test)]
    pub(crate) fn resident_entries(&self) -> usize {
        self.pages.iter().filter_map(|page| page.entries.as_ref()).map(|entries| entries.len()).sum()
    }
}

impl<K: Item + Ord, V: Item> Pages<K, V> {
    /// The page that has this key, if any has it.
    pub(crate) fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Option<PageId>
    where
        K: Borrow<Q>,
    {
        self.bounds.range::<Q, _>((Bound::Unbounded, Bound::Included(key))).next_back().map(|(_, id)| *id)
    }

    pub(crate) fn first(&self) -> Option<PageId> {
        self.bounds.values().next().copied()
    }

    pub(crate) fn last(&self) -> Option<PageId> {
        self.bounds.values().next_back().copied()
    }

    /// The page after the one that has this key.
    pub(crate) fn after(&self, key: &K) -> Option<PageId> {
        self.bounds.range::<K, _>((Bound::Excluded(key), Bound::Unbounded)).next().map(|(_, id)| *id)
    }

    /// The entries of a page, which stays in memory for further accesses.
    pub(crate) fn read(&mut self, id: PageId) -> &Entries<K, V> {
        self.load(id)
    }

    /// The entries of a page, for a pass over the table: that must not displace the pages that are used often.
    pub(crate) fn peek(&self, id: PageId) -> Entries<K, V> {
        let page = &self.pages[id];
        page.entries.clone().unwrap_or_else(|| page.decode())
    }

    /// The entries of a page, to change their values.
    pub(crate) fn change(&mut self, id: PageId) -> &mut Vec<(K, V)> {
        self.load(id);
        self.pages[id].slot = None;
        Arc::make_mut(self.load(id))
    }

    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let Some(id) = self.find(&key).or_else(|| self.extend_first(&key)) else {
            self.add(vec![(key, value)]);
            return None;
        };
        let page_len = self.shape.page_len;
        let entries = self.change(id);
        let at = match entries.binary_search_by(|(other, _)| other.cmp(&key)) {
            Ok(at) => return Some(std::mem::replace(&mut entries[at].1, value)),
            Err(at) => at,
        };
        if entries.len() < page_len {
            entries.insert(at, (key, value));
            return None;
        }

        // Keys mostly arrive in order, so a cut at the new one leaves a full page behind.
        let cut = at.max(page_len / 2);
        let mut rest = entries.split_off(cut);
        if at < cut {
            entries.insert(at, (key, value));
        } else {
            rest.insert(0, (key, value));
        }
        self.add(rest);
        None
    }

    /// Removes the entry at a position of a page.
    pub(crate) fn remove(&mut self, id: PageId, at: usize) -> (K, V) {
        let entries = self.change(id);
        let entry = entries.remove(at);
        if entries.is_empty() {
            let bound = self.bounds.range::<K, _>(..=&entry.0).next_back().map(|(bound, _)| bound.clone());
            self.bounds.remove::<K>(&bound.expect("every key is in a page"));
            self.pages[id].entries = None;
            self.resident.retain(|other| *other != id);
            self.unused.push(id);
        }
        entry
    }

    /// Lets the first page take a key that precedes all others.
    fn extend_first(&mut self, key: &K) -> Option<PageId> {
        let (_, id) = self.bounds.pop_first()?;
        self.bounds.insert(key.clone(), id);
        Some(id)
    }

    fn add(&mut self, entries: Vec<(K, V)>) {
        self.make_room();
        let id = self.unused.pop().unwrap_or(self.pages.len());
        self.bounds.insert(entries[0].0.clone(), id);
        self.resident.push(id);

        let page = Page { entries: Some(Arc::new(entries)), slot: None, used_at: self.clock };
        match self.pages.get_mut(id) {
            Some(unused) => *unused = page,
            None => self.pages.push(page),
        }
    }

    fn load(&mut self, id: PageId) -> &mut Entries<K, V> {
        if self.pages[id].entries.is_none() {
            self.make_room();
            self.pages[id].entries = Some(self.pages[id].decode());
            self.resident.push(id);
        }
        self.clock += 1;
        let page = &mut self.pages[id];
        page.used_at = self.clock;
        page.entries.as_mut().expect("the page was just loaded")
    }

    /// Moves the least recently used pages out of memory, until one more fits.
    fn make_room(&mut self) {
        while self.resident.len() >= self.shape.resident_pages + self.allowance {
            let oldest = self.resident.iter().enumerate().min_by_key(|(_, id)| self.pages[**id].used_at);
            let Some((at, &id)) = oldest else { return };

            let page = &mut self.pages[id];
            if page.slot.is_none() {
                let entries = page.entries.as_deref().expect("a resident page has its entries");
                let json = serde_json::to_vec(entries).expect("the items of a table can be written as JSON");
                let Some(slot) = Slot::write(&json) else {
                    // the next attempt comes when the table has doubled
                    self.allowance = 2 * self.resident.len();
                    return;
                };
                page.slot = Some(Arc::new(slot));
                self.allowance = 0;
            }
            page.entries = None;
            self.resident.swap_remove(at);
        }
    }
}

impl<K: Item, V: Item> Page<K, V> {
    fn decode(&self) -> Entries<K, V> {
        let slot = self.slot.as_ref().expect("a page that is not in memory is in the file");
        match slot.read().and_then(|json| Ok(serde_json::from_slice(&json)?)) {
            Ok(entries) => Arc::new(entries),
            Err(cause) => panic!(
                "cannot read back a temporary file: {cause}. Recorded data is safe. Next: check the disk for temporary \
                 files, then run the same command again"
            ),
        }
    }
}
