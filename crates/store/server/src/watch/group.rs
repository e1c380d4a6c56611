//! A group: all watchers with the same filter, their event buffer, and which of them are idle.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use eyrie_state::watch::{EventBuffer, Fetch, GroupId, Unsent, WatchFilter};
use eyrie_state::{Event, Revision, TableFault};
use parking_lot::Mutex;
use smallvec::SmallVec;

use crate::watch::encode::put_state_event;
use crate::watch::limits::{JOINED_PER_GROUP_MAX, RESPONSE_BYTES_MAX, RESPONSE_REVISIONS_MAX};
use crate::watch::source::Source;
use crate::watch::stats::WatchStats;
use crate::watch::wake::{IdleWatcher, RuntimeWakeups, SleepToken, StreamWaker};

/// See the module.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) id: GroupId,
    pub(super) filter: WatchFilter,
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    buffer: EventBuffer<Arc<Matched>>,
    /// Watchers that have received everything in the buffer, by runtime.
    idle: SmallVec<[(Arc<RuntimeWakeups>, Vec<IdleWatcher>); 1]>,
    idle_count: usize,
    members: usize,
    joined: Vec<Joined>,
}

/// The events of one revision that match the filter.
#[derive(Debug)]
pub(super) struct Matched {
    /// Set at once, or, if previous pairs are requested, by the first watcher that needs it: the publisher must not
    /// read the store.
    bytes: OnceLock<Bytes>,
    with_prev: Vec<Event>,
    sizes: CountedSizes,
}

/// Several revisions in one buffer, shared by watchers with the same position.
#[derive(Debug, Clone)]
struct Joined {
    first: Revision,
    last: Revision,
    bytes: Bytes,
    events: usize,
    _sizes: Arc<CountedSizes>,
}

/// Adds its sizes to the statistics until it is dropped.
#[derive(Debug)]
pub(super) struct CountedSizes {
    bytes: usize,
    events: usize,
    revisions: usize,
    stats: Arc<WatchStats>,
}

impl CountedSizes {
    fn new(stats: &Arc<WatchStats>, bytes: usize, events: usize, revisions: usize) -> Self {
        stats.pending_bytes.fetch_add(bytes, Ordering::Relaxed);
        stats.pending_events.fetch_add(events, Ordering::Relaxed);
        stats.pending_revisions.fetch_add(revisions, Ordering::Relaxed);
        Self { bytes, events, revisions, stats: Arc::clone(stats) }
    }
}

impl Drop for CountedSizes {
    fn drop(&mut self) {
        self.stats.pending_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.stats.pending_events.fetch_sub(self.events, Ordering::Relaxed);
        self.stats.pending_revisions.fetch_sub(self.revisions, Ordering::Relaxed);
    }
}

impl Matched {
    pub(super) fn ready(bytes: Bytes, events: usize, stats: &Arc<WatchStats>) -> Self {
        let sizes = CountedSizes::new(stats, bytes.len(), events, 1);
        Self { bytes: OnceLock::from(bytes), with_prev: Vec::new(), sizes }
    }

    pub(super) fn with_prev(events: Vec<Event>, stats: &Arc<WatchStats>) -> Self {
        let size = |event: &Event| size_of::<Event>() + event.kv.key.len() + 2 * event.kv.value.len();
        let sizes = CountedSizes::new(stats, events.iter().map(size).sum(), events.len(), 1);
        Self { bytes: OnceLock::new(), with_prev: events, sizes }
    }

    fn bytes<S: Source>(&self, source: &S) -> Result<Bytes, TableFault> {
        if let Some(bytes) = self.bytes.get() {
            return Ok(bytes.clone());
        }
        let wanted: Vec<_> = self
            .with_prev
            .iter()
            .filter(|event| event.prev.is_some())
            .map(|event| (event.kv.key.clone(), Revision(event.kv.mod_revision)))
            .collect();
        let mut before = source.before(&wanted)?.into_iter();
        let mut out = Vec::new();
        for event in &self.with_prev {
            let prev = if event.prev.is_some() { before.next().flatten() } else { None };
            put_state_event(&mut out, event, prev.as_ref());
        }
        Ok(self.bytes.get_or_init(|| out.into()).clone())
    }
}

