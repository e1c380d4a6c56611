//! The recent events of one watch group, which its watchers read without accessing history.

use std::collections::VecDeque;

use crate::ids::Revision;

/// Recent events of one group, in revision order.
///
/// Invariant: it contains every matching event with a revision >= `complete_from`, and no older ones. A watcher whose
/// next revision is at least `complete_from` can read from the buffer; any other must first read history up to it.
#[derive(Debug)]
pub struct EventBuffer<T> {
    complete_from: Revision,
    entries: VecDeque<(Revision, T)>,
}

/// The result of reading from the buffer.
#[derive(Debug)]
pub enum Fetch<'a, T> {
    /// The buffer starts later: read history from the watcher's next revision at least up to this one (exclusive).
    Unsynced(Revision),
    /// All events from the watcher's next revision on, in order; may be empty.
    Synced(std::collections::vec_deque::Iter<'a, (Revision, T)>),
}

impl<T> EventBuffer<T> {
    /// Creates an empty buffer for a new group. `published` is the newest revision that was matched before it.
    pub fn new(published: Revision) -> Self {
        Self { complete_from: Revision(published.0 + 1), entries: VecDeque::new() }
    }

    /// Appends the events of a revision.
    ///
    /// # Panics
    /// If the revision is not greater than all earlier ones.
    pub fn push(&mut self, revision: Revision, matches: T) {
        let last = self.entries.back().map_or(Revision(self.complete_from.0 - 1), |(last, _)| *last);
        assert!(revision > last, "revision {revision} pushed after {last}");
        self.entries.push_back((revision, matches));
    }

    /// Returns the events for a watcher whose next revision is `next`.
    pub fn pull(&self, next: Revision) -> Fetch<'_, T> {
        if next < self.complete_from {
            return Fetch::Unsynced(self.complete_from);
        }
        let seen = self.entries.partition_point(|(revision, _)| *revision < next);
        Fetch::Synced(self.entries.range(seen..))
    }

    /// Removes all events up to and including a revision and returns the number of removed revisions. Watchers that
    /// have not read them become unsynced.
    pub fn forget(&mut self, through: Revision) -> usize {
        let gone = self.entries.partition_point(|(revision, _)| *revision <= through);
        self.entries.drain(..gone);
        self.complete_from = self.complete_from.max(Revision(through.0 + 1));
        gone
    }

    /// Removes all events and returns the number of removed revisions. Use it when every watcher has read them.
    pub fn clear(&mut self) -> usize {
        match self.entries.back() {
            Some((last, _)) => self.forget(*last),
            None => 0,
        }
    }

    /// Number of revisions in the buffer.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The revision from which the buffer is complete.
    pub fn complete_from(&self) -> Revision {
        self.complete_from
    }
}
