//! Divides the change log into segments by size and age, never within a revision. Pure; the time is a parameter.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use eyrie_archive::change::RevisionChanges;
use eyrie_state::Revision;

use super::idle::is_idle_change;
use crate::limits::IDLE_PAUSE_MAX;

/// Collects revisions until a segment is due.
#[derive(Debug)]
pub struct SegmentBatcher {
    len_max: usize,
    age_max: Duration,
    /// Replaces `age_max` once nothing but Milvus's clock and checkpoints has changed for this long.
    idle_age: Duration,
    /// The last other change, or pause.
    active_at: Option<Instant>,
    pushed_at: Option<Instant>,
    /// A revision that must begin a segment: the catalog sees an outage only between two segments.
    after_pause: Option<Revision>,
    waiting: VecDeque<(Instant, usize, RevisionChanges)>,
    weight: usize,
}

/// Overhead per revision, so that the number of small ones is limited too.
const REVISION_WEIGHT: usize = 64;

impl SegmentBatcher {
    /// Segments of about `len_max` bytes, or `age_max` after their first revision was received.
    pub fn new(len_max: usize, age_max: Duration) -> Self {
        Self {
            len_max,
            age_max,
            idle_age: Duration::ZERO,
            active_at: Default::default(),
            pushed_at: Default::default(),
            after_pause: Default::default(),
            waiting: Default::default(),
            weight: 0,
        }
    }

    /// Lets the changes of an idle Milvus wait this long.
    #[must_use]
    pub fn idle_for(self, idle_age: Duration) -> Self {
        Self { idle_age, ..self }
    }

    /// Ends an idle period.
    pub(crate) fn note_activity(&mut self, now: Instant) {
        self.active_at = Some(now);
    }

    /// Whether Milvus's clock runs, and nothing else has changed for a while.
    pub(crate) fn is_idle(&self, now: Instant) -> bool {
        self.is_settled(now) && self.pushed_at.is_some_and(|at| now - at <= IDLE_PAUSE_MAX)
    }

    fn is_settled(&self, now: Instant) -> bool {
        self.idle_age > self.age_max && self.active_at.is_some_and(|at| now - at >= self.idle_age)
    }

    /// Adds a revision.
    pub fn push(&mut self, revised: RevisionChanges, now: Instant) {
        let is_late = self.pushed_at.replace(now).is_none_or(|at| now - at > IDLE_PAUSE_MAX);
        // revisions may have been queued before they got here
        let pause_ms = |(_, _, last): &(_, _, RevisionChanges)| revised.received_at.0.abs_diff(last.received_at.0);
        let has_paused = self.waiting.back().is_some_and(|last| Duration::from_millis(pause_ms(last)) > IDLE_PAUSE_MAX);
        if has_paused && self.is_settled(now) {
            self.after_pause = Some(revised.revision);
        }
        if is_late || has_paused || !is_idle_change(&revised) {
            self.note_activity(now);
        }

        let weight = revised.weight() + REVISION_WEIGHT;
        self.weight += weight;
        self.waiting.push_back((now, weight, revised));
    }

    /// Pending bytes.
    pub(crate) fn weight(&self) -> usize {
        self.weight
    }

    pub fn is_due(&self, now: Instant) -> bool {
        let age_max = if self.is_idle(now) { self.idle_age } else { self.age_max };
        self.weight >= self.len_max || self.waiting.front().is_some_and(|(since, ..)| now - *since >= age_max)
    }

    /// The next segment: the oldest revisions up to the configured size, at least one. Empty if none is pending.
    pub fn next_segment(&mut self) -> Vec<RevisionChanges> {
        let mut piece = Vec::new();
        let mut len = 0;
        while len < self.len_max
            && let Some((_, weight, revised)) = self.waiting.pop_front()
        {
            len += weight;
            self.weight -= weight;
            piece.push(revised);
            if self.waiting.front().is_some_and(|(_, _, next)| Some(next.revision) == self.after_pause) {
                self.after_pause = None;
                break;
            }
        }
        piece
    }
}

#[cfg(test)]
mod tests {
    use eyrie_archive::change::Event;
    use eyrie_basics::UnixMillis;

    use super::*;

    fn revised(revision: i64, len: usize) -> RevisionChanges {
        let events = vec![Event::Delete { key: vec![b'k'; len].into() }];
        RevisionChanges { revision: Revision(revision), received_at: UnixMillis(0), events }
    }

    fn numbers(piece: Vec<RevisionChanges>) -> Vec<i64> {
        piece.iter().map(|revised| revised.revision.0).collect()
    }

    #[test]
    fn a_piece_is_due_by_age_or_by_size() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let mut batcher = SegmentBatcher::new(1000, second);
        assert!(!batcher.is_due(start + second));
        batcher.push(revised(1, 100), start);
        assert!(!batcher.is_due(start + second / 2));
        assert!(batcher.is_due(start + second));
        batcher.push(revised(2, 900), start);
        assert!(batcher.is_due(start));
    }

    #[test]
    fn all_revisions_leave_once_in_order_and_a_large_one_alone() {
        let now = Instant::now();
        let mut batcher = SegmentBatcher::new(1000, Duration::from_secs(1));
        for (revision, len) in [(1, 500), (2, 500), (3, 5000), (4, 10)] {
            batcher.push(revised(revision, len), now);
        }
        assert_eq!(numbers(batcher.next_segment()), [1, 2]);
        assert_eq!(numbers(batcher.next_segment()), [3]);
        assert_eq!(numbers(batcher.next_segment()), [4]);
        assert_eq!(numbers(batcher.next_segment()), [0; 0]);
        assert_eq!(batcher.weight(), 0);
    }
}
