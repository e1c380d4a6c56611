//! Linearizable and local reads.

use std::time::Instant;

use eyrie_state::{Range, RangeOutput, Revision, TableFault, Txn, TxnOutput};

use crate::auth::Caller;
use crate::errors::ServeError;
use crate::lifecycle::Phase;
use crate::limits::{SHORT_READ_BYTES_MAX, SHORT_READ_KEYS_MAX};
use crate::node::completions::Waiter;
use crate::offload::{Lane, offload};
use crate::store::Store;
use crate::store::long_reads::LongRead;

/// A read that has begun.
enum Read<T> {
    /// The store's revision, and the result.
    Done((Revision, T)),
    Long(LongRead<T>),
}

impl Store {
    /// Waits until reads see every write that was acknowledged before the call.
    ///
    /// # Errors
    /// No leader confirmed the read index in time.
    pub async fn linearize(&self) -> Result<(), ServeError> {
        if self.shared.rival.is_seen() && !matches!(self.caller, Caller::System) {
            return Err(ServeError::Rival);
        }
        // A single voter cannot have been replaced: everything acknowledged is applied here.
        if self.shared.progress.is_alone() && self.shared.progress.leads_and_caught_up() {
            return Ok(());
        }
        let read_index = Box::pin(tokio::time::timeout(self.rules.request_timeout, self.read_index()));
        read_index.await.map_err(|_| ServeError::Timeout)?
    }

    /// Reads keys from the current state on the calling thread, however long that takes.
    ///
    /// # Errors
    /// The request is invalid or not permitted, or the tables are corrupt.
    pub fn range(&self, range: &Range) -> Result<(Revision, RangeOutput), ServeError> {
        let begun = Instant::now();
        let plan = self.read(|state| {
            self.permit_read(state, &range.keys)?;
            Ok::<_, ServeError>(state.plan_range(range)?)
        });
        let result = plan.and_then(|plan| Ok((plan.revision(), self.checked(plan.run())?)));
        self.count_range(result.is_ok(), begun);
        result
    }

    /// As [`Store::range`], but only a short read uses the calling thread.
    ///
    /// # Errors
    /// As for [`Store::range`].
    pub(crate) async fn serve_range(&self, range: &Range) -> Result<(Revision, RangeOutput), ServeError> {
        let begun = Instant::now();
        let result = match self.begin_range(range) {
            Ok(Read::Done(output)) => Ok(output),
            Ok(Read::Long(output)) => output.await,
            Err(error) => Err(error),
        };
        self.count_range(result.is_ok(), begun);
        result
    }

    /// Runs a read-only transaction on the current state. Only a short one uses the calling thread.
    ///
    /// # Errors
    /// The request is invalid or not permitted, or the tables are corrupt.
    pub(crate) async fn serve_read_txn(&self, txn: &Txn) -> Result<(Revision, TxnOutput), ServeError> {
        self.shared.metrics.mvcc.txns.inc();
        match self.begin_txn(txn)? {
            Read::Done(output) => Ok(output),
            Read::Long(output) => output.await,
        }
    }

    fn begin_range(&self, range: &Range) -> Result<Read<RangeOutput>, ServeError> {
        let mut plan = {
            let state = self.shared.state.read();
            self.permit_read(&state, &range.keys)?;
            match state.plan_short_range(range, SHORT_READ_KEYS_MAX)? {
                Some(plan) => plan,
                None => return Ok(Read::Long(self.begin_long_range(&state, range)?)),
            }
        };

        let mut bytes_left = SHORT_READ_BYTES_MAX;
        let is_fetched = self.checked(plan.fetch_within(&mut bytes_left))?;
        self.finish(plan.revision(), is_fetched, move || plan.run())
    }

    fn begin_txn(&self, txn: &Txn) -> Result<Read<TxnOutput>, ServeError> {
        let mut plan = {
            let state = self.shared.state.read();
            if state.auth().enabled() {
                state.permit_txn(&self.author(&state)?, txn)?;
            }
            if !state.is_short_txn(txn, SHORT_READ_KEYS_MAX) {
                return Ok(Read::Long(self.begin_long_txn(&state, txn)));
            }
            state.plan_txn(txn)?
        };

        let mut bytes_left = SHORT_READ_BYTES_MAX;
        let is_fetched = self.checked(plan.fetch_within(&mut bytes_left))?;
        self.finish(plan.revision(), is_fetched, move || plan.run())
    }

    /// Runs the rest of a plan: on another thread, if it has pairs left to fetch.
    fn finish<T: Send + 'static>(
        &self,
        revision: Revision,
        is_fetched: bool,
        run: impl FnOnce() -> Result<T, TableFault> + Send + 'static,
    ) -> Result<Read<T>, ServeError> {
        if is_fetched {
            return Ok(Read::Done((revision, self.checked(run())?)));
        }
        let store = self.clone();
        let job = offload(Lane::Reads, move || store.checked(run()));
        Ok(Read::Long(Box::pin(async move { Ok((revision, job.await??)) })))
    }

    /// Reports corruption that a read has found.
    pub(super) fn checked<T>(&self, result: Result<T, TableFault>) -> Result<T, ServeError> {
        Ok(result.inspect_err(|fault| self.report_corruption(fault))?)
    }

    fn count_range(&self, success: bool, begun: Instant) {
        self.shared.metrics.mvcc.ranges.inc();
        self.shared.metrics.requests.range_read(success, begun.elapsed());
    }

    async fn read_index(&self) -> Result<(), ServeError> {
        let (reader, index) = Waiter::new();
        self.shared.inbox.put_reader(reader)?;
        let index = index.await.map_err(|_| ServeError::Stopped)??;
        self.applied_up_to(index).await
    }

    /// Returns when the entry at this index is applied here.
    ///
    /// # Errors
    /// [`ServeError::Stopped`]: no more entries will be applied.
    pub(crate) async fn applied_up_to(&self, index: u64) -> Result<(), ServeError> {
        while self.shared.progress.applied() < index {
            let moved = self.shared.applied_changed.notified();
            tokio::pin!(moved);
            moved.as_mut().enable();
            if self.shared.progress.applied() >= index {
                return Ok(());
            }
            if self.shared.lifecycle.phase() == Phase::Stopped {
                return Err(ServeError::Stopped);
            }
            moved.await;
        }
        Ok(())
    }
}
