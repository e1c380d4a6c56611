//! Writes the log for the Raft loop: on the thread that runs the loop while this member is the only voter, else on one of its
//! own.
//!
//! ```text
//! only voter       the Raft loop appends and syncs                        no peer waits for a heartbeat
//! several voters   requests ─▶ thread `wal`: append, one sync for all ─▶ status ─▶ Raft loop
//! ```
//! So a slow disk delays no heartbeat. A full disk delays writes; they are retried until there is room.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use eyrie_disk::wal::Wal;
use eyrie_raft::driver::LogStatus;
use eyrie_raft::{Entry, HardState, LogStart};
use parking_lot::{Condvar, Mutex};

use crate::errors::Fatal;
use crate::limits::FULL_DISK_RETRY;
use crate::node::MemberState;

/// A request to the log. Requests are executed in order.
pub(super) enum WalCommand {
    /// Append and make durable.
    Write { number: u64, entries: Vec<Entry>, hard_state: Option<HardState> },
    /// Make sure that this many bytes can be appended.
    Reserve(u64),
    /// Restart behind a snapshot.
    Restart { number: u64, start: LogStart, hard_state: HardState },
    /// Drop segments before this position.
    Release(LogStart),
    /// Record how far the log is synced and committed.
    MarkSynced { commit: u64 },
}

/// See the module.
pub(super) struct WalWriter {
    backend: WalBackend,
    start_index: u64,
    /// Something was written since the last sync marker.
    is_unmarked: bool,
    /// The commit index that the last one was requested with.
    marked_commit: u64,
}

enum WalBackend {
    Inline(Box<Executor>),
    Thread(WalThread),
    /// The log was lost with a thread that failed.
    Failed,
}

/// The log, and what it was asked to do.
struct Executor {
    wal: Wal,
    shared: Arc<MemberState>,
    fsync: bool,
    requested: VecDeque<WalCommand>,
    /// A write waits for room: when it is retried, and why.
    blocked: Option<(Instant, eyrie_disk::Error)>,
}

struct WalThread {
    queue: Arc<Queue>,
    thread: Option<JoinHandle<Executor>>,
}

/// What the two threads share.
#[derive(Default)]
struct Queue {
    requested: Mutex<VecDeque<WalCommand>>,
    added: Condvar,
    /// What was not taken yet.
    status: Mutex<Option<Result<LogStatus, eyrie_disk::Error>>>,
    /// Finish everything and end. A write that waits for room fails then.
    stop: AtomicBool,
    /// The thread has ended without a panic.
    ended: AtomicBool,
}

impl WalWriter {
    pub(super) fn new(wal: Wal, shared: Arc<MemberState>, fsync: bool) -> Self {
        let start_index = wal.start().index;
        let executor = Executor { wal, shared, fsync, requested: VecDeque::new(), blocked: None };
        Self { backend: WalBackend::Inline(Box::new(executor)), start_index, is_unmarked: false, marked_commit: 0 }
    }

    /// Adds a request; [`WalWriter::poll`] returns its result.
    pub(super) fn request(&mut self, command: WalCommand) {
        match &command {
            WalCommand::Write { .. } => self.is_unmarked = true,
            WalCommand::Restart { start, .. } | WalCommand::Release(start) => self.start_index = start.index,
            WalCommand::Reserve(_) | WalCommand::MarkSynced { .. } => {}
        }
        match &mut self.backend {
            WalBackend::Inline(executor) => executor.requested.push_back(command),
            WalBackend::Thread(thread) => thread.queue.add(command),
            WalBackend::Failed => {}
        }
    }

    /// Executes requests, if this thread does that, and returns what is new, if anything.
    ///
    /// # Errors
    /// The log cannot be written.
    pub(super) fn poll(&mut self) -> Result<Option<LogStatus>, Fatal> {
        match &mut self.backend {
            WalBackend::Inline(executor) => executor.run().map_err(Fatal::Disk),
            WalBackend::Thread(thread) => thread.poll(),
            WalBackend::Failed => Err(Fatal::panicked("wal")),
        }
    }

