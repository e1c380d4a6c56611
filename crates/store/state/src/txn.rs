//! Transactions: evaluate all conditions on the previous state, validate the selected branches, then run them.
//!
//! ```text
//! decide (nested conditions too) ─► check puts, then range revisions ─► run in order, reading own writes
//! ```
//! A transaction is never rejected after its first write.

use std::cell::OnceCell;
use std::cmp::Ordering;
use std::slice;

use crate::command::{Compare, CompareResult, CompareTarget, KeyRange, Op, Put, Range, Txn};
use crate::fatal::ReadError;
use crate::ids::Revision;
use crate::index::Live;
use crate::range::{self, RangePlan};
use crate::response::{OpOutput, RequestError, TxnOutput};
use crate::state::State;
use crate::tables::{Records, TableFault, Tables};
use crate::write::Write;

/// Conditions and operations of a small transaction.
const SMALL_TXN_MAX: usize = 16;

impl Txn {
    /// Whether both branches contain only range reads. As in etcd, a nested transaction always counts as a write.
    pub fn is_read_only(&self) -> bool {
        self.success.iter().chain(&self.failure).all(|op| matches!(op, Op::Range(_)))
    }

    /// Whether the transaction concerns only few keys, each by its name.
    pub(crate) fn is_small(&self) -> bool {
        let is_one = |keys: &KeyRange| matches!(keys, KeyRange::One(_));
        let ops = || self.success.iter().chain(&self.failure);
        self.compare.len() + ops().count() <= SMALL_TXN_MAX
            && self.compare.iter().all(|compare| is_one(&compare.keys))
            && ops().all(|op| match op {
                Op::Put(_) => true,
                Op::Range(range) => is_one(&range.keys),
                Op::DeleteRange(delete) => is_one(&delete.keys),
                Op::Txn(_) => false,
            })
    }

    /// Whether the transaction contains a put at any depth.
    pub(crate) fn puts(&self) -> bool {
        self.success.iter().chain(&self.failure).any(|op| match op {
            Op::Put(_) => true,
            Op::Txn(txn) => txn.puts(),
            Op::Range(_) | Op::DeleteRange(_) => false,
        })
    }

    fn branch(&self, succeeded: bool) -> &[Op] {
        if succeeded { &self.success } else { &self.failure }
    }
}

/// A read-only transaction with evaluated conditions. Its reads run later, without the lock.
#[derive(Debug, Clone)]
pub struct TxnPlan<R> {
    succeeded: bool,
    revision: Revision,
    pub(crate) ranges: Vec<RangePlan<R>>,
}

impl<T: Tables> State<T> {
    /// Evaluates the conditions of a read-only transaction. Under the lock, records are read only to compare values and
    /// leases.
    ///
    /// # Errors
    /// The revision of a range is compacted or in the future, or a record is corrupt.
    ///
    /// # Panics
    /// If the transaction is not [`Txn::is_read_only`].
    pub fn plan_txn(&self, txn: &Txn) -> Result<TxnPlan<T::Records>, ReadError> {
        assert!(txn.is_read_only(), "a transaction that writes goes through the log");
        let mut path = Vec::new();
        decide(self, txn, &OnceCell::new(), &mut path)?;
        let ranges = txn.branch(path[0]).iter().map(|op| match op {
            Op::Range(range) => {
                range_is_possible(self, range)?;
                self.plan_range(range)
            }
            _ => unreachable!("read-only"),
        });
        Ok(TxnPlan { succeeded: path[0], revision: self.revision, ranges: ranges.collect::<Result<_, _>>()? })
    }
}

impl<R: Records> TxnPlan<R> {
    /// The store's revision when the plan was made, for the response header.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Runs the reads of the selected branch.
    ///
    /// # Errors
    /// [`TableFault`] if a record is corrupt or missing.
    pub fn run(self) -> Result<TxnOutput, TableFault> {
        let revision = self.revision;
        let answers = self.ranges.into_iter().map(|plan| Ok(OpOutput::Range { revision, answer: plan.run()? }));
        Ok(TxnOutput { succeeded: self.succeeded, answers: answers.collect::<Result<_, TableFault>>()? })
    }
}

/// Runs a committed transaction.
pub(crate) fn execute<T: Tables>(
    write: &mut Write<'_, T>,
    txn: &Txn,
) -> Result<Result<TxnOutput, RequestError>, TableFault> {
    let mut path = Vec::new();
    decide(write.state, txn, &OnceCell::new(), &mut path)?;
    if let Err(rejection) = check(write.state, txn, &path) {
        return Ok(Err(rejection));
    }
    run(write, txn, &mut path.iter()).map(Ok)
}

/// Checks the preconditions of a put against the state before the command.
pub(crate) fn put_is_possible<T: Tables>(state: &State<T>, put: &Put) -> Result<(), RequestError> {
    if put.ignore_value || put.ignore_lease {
        let live = state.index.get(&put.key).and_then(|history| history.live());
        live.ok_or(RequestError::KeyNotFound)?;
    }
    if put.lease.0 != 0 && state.lease(put.lease).is_none() {
        return Err(RequestError::LeaseNotFound);
    }
    Ok(())
}

