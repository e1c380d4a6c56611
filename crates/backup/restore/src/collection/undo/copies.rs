//! The rows that come back under keys that Milvus generates, and what happens to them afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;

use eyrie_archive::Result;
use eyrie_milvus_formats::ids::{HybridTs, PartitionId};
use eyrie_milvus_formats::salvage::PrimaryKey;
use eyrie_milvus_formats::undo::{Change, Fate, Step};
use eyrie_milvus_formats::wal::{Body, LogMessage};

use super::ledger::{KeyIndex, Ledger, unreadable};
use super::row_store::hash;

/// A *copy* is an earlier row under a new key.
#[derive(Debug, Default)]
pub(super) struct Copies {
    /// The new key of each old one.
    pub(super) new_keys: BTreeMap<KeyIndex, PrimaryKey>,
    /// The copies that this undo has inserted.
    pub(super) own: BTreeSet<KeyIndex>,
    /// The keys of all known copies, with their old keys if those are of this period.
    taken: BTreeMap<PrimaryKey, Option<KeyIndex>>,
    /// The rows without a copy, by their digest. A later insert with the same values is their copy.
    wanted: BTreeSet<(NonZeroU64, KeyIndex, PartitionId)>,
    /// Whether the insert of a wanted row need not be a known insert of an undo. If the old key can come back, it must.
    pub(super) may_be_any_insert: bool,
    /// Whether Milvus lets a row keep its generated key in an upsert.
    pub(super) upsert_keeps_key: bool,
    /// The copies that are not in the map's file yet.
    pub(super) unmapped: BTreeSet<KeyIndex>,
    /// The new keys that the row log does not have yet.
    pub(super) awaited: BTreeSet<PrimaryKey>,
    /// The times of the inserts of this undo's copies.
    pub(super) times: BTreeSet<HybridTs>,
}

impl Copies {
    /// Whether a step overwrites the existing row under its generated key, and so needs no copy.
    pub(super) fn is_in_place(&self, step: Step) -> bool {
        self.upsert_keeps_key && step.has_row && !step.is_appended
    }

    pub(super) fn add(&mut self, index: Option<KeyIndex>, new_key: PrimaryKey) {
        self.taken.insert(new_key.clone(), index);
        self.new_keys.extend(index.map(|index| (index, new_key)));
    }

    /// Takes the key that Milvus has acknowledged for a step.
    pub(super) fn add_written(&mut self, index: KeyIndex, step: Step, new_key: PrimaryKey) {
        if let Some(row) = step.row {
            self.wanted.remove(&(row.digest, index, step.partition));
        }
        self.awaited.insert(new_key.clone());
        self.own.insert(index);
        self.unmapped.insert(index);
        self.add(Some(index), new_key);
    }

    /// The old key of a copy, unless it has a newer one.
    fn find_old_key(&self, new_key: &PrimaryKey) -> Option<KeyIndex> {
        (*self.taken.get(new_key)?).filter(|index| self.new_keys.get(index) == Some(new_key))
    }
}

impl Ledger {
    /// From now on, later inserts are compared with the row of this key, if it needs a copy.
    pub(super) fn expect_copy(&mut self, index: KeyIndex) {
        for step in self.list_steps(index) {
            let row = step.row.filter(|_| !self.copies.is_in_place(step));
            self.copies.wanted.extend(row.map(|row| (row.digest, index, step.partition)));
        }
    }

    /// The old and the new key of each copy of this undo whose old key the application has deleted after the period.
    pub(super) fn list_unwanted_copies(&self) -> Vec<(KeyIndex, PrimaryKey)> {
        let unwanted = self.copies.own.iter().filter(|index| self.fate_of(**index) == Some(Fate::DeletedLater));
        unwanted.map(|index| (*index, self.copies.new_keys[index].clone())).collect()
    }

    /// Takes an insert or a delete that may concern copies.
    pub(super) fn follow_copies(&mut self, message: &LogMessage<'_>) -> Result<()> {
        if message.time <= *self.rules.period.end() || self.copies.wanted.is_empty() && self.copies.taken.is_empty() {
            return Ok(());
        }
        let keys = self.layout.read_keys(message).map_err(|error| unreadable(message, error))?;
        match message.body {
            Body::Insert(rows) => self.find_copies(message, keys, rows.path.partition)?,
            Body::Delete(rows) => keys.iter().for_each(|key| self.delete_copy(key, message.time, rows.path.partition)),
            _ => {}
        }
        Ok(())
    }

    fn find_copies(&mut self, message: &LogMessage<'_>, keys: Vec<PrimaryKey>, partition: PartitionId) -> Result<()> {
        let copies = &mut self.copies;
        let time = message.time;
        let (known, others): (Vec<_>, Vec<_>) = (0..).zip(keys).partition(|(_, key)| copies.taken.contains_key(key));
        for (_, key) in &known {
            copies.awaited.remove(key);
            if copies.find_old_key(key).is_some_and(|index| copies.own.contains(&index)) {
                copies.times.insert(time);
            }
        }

        let is_own = self.rules.own.contains(&time) || self.unanswered.iter().any(|intent| intent.allows(time));
        if !(copies.may_be_any_insert || is_own || self.rules.earlier_undos.contains_key(&time)) {
            return Ok(());
        }

        // a row that is back under its old key is no copy
        let may_be_copy =
            |(_, key): &(u64, PrimaryKey)| !copies.wanted.is_empty() && self.keys.binary_search(key).is_err();
        let (positions, keys): (Vec<u64>, Vec<_>) = others.into_iter().filter(may_be_copy).unzip();
        let rows = self.layout.read_rows(message, &positions).map_err(|error| unreadable(message, error))?;
        for (key, digest) in keys.into_iter().zip(rows.iter().map(|row| hash(self.layout.split_row(row).0))) {
            let mut equal = copies.wanted.range((digest, 0, PartitionId(i64::MIN))..).take_while(|one| one.0 == digest);
            let Some(&(_, index, target)) = equal.find(|one| one.2 == self.rules.target_in(partition)) else {
                continue;
            };
            copies.wanted.remove(&(digest, index, target));
            copies.add(Some(index), key);
            copies.unmapped.insert(index);
            if is_own {
                copies.times.insert(time);
                copies.own.insert(index);
            }
        }
        Ok(())
    }

    /// The application's delete of a copy counts as one of its old key. After that of an undo, it needs another copy.
    fn delete_copy(&mut self, new_key: &PrimaryKey, time: HybridTs, partition: PartitionId) {
        let Some(index) = self.copies.find_old_key(new_key) else { return };
        self.copies.own.remove(&index);
        if !self.rules.earlier_undos.contains_key(&time) {
            return self.histories[index].add(Change { time, partition, row: None });
        }
        self.copies.new_keys.remove(&index);
        self.copies.unmapped.remove(&index);
        self.expect_copy(index);
    }
}
