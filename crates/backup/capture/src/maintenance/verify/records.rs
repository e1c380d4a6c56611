//! Checks the catalog's records and checkpoints. An archive that never expires has millions of them.
//!
//! ```text
//! older ones, in portions: listed, or read and compared with the hash in the next │ newest ones: read and applied
//! ```
//! Readers begin at the newest checkpoint. They need older records only if that is damaged, or to check an old pin.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use eyrie_archive::Result;
use eyrie_archive::unguarded::catalog::{read_file, read_record};
use eyrie_catalog::catalog::is_history_file;
use eyrie_catalog::limits::{HISTORY_FILE_BYTES_MAX, RECORD_BYTES_MAX};
use eyrie_catalog::record::Stored;
use eyrie_catalog::{Catalog, Damage, Link, Record, RecordBody, Seq, StoredPath, codec, names};
use eyrie_object_storage::bucket::Bucket;
use futures::StreamExt;

use super::check::{CheckResult, read};
use super::findings::Findings;
use crate::limits::RECORDS_AT_ONCE;

/// How the records before the newest ones are checked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OlderRecords {
    Read,
    /// A portion is read only if the listing lacks one of its files.
    Listed,
}

type Files = BTreeMap<StoredPath, Vec<u8>>;

/// A check under way.
pub(super) struct RecordCheck<'a> {
    pub(super) bucket: &'a Bucket,
    pub(super) catalog: &'a Catalog,
    pub(super) seen: &'a mut Findings,
}

