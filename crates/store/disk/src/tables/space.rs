//! Monitors free disk space, so that the tables stop writing before the disk is full.

use std::{
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::Duration,
};

/// Interval between checks while a write waits for space.
pub(super) const RETRY: Duration = Duration::from_millis(100);

/// The part of the reserve that a cure may use: the commits of a compaction, and a defragmentation.
const CURE_BYTES: u64 = 24 << 20;

/// Free space on the tables' disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// Bytes available to this process on the tables' file system.
    pub free_bytes: u64,
    /// Bytes that must stay free; with less, the tables aren't written.
    pub reserve_bytes: u64,
    /// Whether writes should be rejected: too little is free, or a write has already failed for lack of space.
    pub short: bool,
}

/// Monitors one file system.
#[derive(Debug)]
pub(super) struct DiskSpaceMonitor {
    dir: PathBuf,
    reserve: u64,
    /// Bytes of the file that are on the disk, but free for new pages; at least.
    reusable: AtomicU64,
    is_full: AtomicBool,
    stop: AtomicBool,
}

impl DiskSpaceMonitor {
    pub(super) fn new(dir: &Path, reserve: u64) -> Self {
        Self {
            dir: dir.to_path_buf(),
            reserve,
            reusable: AtomicU64::new(0),
            is_full: AtomicBool::new(false),
            stop: AtomicBool::new(false),
        }
    }

    /// The state if `need` more bytes were written.
    pub(super) fn status(&self, need: u64) -> Space {
        // If the free space is unknown, nothing is rejected in advance; a failing write is still handled.
        let free_bytes = crate::free_bytes(&self.dir).unwrap_or(u64::MAX);
        let room = free_bytes.saturating_add(self.reusable.load(Ordering::Relaxed));
        let short = free_bytes < self.floor()
            || room < self.reserve.saturating_add(need)
            || self.is_full.load(Ordering::Relaxed);
        Space { free_bytes, reserve_bytes: self.reserve, short }
    }

    /// The bytes that work which frees space may write to a new file.
    pub(super) fn room_for_cure(&self) -> u64 {
        self.status(0).free_bytes.saturating_sub(self.floor())
    }

    pub(super) fn set_reusable(&self, bytes: u64) {
        self.reusable.store(bytes, Ordering::Relaxed);
    }

    /// Records that a commit has taken up to this many bytes.
    pub(super) fn use_reusable(&self, bytes: u64) {
        self.set_reusable(self.reusable.load(Ordering::Relaxed).saturating_sub(bytes));
    }

    fn floor(&self) -> u64 {
        self.reserve.saturating_sub(CURE_BYTES)
    }

    /// Records a write that failed for lack of space and waits for [`RETRY`]. Returns `false` if the tables are
    /// closing.
    pub(super) fn wait_after_full_disk(&self) -> bool {
        self.is_full.store(true, Ordering::Relaxed);
        thread::sleep(RETRY);
        !self.stop.load(Ordering::Relaxed)
    }

    /// Records a successful write.
    pub(super) fn record_success(&self) {
        self.is_full.store(false, Ordering::Relaxed);
    }

    pub(super) fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}
