//! Rebuilds a lost catalog from the archive's other files.
//!
//! ```text
//! read full/, tail/, the newest checkpoint ─▶ state ─▶ checkpoint file ─▶ its record ─▶ record 1 ─▶ object index
//! ```
//! The checkpoint's record makes the whole state visible at once. Its number is higher than any that is left, and every
//! file is created only if its name is free. After an interruption, the next run does the remaining steps.

mod files;

use std::collections::BTreeSet;

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::Config;
use eyrie_archive::limits::WRITER_QUIET;
use eyrie_archive::progress::Reporter;
use eyrie_archive::unguarded::catalog::{self, guest_id, is_dead};
use eyrie_archive::unguarded::{download, index, key_rings};
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_basics::UnixMillis;
use eyrie_catalog::catalog::{Remains, UNKNOWN_CLUSTER};
use eyrie_catalog::encryption::UNKNOWN_KEY;
use eyrie_catalog::record::Source;
use eyrie_catalog::{ArchiveId, Catalog, Seq, StoredPath, names};
use eyrie_object_storage::bucket::{Bucket, Created};
use eyrie_object_storage::ids;
use eyrie_text::{advice, command};
use futures::{StreamExt, TryStreamExt};

use super::repair;

/// A catalog that was built, or that an interrupted run has written.
#[derive(Debug)]
pub struct CatalogPlan {
    /// The state, without objects until they are indexed.
    pub catalog: Catalog,
    /// Damaged snapshots and segments, each with its damage. The catalog does not name them.
    pub damaged: Vec<String>,
    /// Files of row logs that the catalog does not name.
    pub unused_row_files: u64,
    /// Objects that none of the given private keys opens.
    pub unopened: u64,
    is_written: bool,
}

/// Reads all snapshots and segments, and builds the catalog. Changes nothing.
///
/// # Errors
/// The archive has a catalog, a writer or no snapshot; a private key is missing; the bucket failed.
#[boxed(?Send)]
pub async fn prepare(archive: &Archive, config: &Config) -> Result<CatalogPlan> {
    let bucket = archive.unguarded().bucket();
    match archive.unguarded().expecting(None).read_catalog().await.map(|reading| reading.catalog) {
        Ok(catalog) if catalog.is_rebuilt() => {
            return Ok(CatalogPlan {
                catalog,
                damaged: Vec::new(),
                unused_row_files: 0,
                unopened: 0,
                is_written: true,
            });
        }
        Ok(_) => return Err(has_catalog(bucket)),
        Err(error) if matches!(error.kind, ErrorKind::NoArchive | ErrorKind::CatalogDamaged) => {}
        Err(error) => return Err(error),
    }

    let last_record = find_last_record(bucket).await?.max(archive.pinned().map_or(Seq(0), |pin| pin.seq));
    let found = files::read_all(archive).await?;
    if found.fulls.is_empty() {
        let cause = format!("{bucket} has neither a catalog nor an intact full snapshot");
        return Err(Error::new(ErrorKind::NoArchive, cause).advise("check the archive's address"));
    }

    let checkpoint = read_newest_checkpoint(bucket).await?;
    let new_id = || ArchiveId::new(ids::random_hex(16)).expect("hex digits are a valid archive id");
    let keys = archive.identities.recipients().into_iter().filter(|_| found.is_encrypted);
    let keys: Vec<String> = keys.map(|key| key.to_string()).collect();
    let mut remains = Remains {
        archive: checkpoint.as_ref().map_or_else(new_id, |state| state.archive().clone()),
        last_record,
        sealed_to: keys.clone(),
        keys,
        source: guess_source(bucket, config).await?,
        fulls: found.fulls,
        segments: found.segments,
        row_files: list_paths(bucket, names::ROWS).await?,
        checkpoint,
        holds: super::hold_files::read(bucket).await?,
    };
    let rings = key_rings::read_state(bucket, &Catalog::rebuild(&remains, guest_id(), UnixMillis::now())?).await?;
    let is_removed = |key: &String| rings.find_exposure(std::slice::from_ref(key)).is_some();
    if !remains.sealed_to.iter().all(is_removed) {
        remains.sealed_to.retain(|key| !is_removed(key));
    }

    let unopened = count_unopened_objects(archive, &Catalog::rebuild(&remains, guest_id(), UnixMillis::now())?).await?;
    if unopened > 0 {
        remains.keys.push(UNKNOWN_KEY.into());
    }

    let catalog = Catalog::rebuild(&remains, guest_id(), UnixMillis::now())?;
    let unused_row_files = remains.row_files.iter().filter(|path| !catalog.names(path)).count() as u64;
    Ok(CatalogPlan { catalog, damaged: found.damaged, unused_row_files, unopened, is_written: false })
}