/// In a transaction, a negative revision counts as compacted; outside it means the current one. 0 means the current one
/// in both.
pub(crate) fn range_is_possible<T: Tables>(state: &State<T>, range: &Range) -> Result<(), RequestError> {
    let compacted = state.compacted().unwrap_or(Revision(-1));
    match range.revision {
        Some(revision) if revision.0 < 0 && revision < compacted => Err(RequestError::Compacted),
        revision => state.readable(revision).map(drop),
    }
}

/// Evaluates conditions, outermost transaction first, and records the selected branch of each transaction.
fn decide<T: Tables>(
    state: &State<T>,
    txn: &Txn,
    records: &OnceCell<T::Records>,
    path: &mut Vec<bool>,
) -> Result<(), TableFault> {
    let mut holds = true;
    for compare in &txn.compare {
        holds = holds && compare_holds(state, compare, records)?;
    }
    path.push(holds);
    for op in txn.branch(holds) {
        if let Op::Txn(nested) = op {
            decide(state, nested, records, path)?;
        }
    }
    Ok(())
}

fn compare_holds<T: Tables>(
    state: &State<T>,
    compare: &Compare,
    records: &OnceCell<T::Records>,
) -> Result<bool, TableFault> {
    let mut any = false;
    for live in state.index.range(&compare.keys).filter_map(|(_, history)| history.live()) {
        any = true;
        let ordering = match &compare.target {
            CompareTarget::Value(value) => pair(state, live, records)?.value.cmp(value),
            CompareTarget::Lease(lease) => pair(state, live, records)?.lease.0.cmp(lease),
            target => compare_numbers(target, live.version, live.create, live.at.main),
        };
        if !compare.result.holds(ordering) {
            return Ok(false);
        }
    }
    Ok(any || compare.holds_for(None))
}

pub(crate) fn compare_numbers(target: &CompareTarget, version: i64, create: i64, modified: i64) -> Ordering {
    match target {
        CompareTarget::Version(n) => version.cmp(n),
        CompareTarget::Create(n) => create.cmp(n),
        CompareTarget::Mod(n) => modified.cmp(n),
        CompareTarget::Value(_) | CompareTarget::Lease(_) | CompareTarget::Unknown => Ordering::Equal,
    }
}

fn pair<T: Tables>(
    state: &State<T>,
    live: Live,
    records: &OnceCell<T::Records>,
) -> Result<crate::response::KeyValue, TableFault> {
    range::fetch(records.get_or_init(|| state.records()), live.at, false)
}

impl CompareResult {
    pub(crate) fn holds(self, ordering: Ordering) -> bool {
        match self {
            CompareResult::Equal => ordering.is_eq(),
            CompareResult::NotEqual => ordering.is_ne(),
            CompareResult::Greater => ordering.is_gt(),
            CompareResult::Less => ordering.is_lt(),
            CompareResult::Unknown => true,
        }
    }
}

/// Validates the operations that will run: all puts first, then all ranges, as in etcd.
fn check<T: Tables>(state: &State<T>, txn: &Txn, path: &[bool]) -> Result<(), RequestError> {
    visit(txn, &mut path.iter(), &mut |op| match op {
        Op::Put(put) => put_is_possible(state, put),
        _ => Ok(()),
    })?;
    visit(txn, &mut path.iter(), &mut |op| match op {
        Op::Range(range) => range_is_possible(state, range),
        _ => Ok(()),
    })
}

fn visit(
    txn: &Txn,
    path: &mut slice::Iter<'_, bool>,
    check: &mut dyn FnMut(&Op) -> Result<(), RequestError>,
) -> Result<(), RequestError> {
    txn.branch(step(path)).iter().try_for_each(|op| match op {
        Op::Txn(nested) => visit(nested, path, check),
        op => check(op),
    })
}

fn run<T: Tables>(
    write: &mut Write<'_, T>,
    txn: &Txn,
    path: &mut slice::Iter<'_, bool>,
) -> Result<TxnOutput, TableFault> {
    let succeeded = step(path);
    let ops = txn.branch(succeeded);
    let mut answers = Vec::with_capacity(ops.len());
    for op in ops {
        answers.push(match op {
            Op::Range(range) => {
                let answer = write.range(range)?;
                OpOutput::Range { revision: write.revision(), answer }
            }
            Op::Put(put) => {
                let prev = write.put(put)?;
                OpOutput::Put { revision: write.revision(), prev }
            }
            Op::DeleteRange(delete) => {
                let (deleted, prev) = write.delete_range(delete)?;
                OpOutput::DeleteRange { revision: write.revision(), deleted, prev }
            }
            Op::Txn(nested) => OpOutput::Txn(run(write, nested, path)?),
        });
    }
    Ok(TxnOutput { succeeded, answers })
}

fn step(path: &mut slice::Iter<'_, bool>) -> bool {
    *path.next().expect("every transaction that runs was decided")
}
