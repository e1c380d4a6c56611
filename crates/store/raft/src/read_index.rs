//! Linearizable reads: one read-index request for all readers that wait.
//!
//! A request costs the cluster the same for one reader as for a thousand. So readers that arrive while one is in flight share the
//! next one. After a response for many readers, the next request waits until as many have arrived again, at most for the time
//! that serving them takes. A single reader never waits.
//!
//! A response is good for all readers that arrived before its request was sent, and for no others. A request without a
//! response is repeated, but not given up: on a slow network its response is still the first to arrive.

use std::collections::VecDeque;
use std::time::Duration;

use crate::RaftNode;

/// The pause before the next request, for each reader just answered: shorter than serving it takes, so that an idle member never
/// waits for it.
const PAUSE_PER_READER: Duration = Duration::from_micros(4);
/// The longest pause: a reader must not notice it.
const PAUSE_MAX: Duration = Duration::from_millis(2);
/// Shorter pauses are skipped: a thread cannot sleep so briefly.
const PAUSE_MIN: Duration = Duration::from_micros(50);

/// The readers that have sent a request, and when the next may follow. Times are relative to any fixed point.
#[derive(Debug)]
pub struct ReadIndexBatcher<R> {
    /// Readers, each group with the context of the first request after its arrival.
    waiting: VecDeque<(u64, Vec<R>)>,
    /// When the last request was sent, until it is answered or has to be repeated.
    sent: Option<Duration>,
    repeat_after: Duration,
    /// The readers of the last response, and when it came.
    last_response: (usize, Duration),
    last_context: u64,
}

/// When the next request is to be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextRequest {
    /// Not before the one in flight is answered.
    InFlight,
    /// As soon as this many readers wait.
    For(usize),
    /// As soon as this many readers wait; after that time, for any number.
    ForOrAfter(usize, Duration),
    /// Now: a request may have been lost.
    Now,
}

impl NextRequest {
    /// How many waiting readers are enough; `None` while a request is in flight.
    pub fn readers(self) -> Option<usize> {
        match self {
            NextRequest::InFlight => None,
            NextRequest::Now => Some(0),
            NextRequest::For(readers) | NextRequest::ForOrAfter(readers, _) => Some(readers),
        }
    }
}

impl<R> ReadIndexBatcher<R> {
    /// A batcher that repeats a request without a response after this time.
    pub fn new(repeat_after: Duration) -> Self {
        Self { waiting: VecDeque::new(), sent: None, repeat_after, last_response: (0, Duration::ZERO), last_context: 0 }
    }

    /// When the next request is to be sent.
    pub fn next_request(&self, now: Duration) -> NextRequest {
        if self.sent.is_some() {
            return NextRequest::InFlight;
        }
        if !self.waiting.is_empty() {
            return NextRequest::Now;
        }
        let (readers, at) = self.last_response;
        let pause = (PAUSE_PER_READER * u32::try_from(readers).unwrap_or(u32::MAX)).min(PAUSE_MAX);
        let rest = (at + pause).saturating_sub(now);
        if pause < PAUSE_MIN || rest.is_zero() { NextRequest::For(1) } else { NextRequest::ForOrAfter(readers, rest) }
    }

    /// Lets a request without a response be repeated: raft drops requests while no leader is known, or while the leader
    /// is too new. Returns the number of readers for which it was the first one.
    pub fn expire(&mut self, now: Duration) -> usize {
        if self.sent.take_if(|sent| now.saturating_sub(*sent) >= self.repeat_after).is_none() {
            return 0;
        }
        self.waiting.back().filter(|(first, _)| *first == self.last_context).map_or(0, |(_, readers)| readers.len())
    }

    /// Sends a request for `readers` and for all earlier ones, without those that gave up. Only when
    /// [`ReadIndexBatcher::next_request`] allows it.
    pub fn request(&mut self, node: &mut RaftNode, readers: Vec<R>, still_waits: impl Fn(&R) -> bool, now: Duration) {
        self.waiting.push_back((self.last_context + 1, readers));
        self.waiting.retain_mut(|(_, readers)| {
            readers.retain(&still_waits);
            !readers.is_empty()
        });
        if self.waiting.is_empty() {
            return;
        }

        self.last_context += 1;
        node.read_index(self.last_context);
        self.sent = Some(now);
    }

    /// Returns the readers that arrived before the request with this context was sent.
    pub fn response(&mut self, context: u64, now: Duration) -> Vec<R> {
        let mut answered = Vec::new();
        while let Some((_, readers)) = self.waiting.pop_front_if(|(first, _)| *first <= context) {
            if answered.is_empty() {
                answered = readers;
            } else {
                answered.extend(readers);
            }
        }

        if !answered.is_empty() {
            self.last_response = (answered.len(), now);
        }
        if self.waiting.is_empty() {
            self.sent = None;
        }
        answered
    }

