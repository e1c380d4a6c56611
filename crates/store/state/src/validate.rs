//! Validation of requests when they are received. Does not need the state.

use std::collections::BTreeMap;

use crate::command::{Compare, DeleteRange, KeyRange, Op, Put, Range, Txn};
use crate::limits::{LEASE_TTL_SECS_MAX, TXN_DEPTH_MAX};
use crate::range_set::RangeSet;
use crate::response::RequestError;

/// Requires a key, and no value or lease together with the option to keep the current one.
///
/// # Errors
/// The [`RequestError`] for the client.
pub fn put(put: &Put) -> Result<(), RequestError> {
    if put.key.is_empty() {
        return Err(RequestError::EmptyKey);
    }
    if put.ignore_value && !put.value.is_empty() {
        return Err(RequestError::ValueProvided);
    }
    if put.ignore_lease && put.lease.0 != 0 {
        return Err(RequestError::LeaseProvided);
    }
    Ok(())
}

/// Requires a key.
///
/// # Errors
/// The [`RequestError`] for the client.
pub fn range(range: &Range) -> Result<(), RequestError> {
    keys(&range.keys)
}

/// Requires a key.
///
/// # Errors
/// The [`RequestError`] for the client.
pub fn delete(delete: &DeleteRange) -> Result<(), RequestError> {
    keys(&delete.keys)
}

/// Checks that the TTL does not exceed the maximum.
///
/// # Errors
/// The [`RequestError`] for the client.
pub fn lease_ttl(ttl_secs: i64) -> Result<(), RequestError> {
    if ttl_secs > LEASE_TTL_SECS_MAX { Err(RequestError::LeaseTtlTooLarge) } else { Ok(()) }
}

/// Checks that a transaction has at most `ops_max` operations (nested transactions count towards the same limit), that
/// every operation is valid, and that no branch changes a key twice.
///
/// # Errors
/// The first [`RequestError`] in etcd's order of checks.
pub fn txn(txn: &Txn, ops_max: usize) -> Result<(), RequestError> {
    check_structure(txn, ops_max, TXN_DEPTH_MAX)?;
    changes(&txn.success)?;
    changes(&txn.failure)?;
    Ok(())
}

fn check_structure(txn: &Txn, ops_max: usize, depth_left: usize) -> Result<(), RequestError> {
    let ops = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    if ops > ops_max || depth_left == 0 {
        return Err(RequestError::TooManyOps);
    }
    txn.compare.iter().try_for_each(|Compare { keys: compared, .. }| keys(compared))?;
    txn.success.iter().chain(&txn.failure).try_for_each(|op| match op {
        Op::Range(op) => range(op),
        Op::Put(op) => put(op),
        Op::DeleteRange(op) => delete(op),
        Op::Txn(nested) => check_structure(nested, ops_max - ops, depth_left - 1),
    })
}

fn keys(keys: &KeyRange) -> Result<(), RequestError> {
    let (KeyRange::One(first) | KeyRange::Span(first, _) | KeyRange::From(first)) = keys;
    if first.is_empty() { Err(RequestError::EmptyKey) } else { Ok(()) }
}

/// The changes of one branch.
#[derive(Default)]
struct Changes<'a> {
    /// Keys that are put, and whether the put keeps the previous value or lease.
    puts: BTreeMap<&'a [u8], bool>,
    /// Deleted ranges that no put may overlap.
    deletes: RangeSet,
    /// Unbounded deletes. As in etcd, a later put may overlap them unless it keeps the previous value or lease.
    unbounded_deletes: RangeSet,
}

/// Collects the changes of a list of operations.
///
/// The two branches of a nested transaction may put the same key, since only one runs; any other duplicate change is
/// rejected. As in etcd, deletes of nested transactions affect only later operations. etcd does not detect an overlap
/// with an unbounded delete (delete all, then put), and clients may rely on that; such a transaction is rejected only
/// where etcd would crash.
fn changes(ops: &[Op]) -> Result<Changes<'_>, RequestError> {
    let mut all = Changes::default();
    for op in ops {
        if let Op::DeleteRange(delete) = op {
            all.delete(&delete.keys);
        }
    }
    for op in ops {
        let Op::Txn(nested) = op else { continue };
        let success = changes(&nested.success)?;
        let failure = changes(&nested.failure)?;
        for (key, keeps_previous) in success.puts.iter().chain(&failure.puts) {
            all.may_put(key, *keeps_previous)?;
        }
        for branch in [success, failure] {
            for (key, keeps_previous) in branch.puts {
                *all.puts.entry(key).or_default() |= keeps_previous;
            }
            all.deletes.extend(branch.deletes);
            all.unbounded_deletes.extend(branch.unbounded_deletes);
        }
    }
    for op in ops {
        let Op::Put(put) = op else { continue };
        let keeps_previous = put.ignore_value || put.ignore_lease;
        all.may_put(&put.key, keeps_previous)?;
        all.puts.insert(&put.key, keeps_previous);
    }
    Ok(all)
}

