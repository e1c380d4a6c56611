//! `HashKV` of a snapshot file: the hash over history by which members are compared.

use std::collections::HashMap;

use bytes::Bytes;
use eyrie_state::record::{self, META_COMPACT_FINISHED, META_COMPACT_SCHEDULED, META_RAISED, parse_position_key};
use eyrie_state::{Bucket, HistoryHasher, Position};

use super::{SnapshotFile, not_etcds};
use crate::{Error, ErrorKind};

/// The `HashKV` response of a member that serves this file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashKv {
    /// CRC-32C over the records.
    pub hash: u32,
    /// The revision up to which the hash was computed.
    pub revision: i64,
    /// The last compacted revision, or -1 if there was no compaction.
    pub compact_revision: i64,
}

impl SnapshotFile {
    /// The hash at `revision`, or at the last revision if it is 0.
    ///
    /// A scheduled compaction counts as finished, because a member that serves the file would finish it.
    ///
    /// # Errors
    /// If the revision is out of range or a record is invalid.
    pub fn hash_kv(&self, revision: i64) -> Result<HashKv, Error> {
        let compact_revision = self.compact_revision()?;
        let mut current = compact_revision.max(1);
        if revision > 0 && revision < compact_revision {
            return Err(Error::new(ErrorKind::InvalidInput, "mvcc: required revision has been compacted"));
        }
        let upto = if revision == 0 { i64::MAX } else { revision };
        let kept = self.kept(upto, compact_revision)?;
        let mut hasher = HistoryHasher::new(None);
        self.history::<Error>(|at, tombstone, record| {
            current = current.max(at.main);
            let dropped = at.main <= compact_revision && kept.binary_search(&at).is_err();
            if at.main <= upto && !dropped {
                hasher.add(at, tombstone, record);
            }
            Ok(())
        })?;
        if revision > current {
            return Err(Error::new(ErrorKind::InvalidInput, "mvcc: required revision is a future revision"));
        }
        Ok(HashKv { hash: hasher.finish(), revision: upto.min(current), compact_revision })
    }

    /// The same as `hash_kv(0)`, without any state per key: `is_live` is called for each record in order, and returns
    /// whether it is the live record of its key.
    ///
    /// # Errors
    /// If a record is invalid.
    pub fn hash_kv_of(&self, mut is_live: impl FnMut(Position, &[u8]) -> bool) -> Result<HashKv, Error> {
        let compact_revision = self.compact_revision()?;
        let mut revision = compact_revision.max(1);
        let mut hasher = HistoryHasher::new(None);
        let mut any = false;
        self.history::<Error>(|at, tombstone, record| {
            revision = revision.max(at.main);
            let is_live = is_live(at, record);
            any |= is_live;
            if at.main > compact_revision || is_live {
                hasher.add(at, tombstone, record);
            }
            Ok(())
        })?;
        // without keys, etcd's rule is another one
        if any { Ok(HashKv { hash: hasher.finish(), revision, compact_revision }) } else { self.hash_kv(0) }
    }

    /// The last compacted revision, or -1 if there was no compaction.
    ///
    /// # Errors
    /// If the stored revision is invalid.
    pub fn compact_revision(&self) -> Result<i64, Error> {
        compact_revision(&self.small(Bucket::Meta)?)
    }

    /// Positions of the records at or before the compaction that are still visible at `upto`.
    fn kept(&self, upto: i64, compact_revision: i64) -> Result<Vec<Position>, Error> {
        if compact_revision <= 0 {
            return Ok(Vec::new());
        }
        let old = |at: Position| at.main <= compact_revision;
        let mut kept = live(&self.last_of_keys(upto, old)?);
        // If no key exists at `upto`, etcd drops only what the compaction dropped.
        if kept.is_empty() && live(&self.last_of_keys(upto, |_| true)?).is_empty() {
            kept = live(&self.last_of_keys(compact_revision, old)?);
        }
        Ok(kept)
    }

    /// The last record at or before `upto` of every key with a record for which `counts` is true; `None` for a
    /// tombstone.
    fn last_of_keys(
        &self,
        upto: i64,
        counts: impl Fn(Position) -> bool,
    ) -> Result<HashMap<Bytes, Option<Position>>, Error> {
        let mut last: HashMap<Bytes, Option<Position>> = HashMap::new();
        self.history::<Error>(|at, tombstone, record| {
            // A bump record has no key.
            let key = &record[record::view(record).unwrap_or_default().key];
            let now = (!tombstone).then_some(at);
            if let Some(entry) = last.get_mut(key).filter(|_| at.main <= upto) {
                *entry = now;
            } else if at.main <= upto && counts(at) {
                last.insert(Bytes::copy_from_slice(key), now);
            }
            Ok(())
        })?;
        Ok(last)
    }
}

/// The last compacted revision in the rows of bucket `meta`, or -1.
pub(crate) fn compact_revision(meta: &[(Bytes, Bytes)]) -> Result<i64, Error> {
    let mut revision = -1;
    for (key, value) in meta {
        if key == META_COMPACT_FINISHED || key == META_COMPACT_SCHEDULED {
            let (at, _) = parse_position_key(value)
                .ok_or_else(|| not_etcds(format!("meta {} is not a revision", String::from_utf8_lossy(key))))?;
            revision = revision.max(at.main);
        }
    }
    Ok(revision)
}

/// The raised revision in the rows of bucket `meta`. One above the compacted revision could meet a later record.
pub(crate) fn raised_revision(meta: &[(Bytes, Bytes)]) -> Result<Option<i64>, Error> {
    let compacted = compact_revision(meta)?;
    let row = meta.iter().find(|(key, _)| key == META_RAISED);
    Ok(row.and_then(|(_, value)| parse_position_key(value)).map(|(at, _)| at.main).filter(|main| *main <= compacted))
}

/// Positions of the records that aren't tombstones, ascending.
fn live(last: &HashMap<Bytes, Option<Position>>) -> Vec<Position> {
    let mut positions: Vec<Position> = last.values().flatten().copied().collect();
    positions.sort_unstable();
    positions
}
