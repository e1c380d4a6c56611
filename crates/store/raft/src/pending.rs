//! Proposals that have a log position and are not applied yet: who waits for which entry.

use std::collections::VecDeque;
use std::time::Duration;

/// Waiters in the order of their indexes. `W` receives the outcome of an entry.
#[derive(Debug)]
pub struct PendingProposals<W> {
    waiting: VecDeque<Pending<W>>,
    applied: u64,
}

#[derive(Debug)]
struct Pending<W> {
    index: u64,
    term: u64,
    /// `None`: its timeout was reported already.
    waiter: Option<W>,
    since: Duration,
}

impl<W> Default for PendingProposals<W> {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), applied: 0 }
    }
}

impl<W> PendingProposals<W> {
    /// Adds a batch whose first entry has the index `first`. `None` stands for an entry without a waiter.
    ///
    /// Returns waiters whose outcome cannot be known here: of entries that this batch replaces, because an older leader
    /// appended them, and of entries that are applied already.
    #[must_use]
    pub fn add(&mut self, first: u64, term: u64, waiters: Vec<(Option<W>, Duration)>) -> Vec<W> {
        let mut unknown = Vec::new();
        while self.waiting.back().is_some_and(|last| last.index >= first) {
            unknown.extend(self.waiting.pop_back().and_then(|last| last.waiter));
        }
        for (index, (waiter, since)) in (first..).zip(waiters) {
            if index > self.applied {
                self.waiting.push_back(Pending { index, term, waiter, since });
            } else {
                unknown.extend(waiter);
            }
        }
        unknown
    }

    /// Whether anybody waits for the outcome of this entry.
    pub fn has_waiter(&self, index: u64, term: u64) -> bool {
        let found = self.waiting.binary_search_by_key(&index, |pending| pending.index);
        found.is_ok_and(|at| self.waiting[at].term == term && self.waiting[at].waiter.is_some())
    }

    /// The entry `index` of `term` is applied. Returns its waiter, and passes waiters of entries that it replaced to `replaced`.
    pub fn take(&mut self, index: u64, term: u64, mut replaced: impl FnMut(W)) -> Option<W> {
        self.applied = self.applied.max(index);
        while let Some(next) = self.waiting.pop_front_if(|front| front.index <= index) {
            if (next.index, next.term) == (index, term) {
                return next.waiter;
            }
            next.waiter.into_iter().for_each(&mut replaced);
        }
        None
    }

    /// A snapshot has replaced all entries up to `index`. Returns their waiters: the outcomes cannot be known here.
    #[must_use]
    pub fn skip_to(&mut self, index: u64) -> Vec<W> {
        self.applied = self.applied.max(index);
        let mut skipped = Vec::new();
        while let Some(next) = self.waiting.pop_front_if(|front| front.index <= index) {
            skipped.extend(next.waiter);
        }
        skipped
    }

    /// Takes the waiters of proposals from before `cutoff`, each with its time. The proposals remain.
    pub fn overdue(&mut self, cutoff: Duration) -> Vec<(W, Duration)> {
        let late = self.waiting.iter_mut().filter(|pending| pending.since < cutoff);
        late.filter_map(|pending| pending.waiter.take().map(|waiter| (waiter, pending.since))).collect()
    }

    /// Takes all waiters.
    pub fn drain(&mut self) -> Vec<W> {
        self.waiting.drain(..).filter_map(|pending| pending.waiter).collect()
    }

    /// How many proposals are pending.
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Whether none is.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiters(names: &str) -> Vec<(Option<char>, Duration)> {
        names.chars().map(|name| (Some(name), Duration::ZERO)).collect()
    }

    #[test]
    fn an_outcome_reaches_only_the_proposal_of_the_same_term() {
        let mut pending = PendingProposals::default();
        assert_eq!(pending.add(5, 1, waiters("abc")), vec![]);
        assert_eq!(pending.add(6, 2, waiters("d")), ['c', 'b'], "a newer leader replaced them");
        let mut replaced = vec![];
        assert_eq!(pending.take(5, 2, |waiter| replaced.push(waiter)), None);
        assert_eq!(replaced, ['a']);
        assert_eq!(pending.take(6, 2, |_| panic!("nothing was replaced")), Some('d'));
    }

    #[test]
    fn the_outcome_of_an_applied_entry_is_unknown() {
        let mut pending = PendingProposals::default();
        assert_eq!(pending.take(7, 1, |_| {}), None);
        assert_eq!(pending.add(7, 1, waiters("ab")), ['a']);
        assert_eq!(pending.skip_to(9), ['b']);
        assert!(pending.is_empty());
    }

    #[test]
    fn an_overdue_waiter_is_returned_once() {
        let mut pending = PendingProposals::default();
        let at = |secs| Duration::from_secs(secs);
        assert_eq!(pending.add(1, 1, vec![(Some('a'), at(1)), (Some('b'), at(3))]), vec![]);
        assert_eq!(pending.overdue(at(2)), [('a', at(1))]);
        assert_eq!(pending.overdue(at(2)), vec![]);
        assert_eq!((pending.len(), pending.drain()), (2, vec!['b']));
    }
}
