//! Decides from all writes of one primary key what an undo does with it.
//!
//! The *wanted* rows never depend on the undo's own writes, and the *actual* rows include them. So the same comparison
//! gives the first write, the rest of an interrupted undo, and the repair after a race with the application.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use serde::Serialize;

use super::change_list::ChangeList;
use crate::data::delete_rule::{message_reaches, removes_row};
use crate::ids::{HybridTs, PartitionId};

/// The partition of a delete or a request that names none.
pub(super) const ANY_PARTITION: PartitionId = PartitionId(-1);

/// The values of a row, which the caller keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredRow {
    /// A hash of the values, without the key.
    pub digest: std::num::NonZeroU64,
    /// Where they are.
    pub offset: u64,
}

/// An insert or a delete of one key. An upsert is both, with the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change {
    /// When it took effect.
    pub time: HybridTs,
    /// The change's partition; for a delete in all of them, 0 or less.
    pub partition: PartitionId,
    /// The inserted row; `None` for a delete.
    pub row: Option<StoredRow>,
}

/// The requests that an earlier undo has taken back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Undone {
    pub period: RangeInclusive<HybridTs>,
    /// The requests' times, unless they are all requests of the period.
    pub requests: Option<Arc<BTreeSet<HybridTs>>>,
}

/// What is undone, and what is known of the collection.
#[derive(Clone, Debug)]
pub struct Rules {
    /// The times of the writes to undo.
    pub period: RangeInclusive<HybridTs>,
    /// If set, only the requests with these times are undone.
    pub requests: Option<BTreeSet<HybridTs>>,
    /// The times of the undo's own requests.
    pub own: BTreeSet<HybridTs>,
    /// The requests of finished undos, each with the requests that it has taken back.
    pub earlier_undos: BTreeMap<HybridTs, Undone>,
    /// The last of those times for each undo. By then, it has also taken back the requests that had changed nothing.
    pub undo_ends: Vec<HybridTs>,
    /// Where the vectors are that a model has computed for a row, by the offset of the row.
    pub computed: BTreeMap<u64, StoredRow>,
    /// Whether new rows are removed.
    pub removes_inserts: bool,
    /// The partitions that exist now.
    pub partitions: BTreeSet<PartitionId>,
    /// Whether Milvus chooses the partition of a row.
    pub has_partition_key: bool,
    /// Rows from before this time have outlived the collection's TTL.
    pub expired_before: HybridTs,
    /// Rows from before this time had expired when the period began.
    pub expired_at_start: HybridTs,
}

/// What the period did to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// The key's row was gone afterwards.
    Deleted,
    /// The key's row had other values afterwards.
    Overwritten,
    /// The key got a row where it had none.
    Inserted,
}

/// What the undo does with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Fate {
    /// The key gets its earlier values back.
    Restore,
    /// The key's new row is removed.
    Remove,
    /// The key's new row stays.
    KeepNew,
    /// The key was written after the period.
    WrittenLater,
    /// The key was deleted after the period.
    DeletedLater,
    /// The partition of its earlier row no longer exists.
    PartitionDropped,
    /// The key's earlier row would have expired by now.
    Expired,
}

/// A write that brings one partition closer to what is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// The partition; -1 if Milvus chooses it.
    pub partition: PartitionId,
    /// The row to write; `None` to delete.
    pub row: Option<StoredRow>,
    /// Whether the key has a row there now.
    pub has_row: bool,
    /// Whether such rows stay. Milvus allows several rows with one key; they come back one by one, the oldest first.
    pub is_appended: bool,
}

/// The known writes of one key, in any order.
#[derive(Clone, Debug, Default)]
pub struct KeyHistory(ChangeList);

impl Undone {
    /// Whether the request with this time is one of them.
    pub fn contains(&self, time: &HybridTs) -> bool {
        self.period.contains(time) && self.requests.as_ref().is_none_or(|requests| requests.contains(time))
    }
}

impl Rules {
    /// Whether the request with this time is to be undone.
    pub fn selects(&self, time: HybridTs) -> bool {
        let is_listed = self.requests.as_ref().is_none_or(|requests| requests.contains(&time));
        self.period.contains(&time) && is_listed && !self.own.contains(&time)
    }

    /// The partition that a request names for a row of this one.
    pub fn target_in(&self, partition: PartitionId) -> PartitionId {
        if self.has_partition_key { ANY_PARTITION } else { partition }
    }
}

impl Change {
    fn removes(&self, row: &Change) -> bool {
        self.row.is_none() && removes_row(self.time, row.time) && self.reaches(row)
    }

    fn reaches(&self, row: &Change) -> bool {
        message_reaches(self.partition, row.partition)
    }
}

impl KeyHistory {
    /// Adds a write. One request may insert a key several times.
    pub fn add(&mut self, change: Change) {
        self.0.add(change);
    }

