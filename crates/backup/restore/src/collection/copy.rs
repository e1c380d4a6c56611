//! Copies binlogs from the archive into the folder of a backup, decrypted and verified.

use std::cell::Cell;
use std::collections::BTreeMap;

use bytes::Bytes;
use eyrie_archive::damage::is_damage;
use eyrie_archive::findings::Remedy;
use eyrie_archive::relocation::CurrentIndex;
use eyrie_archive::{Error, ErrorKind, HeldFiles, Result};
use eyrie_catalog::{Entry, FileHash};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::progress::Reporter;
use futures::{StreamExt, TryStreamExt};

use super::temporary_log::TemporaryLog;
use crate::whole::copy_object;

/// Where a binlog comes from.
#[derive(Debug, Clone)]
pub(super) enum Binlog {
    Archived(Entry),
    /// The binlog was made of messages of the row log.
    Replayed(TemporaryLog),
}

impl Binlog {
    /// The binlog's size in bytes, and its checksum.
    pub(super) fn content(&self) -> (u64, FileHash) {
        match self {
            Self::Archived(entry) => (entry.len, entry.hash),
            Self::Replayed(log) => (log.len, log.sha256.into()),
        }
    }

    /// The binlog's verified bytes.
    pub(super) async fn read(&self, archive: &HeldFiles) -> Result<Bytes> {
        match self {
            Self::Archived(entry) => download_log(archive, entry).await,
            Self::Replayed(log) => Ok(log.read()?.into()),
        }
    }
}

/// A verified log in memory.
pub(super) async fn download_log(archive: &HeldFiles, entry: &Entry) -> Result<Bytes> {
    let read = |from: HeldFiles, entry| async move { from.read_object(&entry).await };
    CurrentIndex::new(archive).read_anywhere(entry, read).await
}

/// Makes `binlogs/` in the folder contain exactly these files, since Milvus imports all that it finds. Intact copies of
/// an earlier run are kept.
pub(super) async fn copy_binlogs(
    archive: &HeldFiles,
    binlogs: &BTreeMap<String, Binlog>,
    folder: &Bucket,
    reporter: &Reporter,
) -> Result<()> {
    reporter.found(binlogs.len() as u64, binlogs.values().map(|binlog| binlog.content().0).sum());
    let listed = folder.list_with_desktop_files("binlogs/").map_ok(|file| (file.key, file.stat.len));
    let existing: &BTreeMap<String, u64> = &listed.try_collect().await?;
    for path in existing.keys().filter(|path| !binlogs.contains_key(*path)) {
        folder.delete(path).await?;
    }

    // After a failure, no copy begins, but the running ones end: the caller may delete the folder's files next.
    let has_failed = Cell::new(false);
    let index = &CurrentIndex::new(archive);
    let copies =
        futures::stream::iter(binlogs.iter().take_while(|_| !has_failed.get())).map(|(path, binlog)| async move {
            let (len, hash) = binlog.content();
            let is_intact = existing.get(path) == Some(&len) && folder.file_hash(path, hash.kind()).await?.1 == hash;
            if !is_intact {
                if existing.contains_key(path) {
                    folder.delete(path).await?;
                }
                match binlog {
                    Binlog::Archived(entry) => {
                        let copy = |from: HeldFiles, entry: Entry| async move {
                            copy_object(&from, &entry, folder, path).await
                        };
                        index.read_anywhere(entry, copy).await?;
                    }
                    Binlog::Replayed(log) => folder.put(path, log.read()?).await?,
                }
            }
            reporter.done(1, len);
            Ok::<_, Error>(())
        });

    let mut copies = copies.buffer_unordered(folder.parallel());
    let mut outcome = Ok(());
    while let Some(copied) = copies.next().await {
        outcome = outcome.and(copied);
        has_failed.set(outcome.is_err());
    }
    outcome
}

/// Says how to go on if a file of the archive is damaged, or cannot be decrypted.
pub(super) fn advise_on_archive(error: Error) -> Error {
    match error.kind {
        ErrorKind::Storage(eyrie_object_storage::ErrorKind::NoMatchingKey) => error.advise(Remedy::AddIdentity),
        _ if is_damage(&error) => error.advise(Remedy::RecordBinlogDamage),
        _ => error,
    }
}