/// The result of [`Group::pull`].
#[derive(Debug)]
pub(super) enum FetchedEvents {
    /// The watcher's position is older than the buffer.
    Unsynced,
    /// There are no new events; the watcher is idle now.
    Nothing,
    /// All new events are after the barrier.
    Held,
    /// New events.
    Some(Batch),
}

/// Complete revisions, in order.
#[derive(Debug)]
pub(super) struct Batch {
    first: Revision,
    pub(super) last: Revision,
    /// The watcher has received everything, and is idle now.
    pub(super) idle: bool,
    content: Content,
}

#[derive(Debug)]
enum Content {
    Single(Arc<Matched>),
    Several(Vec<Arc<Matched>>),
    Joined(Joined),
}

impl Batch {
    /// The number of previous pairs that encoding it may read from the store.
    pub(super) fn lookups(&self) -> usize {
        let lookups = |matched: &Arc<Matched>| if matched.bytes.get().is_some() { 0 } else { matched.with_prev.len() };
        match &self.content {
            Content::Single(matched) => lookups(matched),
            Content::Several(several) => several.iter().map(lookups).sum(),
            Content::Joined(_) => 0,
        }
    }
}

impl Group {
    pub(super) fn new(id: GroupId, filter: WatchFilter, published: Revision) -> Self {
        let inner = Inner {
            buffer: EventBuffer::new(published),
            idle: SmallVec::new(),
            idle_count: 0,
            members: 0,
            joined: Vec::new(),
        };
        Self { id, filter, inner: Mutex::new(inner) }
    }

    pub(super) fn join(&self) {
        self.inner.lock().members += 1;
    }

    /// Removes watchers of one stream, idle or not.
    pub(super) fn leave(&self, stream: &Arc<StreamWaker>, watchers: usize, gone: impl Fn(u64) -> bool) {
        let mut inner = self.inner.lock();
        let inner = &mut *inner;
        inner.members -= watchers;
        for (runtime, idle) in &mut inner.idle {
            if !Arc::ptr_eq(runtime, &stream.runtime) {
                continue;
            }
            let before = idle.len();
            idle.retain(|watcher| !(Arc::ptr_eq(&watcher.stream, stream) && gone(watcher.token.watcher)));
            inner.idle_count -= before - idle.len();
        }
        inner.clear_if_all_idle();
    }

    /// Adds a revision and wakes all idle watchers; `to_wake` collects the runtimes that must be notified.
    pub(super) fn push(
        &self,
        revision: Revision,
        matched: Arc<Matched>,
        to_wake: &mut SmallVec<[Arc<RuntimeWakeups>; 4]>,
    ) {
        let mut inner = self.inner.lock();
        inner.buffer.push(revision, matched);
        inner.idle_count = 0;
        for (runtime, idle) in &mut inner.idle {
            if !idle.is_empty() && runtime.add(revision, std::mem::take(idle)) {
                to_wake.push(Arc::clone(runtime));
            }
        }
    }

    /// Revisions up to `through` are not published here: clears the buffer and wakes all idle watchers. These have
    /// missed nothing before `silent_until`.
    pub(super) fn skip(
        &self,
        silent_until: Revision,
        through: Revision,
        to_wake: &mut SmallVec<[Arc<RuntimeWakeups>; 4]>,
    ) {
        let mut inner = self.inner.lock();
        inner.buffer.forget(through);
        inner.joined.clear();
        inner.idle_count = 0;
        for (runtime, idle) in &mut inner.idle {
            if !idle.is_empty() && runtime.add(silent_until, std::mem::take(idle)) {
                to_wake.push(Arc::clone(runtime));
            }
        }
    }

    /// Drops revisions up to and including this one.
    pub(super) fn forget(&self, through: Revision) {
        let mut inner = self.inner.lock();
        inner.buffer.forget(through);
        inner.joined.retain(|joined| joined.first > through);
    }

    /// The oldest revision from which the buffer is complete.
    pub(super) fn complete_from(&self) -> Revision {
        self.inner.lock().buffer.complete_from()
    }

    /// The events of a watcher from `next` on.
    pub(super) fn unsent(&self, next: Revision) -> Unsent {
        match self.inner.lock().buffer.pull(next) {
            Fetch::Unsynced(_) => Unsent::Unknown,
            Fetch::Synced(mut news) => news.next().map_or(Unsent::Nothing, |(revision, _)| Unsent::From(*revision)),
        }
    }

