//! The writes of one command: applied to the index immediately, and to the tables together at the end.

use std::cell::OnceCell;

use bytes::Bytes;

use crate::command::{DeleteRange, KeyRange, Put, Range};
use crate::deferred::DeferredRange;
use crate::ids::{LeaseId, Position, Revision};
use crate::index::Mark;
use crate::range::{self, Shape, answer, choose};
use crate::record::{self, Marks};
use crate::response::{Event, KeyValue, RangeOutput};
use crate::state::State;
use crate::tables::{TableFault, TableOp, Tables};

/// A command in progress. All its changes belong to the next revision and are numbered in order, so change number n is
/// event number n.
pub(crate) struct Write<'s, T: Tables> {
    pub(crate) state: &'s mut State<T>,
    pub(crate) ops: Vec<TableOp>,
    events: Vec<Event>,
    /// The revision of the changes.
    next: Revision,
    records: OnceCell<T::Records>,
    reads: Reads,
    deferred: Vec<DeferredRange>,
}

/// When the pairs that a command asks for are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reads {
    Now,
    /// Previous pairs now, ranges after the command.
    RangesLater,
    Never,
}

impl<'s, T: Tables> Write<'s, T> {
    pub(crate) fn begin(state: &'s mut State<T>, reads: Reads) -> Self {
        let next = Revision(state.revision.0 + 1);
        // Most commands change one key.
        Self {
            state,
            ops: Vec::with_capacity(1),
            events: Vec::with_capacity(1),
            next,
            records: OnceCell::new(),
            reads,
            deferred: Vec::new(),
        }
    }

    pub(crate) fn end(self) -> (Vec<TableOp>, Vec<Event>, Vec<DeferredRange>) {
        (self.ops, self.events, self.deferred)
    }

    /// The revision that this command sees: the next one after its first change.
    pub(crate) fn revision(&self) -> Revision {
        if self.events.is_empty() { self.state.revision } else { self.next }
    }

    /// Stores a pair. The caller has checked the preconditions.
    pub(crate) fn put(&mut self, put: &Put) -> Result<Option<KeyValue>, TableFault> {
        let returns_old = put.prev_kv && self.reads != Reads::Never;
        let old = match returns_old || put.ignore_value || put.ignore_lease {
            true => self.current(&put.key)?,
            false => None,
        };
        let old_value = || old.as_ref().map_or_else(Bytes::new, |old| old.value.clone());
        let value = if put.ignore_value { old_value() } else { put.value.clone() };
        let old_lease = || old.as_ref().map_or(LeaseId(0), |old| old.lease);
        let lease = if put.ignore_lease { old_lease() } else { put.lease };
        let slot = self.state.leases.slot(lease);

        let at = self.next_position();
        let (before, after) = self.state.index.put(&put.key, Mark::live(at), slot);
        self.state.leases.moved(&put.key, before.and_then(|live| live.lease), slot);
        let marks = Marks { create: after.create, modified: at.main, version: after.version, lease };
        let new = record::live(&put.key, &value, marks);
        let kv = KeyValue {
            key: new.key,
            create_revision: marks.create,
            mod_revision: marks.modified,
            version: marks.version,
            value: new.value,
            lease,
        };
        self.ops.push(TableOp::PutRecord { at, tombstone: false, record: new.record });
        self.events.push(Event { delete: false, kv, prev: before.map(|live| live.at) });
        Ok(old.filter(|_| returns_old))
    }

    /// Deletes the keys of a range. Returns their number and, if requested, the previous pairs.
    pub(crate) fn delete_range(&mut self, delete: &DeleteRange) -> Result<(i64, Vec<KeyValue>), TableFault> {
        let mut before = Vec::new();
        if let KeyRange::One(key) = &delete.keys {
            before.extend(self.delete(key));
        } else {
            let found = self.state.index.range(&delete.keys);
            let keys: Vec<_> = found.filter(|(_, h)| h.live().is_some()).map(|(key, _)| key.to_vec()).collect();
            before.extend(keys.iter().filter_map(|key| self.delete(key)));
        }
        let deleted = before.len() as i64;
        if !delete.prev_kv || self.reads == Reads::Never {
            before.clear();
        }
        let prev = before.into_iter().map(|at| self.read(at, false)).collect::<Result<_, _>>()?;
        Ok((deleted, prev))
    }

    /// Deletes one key. Returns the position of its last value, or `None` if the key does not exist.
    pub(crate) fn delete(&mut self, key: &[u8]) -> Option<Position> {
        let at = self.next_position();
        let before = self.state.index.delete(key, Mark::tombstone(at))?;
        self.state.leases.moved(key, before.lease, None);
        let new = record::tombstone(key);
        let kv = KeyValue { key: new.key, mod_revision: at.main, ..KeyValue::default() };
        self.ops.push(TableOp::PutRecord { at, tombstone: true, record: new.record });
        self.events.push(Event { delete: true, kv, prev: Some(before.at) });
        Some(before.at)
    }

    /// Reads a range, including the writes of this command. The caller has checked the revision.
    pub(crate) fn range(&mut self, range: &Range) -> Result<RangeOutput, TableFault> {
        let earlier = range.revision.filter(|revision| revision.0 > 0);
        let before = earlier.map_or(self.next_position(), Position::after);
        if self.reads == Reads::RangesLater {
            self.deferred.push(DeferredRange { range: range.clone(), before });
        }
        if self.reads != Reads::Now {
            return Ok(RangeOutput::default());
        }

        let chosen = choose(&self.state.index, range, before);
        answer(chosen, Shape::of(range), |at, keys_only| self.read(at, keys_only))
    }

    fn current(&self, key: &[u8]) -> Result<Option<KeyValue>, TableFault> {
        let live = self.state.index.get(key).and_then(|history| history.live());
        live.map(|live| self.read(live.at, false)).transpose()
    }

    /// Reads one pair, either from history or from this command's writes, which are not in the tables yet.
    fn read(&self, at: Position, keys_only: bool) -> Result<KeyValue, TableFault> {
        if at.main != self.next.0 {
            return range::fetch(self.records.get_or_init(|| self.state.tables.records()), at, keys_only);
        }
        let mut kv = self.events[at.sub as usize].kv.clone();
        if keys_only {
            kv.value.clear();
        }
        Ok(kv)
    }

    fn next_position(&self) -> Position {
        let sub = u32::try_from(self.events.len()).expect("a request fits into memory");
        Position { main: self.next.0, sub }
    }
}
