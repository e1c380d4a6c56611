//! Sends history to the watchers of a stream that are behind, until they reach the buffer of their group.

use std::sync::Arc;

use eyrie_api::pb;
use eyrie_state::{Revision, TableFault};

use crate::watch::frame::Frame;
use crate::watch::group::Group;
use crate::watch::history::{self, Readers};
use crate::watch::limits::{HISTORY_WATCHERS_MAX, PREPARED_BYTES_MAX};
use crate::watch::source::Source;
use crate::watch::stats::WatchStats;
use crate::watch::stream::job::{Job, Prepared};
use crate::watch::stream::{WatchStream, WatcherState};

/// A watcher that takes part in a read of the history.
struct Participant {
    watcher: u64,
    next: Revision,
    group: Arc<Group>,
}

impl<S: Source, R> WatchStream<S, R> {
    /// Begins to read the next section of the history for the watchers that are furthest behind.
    pub(super) fn read_history(&mut self) {
        let view = self.source.view();
        self.cancel_compacted(view.compacted);
        if self.behind.is_empty() {
            return;
        }

        let participant = |&(next, watcher): &(Revision, u64)| Participant {
            watcher,
            next,
            group: self.watchers[&watcher].group.clone(),
        };
        let participants: Vec<_> = self.behind.iter().take(HISTORY_WATCHERS_MAX).map(participant).collect();
        let source = self.source.clone();
        self.job = Some(Job::start(move || prepare(&source, view.records, view.revision, &participants)));
    }

    /// Moves a watcher that is behind to a later revision.
    pub(super) fn move_to(&mut self, number: u64, next: Revision) {
        let Some(watcher) = self.watchers.get_mut(&number) else { return };
        self.behind.remove(&(watcher.next, number));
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

/// Reads one section of the history up to `revision`. The participants are sorted by their next revision.
fn prepare<S: Source>(
    source: &S,
    records: S::Records,
    revision: Revision,
    participants: &[Participant],
) -> Result<Vec<Prepared>, TableFault> {
    let mut readers = Readers::default();
    let reader_ids: Vec<_> = participants.iter().map(|participant| readers.add(&participant.group.filter)).collect();
    let section = history::read(&records, &readers, participants[0].next, Revision(revision.0 + 1))?;
    drop(records);

    let mut shared = history::Shared::default();
    let mut responses = Vec::new();
    let mut prepared_bytes = 0;
    for (Participant { watcher, next, group }, reader) in participants.iter().zip(reader_ids) {
        if *next >= section.to || prepared_bytes >= PREPARED_BYTES_MAX {
            break;
        }
        let encode = || section.events(reader, *next, group.filter.prev_kv(), source);
        let (bytes, events, is_new) = shared.get_or(reader, *next, encode)?;
        if is_new {
            prepared_bytes += bytes.len();
        }
        responses.push(Prepared { watcher: *watcher, revision, bytes, events, history_end: Some(section.to) });
    }
    Ok(responses)
}
