//! Reads a range of the store's history with parallel historical watches, one per thousand revisions.
//!
//! ```text
//!  last      +1000      +2000      +3000     the store's latest
//!   │ watch ──▶│ watch ──▶│ watch ──▶│ ··········│
//! ```
//! A live watch gets one response per change; a watch that starts in the past gets up to a thousand complete revisions
//! per response. Each range ends before the store's latest revision, so its watch is cancelled before it becomes a live
//! watch. Every range is checked for gaps, and the next one begins where it ends. Pure.

use eyrie_api::mvccpb;
use eyrie_archive::change::RevisionChanges;
use eyrie_basics::UnixMillis;
use eyrie_state::Revision;

use super::assemble::{Assembler, Missing};

/// Ranges being read.
#[derive(Debug)]
pub(super) struct HistoricalWatches {
    ranges: Vec<WatchedRange>,
    /// Watch id of the first range; the others follow.
    first_id: i64,
    weight: usize,
}

#[derive(Debug)]
struct WatchedRange {
    assembler: Assembler,
    /// The range's last revision.
    end: Revision,
    revisions: Vec<RevisionChanges>,
}

/// The effect of a response.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Taken {
    /// The response belongs to no range or to a complete one: it was sent before the watch was cancelled.
    Nothing,
    /// The range is incomplete.
    More,
    /// The range is complete; its watch can be cancelled.
    Full,
}

impl HistoricalWatches {
    /// Plans as many ranges of `length` revisions after `last` as end before `store`, at most `watches_max`; `None` if
    /// there is not even one. Watch ids start at `first_id`.
    pub(super) fn plan(last: Revision, store: Revision, length: i64, watches_max: i64, first_id: i64) -> Option<Self> {
        let room = store.0.saturating_sub(last.0).saturating_sub(1) / length.max(1);
        let range = |at: i64| {
            let before = last.0 + at * length;
            let end = Revision(before + length);
            let before = Revision(before);
            WatchedRange { assembler: Assembler::new(before), end, revisions: Vec::new() }
        };
        let ranges: Vec<WatchedRange> = (0..room.min(watches_max)).map(range).collect();
        (!ranges.is_empty()).then_some(Self { ranges, first_id, weight: 0 })
    }

    /// The watches to create, each with its start revision. Call it before [`Self::take`].
    pub(super) fn watches(&self) -> impl Iterator<Item = (i64, Revision)> {
        let start = |range: &WatchedRange| Revision(range.assembler.last().0 + 1);
        (self.first_id..).zip(self.ranges.iter().map(start))
    }

    /// The next unused watch id.
    pub(super) fn next_id(&self) -> i64 {
        self.first_id + self.ranges.len() as i64
    }

    /// Whether the range of this watch is incomplete.
    pub(super) fn is_open(&self, id: i64) -> bool {
        self.at(id).is_some_and(|at| !self.ranges[at].is_full())
    }

    /// Processes a response of the watch `id`.
    ///
    /// # Errors
    /// A revision is missing.
    pub(super) fn take(
        &mut self,
        id: i64,
        events: Vec<mvccpb::Event>,
        fragment: bool,
        at: UnixMillis,
    ) -> Result<Taken, Missing> {
        let open = self.at(id).filter(|place| !self.ranges[*place].is_full());
        let Some(range) = open.map(|place| &mut self.ranges[place]) else { return Ok(Taken::Nothing) };
        let completed = range.assembler.push(events, fragment, at)?;
        // a response may extend into the next range, which is read by its own watch
        for revised in completed.revisions.into_iter().take_while(|revised| revised.revision <= range.end) {
            self.weight += revised.weight();
            range.revisions.push(revised);
        }
        Ok(if range.is_full() { Taken::Full } else { Taken::More })
    }

    /// Whether all ranges are complete.
    pub(super) fn are_full(&self) -> bool {
        self.ranges.iter().all(WatchedRange::is_full)
    }

    /// Bytes of keys and values received so far.
    pub(super) fn weight(&self) -> usize {
        self.weight
    }

    /// The revisions of all ranges, in order.
    ///
    /// # Panics
    /// A range is incomplete, or the ranges are not contiguous.
    pub(super) fn join(self) -> Vec<RevisionChanges> {
        assert!(self.are_full(), "all ranges must be complete before they are joined");
        let mut joined: Vec<RevisionChanges> =
            Vec::with_capacity(self.ranges.iter().map(|range| range.revisions.len()).sum());
        for range in self.ranges {
            let before = joined.last();
            let first = range.revisions.first();
            if let (Some(before), Some(first)) = (before, first) {
                assert_eq!(before.revision.0 + 1, first.revision.0, "the ranges must be contiguous");
            }
            joined.extend(range.revisions);
        }
        joined
    }

