//! The log's writer: one write at a time, and what is requested meanwhile forms the next one.

use std::collections::VecDeque;

use eyrie_raft::driver::LogStatus;
use eyrie_raft::{Entry, HardState, LogStart};
use eyrie_tests::load::Rng;

use crate::disk::Disk;
use crate::limits::log_bytes;

/// One request for space in so many finds the disk full.
const FULL_EVERY: u64 = 300;
/// Free space is reported as less than this, so that the driver requests more now and then.
const FREE_MAX: u64 = 6_000;

pub(super) enum LogCommand {
    Write { number: u64, entries: Vec<Entry>, hard_state: Option<HardState> },
    Reserve(u64),
    Restart { number: u64, start: LogStart, hard_state: HardState },
}

/// See the module.
#[derive(Default)]
pub(super) struct LogQueue {
    requested: VecDeque<LogCommand>,
    /// The write in progress, with what it will report.
    writing: Option<LogStatus>,
    /// A write has found the disk full, and waits for [`LogQueue::retry`].
    is_blocked: bool,
}

impl LogQueue {
    pub(super) fn request(&mut self, command: LogCommand) {
        self.requested.push_back(command);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.writing.is_none() && self.requested.is_empty()
    }

    pub(super) fn retry(&mut self) {
        self.is_blocked = false;
    }

    /// Writes all that was requested and fits, without making it durable. Returns whether a write has started.
    pub(super) fn start(&mut self, disk: &mut Disk) -> bool {
        if self.writing.is_some() || self.requested.is_empty() || self.is_blocked {
            return false;
        }
        let mut status = LogStatus::default();
        while let Some(command) = self.requested.pop_front() {
            if !take_room(disk, &command) {
                self.requested.push_front(command);
                (self.is_blocked, status.is_blocked) = (true, true);
                break;
            }
            match command {
                LogCommand::Write { number, entries, hard_state } => {
                    disk.append(&entries, hard_state);
                    status.written = Some(number);
                }
                LogCommand::Reserve(bytes) => status.free = status.free.max(Some(bytes)),
                LogCommand::Restart { number, start, hard_state } => {
                    disk.restart_after(start, hard_state);
                    status.written = Some(number);
                }
            }
        }
        self.writing = Some(status);
        true
    }

    /// Makes the write durable and reports it.
    pub(super) fn complete(&mut self, disk: &mut Disk, rng: &mut Rng) -> LogStatus {
        disk.sync();
        let mut status = self.writing.take().unwrap_or_default();
        if let Some(room) = disk.room {
            return LogStatus { free: Some(room), refused: status.free > Some(room), ..status };
        }
        if status.free.is_some() && rng.below(FULL_EVERY) == 0 {
            return LogStatus { free: None, refused: true, ..status };
        }
        status.free = Some(status.free.unwrap_or(0) + rng.below(FREE_MAX));
        status
    }
}

/// Whether a command fits on the disk.
fn take_room(disk: &mut Disk, command: &LogCommand) -> bool {
    let Some(room) = &mut disk.room else { return true };
    let bytes = match command {
        LogCommand::Write { entries, .. } => {
            log_bytes(entries.iter().map(|entry| entry.data.len() as u64).sum(), entries.len() as u64)
        }
        LogCommand::Reserve(_) => 0,
        // It needs a new segment.
        LogCommand::Restart { .. } => u64::MAX,
    };
    room.checked_sub(bytes).map(|left| *room = left).is_some()
}