    /// The next events for a watcher, up to the size of one response and to the revision `barrier`. If nothing remains after
    /// that, the watcher becomes idle.
    pub(super) fn pull(
        &self,
        next: Revision,
        barrier: Revision,
        stream: &Arc<StreamWaker>,
        token: SleepToken,
    ) -> FetchedEvents {
        let mut inner = self.inner.lock();
        let inner = &mut *inner;
        let Fetch::Synced(news) = inner.buffer.pull(next) else { return FetchedEvents::Unsynced };
        if news.clone().next().is_some_and(|(first, _)| *first > barrier) {
            return FetchedEvents::Held;
        }

        let (batch, rest) = take(news, barrier, &inner.joined);
        if rest == 0 {
            inner.set_idle(stream, token);
        }
        match batch {
            None => FetchedEvents::Nothing,
            Some((first, last, content)) => FetchedEvents::Some(Batch { first, last, idle: rest == 0, content }),
        }
    }

    /// The encoded events of a batch, and their number. Joined revisions are kept for the next watcher.
    pub(super) fn bytes<S: Source>(&self, batch: Batch, source: &S) -> Result<(Bytes, usize), TableFault> {
        match batch.content {
            Content::Single(matched) => Ok((matched.bytes(source)?, matched.sizes.events)),
            Content::Joined(joined) => Ok((joined.bytes, joined.events)),
            Content::Several(several) => {
                let parts: Vec<_> = several.iter().map(|matched| matched.bytes(source)).collect::<Result<_, _>>()?;
                let bytes = Bytes::from(parts.concat());
                let events = several.iter().map(|matched| matched.sizes.events).sum();
                let mut inner = self.inner.lock();
                if inner.members > 1 && inner.buffer.complete_from() <= batch.first {
                    if inner.joined.len() == JOINED_PER_GROUP_MAX {
                        inner.joined.remove(0);
                    }
                    // Their events and revisions are already counted.
                    let sizes = Arc::new(CountedSizes::new(&several[0].sizes.stats, bytes.len(), 0, 0));
                    let first = batch.first;
                    let last = batch.last;
                    inner.joined.push(Joined { first, last, bytes: bytes.clone(), events, _sizes: sizes });
                }
                Ok((bytes, events))
            }
        }
    }
}

/// The next batch, and the number of revisions that remain after it.
fn take(
    mut news: std::collections::vec_deque::Iter<'_, (Revision, Arc<Matched>)>,
    barrier: Revision,
    joined: &[Joined],
) -> (Option<(Revision, Revision, Content)>, usize) {
    let total = news.len();
    let Some((first, matched)) = news.next() else { return (None, 0) };
    if total == 1 {
        return (Some((*first, *first, Content::Single(Arc::clone(matched)))), 0);
    }
    if let Some(joined) = joined.iter().rev().find(|joined| joined.first == *first && joined.last <= barrier) {
        let rest = news.skip_while(|(revision, _)| *revision <= joined.last).count();
        return (Some((*first, joined.last, Content::Joined(joined.clone()))), rest);
    }
    let mut last = *first;
    let mut bytes = matched.sizes.bytes;
    let mut several = vec![Arc::clone(matched)];
    for (revision, matched) in news {
        bytes += matched.sizes.bytes;
        if several.len() == RESPONSE_REVISIONS_MAX || bytes > RESPONSE_BYTES_MAX || *revision > barrier {
            break;
        }
        last = *revision;
        several.push(Arc::clone(matched));
    }
    let rest = total - several.len();
    let content = if several.len() == 1 { Content::Single(several.remove(0)) } else { Content::Several(several) };
    (Some((*first, last, content)), rest)
}

impl Inner {
    fn set_idle(&mut self, stream: &Arc<StreamWaker>, token: SleepToken) {
        let watcher = IdleWatcher { stream: Arc::clone(stream), token };
        match self.idle.iter_mut().find(|(runtime, _)| Arc::ptr_eq(runtime, &stream.runtime)) {
            Some((_, idle)) => idle.push(watcher),
            None => self.idle.push((Arc::clone(&stream.runtime), vec![watcher])),
        }
        self.idle_count += 1;
        self.clear_if_all_idle();
    }

    fn clear_if_all_idle(&mut self) {
        if self.idle_count == self.members {
            self.buffer.clear();
            self.joined.clear();
        }
    }
}
