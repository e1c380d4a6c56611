//! Decides which thread runs the raft loop: the raft thread, or under low load the I/O thread that received a request.
//!
//! ```text
//! busy   client thread ─▶ inbox ─▶ raft thread ─▶ apply thread ─▶ client thread
//! idle   client thread ─▶ inbox, one iteration of the loop, response
//! ```
//! Waking threads takes longer than everything else that a single write needs beside its sync. The raft thread remains
//! responsible for time and for whatever I/O threads leave to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::errors::Fatal;
use crate::limits::{IO_ITERATION_MAX, IO_ITERATION_STALLED, SLOW_DISK_PAUSE};
use crate::log_warn;
use crate::node::MemberState;
use crate::node::completions::number_io_thread;
use crate::node::inbox::Runners;
use crate::node::raft_loop::RaftLoop;

/// See the module.
#[derive(Default)]
pub(crate) struct RaftRunner {
    /// `None` before the start, during an iteration, and after the end, an error or a panic.
    raft_loop: Mutex<Option<Box<RaftLoop>>>,
    /// Why an iteration on an I/O thread failed.
    failure: Mutex<Option<Fatal>>,
    io_thread: IoIteration,
}

/// The iteration that runs on an I/O thread now.
#[derive(Default)]
struct IoIteration {
    thread: AtomicUsize,
    /// When it began, in nanoseconds; 0: none runs.
    since: AtomicU64,
}

impl RaftRunner {
    /// The raft thread: runs until the member has stopped.
    ///
    /// # Errors
    /// The log cannot be written, or consensus is impossible: the member must stop.
    pub(super) fn run(&self, shared: &MemberState, mut raft_loop: RaftLoop) -> Result<(), Fatal> {
        shared.inbox.register_raft_thread();
        raft_loop.start().inspect_err(|_| raft_loop.fail_all())?;
        *self.raft_loop.lock() = Some(Box::new(raft_loop));
        while let Some(max_wait) = self.iterate()? {
            shared.inbox.sleep(max_wait);
        }
        Ok(())
    }

    /// Runs an iteration on the raft thread. Returns for how long nothing is due; `None` once the member has stopped.
    fn iterate(&self) -> Result<Option<Duration>, Fatal> {
        let mut slot = self.raft_loop.lock();
        // Taken out, so that nobody continues with half an iteration after an error or a panic.
        let Some(mut raft_loop) = slot.take() else {
            return Err(self.failure.lock().take().unwrap_or_else(|| Fatal::panicked("raft")));
        };
        let stopped = raft_loop.iterate().and_then(|()| raft_loop.stop()).inspect_err(|_| raft_loop.fail_all())?;
        if stopped {
            return Ok(None);
        }
        let max_wait = raft_loop.max_wait();
        *slot = Some(raft_loop);
        Ok(Some(max_wait))
    }

    /// Runs an iteration on I/O thread `thread`. Returns whether nothing is left for the raft thread.
    fn iterate_on(&self, shared: &MemberState, thread: usize) -> bool {
        let Some(mut slot) = self.raft_loop.try_lock() else { return false };
        let begun = shared.clock.now();
        let Some(mut raft_loop) = slot.take_if(|raft_loop| raft_loop.runners(begun) != Runners::RaftThread) else {
            return false;
        };
        self.io_thread.begin(thread, begun);
        let result = raft_loop.iterate();
        self.io_thread.end();
        if let Err(fatal) = result {
            raft_loop.fail_all();
            *self.failure.lock() = Some(fatal);
            return false;
        }
        let now = shared.clock.now();
        let took = now.saturating_sub(begun);
        if took > IO_ITERATION_MAX {
            raft_loop.disk_is_slow_until(now + SLOW_DISK_PAUSE);
        }
        if took > IO_ITERATION_STALLED {
            let took = format!("{took:?}");
            log_warn!("the disk of the log did not respond; some clients had to wait. Check the disk", "took" = &took);
        }
        let is_done = !raft_loop.needs_raft_thread();
        *slot = Some(raft_loop);
        is_done
    }

    /// The I/O thread that has been in an iteration for long, so that its connections have to wait.
    pub(crate) fn stalled_io_thread(&self, now: Duration) -> Option<usize> {
        let since = Duration::from_nanos(self.io_thread.since.load(Ordering::Acquire));
        let is_stalled = !since.is_zero() && now.saturating_sub(since) > IO_ITERATION_STALLED;
        is_stalled.then(|| self.io_thread.thread.load(Ordering::Acquire))
    }
}

impl IoIteration {
    fn begin(&self, thread: usize, now: Duration) {
        self.thread.store(thread, Ordering::Release);
        self.since.store(u64::try_from(now.as_nanos()).unwrap_or(u64::MAX).max(1), Ordering::Release);
    }

    fn end(&self) {
        self.since.store(0, Ordering::Release);
    }
}

/// Runs iterations on the calling I/O thread, with number `thread`, whenever it has queued an input. Never returns.
pub(crate) async fn run_iterations(shared: Arc<MemberState>, thread: usize) {
    number_io_thread(thread);
    loop {
        shared.inbox.assigned_thread(thread).await;
        if !shared.raft.iterate_on(&shared, thread) {
            shared.inbox.wake();
        }
    }
}
