//! Checks each file: whether it exists, with the recorded length and content.

use eyrie_archive::damage::{self, is_index_damage};
use eyrie_archive::progress::{Event, Reporter};
use eyrie_archive::unguarded::download;
use eyrie_archive::unguarded::index::read_lines;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_catalog::packs::{each_pack, pack_of};
use eyrie_catalog::record::Stored;
use eyrie_catalog::verify::{Check, Listing, VerifyPlan};
use eyrie_catalog::{Catalog, FileHash, Index, names};
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::{Bucket, ByteRange, Hash, Purpose};
use futures::{StreamExt, TryStreamExt};

use super::findings::Findings;
use super::packs::check_pack;
use crate::limits::PACKS_READ_AT_ONCE;

#[derive(Clone)]
pub(super) enum CheckResult {
    Well,
    Wrong(String),
    /// The file has the recorded length, and this hash.
    OtherHash(FileHash),
    /// The file must be thawed before it can be read.
    Frozen,
    /// The file could not be checked.
    Nothing(String),
}

impl CheckResult {
    /// Describes the damage; `None` if none was found.
    pub(super) fn into_damage(self, stored: &Stored) -> Option<String> {
        match self {
            Self::Wrong(what) => Some(what),
            Self::Frozen => Some(damage::FROZEN.into()),
            Self::OtherHash(found) => {
                Some(format!("checksum mismatch: its {} is {found}, not {}", found.kind(), stored.hash))
            }
            Self::Well | Self::Nothing(_) => None,
        }
    }
}

/// Reads the index from its readable files.
pub(super) async fn index(bucket: &Bucket, catalog: &Catalog, seen: &mut Findings) -> Index {
    let mut index = Index::new();
    seen.index_is_whole = true;
    for (_, piece) in catalog.pieces() {
        let outcome = read_lines(bucket, &piece.stored, &mut |lines| index.take(lines)).await;
        seen.index_is_whole &= outcome.is_ok();

        let has_parts = names::index_parts_folder(&piece.stored.path).is_some();
        let result = match outcome {
            Ok(()) => CheckResult::Well,
            // the error names the part
            Err(error) if has_parts && is_index_damage(&error) => CheckResult::Wrong(error.what()),
            Err(error) => failed(error),
        };
        seen.take(&piece.stored, result);
    }
    index
}

/// Makes the requests of a plan in parallel. A file that is not read needs none if the listing confirms it.
pub(super) async fn files(
    bucket: &Bucket,
    plan: &VerifyPlan,
    listing: &Listing,
    seen: &mut Findings,
    reporter: &Reporter,
) -> Result<()> {
    let bucket = &bucket.with_purpose(Purpose::Verification);
    let metadata = plan.checks.iter().filter(|check| check.read || !listing.confirms(&check.stored));
    let requested = (metadata.clone().count() + plan.single.len() + plan.packed.len()) as u64;
    let of_files = plan.files;
    let of_bytes = plan.read_bytes;
    let mut files = of_files - requested;
    let mut bytes = 0;
    reporter.report(Event::Verifying { files, of_files, bytes, of_bytes });
    let mut take = |seen: &mut Findings, check: Check, result: CheckResult| {
        files += 1;
        bytes += check.read_bytes();
        reporter.report(Event::Verifying { files, of_files, bytes, of_bytes });
        seen.take_check(plan, check, result);
    };

    let checks = metadata.cloned().chain(plan.single.iter()).map(|check| check_file(bucket, check));
    let mut checks = futures::stream::iter(checks).buffer_unordered(bucket.parallel());
    while let Some((check, result)) = checks.next().await {
        take(seen, check, result);
    }

    let packs = each_pack(plan.packed.clone()).map(|(pack, checks)| check_pack(bucket, pack, checks));
    let mut packs = futures::stream::iter(packs).buffer_unordered(PACKS_READ_AT_ONCE.min(bucket.parallel()));
    while let Some(checked) = packs.try_next().await? {
        seen.wrong_packs.extend(checked.contents.map(|what| (checked.pack, what)));
        for (check, result) in checked.objects {
            take(seen, check, result);
        }
    }
    Ok(())
}

async fn check_file(bucket: &Bucket, check: Check) -> (Check, CheckResult) {
    let result = if check.read { read(bucket, &check.stored).await } else { ask(bucket, &check.stored).await };
    (check, result)
}

/// Reads one file or packed object, and returns its damage; `None` if it is intact or can't be checked.
pub async fn find_damage(archive: &Archive, stored: &Stored) -> Option<String> {
    read(archive.unguarded().bucket(), stored).await.into_damage(stored)
}

async fn ask(bucket: &Bucket, stored: &Stored) -> CheckResult {
    match bucket.stat(stored.path.as_str()).await {
        Ok(None) => CheckResult::Wrong("it is missing".into()),
        Ok(Some(stat)) if stat.len != stored.len => CheckResult::Wrong(other_length(stored, stat.len)),
        Ok(Some(stat)) if stat.is_frozen => CheckResult::Frozen,
        Ok(Some(_)) => CheckResult::Well,
        Err(error) => failed(error.into()),
    }
}

pub(super) async fn read(bucket: &Bucket, stored: &Stored) -> CheckResult {
    let opened = match pack_of(stored) {
        Some(_) => download::open_stored(bucket, stored).await,
        None => bucket.read_stream(stored.path.as_str(), ByteRange::ALL).await.map_err(Error::from),
    };
    let reading = match opened {
        Ok(reading) if reading.len != stored.len => return CheckResult::Wrong(other_length(stored, reading.len)),
        Ok(reading) => reading,
        Err(error) => return failed(error),
    };

    let kind = stored.hash.kind();
    let hash = reading.bytes.try_fold(Hash::from(kind).hasher(), async |mut hash, piece| {
        hash.update(&piece);
        Ok(hash)
    });
    match hash.await.map(|hasher| FileHash::new(kind, hasher.finish().hash)) {
        Err(error) => failed(error.into()),
        Ok(found) if found == stored.hash => CheckResult::Well,
        Ok(found) => CheckResult::OtherHash(found),
    }
}

fn other_length(stored: &Stored, len: u64) -> String {
    format!("it has {len} bytes, not {}", stored.len)
}

/// The result of a check that failed: only some errors mean that the file is damaged.
pub(super) fn failed(error: Error) -> CheckResult {
    match error.kind {
        _ if error.is_frozen() => CheckResult::Frozen,
        ErrorKind::Storage(storage::ErrorKind::NotFound) => CheckResult::Wrong("it is missing".into()),
        ErrorKind::Damaged | ErrorKind::IndexDamaged | ErrorKind::Storage(storage::ErrorKind::Damaged) => {
            CheckResult::Wrong(error.cause)
        }
        ErrorKind::Storage(kind) if kind.is_encryption() => CheckResult::Wrong(error.to_string()),
        _ => CheckResult::Nothing(error.to_string()),
    }
}
