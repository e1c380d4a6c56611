//! The keys that the period has touched, with all their writes. Finds the undo's own requests among these.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use eyrie_archive::rows::millis_of;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_milvus_formats::ids::{HybridTs, PartitionId};
use eyrie_milvus_formats::salvage::PrimaryKey;
use eyrie_milvus_formats::undo::{Change, Fate, KeyHistory, RowLayout, Rules, Step, StoredRow};
use eyrie_milvus_formats::wal::{Body, LogMessage};

use super::copies::Copies;
use super::journal::Intent;
use super::row_store::{RowStore, hash};

/// A key by its position in [`Ledger::keys`].
pub(super) type KeyIndex = usize;

#[derive(Debug)]
pub(super) struct Ledger {
    pub(super) layout: RowLayout,
    pub(super) rules: Rules,
    /// In ascending order.
    pub(super) keys: Vec<PrimaryKey>,
    /// The shard of each key.
    pub(super) shards: Vec<u16>,
    pub(super) histories: Vec<KeyHistory>,
    pub(super) rows: RowStore,
    /// The times of acknowledged requests that the row log does not have yet.
    pub(super) awaited: BTreeSet<HybridTs>,
    /// The requests whose time is not known.
    pub(super) unanswered: Vec<Intent>,
    /// The digests of the requests that may be among those, by time and by whether they delete.
    candidates: BTreeMap<(HybridTs, bool), u64>,
    pub(super) copies: Copies,
    /// The keys that requests of the period delete or overwrite without being taken back.
    pub(super) keys_left_out: u64,
    /// For each delete or upsert of the application that is taken back, the number of its keys.
    pub(super) request_sizes: Vec<u64>,
    /// For each request after the period, whether it only deletes.
    later_requests: BTreeMap<HybridTs, bool>,
}

impl Ledger {
    /// `touched` has each key once, in order, with its shard.
    pub(super) fn new(layout: RowLayout, rules: Rules, touched: Vec<(PrimaryKey, u16)>, rows: RowStore) -> Self {
        let (keys, shards): (Vec<_>, Vec<_>) = touched.into_iter().unzip();
        let histories = vec![KeyHistory::default(); keys.len()];
        Self {
            layout,
            rules,
            keys,
            shards,
            histories,
            rows,
            awaited: BTreeSet::new(),
            unanswered: Vec::new(),
            candidates: BTreeMap::new(),
            copies: Copies::default(),
            keys_left_out: 0,
            request_sizes: Vec::new(),
            later_requests: BTreeMap::new(),
        }
    }

    pub(super) fn find(&self, key: &PrimaryKey) -> Option<KeyIndex> {
        self.keys.binary_search(key).ok()
    }

    /// Whether one of the keys of a shard is in this range.
    pub(super) fn has_key_in(&self, range: &RangeInclusive<PrimaryKey>, shard: Option<u16>) -> bool {
        let start = self.keys.partition_point(|key| key < range.start());
        let end = self.keys.partition_point(|key| key <= range.end()).max(start);
        self.shards[start..end].iter().any(|own| shard.is_none_or(|shard| shard == *own))
    }

    pub(super) fn fate_of(&self, index: KeyIndex) -> Option<Fate> {
        self.histories[index].judge(&self.rules).map(|(_, fate)| fate)
    }

    /// The writes that a key still needs.
    pub(super) fn list_steps(&self, index: KeyIndex) -> Vec<Step> {
        if self.copies.new_keys.contains_key(&index) {
            return Vec::new();
        }
        self.histories[index].list_steps(&self.rules)
    }

    /// Whether the application has sent a delete after the period that no undo has taken back.
    pub(super) fn has_later_deletes(&self) -> bool {
        let is_of_undo = |time| self.rules.own.contains(time) || self.rules.earlier_undos.contains_key(time);
        let is_undone = |time| self.rules.undo_ends.iter().any(|end| self.rules.earlier_undos[end].contains(time));
        self.later_requests.iter().any(|(time, is_delete)| *is_delete && !is_of_undo(time) && !is_undone(time))
    }

