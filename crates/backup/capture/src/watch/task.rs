//! Streams every revision after a known one: complete, once, in order, and across reconnects.
//!
//! ```text
//! is the known revision still readable?  ->  watch from it  ->  does it match?  ->  emit the following revisions
//!            ^                                                                               |
//!            └───────── connection lost, timed out, or served by a member without leader ◀───┘
//!                     busy ─▶ batched reads (`batch_reader`) until idle ─▶ watch again
//! ```
//! The watch starts at the last known revision, not after it, and the first event must be identical to the known one.
//! This detects a store that was restored, replaced or rolled back.
//!
//! Compaction: a store may return a revision that was just compacted without its deletions (etcd before 3.5.16). So
//! historical events are accepted only if the revision before them is still readable *after* they were received.
//!
//! Cost: etcd sends each change separately. Waking up for each one would cost a busy machine as much CPU time as the
//! store needs to send it. So the watch has its own thread, which sleeps briefly while changes arrive quickly; if the
//! store stays busy, its history is read in batches.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use eyrie_api::client::CallError;
use eyrie_api::pb::watch_client::WatchClient;
use eyrie_api::pb::watch_request::RequestUnion;
use eyrie_api::pb::{
    RangeRequest, RangeResponse, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use eyrie_archive::change::RevisionChanges;
use eyrie_archive::limits::MESSAGE_LEN_MAX;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_basics::{Backoff, UnixMillis};
use eyrie_source::etcd::Source;
use eyrie_source::limits::{ASK_LIMIT, RESTORED_REVISION_JUMP};
use eyrie_state::{ClusterId, Revision};
use futures::FutureExt;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::assemble::{Assembler, Missing};
use super::batch_reader::BatchSettings;
use super::change_rate::Traffic;
use super::{ChangeStream, ResumePoint, SourceEvent, digest};
use crate::limits::{
    PROGRESS_EVERY, RECONNECT_PAUSE_FIRST, RECONNECT_PAUSE_MAX, RESPONSES_AT_ONCE, SOURCE_EVENTS_WAITING,
    WATCH_ASKS_WAITING, WATCH_DIAL_LIMIT, WATCH_READ_PAUSE, WATCH_SILENCE_MAX,
};

/// Progress notifications accepted before the known revision is received; old servers may send them before events.
const PROGRESS_BEFORE_ANCHOR_MAX: u32 = 3;

/// Consecutive watches that must lack the known revision before the store counts as restored. A stalled server answers
/// all waiting progress requests before it reads its history.
const WATCHES_WITHOUT_ANCHOR_MAX: u32 = 4;

/// Consecutive "permission denied" errors that lead to a new login. etcd before 3.5.6 returns this error for an auth
/// token that it lost, for example in a restart, and a member that is catching up may not know the new token yet.
const REFUSALS_MAX: u32 = 3;

/// Why a connection or the watch ended.
pub(super) enum End {
    /// Reconnect.
    Lost(CallError),
    /// A permanent error.
    Failed(Error),
    /// The receiver was dropped.
    NoReceiver,
}

impl From<CallError> for End {
    fn from(error: CallError) -> Self {
        End::Lost(error)
    }
}

impl From<Error> for End {
    fn from(error: Error) -> Self {
        End::Failed(error)
    }
}

/// Whether a revision is readable.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Readable {
    Yes {
        /// The store's latest revision.
        store: Revision,
    },
    Compacted,
    Future,
}

pub(super) struct WatchTask {
    source: Source,
    cluster: ClusterId,
    /// The last revision that was emitted.
    pub(super) handed: Revision,
    /// Digest of the last emitted revision, if known.
    digest: Option<[u8; 32]>,
    /// May be ahead of `handed` by revisions that are still being verified.
    assembler: Assembler,
    /// Index of the current endpoint; incremented after each failure.
    turn: usize,
    events: mpsc::Sender<Result<SourceEvent>>,
    pub(super) batching: Option<BatchSettings>,
    pub(super) batch_count: Arc<AtomicU64>,
    pub(super) traffic: Traffic,
    pub(super) no_batches_until: Option<Instant>,
    /// Consecutive "permission denied" errors.
    refused: u32,
    /// Consecutive watches that did not send the known revision, although their member has it.
    watches_without_anchor: u32,
}

/// The stream of the live watch, or the one that all historical watches share.
pub(super) struct Stream {
    pub(super) responses: Streaming<WatchResponse>,
    pub(super) ask: mpsc::Sender<WatchRequest>,
}

/// An open watch.
struct Open {
    stream: Stream,
    /// Whether the known revision was received again and matched.
    anchored: bool,
    progress_before_anchor: u32,
}