impl RecordCheck<'_> {
    /// Returns the damage. A record where two portions meet may be named twice.
    pub(super) async fn run(mut self, pin: Option<Link>, older: OlderRecords) -> Result<Vec<Damage>> {
        let oldest = self.catalog.records_from();
        let start = self.find_start().await?;
        let is_listed = older == OlderRecords::Listed && start > oldest;
        let listed = if is_listed { self.list(oldest..=start).await } else { Listed::default() };

        let mut damage = Vec::new();
        for first in (oldest.0..start.0).step_by(RECORDS_AT_ONCE) {
            let range = Seq(first)..=start.min(Seq(first + RECORDS_AT_ONCE as u64));
            if !listed.has_all(&range, self.checkpoints_in(range.clone())) {
                damage.extend(self.check_older(range).await);
            }
        }
        damage.extend(self.check_newest(start, pin).await);
        Ok(damage)
    }

    /// The newest intact checkpoint with a whole portion of records after it, or else the oldest record.
    async fn find_start(&self) -> Result<Seq> {
        let oldest = self.catalog.records_from();
        let head = self.catalog.head().seq;
        let latest = Seq(head.0.saturating_sub(RECORDS_AT_ONCE as u64));
        for seq in self.checkpoints_in(oldest.next()..=latest).into_iter().rev() {
            if let Some(file) = read_record(self.bucket, seq).await?.and_then(checkpoint_file)
                && matches!(read(self.bucket, &file).await, CheckResult::Well)
            {
                return Ok(seq);
            }
        }
        Ok(oldest)
    }

    async fn check_newest(&mut self, start: Seq, pin: Option<Link>) -> Vec<Damage> {
        let range = start.max(Seq(2))..=self.catalog.head().seq;
        let history = self.catalog.history_files().map(|file| file.path.clone());
        let names = [names::record(Seq::FIRST)].into_iter().chain(record_names(&range)).chain(history);
        let mut files = self.read_all(names.collect()).await;

        // the records are applied to the first checkpoint; the others are only hashed
        if let Some(first) = find_checkpoint_file(&files, start) {
            let content = read_file(self.bucket, &first.path, first.len).await;
            self.seen.keep(first.path, content, &mut files);
        }
        // unreadable records would count as missing
        let mut damage =
            if self.seen.unseen.is_empty() { self.catalog.inspect(start, &files, pin) } else { Vec::new() };
        self.check_checkpoints(start.next()..=*range.end(), &files, &mut damage).await;
        damage
    }

    async fn check_older(&mut self, range: RangeInclusive<Seq>) -> Vec<Damage> {
        let unseen = self.seen.unseen.len();
        let files = self.read_all(record_names(&range).collect()).await;
        let numbered = files.iter().filter_map(|(name, bytes)| Some((names::record_seq(name.as_str())?, &bytes[..])));

        let is_read = self.seen.unseen.len() == unseen;
        let mut damage =
            if is_read { self.catalog.inspect_range(range.clone(), &numbered.collect()) } else { Vec::new() };
        self.check_checkpoints(range, &files, &mut damage).await;
        damage
    }

    /// Hashes the checkpoints of these records.
    async fn check_checkpoints(&mut self, range: RangeInclusive<Seq>, files: &Files, damage: &mut Vec<Damage>) {
        for seq in self.checkpoints_in(range) {
            let Some(file) = find_checkpoint_file(files, seq) else { continue };
            match read(self.bucket, &file).await {
                unseen @ (CheckResult::Nothing(_) | CheckResult::Frozen) => self.seen.take(&file, unseen),
                result => damage.extend(result.into_damage(&file).map(|what| Damage::Checkpoint { seq, what })),
            }
        }
    }

    async fn read_all(&mut self, names: Vec<StoredPath>) -> Files {
        let bucket = self.bucket;
        let read = |name| async move {
            let len_max = if is_history_file(&name) { HISTORY_FILE_BYTES_MAX } else { RECORD_BYTES_MAX as u64 };
            (read_file(bucket, &name, len_max).await, name)
        };
        let mut reads = futures::stream::iter(names).map(read).buffer_unordered(bucket.parallel());
        let mut files = Files::new();
        while let Some((content, name)) = reads.next().await {
            self.seen.keep(name, content, &mut files);
        }
        files
    }

    /// A listing that fails only lacks files, whose portions are then read.
    async fn list(&self, range: RangeInclusive<Seq>) -> Listed {
        let mut listed = Listed::default();
        for folder in [names::CATALOG, names::CHECKPOINT] {
            let mut entries = self.bucket.list(folder);
            while let Some(Ok(entry)) = entries.next().await {
                let is_wanted = |seq: &Seq| range.contains(seq) && entry.stat.len > 0;
                if let Some(seq) = names::record_seq(&entry.key).filter(is_wanted) {
                    *listed.records.entry(seq.0 / 64).or_default() |= 1 << (seq.0 % 64);
                }
                listed.checkpoints.extend(names::checkpoint_seq(&entry.key).filter(is_wanted));
            }
        }
        listed
    }

    fn checkpoints_in(&self, range: RangeInclusive<Seq>) -> Vec<Seq> {
        self.catalog.checkpoints().iter().map(|(seq, _)| *seq).filter(|seq| range.contains(seq)).collect()
    }
}

/// The files that a listing has shown, and that are not empty.
#[derive(Default)]
struct Listed {
    /// One bit for each record, in words of 64.
    records: BTreeMap<u64, u64>,
    checkpoints: BTreeSet<Seq>,
}

impl Listed {
    fn has_all(&self, records: &RangeInclusive<Seq>, checkpoints: Vec<Seq>) -> bool {
        let has_record = |seq: u64| self.records.get(&(seq / 64)).is_some_and(|bits| bits & (1 << (seq % 64)) != 0);
        (records.start().0..=records.end().0).all(has_record)
            && checkpoints.into_iter().all(|seq| self.checkpoints.contains(&seq))
    }
}

fn record_names(range: &RangeInclusive<Seq>) -> impl Iterator<Item = StoredPath> + use<> {
    (range.start().0..=range.end().0).map(Seq).map(names::record)
}

fn find_checkpoint_file(files: &Files, seq: Seq) -> Option<Stored> {
    checkpoint_file(codec::decode_record(files.get(&names::record(seq))?).ok()?)
}

fn checkpoint_file(record: Record) -> Option<Stored> {
    match record.what {
        RecordBody::Checkpoint(checkpoint) => Some(checkpoint.stored),
        _ => None,
    }
}
