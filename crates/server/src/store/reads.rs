//! Linearizable and local reads.

use std::time::Instant;

use eyrie_state::{Range, RangeOutput, Revision, Txn, TxnOutput};

use crate::errors::ServeError;
use crate::lifecycle::Phase;
use crate::node::completions::Waiter;
use crate::store::Store;

impl Store {
    /// Waits until reads see every write that was acknowledged before the call.
    ///
    /// # Errors
    /// No leader confirmed the read index in time.
    pub async fn linearize(&self) -> Result<(), ServeError> {
        // A single voter cannot have been replaced: everything acknowledged is applied here.
        if self.shared.progress.is_alone() && self.shared.progress.leads_and_caught_up() {
            return Ok(());
        }
        let read_index = Box::pin(tokio::time::timeout(self.rules.request_timeout, self.read_index()));
        read_index.await.map_err(|_| ServeError::Timeout)?
    }

    /// Reads keys from the current state.
    ///
    /// # Errors
    /// The request is invalid or not permitted, or the tables are corrupt.
    pub fn range(&self, range: &Range) -> Result<(Revision, RangeOutput), ServeError> {
        self.shared.metrics.mvcc.ranges.inc();
        let begun = Instant::now();
        let result = self.read_range(range);
        self.shared.metrics.requests.range_read(result.is_ok(), begun.elapsed());
        result
    }

    fn read_range(&self, range: &Range) -> Result<(Revision, RangeOutput), ServeError> {
        let plan = self.read(|state| {
            self.permit_read(state, &range.keys)?;
            Ok::<_, ServeError>(state.plan_range(range)?)
        })?;
        let revision = plan.revision();
        let answer = plan.run().inspect_err(|fault| self.report_corruption(fault))?;
        Ok((revision, answer))
    }

    /// Runs a read-only transaction on the current state.
    ///
    /// # Errors
    /// The request is invalid or not permitted, or the tables are corrupt.
    pub fn read_txn(&self, txn: &Txn) -> Result<(Revision, TxnOutput), ServeError> {
        self.shared.metrics.mvcc.txns.inc();
        let plan = self.read(|state| {
            if state.auth().enabled() {
                state.permit_txn(&self.author(state)?, txn)?;
            }
            Ok::<_, ServeError>(state.plan_txn(txn)?)
        })?;
        let revision = plan.revision();
        let answer = plan.run().inspect_err(|fault| self.report_corruption(fault))?;
        Ok((revision, answer))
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
