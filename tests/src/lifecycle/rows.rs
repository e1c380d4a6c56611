//! Unflushed writes: the steps that make them, and the check that a restore has those that `status` promises.

use anyhow::Result;

use super::model::{CHANNEL, State};
use super::steps::choose;
use super::violation::require;
use super::world::World;
use crate::rocksmq::RocksDb;

impl World {
    pub(super) fn write_rows(&mut self, choice: usize) -> Result<()> {
        let collection = choose(self.model.current().collections.clone(), choice);
        let (Some(queue), Some(collection)) = (&mut self.queue, collection) else { return Ok(()) };
        self.shell.record(format!("# the queue gets a write to the collection {collection}"));
        queue.write(collection, choice % 3 == 2)
    }

    /// All writes so far count as flushed. Sometimes the queue then drops them.
    pub(super) fn save_checkpoint(&mut self, choice: usize) -> Result<()> {
        let state = self.model.current().clone();
        let Some(queue) = self.queue.as_ref().filter(|_| state.root.is_some()) else { return Ok(()) };
        let checkpoint = queue.tick()?;
        self.commit(State { checkpoint: Some(checkpoint), ..state })?;

        match &mut self.queue {
            Some(queue) if choice % 4 == 3 => {
                self.shell.record("# the queue drops the messages before the checkpoint");
                queue.drop_before(checkpoint)
            }
            _ => Ok(()),
        }
    }

    /// The queue of the last default restore has only writes that were made, once and in their order. If it has restored the
    /// present state, it has every unflushed write up to `promised_ms`.
    pub(super) fn check_restored_writes(&self, is_present: bool, promised_ms: Option<u64>, report: &str) -> Result<()> {
        let Some(queue) = &self.queue else { return Ok(()) };
        let restored = RocksDb::open(&self.shell.dir.join("scratch/queue"))?.read_writes(CHANNEL)?;
        let mut written = queue.written.iter();
        let is_in_order = restored.iter().all(|payload| written.any(|write| write.payload == *payload));
        require!(is_in_order, "a restore gives wrong writes", "{restored:#?}\n{report}");

        let state = self.model.current();
        let (true, Some(checkpoint), Some(promised_ms)) = (is_present, state.checkpoint, promised_ms) else {
            return Ok(());
        };
        for write in queue.live.iter().filter(|write| state.collections.contains(&write.collection)) {
            let is_promised = write.time > checkpoint.time && write.time_ms() <= promised_ms;
            require!(
                !is_promised || restored.contains(&write.payload),
                "a restore is missing a promised write",
                "{write:?} at {} ms; promised up to {promised_ms} ms\n{report}",
                write.time_ms()
            );
        }
        Ok(())
    }

    /// The time of the newest write that a backup must have if it is up to date.
    pub(super) fn last_write_ms(&self) -> Option<u64> {
        Some(self.queue.as_ref()?.live.last()?.time_ms())
    }
}