/// Writes the catalog, and then its object index.
///
/// # Errors
/// Another writer came first, or a bucket failed.
#[boxed(?Send)]
pub async fn write(archive: &Archive, plan: &CatalogPlan, reporter: &Reporter) -> Result<()> {
    let bucket = archive.unguarded().bucket();
    let mut catalog = plan.catalog.clone();
    if !plan.is_written {
        // reading the files may have taken hours
        if archive.unguarded().expecting(None).read_recent_catalog().await.is_ok() {
            return Err(has_catalog(bucket));
        }
        let (name, state) = catalog.checkpoint_file();
        let record = catalog.draft(catalog.writer(), UnixMillis::now(), catalog.checkpoint_record(&state))?;
        for (name, bytes) in [(name, state), (record.name(), record.bytes().to_vec())] {
            if bucket.create(name.as_str(), bytes).await? == Created::Conflict {
                return Err(Error::new(ErrorKind::TakenOver, format!("another process has just written {name}")));
            }
        }
        catalog.commit(record)?;
    }
    let options = &archive.writer_options();
    archive.unguarded().move_pin(&catalog, !plan.is_written)?;

    // last, since without the checkpoint it would describe an empty archive
    let first = catalog.draft_first_record()?;
    bucket.create(first.name().as_str(), first.bytes().to_vec()).await?;
    repair::index(archive, None, reporter).await?;

    // replicas get their key rings from the catalog
    let reading = archive.read_catalog().await?;
    super::keys::reconcile(&mut catalog::Writer::visit(bucket, reading, options).await?).await
}

/// Objects outlast the snapshots of their time, so keys that open all snapshots may not open them.
async fn count_unopened_objects(archive: &Archive, catalog: &Catalog) -> Result<u64> {
    let bucket = archive.unguarded().bucket();
    let index = index::rebuild::read(bucket, catalog, None, &archive.identities).await?.index;
    let checks = futures::stream::iter(index.entries())
        .map(|entry| async move { download::needs_another_key(bucket, &archive.identities, &entry).await });
    checks
        .buffer_unordered(archive.parallel())
        .try_fold(0, async |count, is_closed| Ok(count + u64::from(is_closed)))
        .await
}

/// The highest record number that any name has.
///
/// # Errors
/// [`ErrorKind::WriterActive`] if a backup still appends records.
async fn find_last_record(bucket: &Bucket) -> Result<Seq> {
    let mut last = catalog::copied_records(bucket).await?.into_iter().max().unwrap_or(Seq(0));
    for folder in [names::CATALOG, names::CHECKPOINT, names::INDEX] {
        let number = |path: &StoredPath| path.as_str().strip_prefix(folder)?.get(..12)?.parse().ok().map(Seq);
        last = list_paths(bucket, folder).await?.iter().filter_map(number).fold(last, Ord::max);
    }

    let is_recent = |at_ms| u128::from(UnixMillis::now().since(at_ms)) < WRITER_QUIET.as_millis();
    match catalog::read_record(bucket, last).await? {
        Some(record) if is_recent(record.at_ms) && !is_dead(&record.writer) => {
            let cause = format!("{} still writes to the archive, and has the catalog in memory", record.writer);
            Err(Error::new(ErrorKind::WriterActive, cause).advise(
                "keep that backup running: within 512 records it writes a checkpoint, which contains more than a \
                 rebuild can find. If that backup has ended, wait a minute",
            ))
        }
        _ => Ok(last),
    }
}

async fn read_newest_checkpoint(bucket: &Bucket) -> Result<Option<Catalog>> {
    let files = list_paths(bucket, names::CHECKPOINT).await?;
    for path in files.iter().rev().filter(|path| names::checkpoint_seq(path.as_str()).is_some()) {
        let file = catalog::read_file(bucket, path, u64::MAX).await?;
        if let Some(mut state) = file.and_then(|file| Catalog::of_checkpoint_file(&file)) {
            catalog::load_history(bucket, &mut state).await?;
            return Ok(Some(state));
        }
    }
    Ok(None)
}

async fn guess_source(bucket: &Bucket, config: &Config) -> Result<Source> {
    let mut objects = config.milvus.is_some();
    for folder in [names::INDEX, names::OBJECTS, names::PACKS] {
        objects |= bucket.list_if_any(folder).try_next().await?.is_some();
    }
    let milvus_roots = config.milvus.iter().filter_map(|milvus| milvus.root.clone()).collect();
    Ok(Source { cluster: UNKNOWN_CLUSTER.into(), milvus_roots, objects })
}

async fn list_paths(bucket: &Bucket, folder: &str) -> Result<BTreeSet<StoredPath>> {
    Ok(catalog::list(bucket, folder).await?.into_iter().filter_map(|entry| StoredPath::new(entry.key).ok()).collect())
}

fn has_catalog(bucket: &Bucket) -> Error {
    Error::new(ErrorKind::Request, format!("the archive in {bucket} has a catalog that can be read")).advise(advice!(
        "run `{}` to check the catalog for damage. If backups are missing from the catalog although their files exist, \
         stop the backup, move catalog/ out of the archive, and run this command again",
        command!("verify")
    ))
}
