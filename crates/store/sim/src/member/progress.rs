//! A watch stream with a slow client, for its progress notifications. One watcher gets all events, the other none.

use std::collections::VecDeque;

use anyhow::{Result, ensure};
use eyrie_state::Revision;
use eyrie_state::watch::{StreamProgress, Unsent, WatcherPosition};

use super::Context;
use crate::flaw::Flaw;

const BUSY: u64 = 0;
const QUIET: u64 = 1;
/// Ticks between two periodic notifications.
const INTERVAL_TICKS: u64 = 4;
/// Ticks within which a watcher gets an event or a notification, and a request its answer.
const SILENT_TICKS_MAX: u64 = 25 * INTERVAL_TICKS;

/// See the module.
pub(super) struct WatchStream {
    progress: StreamProgress,
    /// The revisions of the busy watcher's events that are not sent.
    unsent: VecDeque<Revision>,
    /// The busy watcher reads history, as after a snapshot.
    is_catching_up: bool,
    is_timer_set: bool,
    published_before: Revision,
    /// The newest revision that the client has received.
    seen: Revision,
    /// The tick at which each watcher received something last, and at which the open request was sent.
    heard_at: [u64; 2],
    requested_at: Option<u64>,
}

impl WatchStream {
    pub(super) fn new(revision: Revision) -> Self {
        let mut progress = StreamProgress::default();
        [BUSY, QUIET].into_iter().for_each(|watcher| progress.add(watcher, revision, true));
        Self {
            progress,
            unsent: VecDeque::new(),
            is_catching_up: false,
            is_timer_set: true,
            published_before: revision,
            seen: revision,
            heard_at: [0; 2],
            requested_at: None,
        }
    }

    /// A revision with events was applied.
    pub(super) fn publish(&mut self, revision: Revision) {
        self.unsent.push_back(revision);
    }

    /// A snapshot has replaced the history up to this revision.
    pub(super) fn skip_to(&mut self, revision: Revision) {
        (self.unsent, self.is_catching_up) = ([revision].into(), true);
    }

    /// Sends some events and the notifications that are due, and checks them.
    pub(super) fn tick(&mut self, ticks: u64, published: Revision, context: &mut Context<'_>) -> Result<()> {
        self.send_events(ticks, context);
        if ticks.is_multiple_of(INTERVAL_TICKS) && self.is_timer_set {
            self.progress.tick();
            let had_events = self.heard_at[0] + INTERVAL_TICKS > ticks && self.seen > self.published_before;
            self.is_timer_set = !(had_events && context.flaw == Some(Flaw::ProgressStops));
        }
        if self.requested_at.is_none() && context.rng.below(10) == 0 {
            self.requested_at = Some(ticks);
            self.progress.request();
        }
        self.send_notifications(ticks, published, context)?;
        if ticks.is_multiple_of(INTERVAL_TICKS) {
            self.published_before = published;
        }

        let oldest = self.heard_at.into_iter().chain(self.requested_at).min().unwrap_or(ticks);
        ensure!(ticks - oldest < SILENT_TICKS_MAX, "a watch has had no progress for {} ticks", ticks - oldest);
        Ok(())
    }

    fn send_events(&mut self, ticks: u64, context: &mut Context<'_>) {
        self.is_catching_up &= context.rng.below(2) == 0;
        if self.is_catching_up || context.rng.below(4) == 0 {
            return;
        }
        let may_send = |progress: &StreamProgress, next: Revision| progress.barrier().is_none_or(|last| next <= last);
        while let Some(revision) = self.unsent.pop_front_if(|next| may_send(&self.progress, *next)) {
            if context.flaw != Some(Flaw::StaleProgress) {
                self.progress.record_events(BUSY, revision);
            }
            (self.seen, self.heard_at[0]) = (self.seen.max(revision), ticks);
        }
    }

    fn send_notifications(&mut self, ticks: u64, published: Revision, context: &Context<'_>) -> Result<()> {
        let unsent = match self.unsent.front() {
            _ if self.is_catching_up => Unsent::Unknown,
            Some(oldest) => Unsent::From(*oldest),
            None => Unsent::Nothing,
        };
        let position = |watcher| WatcherPosition {
            start: Revision(0),
            unsent: if watcher == BUSY { unsent } else { Unsent::Nothing },
        };
        let published = if context.flaw == Some(Flaw::StaleProgress) { self.published_before } else { published };

        for notification in self.progress.poll(published, [BUSY, QUIET], position) {
            let revision = notification.revision;
            let seen = self.seen;
            ensure!(
                revision >= seen,
                "a progress notification has revision {revision}, after revision {seen} was sent"
            );
            let is_complete = self.unsent.front().is_none_or(|oldest| *oldest > revision);
            ensure!(is_complete || notification.watcher == Some(QUIET), "progress to {revision} precedes an event");

            self.seen = revision;
            match notification.watcher {
                Some(watcher) => self.heard_at[watcher as usize] = ticks,
                None => self.requested_at = None,
            }
        }
        Ok(())
    }
}
