//! Compares a database with the log entries that it has already applied.
//!
//! The state before these entries is gone, so they cannot be replayed. But if the last entry that touches a key writes
//! it unconditionally, the key must have that value. This verifies etcd's database, and corrects a damaged one.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use eyrie_state::{AuthChange, AuthoredCommand, Command, KeyRange, KeyValue, LeaseId, Op, Put, Txn};

use super::log::{Action, LogEntry};

/// One write of a command.
#[derive(Debug, Clone, Copy)]
pub(super) enum Write<'a> {
    Put(&'a Put),
    Delete(&'a KeyRange),
}

/// What the log says about the keys of a database.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    /// Keys that have the value of their last write.
    pub confirmed: BTreeSet<Bytes>,
    /// The other keys whose last write is known, with its value; `None` for a deletion.
    pub corrections: BTreeMap<Bytes, Option<Bytes>>,
}

/// Compares the keys with `entries`, which end at the database's position. `is_permitted` judges by the users there.
pub(super) fn compare(
    live: &BTreeMap<Bytes, KeyValue>,
    entries: &[&LogEntry],
    is_permitted: impl Fn(&AuthoredCommand) -> bool,
) -> Comparison {
    // Before a change of users or alarms, nothing tells whether a write was refused.
    let first = entries.iter().rposition(|entry| changes_what_is_refused(&entry.action)).map_or(0, |last| last + 1);

    // `None` for a key whose last write is not known.
    let mut last: BTreeMap<Bytes, Option<Option<&Bytes>>> = live.keys().map(|key| (key.clone(), None)).collect();
    for entry in &entries[first..] {
        let Action::Apply(request) = &entry.action else { continue };
        let is_certain = is_unconditional(&request.command) && is_permitted(request);
        for write in touched_keys(&entry.action) {
            match write {
                Write::Put(put) => drop(last.insert(put.key.clone(), is_certain.then_some(Some(&put.value)))),
                Write::Delete(keys) => {
                    last.range_mut::<Bytes, _>(bounds(keys)).for_each(|(_, value)| *value = is_certain.then_some(None));
                }
            }
        }
    }

    let mut comparison = Comparison::default();
    for (key, value) in last.into_iter().filter_map(|(key, value)| Some((key, value?))) {
        match (live.get(&key), value) {
            (None, None) => {}
            (Some(pair), Some(value)) if pair.value == value && pair.lease == LeaseId(0) => {
                comparison.confirmed.insert(key);
            }
            _ => drop(comparison.corrections.insert(key, value.cloned())),
        }
    }
    comparison
}

/// Whether one of the entries may have put this pair.
pub(super) fn puts<'a>(mut entries: impl Iterator<Item = &'a LogEntry>, pair: &KeyValue) -> bool {
    let is_it = |write: &Write<'_>| matches!(write, Write::Put(put) if put.key == pair.key && (put.ignore_value || put.value == pair.value));
    entries.any(|entry| touched_keys(&entry.action).iter().any(is_it))
}

/// The writes of an entry, in all branches. Revoking a lease is not among them: it deletes only keys with a lease.
pub(super) fn touched_keys(action: &Action) -> Vec<Write<'_>> {
    fn add<'a>(txn: &'a Txn, writes: &mut Vec<Write<'a>>) {
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                Op::Range(_) => {}
                Op::Put(put) => writes.push(Write::Put(put)),
                Op::DeleteRange(delete) => writes.push(Write::Delete(&delete.keys)),
                Op::Txn(nested) => add(nested, writes),
            }
        }
    }

    let mut writes = Vec::new();
    if let Action::Apply(request) = action {
        match &request.command {
            Command::Put(put) => writes.push(Write::Put(put)),
            Command::DeleteRange(delete) => writes.push(Write::Delete(&delete.keys)),
            Command::Txn(txn) => add(txn, &mut writes),
            _ => {}
        }
    }
    writes
}

/// Whether the command has the same effect on every state, if it is permitted.
pub(super) fn is_unconditional(command: &Command) -> bool {
    let is_plain = |put: &Put| put.lease == LeaseId(0) && !put.ignore_value && !put.ignore_lease;
    match command {
        Command::Put(put) => is_plain(put),
        Command::Txn(txn) => {
            let is_certain = |op: &Op| match op {
                Op::Put(put) => is_plain(put),
                Op::DeleteRange(_) => true,
                Op::Range(range) => range.revision.is_none(),
                Op::Txn(_) => false,
            };
            txn.compare.is_empty() && txn.failure.is_empty() && txn.success.iter().all(is_certain)
        }
        _ => true,
    }
}

fn changes_what_is_refused(action: &Action) -> bool {
    match action {
        Action::Nothing => false,
        Action::Unknown(_) => true,
        Action::Apply(request) => match &request.command {
            Command::Auth(change) => !matches!(change, AuthChange::Token { .. }),
            other => matches!(other, Command::AlarmActivate { .. } | Command::AlarmDeactivate { .. }),
        },
    }
}

fn bounds(keys: &KeyRange) -> (Bound<&Bytes>, Bound<&Bytes>) {
    match keys {
        KeyRange::One(key) => (Bound::Included(key), Bound::Included(key)),
        KeyRange::Span(from, to) => (Bound::Included(from), Bound::Excluded(to.max(from))),
        KeyRange::From(from) => (Bound::Included(from), Bound::Unbounded),
    }
}
