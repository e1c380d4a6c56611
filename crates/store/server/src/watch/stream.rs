//! One watch stream: reads requests and sends responses, at the pace of its client.
//!
//! The connection polls it only when it can send. Each watcher is in one of three states: *idle* (has received
//! everything; its group wakes it), *live* (pulls events from its group's buffer) or *behind* (reads history until it
//! reaches the buffer).

mod catch_up;
mod job;
mod progress;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use eyrie_api::pb;
use eyrie_state::watch::StreamProgress;
use eyrie_state::{Revision, TableFault};
use tokio::time::{Interval, Sleep};
use tokio_stream::Stream;
use tonic::{Code, Status};

use self::job::{Job, Prepared};
use crate::config::Config;
use crate::errors::ServeError;
use crate::limits::GRPC_OVERHEAD_BYTES;
use crate::watch::frame::Frame;
use crate::watch::group::{FetchedEvents, Group};
use crate::watch::hub::WatchHub;
use crate::watch::limits::{LOOKUPS_INLINE_MAX, PROGRESS_INTERVAL_MIN, REQUESTS_PER_TURN_MAX, RESPONSES_WAITING_MAX};
use crate::watch::requests::{self, Create};
use crate::watch::source::Source;
use crate::watch::stats::WatchStats;
use crate::watch::wake::{SleepToken, StreamWaker, Wakeup};

/// The watch id in responses that concern no watcher, or all of them.
const NO_WATCHER: i64 = -1;
/// Pulls between two checks for requests and timers, while there are always events.
const PULLS_PER_CHECK: u32 = 16;

/// Settings of watch streams.
#[derive(Debug, Clone, Copy)]
pub struct WatchSettings {
    /// Interval of progress notifications for idle watchers that requested them.
    pub progress_interval: Duration,
    /// Maximum size of a response in bytes for watchers that enabled fragments.
    pub fragment_bytes: usize,
}

impl From<&Config> for WatchSettings {
    fn from(config: &Config) -> Self {
        Self {
            progress_interval: config.watch_progress_notify_interval.max(PROGRESS_INTERVAL_MIN),
            fragment_bytes: config.max_request_bytes + GRPC_OVERHEAD_BYTES,
        }
    }
}

/// A response stream for a request stream. It continues after the last request.
#[derive(Debug)]
pub struct WatchStream<S: Source, R> {
    hub: WatchHub,
    source: S,
    settings: WatchSettings,
    number: u64,
    waker: Arc<StreamWaker>,
    requests: Option<R>,
    watchers: HashMap<u64, Watcher>,
    next_watcher: u64,
    by_id: HashMap<i64, u64>,
    next_id: i64,
    /// Encoded responses, in order.
    out: VecDeque<Frame>,
    live: VecDeque<u64>,
    behind: BTreeSet<(Revision, u64)>,
    /// Alternates between history and live events, so that neither is starved.
    history_next: bool,
    pulls: u32,
    wakeups: Vec<Wakeup>,
    /// Responses that another thread prepares. The stream does nothing else meanwhile.
    job: Option<Job>,
    progress: StreamProgress,
    /// Live watchers whose events wait behind the barrier of `progress`.
    held: Vec<u64>,
    ticker: Option<Pin<Box<Interval>>>,
    publish_wait: Option<Pin<Box<Sleep>>>,
    ended: bool,
}

