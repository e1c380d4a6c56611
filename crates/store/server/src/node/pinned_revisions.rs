//! Revisions that range streams read. Compaction waits for them, for a limited time.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use eyrie_state::Revision;
use parking_lot::Mutex;

use crate::limits::REVISION_PINNED_MAX;

/// All pinned revisions.
#[derive(Debug, Default)]
pub(crate) struct PinnedRevisions(Mutex<Vec<Pinned>>);

#[derive(Debug)]
struct Pinned {
    revision: Revision,
    since: Instant,
    released: Weak<AtomicBool>,
}

/// Keeps a revision readable until it is dropped, or until the revision is released because of its age.
#[derive(Debug)]
pub(crate) struct RevisionPin(Arc<AtomicBool>);

impl PinnedRevisions {
    /// Pins a readable revision. To be called under the state's lock, so that no compaction step can run meanwhile.
    pub(crate) fn pin(&self, revision: Revision) -> RevisionPin {
        let released = Arc::new(AtomicBool::new(false));
        let mut pinned = self.0.lock();
        pinned.retain(|pin| pin.released.strong_count() > 0);
        pinned.push(Pinned { revision, since: Instant::now(), released: Arc::downgrade(&released) });
        RevisionPin(released)
    }

    /// Whether a compaction up to `target` has to wait. Releases revisions that have been pinned for too long. To be
    /// called under the state's write lock.
    pub(crate) fn delay_compaction(&self, target: Revision, now: Instant) -> bool {
        let mut delayed = false;
        self.0.lock().retain(|pin| {
            let Some(released) = pin.released.upgrade() else { return false };
            if pin.revision >= target {
                return true;
            }
            let recent = now.saturating_duration_since(pin.since) < REVISION_PINNED_MAX;
            delayed |= recent;
            released.store(!recent, Ordering::Release);
            recent
        });
        delayed
    }

    /// Releases all revisions, because other tables replace the state. To be called under the state's write lock.
    pub(crate) fn release_all(&self) {
        for pin in self.0.lock().drain(..) {
            if let Some(released) = pin.released.upgrade() {
                released.store(true, Ordering::Release);
            }
        }
    }
}

impl RevisionPin {
    /// Whether the revision is no longer kept: it may be compacted.
    pub(crate) fn is_released(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_waits_for_earlier_revisions_until_they_are_unpinned_or_too_old() {
        let pinned = PinnedRevisions::default();
        let now = Instant::now();
        let five = pinned.pin(Revision(5));
        let nine = pinned.pin(Revision(9));
        assert!(!pinned.delay_compaction(Revision(5), now));
        assert!(pinned.delay_compaction(Revision(6), now));
        drop(five);
        assert!(!pinned.delay_compaction(Revision(9), now));
        assert!(pinned.delay_compaction(Revision(10), now) && !nine.is_released());
        assert!(!pinned.delay_compaction(Revision(10), now + 2 * REVISION_PINNED_MAX) && nine.is_released());
        let other = pinned.pin(Revision(11));
        pinned.release_all();
        assert!(other.is_released() && !pinned.delay_compaction(Revision(99), now));
    }
}
