//! Reads that visit many keys. They run on other threads, and hold the state's lock for a few keys at a time.
//!
//! Leaving the client thread is not enough: a write that waits for the lock makes all later readers wait, and lease renewals
//! are among them.

use std::sync::Arc;
use std::time::Instant;

use eyrie_state::{
    Compare, CompareTarget, KeyValue, Op, OpOutput, Range, RangeOutput, RangeSelection, RequestError, Revision, Txn,
    TxnOutput,
};
use futures::future::BoxFuture;
use tonic::Code;

use crate::errors::ServeError;
use crate::limits::{LONG_READ_TURN, RANGE_PART_BYTES, RANGE_PART_KEYS, RESPONSE_BYTES_MAX};
use crate::node::RevisionPin;
use crate::offload::{Lane, offload};
use crate::store::Store;
use crate::types::DurableState;

/// Yields the store's revision at the beginning of the read, and the result at that time.
pub(super) type LongRead<T> = BoxFuture<'static, Result<(Revision, T), ServeError>>;

/// The ranges of a branch, each with the revision to read; or why the branch cannot run.
type Branch = Result<Vec<(Range, Revision)>, RequestError>;

/// Reads revisions that compaction keeps meanwhile.
struct PinnedReader {
    store: Store,
    pin: RevisionPin,
}

impl Store {
    /// Begins a range whose permission is checked.
    pub(super) fn begin_long_range(
        &self,
        state: &DurableState,
        range: &Range,
    ) -> Result<LongRead<RangeOutput>, ServeError> {
        let current = state.revision();
        let revision = state.readable(range.revision)?;
        let reader = self.pin(revision);

        let range = range.clone();
        let job = offload(Lane::Reads, move || reader.read_range(&range, revision));
        Ok(Box::pin(async move { Ok((current, job.await??)) }))
    }

    /// Begins a read-only transaction whose permissions are checked.
    pub(super) fn begin_long_txn(&self, state: &DurableState, txn: &Txn) -> LongRead<TxnOutput> {
        let current = state.revision();
        let resolve = |ops: &[Op]| -> Branch {
            let ranges = ops.iter().filter_map(|op| if let Op::Range(range) = op { Some(range) } else { None });
            ranges.map(|range| Ok((range.clone(), state.readable_in_txn(range)?))).collect()
        };
        let branches = [resolve(&txn.success), resolve(&txn.failure)];

        let revisions = branches.iter().flatten().flatten().map(|(_, revision)| *revision);
        let reader = Arc::new(self.pin(revisions.fold(current, Revision::min)));
        Box::pin(run_txn(reader, current, txn.compare.clone(), branches))
    }

    /// To be called under the state's lock.
    fn pin(&self, oldest: Revision) -> PinnedReader {
        PinnedReader { store: self.clone(), pin: self.shared.pinned_revisions.pin(oldest) }
    }
}

async fn run_txn(
    reader: Arc<PinnedReader>,
    current: Revision,
    compares: Vec<Compare>,
    [success, failure]: [Branch; 2],
) -> Result<(Revision, TxnOutput), ServeError> {
    let comparer = reader.clone();
    let results = map_in_turns(compares, move |compare| comparer.compare_holds(&compare, current)).await?;
    let succeeded = results.into_iter().all(|holds| holds);
    let ranges = if succeeded { success? } else { failure? };

    let mut response_bytes = 0;
    let read = move |(range, revision): (Range, Revision)| {
        let answer = reader.read_range(&range, revision)?;
        let size = |kv: &KeyValue| size_of::<KeyValue>() + kv.key.len() + kv.value.len();
        response_bytes += answer.kvs.iter().map(size).sum::<usize>();
        if response_bytes > RESPONSE_BYTES_MAX {
            let text =
                format!("grpc: trying to send message larger than max ({response_bytes} vs. {RESPONSE_BYTES_MAX})");
            return Err(ServeError::other(Code::ResourceExhausted, text));
        }
        Ok(OpOutput::Range { revision: current, answer })
    };
    Ok((current, TxnOutput { succeeded, answers: map_in_turns(ranges, read).await? }))
}

/// Maps items on another thread. Between turns other reads run, and dropping the future ends the work.
async fn map_in_turns<I: Send + 'static, O: Send + 'static>(
    items: Vec<I>,
    mut map: impl FnMut(I) -> Result<O, ServeError> + Send + 'static,
) -> Result<Vec<O>, ServeError> {
    let mut results = Vec::with_capacity(items.len());
    let mut items = items.into_iter();
    while items.len() > 0 {
        let turn = move || {
            let begun = Instant::now();
            while begun.elapsed() < LONG_READ_TURN
                && let Some(item) = items.next()
            {
                results.push(map(item)?);
            }
            Ok::<_, ServeError>((items, map, results))
        };
        (items, map, results) = offload(Lane::Reads, turn).await??;
    }
    Ok(results)
}

impl PinnedReader {
    fn read_range(&self, range: &Range, revision: Revision) -> Result<RangeOutput, ServeError> {
        let mut selection = RangeSelection::new(range, revision);
        loop {
            if let Some(plan) = self.lock(revision, |state| state.select(&mut selection, RANGE_PART_KEYS))? {
                return self.store.checked(plan.run());
            }
        }
    }

    fn compare_holds(&self, compare: &Compare, revision: Revision) -> Result<bool, ServeError> {
        let keys_only = !matches!(compare.target, CompareTarget::Value(_));
        let mut rest = Some(compare.keys.clone());
        let mut has_pairs = false;
        while let Some(keys) = rest {
            let plan = self.lock(revision, |state| state.plan_part(keys, revision, RANGE_PART_KEYS))?;
            let part = self.store.checked(plan.run(usize::MAX, RANGE_PART_BYTES, keys_only))?;
            if !part.kvs.iter().all(|kv| compare.holds_for(Some(kv))) {
                return Ok(false);
            }
            has_pairs |= !part.kvs.is_empty();
            rest = part.rest;
        }
        Ok(has_pairs || compare.holds_for(None))
    }

    /// Runs `read` on the state, if it still has the revision.
    fn lock<R>(&self, revision: Revision, read: impl FnOnce(&DurableState) -> R) -> Result<R, ServeError> {
        self.store.read(|state| {
            if self.pin.is_released() {
                state.readable(Some(revision))?;
            }
            Ok(read(state))
        })
    }
}
