//! Checks the objects of one pack, and its table of contents, with one request.

use bytes::Bytes;
use eyrie_archive::Result;
use eyrie_catalog::names::{self, PackId};
use eyrie_catalog::record::Stored;
use eyrie_catalog::verify::Check;
use eyrie_object_storage::bucket::Bucket;

use super::check::{CheckResult, failed};
use crate::maintenance::compute;
use crate::maintenance::packs::{bytes_of, end_of, find_contents_damage, read_pack};

/// The results for one pack.
pub(super) struct PackResult {
    pub(super) pack: PackId,
    pub(super) objects: Vec<(Check, CheckResult)>,
    /// What is wrong with its table of contents.
    pub(super) contents: Option<String>,
}

/// Reads the pack if any of the checks reads its object; otherwise compares lengths.
pub(super) async fn check_pack(bucket: &Bucket, pack: PackId, checks: Vec<Check>) -> Result<PackResult> {
    let of_all = |checks: Vec<Check>, result: CheckResult| {
        let objects = checks.into_iter().map(|check| (check, result.clone())).collect();
        Ok(PackResult { pack, objects, contents: None })
    };
    let missing = CheckResult::Wrong(format!("its pack {} is missing", names::pack(pack)));

    if checks.iter().any(|check| check.read) {
        return match read_pack(bucket, pack).await {
            Ok(Some(bytes)) => compute(move || compare_hashes(pack, &bytes, checks)).await,
            Ok(None) => of_all(checks, missing),
            Err(error) => of_all(checks, failed(error)),
        };
    }
    match bucket.stat(names::pack(pack).as_str()).await {
        Ok(Some(stat)) if stat.is_frozen => of_all(checks, CheckResult::Frozen),
        Ok(Some(stat)) => Ok(compare_lengths(pack, stat.len, checks)),
        Ok(None) => of_all(checks, missing),
        Err(error) => of_all(checks, failed(error.into())),
    }
}

fn compare_hashes(pack: PackId, bytes: &Bytes, checks: Vec<Check>) -> PackResult {
    let contents = find_contents_damage(pack, bytes, checks.iter().map(|check| &check.stored));
    let compare = |stored: &Stored| match bytes_of(bytes, stored).map(|bytes| stored.hash.kind().of(bytes)) {
        None => too_short(pack, bytes.len() as u64),
        Some(found) if found == stored.hash => CheckResult::Well,
        Some(found) => CheckResult::OtherHash(found),
    };
    PackResult { pack, objects: with_results(checks, compare), contents }
}

fn compare_lengths(pack: PackId, len: u64, checks: Vec<Check>) -> PackResult {
    let is_cut = checks.iter().any(|check| end_of(&check.stored) >= len);
    let compare = |stored: &Stored| if end_of(stored) > len { too_short(pack, len) } else { CheckResult::Well };
    PackResult { pack, objects: with_results(checks, compare), contents: is_cut.then(|| "its end is missing".into()) }
}

fn with_results(checks: Vec<Check>, compare: impl Fn(&Stored) -> CheckResult) -> Vec<(Check, CheckResult)> {
    let with_result = |check: Check| {
        let result = compare(&check.stored);
        (check, result)
    };
    checks.into_iter().map(with_result).collect()
}

fn too_short(pack: PackId, len: u64) -> CheckResult {
    CheckResult::Wrong(format!("its pack {} is too short: it ends after {len} bytes", names::pack(pack)))
}
