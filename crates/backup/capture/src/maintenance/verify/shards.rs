//! Reads all data in several processes. Each stores its result in the archive, the one place that all can reach.
//!
//! ```text
//! shard 1/N … shard N/N ─▶ shards/verify-I-of-N.json ─▶ final step: all there, of this archive's history? ─▶ report
//! ```
//! The shards record nothing. The final step reads what they found damaged again, so its report is an ordinary one.

use async_recursion::async_recursion as boxed;
use eyrie_archive::progress::Reporter;
use eyrie_archive::unguarded::catalog;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_basics::UnixMillis;
use eyrie_catalog::limits::RECORD_BYTES_MAX;
use eyrie_catalog::record::Depth;
use eyrie_catalog::verify::{Coverage, ShardResult, ShardsDone};
use eyrie_catalog::{Catalog, Sha256, Shard, names};
use eyrie_object_storage::bucket::Bucket;
use eyrie_text::{advice, command};

use super::{CheckDepth, Report, verify_state};
use crate::limits::FINDINGS_LISTED_MAX;

/// Shards that the error of the final step names.
const FAULTS_SHOWN: usize = 10;
/// A result lists the chains that its shard has read.
const RESULT_BYTES_MAX: u64 = 1 << 30;
/// Replaces a result that was recorded, and can't be deleted.
const WITHDRAWN: &str = "null";

/// The result of a shard, or why it has none that counts; no reason if it has not been run.
type ShardOutcome = Result<ShardResult, Option<&'static str>>;

/// Reads the files of one shard, and stores the result for [`finish`]. Also returns whether it was stored: it is not
/// if any file could not be checked, or the object index is damaged.
///
/// # Errors
/// As [`verify`](super::verify); the result can't be stored.
#[boxed(?Send)]
pub async fn verify_shard(archive: &Archive, shard: Shard, reporter: &Reporter) -> Result<(Report, bool)> {
    // nothing is written to an address without an archive
    archive.read_catalog().await?;
    let bucket = archive.unguarded().bucket();
    // an earlier result must not stand in for a run that fails; it also shows at once whether results can be written
    bucket.update(&name(shard), "{}".into()).await?;

    let began_ms = UnixMillis::now();
    let mut report = verify_state(archive, CheckDepth::Data, Some(Coverage::Shard(shard)), reporter).await?;
    // one shard says nothing about a point in time
    report.verdicts.clear();
    report.addenda.clear();
    report.incomplete.clear();
    (report.newest, report.restorable) = (None, None);
    let Some(state) = report.checked.take() else { return Ok((report, false)) };

    let is_named = report.damaged_files <= FINDINGS_LISTED_MAX as u64;
    let result = ShardResult {
        shard,
        archive: report.archive.clone(),
        head: state.head,
        began_ms,
        chains: state.chains,
        bytes: report.bytes,
        damaged: is_named.then(|| report.damaged_paths().collect()),
    };
    let json = serde_json::to_vec(&result)
        .map_err(|cause| Error::new(ErrorKind::Internal, cause.to_string()).caused_by(cause))?;
    bucket.update(&name(shard), json.into()).await?;
    Ok((report, true))
}

/// Checks that all `count` shards have read this archive, and completes their verification. Changes nothing.
///
/// # Errors
/// [`ErrorKind::Request`] if a shard has no usable result; otherwise as [`verify`](super::verify).
#[boxed(?Send)]
pub async fn finish(archive: &Archive, count: u32, reporter: &Reporter) -> Result<Report> {
    let catalog = archive.read_catalog().await?.catalog;
    let mut results = Vec::new();
    let mut faults = Vec::new();
    for shard in (1..=count).map(|number| Shard { number, count }) {
        match read_result(archive.unguarded().bucket(), &catalog, shard).await? {
            Ok(result) => results.push(result),
            Err(why) => faults.push((shard, why)),
        }
    }

    let Some(done) = ShardsDone::of(&results) else { return Err(incomplete(&catalog, count, &faults)) };
    let shard_bytes = done.bytes;
    let archive = archive.unguarded().expecting(Some(catalog.head()));
    let mut report = verify_state(&archive, CheckDepth::Data, Some(Coverage::AfterShards(done)), reporter).await?;
    report.bytes = report.bytes.saturating_add(shard_bytes);
    Ok(report)
}

/// Why the final step can't run. Without any result, it has probably run already.
fn incomplete(catalog: &Catalog, count: u32, faults: &[(Shard, Option<&str>)]) -> Error {
    let command = command!("verify --read-data --shard {}", format!("I/{count}"));
    let has_no_result = faults.iter().filter(|(_, why)| why.is_none()).count() == count as usize;
    let last = catalog.verifications().iter().rfind(|past| past.what.depth == Depth::Data);
    if has_no_result && let Some(last) = last {
        let cause = format!(
            "there is nothing to finish: none of the {count} shards has run since the last verification of all data \
             was recorded, at {}",
            last.at_ms
        );
        return Error::new(ErrorKind::Request, cause).advise(advice!(
            "`{}` shows what can be restored. To verify again, run `{}` for each I, then run this command",
            command!("list"),
            command
        ));
    }

    let describe =
        |(shard, why): &(Shard, Option<&str>)| format!("shard {shard}: {}", why.unwrap_or("it has not been run"));
    let shown: Vec<String> = faults.iter().take(FAULTS_SHOWN).map(describe).collect();
    let cause = format!(
        "nothing was verified, because {} of {count} shards are not complete: {}",
        faults.len(),
        shown.join("; ")
    );
    Error::new(ErrorKind::Request, cause)
        .advise(advice!("run `{}` for each incomplete shard, then run this command again", command))
}

/// Withdraws the results after they were recorded, so that no later verification counts them again.
#[boxed]
pub async fn remove_results(archive: &Archive, count: u32) {
    let bucket = archive.unguarded().bucket();
    for name in (1..=count).map(|number| name(Shard { number, count })) {
        if bucket.delete_updated(&name).await.is_err() {
            let _ = bucket.update(&name, WITHDRAWN.into()).await;
        }
    }
}

async fn read_result(bucket: &Bucket, catalog: &Catalog, shard: Shard) -> Result<ShardOutcome> {
    let stored = bucket.read_updated(&name(shard), RESULT_BYTES_MAX).await?;
    let Some(bytes) = stored.filter(|bytes| bytes != WITHDRAWN) else { return Ok(Err(None)) };
    let Ok(result) = serde_json::from_slice::<ShardResult>(&bytes) else {
        return Ok(Err(Some("it is running, or has failed")));
    };
    if let Some(why) = result.find_fault(shard, catalog, UnixMillis::now()) {
        return Ok(Err(Some(why)));
    }

    let record = catalog::read_file(bucket, &names::record(result.head.seq), RECORD_BYTES_MAX as u64).await?;
    Ok(match record {
        Some(record) if Sha256::of(&record) == result.head.sha256 => Ok(result),
        Some(_) => Err(Some("it has read a different history of the archive")),
        None => Err(Some("the catalog record that the shard started from no longer exists")),
    })
}

fn name(shard: Shard) -> String {
    format!("shards/verify-{}-of-{}.json", shard.number, shard.count)
}
