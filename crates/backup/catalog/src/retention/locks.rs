//! Decides which files need their Object Lock extended, from their age alone.
//!
//! A file is locked by the first pass after it was written, since its writer may have lacked the setting, and again
//! whenever its age passes a multiple of half the lock's length. So no request is needed to learn when a lock ends, and
//! the time of the last complete pass is the only state.

use serde::{Deserialize, Serialize};

use crate::ids::UnixMillis;

const DAY_MS: u64 = 24 * 3600 * 1000;
/// A file that is this much older than a pass may not have been complete then; also covers the store's clock.
const UPLOAD_MS: u64 = 15 * 60 * 1000;
/// Scheduled passes during the length of a lock. Each lists the archive.
const PASSES_PER_LOCK: u64 = 30;

/// A pass over all files of an archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockPass {
    /// The address of the archive, since a copy of its files has other locks.
    pub address: String,
    pub mode: String,
    /// The locks' length.
    pub days: u32,
    /// When the pass began.
    pub at_ms: UnixMillis,
}

impl LockPass {
    /// Whether this pass can rely on that one. Otherwise it must lock every file.
    pub fn continues(&self, last: &Self) -> bool {
        (&self.address, &self.mode, self.days) == (&last.address, &last.mode, last.days) && last.at_ms <= self.at_ms
    }

    /// Whether a schedule should run this pass after `last`, which it continues.
    pub fn is_due(&self, last: &Self) -> bool {
        self.at_ms.since(last.at_ms) >= self.lock_ms() / PASSES_PER_LOCK
    }

    /// Whether this pass must lock a file again, after `last`, which it continues.
    pub fn extends(&self, last: &Self, written_ms: UnixMillis) -> bool {
        let halves = |pass: &Self| pass.at_ms.since(written_ms) / (self.lock_ms() / 2).max(1);
        last.at_ms.since(written_ms) < UPLOAD_MS || halves(self) > halves(last)
    }

    /// No lock ends before this time, once the pass is complete.
    pub fn locked_until(&self) -> UnixMillis {
        UnixMillis(self.at_ms.0.saturating_add_unsigned(self.lock_ms() / 2))
    }

    fn lock_ms(&self) -> u64 {
        u64::from(self.days) * DAY_MS
    }
}
