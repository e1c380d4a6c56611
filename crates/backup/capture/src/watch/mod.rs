//! The stream of the source's revisions: its start, its events and its errors. `task` produces them, in batches if the
//! store is busy.

mod assemble;
mod batch_reader;
mod change_rate;
mod historical_watches;
mod task;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_recursion::async_recursion as boxed;
use eyrie_archive::change::{Event, RevisionChanges};
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_basics::UnixMillis;
use eyrie_catalog::record::{Plain, Segment, Stored};
use eyrie_state::{ClusterId, Revision};
use sha2::{Digest, Sha256};
use tokio::sync::{mpsc, oneshot};

pub use self::batch_reader::BatchSettings;

/// The last known revision, from which a watch continues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResumePoint {
    pub cluster: ClusterId,
    /// The last known revision.
    pub revision: Revision,
    /// [`digest`] of that revision; `None` if its changes are unknown.
    pub digest: Option<[u8; 32]>,
}

/// SHA-256 of a revision's changes; identical whether read from a snapshot or from a watch.
pub fn digest(revised: &RevisionChanges) -> [u8; 32] {
    let mut hash = Sha256::new();
    let mut bytes = |bytes: &[u8]| {
        hash.update((bytes.len() as u64).to_le_bytes());
        hash.update(bytes);
    };
    bytes(&revised.revision.0.to_le_bytes());
    for event in &revised.events {
        bytes(event.key());
        match event {
            Event::Delete { .. } => bytes(b"deleted"),
            Event::Put { value, create_revision, version, lease, .. } => {
                bytes(value);
                [create_revision.0, *version, lease.0].iter().for_each(|number| bytes(&number.to_le_bytes()));
            }
        }
    }
    hash.finalize().into()
}

/// The record of a change-log segment that has these revisions; `None` if there are none.
pub(crate) fn describe_segment(revisions: &[RevisionChanges], plain: Plain, stored: Stored) -> Option<Segment> {
    let (first, last) = revisions.first().zip(revisions.last())?;
    Some(Segment {
        first: first.revision,
        last: last.revision,
        first_at_ms: first.received_at,
        last_at_ms: last.received_at,
        events: revisions.iter().map(|changes| changes.events.len() as u64).sum(),
        end: Some(eyrie_catalog::Sha256(digest(last))),
        followed_as: None,
        plain,
        stored,
        inline: None,
    })
}

/// An event of a [`ChangeStream`].
#[derive(Debug)]
pub enum SourceEvent {
    /// New revisions, contiguous with the previous ones.
    Revisions(Vec<RevisionChanges>),
    /// There is nothing newer than `revision`.
    UpToDate {
        /// The store's revision, which is the last one received.
        revision: Revision,
        /// Time of the store's response.
        at: UnixMillis,
    },
    /// The connection was lost and is being retried.
    ConnectionLost(eyrie_archive::Error),
}

/// The next revision is compacted.
pub(crate) fn compacted(last: Revision) -> Error {
    let cause = format!("the source's history after revision {last} was compacted before the backup had read it");
    Error::new(ErrorKind::HistoryCompacted, cause)
}

/// Revision `last` differs from the archived one, but a compaction may be the reason.
pub(crate) fn incomparable(last: Revision) -> Error {
    let cause = format!(
        "the source's history was compacted up to revision {last}, so it cannot be compared with the archived history"
    );
    Error::new(ErrorKind::HistoryCompacted, cause)
}

/// The watch skipped a revision.
pub(crate) fn skipped(last: Revision, received: Revision) -> Error {
    let cause = format!("the watch skipped from revision {last} to {received}");
    Error::new(ErrorKind::HistoryIncomplete, cause)
}

/// The store's revision is lower than the last one received: it was restored from an older backup.
pub(crate) fn went_back(last: Revision) -> Error {
    let cause = format!(
        "the source's history ends before revision {last}, which was already archived: the source has restarted empty, \
         or with older data"
    );
    Error::new(ErrorKind::HistoryReplaced, cause)
}

/// The store's revision is far higher than the last one received, as after a restore.
pub(crate) fn jumped(last: Revision, now: Revision) -> Error {
    let cause = format!("the source's revision has jumped from {last} to {now}: the source was restored");
    Error::new(ErrorKind::HistoryReplaced, cause)
}

/// Revision `last` has different changes now: the store was restored and written to since.
pub(crate) fn diverged(last: Revision) -> Error {
    let cause = format!(
        "revision {last} of the source differs from the archived revision: the source was restored and has a different \
         history now"
    );
    Error::new(ErrorKind::HistoryReplaced, cause)
}

/// The endpoints belong to cluster `now` instead of `archived`.
pub(crate) fn other_cluster(archived: u64, now: u64) -> Error {
    let cause = match archived {
        0 => "the ID of the archived cluster was lost with the archive's first record".to_owned(),
        _ => format!("the source's cluster ID changed from {archived:x} to {now:x}"),
    };
    Error::new(ErrorKind::HistoryReplaced, cause)
}

/// A running watch. Ends with an error, or on drop.
#[derive(Debug)]
pub struct ChangeStream {
    events: mpsc::Receiver<Result<SourceEvent>>,
    batch_count: Arc<AtomicU64>,
    /// Dropping it ends the thread.
    _alive: oneshot::Sender<()>,
}

impl ChangeStream {
    /// The next event. Cancel safe.
    ///
    /// # Errors
    /// `HistoryCompacted`, `HistoryIncomplete` or `HistoryReplaced` if the history can't be continued: a full snapshot
    /// is required, for the last one on a new timeline. Otherwise a permanent error of the source. No further events
    /// follow.
    #[boxed]
    pub async fn next(&mut self) -> Result<SourceEvent> {
        self.events.recv().await.unwrap_or_else(|| {
            let cause = "the watch was stopped";
            Err(Error::new(ErrorKind::SourceUnusable, cause).context("cannot watch the source for changes"))
        })
    }

    /// Number of batched reads so far.
    pub fn batches(&self) -> u64 {
        self.batch_count.load(Ordering::Relaxed)
    }
}
