//! Sends the progress notifications that [`eyrie_state::watch::StreamProgress`] decides on.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::task::Context;
use std::time::Duration;

use eyrie_api::pb;
use eyrie_state::Revision;
use eyrie_state::watch::{Notification, Unsent, WatcherPosition};
use tokio::time::{Instant, Interval, MissedTickBehavior};

use crate::watch::frame::Frame;
use crate::watch::limits::PUBLISH_WAIT;
use crate::watch::source::Source;
use crate::watch::stream::{NO_WATCHER, WatchStream, Watcher, WatcherState};

impl<S: Source, R> WatchStream<S, R> {
    /// Queues the notifications that are due, and makes the task of `cx` wake up for later ones.
    pub(super) fn send_due_progress(&mut self, cx: &mut Context<'_>) {
        // Only a poll that returns `Pending` arms the timer.
        while self.ticker.as_mut().is_some_and(|ticker| ticker.poll_tick(cx).is_ready()) {
            self.progress.tick();
        }
        if !self.progress.is_waiting() {
            return;
        }

        // Read the revision before the buffers: events that are missing in a buffer are then newer than the revision.
        let begun = Instant::now();
        let published = self.hub.published();
        // A watcher that is behind comes first, since it ends the search at once.
        let behind = self.behind.first().map(|(_, number)| *number);
        let numbers = behind.into_iter().chain(self.watchers.keys().copied());
        let notifications = self.progress.poll(published, numbers, |number| self.watchers[&number].position());

        if notifications.iter().any(|notification| notification.watcher.is_some()) {
            self.hub.times().progress_sent(begun.elapsed());
        }
        for Notification { watcher, revision } in notifications {
            self.send_progress(watcher.map_or(NO_WATCHER, |number| self.watchers[&number].id), revision);
        }

        if self.progress.barrier().is_none() {
            self.live.extend(self.held.drain(..));
        }
        if self.progress.is_ahead_of(published) {
            // Publishing wakes only the streams that have events.
            let wait = self.publish_wait.insert(Box::pin(tokio::time::sleep(PUBLISH_WAIT)));
            if wait.as_mut().poll(cx).is_ready() {
                cx.waker().wake_by_ref();
            }
        }
    }

    fn send_progress(&mut self, watch_id: i64, revision: Revision) {
        let header = Some(self.source.header(revision));
        self.out.push_back(Frame::control(&pb::WatchResponse { header, watch_id, ..Default::default() }));
    }
}

impl Watcher {
    fn position(&self) -> WatcherPosition {
        let unsent = if self.state == WatcherState::Behind { Unsent::Unknown } else { self.group.unsent(self.next) };
        WatcherPosition { start: self.start, unsent }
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
