//! Extends the Object Lock of all files that the archive still has, before it ends.
//!
//! ```text
//! test a lock ─▶ locks/extended.json ─▶ list the files ─▶ lock those that `LockPass` selects ─▶ locks/extended.json
//! ```
//! It needs no catalog and writes no record, so it works beside any writer, and also if the archive is damaged.

use async_recursion::async_recursion as boxed;
use eyrie_archive::wording::plural;
use eyrie_archive::{Archive, Error, ErrorKind, Result, modified_at};
use eyrie_catalog::limits::RECORD_BYTES_MAX;
use eyrie_catalog::retention::LockPass;
use eyrie_catalog::{Catalog, UnixMillis, names};
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::{Bucket, Entry, LockEvidence, ObjectLock};
use eyrie_object_storage::progress::Reporter;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use serde::Serialize;

/// The last complete pass.
const LAST_PASS: &str = "locks/extended.json";
/// All folders but the transient ones. A restore needs each of the small ones, so they come first.
const FOLDERS: [&str; 11] = [
    names::CHECKPOINT,
    "keys/",
    "holes/",
    names::HOLDS,
    names::INDEX,
    names::FULL,
    names::CATALOG,
    names::TAIL,
    names::ROWS,
    names::PACKS,
    names::OBJECTS,
];

/// The result of a complete pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct ExtendedLocks {
    /// Files that were locked again.
    pub files: u64,
    /// No lock ends before this time.
    pub locked_until_ms: UnixMillis,
}

/// The last complete pass with these settings, if any.
///
/// # Errors
/// The bucket failed.
#[boxed]
pub async fn read_last_pass(archive: &Archive, lock: ObjectLock) -> Result<Option<LockPass>> {
    let bucket = archive.unguarded().bucket();
    let file = match bucket.read_updated(LAST_PASS, RECORD_BYTES_MAX as u64).await {
        Err(error) if error.kind == storage::ErrorKind::Damaged => return Ok(None),
        file => file?.unwrap_or_default(),
    };
    let Some(last) = serde_json::from_slice(&file).ok().filter(|last| begin_pass(bucket, lock).continues(last)) else {
        return Ok(None);
    };
    // Whoever can write to the archive can forge a pass, so the oldest file must have the lock that it claims.
    let is_forged =
        bucket.lacks_lock_until(names::record(eyrie_catalog::Seq::FIRST).as_str(), last.locked_until()).await?;
    Ok((!is_forged).then_some(last))
}

/// Reads whether the newest files of an archive are locked. Writes nothing.
///
/// # Errors
/// The bucket failed.
#[boxed]
pub async fn find_lock(archive: &Archive, catalog: &Catalog) -> Result<LockEvidence> {
    Ok(archive.unguarded().bucket().find_lock(names::record(catalog.head().seq).as_str()).await?)
}

/// Runs [`extend`] if the archive has a lock, and the last pass is not recent.
///
/// # Errors
/// As [`extend`].
#[boxed]
pub async fn extend_if_due(archive: &Archive, lock: Option<ObjectLock>, reporter: &Reporter) -> Result<()> {
    let Some(lock) = lock else { return Ok(()) };
    let bucket = archive.unguarded().bucket();
    if read_last_pass(archive, lock).await?.is_none_or(|last| begin_pass(bucket, lock).is_due(&last)) {
        extend(archive, lock, reporter).await?;
    }
    Ok(())
}

/// Extends the locks that are half over; the first time, and after a change of the settings, all of them.
///
/// # Errors
/// The store ignores locks, or a file could not be locked. The next pass then tries the same files again.
#[boxed]
pub async fn extend(archive: &Archive, lock: ObjectLock, reporter: &Reporter) -> Result<ExtendedLocks> {
    let bucket = archive.unguarded().bucket();
    // A store that ignores locks may also take the request to extend one for a write of the file.
    if bucket.test_lock().await.map_err(not_extended)? == LockEvidence::NotLocked {
        return Err(Error::new(ErrorKind::Internal, format!("{bucket} ignores Object Lock, so NO file is locked"))
            .advise("use another server, or remove the setting `object-lock` (docs/buckets.md)"));
    }
    let last = read_last_pass(archive, lock).await?;
    let pass = begin_pass(bucket, lock);

    let mut files = 0;
    let mut refused = 0;
    for folder in FOLDERS {
        let mut outcomes = extend_folder(bucket, folder, lock, &pass, last.as_ref());
        while let Some(is_locked) = outcomes.try_next().await.map_err(not_extended)? {
            files += 1;
            refused += u64::from(!is_locked);
            reporter.done(1, 0);
        }
    }
    if refused > 0 {
        return Err(not_changed(refused));
    }

    let json = serde_json::to_vec(&pass)
        .map_err(|cause| Error::new(ErrorKind::Internal, cause.to_string()).caused_by(cause))?;
    bucket.update(LAST_PASS, json.into()).await.map_err(not_extended)?;
    Ok(ExtendedLocks { files, locked_until_ms: pass.locked_until() })
}

fn begin_pass(bucket: &Bucket, lock: ObjectLock) -> LockPass {
    LockPass { address: bucket.to_string(), mode: lock.mode.as_str().into(), days: lock.days, at_ms: UnixMillis::now() }
}

/// The outcome for each file of the folder that is due.
fn extend_folder<'a>(
    bucket: &'a Bucket,
    folder: &str,
    lock: ObjectLock,
    pass: &'a LockPass,
    last: Option<&'a LockPass>,
) -> BoxStream<'a, storage::Result<bool>> {
    let is_due = move |file: &Entry| {
        last.zip(modified_at(&file.stat)).is_none_or(|(last, written_ms)| pass.extends(last, written_ms))
    };
    let files = bucket.list(folder).try_filter(move |file| std::future::ready(is_due(file)));
    files.map_ok(move |file| extend_one(bucket, file.key, lock)).try_buffer_unordered(bucket.parallel()).boxed()
}

/// Returns `false` if the present lock can't be changed, which must not keep other files from being locked.
async fn extend_one(bucket: &Bucket, name: String, lock: ObjectLock) -> storage::Result<bool> {
    match bucket.extend_lock(&name, lock).await {
        Ok(()) => Ok(true),
        Err(error) if error.kind == storage::ErrorKind::Locked => Ok(false),
        // retention may have deleted it since the listing; stores refuse to lock a delete marker in different ways
        Err(error) => bucket.stat(&name).await?.map_or(Ok(true), |_| Err(error)),
    }
}

fn not_extended(error: storage::Error) -> Error {
    // the error's own kind may say that nothing was changed
    let failed = Error::new(ErrorKind::Internal, error.what()).context("not all locks were extended");
    failed.advise(error.next_step()).caused_by(error)
}

fn not_changed(files: u64) -> Error {
    let cause = format!(
        "the object storage refuses to change the locks of {}; all other locks were extended",
        plural(files, "file")
    );
    Error::new(ErrorKind::Internal, cause).advise(
        "if you have changed `object-lock.mode`, change it back, or run this command daily until the old locks have \
         expired. If you have lowered `object-lock.days`, allow s3:GetObjectRetention",
    )
}