    /// Records how far the log is synced and committed, if that is new. To be called when idle.
    pub(super) fn mark_synced(&mut self, commit: u64) {
        if self.is_unmarked || commit > self.marked_commit {
            self.is_unmarked = false;
            self.marked_commit = commit;
            self.request(WalCommand::MarkSynced { commit });
        }
    }

    /// Where the log starts, or will start once everything requested is done.
    pub(super) fn start_index(&self) -> u64 {
        self.start_index
    }

    /// After this time a write that waits for room is retried by [`WalWriter::poll`].
    pub(super) fn retry_after(&self) -> Duration {
        match &self.backend {
            WalBackend::Inline(executor) => match &executor.blocked {
                Some((until, _)) => until.saturating_duration_since(Instant::now()),
                None => Duration::MAX,
            },
            WalBackend::Thread(_) | WalBackend::Failed => Duration::MAX,
        }
    }

    pub(super) fn has_thread(&self) -> bool {
        matches!(self.backend, WalBackend::Thread(_))
    }

    /// Writes on a thread of its own from now on.
    ///
    /// # Errors
    /// The system has no thread.
    pub(super) fn start_thread(&mut self) -> Result<(), Fatal> {
        let executor = match std::mem::replace(&mut self.backend, WalBackend::Failed) {
            WalBackend::Inline(executor) => executor,
            other => {
                self.backend = other;
                return Ok(());
            }
        };
        let queue = Arc::new(Queue::default());
        let shared = queue.clone();
        let thread = std::thread::Builder::new().name("wal".into()).spawn(move || shared.execute(*executor));
        let thread = thread.map_err(|error| Fatal::Other(format!("cannot start the thread `wal`: {error}")))?;
        self.backend = WalBackend::Thread(WalThread { queue, thread: Some(thread) });
        Ok(())
    }

    /// Waits for the thread to finish everything, and writes on the calling thread from now on.
    ///
    /// # Errors
    /// The log cannot be written.
    pub(super) fn stop_thread(&mut self) -> Result<Option<LogStatus>, Fatal> {
        let WalBackend::Thread(thread) = &mut self.backend else { return Ok(None) };
        thread.queue.stop();
        let joined = thread.thread.take().map(JoinHandle::join);
        let status = thread.queue.take_status()?;
        let Some(Ok(executor)) = joined else { return Err(Fatal::panicked("wal")) };
        self.backend = WalBackend::Inline(Box::new(executor));
        Ok(status)
    }

    /// Finishes everything and makes it durable.
    ///
    /// # Errors
    /// The log cannot be written.
    pub(super) fn close(&mut self) -> Result<(), Fatal> {
        self.stop_thread()?;
        let WalBackend::Inline(executor) = &mut self.backend else { return Err(Fatal::panicked("wal")) };
        executor.finish().and_then(|_| executor.wal.sync()).map_err(Fatal::Disk)
    }
}

impl WalThread {
    fn poll(&self) -> Result<Option<LogStatus>, Fatal> {
        let status = self.queue.take_status()?;
        if self.thread.as_ref().is_some_and(JoinHandle::is_finished) && !self.queue.ended.load(Ordering::Acquire) {
            return Err(Fatal::panicked("wal"));
        }
        Ok(status)
    }
}

