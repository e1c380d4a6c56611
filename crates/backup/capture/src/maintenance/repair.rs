//! Repairs the object index and damaged objects, directly or through the running backup.
//!
//! The command rebuilds the index itself, so private keys never leave it; the backup only records the result.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use async_recursion::async_recursion as boxed;
use eyrie_archive::progress::{Event, Reporter};
use eyrie_archive::unguarded::catalog;
use eyrie_archive::unguarded::index::{read_index, rebuild};
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_catalog::{RecordBody, Seq, names};
use eyrie_object_storage::bucket::Bucket;
use eyrie_text::{advice, command};
use futures::{StreamExt, TryStreamExt};

use super::if_found;
use super::requests::{self, Attempts, Request, Route};
use crate::objects::repair::{self, Repaired};

/// Rebuilds of an index that the running backup may outdate before the command gives up.
const REBUILDS_MAX: u32 = 4;
/// How long the command waits for the running backup to record the next repaired object.
const REPAIR_LIMIT: Duration = Duration::from_secs(60);
/// Interval at which it looks for new records.
const RECORD_POLL: Duration = Duration::from_millis(250);

/// Writes the first record again if it is missing or cannot be decoded. Returns whether that was necessary.
///
/// # Errors
/// The catalog can't be read, or the record can't be written.
#[boxed(?Send)]
pub async fn first_record(archive: &Archive, recipients: Vec<String>) -> Result<bool> {
    if catalog::read_record(archive.unguarded().bucket(), Seq::FIRST).await?.is_some() {
        return Ok(false);
    }
    let draft = archive.read_catalog().await?.catalog.draft_replacement_of_first(recipients)?;
    archive.unguarded().bucket().put(draft.name().as_str(), draft.bytes().to_vec()).await?;
    Ok(true)
}

/// Rebuilds the object index if it is damaged. `from` is Milvus's bucket.
///
/// # Errors
/// The index can't be rebuilt or recorded.
#[boxed(?Send)]
pub async fn index(archive: &Archive, from: Option<&Bucket>, reporter: &Reporter) -> Result<()> {
    let bucket = archive.unguarded().bucket();
    for _ in 0..REBUILDS_MAX {
        let catalog = archive.read_catalog().await?.catalog;
        let reading = rebuild::read(bucket, &catalog, from, &archive.identities).await?;
        if reading.damaged.is_empty() && reading.index.len() as u64 == catalog.totals().objects {
            return Ok(());
        }
        let rebuilt = reading.merged(bucket, &catalog).await?;

        match requests::route(archive, &Request::RecordIndex(Box::new(rebuilt.clone()))).await? {
            Route::Served(is_recorded) if is_recorded == true => {
                rebuilt
                    .description(&archive.flags)
                    .into_iter()
                    .for_each(|text| reporter.report(Event::failed("index", text)));
                return Ok(());
            }
            Route::Direct(mut writer) if !rebuilt.is_outdated(writer.catalog()) => {
                let outcome = rebuilt.record(&mut writer, &reporter.clone().with_flags(&archive.flags)).await;
                if let Some(outcome) = Attempts::default().finish(&mut writer, outcome) {
                    return outcome;
                }
            }
            _ => {}
        }
    }
    Err(Error::new(ErrorKind::Internal, "the object index kept changing while it was rebuilt"))
}

/// The catalog's recipients are used for new copies, and whoever can write to the bucket can change them.
fn check_recipients(of_catalog: &[String], configured: &[String]) -> Result<()> {
    let is_configured = !of_catalog.is_empty() && of_catalog.iter().all(|key| configured.contains(key));
    if configured.is_empty() && of_catalog.is_empty() || is_configured {
        return Ok(());
    }
    let cause = "no object was repaired, because the recipients in the archive's catalog differ from those in the \
         configuration";
    Err(Error::new(ErrorKind::Config, cause).advise(advice!(
        "compare them with `{}`. Set `recipients`, or if that setting is correct, take a backup to record it. \
         Then repeat the repair",
        command!("keys list")
    )))
}

/// Copies damaged objects again from Milvus's bucket `from`, if that has their recorded content. `configured` are the
/// recipients of the configuration.
///
/// # Errors
/// The archive or Milvus's bucket failed.
#[boxed(?Send)]
pub async fn objects(
    archive: &Archive,
    from: &Bucket,
    parallel: usize,
    damaged: &[String],
    configured: &[String],
) -> Result<Repaired> {
    let request = Request::Repair(damaged.to_vec());
    let before = archive.read_catalog().await?.catalog.head().seq;
    let mut attempts = Attempts::default();
    loop {
        let Route::Direct(mut writer) = requests::route(archive, &request).await? else {
            return await_repairs(archive, from, before, damaged).await;
        };
        check_recipients(writer.catalog().sealed_to(), configured)?;
        let outcome = repair::objects(&mut writer, from, parallel, damaged).await;
        if let Some(outcome) = attempts.finish(&mut writer, outcome) {
            return outcome;
        }
    }
}

/// Follows the records after `seen` until the running backup has copied every object that can be repaired.
async fn await_repairs(archive: &Archive, from: &Bucket, mut seen: Seq, damaged: &[String]) -> Result<Repaired> {
    let mut repaired = Repaired { gone: without_content(archive, from, damaged).await?, ..Repaired::default() };
    let mut pending: BTreeSet<&str> = damaged.iter().map(String::as_str).collect();
    repaired.gone.iter().for_each(|object| _ = pending.remove(object.as_str()));

    let mut progressed_at = Instant::now();
    while !pending.is_empty() && progressed_at.elapsed() < REPAIR_LIMIT {
        let Some(record) = catalog::read_record(archive.unguarded().bucket(), seen.next()).await? else {
            tokio::time::sleep(RECORD_POLL).await;
            continue;
        };
        seen = record.seq;
        let RecordBody::ObjectsMirrored(mirrored) = record.what else { continue };
        for source in mirrored.repaired.iter().filter_map(names::object_source) {
            repaired.copied += u64::from(pending.remove(source.as_str()));
            progressed_at = Instant::now();
        }
    }

    let failure =
        |object| format!("{object}: the running backup has not copied this object yet; the backup's log shows why");
    repaired.failed = pending.into_iter().map(failure).collect();
    Ok(repaired)
}

/// The objects whose recorded content Milvus's bucket does not have.
async fn without_content(archive: &Archive, from: &Bucket, objects: &[String]) -> Result<Vec<String>> {
    let index = read_index(archive.unguarded().bucket(), &archive.read_catalog().await?.catalog).await?;
    let checks = objects.iter().map(async |object| {
        let Some(entry) = index.get(object) else { return Ok(Some(object.clone())) };
        let hashed = if_found(from.file_hash(object, entry.hash.kind()).await)?;
        let is_there = hashed.is_some_and(|(_, hash)| hash == entry.hash);
        Ok::<_, Error>((!is_there).then(|| object.clone()))
    });
    let results: Vec<Option<String>> = futures::stream::iter(checks).buffered(from.parallel()).try_collect().await?;
    Ok(results.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use super::check_recipients;

    #[test]
    fn objects_are_repaired_only_for_configured_recipients() {
        let keys = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let cases = [("a", "a b", true), ("a", "", false), ("", "", true), ("a x", "a", false), ("", "a", false)];
        for (of_catalog, configured, is_allowed) in cases {
            assert_eq!(check_recipients(&keys(of_catalog), &keys(configured)).is_ok(), is_allowed, "{of_catalog}");
        }
    }
}
