//! Sends history to the watchers of a stream that are behind, until they reach the buffer of their group.

use std::time::Instant;

use eyrie_api::pb;
use eyrie_state::Revision;
use tonic::Status;

use crate::watch::frame::Frame;
use crate::watch::history::{self, Readers};
use crate::watch::limits::{HISTORY_WATCHERS_MAX, PREPARED_BYTES_MAX};
use crate::watch::source::Source;
use crate::watch::stats::WatchStats;
use crate::watch::stream::{WatchStream, WatcherState, corrupt};

impl<S: Source, R> WatchStream<S, R> {
    /// Reads the next section of the history for the watchers that are furthest behind.
    pub(super) fn read_history(&mut self) -> Result<(), Status> {
        let view = self.source.view();
        self.cancel_compacted(view.compacted);
        let Some(&(from, _)) = self.behind.first() else { return Ok(()) };
        let end = Revision(view.revision.0 + 1);
        let mut readers = Readers::default();
        let mut participants = Vec::new();
        for &(next, number) in self.behind.iter().take(HISTORY_WATCHERS_MAX) {
            let watcher = &self.watchers[&number];
            participants.push((next, number, readers.add(&watcher.group.filter)));
        }
        let section = history::read(&view.records, &readers, from, end).map_err(corrupt)?;
        drop(view.records);
        let mut shared = history::Shared::default();
        let mut prepared = 0;
        for (next, number, reader) in participants {
            if next >= section.to || prepared >= PREPARED_BYTES_MAX {
                break;
            }
            let begun = Instant::now();
            let prev_kv = self.watchers[&number].group.filter.prev_kv();
            let make = || section.events(reader, next, prev_kv, &self.source);
            let (bytes, events, fresh) = shared.get_or(reader, next, make).map_err(corrupt)?;
            if fresh {
                prepared += bytes.len();
            }
            if events > 0 {
                self.send(number, view.revision, bytes, events, begun);
            }
            self.behind.remove(&(next, number));
            self.move_to(number, section.to);
        }
        Ok(())
    }

    fn move_to(&mut self, number: u64, next: Revision) {
        let Some(watcher) = self.watchers.get_mut(&number) else { return };
        watcher.next = next;
        if next < watcher.group.complete_from() {
            self.behind.insert((next, number));
        } else {
            watcher.state = WatcherState::Live;
            self.live.push_back(number);
            WatchStats::sub(&self.hub.stats().slow_watchers, 1);
        }
    }

    /// Cancels the watchers whose next revision is compacted: as in etcd without a reason, but with the compacted
    /// revision.
    fn cancel_compacted(&mut self, compacted: Revision) {
        while let Some(&(next, number)) = self.behind.first() {
            if next >= compacted {
                return;
            }
            let id = self.watchers[&number].id;
            self.remove(id);
            let response = pb::WatchResponse {
                header: Some(self.source.header(Revision(0))),
                watch_id: id,
                canceled: true,
                compact_revision: compacted.0,
                ..Default::default()
            };
            self.out.push_back(Frame::control(&response));
        }
    }
}
