//! Reads the history of a busy store in batches, a few times a second, instead of watching each change live.
//!
//! ```text
//! store's revision ─▶ historical watches of new revisions ─▶ all full ─▶ is the revision before readable? ─▶ emit
//!       ▲                                                                                                      │
//!       └───────────────────────────────────────── pause ◀─────────────────────────────────────────────────────┘
//! ```
//! A live watch halves the throughput of a busy etcd, since it sends one response per change. With batched reads,
//! writes notify no watcher, and a response has up to a thousand revisions. In return, the archive lags some tenths of
//! a second more, and the history must still exist when it is read: only stores that retain enough of it qualify
//! (`may_batch`). Unexpected responses end the batched reads; only the live watch decides whether the history can be
//! continued.

use std::sync::atomic::Ordering;
use std::time::Duration;

use eyrie_api::client::CallError;
use eyrie_api::pb::watch_request::RequestUnion;
use eyrie_api::pb::{WatchCancelRequest, WatchCreateRequest, WatchRequest};
use eyrie_basics::UnixMillis;
use eyrie_source::limits::ASK_LIMIT;
use eyrie_state::Revision;
use tokio::time::{Instant, timeout};

use super::historical_watches::{HistoricalWatches, Taken};
use super::task::{Batch, End, Readable, Stream, WatchTask, everything_from};
use crate::limits::{
    BATCHED_READ_BUSY_RATE, BATCHED_READ_BUSY_WINDOWS, BATCHED_READ_EMPTY_MAX, BATCHED_READ_EVERY, BATCHED_READ_LEN,
    BATCHED_READ_LEN_MAX, BATCHED_READ_REST, HISTORICAL_WATCHES_MAX, REVISIONS_PER_WATCH,
};

/// Settings of batched history reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchSettings {
    /// Changes per second from which they are used.
    pub busy_rate: u64,
    /// Consecutive windows of half a second that must be busy.
    pub busy_windows: u32,
    /// Interval between two batches.
    pub every: Duration,
    /// Revisions per historical watch.
    pub revisions_per_watch: i64,
    /// How long a live watch is used after batched reads were not possible.
    pub rest: Duration,
}

impl Default for BatchSettings {
    fn default() -> Self {
        Self {
            busy_rate: BATCHED_READ_BUSY_RATE,
            busy_windows: BATCHED_READ_BUSY_WINDOWS,
            every: BATCHED_READ_EVERY,
            revisions_per_watch: REVISIONS_PER_WATCH,
            rest: BATCHED_READ_REST,
        }
    }
}

/// Why batched reads ended.
enum BatchEnd {
    /// The store is idle, or its values are too large for batches to be efficient.
    Idle,
    /// An unexpected response.
    Unexpected,
}

impl WatchTask {
    /// Whether to start batched reads now.
    pub(super) async fn wants_batches(&mut self) -> Result<bool, End> {
        let now = Instant::now();
        let Some(batching) = &self.batching else { return Ok(false) };
        if !self.traffic.is_busy(batching.busy_windows) || self.no_batches_until.is_some_and(|until| now < until) {
            return Ok(false);
        }
        let rest = batching.rest;
        if self.watches_max() > 0 && self.may_batch(now).await? {
            return Ok(true);
        }
        self.no_batches_until = Some(now + rest);
        Ok(false)
    }

    /// Only if the store never compacted, or is known to retain more than one compaction cycle: otherwise it may
    /// compact revisions that a live watch would have received.
    async fn may_batch(&self, now: Instant) -> Result<bool, End> {
        if matches!(self.readable(Revision(1)).await?, Readable::Yes { .. }) {
            return Ok(true);
        }
        let Some(proof) = self.traffic.long_past(self.handed, now) else { return Ok(false) };
        Ok(matches!(self.readable(proof).await?, Readable::Yes { .. }))
    }

    /// Reads in batches until the store is idle or responds unexpectedly.
    pub(super) async fn run_batched(&mut self) -> Result<(), End> {
        let left = self.read_batches().await;
        self.traffic.forget();
        if let (false, Some(batching)) = (matches!(left, Ok(BatchEnd::Idle)), &self.batching) {
            self.no_batches_until = Some(Instant::now() + batching.rest);
        }
        left.map(|_| ())
    }

