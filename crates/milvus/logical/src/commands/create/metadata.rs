//! The metadata of a backup: metadata files, manifest and the marker that completes the backup.

use std::collections::BTreeMap;

use eyrie_api::milvus as pb;
use eyrie_basics::{UnixMillis, hex};
use eyrie_milvus_client::{Version, rbac, schema};
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::logical::manifest::{FailedCollection, MANIFEST_VERSION, Object, SEALED_VERSION};
use eyrie_milvus_formats::logical::meta::{
    BackupInfo, CollectionBackup, DatabaseBackup, FORMAT_SEALED, FORMAT_SNAPSHOT, STATE_FAILED, STATE_SUCCESS,
};
use eyrie_milvus_formats::logical::meta_files::{BACKUP, FULL, PARTITION, SEGMENT};
use eyrie_milvus_formats::logical::{Manifest, MetaFiles};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::ids;
use futures::TryStreamExt;

use super::Run;
use crate::repository::checksums::HASH;
use crate::repository::sealing;
use crate::repository::store::ROWS;
use crate::{ErrorKind, Result};

impl Run<'_> {
    /// The metadata of the backup.
    pub(super) async fn info(&self, databases: &[String], done: Vec<CollectionBackup>) -> Result<BackupInfo> {
        let mut database_backups = Vec::new();
        for database in databases {
            let mut backup = DatabaseBackup { db_name: database.clone(), ..DatabaseBackup::default() };
            if self.milvus.version() >= Version(2, 4, 3) {
                let request = pb::DescribeDatabaseRequest { db_name: database.clone() };
                let is_unused = done.iter().all(|collection| collection.db_name != *database);
                let described = match self.milvus.describe_database(request).await {
                    Err(failure) if failure.kind == ErrorKind::Denied && is_unused => {
                        self.reporter.warn(format!("the database {database} is left out: {}", failure.line()));
                        continue;
                    }
                    described => described?,
                };
                (backup.db_id, backup.properties) = (described.db_id, schema::pairs(described.properties));
                backup.ezk = self.key_of(&backup).await?;
            }
            database_backups.push(backup);
        }
        let rbac_meta = match self.options.rbac {
            true => Some(rbac::read(self.milvus, self.reporter).await?),
            false => None,
        };
        let mut info = BackupInfo {
            id: random_id(),
            state_code: STATE_SUCCESS,
            name: self.name.as_str().to_owned(),
            // Without a flush, use the current time.
            backup_timestamp: match done.iter().map(|collection| collection.backup_timestamp).max() {
                None | Some(0) => HybridTs::from_unix_ms(UnixMillis::now().unsigned()).0,
                Some(flushed) => flushed,
            },
            size: done.iter().map(|collection| collection.size).sum(),
            collection_backups: done,
            milvus_version: self.milvus.version_text().to_owned(),
            rbac_meta,
            database_backups,
            format: if self.is_export { FORMAT_SNAPSHOT.to_owned() } else { String::new() },
            ..BackupInfo::default()
        };
        if let Some(flushed) = self.flushed.get() {
            flushed.record_in_backup(&mut info);
        }
        Ok(info)
    }

    /// Deletes unreferenced objects of an earlier run, then writes metadata, manifest and marker, in that order.
    pub(super) async fn finish(
        &self,
        info: &BackupInfo,
        failed: Vec<FailedCollection>,
        objects: BTreeMap<String, Object>,
    ) -> Result<()> {
        let sealed_to = self.options.recipients.texts();
        let is_sealed = !sealed_to.is_empty();
        let own = |key: &String| {
            let plain = if is_sealed { sealing::plain_name(key) } else { Some(key.as_str()) };
            plain.and_then(|plain| objects.get(plain)).is_some_and(|object| object.held_by.is_none())
        };
        let extra = there(&self.target).await?.into_keys().filter(|key| !own(key));
        for key in extra {
            self.target.delete(&key).await?;
        }

        if !is_sealed {
            let files = MetaFiles::of(info);
            let omitted: &[&str] = if self.is_export { &[PARTITION, SEGMENT] } else { &[] };
            let meta = put_meta_files(&self.target, &files, omitted).await?;
            return complete(&self.target, files.backup, sealed_to, failed, meta, objects).await;
        }

        let key = sealing::named(FULL);
        let full = MetaFiles::of(&with_failed(info, &failed)).full;
        let stored = sealing::put(&self.target, &format!("meta/{key}"), full.into(), &self.options.recipients).await?;
        let marker = MetaFiles::of(&shown(info)).backup;
        complete(&self.target, marker, sealed_to, nameless(&failed), BTreeMap::from([(key, stored)]), objects).await
    }
}