impl Changes<'_> {
    fn delete(&mut self, keys: &KeyRange) {
        match keys {
            KeyRange::One(key) => self.deletes.insert_key(key),
            KeyRange::Span(from, to) if from < to => self.deletes.insert(from.clone(), Some(to.clone())),
            KeyRange::Span(..) => {}
            KeyRange::From(from) => self.unbounded_deletes.insert(from.clone(), None),
        }
    }

    fn may_put(&self, key: &[u8], keeps_previous: bool) -> Result<(), RequestError> {
        let duplicate = self.puts.contains_key(key)
            || self.deletes.contains(key)
            || (keeps_previous && self.unbounded_deletes.contains(key));
        if duplicate { Err(RequestError::DuplicateKey) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::command::CompareResult;
    use crate::command::CompareTarget;

    fn key(text: &str) -> Bytes {
        Bytes::copy_from_slice(text.as_bytes())
    }
    fn p(text: &str) -> Op {
        Op::Put(Put { key: key(text), ..Put::default() })
    }
    fn d(from: &str, to: &str) -> Op {
        let keys = match to {
            "" => KeyRange::One(key(from)),
            "\0" => KeyRange::From(key(from)),
            to => KeyRange::Span(key(from), key(to)),
        };
        Op::DeleteRange(DeleteRange { keys, prev_kv: false })
    }
    fn nested(success: Vec<Op>, failure: Vec<Op>) -> Op {
        Op::Txn(Txn { compare: vec![], success, failure })
    }
    fn of(success: Vec<Op>) -> Result<(), RequestError> {
        txn(&Txn { compare: vec![], success, failure: vec![] }, 128)
    }

    const DUPLICATE: Result<(), RequestError> = Err(RequestError::DuplicateKey);

    #[test]
    fn no_branch_changes_a_key_twice() {
        assert_eq!(of(vec![p("a"), p("a")]), DUPLICATE);
        assert_eq!(of(vec![p("b"), d("a", "c")]), DUPLICATE);
        assert_eq!(of(vec![d("a", "c"), p("b")]), DUPLICATE);
        assert_eq!(of(vec![d("a", "c"), p("c")]), Ok(()));
        assert_eq!(of(vec![d("b", "\0"), p("a")]), Ok(()));
        assert_eq!(of(vec![d("a", "c"), d("b", "d"), d("b", "")]), Ok(()));
        assert_eq!(of(vec![d("x", "y"), d("a", "c"), d("b", "e"), d("g", "h"), p("d")]), DUPLICATE);
        assert_eq!(of(vec![d("x", "y"), d("a", "c"), d("b", "e"), d("g", "h"), p("e"), p("f")]), Ok(()));
    }

    #[test]
    fn a_put_may_follow_an_unbounded_delete_unless_it_keeps_the_value() {
        let keep = |text| Op::Put(Put { key: key(text), ignore_value: true, ..Put::default() });
        assert_eq!(of(vec![d("b", "\0"), p("c")]), Ok(()));
        assert_eq!(of(vec![d("b", "\0"), keep("c")]), DUPLICATE);
        assert_eq!(of(vec![d("b", "\0"), nested(vec![keep("c")], vec![p("c")])]), DUPLICATE);
        assert_eq!(of(vec![nested(vec![d("b", "\0")], vec![]), keep("c")]), DUPLICATE);
        assert_eq!(of(vec![d("b", "\0"), keep("a")]), Ok(()));
        assert_eq!(of(vec![d("c", "a"), p("c"), p("b")]), Ok(()));
    }

    #[test]
    fn branches_of_a_nested_transaction_may_change_the_same_key() {
        assert_eq!(of(vec![nested(vec![p("a")], vec![p("a")])]), Ok(()));
        assert_eq!(of(vec![nested(vec![p("a")], vec![p("b")]), p("b")]), DUPLICATE);
        assert_eq!(of(vec![nested(vec![p("a")], vec![]), nested(vec![], vec![p("a")])]), DUPLICATE);
        assert_eq!(of(vec![nested(vec![d("a", "")], vec![]), nested(vec![], vec![p("a")])]), DUPLICATE);
        assert_eq!(of(vec![nested(vec![d("a", "")], vec![]), p("a")]), DUPLICATE);
        // As in etcd, only earlier operations are checked; the put comes first, so nothing is lost.
        assert_eq!(of(vec![nested(vec![p("a")], vec![]), nested(vec![d("a", "")], vec![])]), Ok(()));
    }

    #[test]
    fn nested_operations_count_towards_the_limit() {
        let many = |n: usize| (0..n).map(|i| p(&i.to_string())).collect::<Vec<_>>();
        assert_eq!(of(many(128)), Ok(()));
        assert_eq!(of(many(129)), Err(RequestError::TooManyOps));
        assert_eq!(of(vec![nested(many(127), vec![])]), Ok(()));
        assert_eq!(of(vec![nested(many(128), vec![])]), Err(RequestError::TooManyOps));
    }

    #[test]
    fn depth_is_limited() {
        let deep = (0..TXN_DEPTH_MAX).fold(p("a"), |op, _| nested(vec![op], vec![]));
        let Op::Txn(deep) = deep else { unreachable!() };
        assert_eq!(txn(&deep, usize::MAX), Ok(()));
        let deeper = Txn { success: vec![Op::Txn(deep)], ..Txn::default() };
        assert_eq!(txn(&deeper, usize::MAX), Err(RequestError::TooManyOps));
    }

    #[test]
    fn keys_are_never_empty() {
        let empty = Compare {
            keys: KeyRange::One(Bytes::new()),
            result: CompareResult::Equal,
            target: CompareTarget::Version(0),
        };
        assert_eq!(txn(&Txn { compare: vec![empty], ..Txn::default() }, 128), Err(RequestError::EmptyKey));
        assert_eq!(of(vec![p("")]), Err(RequestError::EmptyKey));
        assert_eq!(of(vec![d("", "\0")]), Err(RequestError::EmptyKey));
        let put_both = Put { key: key("a"), value: key("v"), ignore_value: true, ..Put::default() };
        assert_eq!(put(&put_both), Err(RequestError::ValueProvided));
    }
}
