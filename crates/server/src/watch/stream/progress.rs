//! Progress notifications of a watch stream, at an interval and on request.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::task::Context;
use std::time::Duration;

use eyrie_api::pb;
use eyrie_state::Revision;
use tokio::time::{Instant, Interval, MissedTickBehavior};

use crate::watch::frame::Frame;
use crate::watch::source::Source;
use crate::watch::stream::{NO_WATCHER, WatchStream, Watcher, WatcherState};

impl<S: Source, R> WatchStream<S, R> {
    /// Schedules a progress response if all watchers are synced and none starts in the future; otherwise does nothing,
    /// as in etcd.
    pub(super) fn progress_request(&mut self) {
        let published = self.hub.published();
        let synced = |watcher: &Watcher| watcher.state != WatcherState::Behind && watcher.start <= published;
        if self.watchers.is_empty() || !self.watchers.values().all(synced) {
            return;
        }
        for (number, watcher) in &mut self.watchers {
            if watcher.state != WatcherState::Idle {
                continue;
            }
            match watcher.group.has_events(watcher.next) {
                Some(false) => {}
                // The group has woken it, but the wake-up is not processed yet.
                Some(true) => {
                    watcher.state = WatcherState::Live;
                    self.live.push_back(*number);
                }
                None => return,
            }
        }
        self.progress_due = Some(published);
    }

    pub(super) fn answer_progress_request(&mut self) {
        let Some(due) = self.progress_due else { return };
        let seen = |number: &u64| self.watchers.get(number).is_none_or(|watcher| watcher.next > due);
        if self.live.iter().all(seen) && self.behind.iter().all(|(next, _)| *next > due) {
            self.progress_due = None;
            // Watchers may have received more meanwhile: never report an older revision than all of them have seen.
            let seen_by_all = self.watchers.values().map(|watcher| watcher.next.0 - 1).min();
            self.send_progress(NO_WATCHER, due.max(Revision(seen_by_all.unwrap_or(0))));
        }
    }

    fn send_progress(&mut self, watch_id: i64, revision: Revision) {
        let header = Some(self.source.header(revision));
        self.out.push_back(Frame::control(&pb::WatchResponse { header, watch_id, ..Default::default() }));
    }

    /// Sends progress notifications that are due.
    pub(super) fn send_due_progress(&mut self, cx: &mut Context<'_>) {
        let Some(ticker) = &mut self.ticker else { return };
        if ticker.poll_tick(cx).is_pending() {
            return;
        }
        let begun = Instant::now();
        // Read the revision before the buffers: events that are missing in a buffer are then newer than the revision.
        let published = self.hub.published();
        let mut quiet = Vec::new();
        for watcher in self.watchers.values_mut() {
            let Some(was_quiet) = watcher.quiet else { continue };
            watcher.quiet = Some(true);
            let synced = watcher.state != WatcherState::Behind && watcher.start <= published;
            if was_quiet && synced && watcher.group.has_events(watcher.next) == Some(false) {
                quiet.push(watcher.id);
            }
        }
        for id in quiet {
            self.send_progress(id, published);
        }
        self.hub.times().progress_sent(begun.elapsed());
    }
}

/// Ticks at the interval plus up to a tenth, so that streams do not all send at once.
pub(super) fn ticker(interval: Duration) -> Interval {
    let random = RandomState::new().build_hasher().finish();
    let tenth = u64::try_from(interval.as_millis() / 10).unwrap_or(u64::MAX);
    let interval = interval + Duration::from_millis(random.checked_rem(tenth).unwrap_or(0));
    let mut ticker = tokio::time::interval_at(Instant::now() + interval, interval);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticker
}