    async fn read_batches(&mut self) -> Result<BatchEnd, End> {
        let Some(BatchSettings { every, revisions_per_watch, .. }) = self.batching.clone() else {
            return Ok(BatchEnd::Idle);
        };
        let mut stream = None;
        let mut next_id = 1;
        let mut empty = 0;
        loop {
            let began = Instant::now();
            let Readable::Yes { store } = self.readable(self.handed).await? else { return Ok(BatchEnd::Unexpected) };
            let watches_max = self.watches_max();
            let Some(history_watches) =
                HistoricalWatches::plan(self.handed, store, revisions_per_watch, watches_max, next_id)
            else {
                empty += 1;
                if empty > BATCHED_READ_EMPTY_MAX || watches_max == 0 {
                    return Ok(BatchEnd::Idle);
                }
                tokio::time::sleep(every).await;
                continue;
            };
            empty = 0;
            next_id = history_watches.next_id();
            let is_all = history_watches.watches().count() < usize::try_from(watches_max).unwrap_or(usize::MAX);
            if !self.one_batch(history_watches, &mut stream).await? {
                return Ok(BatchEnd::Unexpected);
            }
            self.batch_count.fetch_add(1, Ordering::Relaxed);
            if is_all {
                tokio::time::sleep_until(began + every).await;
            }
        }
    }

    /// Fills the historical watches and emits their revisions; returns `false` if that was not possible.
    async fn one_batch(
        &mut self,
        mut history_watches: HistoricalWatches,
        stream: &mut Option<Stream>,
    ) -> Result<bool, End> {
        let creates = history_watches.watches().map(|(id, start)| create(id, start)).collect();
        let stream = match stream {
            Some(open) => {
                if !open.send(creates) {
                    return Ok(false);
                }
                open
            }
            none => none.insert(self.open_watches(creates).await?),
        };
        while !history_watches.are_full() {
            let response = timeout(ASK_LIMIT, stream.responses.message()).await;
            let response = response.map_err(|_| CallError::broken("the server did not send its history in time"))?;
            let Some(response) = response.map_err(CallError::from)? else {
                return Err(CallError::broken("the server ended the watch").into());
            };
            let id = response.watch_id;
            // a watch that the server cancelled, or failed to create
            if response.canceled && (history_watches.is_open(id) || response.created) {
                return Ok(false);
            }
            match history_watches.take(id, response.events, response.fragment, UnixMillis::now()) {
                Ok(Taken::Full) if !stream.send(vec![cancel(id)]) => return Ok(false),
                Ok(_) if history_watches.weight() <= BATCHED_READ_LEN_MAX => {}
                Ok(_) | Err(_) => return Ok(false),
            }
        }
        let mut batch = Batch { revisions: history_watches.join(), from_history: true };
        self.hand_out(&mut batch).await.map(|()| true)
    }

    /// Number of parallel watches for a batch of about [`BATCHED_READ_LEN`] bytes.
    fn watches_max(&self) -> i64 {
        let per_watch = self.batching.as_ref().map_or(REVISIONS_PER_WATCH, |batching| batching.revisions_per_watch);
        let per_watch = self.traffic.weight_mean().max(1).saturating_mul(per_watch.unsigned_abs().max(1));
        i64::try_from(BATCHED_READ_LEN / per_watch).unwrap_or(HISTORICAL_WATCHES_MAX).min(HISTORICAL_WATCHES_MAX)
    }
}

impl Stream {
    /// Sends requests; returns whether all were queued.
    fn send(&self, requests: Vec<WatchRequest>) -> bool {
        requests.into_iter().all(|request| self.ask.try_send(request).is_ok())
    }
}

fn create(watch_id: i64, start: Revision) -> WatchRequest {
    let create = WatchCreateRequest { watch_id, ..everything_from(start) };
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

fn cancel(watch_id: i64) -> WatchRequest {
    WatchRequest { request_union: Some(RequestUnion::CancelRequest(WatchCancelRequest { watch_id })) }
}