    /// The known rows of one request.
    pub fn list_inserts(&self, time: HybridTs, partition: PartitionId) -> impl Iterator<Item = StoredRow> {
        self.0
            .iter()
            .filter(move |change| (change.time, change.partition) == (time, partition))
            .filter_map(|change| change.row)
    }

    /// Whether the key had a row before the period.
    pub fn had_row(&self, rules: &Rules) -> bool {
        !self.list_rows(&|time| (rules.expired_at_start..*rules.period.start()).contains(&time)).is_empty()
    }

    /// Whether a row of a binlog with this time and partition is not known yet, and may be the state before the period.
    pub fn may_need(&self, rules: &Rules, time: HybridTs, partition: PartitionId) -> bool {
        let row = Change { time, partition, row: None };
        let start = *rules.period.start();
        time < start
            && self.list_inserts(time, partition).next().is_none()
            && !self.0.iter().any(|change| change.time < start && change.removes(&row))
    }

    /// What the period did, and what follows from that; `None` if it left the key as it was.
    pub fn judge(&self, rules: &Rules) -> Option<(Effect, Fate)> {
        let period = self.find_period(rules)?;
        let before = self.list_rows(&|time| (rules.expired_at_start..*period.start()).contains(&time));
        let after = self.list_rows(&|time| (rules.expired_at_start..=*period.end()).contains(&time));

        let is_kept = |row: &Change| after.iter().any(|other| is_same_row(rules, row, other));
        let is_old = |row: &Change| before.iter().any(|other| is_same_row(rules, row, other));
        let hides_old = |row: &Change| !is_old(row) && before.iter().any(|other| other.partition == row.partition);
        let effect = match (before.iter().all(is_kept), after.iter().all(is_old)) {
            // the same row was inserted again
            (true, true) if after.len() > before.len() => Effect::Overwritten,
            (true, true) => return None,
            // a query by key returns only the newest row
            (true, false) if after.iter().any(hides_old) => Effect::Overwritten,
            (true, false) => Effect::Inserted,
            (false, true) => Effect::Deleted,
            (false, false) => Effect::Overwritten,
        };

        let fate = if self.list_later_writes(rules, *period.start()).next().is_some() {
            // another undo may have taken back a delete after that write
            let is_gone = self.list_rows(&|time| !rules.own.contains(&time)).is_empty();
            if is_gone { Fate::DeletedLater } else { Fate::WrittenLater }
        } else if effect == Effect::Inserted {
            if rules.removes_inserts { Fate::Remove } else { Fate::KeepNew }
        } else if before.iter().all(|row| !rules.partitions.contains(&row.partition)) {
            Fate::PartitionDropped
        } else if before.iter().all(|row| row.time < rules.expired_before) {
            Fate::Expired
        } else {
            Fate::Restore
        };
        Some((effect, fate))
    }

    /// The writes that are still needed.
    pub fn list_steps(&self, rules: &Rules) -> Vec<Step> {
        let (Some(period), Some((_, fate))) = (self.find_period(rules), self.judge(rules)) else { return Vec::new() };
        let mut wanted = match fate {
            Fate::Restore | Fate::Remove => self.list_rows(&|time| time < *period.start()),
            Fate::WrittenLater | Fate::DeletedLater => self.list_rows(&|time| !rules.own.contains(&time)),
            Fate::KeepNew | Fate::PartitionDropped | Fate::Expired => return Vec::new(),
        };
        let mut actual = self.list_rows(&|_| true);
        for rows in [&mut wanted, &mut actual] {
            rows.retain(|row| rules.partitions.contains(&row.partition) && row.time >= rules.expired_before);
        }

        let targets: BTreeSet<PartitionId> =
            wanted.iter().chain(&actual).map(|row| rules.target_in(row.partition)).collect();
        let step_in = |partition| {
            let select = |rows: &[Change]| -> Vec<Change> {
                rows.iter().filter(|row| rules.target_in(row.partition) == partition).copied().collect()
            };
            let wanted = select(&wanted);
            let actual = select(&actual);
            let equal = wanted.iter().zip(&actual).take_while(|(one, other)| is_same_row(rules, one, other)).count();
            let has_row = !actual.is_empty();
            let may_stay = equal == actual.len();
            let row = wanted.get(if may_stay { equal } else { 0 }).and_then(|change| change.row);
            (!may_stay || row.is_some()).then_some(Step { partition, row, has_row, is_appended: has_row && may_stay })
        };
        targets.into_iter().filter_map(step_in).collect()
    }

    /// The newest row before the period, and the row that the undo has written in its place.
    pub fn find_restored(&self, rules: &Rules) -> Option<(StoredRow, StoredRow)> {
        let period = self.find_period(rules)?;
        let earlier = self.list_rows(&|time| time < *period.start()).pop()?.row?;
        let written = self.list_rows(&|_| true).pop().filter(|row| rules.own.contains(&row.time))?.row?;
        (earlier.digest == written.digest).then_some((earlier, written))
    }