/// New revisions that were received together and not emitted yet.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) revisions: Vec<RevisionChanges>,
    /// Whether some of them were read from history.
    pub(super) from_history: bool,
}

impl Open {
    /// All responses received so far, and how the watch ended, if it did.
    fn gather(&mut self, first: Result<Option<WatchResponse>, Status>) -> (Vec<WatchResponse>, Option<End>) {
        let mut responses = Vec::new();
        let mut next = Some(first);
        while let Some(response) = next {
            match response {
                Ok(Some(response)) => responses.push(response),
                Ok(None) => {
                    return (responses, Some(CallError::broken("the server ended the watch").into()));
                }
                Err(status) => return (responses, Some(CallError::from(status).into())),
            }
            let more = responses.len() < RESPONSES_AT_ONCE;
            next = if more { self.stream.responses.message().now_or_never() } else { None };
        }
        (responses, None)
    }
}

/// Request for a watch of all keys from a revision.
pub(super) fn everything_from(start: Revision) -> WatchCreateRequest {
    WatchCreateRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        start_revision: start.0,
        fragment: true,
        ..WatchCreateRequest::default()
    }
}

impl ChangeStream {
    /// Watches the store from `anchor`. Applies backpressure: a slow receiver slows down reading from the server, and
    /// loses nothing that is not compacted. With `batching`, reads a busy store in batches.
    pub fn follow(source: &Source, anchor: ResumePoint, batching: Option<BatchSettings>) -> Self {
        let (sender, events) = mpsc::channel(SOURCE_EVENTS_WAITING);
        let batch_count = Arc::new(AtomicU64::new(0));
        let (alive, gone) = oneshot::channel();
        let task = WatchTask {
            source: source.apart(),
            cluster: anchor.cluster,
            digest: anchor.digest,
            handed: anchor.revision,
            assembler: Assembler::new(anchor.revision),
            turn: 0,
            events: sender,
            batching,
            batch_count: Arc::clone(&batch_count),
            traffic: Traffic::default(),
            no_batches_until: None,
            refused: 0,
            watches_without_anchor: 0,
        };

        // if the thread can't be created, the receiver gets an error
        let _ = std::thread::Builder::new().name("follow".into()).spawn(move || task.work(gone));
        Self { events, batch_count, _alive: alive }
    }
}