    fn at(&self, id: i64) -> Option<usize> {
        let at = usize::try_from(id.checked_sub(self.first_id)?).ok()?;
        (at < self.ranges.len()).then_some(at)
    }
}

impl WatchedRange {
    fn is_full(&self) -> bool {
        self.assembler.last() >= self.end
    }
}

#[cfg(test)]
mod tests {
    use eyrie_api::mvccpb::event::EventType;
    use proptest::prelude::*;

    use super::*;

    fn event(revision: i64, sub: i64) -> mvccpb::Event {
        let key = format!("{revision}/{sub}").into();
        let kv = mvccpb::KeyValue { key, mod_revision: revision, create_revision: 1, ..Default::default() };
        mvccpb::Event { r#type: EventType::Put as i32, kv: Some(kv), prev_kv: None }
    }

    /// The store's response to a watch from `start`: `batch` complete revisions.
    fn response(start: i64, store: i64, batch: i64, width: impl Fn(i64) -> i64) -> Vec<mvccpb::Event> {
        (start..=store.min(start + batch - 1))
            .flat_map(|revision| (0..width(revision)).map(move |sub| event(revision, sub)))
            .collect()
    }

    #[test]
    fn only_lanes_that_end_before_the_store_does_are_opened() {
        let ranges =
            |store| HistoricalWatches::plan(Revision(10), Revision(store), 100, 3, 1).map(|ranges| ranges.ranges.len());
        assert_eq!([9, 110, 111, 210, 211, 1000].map(ranges), [None, None, Some(1), Some(1), Some(2), Some(3)]);
    }

    #[test]
    fn a_lane_that_leaves_out_a_revision_is_refused() {
        let mut ranges = HistoricalWatches::plan(Revision(10), Revision(31), 10, 9, 7).unwrap();
        assert_eq!(ranges.watches().collect::<Vec<_>>(), [(7, Revision(11)), (8, Revision(21))]);
        assert_eq!(ranges.take(8, vec![event(21, 0), event(22, 0)], false, UnixMillis(1)), Ok(Taken::More));
        let missing = Missing { expected: Revision(23), got: Revision(24) };
        assert_eq!(ranges.take(8, vec![event(24, 0)], false, UnixMillis(1)), Err(missing));
        let missing = Missing { expected: Revision(11), got: Revision(12) };
        assert_eq!(ranges.take(7, vec![event(12, 0)], false, UnixMillis(1)), Err(missing));
        assert_eq!(ranges.take(9, vec![event(31, 0)], false, UnixMillis(1)), Ok(Taken::Nothing));
        assert!(!ranges.are_full());
    }

    proptest! {
        /// Responses of any length, interleaved in any order, fragmented, and extending beyond a complete range.
        #[test]
        fn whatever_comes_in_which_order_every_revision_comes_out_once(
            length in 1i64..30,
            count in 1i64..8,
            batch in 1i64..40,
            cut in 1usize..7,
            order in prop::collection::vec(any::<prop::sample::Index>(), 4000),
        ) {
            let last = 500;
            let width = |revision: i64| 1 + revision % 3;
            let store = last + length * count + 1;
            let mut ranges = HistoricalWatches::plan(Revision(last), Revision(store), length, 100, 40).unwrap();
            // per watch, the remaining responses, in fragments of `cut` events
            let mut watches: Vec<(i64, Vec<(Vec<mvccpb::Event>, bool)>)> = Vec::new();
            for (id, start) in ranges.watches() {
                let mut responses = Vec::new();
                for start in (start.0..=store).step_by(batch as usize) {
                    let events = response(start, store, batch, width);
                    let pieces: Vec<_> = events.chunks(cut).map(<[_]>::to_vec).collect();
                    let ends = pieces.len() - 1;
                    responses.extend(pieces.into_iter().enumerate().map(|(at, piece)| (piece, at < ends)));
                }
                responses.reverse();
                watches.push((id, responses));
            }
            for index in order {
                let Some(at) = (!watches.is_empty()).then(|| index.index(watches.len())) else { break };
                let (id, responses) = &mut watches[at];
                let Some((events, fragment)) = responses.pop() else { watches.swap_remove(at); continue };
                ranges.take(*id, events, fragment, UnixMillis(1)).unwrap();
            }
            // deliver the remaining responses
            for (id, responses) in &mut watches {
                while let Some((events, fragment)) = responses.pop() {
                    ranges.take(*id, events, fragment, UnixMillis(1)).unwrap();
                }
            }
            let received: Vec<(i64, usize)> =
                ranges.join().iter().map(|revised| (revised.revision.0, revised.events.len())).collect();
            let expected: Vec<(i64, usize)> =
                (last + 1..=last + length * count).map(|revision| (revision, width(revision) as usize)).collect();
            prop_assert_eq!(received, expected);
        }
    }
}
