//! Copies of the journals in the archive, so that an undo knows those of other machines.
//!
//! A finished journal has only times. A running one also has hashes of keys, and is encrypted like the archive.

use std::collections::BTreeMap;

use bytes::Bytes;
pub(super) use eyrie_archive::undo_files::FOLDER;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_catalog::Catalog;
use eyrie_catalog::names::Encoding;
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_object_storage::crypto::{Compress, Recipients, open, seal};
use eyrie_object_storage::lock::Taken;
use futures::{StreamExt, TryStreamExt};

use crate::limits::UNDO_JOURNAL_LEN_MAX;

const START_OF_ENCRYPTED: &[u8] = b"age-encryption.org/";

/// Writes journals to an archive.
pub(super) struct SharedJournals {
    pub(super) archive: Archive,
    recipients: Recipients,
    is_replica: bool,
}

/// The contents of the journals whose names begin with a prefix, by their names.
pub(super) async fn read_all(archive: &Archive, prefix: &str) -> Result<BTreeMap<String, Vec<u8>>> {
    let files = archive.undo_files().list().await?;
    let names = files.iter().map(String::as_str).filter(|name| name.starts_with(prefix));

    let reads = futures::stream::iter(names).map(|name| async move {
        let content = read(archive, name)
            .await
            .map_err(|error| error.context(format!("cannot read {FOLDER}/{name} in the archive")));
        Ok((name.to_owned(), content?))
    });
    reads.buffered(archive.parallel()).try_collect().await
}

impl SharedJournals {
    /// Whoever can write to the archive can add a recipient to its catalog, so the journals are encrypted only for the
    /// `configured` recipients, or else for the user's own keys.
    pub(super) fn new(archive: &Archive, catalog: &Catalog, configured: &[String]) -> Result<Self> {
        let recipients = match configured {
            [] if !catalog.sealed_to().is_empty() => archive.identities.to_recipients(),
            configured => Recipients::parse(configured.iter().map(String::as_str))?,
        };
        Ok(Self { archive: archive.clone(), recipients, is_replica: catalog.replica().is_some() })
    }

    /// Runs an undo while no other machine runs one in this collection. An archive that cannot be written has no lock.
    pub(super) async fn run_alone<T>(
        &self,
        collection: CollectionId,
        undo: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let name = format!("lock-{collection}.json");
        let lock = if self.is_replica { None } else { Some(self.archive.undo_files().lock(&name).await) };
        if let Some(Ok(Err(Taken(writer)))) = lock {
            let cause = format!("another undo of this collection is running, as {writer}");
            return Err(Error::new(ErrorKind::Request, cause).advise(format!(
                "wait until that undo has ended, then run this command again. If it was killed, wait a minute, or \
                 delete {FOLDER}/{name} in the archive"
            )));
        }

        let result = undo.await;
        if let Some(Ok(Ok(lock))) = lock {
            // A lock that stays becomes stale.
            let _ = lock.give_back().await;
        }
        result
    }

    pub(super) async fn store_running(&self, name: &str, content: Vec<u8>) -> Result<()> {
        let plain = futures::stream::iter([Ok::<_, Error>(Bytes::from(content))]);
        let sealed = seal(plain, &self.recipients, Compress::Never, None).await?;
        let sealed: Vec<Bytes> = sealed.bytes.try_collect().await?;
        self.store(name, sealed.concat()).await
    }

    pub(super) async fn store(&self, name: &str, content: Vec<u8>) -> Result<()> {
        if self.is_replica {
            return Err(Error::new(ErrorKind::Request, "a replica is read-only"));
        }
        self.archive.undo_files().write(name, content).await
    }
}

async fn read(archive: &Archive, name: &str) -> Result<Vec<u8>> {
    let Some(stored) = archive.undo_files().read(name, UNDO_JOURNAL_LEN_MAX).await? else { return Ok(Vec::new()) };
    let encoding = Encoding { zstd: false, age: stored.starts_with(START_OF_ENCRYPTED) };
    let stored = futures::stream::iter([Ok::<_, Error>(stored)]);
    let plain: Vec<Bytes> =
        open(stored, encoding, &archive.identities, UNDO_JOURNAL_LEN_MAX).await?.try_collect().await?;
    Ok(plain.concat())
}

#[cfg(test)]
mod tests {
    use eyrie_archive::unguarded;
    use eyrie_catalog::record::{Opened, Source};
    use eyrie_catalog::{ArchiveId, UnixMillis, WriterId};
    use eyrie_object_storage::bucket::Bucket;
    use eyrie_object_storage::crypto::Identities;

    use super::*;

    #[tokio::test]
    async fn a_running_journal_is_encrypted_for_the_recipients_of_the_archive() {
        let bucket = Bucket::memory();
        let key = Identities::generate();
        let intruder = Identities::generate();
        let source = Source { cluster: "00000000000000aa".into(), milvus_roots: Vec::new(), objects: false };
        let opened = Opened {
            source,
            sealed_to: [&key, &intruder].map(|one| one.to_recipients().texts()).concat(),
            program: None,
        };
        let id = ArchiveId::new("archive").unwrap();
        let writer = WriterId::new("writer").unwrap();
        let catalog = Catalog::begin(Catalog::open(id, writer, UnixMillis::now(), opened).unwrap()).unwrap();

        let journals = SharedJournals::new(&unguarded::open(&bucket), &catalog, &key.to_recipients().texts()).unwrap();
        journals.store_running("1.running", b"hashes".to_vec()).await.unwrap();
        assert!(read(&unguarded::open_with_keys(bucket.clone(), &intruder), "1.running").await.is_err());
        assert_eq!(read(&unguarded::open_with_keys(bucket, &key), "1.running").await.unwrap(), b"hashes");
    }
}