/// Writes the unencrypted metadata files but the marker and those `omitted`; returns their entries for the manifest.
pub(crate) async fn put_meta_files(
    folder: &Bucket,
    files: &MetaFiles,
    omitted: &[&str],
) -> Result<BTreeMap<String, Object>> {
    let mut meta = BTreeMap::new();
    let mut puts = Vec::new();
    for (file, bytes) in files.files() {
        if file != BACKUP && !omitted.contains(&file) {
            meta.insert(file.to_owned(), describe_file(bytes));
            puts.push(async move { folder.put(&format!("meta/{file}"), bytes.to_vec()).await });
        }
    }
    // Each write is synced; only the marker has to wait for the others.
    futures::future::try_join_all(puts).await?;
    Ok(meta)
}

/// Writes the manifest, and last the marker that completes the backup. `meta` has the other metadata files.
pub(crate) async fn complete(
    folder: &Bucket,
    marker: Vec<u8>,
    sealed_to: Vec<String>,
    failed: Vec<FailedCollection>,
    mut meta: BTreeMap<String, Object>,
    objects: BTreeMap<String, Object>,
) -> Result<()> {
    meta.insert(BACKUP.to_owned(), describe_file(&marker));
    let version = if sealed_to.is_empty() { MANIFEST_VERSION } else { SEALED_VERSION };
    let finished_at_ms = UnixMillis::now().unsigned();
    let manifest =
        Manifest { version, tool: eyrie_text::build::name(), finished_at_ms, sealed_to, failed, meta, objects };
    folder.put("eyrie/manifest.json", manifest.to_bytes()).await?;
    Ok(folder.put(&format!("meta/{BACKUP}"), marker).await?)
}

fn describe_file(bytes: &[u8]) -> Object {
    Object { len: bytes.len() as u64, blake3: Some(hex(&HASH.of(bytes))), ..Object::default() }
}

/// The ID of a new backup, in the form of a UUID.
pub(crate) fn random_id() -> String {
    let id = ids::random_hex(16);
    format!("{}-{}-{}-{}-{}", &id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..])
}

/// Row data in the backup folder, with lengths.
pub(super) async fn there(target: &Bucket) -> Result<BTreeMap<String, u64>> {
    let mut there = BTreeMap::new();
    for folder in ROWS {
        let entries: Vec<_> = target.list(folder).try_collect().await?;
        there.extend(entries.into_iter().map(|entry| (entry.key, entry.stat.len)));
    }
    Ok(there)
}

/// The unencrypted metadata of an encrypted backup, which other tools for the format can read.
fn shown(info: &BackupInfo) -> BackupInfo {
    BackupInfo {
        id: info.id.clone(),
        state_code: STATE_FAILED,
        error_message: "sealed with age by eyrie: restore it with `eyrie milvus-backup` and the private key".into(),
        name: info.name.clone(),
        backup_timestamp: info.backup_timestamp,
        size: info.size,
        milvus_version: info.milvus_version.clone(),
        format: FORMAT_SEALED.into(),
        ..BackupInfo::default()
    }
}

/// Adds failed collections to the encrypted metadata: names are confidential, too.
fn with_failed(info: &BackupInfo, failed: &[FailedCollection]) -> BackupInfo {
    let failed: Vec<String> = failed.iter().map(|one| format!("{}.{}: {}", one.database, one.name, one.why)).collect();
    let error_message = if failed.is_empty() { String::new() } else { format!("without {}", failed.join("; ")) };
    BackupInfo { error_message, ..info.clone() }
}

fn nameless(failed: &[FailedCollection]) -> Vec<FailedCollection> {
    let name = "a collection";
    let why = "get shows which and why, with the private key";
    let one = || FailedCollection { database: "sealed".into(), name: name.into(), why: why.into() };
    failed.iter().map(|_| one()).collect()
}