#[derive(Debug)]
struct Watcher {
    id: i64,
    group: Arc<Group>,
    /// Everything before this revision is sent.
    next: Revision,
    /// The requested start revision; 0 for "now".
    start: Revision,
    state: WatcherState,
    idle_periods: u32,
    fragment: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WatcherState {
    Idle,
    Live,
    Behind,
}

impl<S, R> WatchStream<S, R>
where
    S: Source,
    R: Stream<Item = Result<pb::WatchRequest, Status>> + Unpin,
{
    /// Creates a stream for `requests`. Must be called on the runtime that polls it.
    pub fn new(hub: WatchHub, source: S, settings: WatchSettings, requests: Option<R>) -> Self {
        let (number, waker) = hub.open_stream();
        Self {
            hub,
            source,
            settings,
            number,
            waker,
            requests,
            watchers: HashMap::new(),
            next_watcher: 0,
            by_id: HashMap::new(),
            next_id: 0,
            out: VecDeque::new(),
            live: VecDeque::new(),
            behind: BTreeSet::new(),
            history_next: false,
            pulls: 0,
            wakeups: Vec::new(),
            job: None,
            progress: StreamProgress::default(),
            held: Vec::new(),
            ticker: None,
            publish_wait: None,
            ended: false,
        }
    }

    /// Creates a watcher, like a request on the stream.
    pub fn create(&mut self, request: pb::WatchCreateRequest) {
        let permitted = self.source.permit(&requests::keys(&request)).map_err(|status| go_text(&status));
        let created = permitted.and_then(|()| {
            let create = requests::create(request).map_err(|error| error.to_string())?;
            let id = self.choose_id(&create).map_err(|error| error.to_string())?;
            Ok((create, id))
        });
        match created {
            Ok((create, id)) => self.add(create, id),
            Err(reason) => {
                let response = pb::WatchResponse {
                    header: Some(self.header_now()),
                    watch_id: NO_WATCHER,
                    created: true,
                    canceled: true,
                    cancel_reason: reason,
                    ..Default::default()
                };
                self.out.push_back(Frame::control(&response));
            }
        }
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame, Status>>> {
        loop {
            if self.ended {
                return Poll::Ready(None);
            }
            if let Some(frame) = self.out.pop_front() {
                return Poll::Ready(Some(Ok(frame)));
            }
            if let Err(status) = ready!(self.advance(cx)) {
                self.ended = true;
                return Poll::Ready(Some(Err(status)));
            }
        }
    }

    /// Takes one step. Returns `Pending` when there is nothing to do.
    fn advance(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        self.process_wakeups(cx);
        if self.hub.is_stopped() {
            // Go's client resumes after this code, but gives up the watch after `Canceled`.
            return Poll::Ready(Err(ServeError::Stopped.into()));
        }
        if self.job.is_some() {
            return self.poll_job(cx);
        }

        self.pulls = self.pulls.wrapping_add(1);
        if self.progress.barrier().is_some() {
            // Requests wait, since a new watcher would move the barrier.
            if self.live.is_empty() {
                self.send_due_progress(cx);
            }
        } else if self.is_idle() || self.pulls % PULLS_PER_CHECK == 1 {
            self.read_requests(cx)?;
            self.send_due_progress(cx);
        }
        if !self.out.is_empty() {
            return Poll::Ready(Ok(()));
        }
        if self.is_idle() {
            return Poll::Pending;
        }

        let history = !self.behind.is_empty() && (self.history_next || self.live.is_empty());
        self.history_next = !history;
        if history {
            self.read_history();
        } else if let Some(watcher) = self.live.pop_front() {
            self.pull(watcher)?;
        }
        Poll::Ready(Ok(()))
    }

    fn is_idle(&self) -> bool {
        self.live.is_empty() && self.behind.is_empty()
    }

    fn read_requests(&mut self, cx: &mut Context<'_>) -> Result<(), Status> {
        use pb::watch_request::RequestUnion;
        for _ in 0..REQUESTS_PER_TURN_MAX {
            let Some(requests) = &mut self.requests else { return Ok(()) };
            let Poll::Ready(request) = Pin::new(requests).poll_next(cx) else { return Ok(()) };
            let Some(request) = request.transpose()? else {
                // The client has ended its requests, but still reads responses.
                self.requests = None;
                return Ok(());
            };

            let begun = Instant::now();
            let is_progress = matches!(request.request_union, Some(RequestUnion::ProgressRequest(_)));
            match request.request_union {
                Some(RequestUnion::CreateRequest(request)) => self.create(request),
                Some(RequestUnion::CancelRequest(request)) => self.cancel(request.watch_id),
                Some(RequestUnion::ProgressRequest(_)) => self.progress.request(),
                None => {}
            }
            self.hub.times().request_answered(begun.elapsed());

            // A progress request concerns the watchers that exist now.
            if is_progress || self.out.len() >= RESPONSES_WAITING_MAX {
                break;
            }
        }
        // More requests may be waiting.
        cx.waker().wake_by_ref();
        Ok(())
    }
}

impl<S: Source, R> WatchStream<S, R> {
    fn header_now(&self) -> pb::ResponseHeader {
        self.source.header(self.source.revision())
    }

    fn choose_id(&mut self, create: &Create) -> Result<i64, requests::CreateError> {
        match create.watch_id {
            Some(id) if self.by_id.contains_key(&id) => Err(requests::CreateError::DuplicateId),
            Some(id) => Ok(id),
            None => {
                while self.by_id.contains_key(&self.next_id) {
                    self.next_id += 1;
                }
                self.next_id += 1;
                Ok(self.next_id - 1)
            }
        }
    }

    fn add(&mut self, create: Create, id: i64) {
        // Join first, then read the revision: everything published later is in the group's buffer.
        let group = self.hub.join(&create.filter);
        let now = self.source.revision().max(self.hub.published());
        let response = pb::WatchResponse {
            header: Some(self.source.header(now)),
            watch_id: id,
            created: true,
            ..Default::default()
        };
        self.out.push_back(Frame::control(&response));
        let next = create.start.unwrap_or(Revision(now.0 + 1));
        let number = self.next_watcher;
        self.next_watcher += 1;
        self.by_id.insert(id, number);
        let state = if next < group.complete_from() { WatcherState::Behind } else { WatcherState::Live };
        match state {
            WatcherState::Behind => {
                self.behind.insert((next, number));
                WatchStats::add(&self.hub.stats().slow_watchers, 1);
            }
            _ => self.live.push_back(number),
        }
        self.progress.add(number, now, create.progress_notify);
        if create.progress_notify && self.ticker.is_none() {
            self.ticker = Some(Box::pin(progress::ticker(self.settings.progress_interval)));
        }
        let start = create.start.unwrap_or_default();
        let watcher = Watcher { id, group, next, start, state, idle_periods: 0, fragment: create.fragment };
        self.watchers.insert(number, watcher);
    }

    fn cancel(&mut self, id: i64) {
        if self.remove(id).is_some() {
            let response = pb::WatchResponse {
                header: Some(self.header_now()),
                watch_id: id,
                canceled: true,
                ..Default::default()
            };
            self.out.push_back(Frame::control(&response));
        }
    }

    fn remove(&mut self, id: i64) -> Option<Watcher> {
        let number = self.by_id.remove(&id)?;
        let watcher = self.watchers.remove(&number)?;
        self.progress.remove(number);
        if watcher.state == WatcherState::Behind {
            self.behind.remove(&(watcher.next, number));
            WatchStats::sub(&self.hub.stats().slow_watchers, 1);
        }
        self.hub.leave(&watcher.group, &self.waker, 1, |idle| idle == number);
        Some(watcher)
    }

    /// Processes wake-ups of watchers.
    fn process_wakeups(&mut self, cx: &Context<'_>) {
        let mut wakeups = std::mem::take(&mut self.wakeups);
        self.waker.take(&mut wakeups, cx);
        for Wakeup { token, revision } in wakeups.drain(..) {
            let Some(watcher) = self.watchers.get_mut(&token.watcher) else { continue };
            if watcher.state == WatcherState::Idle && watcher.idle_periods == token.number {
                // The watcher has missed nothing: its group had no events before this revision.
                watcher.next = watcher.next.max(revision);
                watcher.state = WatcherState::Live;
                self.live.push_back(token.watcher);
            }
        }
        self.wakeups = wakeups;
    }

    fn pull(&mut self, number: u64) -> Result<(), Status> {
        let begun = Instant::now();
        let Some(watcher) = self.watchers.get_mut(&number) else { return Ok(()) };
        let token = SleepToken { watcher: number, number: watcher.idle_periods.wrapping_add(1) };
        let barrier = self.progress.barrier().unwrap_or(Revision(i64::MAX));
        let batch = match watcher.group.pull(watcher.next, barrier, &self.waker, token) {
            FetchedEvents::Some(batch) => batch,
            FetchedEvents::Held => {
                self.held.push(number);
                return Ok(());
            }
            FetchedEvents::Nothing => {
                (watcher.state, watcher.idle_periods) = (WatcherState::Idle, token.number);
                return Ok(());
            }
            FetchedEvents::Unsynced => {
                watcher.state = WatcherState::Behind;
                self.behind.insert((watcher.next, number));
                WatchStats::add(&self.hub.stats().slow_watchers, 1);
                return Ok(());
            }
        };
        let last = batch.last;
        watcher.next = Revision(last.0 + 1);
        if batch.idle {
            (watcher.state, watcher.idle_periods) = (WatcherState::Idle, token.number);
        } else {
            self.live.push_back(number);
        }

        if batch.lookups() > LOOKUPS_INLINE_MAX {
            let group = watcher.group.clone();
            let source = self.source.clone();
            self.job = Some(Job::start(move || {
                let (bytes, events) = group.bytes(batch, &source)?;
                Ok(vec![Prepared { watcher: number, revision: last, bytes, events, history_end: None }])
            }));
            return Ok(());
        }
        let (bytes, events) = watcher.group.bytes(batch, &self.source).map_err(corrupt)?;
        self.send(number, last, bytes, events, begun);
        Ok(())
    }

    /// Queues the response with these events, whose preparation began at `begun`.
    fn send(&mut self, number: u64, revision: Revision, bytes: Bytes, events: usize, begun: Instant) {
        let Some(watcher) = self.watchers.get(&number) else { return };
        self.progress.record_events(number, revision);
        WatchStats::add(&self.hub.stats().events, events as u64);
        let header = self.source.header(revision);
        if watcher.fragment {
            self.out.extend(Frame::fragments(header, watcher.id, bytes, self.settings.fragment_bytes));
        } else {
            self.out.push_back(Frame::of_events(header, watcher.id, bytes));
        }
        self.hub.times().events_sent(events, begun.elapsed());
    }
}

impl<S, R> Stream for WatchStream<S, R>
where
    S: Source,
    R: Stream<Item = Result<pb::WatchRequest, Status>> + Unpin,
{
    type Item = Result<Frame, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_frame(cx)
    }
}

impl<S: Source, R> Unpin for WatchStream<S, R> {}

impl<S: Source, R> Drop for WatchStream<S, R> {
    fn drop(&mut self) {
        let mut groups = BTreeMap::new();
        for (_, watcher) in self.watchers.drain() {
            groups.entry(watcher.group.id).or_insert((watcher.group, 0)).1 += 1;
        }
        for (group, watchers) in groups.into_values() {
            self.hub.leave(&group, &self.waker, watchers, |_| true);
        }
        WatchStats::sub(&self.hub.stats().slow_watchers, self.behind.len() as u64);
        self.hub.close_stream(self.number);
    }
}

/// Formats a status as Go does: etcd uses that as the cancel reason, not only the message.
fn go_text(status: &Status) -> String {
    let code = match status.code() {
        Code::PermissionDenied => "PermissionDenied",
        Code::Unauthenticated => "Unauthenticated",
        Code::InvalidArgument => "InvalidArgument",
        _ => "Unknown",
    };
    format!("rpc error: code = {code} desc = {}", status.message())
}

fn corrupt(fault: TableFault) -> Status {
    ServeError::from(fault).into()
}
