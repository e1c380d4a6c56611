//! Passes committed entries to the apply thread, or applies them at once while that has nothing to do.
//!
//! The raft loop never waits for that thread, so a long command delays no heartbeat. The driver limits what is not applied.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use eyrie_raft::Entry;

use crate::errors::Fatal;
use crate::limits::QUIET_BATCH_MAX;
use crate::node::ToApply;
use crate::node::apply::{Applier, Decoded};

/// The sending half, owned by the raft loop.
pub(super) struct ApplyQueue {
    sender: Sender<ToApply>,
    /// Items that the apply thread has not finished yet.
    unfinished: Arc<AtomicUsize>,
    applier: Applier,
}

/// The receiving half, owned by the apply thread.
pub(super) struct CommittedItems {
    receiver: Receiver<ToApply>,
    unfinished: Arc<AtomicUsize>,
}

impl ApplyQueue {
    pub(super) fn new(applier: Applier) -> (Self, CommittedItems) {
        #[allow(clippy::disallowed_methods, reason = "the driver limits the bytes: `limits::BACKLOG_BYTES_MAX`")]
        let (sender, receiver) = channel();
        let unfinished = Arc::new(AtomicUsize::new(0));
        (Self { sender, unfinished: unfinished.clone(), applier }, CommittedItems { receiver, unfinished })
    }

    /// Applies entries on this thread, if that is quick and nothing is before them.
    ///
    /// # Errors
    /// An entry cannot be read, the tables are corrupt, or the apply thread has ended.
    pub(super) fn apply(&self, entries: Vec<Entry>) -> Result<(), Fatal> {
        // Staging would wait for the disk if the tables were far behind.
        if entries.len() > QUIET_BATCH_MAX
            || self.unfinished.load(Ordering::Acquire) > 0
            || self.applier.shared.tables().is_behind()
        {
            return self.send(ToApply::Entries(entries));
        }
        let decoded = entries.iter().cloned().map(Decoded::new).collect::<Result<Vec<_>, _>>()?;
        if !decoded.iter().all(Decoded::is_quick) {
            return self.send(ToApply::Entries(entries));
        }
        self.applier.apply_decoded(decoded).map(drop)
    }

    /// Passes this to the apply thread.
    ///
    /// # Errors
    /// The apply thread has ended.
    pub(super) fn send(&self, item: ToApply) -> Result<(), Fatal> {
        self.unfinished.fetch_add(1, Ordering::AcqRel);
        self.sender.send(item).map_err(|_| Fatal::apply_ended())
    }
}

impl CommittedItems {
    /// The next item. [`CommittedItems::finished`] must follow.
    pub(super) fn next(&self, max_wait: Duration) -> Result<ToApply, RecvTimeoutError> {
        self.receiver.recv_timeout(max_wait)
    }

    /// The last item was processed.
    pub(super) fn finished(&self) {
        self.unfinished.fetch_sub(1, Ordering::AcqRel);
    }
}
