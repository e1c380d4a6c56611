//! Maintenance of the tables: size, free space, defragmentation, corruption.

use std::sync::atomic::Ordering;
use std::time::Instant;

use crate::errors::ServeError;
use crate::log_error;
use crate::store::Store;

impl Store {
    /// Allocated and used bytes of the tables.
    ///
    /// # Errors
    /// The file's size cannot be read.
    pub fn sizes(&self) -> Result<eyrie_disk::tables::Sizes, ServeError> {
        Ok(self.shared.tables().sizes()?)
    }

    /// Updates the size of the tables and the free disk space. Called periodically.
    ///
    /// # Errors
    /// The file's size or the free space cannot be read.
    pub(crate) fn check_disk_space(&self) -> Result<(), ServeError> {
        self.shared.table_bytes.store(self.sizes()?.file_bytes, Ordering::Relaxed);
        // Tables that a snapshot is replacing reject writes, which is not an error: check again afterwards.
        if self.shared.tables().check().is_err()
            && !self.shared.replacing_tables.load(Ordering::Acquire)
            && let Err(fault) = self.shared.tables().check()
        {
            self.shared.ending.end(format!("cannot write the tables: {fault}. No acknowledged data is lost: it is in the log. Check the disk, then start this member again"));
        }
        let space = self.shared.tables().space();
        if space.short {
            let free = space.free_bytes;
            let reserve = space.reserve_bytes;
            self.shared.tables_full.raise(&format!("{free} bytes are free, {reserve} are reserved for the tables"));
        } else {
            self.shared.tables_full.clear();
        }
        Ok(())
    }

    /// Rewrites the tables without unused space, while reads and writes continue.
    ///
    /// # Errors
    /// The tables are corrupt, or the disk fails.
    pub fn defragment(&self) -> Result<(), eyrie_state::TableFault> {
        let begun = Instant::now();
        let disk = &self.shared.metrics.disk;
        disk.defrag_inflight.inc();
        let outcome = self.shared.tables().defragment();
        disk.defrag_inflight.dec();
        disk.backend_defrag.observe(begun.elapsed().as_secs_f64());
        outcome
    }

    /// Returns when no compaction is running.
    pub async fn compaction_finished(&self) {
        loop {
            let done = self.shared.compaction_done.notified();
            tokio::pin!(done);
            done.as_mut().enable();
            if !self.read(|state| state.compaction_pending()) {
                return;
            }
            done.await;
        }
    }

    /// Handles a corrupt record, which is never returned to clients: raises the alarm CORRUPT, which stops writes and
    /// makes the member unhealthy. Intact data can still be read and saved.
    pub(crate) fn report_corruption(&self, fault: &eyrie_state::TableFault) {
        self.shared.pending_alarms.lock().add(self.shared.identity.member);
        self.shared.alarm_wanted.notify_one();
        if self.shared.corruption_reported.swap(true, Ordering::AcqRel) {
            return;
        }
        let fault = fault.to_string();
        log_error!(
            "the tables are damaged: damaged data is not served, and writes are rejected (alarm CORRUPT). Save the readable data (etcdctl get --prefix), then stop this member and recover its data (eyrie utl rescue DATA-DIR --to NEW), or restore the last good snapshot into a new directory: eyrie utl snapshot restore SNAPSHOT --data-dir NEW",
            "error" = &fault
        );
    }

    /// Reads all data and verifies checksums, counts and sums; raises the alarm CORRUPT if they differ. Blocks until
    /// done.
    pub(crate) fn check_everything(&self) {
        if let Err(fault) = self.shared.tables().view().full_scan(&mut |_, _, _| true) {
            self.report_corruption(&fault);
        }
    }
}
