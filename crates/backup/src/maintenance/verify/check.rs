//! Checks each file: whether it exists, with the recorded length and content.

use std::collections::BTreeMap;

use eyrie_archive::index::decode_piece;
use eyrie_archive::record::Stored;
use eyrie_archive::verify::{Check, VerifyPlan};
use eyrie_archive::{Catalog, Damage, Index, Link, Sha256, StoredPath, limits::RECORD_BYTES_MAX, names};
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::{Bucket, ByteRange};
use eyrie_object_storage::limits::READ_BYTES_MAX;
use futures::{StreamExt, TryStreamExt};
use sha2::Digest;

use super::Findings;
use crate::progress::{Event, Reporter};
use crate::repository::download;
use crate::{Error, ErrorKind};

/// The result of a check.
enum CheckResult {
    Well,
    Wrong(String),
    /// The file could not be checked.
    Nothing(String),
}

/// Reads every record and checkpoint, and returns the damage.
pub(super) async fn catalogue(
    bucket: &Bucket,
    catalog: &Catalog,
    pin: Option<Link>,
    seen: &mut Findings,
) -> Vec<Damage> {
    let reads = catalog.own_files().map(|name| async move {
        let max = if names::record_seq(name.as_str()).is_some() { RECORD_BYTES_MAX as u64 } else { READ_BYTES_MAX };
        (bucket.read_max(name.as_str(), max).await, name)
    });
    let mut files: BTreeMap<StoredPath, Vec<u8>> = BTreeMap::new();
    let mut reads = futures::stream::iter(reads).buffer_unordered(bucket.parallel());
    let mut is_complete = true;
    while let Some((read, name)) = reads.next().await {
        match read {
            Ok(bytes) => drop(files.insert(name, bytes.to_vec())),
            Err(error) if error.is_not_found() => {}
            // Longer than the limit for its kind: treated as damaged without reading it.
            Err(error) if error.kind == storage::ErrorKind::Damaged => drop(files.insert(name, Vec::new())),
            Err(error) => {
                is_complete = false;
                seen.unseen.insert(name, error.to_string());
            }
        }
    }
    // Unreadable records would count as missing.
    if is_complete { catalog.inspect(&files, pin) } else { Vec::new() }
}

/// Reads the index from its readable files.
pub(super) async fn index(bucket: &Bucket, catalog: &Catalog, seen: &mut Findings) -> Index {
    let mut index = Index::new();
    seen.index_is_whole = true;
    for (_, piece) in catalog.pieces() {
        let path = piece.stored.path.clone();
        let outcome = match download::bytes(bucket, &piece.stored).await {
            Ok(bytes) => match decode_piece(&bytes).map(|lines| index.take(lines)) {
                Ok(()) => CheckResult::Well,
                Err(error) => CheckResult::Wrong(error.to_string()),
            },
            Err(error) => failed(error),
        };
        seen.index_is_whole &= matches!(outcome, CheckResult::Well);
        seen.take(path, outcome);
    }
    index
}

/// Checks all files of a plan in parallel.
pub(super) async fn files(bucket: &Bucket, plan: &VerifyPlan, seen: &mut Findings, reporter: &Reporter) {
    let (of_files, of_bytes) = (plan.checks.len() as u64, plan.read_bytes);
    let (mut files, mut bytes) = (0, 0);
    let whose = owners(plan);
    let checks = plan.checks.iter().map(|check| one(bucket, check, &whose));
    let mut checks = futures::stream::iter(checks).buffer_unordered(bucket.parallel());
    while let Some((check, saw)) = checks.next().await {
        files += 1;
        bytes += if check.read { check.stored.len } else { 0 };
        reporter.report(Event::Verifying { files, of_files, bytes, of_bytes });
        seen.take(check.stored.path.clone(), saw);
    }
}

impl Findings {
    fn take(&mut self, path: StoredPath, saw: CheckResult) {
        match saw {
            CheckResult::Well => {}
            CheckResult::Wrong(what) => drop(self.wrong.entry(path).or_insert(what)),
            CheckResult::Nothing(why) => drop(self.unseen.insert(path, why)),
        }
    }
}

/// Maps hashes to files, to detect files that were swapped.
fn owners(plan: &VerifyPlan) -> BTreeMap<Sha256, &StoredPath> {
    plan.checks.iter().map(|check| (check.stored.sha256, &check.stored.path)).collect()
}

async fn one<'a>(bucket: &Bucket, check: &'a Check, whose: &BTreeMap<Sha256, &StoredPath>) -> (&'a Check, CheckResult) {
    let saw = if check.read { read(bucket, &check.stored, whose).await } else { ask(bucket, &check.stored).await };
    (check, saw)
}

async fn ask(bucket: &Bucket, stored: &Stored) -> CheckResult {
    match bucket.stat(stored.path.as_str()).await {
        Ok(None) => CheckResult::Wrong("it is missing".into()),
        Ok(Some(stat)) if stat.len != stored.len => CheckResult::Wrong(other_length(stored, stat.len)),
        Ok(Some(_)) => CheckResult::Well,
        Err(error) => failed(error.into()),
    }
}

async fn read(bucket: &Bucket, stored: &Stored, whose: &BTreeMap<Sha256, &StoredPath>) -> CheckResult {
    let reading = match bucket.read_stream(stored.path.as_str(), ByteRange::ALL).await {
        Ok(reading) if reading.len != stored.len => return CheckResult::Wrong(other_length(stored, reading.len)),
        Ok(reading) => reading,
        Err(error) => return failed(error.into()),
    };
    let hash = sha2::Sha256::new();
    let hash = reading.bytes.try_fold(hash, async |mut hash, piece| {
        hash.update(&piece);
        Ok(hash)
    });
    match hash.await {
        Err(error) => failed(error.into()),
        Ok(hash) => match Sha256(hash.finalize().into()) {
            found if found == stored.sha256 => CheckResult::Well,
            found => CheckResult::Wrong(match whose.get(&found) {
                Some(owner) => format!("it holds the content of {owner}"),
                None => format!("checksum mismatch: its SHA-256 is {found}, not {}", stored.sha256),
            }),
        },
    }
}

fn other_length(stored: &Stored, len: u64) -> String {
    format!("it has {len} bytes, not {}", stored.len)
}

/// The result of a check that failed: only some errors mean that the file is damaged.
fn failed(error: Error) -> CheckResult {
    match error.kind {
        ErrorKind::Storage(storage::ErrorKind::NotFound) => CheckResult::Wrong("it is missing".into()),
        ErrorKind::Damaged | ErrorKind::Storage(storage::ErrorKind::Damaged) => CheckResult::Wrong(error.cause),
        ErrorKind::Storage(kind) if kind.is_encryption() => CheckResult::Wrong(error.to_string()),
        _ => CheckResult::Nothing(error.to_string()),
    }
}
