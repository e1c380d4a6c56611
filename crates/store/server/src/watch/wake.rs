//! Wakes many streams with few system calls.
//!
//! Streams run on several single-threaded runtimes. Waking a task from another thread costs a system call; waking it
//! from its own thread costs almost nothing. So each runtime has one dispatcher task: the publisher passes it a list of
//! watchers and wakes only this task, which then wakes the streams.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Waker};

use eyrie_state::Revision;
use parking_lot::Mutex;

use crate::types::batch_queue::BatchQueue;

/// A watcher that waits for events of its group.
#[derive(Debug)]
pub(super) struct IdleWatcher {
    pub(super) stream: Arc<StreamWaker>,
    pub(super) token: SleepToken,
}

/// Identifies one idle period of one watcher, so that a late wake-up does not end the next period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SleepToken {
    pub(super) watcher: u64,
    pub(super) number: u32,
}

/// Wakes a watcher: its group has events of this revision, and none between the watcher's position and this revision.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wakeup {
    pub(super) token: SleepToken,
    pub(super) revision: Revision,
}

/// Collects wake-ups for the watchers of one stream.
#[derive(Debug)]
pub(super) struct StreamWaker {
    inner: Mutex<Inner>,
    pub(super) runtime: Arc<RuntimeWakeups>,
}

#[derive(Debug, Default)]
struct Inner {
    /// At most one per watcher of the stream.
    wakeups: Vec<Wakeup>,
    waker: Option<Waker>,
}

impl StreamWaker {
    pub(super) fn new(runtime: Arc<RuntimeWakeups>) -> Arc<Self> {
        Arc::new(Self { inner: Mutex::default(), runtime })
    }

    /// Moves the wake-ups to `wakeups`. The next one wakes the task of `cx`, which may have nothing to do after these: their
    /// watchers may be canceled.
    pub(super) fn take(&self, wakeups: &mut Vec<Wakeup>, cx: &Context<'_>) {
        let mut inner = self.inner.lock();
        wakeups.append(&mut inner.wakeups);
        match &mut inner.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
    }

    /// Wakes the stream for another reason than a watcher.
    pub(super) fn wake(&self) {
        let waker = self.inner.lock().waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    fn wake_watcher(&self, wakeup: Wakeup) {
        let mut inner = self.inner.lock();
        inner.wakeups.push(wakeup);
        let waker = inner.waker.take();
        drop(inner);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// The streams of one runtime.
#[derive(Debug)]
pub(super) struct RuntimeWakeups {
    id: tokio::runtime::Id,
    /// Lists for the dispatcher; their watchers are no longer in any group's list.
    queue: BatchQueue<(Revision, Vec<IdleWatcher>)>,
    closed: AtomicBool,
}

impl RuntimeWakeups {
    /// The entry for the current runtime, from `known` or newly created with its dispatcher.
    ///
    /// # Panics
    /// Outside of a runtime.
    pub(super) fn current(known: &mut Vec<Arc<RuntimeWakeups>>) -> Arc<RuntimeWakeups> {
        let id = tokio::runtime::Handle::current().id();
        known.retain(|runtime| !runtime.closed.load(Ordering::Relaxed));
        if let Some(runtime) = known.iter().find(|runtime| runtime.id == id) {
            return Arc::clone(runtime);
        }
        let runtime = Arc::new(RuntimeWakeups { id, queue: BatchQueue::default(), closed: AtomicBool::new(false) });
        known.push(Arc::clone(&runtime));
        tokio::spawn(dispatch(CloseOnDrop(Arc::clone(&runtime))));
        runtime
    }

    /// Adds the idle watchers of a group that has events of this revision. Returns whether
    /// [`RuntimeWakeups::wake_dispatcher`] must be called.
    #[must_use]
    pub(super) fn add(&self, revision: Revision, watchers: Vec<IdleWatcher>) -> bool {
        self.queue.add(vec![(revision, watchers)])
    }

    pub(super) fn wake_dispatcher(&self) {
        self.queue.wake();
    }

    /// Ends the dispatcher.
    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
        self.queue.wake();
    }
}

/// Closes the entry when its runtime ends, so that a later runtime gets a new one.
struct CloseOnDrop(Arc<RuntimeWakeups>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.closed.store(true, Ordering::Relaxed);
    }
}

async fn dispatch(runtime: CloseOnDrop) {
    let runtime = &runtime.0;
    while !runtime.closed.load(Ordering::Relaxed) {
        for (revision, watchers) in runtime.queue.take().await {
            for IdleWatcher { stream, token } in watchers {
                stream.wake_watcher(Wakeup { token, revision });
            }
        }
    }
}
