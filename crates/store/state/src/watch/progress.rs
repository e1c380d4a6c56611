//! Decides when a watch stream sends a progress notification, and with which revision.

use std::collections::BTreeMap;

use crate::ids::Revision;

/// The progress notifications of one watch stream. Watchers are identified by numbers of the caller's choice.
///
/// # Contract
///
/// The caller
/// - reports every `created` response with [`add`](Self::add), and every response with events with
///   [`record_events`](Self::record_events);
/// - calls [`tick`](Self::tick) once per interval, and [`request`](Self::request) for each request of the client;
/// - while [`is_waiting`](Self::is_waiting), calls [`poll`](Self::poll) again after events were sent or published, and
///   sends its result before any further event;
/// - sends no event after the revision of [`barrier`](Self::barrier). Otherwise notifications stay correct, but a busy
///   stream may never get an answer to its request.
///
/// Then these hold:
/// 1. **Complete.** A notification with revision R follows all events up to R of the watchers that it concerns.
/// 2. **Monotonic.** R is not older than any notification, event or `created` response that the stream has sent.
/// 3. **Periodic.** A watcher that asked for notifications gets one at each tick, unless it got events since the tick
///    before, has events waiting, reads history, or starts in the future.
/// 4. **Requested.** A request is answered as soon as no watcher reads history, with at least the revision that was
///    published when it arrived. Requests that wait together share an answer. As in etcd, there is none if the stream has
///    no watcher, or one that starts in the future.
#[derive(Debug, Default, Clone)]
pub struct StreamProgress {
    /// The newest revision that the client has seen.
    sent: Revision,
    request: Request,
    /// The watchers with periodic notifications.
    periodic: BTreeMap<u64, Interval>,
    is_tick_waiting: bool,
}

/// How far a watcher is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatcherPosition {
    /// The start revision of its request; 0 for "now".
    pub start: Revision,
    /// The watcher's published events that are not sent yet.
    pub unsent: Unsent,
}

/// The published events that a watcher has not got yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unsent {
    /// There are none.
    Nothing,
    /// The oldest has this revision.
    From(Revision),
    /// The watcher has to read history to find them.
    Unknown,
}

/// A progress notification to send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Notification {
    /// The watcher; `None` for all watchers of the stream.
    pub watcher: Option<u64>,
    /// All events up to this revision are sent.
    pub revision: Revision,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Request {
    #[default]
    None,
    /// The revision of the answer is not chosen yet.
    Waiting,
    /// The answer follows the events up to this revision.
    Barrier(Revision),
}

/// What has happened to a watcher since the last tick.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Interval {
    Quiet,
    GotEvents,
    /// The interval before was quiet, and its notification is not decided yet.
    Due,
}

impl StreamProgress {
    /// Adds a watcher whose `created` response has this revision.
    pub fn add(&mut self, watcher: u64, created: Revision, wants_periodic: bool) {
        self.record_sent(created);
        if wants_periodic {
            self.periodic.insert(watcher, Interval::Quiet);
        }
    }

    /// Removes a watcher.
    pub fn remove(&mut self, watcher: u64) {
        self.periodic.remove(&watcher);
    }

    /// Records a response with events. `revision` is that of its header, and not older than its last event.
    pub fn record_events(&mut self, watcher: u64, revision: Revision) {
        self.record_sent(revision);
        if let Some(interval) = self.periodic.get_mut(&watcher) {
            *interval = Interval::GotEvents;
        }
    }

    /// Ends an interval of periodic notifications.
    pub fn tick(&mut self) {
        self.is_tick_waiting = true;
        for interval in self.periodic.values_mut() {
            *interval = if *interval == Interval::GotEvents { Interval::Quiet } else { Interval::Due };
        }
    }

    /// Records a progress request of the client.
    pub fn request(&mut self) {
        self.request = Request::Waiting;
    }

    /// Whether a tick or a request is not decided yet.
    pub fn is_waiting(&self) -> bool {
        self.is_tick_waiting || self.request != Request::None
    }

    /// Whether the stream has sent a revision that is not published yet. Until it is, [`poll`](Self::poll) decides nothing.
    pub fn is_ahead_of(&self, published: Revision) -> bool {
        self.sent > published
    }

    /// Events after this revision have to wait until a request is answered.
    pub fn barrier(&self) -> Option<Revision> {
        match self.request {
            Request::Barrier(revision) => Some(revision),
            Request::None | Request::Waiting => None,
        }
    }

    /// Returns the notifications to send now, in order.
    ///
    /// `watchers` are all watchers of the stream, in any order. `position` must know of all events up to `published`, so
    /// read that revision first.
    pub fn poll(
        &mut self,
        published: Revision,
        watchers: impl IntoIterator<Item = u64>,
        position: impl Fn(u64) -> WatcherPosition,
    ) -> Vec<Notification> {
        let mut notifications = Vec::new();
        if self.is_ahead_of(published) {
            return notifications;
        }

        if let Some(revision) = self.answer_request(published, watchers.into_iter().map(&position)) {
            notifications.push(Notification { watcher: None, revision });
        }

        // A periodic notification would be newer than the answer that is still to come.
        if self.is_tick_waiting && self.barrier().is_none() {
            self.is_tick_waiting = false;
            for (&watcher, interval) in self.periodic.iter_mut().filter(|(_, interval)| **interval == Interval::Due) {
                *interval = Interval::Quiet;
                let position = position(watcher);
                if position.start <= published && position.is_complete_at(published) {
                    notifications.push(Notification { watcher: Some(watcher), revision: published });
                }
            }
        }

        if let Some(last) = notifications.last() {
            self.record_sent(last.revision);
        }
        notifications
    }

