//! Counts the compactions of a full store, after which the member defragments itself.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// The compactions that were applied under the alarm NOSPACE, and whose space is still in the file.
#[derive(Debug, Default)]
pub(crate) struct Reclaim {
    compactions: AtomicU64,
    requested: Notify,
}

impl Reclaim {
    /// Notes one such compaction.
    pub(crate) fn request(&self) {
        self.compactions.fetch_add(1, Ordering::AcqRel);
        self.requested.notify_one();
    }

    /// Whether the file is about to shrink, so that its size does not tell whether the store is full.
    pub(crate) fn is_pending(&self) -> bool {
        self.compactions.load(Ordering::Acquire) > 0
    }

    /// Waits for such compactions, and returns their number.
    pub(crate) async fn wait(&self) -> u64 {
        while !self.is_pending() {
            self.requested.notified().await;
        }
        self.compactions.load(Ordering::Acquire)
    }

    /// Notes that the space of so many has been freed.
    pub(crate) fn finish(&self, compactions: u64) {
        self.compactions.fetch_sub(compactions, Ordering::AcqRel);
    }
}
