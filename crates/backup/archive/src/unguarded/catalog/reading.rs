//! Reads the catalog and single records.
//!
//! A record of missing objects has a second copy in `holes/`. Nothing else tells of such a loss, so without the record
//! its revisions would look complete.

use async_recursion::async_recursion as boxed;
use eyrie_catalog::catalog::HistoryFiles;
use eyrie_catalog::{Catalog, Damage, Link, Load, Reading, Record, Seq, Step, StoredPath, codec, names};
use eyrie_object_storage::bucket::{Bucket, ByteRange, Entry};
use eyrie_text::{advice, command};
use futures::{StreamExt, TryStreamExt};

use super::{listing, old_pin};
use crate::limits::PIN_BEHIND_MAX;
use crate::pin::PinFile;
use crate::{Error, ErrorKind, Result};

/// Prefix of the copies of records of missing objects.
const COPIES: &str = "holes/";

/// Reads the catalog.
///
/// # Errors
/// The bucket failed, or there is no readable record. Partial damage is reported in the [`Reading`].
#[boxed]
pub(crate) async fn read(bucket: &Bucket, pin: Option<Link>) -> Result<Reading> {
    read_from_newest(bucket, pin, true).await
}

/// Like [`read`], with a bounded number of requests: old segments and row files may be left as summaries. Ranges and
/// verdicts are the same, but their files can't be read.
///
/// # Errors
/// As [`read`].
#[boxed]
pub(crate) async fn read_recent(bucket: &Bucket, pin: Option<Link>) -> Result<Reading> {
    read_from_newest(bucket, pin, false).await
}

/// Reads the history files that a catalog has not loaded.
///
/// # Errors
/// The bucket failed, or a history file can't be used.
pub async fn load_history(bucket: &Bucket, catalog: &mut Catalog) -> Result<()> {
    let mut files = HistoryFiles::new();
    let unloaded = catalog.unloaded_history().cloned().collect::<Vec<_>>();
    let bucket = &crate::prefetch::prefetch(bucket, unloaded.clone()).await;
    for file in unloaded {
        let content = read_file(bucket, &file.path, file.len).await?;
        files.insert(file.path, content);
    }
    // unusable ones count as damaged
    catalog.load_history(&files);
    Ok(())
}

async fn read_from_newest(bucket: &Bucket, pin: Option<Link>, wants_history: bool) -> Result<Reading> {
    let mut listing = listing::list_newest(bucket).await?;
    let begin = |pin| {
        let load = Load::new(listing.names.iter().map(String::as_str), pin);
        if wants_history { load } else { load.without_history() }
    };
    let newest = listing.names.iter().filter_map(|name| names::record_seq(name)).max();
    if let Some(pin) =
        pin.filter(|pin| newest.is_some_and(|newest| newest.0.saturating_sub(pin.seq.0) > PIN_BEHIND_MAX))
        && let Ok(reading) = complete_load(bucket, &mut begin(None)).await
        && reading.damage.is_empty()
        && old_pin::continues(bucket, &reading.catalog, pin).await?
    {
        return Ok(reading);
    }

    let mut load = begin(pin);
    let reading = match complete_load(bucket, &mut load).await {
        Ok(reading) if reading.damage.is_empty() => return Ok(reading),
        Err(error) if !listing.is_partial || matches!(error.kind, ErrorKind::Storage(_)) => return Err(error),
        outcome => outcome,
    };

    // only all records and the whole history tell what is damaged
    let is_complete = |reading: &Reading| wants_history || reading.catalog.history_files().next().is_none();
    if let Some(reading) = reading.ok().filter(|reading| !listing.is_partial && is_complete(reading)) {
        return add_copies(bucket, load, reading).await;
    }
    if listing.is_partial {
        listing = listing::list_all(bucket).await?;
    }
    let mut load = Load::new(listing.names.iter().map(String::as_str), pin);
    let reading = complete_load(bucket, &mut load).await?;
    add_copies(bucket, load, reading).await
}

/// Replaces lost records by their second copies.
async fn add_copies(bucket: &Bucket, mut load: Load, reading: Reading) -> Result<Reading> {
    let is_lost = |seq: &Seq| {
        reading.damage.iter().any(|damage| match damage {
            Damage::Missing { from, to } => (from..=to).contains(&seq),
            Damage::Changed { seq: changed, .. } => changed == seq,
            _ => false,
        })
    };
    let copies: Vec<Seq> = copied_records(bucket).await?.into_iter().filter(is_lost).collect();
    for seq in &copies {
        let name = names::record(*seq);
        load.give(&name, read_file(bucket, &copy_name(*seq), load.len_max(&name)).await?);
    }
    if copies.is_empty() { Ok(reading) } else { complete_load(bucket, &mut load).await }
}

