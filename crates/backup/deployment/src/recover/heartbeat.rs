//! Keeps the time in a stored journal current while a worker runs. A copy may take days, and a recovery that is
//! interrupted then must not count as abandoned.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use super::Journal;

/// The journal that this command has written last, if it has written one.
#[derive(Debug, Default)]
pub(crate) struct Heartbeat(Option<(Journal, Instant)>);

impl Heartbeat {
    /// Begins with a journal that has just been written.
    pub(crate) fn of(journal: &Journal) -> Self {
        Self(Some((journal.clone(), Instant::now())))
    }

    /// Runs `work`, and meanwhile passes the journal with the present time to `store` at each interval.
    pub(crate) fn during<T>(
        &self,
        interval: Duration,
        mut store: impl FnMut(&Journal) + Send,
        work: impl FnOnce() -> T,
    ) -> T {
        let Some((journal, written_at)) = &self.0 else { return work() };
        std::thread::scope(|scope| {
            // dropped at the end of `work`, also after a panic
            let (_working, ended) = mpsc::sync_channel::<()>(0);
            scope.spawn(move || {
                while ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                    let continued_secs = journal.continued_secs + written_at.elapsed().as_secs();
                    store(&Journal { continued_secs, ..journal.clone() });
                }
            });
            work()
        })
    }

    /// This heartbeat, as if its journal had been written this much earlier.
    #[cfg(test)]
    pub(super) fn earlier_by(self, time: Duration) -> Self {
        Self(self.0.map(|(journal, at)| (journal, at.checked_sub(time).unwrap())))
    }
}
