//! A simple model of the state: a complete map of pairs for each revision.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use eyrie_state::*;

/// All pairs at one revision.
pub(crate) type Pairs = BTreeMap<Bytes, KeyValue>;

/// The model: `history[r]` has the pairs at revision r.
#[derive(Clone)]
pub(crate) struct Model {
    pub(crate) history: Vec<Pairs>,
    pub(crate) leases: BTreeSet<LeaseId>,
    pub(crate) compacted: i64,
}

impl Default for Model {
    fn default() -> Self {
        Self { history: vec![Pairs::new(), Pairs::new()], leases: BTreeSet::new(), compacted: -1 }
    }
}

/// The effect of one command on the pairs.
struct Attempt<'m> {
    model: &'m Model,
    pairs: Pairs,
    changes: Vec<(bool, Bytes)>,
}

impl Model {
    pub(crate) fn revision(&self) -> i64 {
        self.history.len() as i64 - 1
    }

    pub(crate) fn apply(&mut self, command: &Command) -> Result<CommandResponse, RequestError> {
        let mut attempt = Attempt { model: self, pairs: self.history.last().unwrap().clone(), changes: Vec::new() };
        let answer = match command {
            Command::Put(put) => attempt.check_put(put).map(|()| CommandResponse::Put { prev: attempt.put(put) }),
            Command::DeleteRange(delete) => {
                let (deleted, prev) = attempt.delete(delete);
                Ok(CommandResponse::DeleteRange { deleted, prev })
            }
            Command::Txn(txn) => attempt.txn(txn).map(CommandResponse::Txn),
            Command::LeaseRevoke { id } if !self.leases.contains(id) => Err(RequestError::LeaseNotFound),
            Command::LeaseRevoke { id } => {
                let keys: Vec<_> =
                    attempt.pairs.values().filter(|kv| kv.lease == *id).map(|kv| kv.key.clone()).collect();
                for key in keys {
                    attempt.delete(&DeleteRange { keys: KeyRange::One(key), prev_kv: false });
                }
                Ok(CommandResponse::LeaseRevoke)
            }
            Command::LeaseGrant { id, .. } if self.leases.contains(id) => Err(RequestError::LeaseExists),
            Command::LeaseGrant { id, ttl_secs } => Ok(CommandResponse::LeaseGrant { id: *id, ttl_secs: *ttl_secs }),
            Command::Compact { revision } if revision.0 <= self.compacted => Err(RequestError::Compacted),
            Command::Compact { revision } if revision.0 > self.revision() => Err(RequestError::FutureRevision),
            Command::Compact { .. } => Ok(CommandResponse::Compact),
            _ => unreachable!("the model does not speak of members and alarms"),
        };
        if answer.is_ok() {
            if !attempt.changes.is_empty() {
                let pairs = attempt.pairs;
                self.history.push(pairs);
            }
            match command {
                Command::LeaseGrant { id, .. } => drop(self.leases.insert(*id)),
                Command::LeaseRevoke { id } => drop(self.leases.remove(id)),
                Command::Compact { revision } => self.compacted = revision.0,
                _ => {}
            }
        }
        answer
    }

    pub(crate) fn get(&self, range: &Range) -> Result<RangeOutput, RequestError> {
        let revision = range.revision.map_or(0, |revision| revision.0);
        match revision {
            ..=0 => Ok(read(self.history.last().unwrap(), range)),
            revision if revision > self.revision() => Err(RequestError::FutureRevision),
            revision if revision < self.compacted => Err(RequestError::Compacted),
            revision => Ok(read(&self.history[revision as usize], range)),
        }
    }
}