    /// Takes an insert or a delete of the row log.
    pub(super) fn add(&mut self, message: &LogMessage<'_>) -> Result<()> {
        let (Body::Insert(written) | Body::Delete(written)) = message.body else { return Ok(()) };
        let time = message.time;
        let partition = written.path.partition;
        let keys = self.layout.read_keys(message).map_err(|error| unreadable(message, error))?;
        let known = (0..).zip(&keys).filter_map(|(position, key)| Some((position, self.find(key)?)));
        let (positions, indexes): (Vec<u64>, Vec<KeyIndex>) = known.unzip();
        let rows = self.layout.read_rows(message, &positions).map_err(|error| unreadable(message, error))?;

        let mut digest = 0u64;
        let known_len = self.rows.len();
        for (number, index) in indexes.into_iter().enumerate() {
            let row = rows.get(number).map(|row| self.store(row, time)).transpose()?;
            // a queue may have a message twice, and a message may have a key twice
            let is_repeated =
                |known: StoredRow| known.offset < known_len && row.is_some_and(|row| row.digest == known.digest);
            if !self.histories[index].list_inserts(time, partition).any(is_repeated) {
                self.histories[index].add(Change { time, partition, row });
            }
            digest = digest.wrapping_add(hash_write(&self.keys[index], self.rules.target_in(partition), row));
        }

        self.awaited.remove(&time);
        if time > *self.rules.period.end() {
            *self.later_requests.entry(time).or_insert(true) &= matches!(message.body, Body::Delete(_));
        }
        if time > *self.rules.period.end() && self.unanswered.iter().any(|intent| intent.allows(time)) {
            let sum = self.candidates.entry((time, matches!(message.body, Body::Delete(_)))).or_default();
            *sum = sum.wrapping_add(digest);
        }
        self.follow_copies(message)
    }

    /// Takes the requests that match unanswered ones as the undo's own, and returns their times.
    pub(super) fn claim_unanswered(&mut self) -> Vec<HybridTs> {
        let candidates = &self.candidates;
        let own = &mut self.rules.own;
        let mut claimed = Vec::new();
        self.unanswered.retain(|intent| {
            let is_match = |&(&(time, is_delete), digest): &(&(HybridTs, bool), &u64)| {
                let is_upsert = is_delete && candidates.contains_key(&(time, false));
                (is_delete, *digest) == (intent.is_delete, intent.digest)
                    && intent.allows(time)
                    && !is_upsert
                    && !own.contains(&time)
            };
            let time = candidates.iter().find(is_match).map(|((time, _), _)| *time);
            own.extend(time);
            claimed.extend(time);
            time.is_none()
        });
        claimed
    }

    /// Keeps a row. Those of the undo's own requests are never written again, but their embeddings are compared.
    pub(super) fn store(&mut self, row: &[u8], time: HybridTs) -> Result<StoredRow> {
        let (written, computed) = self.layout.split_row(row);
        if computed.is_empty() && self.rules.own.contains(&time) {
            return Ok(StoredRow { digest: hash(row), offset: 0 });
        }

        let stored = self.rows.add(written)?;
        if !computed.is_empty() {
            self.rules.computed.insert(stored.offset, self.rows.add(computed)?);
        }
        Ok(stored)
    }

    /// The number of restored rows to which the model has given other vectors than they had.
    /// Rows that have got new keys are not compared.
    pub(super) fn count_changed_embeddings(&self) -> Result<u64> {
        let mut count = 0;
        if self.layout.has_computed_fields() {
            for index in 0..self.keys.len() {
                if self.fate_of(index) == Some(Fate::Restore)
                    && let Some(rows) = self.histories[index].find_restored(&self.rules)
                {
                    let [earlier, written] =
                        <[_; 2]>::from(rows).map(|row| self.rows.read(self.rules.computed[&row.offset]));
                    count += u64::from(!self.layout.are_similar(&earlier?, &written?));
                }
            }
        }
        Ok(count)
    }
}

/// The part of one key in the digest of a request.
pub(super) fn hash_write(key: &PrimaryKey, partition: PartitionId, row: Option<StoredRow>) -> u64 {
    let digest = row.map_or(0, |row| row.digest.get());
    hash(&[&key.to_bytes()[..], &partition.0.to_le_bytes(), &digest.to_le_bytes()].concat()).get()
}

pub(super) fn unreadable(message: &LogMessage<'_>, error: eyrie_milvus_formats::Error) -> Error {
    Error::new(ErrorKind::NotRestorable, format!("the write at {} cannot be read: {error}", millis_of(message.time)))
        .caused_by(error)
}

#[cfg(test)]
mod tests;
