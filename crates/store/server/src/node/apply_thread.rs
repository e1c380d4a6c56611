//! The apply thread: applies what the raft loop does not apply itself, and installs snapshots. Runs compaction in small steps
//! between batches.

use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant};

use eyrie_basics::UnixMillis;

use crate::errors::Fatal;
use crate::limits::{COMPACTION_DELAY_CHECK, RELEASE_MEMORY_INTERVAL};
use crate::log_info;
use crate::node::apply::Applier;
use crate::node::apply_queue::CommittedItems;
use crate::node::inbox::ArrivedSnapshot;
use crate::node::{ToApply, install};

/// What the apply thread owns.
pub(crate) struct ApplyThread {
    pub(crate) applier: Applier,
    pub(crate) committed: CommittedItems,
    /// Options for tables that a snapshot installs.
    pub(crate) table_options: eyrie_disk::tables::Options,
    pub(crate) compaction_keys_per_step: usize,
    pub(crate) compaction_pause: Duration,
    pub(crate) release_memory: fn(),
}

impl ApplyThread {
    /// Runs until the raft thread ends.
    ///
    /// # Errors
    /// An entry cannot be read, or the tables are corrupt: the member must stop.
    pub(crate) fn run(self) -> Result<(), Fatal> {
        let mut next_step = self.compaction_pending().then(Instant::now);
        let mut compacting_since = Instant::now();
        let mut next_release = Instant::now();
        loop {
            let max_wait = next_step.map_or(RELEASE_MEMORY_INTERVAL, |at| at.saturating_duration_since(Instant::now()));
            match self.committed.next(max_wait) {
                Ok(ToApply::Install { snapshot: ArrivedSnapshot { path, done }, mark }) => {
                    install::install(&self.applier.shared, &path, &mark, self.table_options.clone())?;
                    let _ = done.send(true);
                    next_step = self.compaction_pending().then(Instant::now);
                    self.committed.finished();
                }
                Ok(ToApply::Entries(entries)) => {
                    let compacted = self.applier.apply(entries)?;
                    if compacted && next_step.is_none() {
                        compacting_since = Instant::now();
                        next_step = Some(compacting_since);
                    }
                    self.committed.finished();
                }
                Err(RecvTimeoutError::Timeout) => {
                    // Not at every pause of a compaction, since it takes as long as a compaction step.
                    let now = Instant::now();
                    if now >= next_release {
                        (self.release_memory)();
                        next_release = now + RELEASE_MEMORY_INTERVAL;
                    }
                }
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
            if next_step.is_some_and(|at| at <= Instant::now()) {
                next_step = self.compact_a_little(compacting_since)?.map(|pause| Instant::now() + pause);
            }
        }
    }

    fn compaction_pending(&self) -> bool {
        self.applier.shared.state.read().compaction_pending()
    }

    /// Runs one step of the compaction that began at `since`. Returns the pause before the next one; `None` at the end.
    fn compact_a_little(&self, since: Instant) -> Result<Option<Duration>, Fatal> {
        let metrics = &self.applier.shared.metrics.mvcc;
        let begun = Instant::now();
        let mut state = self.applier.shared.state.write();
        if let Some(target) = state.compaction_to_begin()
            && self.applier.shared.pinned_revisions.delay_compaction(target, begun)
        {
            return Ok(Some(COMPACTION_DELAY_CHECK));
        }
        let step = state.compaction_step(self.compaction_keys_per_step).map_err(Fatal::halt)?;
        let more = state.compaction_pending();
        let compacted = state.compacted();
        drop(state);
        let held = millis(begun.elapsed());
        metrics.index_compaction_pause.observe(held);
        metrics.compaction_pause.observe(held);
        metrics.compaction_keys.inc_by(step.dropped as u64);
        if !more {
            metrics.compaction_total.observe(millis(since.elapsed()));
            metrics.compaction_last.set(unix_seconds());
            if let Some(revision) = compacted {
                log_info!("finished scheduled compaction", "compact-revision" = &revision.0);
            }
            self.applier.shared.compaction_done.notify_waiters();
        }
        Ok(more.then_some(self.compaction_pause))
    }
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

/// The system clock, for the metrics only.
fn unix_seconds() -> i64 {
    UnixMillis::now().seconds().cast_signed()
}