    fn answer_request(
        &mut self,
        published: Revision,
        positions: impl Iterator<Item = WatcherPosition>,
    ) -> Option<Revision> {
        let revision = match self.request {
            Request::None => return None,
            Request::Waiting => published,
            Request::Barrier(revision) => revision,
        };

        let mut newest_start = None;
        let mut is_complete = true;
        for position in positions {
            if position.unsent == Unsent::Unknown {
                // History can be long, so the other watchers do not wait for it.
                self.request = Request::Waiting;
                return None;
            }
            newest_start = newest_start.max(Some(position.start));
            is_complete &= position.is_complete_at(revision);
        }

        let has_answer = newest_start.is_some_and(|start| start <= revision);
        self.request = if has_answer && !is_complete { Request::Barrier(revision) } else { Request::None };
        (has_answer && is_complete).then_some(revision)
    }

    fn record_sent(&mut self, revision: Revision) {
        self.sent = self.sent.max(revision);
        if self.barrier().is_some_and(|barrier| barrier < revision) {
            self.request = Request::Waiting;
        }
    }
}

impl WatcherPosition {
    fn is_complete_at(&self, revision: Revision) -> bool {
        match self.unsent {
            Unsent::Nothing => true,
            Unsent::From(oldest) => oldest > revision,
            Unsent::Unknown => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Polls a stream whose watchers 0, 1, … have these unsent events.
    fn poll(progress: &mut StreamProgress, published: i64, unsent: &[Unsent]) -> Vec<(Option<u64>, i64)> {
        let position = |watcher: u64| WatcherPosition { start: Revision(0), unsent: unsent[watcher as usize] };
        let notifications = progress.poll(Revision(published), 0..unsent.len() as u64, position);
        notifications.iter().map(|notification| (notification.watcher, notification.revision.0)).collect()
    }

    #[test]
    fn events_suppress_one_periodic_notification() {
        let mut progress = StreamProgress::default();
        progress.add(0, Revision(1), true);
        progress.add(1, Revision(1), false);
        progress.record_events(0, Revision(2));

        progress.tick();
        assert_eq!(poll(&mut progress, 3, &[Unsent::Nothing; 2]), []);
        for published in [3, 3, 4] {
            progress.tick();
            assert_eq!(poll(&mut progress, published, &[Unsent::Nothing; 2]), [(Some(0), published)]);
            assert!(!progress.is_waiting());
        }
    }

    #[test]
    fn notifications_wait_until_sent_events_are_published() {
        let mut progress = StreamProgress::default();
        progress.add(0, Revision(1), true);
        progress.add(1, Revision(1), false);
        progress.record_events(1, Revision(9));
        progress.tick();
        progress.request();

        assert_eq!(poll(&mut progress, 8, &[Unsent::Nothing; 2]), []);
        assert_eq!(poll(&mut progress, 9, &[Unsent::Nothing; 2]), [(None, 9), (Some(0), 9)]);
    }

    #[test]
    fn a_busy_stream_answers_at_its_barrier() {
        let mut progress = StreamProgress::default();
        progress.add(0, Revision(1), false);
        progress.add(1, Revision(1), true);
        progress.request();
        progress.tick();

        assert_eq!(poll(&mut progress, 5, &[Unsent::From(Revision(4)), Unsent::Nothing]), []);
        assert_eq!(progress.barrier(), Some(Revision(5)));
        progress.record_events(0, Revision(4));
        assert_eq!(poll(&mut progress, 7, &[Unsent::From(Revision(6)), Unsent::Nothing]), [(None, 5), (Some(1), 7)]);
        assert_eq!(progress.barrier(), None);
    }

    #[test]
    fn an_event_beyond_the_barrier_moves_the_answer() {
        let mut progress = StreamProgress::default();
        progress.request();
        assert_eq!(poll(&mut progress, 5, &[Unsent::From(Revision(4))]), []);

        progress.record_events(0, Revision(6));
        assert_eq!(poll(&mut progress, 6, &[Unsent::Nothing]), [(None, 6)]);
    }

    #[test]
    fn a_request_during_catch_up_is_answered_afterwards() {
        let mut progress = StreamProgress::default();
        progress.add(0, Revision(5), true);
        progress.request();
        progress.tick();

        assert_eq!(poll(&mut progress, 5, &[Unsent::Unknown]), []);
        assert_eq!(progress.barrier(), None);
        assert_eq!(poll(&mut progress, 8, &[Unsent::Nothing]), [(None, 8)]);
    }
}
