//! Cached objects up to a total size. The least recently used ones make room.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Instant;

use super::entry::Entry;
use crate::limits::{CACHED_LEN_MIN, READ_AHEAD_KEPT};

/// The objects in memory, or those in files.
#[derive(Default)]
pub(super) struct Tier {
    capacity: u64,
    used: u64,
    /// Counts uses.
    clock: u64,
    slots: HashMap<String, Slot>,
    by_use: BTreeMap<u64, String>,
}

struct Slot {
    entry: Arc<Entry>,
    len: u64,
    used_at: u64,
    /// `None` once it was requested.
    unread_since: Option<Instant>,
}

impl Tier {
    pub(super) fn new(capacity: u64) -> Self {
        Self { capacity, ..Self::default() }
    }

    pub(super) fn capacity(&self) -> u64 {
        self.capacity
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.slots.contains_key(key)
    }

    pub(super) fn has_entry(&self, key: &str, entry: &Arc<Entry>) -> bool {
        self.slots.get(key).is_some_and(|slot| Arc::ptr_eq(&slot.entry, entry))
    }

    /// Counts as a use.
    pub(super) fn get(&mut self, key: &str) -> Option<Arc<Entry>> {
        let slot = self.slots.get_mut(key)?;
        let key = self.by_use.remove(&slot.used_at)?;
        self.clock += 1;
        (slot.used_at, slot.unread_since) = (self.clock, None);
        self.by_use.insert(self.clock, key);
        Some(slot.entry.clone())
    }

    /// Adds a new object. Returns whether there was room.
    pub(super) fn insert(&mut self, key: &str, len: u64, entry: Arc<Entry>) -> bool {
        let len = len.max(CACHED_LEN_MIN);
        let has_room = len <= self.capacity && self.evict_down_to(self.capacity - len);
        if has_room {
            (self.clock, self.used) = (self.clock + 1, self.used + len);
            self.by_use.insert(self.clock, key.to_owned());
            self.slots
                .insert(key.to_owned(), Slot { entry, len, used_at: self.clock, unread_since: Some(Instant::now()) });
        }
        has_room
    }

    pub(super) fn remove(&mut self, key: &str) {
        if let Some(slot) = self.slots.remove(key) {
            self.by_use.remove(&slot.used_at);
            self.used -= slot.len;
        }
    }

    /// Gives up half of what it uses, for good.
    pub(super) fn halve(&mut self) {
        self.capacity = self.capacity.min(self.used / 2);
        self.evict_down_to(self.capacity);
    }

    /// Keeps objects that are being read or written, or were just read ahead. Returns whether it was enough.
    pub(super) fn evict_down_to(&mut self, len: u64) -> bool {
        let may_go = |slot: &Slot| {
            Arc::strong_count(&slot.entry) == 1
                && slot.unread_since.is_none_or(|since| since.elapsed() > READ_AHEAD_KEPT)
        };
        while self.used > len {
            let Some(key) = self.by_use.values().find(|key| may_go(&self.slots[*key])).cloned() else { return false };
            self.remove(&key);
        }
        true
    }
}
