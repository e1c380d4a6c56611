//! etcd's HashKV: a hash of history that is equal on all members, and equal to etcd's.
//!
//! CRC32C over the bucket name, then the key and value bytes of every included record, in order. The selection of
//! records is etcd's. For revision R and compacted revision C:
//! - after C (and up to R): all;
//! - up to C: those that would survive a compaction at *R* (not C), without tombstones;
//! - if nothing would survive a compaction at R: those that survive the one at C, without tombstones.
//!
//! The empty record with which etcd raises a revision counts as a key that survives.
//!
//! Records that compaction has yet to delete are excluded, so the hash does not depend on its progress.
//! etcd up to 3.5.1 includes them, so its hash for a revision below the last compaction is not comparable.

use crate::ids::{Position, Revision};
use crate::record::position_key;
use crate::response::RequestError;
use crate::state::State;
use crate::tables::{Records, TableFault, Tables};

/// A prepared hash computation that needs no lock.
#[derive(Debug, Clone)]
pub struct HashPlan<R> {
    records: R,
    revision: Revision,
    compacted: Option<Revision>,
    current: Revision,
    /// Positions of the included records up to the compacted revision.
    kept: Vec<Position>,
    /// An included empty record, which the tables do not have.
    raised: Option<Position>,
}

/// A hash and the revisions that it covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashOutput {
    /// The CRC32C checksum.
    pub hash: u32,
    /// The compacted revision; -1 if the store was never compacted.
    pub compact_revision: i64,
    /// The newest revision included in the hash.
    pub hash_revision: Revision,
    /// The store's revision when the hash was requested.
    pub revision: Revision,
}

/// Hashes the included records, which it gets in order.
#[derive(Debug)]
pub struct HistoryHasher {
    hash: u32,
    raised: Option<Position>,
}

impl HistoryHasher {
    /// `raised` is the position of an empty record that is included although the caller does not have it.
    pub fn new(raised: Option<Position>) -> Self {
        Self { hash: crc32c::crc32c(b"key"), raised }
    }

    /// Includes the next record.
    pub fn add(&mut self, at: Position, tombstone: bool, record: &[u8]) {
        if let Some(raised) = self.raised.take_if(|raised| *raised < at) {
            self.add(raised, false, &[]);
        }
        let (key, len) = position_key(at, tombstone);
        self.hash = crc32c::crc32c_append(crc32c::crc32c_append(self.hash, &key[..len]), record);
    }

    /// The hash of all records.
    pub fn finish(mut self) -> u32 {
        if let Some(raised) = self.raised.take() {
            self.add(raised, false, &[]);
        }
        self.hash
    }
}

impl<T: Tables> State<T> {
    /// Prepares the hash up to a revision (`None`: the current one). Scans the index once if the store was ever
    /// compacted; [`HashPlan::run`] does the rest.
    ///
    /// # Errors
    /// The revision is compacted or in the future.
    pub fn hash_kv(&self, revision: Option<Revision>) -> Result<HashPlan<T::Records>, RequestError> {
        self.plan_hash(revision, self.raised)
    }

    /// Like `hash_kv`, for a comparison of members. It leaves out the mark of a raised revision, which a member lacks if an
    /// earlier release has restored it.
    ///
    /// # Errors
    /// As for [`State::hash_kv`].
    pub fn hash_for_members(&self, revision: Revision) -> Result<HashPlan<T::Records>, RequestError> {
        self.plan_hash(Some(revision), None)
    }

    fn plan_hash(
        &self,
        revision: Option<Revision>,
        raised: Option<Position>,
    ) -> Result<HashPlan<T::Records>, RequestError> {
        let revision = self.readable(revision)?;
        let compacted = self.compacted();
        let raised = raised.filter(|at| at.main <= revision.0);
        let kept = compacted.map_or_else(Vec::new, |compacted| self.kept(compacted.0, revision.0, raised.is_some()));
        Ok(HashPlan { records: self.tables.records(), revision, compacted, current: self.revision, kept, raised })
    }

    fn kept(&self, compacted: i64, revision: i64, is_raised: bool) -> Vec<Position> {
        let survive = |at: i64| self.index.histories().filter_map(move |history| history.at(at));
        let mut any = is_raised;
        let mut kept: Vec<_> = survive(revision).inspect(|_| any = true).filter(|at| at.main <= compacted).collect();
        if !any {
            kept = survive(compacted).collect();
        }
        kept
    }
}

impl<R: Records> HashPlan<R> {
    /// Reads history and computes the hash.
    ///
    /// # Errors
    /// [`TableFault`] if a record is corrupt.
    pub fn run(mut self) -> Result<HashOutput, TableFault> {
        self.kept.sort_unstable();
        let mut kept = self.kept.iter().peekable();
        let compacted = self.compacted.map_or(-1, |revision| revision.0);
        let mut hasher = HistoryHasher::new(self.raised);
        let end = Position { main: self.revision.0.saturating_add(1), sub: 0 };
        self.records.scan(Position::default(), end, &mut |at, tombstone, record| {
            if at.main > compacted || kept.next_if_eq(&&at).is_some() {
                hasher.add(at, tombstone, record);
            }
            true
        })?;

        match kept.next() {
            Some(at) => Err(crate::open::damaged_record(*at, "the record is in the index, but missing in the tables")),
            None => Ok(HashOutput {
                hash: hasher.finish(),
                compact_revision: compacted,
                hash_revision: self.revision,
                revision: self.current,
            }),
        }
    }
}