    /// The leader changed: the next request goes to the new one.
    pub fn retry(&mut self) {
        self.sent = None;
    }

    /// Adds a reader to the request in flight, which is wrong.
    #[cfg(feature = "flaws")]
    pub(crate) fn join_request_in_flight(&mut self, readers: &mut Vec<R>) {
        if let Some((_, earlier)) = self.waiting.back_mut() {
            earlier.append(readers);
        }
    }

    /// Repeats requests after a fixed time and forgets the earlier ones, which is wrong.
    #[cfg(feature = "flaws")]
    pub(crate) fn forget_earlier_requests(&mut self, repeat_after: Duration) {
        self.repeat_after = repeat_after;
        self.waiting.iter_mut().for_each(|(first, _)| *first = self.last_context);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{HardState, LogStart, Membership, RaftTiming};

    const MICRO: Duration = Duration::from_micros(1);
    const REPEAT: Duration = Duration::from_millis(200);

    /// The only voter: it answers each request at once.
    fn single_voter() -> RaftNode {
        let membership = Membership { voters: vec![1], learners: vec![] };
        let start = LogStart { index: 0, term: 0, membership: membership.clone() };
        let timing = RaftTiming { election_ticks: 10, heartbeat_ticks: 1, seed: 1 };
        let mut node = RaftNode::open(1, timing, &start, HardState::default(), &[], 0, &membership).unwrap();
        node.campaign().unwrap();
        responses(&mut node);
        node
    }

    fn responses(node: &mut RaftNode) -> Vec<u64> {
        let mut contexts = vec![];
        while node.has_ready() {
            let ready = node.ready();
            contexts.extend(ready.reads.iter().map(|(context, _)| *context));
            node.written(ready.number);
        }
        contexts
    }

    #[test]
    fn a_response_is_only_used_for_readers_that_came_before_its_request() {
        let mut node = single_voter();
        let mut reads = ReadIndexBatcher::new(REPEAT);
        let now = Duration::from_secs(1);
        assert_eq!(reads.next_request(now), NextRequest::For(1), "a single reader does not wait");
        reads.request(&mut node, vec!['a', 'b', 'c'], |reader| *reader != 'b', now);
        assert_eq!(reads.next_request(now), NextRequest::InFlight);
        let first = responses(&mut node)[0];
        assert_eq!(reads.response(first, now), ['a', 'c']);
        assert_eq!(reads.next_request(now), NextRequest::For(1), "few were answered");

        reads.request(&mut node, vec!['d'], |_| true, now);
        assert_eq!(reads.response(first, now), vec![], "'d' came after this request");
        assert_eq!(reads.next_request(now), NextRequest::InFlight);
    }

    #[test]
    fn a_late_response_still_counts() {
        let mut node = single_voter();
        let mut reads = ReadIndexBatcher::new(REPEAT);
        let mut now = Duration::from_secs(1);
        reads.request(&mut node, vec!['a'], |_| true, now);
        let late = responses(&mut node)[0];
        now += REPEAT - MICRO;
        assert_eq!((reads.expire(now), reads.next_request(now)), (0, NextRequest::InFlight));
        assert_eq!((reads.expire(now + MICRO), reads.next_request(now)), (1, NextRequest::Now));

        reads.request(&mut node, vec!['b'], |_| true, now);
        responses(&mut node);
        assert_eq!(reads.response(late, now), ['a']);

        reads.retry();
        assert_eq!(reads.next_request(now), NextRequest::Now);
        reads.request(&mut node, vec!['c'], |_| true, now);
        assert_eq!(reads.response(responses(&mut node)[0], now), ['b', 'c']);
    }

    #[test]
    fn after_many_readers_the_next_request_waits_for_as_many_or_briefly() {
        let mut node = single_voter();
        let mut reads = ReadIndexBatcher::new(REPEAT);
        let now = Duration::from_secs(1);
        for (readers, pause) in [(100, 400 * MICRO), (5_000, PAUSE_MAX)] {
            reads.request(&mut node, vec![(); readers], |()| true, now);
            let context = responses(&mut node)[0];
            assert_eq!(reads.response(context, now).len(), readers);
            assert_eq!(reads.next_request(now), NextRequest::ForOrAfter(readers, pause));
            assert_eq!(reads.next_request(now + pause - MICRO), NextRequest::ForOrAfter(readers, MICRO));
            assert_eq!(reads.next_request(now + pause), NextRequest::For(1));
        }
    }
}
