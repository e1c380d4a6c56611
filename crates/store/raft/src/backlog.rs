//! Counts entries that are not applied yet, so that their memory can be limited.

use std::collections::VecDeque;

use crate::log::Entry;

/// Consecutive batches of entries, in the order of the log.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// The last index and the size of each batch.
    batches: VecDeque<(u64, u64)>,
    bytes: u64,
}

/// What an entry costs beside its data, with its waiter: many empty entries are limited too.
const ENTRY_OVERHEAD_BYTES: u64 = 256;

impl Backlog {
    /// Adds entries. They replace the batches that reach into them.
    pub(crate) fn add(&mut self, entries: &[Entry]) {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return };
        while let Some((_, bytes)) = self.batches.pop_back_if(|(end, _)| *end >= first.index) {
            self.bytes -= bytes;
        }

        let bytes = entries.iter().map(|entry| entry.data.len() as u64 + ENTRY_OVERHEAD_BYTES).sum();
        self.batches.push_back((last.index, bytes));
        self.bytes += bytes;
    }

    /// Removes the batches that end at `applied` or before.
    pub(crate) fn release(&mut self, applied: u64) {
        while let Some((_, bytes)) = self.batches.pop_front_if(|(end, _)| *end <= applied) {
            self.bytes -= bytes;
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }
}