async fn complete_load(bucket: &Bucket, load: &mut Load) -> Result<Reading> {
    loop {
        let names = match load.step() {
            Step::Get(names) => names,
            Step::Done(reading) => return reading.map_err(|cause| unreadable(bucket, &cause)),
        };
        let files: Vec<(u64, StoredPath)> = names.into_iter().map(|name| (load.len_max(&name), name)).collect();
        let reads = files.into_iter().map(|(len_max, name)| async move {
            read_file(bucket, &name, len_max).await.map(|content| (name, content))
        });

        let mut contents = futures::stream::iter(reads).buffer_unordered(bucket.parallel_small_reads());
        while let Some((name, content)) = contents.try_next().await? {
            load.give(&name, content);
        }
    }
}

/// The content of a file; `None` if it is missing. A longer file than `len_max` is returned as empty, so that it counts
/// as damaged.
///
/// # Errors
/// The bucket failed.
pub async fn read_file(bucket: &Bucket, name: &StoredPath, len_max: u64) -> Result<Option<Vec<u8>>> {
    let content = async {
        let mut reading = bucket.read_stream(name.as_str(), ByteRange::ALL).await?;
        let mut content = Vec::new();
        while reading.len <= len_max
            && let Some(part) = reading.bytes.try_next().await?
        {
            content.extend_from_slice(&part);
        }
        Ok::<_, eyrie_object_storage::Error>(content)
    };
    match content.await {
        Err(error) if error.is_not_found() => Ok(None),
        content => Ok(Some(content?)),
    }
}

/// One record, not checked against the others; `None` if it is missing or damaged.
///
/// # Errors
/// The bucket failed.
pub async fn read_record(bucket: &Bucket, seq: Seq) -> Result<Option<Record>> {
    let content = read_file(bucket, &names::record(seq), eyrie_catalog::limits::RECORD_BYTES_MAX as u64).await?;
    Ok(content.and_then(|bytes| codec::decode_record(&bytes).ok()).filter(|record| record.seq == seq))
}

/// The files in a folder of the archive. A directory that does not exist yet is empty.
///
/// # Errors
/// The bucket failed.
pub async fn list(bucket: &Bucket, folder: &str) -> Result<Vec<Entry>> {
    Ok(listing::collect(|| bucket.list_if_any(folder)).await?)
}

/// The name of a record's second copy.
pub fn copy_name(seq: Seq) -> StoredPath {
    let name = names::record(seq).as_str().replacen(names::CATALOG, COPIES, 1);
    StoredPath::new(name).expect("folder names and digits are valid path characters")
}

/// The records that have a second copy.
///
/// # Errors
/// The bucket failed.
pub async fn copied_records(bucket: &Bucket) -> Result<Vec<Seq>> {
    let seq = |entry: &Entry| names::record_seq(&entry.key.replacen(COPIES, names::CATALOG, 1));
    Ok(list(bucket, COPIES).await?.iter().filter_map(seq).collect())
}

/// The catalog with the records that were written since it was read, with one request each; `None` if there are none.
///
/// # Errors
/// As [`read`].
#[boxed]
pub(crate) async fn read_newer(bucket: &Bucket, known: &Reading) -> Result<Option<Reading>> {
    let name = names::record;
    let mut newer = None::<Reading>;
    loop {
        let head = newer.as_ref().unwrap_or(known).catalog.head().seq;
        match bucket.read(name(head.next()).as_str()).await {
            Ok(bytes) if newer.get_or_insert_with(|| known.clone()).catalog.follow(bytes.to_vec()) => {}
            Err(error) if !error.is_not_found() => return Err(error.into()),
            // the next record is also missing if retention has deleted it, or if the archive is gone
            Err(_) if newer.is_some() || bucket.stat(name(head).as_str()).await?.is_some() => return Ok(newer),
            _ => return read(bucket, Some(known.catalog.head())).await.map(Some),
        }
    }
}

pub(super) fn unreadable(bucket: &Bucket, cause: &eyrie_catalog::Error) -> Error {
    let error = Error::from(cause.clone()).context(format!("the archive in {bucket} cannot be used"));
    if error.kind == ErrorKind::NoArchive && bucket.is_earlier_state() {
        return error
            .advise("there was no archive at that time: pass a later time to --as-of, or check the archive's address");
    }
    if error.kind != ErrorKind::ArchiveVanished {
        return error;
    }
    error.advise(advice!(
        "check the archive's address. If the bucket has versioning or Object Lock, pass --as-of with a time before the \
         loss (docs/buckets.md). If only the catalog is lost, run `{}`. If the archive was really deleted and you want \
         to start a new archive, remove {} from `pins` in the directory `state` (by default ~/.local/state/eyrie)",
        command!("rebuild"),
        PinFile::name(bucket).to_string()
    ))
}