impl Attempt<'_> {
    fn next(&self) -> i64 {
        self.model.revision() + 1
    }

    fn revision(&self) -> Revision {
        Revision(self.model.revision() + i64::from(!self.changes.is_empty()))
    }

    fn check_put(&self, put: &Put) -> Result<(), RequestError> {
        let before = self.model.history.last().unwrap();
        if (put.ignore_value || put.ignore_lease) && !before.contains_key(&put.key) {
            return Err(RequestError::KeyNotFound);
        }
        let leased = put.lease.0 == 0 || self.model.leases.contains(&put.lease);
        if leased { Ok(()) } else { Err(RequestError::LeaseNotFound) }
    }

    fn put(&mut self, put: &Put) -> Option<KeyValue> {
        let old = self.pairs.get(&put.key).cloned();
        let kv = KeyValue {
            key: put.key.clone(),
            create_revision: old.as_ref().map_or(self.next(), |old| old.create_revision),
            mod_revision: self.next(),
            version: old.as_ref().map_or(1, |old| old.version + 1),
            value: if put.ignore_value { old.as_ref().unwrap().value.clone() } else { put.value.clone() },
            lease: if put.ignore_lease { old.as_ref().unwrap().lease } else { put.lease },
        };
        self.pairs.insert(put.key.clone(), kv);
        self.changes.push((false, put.key.clone()));
        old.filter(|_| put.prev_kv)
    }

    fn delete(&mut self, delete: &DeleteRange) -> (i64, Vec<KeyValue>) {
        let doomed: Vec<_> = self.pairs.values().filter(|kv| inside(&delete.keys, &kv.key)).cloned().collect();
        for kv in &doomed {
            self.pairs.remove(&kv.key);
            self.changes.push((true, kv.key.clone()));
        }
        (doomed.len() as i64, if delete.prev_kv { doomed } else { vec![] })
    }

    fn txn(&mut self, txn: &Txn) -> Result<TxnOutput, RequestError> {
        let chosen = self.chosen(txn);
        for op in &chosen {
            if let Op::Put(put) = op {
                self.check_put(put)?;
            }
        }
        for op in &chosen {
            if let Op::Range(range) = op {
                self.model.get(range)?;
            }
        }
        Ok(self.run(txn))
    }

    fn chosen<'t>(&self, txn: &'t Txn) -> Vec<&'t Op> {
        let flat = |op: &'t Op| match op {
            Op::Txn(txn) => self.chosen(txn),
            op => vec![op],
        };
        self.branch(txn).1.iter().flat_map(flat).collect()
    }

    fn branch<'t>(&self, txn: &'t Txn) -> (bool, &'t [Op]) {
        let holds = txn.compare.iter().all(|compare| holds(self.model.history.last().unwrap(), compare));
        (holds, if holds { &txn.success } else { &txn.failure })
    }

    fn run(&mut self, txn: &Txn) -> TxnOutput {
        let (succeeded, ops) = self.branch(txn);
        let mut answers = Vec::new();
        for op in ops {
            answers.push(match op {
                Op::Range(range) => {
                    let answer = match range.revision {
                        Some(revision) if revision.0 > 0 => self.model.get(range).unwrap(),
                        _ => read(&self.pairs, range),
                    };
                    OpOutput::Range { revision: self.revision(), answer }
                }
                Op::Put(put) => {
                    let prev = self.put(put);
                    OpOutput::Put { revision: self.revision(), prev }
                }
                Op::DeleteRange(delete) => {
                    let (deleted, prev) = self.delete(delete);
                    OpOutput::DeleteRange { revision: self.revision(), deleted, prev }
                }
                Op::Txn(txn) => OpOutput::Txn(self.run(txn)),
            });
        }
        TxnOutput { succeeded, answers }
    }
}

fn inside(keys: &KeyRange, key: &Bytes) -> bool {
    match keys {
        KeyRange::One(one) => one == key,
        KeyRange::Span(from, to) => from <= key && key < to,
        KeyRange::From(from) => from <= key,
    }
}

fn holds(pairs: &Pairs, compare: &Compare) -> bool {
    let relation = |kv: &KeyValue| match &compare.target {
        CompareTarget::Version(n) => kv.version.cmp(n),
        CompareTarget::Create(n) => kv.create_revision.cmp(n),
        CompareTarget::Mod(n) => kv.mod_revision.cmp(n),
        CompareTarget::Lease(n) => kv.lease.0.cmp(n),
        CompareTarget::Value(value) => kv.value.cmp(value),
        CompareTarget::Unknown => 0.cmp(&0),
    };
    let holds = |kv: &KeyValue| match compare.result {
        CompareResult::Equal => relation(kv).is_eq(),
        CompareResult::NotEqual => relation(kv).is_ne(),
        CompareResult::Greater => relation(kv).is_gt(),
        CompareResult::Less => relation(kv).is_lt(),
        CompareResult::Unknown => true,
    };
    let found: Vec<_> = pairs.values().filter(|kv| inside(&compare.keys, &kv.key)).collect();
    match (found.is_empty(), &compare.target) {
        (true, CompareTarget::Value(_)) => false,
        (true, _) => holds(&KeyValue::default()),
        (false, _) => found.into_iter().all(holds),
    }
}

/// Handles only key order and limits; sorting and filters are covered by scripts.
fn read(pairs: &Pairs, range: &Range) -> RangeOutput {
    let mut kvs: Vec<_> = pairs.values().filter(|kv| inside(&range.keys, &kv.key)).cloned().collect();
    let count = kvs.len() as i64;
    if range.order == SortOrder::Descend {
        kvs.reverse();
    }
    if range.count_only {
        kvs.clear();
    }
    let more = range.limit > 0 && kvs.len() > range.limit;
    if more {
        kvs.truncate(range.limit);
    }
    RangeOutput { kvs, more, count }
}
