//! Prepares the responses of a stream on another thread, where that reads much from the store.

use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Bytes;
use eyrie_state::{Revision, TableFault};
use futures::future::BoxFuture;
use tonic::Status;

use crate::errors::ServeError;
use crate::offload::{Lane, offload};
use crate::watch::source::Source;
use crate::watch::stream::{WatchStream, corrupt};

/// The preparation of some responses.
pub(super) struct Job {
    result: BoxFuture<'static, Result<Result<Vec<Prepared>, TableFault>, ServeError>>,
    begun: Instant,
}

/// The next events of one watcher; may be none.
pub(super) struct Prepared {
    pub(super) watcher: u64,
    /// The revision for the response's header.
    pub(super) revision: Revision,
    pub(super) bytes: Bytes,
    pub(super) events: usize,
    /// For events from history: the watcher's next revision after them.
    pub(super) history_end: Option<Revision>,
}

impl Job {
    pub(super) fn start(prepare: impl FnOnce() -> Result<Vec<Prepared>, TableFault> + Send + 'static) -> Self {
        Self { result: Box::pin(offload(Lane::Watches, prepare)), begun: Instant::now() }
    }
}

impl std::fmt::Debug for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Job").finish_non_exhaustive()
    }
}

impl<S: Source, R> WatchStream<S, R> {
    /// Waits for the running job, and queues its responses.
    pub(super) fn poll_job(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        let Some(job) = &mut self.job else { return Poll::Ready(Ok(())) };
        let result = ready!(job.result.as_mut().poll(cx));
        let begun = job.begun;
        self.job = None;

        for Prepared { watcher, revision, bytes, events, history_end } in result?.map_err(corrupt)? {
            if events > 0 {
                self.send(watcher, revision, bytes, events, begun);
            }
            if let Some(next) = history_end {
                self.move_to(watcher, next);
            }
        }
        Poll::Ready(Ok(()))
    }
}