impl Drop for WalThread {
    fn drop(&mut self) {
        self.queue.stop();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Queue {
    fn add(&self, command: WalCommand) {
        self.requested.lock().push_back(command);
        self.added.notify_one();
    }

    fn stop(&self) {
        // Under the lock, so that the thread cannot miss it between its check and its wait.
        let _requested = self.requested.lock();
        self.stop.store(true, Ordering::Release);
        self.added.notify_one();
    }

    fn take_status(&self) -> Result<Option<LogStatus>, Fatal> {
        self.status.lock().take().transpose().map_err(Fatal::Disk)
    }

    fn report(&self, done: Result<Option<LogStatus>, eyrie_disk::Error>) {
        let Some(newer) = done.transpose() else { return };
        let mut status = self.status.lock();
        *status = Some(match (status.take(), newer) {
            (Some(Ok(older)), Ok(newer)) => Ok(LogStatus {
                written: newer.written.or(older.written),
                free: newer.free.or(older.free),
                refused: older.refused || newer.refused,
                is_blocked: newer.is_blocked,
            }),
            (_, newer) => newer,
        });
    }

    /// Runs on the thread `wal`.
    fn execute(&self, mut executor: Executor) -> Executor {
        loop {
            let stop = self.wait(&mut executor);
            let done = if stop { executor.finish() } else { executor.run() };
            let failed = done.is_err();
            self.report(done);
            if stop || failed {
                self.ended.store(true, Ordering::Release);
                executor.shared.inbox.wake();
                return executor;
            }
            executor.shared.inbox.wake_after_write();
        }
    }

    /// Waits for requests and passes them to the executor. Returns whether to stop.
    fn wait(&self, executor: &mut Executor) -> bool {
        let mut requested = self.requested.lock();
        while requested.is_empty() && !self.stop.load(Ordering::Acquire) {
            let Some((until, _)) = executor.blocked else {
                self.added.wait(&mut requested);
                continue;
            };
            if self.added.wait_until(&mut requested, until).timed_out() {
                break;
            }
        }
        executor.requested.append(&mut requested);
        self.stop.load(Ordering::Acquire)
    }
}

impl Executor {
    /// Executes all requests, with one sync for all writes. A write that finds the disk full stays, with what follows it.
    /// Returns `None` if there was nothing to do.
    fn run(&mut self) -> Result<Option<LogStatus>, eyrie_disk::Error> {
        let is_blocked = self.blocked.as_ref().is_some_and(|(until, _)| Instant::now() < *until);
        if self.requested.is_empty() || is_blocked {
            return Ok(None);
        }
        self.blocked = None;
        let mut status = LogStatus::default();
        let mut must_sync = false;
        while let Some(command) = self.requested.pop_front() {
            match self.execute(&command) {
                Ok(()) => {}
                Err(error) if error.kind == eyrie_disk::ErrorKind::NoSpace => {
                    self.shared.disk_full.raise(&error);
                    match command {
                        WalCommand::Reserve(_) => status.refused = true,
                        // The old segments stay until the next one.
                        WalCommand::Release(_) | WalCommand::MarkSynced { .. } => {}
                        WalCommand::Write { .. } | WalCommand::Restart { .. } => {
                            self.requested.push_front(command);
                            self.blocked = Some((Instant::now() + FULL_DISK_RETRY, error));
                            status.is_blocked = true;
                            break;
                        }
                    }
                    continue;
                }
                Err(error) => return Err(error),
            }
            match command {
                WalCommand::Write { number, .. } => (status.written, must_sync) = (Some(number), true),
                WalCommand::Restart { number, .. } => status.written = Some(number),
                WalCommand::Reserve(_) | WalCommand::Release(_) | WalCommand::MarkSynced { .. } => {}
            }
            self.shared.disk_full.clear();
        }
        if must_sync && self.fsync {
            let started = Instant::now();
            self.wal.sync()?;
            self.shared.metrics.disk.wal_fsync.observe(started.elapsed().as_secs_f64());
        }
        status.free = Some(self.wal.free_bytes());
        Ok(Some(status))
    }

    fn execute(&mut self, command: &WalCommand) -> Result<(), eyrie_disk::Error> {
        match command {
            WalCommand::Write { entries, hard_state, .. } => {
                let _timer = self.shared.metrics.disk.wal_write.start_timer();
                let bytes: usize = entries.iter().map(|entry| entry.data.len()).sum();
                self.shared.metrics.disk.wal_write_bytes.add(bytes as i64);
                self.wal.append(entries, hard_state.as_ref())
            }
            WalCommand::Restart { start, hard_state, .. } => self.wal.restart_after(start, *hard_state),
            WalCommand::Reserve(bytes) => self.wal.reserve(*bytes, 0),
            WalCommand::Release(start) => self.wal.release_before(start),
            WalCommand::MarkSynced { commit } => {
                self.wal.write_commit(*commit)?;
                self.wal.write_sync_marker()
            }
        }
    }

    /// As [`Executor::run`], for a member that stops: no write waits for room.
    fn finish(&mut self) -> Result<Option<LogStatus>, eyrie_disk::Error> {
        self.blocked = None;
        let status = self.run()?;
        self.blocked.take().map_or(Ok(status), |(_, error)| Err(error))
    }
}

#[cfg(test)]
mod tests;
