//! Decides which failures of a tail are retried.
//!
//! Until a run has watched the source, errors of the settings are returned to the user who started it. After that, only
//! errors that would recur or get worse end the tail: the source and the archive may recover, and permissions, secrets
//! and directories may be in the process of being replaced.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use eyrie_archive::progress::{Event, Reporter};
use eyrie_archive::{Error, ErrorKind};
use eyrie_basics::Backoff;
use eyrie_object_storage as storage;

use crate::limits::{TAIL_RETRY_FIRST, TAIL_RETRY_MAX};

/// Whether another run may succeed without intervention. `has_worked`: an earlier run of this process has watched the
/// source.
pub(crate) fn may_succeed_later(kind: ErrorKind, has_worked: bool) -> bool {
    match kind {
        // another writer must not be displaced, and the others recur
        ErrorKind::WriterActive
        | ErrorKind::TakenOver
        | ErrorKind::RecordRejected
        | ErrorKind::CatalogDamaged
        | ErrorKind::ArchiveNewer
        | ErrorKind::Storage(storage::ErrorKind::Recipient) => false,
        // secrets are read again for each run, and the directory of an archive is empty while its disk is not mounted
        ErrorKind::Config
        | ErrorKind::Request
        | ErrorKind::SourceConfig
        | ErrorKind::SourceDenied
        | ErrorKind::SourceUnusable
        | ErrorKind::NoArchive
        | ErrorKind::ArchiveVanished
        | ErrorKind::LocalFile
        | ErrorKind::Storage(storage::ErrorKind::Config | storage::ErrorKind::Unconditional) => has_worked,
        // at its first start, Milvus has sessions before it has metadata
        ErrorKind::UnsupportedLayout
        | ErrorKind::SourceUnavailable
        | ErrorKind::HistoryCompacted
        | ErrorKind::HistoryIncomplete
        | ErrorKind::HistoryReplaced
        | ErrorKind::Damaged
        | ErrorKind::IndexDamaged
        | ErrorKind::ObjectsMissing
        | ErrorKind::NotRestorable
        | ErrorKind::Unverified
        | ErrorKind::Internal
        | ErrorKind::Storage(_) => true,
    }
}

/// Computes the pauses between the runs of a tail.
#[derive(Debug)]
pub struct RetryPolicy {
    backoff: Backoff,
    has_worked: bool,
    /// Whether the current run has watched the source.
    works: Arc<AtomicBool>,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self { backoff: Backoff::new(TAIL_RETRY_FIRST, TAIL_RETRY_MAX), has_worked: false, works: Arc::default() }
    }
}

impl RetryPolicy {
    /// Wraps a reporter to detect whether a run has watched the source.
    pub fn observe(&self, reporter: &Reporter) -> Reporter {
        let reporter = reporter.clone();
        let works = self.works.clone();
        Reporter::new(move |event| {
            if matches!(event, Event::Begun { .. }) {
                works.store(true, Ordering::Relaxed);
            }
            reporter.report(event);
        })
    }

    /// Whether any run has watched the source.
    pub fn has_worked(&self) -> bool {
        self.has_worked || self.works.load(Ordering::Relaxed)
    }

    /// The pause after a failed run. `None`: don't retry.
    pub fn after(&mut self, error: &Error) -> Option<Duration> {
        if self.works.swap(false, Ordering::Relaxed) {
            self.has_worked = true;
            self.backoff.reset();
        }
        may_succeed_later(error.kind, self.has_worked).then(|| self.backoff.next_pause())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_retried_once_they_worked_and_another_writer_never_is() {
        for kind in [ErrorKind::SourceUnavailable, ErrorKind::Storage(storage::ErrorKind::Unavailable)] {
            assert!(may_succeed_later(kind, false) && may_succeed_later(kind, true), "{kind:?}");
        }
        for kind in [ErrorKind::SourceDenied, ErrorKind::NoArchive, ErrorKind::Storage(storage::ErrorKind::Config)] {
            assert!(!may_succeed_later(kind, false) && may_succeed_later(kind, true), "{kind:?}");
        }
        for kind in [ErrorKind::TakenOver, ErrorKind::WriterActive, ErrorKind::CatalogDamaged] {
            assert!(!may_succeed_later(kind, true), "{kind:?}");
        }
    }

    #[test]
    fn a_milvus_that_has_no_metadata_yet_is_waited_for() {
        assert!(may_succeed_later(ErrorKind::UnsupportedLayout, false));
    }

    #[test]
    fn pauses_grow_until_a_run_works_again() {
        let error = Error::new(ErrorKind::SourceUnavailable, "refused");
        let mut policy = RetryPolicy::default();
        let pauses: Vec<u64> = (0..6).map(|_| policy.after(&error).unwrap().as_secs()).collect();
        assert_eq!(pauses, [2, 4, 8, 16, 30, 30]);
        policy.observe(&Reporter::none()).report(Event::Begun { revision: eyrie_state::Revision(1) });
        assert_eq!(policy.after(&error), Some(TAIL_RETRY_FIRST));
        assert_eq!(policy.after(&error), Some(TAIL_RETRY_FIRST * 2));
    }
}
