//! Runs long computations for requests outside the client I/O threads, which must stay free for lease renewals.

use std::sync::LazyLock;

use tokio::sync::Semaphore;
use tonic::Code;

use crate::errors::ServeError;

/// Threads of a lane on a single core, so that one long job does not hold up all others.
const THREADS_PER_LANE_MIN: usize = 2;

/// A kind of work. Each has its own queue and one thread per core, so that it does not wait for the others.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Lane {
    /// Ranges and read-only transactions.
    Reads,
    /// Encoding and decoding of large messages.
    Encoding,
    /// History and previous values for watchers.
    Watches,
}

static LANES: LazyLock<[Semaphore; 3]> = LazyLock::new(|| {
    let threads = std::thread::available_parallelism().map_or(1, usize::from).max(THREADS_PER_LANE_MIN);
    std::array::from_fn(|_| Semaphore::new(threads))
});

/// Runs `work` on another thread, after the jobs that wait in its lane. Dropping the future cancels it unless it has begun.
///
/// # Errors
/// The member stops, or `work` panicked.
pub(crate) async fn offload<T: Send + 'static>(
    lane: Lane,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ServeError> {
    let permit = LANES[lane as usize].acquire().await.map_err(|_| ServeError::Stopped)?;
    let job = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        work()
    });

    job.await.map_err(|error| {
        if error.is_panic() {
            ServeError::other(Code::Internal, "etcdserver: internal error: the request's job panicked")
        } else {
            ServeError::Stopped
        }
    })
}
