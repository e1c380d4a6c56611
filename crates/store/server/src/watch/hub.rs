//! The watch hub: passes events from the apply thread to all watch streams.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use bytes::Bytes;
use eyrie_state::watch::{GroupId, Match, Registry, WatchFilter};
use eyrie_state::{Event, Revision};
use parking_lot::Mutex;
use smallvec::SmallVec;

use crate::telemetry::metrics::WatchTimes;
use crate::watch::encode::put_state_event;
use crate::watch::group::{Group, Matched};
use crate::watch::limits::{BUFFERED_BYTES_MAX, BUFFERED_REVISIONS_MAX};
use crate::watch::stats::WatchStats;
use crate::watch::wake::{RuntimeWakeups, StreamWaker};

/// A handle to the hub. Cheap to clone.
#[derive(Debug, Clone)]
pub struct WatchHub(Arc<Hub>);

#[derive(Debug)]
struct Hub {
    state: Mutex<HubState>,
    /// All revisions up to this one are in the event buffers of matching groups.
    published: AtomicI64,
    stopped: AtomicBool,
    stats: Arc<WatchStats>,
    times: WatchTimes,
    next_stream: AtomicU64,
    bounds: Bounds,
}

/// Limits for all event buffers together.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub(super) bytes: usize,
    pub(super) revisions: usize,
}

#[derive(Debug, Default)]
struct HubState {
    registry: Registry,
    /// Indexed by [`GroupId`].
    groups: Vec<Option<Arc<Group>>>,
    /// Revisions in event buffers, oldest first. Entries may be outdated: a buffer is cleared when all its watchers
    /// have received everything.
    recent: VecDeque<(Revision, SmallVec<[GroupId; 2]>)>,
    runtimes: Vec<Arc<RuntimeWakeups>>,
    streams: BTreeMap<u64, Arc<StreamWaker>>,
}

impl WatchHub {
    /// Creates a hub for a store at `revision`. Its streams record their durations in `times`.
    pub fn new(revision: Revision, times: WatchTimes) -> Self {
        Self::with_bounds(revision, times, Bounds { bytes: BUFFERED_BYTES_MAX, revisions: BUFFERED_REVISIONS_MAX })
    }

    pub(super) fn with_bounds(revision: Revision, times: WatchTimes, bounds: Bounds) -> Self {
        Self(Arc::new(Hub {
            state: Mutex::default(),
            published: AtomicI64::new(revision.0),
            stopped: AtomicBool::new(false),
            stats: Arc::default(),
            times,
            next_stream: AtomicU64::new(0),
            bounds,
        }))
    }

    /// Publishes the events of a revision. To be called by one thread, in order of revisions, after the state has been
    /// updated. Never waits for a watcher and never reads the store; the cost does not depend on the number of watchers
    /// with the same filter.
    pub fn publish(&self, revision: Revision, events: Vec<Event>) {
        let hub = &*self.0;
        let mut to_wake = SmallVec::<[Arc<RuntimeWakeups>; 4]>::new();
        let mut state = hub.state.lock();
        if !state.registry.is_empty() && !events.is_empty() {
            let matches = state.registry.matches(&events);
            if !matches.is_empty() {
                state.push(revision, &events, &matches, &hub.stats, &mut to_wake);
                state.keep_within(hub.bounds, &hub.stats);
            }
        }
        hub.published.store(revision.0, Ordering::Release);
        drop(state);
        for runtime in to_wake {
            runtime.wake_dispatcher();
        }
    }

    /// The store was set to `revision` by a snapshot: watchers read the events in between from history. To be called by
    /// the publishing thread, after the state has been updated.
    pub fn skip_to(&self, revision: Revision) {
        let hub = &*self.0;
        let mut to_wake = SmallVec::<[Arc<RuntimeWakeups>; 4]>::new();
        let mut state = hub.state.lock();
        let silent_until = Revision(self.published().0 + 1);
        if revision < silent_until {
            return;
        }
        for group in state.groups.iter().flatten() {
            group.skip(silent_until, revision, &mut to_wake);
        }
        state.recent.clear();
        hub.published.store(revision.0, Ordering::Release);
        drop(state);
        for runtime in to_wake {
            runtime.wake_dispatcher();
        }
    }

    /// The newest published revision.
    pub fn published(&self) -> Revision {
        Revision(self.0.published.load(Ordering::Acquire))
    }

    /// Ends all streams, including future ones.
    pub fn stop(&self) {
        self.0.stopped.store(true, Ordering::Release);
        let state = self.0.state.lock();
        for waker in state.streams.values() {
            waker.wake();
        }
    }

    /// Whether [`WatchHub::stop`] was called.
    pub fn is_stopped(&self) -> bool {
        self.0.stopped.load(Ordering::Acquire)
    }

    /// The watch metrics.
    pub fn stats(&self) -> &Arc<WatchStats> {
        &self.0.stats
    }

    /// The durations of responses.
    pub(super) fn times(&self) -> &WatchTimes {
        &self.0.times
    }