impl WatchTask {
    /// The thread's main loop: runs until a permanent error, or until the receiver is dropped.
    fn work(mut self, gone: oneshot::Receiver<()>) {
        let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return };
        runtime.block_on(async {
            let ended = tokio::select! {
                ended = self.run() => ended,
                _ = gone => return,
            };
            if let Err(End::Failed(error)) = ended {
                let _ = self.events.send(Err(error)).await;
            }
        });
    }

    async fn run(&mut self) -> Result<(), End> {
        let mut backoff = Backoff::new(RECONNECT_PAUSE_FIRST, RECONNECT_PAUSE_MAX);
        loop {
            let before = self.handed;
            let error = match self.one_connection().await {
                Err(End::Lost(error)) => error,
                other => return other,
            };
            if self.handed > before {
                backoff.reset();
            }
            let failure = self.source.failed("watch for changes", &error);
            if error.is_old_login() || failure.kind == ErrorKind::SourceDenied && self.refused < REFUSALS_MAX {
                // the token may be lost or expired; a rejected login returns Denied
                self.refused += 1;
                if let Err(error) = self.source.log_in_again().await
                    && error.kind != ErrorKind::SourceUnavailable
                {
                    return Err(error.into());
                }
            } else if matches!(failure.kind, ErrorKind::SourceDenied | ErrorKind::SourceConfig) {
                return Err(failure.into());
            }
            log::debug!("the watch of the source has ended: {}", error.wire_text());
            self.emit(SourceEvent::ConnectionLost(failure)).await?;
            self.source.client().forget().await;
            self.turn += 1;
            tokio::time::sleep(backoff.next_pause()).await;
        }
    }

    /// Watches over one connection until it fails; never returns `Ok`.
    async fn one_connection(&mut self) -> Result<(), End> {
        loop {
            self.listen().await?;
            self.run_batched().await?;
        }
    }

    /// Watches live until batched reads are preferable.
    async fn listen(&mut self) -> Result<(), End> {
        self.check_known().await?;
        self.assembler = Assembler::new(self.handed);
        let mut open = self.open().await?;
        let mut quiet_since = Instant::now();
        let mut rested_at = Instant::now();
        loop {
            let Ok(response) = timeout(PROGRESS_EVERY, open.stream.responses.message()).await else {
                if quiet_since.elapsed() > WATCH_SILENCE_MAX {
                    return Err(CallError::broken("the watch stopped responding").into());
                }
                let progress = RequestUnion::ProgressRequest(WatchProgressRequest {});
                let _ = open.stream.ask.try_send(WatchRequest { request_union: Some(progress) });
                continue;
            };
            let (responses, ended) = open.gather(response);
            let all = responses.len() < RESPONSES_AT_ONCE;
            self.take(&mut open, responses).await?;
            if let Some(end) = ended {
                return Err(end);
            }
            if open.anchored && self.wants_batches().await? {
                return Ok(());
            }
            quiet_since = Instant::now();
            if all && rested_at.elapsed() < WATCH_READ_PAUSE * 2 {
                // blocks the thread deliberately: responses wait in the socket without waking it
                std::thread::sleep(WATCH_READ_PAUSE);
            }
            rested_at = Instant::now();
        }
    }

    /// Verifies a batch of responses and emits it.
    async fn take(&mut self, open: &mut Open, responses: Vec<WatchResponse>) -> Result<(), End> {
        let at = UnixMillis::now();
        let mut batch = Batch::default();
        for response in responses {
            let store = Revision(response.header.as_ref().map_or(0, |header| header.revision));
            if response.canceled {
                self.hand_out(&mut batch).await?;
                return Err(self.cancelled(response));
            }
            if !response.events.is_empty() {
                self.assemble(open, response, store, at, &mut batch).await?;
            } else if !response.created {
                self.hand_out(&mut batch).await?;
                self.progress(open, store, at).await?;
            }
        }
        self.hand_out(&mut batch).await
    }

    fn cancelled(&self, response: WatchResponse) -> End {
        if response.compact_revision > 0 {
            return super::compacted(self.handed).into();
        }
        if response.cancel_reason.contains("permission denied") {
            return CallError::Status(Status::permission_denied(response.cancel_reason)).into();
        }
        CallError::broken(format!("the watch was cancelled: {}", response.cancel_reason)).into()
    }

    async fn assemble(
        &mut self,
        open: &mut Open,
        response: WatchResponse,
        store: Revision,
        at: UnixMillis,
        batch: &mut Batch,
    ) -> Result<(), End> {
        let last = self.assembler.last();
        // a live response has one revision, the store's latest; all others were read from history
        batch.from_history |=
            !open.anchored || response.events.iter().any(|e| e.kv.as_ref().is_some_and(|kv| kv.mod_revision < store.0));
        let completed = match self.assembler.push(response.events, response.fragment, at) {
            Ok(completed) => completed,
            Err(Missing { got, .. }) => {
                self.hand_out(batch).await?;
                return Err(super::skipped(last, got).into());
            }
        };
        if !open.anchored && (completed.again.is_some() || !completed.revisions.is_empty()) {
            self.check_anchor(last, completed.again.as_ref()).await?;
            open.anchored = true;
            self.watches_without_anchor = 0;
        }
        batch.revisions.extend(completed.revisions);
        Ok(())
    }

    /// Emits revisions and makes them the known state. Until then, a reconnect reads them again.
    pub(super) async fn hand_out(&mut self, batch: &mut Batch) -> Result<(), End> {
        let Batch { revisions, from_history } = std::mem::take(batch);
        let Some(newest) = revisions.last() else { return Ok(()) };
        let last = self.handed;
        if from_history && self.readable(last).await? == Readable::Compacted {
            return Err(super::compacted(last).into());
        }
        (self.handed, self.digest, self.refused) = (newest.revision, Some(digest(newest)), 0);
        if let Some(batching) = &self.batching {
            let weight = revisions.iter().map(|revised| revised.weight() as u64).sum();
            self.traffic.count(revisions.len() as u64, weight, self.handed, batching.busy_rate, Instant::now());
        }
        self.emit(SourceEvent::Revisions(revisions)).await
    }

    /// Handles a progress notification. It does not prove that all events up to it were received: before etcd 3.5.8 it
    /// may arrive before them.
    async fn progress(&mut self, open: &mut Open, store: Revision, at: UnixMillis) -> Result<(), End> {
        let last = self.handed;
        if !open.anchored {
            open.progress_before_anchor += 1;
            if open.progress_before_anchor >= PROGRESS_BEFORE_ANCHOR_MAX {
                return Err(self.end_watch_without_anchor(store).await);
            }
        }
        self.refused = 0;
        if open.anchored && store == last {
            self.emit(SourceEvent::UpToDate { revision: last, at }).await?;
        }
        Ok(())
    }

    /// Ends a watch whose member, at revision `store`, has not sent the known revision. That alone shows no other history.
    async fn end_watch_without_anchor(&mut self, store: Revision) -> End {
        let last = self.handed;
        if store >= last {
            self.watches_without_anchor += 1;
        }
        // a compaction explains it at once
        let is_compacted = matches!(self.readable(Revision(last.0 - 1)).await, Ok(Readable::Compacted));
        if (is_compacted && store >= last || self.watches_without_anchor >= WATCHES_WITHOUT_ANCHOR_MAX)
            && let Err(end) = self.check_anchor(last, None).await
        {
            return end;
        }
        CallError::broken(format!("the member has not sent revision {last} in time")).into()
    }

    /// Verifies before a watch is created that the cluster is the same and has the last revision.
    async fn check_known(&self) -> Result<(), End> {
        let last = self.handed;
        match self.readable(last).await? {
            Readable::Yes { .. } => Ok(()),
            Readable::Compacted => {
                self.check_cluster().await?;
                Err(super::compacted(last).into())
            }
            Readable::Future => Err(super::went_back(last).into()),
        }
    }

    /// Verifies that the known revision matches the archived one.
    async fn check_anchor(&self, last: Revision, again: Option<&RevisionChanges>) -> Result<(), End> {
        let Some(known) = self.digest else { return Ok(()) };
        if again.is_some_and(|again| digest(again) == known) {
            return Ok(());
        }
        // compacted up to exactly this revision: it may only lack its deletions, or belong to another history
        if self.readable(Revision(last.0 - 1)).await? == Readable::Compacted {
            return Err(super::incomparable(last).into());
        }
        Err(super::diverged(last).into())
    }

    /// Checks with a linearizable read whether a revision is readable.
    pub(super) async fn readable(&self, revision: Revision) -> Result<Readable, End> {
        match self.ask(revision.0.max(1)).await {
            Ok(response) => {
                self.is_ours(&response)?;
                Ok(Readable::Yes { store: Revision(response.header.map_or(0, |header| header.revision)) })
            }
            Err(error) if error.message().contains("revision has been compacted") => Ok(Readable::Compacted),
            Err(error) if error.message().contains("is a future revision") => Ok(Readable::Future),
            Err(error) => Err(error.into()),
        }
    }

    /// Verifies the cluster id after an error, which does not contain it. A restored store also reports its past as
    /// compacted; with the same id, only its raised revision shows that.
    async fn check_cluster(&self) -> Result<(), End> {
        let response = self.ask(0).await?;
        self.is_ours(&response)?;

        let revision = Revision(response.header.map_or(0, |header| header.revision));
        if revision.0.saturating_sub(self.handed.0) >= RESTORED_REVISION_JUMP {
            return Err(super::jumped(self.handed, revision).into());
        }
        Ok(())
    }

    /// The cheapest read request: a single key that is unlikely to exist.
    async fn ask(&self, revision: i64) -> Result<RangeResponse, CallError> {
        let request = RangeRequest { key: vec![0].into(), revision, ..RangeRequest::default() };
        self.source.read(request).await
    }

    fn is_ours(&self, response: &RangeResponse) -> Result<(), End> {
        let now = response.header.as_ref().map_or(0, |header| header.cluster_id);
        if now == self.cluster.0 { Ok(()) } else { Err(super::other_cluster(self.cluster.0, now).into()) }
    }

    async fn open(&self) -> Result<Open, End> {
        let create = WatchCreateRequest { progress_notify: true, ..everything_from(self.handed) };
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let stream = self.open_watches(vec![create]).await?;
        Ok(Open { stream, anchored: self.digest.is_none(), progress_before_anchor: 0 })
    }

    /// Opens a watch stream to the current endpoint with these initial requests: a server sends nothing before the
    /// first one.
    pub(super) async fn open_watches(&self, requests: Vec<WatchRequest>) -> Result<Stream, End> {
        let endpoints = self.source.client().endpoints();
        let client = self.source.client().to_endpoint(endpoints[self.turn % endpoints.len()].clone());
        let channel = client.channel(Some(Instant::now() + WATCH_DIAL_LIMIT)).await?;
        let (ask, asked) = mpsc::channel(WATCH_ASKS_WAITING);
        for request in requests {
            ask.try_send(request).expect("the queue has room for the first requests");
        }
        let mut watch = WatchClient::new(channel).max_decoding_message_size(MESSAGE_LEN_MAX);
        let opening = watch.watch(client.request_with_leader(ReceiverStream::new(asked)));
        let opened = timeout(ASK_LIMIT, opening).await.map_err(|_| CallError::Deadline(None))?;
        Ok(Stream { responses: opened.map_err(CallError::from)?.into_inner(), ask })
    }

    async fn emit(&self, event: SourceEvent) -> Result<(), End> {
        self.events.send(Ok(event)).await.map_err(|_| End::NoReceiver)
    }
}
