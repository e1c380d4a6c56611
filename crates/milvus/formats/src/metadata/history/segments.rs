//! The segments of a deployment, and what their changes mean for rows.

use std::collections::{BTreeMap, BTreeSet};

use crate::ids::{CollectionId, PartitionId, SegmentId, SegmentPath};
use crate::metadata::key::Key;
use crate::metadata::segment::{Segment, SegmentTable};
use crate::metadata::value::{SegmentLevel, SegmentState, Value};

/// All segments that have a key or logs.
#[derive(Debug, Default)]
pub(super) struct Segments(SegmentTable);

/// Totals of live segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Totals {
    pub(super) segments: i64,
    /// Rows, including those that `deletes` remove.
    pub(super) rows: i64,
    pub(super) deletes: i64,
    /// For one segment: whether its key says that it is dropped.
    is_dropped: bool,
}

/// What one revision did to the rows of one collection.
#[derive(Debug, Default)]
pub(super) struct RowChanges {
    pub(super) flushed: i64,
    pub(super) deleted: i64,
    /// Rows of dropped segments that are live again, as after the undo of a repair.
    pub(super) restored: i64,
    /// Rows in the results of compactions.
    pub(super) compacted: i64,
    /// The inputs of those compactions.
    pub(super) inputs: BTreeSet<SegmentId>,
    /// Rows of segments that were dropped without a compaction.
    pub(super) dropped: Vec<(SegmentPath, i64)>,
    /// Deletes moved from a level-zero segment to others, so they are not new.
    moved_deletes: bool,
}

impl Segments {
    /// Applies the new value of a segment's key or of a key with its logs.
    pub(super) fn set(&mut self, path: SegmentPath, key: &Key, value: Option<Value>) {
        let segment = self.0.get_or_leftover(path);
        match (key, value) {
            (Key::Logs(kind, _, field), value) => {
                segment.logs.entry(*kind).or_default().remove(field);
                if let Some(Value::Logs(logs)) = value {
                    segment.add(*kind, *field, &logs);
                }
            }
            (_, Some(Value::Segment(info))) => {
                // old releases store the logs in this value; they replace those of its last version
                let earlier = std::mem::take(&mut segment.logs);
                segment.take(*info);
                for (kind, fields) in earlier {
                    segment.logs.entry(kind).or_insert(fields);
                }
            }
            _ => segment.has_key = false,
        }
        if !segment.has_key && segment.logs.values().all(BTreeMap::is_empty) {
            self.0.remove(&path);
        }
    }

    /// The live segments of a collection.
    pub(super) fn of(&self, collection: CollectionId) -> impl Iterator<Item = (SegmentPath, Segment)> {
        self.0.of(collection).filter(|(_, segment)| segment.is_live())
    }

    /// The totals of a collection, or of one of its partitions.
    pub(super) fn totals(&self, collection: CollectionId, partition: Option<PartitionId>) -> Totals {
        let wanted = self.of(collection).filter(|(path, _)| partition.is_none_or(|id| id == path.partition));
        wanted.fold(Totals::default(), |sum, (_, segment)| sum.plus(&segment))
    }

    /// Whether a collection, or one of its partitions, has a segment whose key may not count all its rows yet.
    pub(super) fn has_unflushed(&self, collection: CollectionId, partition: Option<PartitionId>) -> bool {
        let mut wanted = self.of(collection).filter(|(path, _)| partition.is_none_or(|id| id == path.partition));
        wanted.any(|(_, segment)| segment.state.is_open())
    }

    /// The totals of one segment.
    pub(super) fn totals_of(&self, path: &SegmentPath) -> Totals {
        match self.0.get(path) {
            Some(segment) if segment.is_live() => Totals::default().plus(&segment),
            Some(segment) if segment.has_key && segment.state == SegmentState::Dropped => {
                Totals { is_dropped: true, ..Totals::default() }
            }
            _ => Totals::default(),
        }
    }

    /// Compares segments with their totals before a revision.
    pub(super) fn changes(&self, before: &BTreeMap<SegmentPath, Totals>) -> BTreeMap<CollectionId, RowChanges> {
        let mut all = BTreeMap::<CollectionId, RowChanges>::new();
        for (path, old) in before {
            let new = self.totals_of(path);
            let changes = all.entry(path.collection).or_default();
            let segment = self.0.get(path);
            let inputs = segment.as_ref().map_or(&[][..], |segment| &segment.compacted_from);
            // The segment of an import has an input too, its unsorted form; but its key is older than its rows.
            let is_result = segment.as_ref().is_some_and(|segment| segment.by_compaction);
            if new.segments == 0 {
                changes.moved_deletes |=
                    old.deletes > 0 && segment.as_ref().is_some_and(|one| one.level == SegmentLevel::L0);
                if old.rows > 0 && !self.was_compacted(path) {
                    changes.dropped.push((*path, old.rows));
                }
            } else if old.is_dropped {
                changes.restored = changes.restored.saturating_add(new.rows);
            } else if old.rows == 0 && !inputs.is_empty() && (old.segments == 0 || is_result) {
                changes.compacted = changes.compacted.saturating_add(new.rows);
                changes.inputs.extend(inputs.iter().flat_map(|input| self.visible_inputs(*path, *input)));
            } else {
                changes.flushed = changes.flushed.saturating_add(new.rows.saturating_sub(old.rows).max(0));
                changes.deleted = changes.deleted.saturating_add(new.deletes.saturating_sub(old.deletes).max(0));
            }
        }
        all.values_mut().filter(|changes| changes.moved_deletes).for_each(|changes| changes.deleted = 0);
        all
    }

    /// A clustering compaction marks none of its inputs, and its results are sorted before they become visible. So the
    /// live segment with their rows is a result of a result.
    fn was_compacted(&self, path: &SegmentPath) -> bool {
        let mut results = self.0.of(path.collection).filter(|(_, other)| other.compacted_from.contains(&path.segment));
        self.0.get(path).is_some_and(|segment| segment.compacted)
            || results.any(|(_, result)| result.is_live() || result.compacted)
    }

    /// An input of a segment; or its own inputs, if it was a step of a clustering that no query has seen.
    fn visible_inputs(&self, result: SegmentPath, input: SegmentId) -> Vec<SegmentId> {
        let hidden =
            self.0.get(&SegmentPath { segment: input, ..result }).filter(|one| !one.visible && one.by_compaction);
        hidden.map_or_else(|| vec![input], |step| step.compacted_from)
    }
}

impl Totals {
    fn plus(self, segment: &Segment) -> Self {
        Self {
            segments: self.segments + 1,
            rows: self.rows.saturating_add(segment.visible_rows()),
            deletes: self.deletes.saturating_add(segment.deletes()),
            is_dropped: false,
        }
    }
}
