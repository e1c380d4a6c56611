//! Copies objects from the archive to a bucket. The content is verified before it becomes visible. Only a plain file
//! whose name is free is copied within the store, then verified, and deleted if its hash is wrong.

use eyrie_archive::zeroed_logs::is_zeroed_log;
use eyrie_archive::{Error, ErrorKind, HeldFiles, Result};
use eyrie_catalog::Entry;
use eyrie_catalog::names::{self, Encoding};
use eyrie_catalog::record::Stored;
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::{Bucket, Stat};
use eyrie_object_storage::limits::COPY_ATTEMPTS;

use crate::whole::plan::MovedFile;

/// Copies one object to a name that is free, and returns the metadata of the copy.
pub(crate) async fn copy(archive: &HeldFiles, entry: &Entry, to: &Bucket, name: &str) -> Result<Stat> {
    let is_plain =
        Encoding::of(&entry.stored.path) == Encoding::default() && names::packed_at(&entry.stored.path).is_none();
    // only the verification of a stream refuses zeros
    if is_plain && !is_zeroed_log(entry) {
        return archive.copy_plain_object(entry, to, name).await;
    }
    replace(archive, entry, to, name).await
}

/// Like `copy`, for any name. An existing object stays as it is unless the archived content is intact.
pub(crate) async fn replace(archive: &HeldFiles, entry: &Entry, to: &Bucket, name: &str) -> Result<Stat> {
    let to = &to.with_any_name();
    let mut attempt = 1;
    loop {
        let written = match archive.stream_object(entry).await {
            Ok(content) => to.write_unhashed(name, content, entry.len).await,
            Err(error) => Err(error),
        };
        match written {
            // the store can't rewind the stream for a retry, so retry from the start here
            Err(error)
                if error.kind == ErrorKind::Storage(storage::ErrorKind::Unavailable) && attempt < COPY_ATTEMPTS =>
            {
                attempt += 1;
            }
            written => break written?,
        }
    }
    confirm(to, name, entry.len).await
}

/// Checks that the bucket has an object that was written, and returns its metadata.
pub(super) async fn confirm(to: &Bucket, name: &str, len: u64) -> Result<Stat> {
    match to.stat(name).await? {
        Some(stat) if stat.len == len => Ok(stat),
        _ => {
            let cause = format!("{to}/{name} was written without an error, but is missing or has the wrong size");
            Err(Error::new(ErrorKind::Unverified, cause).advise("run the same command again"))
        }
    }
}

/// Writes a file of a Milvus snapshot with its new paths. `stored` is its current place in the archive.
pub(super) async fn write_moved(
    archive: &HeldFiles,
    (file, stored): (&MovedFile, &Stored),
    to: &Bucket,
    name: &str,
) -> Result<()> {
    let entry = Entry { stored: stored.clone(), ..file.archived.clone() };
    let archived = archive.read_object(&entry).await?;
    let Some(restored) = file.restored(&archived) else {
        let cause = format!("{name} does not match the restore plan");
        return Err(Error::new(ErrorKind::Unverified, cause).advise("run the same command again"));
    };
    Ok(to.put(name, restored).await?)
}
