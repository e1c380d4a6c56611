//! Runs long background jobs on threads with low priority, and throttles them while clients write.

use std::sync::Arc;
use std::time::{Duration, Instant};

use eyrie_disk::lower_thread_priority;
use tokio::sync::{Semaphore, oneshot};
use tonic::Status;

use crate::limits::BACKGROUND_JOBS_MAX;
use crate::node::MemberState;

/// Limits the number of jobs.
static JOB_PERMITS: Semaphore = Semaphore::const_new(BACKGROUND_JOBS_MAX);

/// Runs a job on a thread with low priority. It continues when the future is dropped.
///
/// # Errors
/// The thread cannot be started, or the job panicked.
pub(crate) async fn run_background<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    let ended = || Status::internal("etcdserver: internal error: background job panicked");
    let turn = JOB_PERMITS.acquire().await.map_err(|_| ended())?;
    let (sender, result) = oneshot::channel();
    let body = move || {
        lower_thread_priority();
        let _ = sender.send(work());
        drop(turn);
    };
    std::thread::Builder::new()
        .name(name.into())
        .spawn(body)
        .map_err(|error| Status::resource_exhausted(format!("etcdserver: cannot start a thread: {error}")))?;
    result.await.map_err(|_| ended())
}

/// Bytes between two checks of the log: some tenths of a millisecond of work, which limits the delay of other tasks
/// (also on the client that receives the bytes).
const BYTES_PER_PAUSE: usize = 128 * 1024;
/// The log counts as busy for this time after an entry.
const BUSY_AFTER: Duration = Duration::from_millis(50);
/// Maximum pause, even if the client was slow.
const PAUSE_MAX: Duration = Duration::from_millis(5);

/// Throttles jobs that stream bytes: full speed while the log is idle, half speed while it is busy.
pub(crate) struct StreamThrottle {
    shared: Arc<MemberState>,
    applied: u64,
    moved: Option<Instant>,
    is_busy: bool,
    begun: Instant,
    bytes: usize,
}

impl StreamThrottle {
    pub(crate) fn new(shared: Arc<MemberState>) -> Self {
        let applied = shared.progress.applied();
        Self { shared, applied, moved: None, is_busy: false, begun: Instant::now(), bytes: 0 }
    }

    /// Whether entries were being applied at the last check.
    pub(crate) fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Records `bytes` as processed. While entries are being applied, sleeps for as long as they took.
    pub(crate) fn record(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.bytes < BYTES_PER_PAUSE {
            return;
        }
        let now = Instant::now();
        let applied = self.shared.progress.applied();
        if applied != self.applied {
            (self.applied, self.moved) = (applied, Some(now));
        }
        self.is_busy = self.moved.is_some_and(|moved| now - moved < BUSY_AFTER);
        if self.is_busy {
            std::thread::sleep((now - self.begun).min(PAUSE_MAX));
        }
        (self.begun, self.bytes) = (Instant::now(), 0);
    }
}