    /// The time of its last known write.
    pub fn newest_time(&self) -> HybridTs {
        self.0.iter().map(|change| change.time).max().unwrap_or_default()
    }

    /// The times of its first and last write that are undone. Unless new rows are removed, the write that gave a new key its
    /// row stays, so that the row comes back if the period has also deleted or overwritten it.
    fn find_period(&self, rules: &Rules) -> Option<RangeInclusive<HybridTs>> {
        let selected = self.find_selected(rules)?;
        let is_new = || self.list_rows(&|time| (rules.expired_at_start..*selected.start()).contains(&time)).is_empty();
        if rules.removes_inserts || selected.start() == selected.end() || !is_new() {
            return Some(selected);
        }

        let writes = || self.0.iter().filter(|change| selected.contains(&change.time) && rules.selects(change.time));
        let creation = writes().filter(|change| change.row.is_some()).map(|change| change.time).min();
        let next =
            creation.and_then(|creation| writes().map(|change| change.time).filter(|time| *time > creation).min());
        Some(next.unwrap_or(*selected.start())..=*selected.end())
    }

    /// The times of its first and last selected write. A write between them that stays ends the way back.
    fn find_selected(&self, rules: &Rules) -> Option<RangeInclusive<HybridTs>> {
        let times = || self.0.iter().map(|change| change.time).filter(|time| rules.selects(*time));
        let last = times().max()?;
        let first = times().min()?;
        if rules.requests.is_none() {
            return Some(first..=last);
        }
        let staying = self.list_later_writes(rules, first).filter(|time| *time < last).max();
        Some(times().filter(|time| Some(*time) > staying).min()?..=last)
    }

    /// The times of the writes after `start` that must stay: those of the application, or of an undo that went further
    /// back. A delete in a partition in which the key has never been does not count.
    fn list_later_writes(&self, rules: &Rules, start: HybridTs) -> impl Iterator<Item = HybridTs> {
        let is_later = move |time| time > start && !rules.selects(time) && !rules.own.contains(&time);
        let goes_further_back =
            move |undone: &Undone| self.0.iter().any(|change| change.time < start && undone.contains(&change.time));
        let counts = move |change: &Change| {
            is_later(change.time)
                && rules.earlier_undos.get(&change.time).is_none_or(goes_further_back)
                && self.0.iter().any(|row| row.row.is_some() && change.reaches(&row))
        };
        self.0.iter().filter(counts).map(|change| change.time).filter(|time| !self.is_taken_back(rules, *time))
    }

    /// Whether an undo has taken back the write with this time, and was not taken back itself.
    fn is_taken_back(&self, rules: &Rules, time: HybridTs) -> bool {
        let covers =
            |undo: &HybridTs| *undo > time && rules.earlier_undos.get(undo).is_some_and(|one| one.contains(&time));
        let with_write = self.0.iter().map(|change| change.time).filter(covers);
        let ends = rules.undo_ends.iter().copied().filter(covers);
        let without_write = ends.filter(|end| self.is_unchanged_by(rules, &rules.earlier_undos[end]));
        with_write.chain(without_write).max().is_some_and(|undo| !self.is_taken_back(rules, undo))
    }

    /// Whether these requests have left the key as it was, as the second run of a script does.
    fn is_unchanged_by(&self, rules: &Rules, undone: &Undone) -> bool {
        let times = || self.0.iter().map(|change| change.time).filter(|time| undone.contains(time));
        let Some((first, last)) = times().min().zip(times().max()) else { return true };

        let before = self.list_rows(&|time| time < first);
        let after = self.list_rows(&|time| time <= last);
        // rows from before the period are not all known
        first >= *rules.period.start()
            && before.len() == after.len()
            && before.iter().zip(&after).all(|(one, other)| is_same_row(rules, one, other))
    }

    /// The rows that exist if only the writes with these times count, oldest first.
    fn list_rows(&self, counts: &dyn Fn(HybridTs) -> bool) -> Vec<Change> {
        let changes = || self.0.iter().filter(|change| counts(change.time));
        let is_live = |row: &Change| row.row.is_some() && !changes().any(|change| change.removes(row));
        let mut rows: Vec<Change> = changes().filter(is_live).collect();
        rows.sort_by_key(|row| (row.time, row.partition));
        rows
    }
}

fn is_same_row(rules: &Rules, one: &Change, other: &Change) -> bool {
    let find_computed = |change: &Change| Some(rules.computed.get(&change.row?.offset)?.digest);
    // A model need not return the same bits twice, so writing a row again would never end.
    let is_own = |change: &Change| rules.own.contains(&change.time);
    rules.target_in(one.partition) == rules.target_in(other.partition)
        && one.row.map(|row| row.digest) == other.row.map(|row| row.digest)
        && (find_computed(one) == find_computed(other) || is_own(one) || is_own(other))
}

#[cfg(test)]
mod tests;