    /// Registers a stream on the current runtime.
    pub(super) fn open_stream(&self) -> (u64, Arc<StreamWaker>) {
        let number = self.0.next_stream.fetch_add(1, Ordering::Relaxed);
        let mut state = self.0.state.lock();
        let waker = StreamWaker::new(RuntimeWakeups::current(&mut state.runtimes));
        state.streams.insert(number, Arc::clone(&waker));
        WatchStats::add(&self.0.stats.streams, 1);
        (number, waker)
    }

    /// Removes a stream, whose watchers have left already.
    pub(super) fn close_stream(&self, number: u64) {
        self.0.state.lock().streams.remove(&number);
        WatchStats::sub(&self.0.stats.streams, 1);
    }

    /// Adds a watcher. From now on its group's buffer gets all matching revisions.
    pub(super) fn join(&self, filter: &WatchFilter) -> Arc<Group> {
        let mut state = self.0.state.lock();
        let (id, new) = state.registry.join(filter);
        if new {
            let group = Arc::new(Group::new(id, filter.clone(), self.published()));
            let index = id.0 as usize;
            if state.groups.len() <= index {
                state.groups.resize(index + 1, None);
            }
            state.groups[index] = Some(group);
        }
        let group = Arc::clone(state.groups[id.0 as usize].as_ref().expect("a group that the registry knows"));
        group.join();
        WatchStats::add(&self.0.stats.watchers, 1);
        group
    }

    /// Removes watchers of one stream from a group.
    pub(super) fn leave(&self, group: &Group, waker: &Arc<StreamWaker>, watchers: usize, gone: impl Fn(u64) -> bool) {
        let mut state = self.0.state.lock();
        group.leave(waker, watchers, gone);
        for _ in 0..watchers {
            if state.registry.leave(group.id) {
                state.groups[group.id.0 as usize] = None;
            }
        }
        WatchStats::sub(&self.0.stats.watchers, watchers as u64);
    }
}

impl HubState {
    fn push(
        &mut self,
        revision: Revision,
        events: &[Event],
        matches: &[Match],
        stats: &Arc<WatchStats>,
        to_wake: &mut SmallVec<[Arc<RuntimeWakeups>; 4]>,
    ) {
        let without_prev = matches.iter().filter(|found| !self.registry.filter(found.group).prev_kv());
        let encoded = EncodedEvents::new(events, without_prev);
        for found in matches {
            let group = self.groups[found.group.0 as usize].as_ref().expect("a group that the registry knows");
            let matched = if group.filter.prev_kv() {
                let events = found.events.iter().map(|index| events[*index as usize].clone()).collect();
                Matched::with_prev(events, stats)
            } else {
                Matched::ready(encoded.of(&found.events), found.events.len(), stats)
            };
            group.push(revision, Arc::new(matched), to_wake);
        }
        self.recent.push_back((revision, matches.iter().map(|found| found.group).collect()));
    }

    fn keep_within(&mut self, bounds: Bounds, stats: &WatchStats) {
        loop {
            let revisions = stats.pending_revisions.load(Ordering::Relaxed);
            if revisions == 0 {
                self.recent.clear();
            }
            let over = revisions > bounds.revisions
                || stats.pending_bytes.load(Ordering::Relaxed) > bounds.bytes
                || self.recent.len() > bounds.revisions;
            if !over {
                return;
            }
            let Some((oldest, groups)) = self.recent.pop_front() else { return };
            for id in groups {
                if let Some(group) = &self.groups[id.0 as usize] {
                    group.forget(oldest);
                }
            }
        }
    }
}

impl Drop for Hub {
    fn drop(&mut self) {
        for runtime in &self.state.get_mut().runtimes {
            runtime.close();
        }
    }
}

/// The encoded events of one revision.
struct EncodedEvents {
    bytes: Bytes,
    /// Start and end of each event; empty for events that no group matches.
    offsets: Vec<(usize, usize)>,
}

impl EncodedEvents {
    fn new<'a>(events: &[Event], matches: impl Iterator<Item = &'a Match>) -> Self {
        let mut wanted = vec![false; events.len()];
        for found in matches {
            for index in &found.events {
                wanted[*index as usize] = true;
            }
        }
        let mut out = Vec::new();
        let mut offsets = Vec::with_capacity(events.len());
        for (event, wanted) in events.iter().zip(wanted) {
            let begin = out.len();
            if wanted {
                put_state_event(&mut out, event, None);
            }
            offsets.push((begin, out.len()));
        }
        Self { bytes: out.into(), offsets }
    }

    /// These events as one buffer; shared if they are adjacent.
    fn of(&self, events: &[u32]) -> Bytes {
        let offset = |event: &u32| self.offsets[*event as usize];
        let first = offset(&events[0]);
        let last = offset(&events[events.len() - 1]);
        let len: usize = events.iter().map(|event| offset(event).1 - offset(event).0).sum();
        if last.1 - first.0 == len {
            return self.bytes.slice(first.0..last.1);
        }
        let mut out = Vec::with_capacity(len);
        for event in events {
            let (begin, end) = offset(event);
            out.extend_from_slice(&self.bytes[begin..end]);
        }
        out.into()
    }
}
