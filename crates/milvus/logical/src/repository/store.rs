//! The backup storage: lists, reads, locks and deletes backups.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use eyrie_milvus_formats::logical::manifest::Object;
use eyrie_milvus_formats::logical::meta::{BackupInfo, FORMAT_SEALED};
use eyrie_milvus_formats::logical::meta_files::{self, BACKUP, COLLECTION, FULL, PARTITION, SEGMENT};
use eyrie_milvus_formats::logical::{BackupName, Manifest, assemble, read_full};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;
use futures::{StreamExt, TryStreamExt};

use super::journal::{Unfinished, unfinished};
use super::{checksums, list_folders, read_optional, sealing};
use crate::config::Settings;
use crate::limits::META_LEN_MAX;
use crate::{Error, ErrorKind, Result};
use eyrie_object_storage::lock::{LockGuard, LockRecord};

/// Folders with row data in a backup folder: copied binlogs and snapshot exports.
pub(crate) const ROWS: [&str; 2] = ["binlogs/", "bundle/"];

/// The backup storage.
#[derive(Debug, Clone)]
pub struct Store {
    pub(crate) bucket: Bucket,
    /// Private keys for encrypted backups.
    pub(crate) keys: Identities,
}

/// A backup in a listing.
#[derive(Debug, Clone, PartialEq)]
pub struct Listed {
    pub name: BackupName,
    pub state: State,
    /// Content of the smallest metadata file; `None` if it does not exist.
    pub info: Option<BackupInfo>,
    /// Collections of unfinished restores.
    pub restores: Vec<Unfinished>,
}

impl Listed {
    /// Whether the backup is encrypted.
    pub fn is_sealed(&self) -> bool {
        self.info.as_ref().is_some_and(|info| info.format == FORMAT_SEALED)
    }
}

/// State of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    /// Complete.
    Whole,
    /// Complete, except for these collections.
    Partial(Vec<String>),
    /// Being written by the run with this id.
    Running(String),
    /// Interrupted: `create` resumes it, `delete` removes it.
    Incomplete,
    /// The backup's metadata can't be read, for this reason.
    Damaged(String),
}

impl State {
    /// Whether the backup can be restored, even if it lacks collections.
    pub(crate) fn is_finished(&self) -> bool {
        matches!(self, State::Whole | State::Partial(_))
    }

    /// Machine-readable name.
    pub fn word(&self) -> &'static str {
        match self {
            State::Whole => "complete",
            State::Partial(_) => "partial",
            State::Running(_) => "running",
            State::Incomplete => "incomplete",
            State::Damaged(_) => "damaged",
        }
    }
}

/// A backup's metadata.
#[derive(Debug, Clone, PartialEq)]
pub struct Backup {
    /// The metadata tree.
    pub info: BackupInfo,
    /// Eyrie's manifest; `None` if another program wrote the backup.
    pub manifest: Option<Manifest>,
}

impl Store {
    /// Opens the backup storage without reading from it.
    ///
    /// # Errors
    /// A setting is invalid, or a private key can't be read.
    pub fn open(settings: &Settings) -> Result<Store> {
        let keys = Identities::load(settings.identity.as_ref())?;
        Ok(Store { bucket: settings.backup.open()?, keys })
    }

    /// Uses an open bucket, relative to the root path of the backups.
    pub fn over(bucket: Bucket) -> Store {
        Store { bucket, keys: Identities::default() }
    }

    /// Sets the private keys for encrypted backups.
    #[must_use]
    pub fn with_keys(self, keys: Identities) -> Store {
        Store { keys, ..self }
    }

    /// The bucket, relative to the root path of the backups.
    pub fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    /// The bytes of a backup's metadata files.
    ///
    /// # Errors
    /// The storage failed.
    pub async fn measure_metadata(&self, name: &BackupName) -> Result<u64> {
        let files: Vec<_> = self.folder(name)?.list("meta/").try_collect().await?;
        Ok(files.iter().map(|file| file.stat.len).sum())
    }

    /// The folder of a backup.
    pub(crate) fn folder(&self, name: &BackupName) -> Result<Bucket> {
        Ok(self.bucket.below(name.as_str())?)
    }

    /// Lists all backups by name, including incomplete ones.
    ///
    /// # Errors
    /// The storage failed.
    #[boxed]
    pub async fn list(&self) -> Result<Vec<Listed>> {
        let folders = list_folders(&self.bucket).await?;
        let names: Vec<BackupName> = folders.iter().filter_map(|name| BackupName::parse(name).ok()).collect();
        let looked = futures::stream::iter(names).map(|name| self.look(name)).buffered(self.bucket.parallel());
        Ok(looked.try_collect::<Vec<_>>().await?.into_iter().flatten().collect())
    }

    /// Inspects one name; `None` if there is no backup.
    async fn look(&self, name: BackupName) -> Result<Option<Listed>> {
        let restores = unfinished(&self.folder(&name)?).await?;
        let info = match self.read_meta(&name, BACKUP).await? {
            Some(bytes) => meta_files::read_backup(&bytes),
            None => {
                let folders = self.folder(&name)?.folders().await?;
                if !folders.iter().any(|folder| matches!(folder.as_str(), "meta" | "binlogs" | "bundle" | "eyrie")) {
                    return Ok(None);
                }
                let owner = LockRecord::find_owner(&self.bucket, &name.working()).await?;
                let state = owner.map_or(State::Incomplete, State::Running);
                return Ok(Some(Listed { name, state, info: None, restores }));
            }
        };
        let (state, info) = match (info, self.manifest(&name).await) {
            (Err(error), _) => (State::Damaged(error.to_string()), None),
            (Ok(info), Err(failure)) if failure.kind == ErrorKind::Damaged => {
                (State::Damaged(failure.line()), Some(info))
            }
            (Ok(_), Err(failure)) => return Err(failure),
            (Ok(info), Ok(Some(manifest))) if !manifest.failed.is_empty() => {
                let failed = manifest.failed.iter().map(|failed| format!("{}.{}", failed.database, failed.name));
                (State::Partial(failed.collect()), Some(info))
            }
            (Ok(info), Ok(_)) => (State::Whole, Some(info)),
        };
        Ok(Some(Listed { name, state, info, restores }))
    }

    /// Whether a complete backup has this name.
    ///
    /// # Errors
    /// The storage failed.
    #[boxed]
    pub async fn exists(&self, name: &BackupName) -> Result<bool> {
        Ok(self.bucket.stat(&name.meta(BACKUP)).await?.is_some())
    }

    /// Reads a complete backup.
    ///
    /// # Errors
    /// There is no complete backup with this name, or its metadata is corrupt.
    #[boxed]
    pub async fn read(&self, name: &BackupName) -> Result<Backup> {
        let Some(backup) = self.read_meta(name, BACKUP).await? else {
            let listed = self.look(name.clone()).await?;
            return Err(match listed.map(|listed| listed.state) {
                None => Error::new(ErrorKind::NotFound, format!("there is no backup {name} in {}", self.bucket))
                    .advise(
                        "run `list` to see the existing backups; check backup.storage (v1: minio.backupBucketName, \
                         minio.backupRootPath)",
                    ),
                Some(State::Running(writer)) => {
                    Error::new(ErrorKind::Exists, format!("the backup {name} is being written by {writer}"))
                }
                Some(_) => {
                    Error::new(ErrorKind::Damaged, format!("the backup {name} is incomplete: meta/{BACKUP} is missing"))
                        .advise(format!(
                            "run `create -n {name}` to resume the backup, or `delete -n {name}` to remove it"
                        ))
                }
            });
        };
        let manifest = self.manifest(name).await?;
        if manifest.as_ref().is_some_and(Manifest::is_sealed) {
            // Detects a wrong private key before anything is changed.
            let key = sealing::named(&name.meta(FULL));
            let full = sealing::read(&self.bucket, &key, META_LEN_MAX, &self.keys).await?;
            return Ok(Backup { info: read_full(&full)?, manifest });
        }
        if meta_files::read_backup(&backup).is_ok_and(|info| info.format == FORMAT_SEALED) {
            let what = format!("the backup {name} is encrypted, but {} is missing", name.manifest());
            return Err(Error::new(ErrorKind::Damaged, what));
        }
        let info = match self.read_meta(name, FULL).await? {
            Some(full) => {
                as_written(name, FULL, &full, manifest.as_ref())?;
                read_full(&full)?
            }
            // Releases before 0.2 wrote only the per-level metadata files.
            None => {
                let mut meta_files = Vec::new();
                for file in [COLLECTION, PARTITION, SEGMENT] {
                    let missing = || {
                        let what = format!("the backup {name} has neither meta/{FULL} nor meta/{file}");
                        Error::new(ErrorKind::Damaged, what)
                    };
                    let bytes = self.read_meta(name, file).await?.ok_or_else(missing)?;
                    as_written(name, file, &bytes, manifest.as_ref())?;
                    meta_files.push(bytes);
                }
                assemble(&backup, &meta_files[0], &meta_files[1], &meta_files[2])?
            }
        };
        Ok(Backup { info, manifest })
    }

    /// The newest complete backup, if any.
    ///
    /// # Errors
    /// The storage failed.
    #[boxed]
    pub async fn newest(&self) -> Result<Option<BackupName>> {
        let listed = self.list().await?.into_iter().filter(|one| one.state.is_finished());
        let newest = listed.max_by_key(|one| one.info.as_ref().map(|info| info.backup_timestamp));
        Ok(newest.map(|one| one.name))
    }

    /// The lengths of all binlogs of a backup by key, including those in other backups' folders. For encrypted binlogs,
    /// the decrypted length if the encrypted file has the recorded length. Includes the files of file managers, which
    /// Milvus cannot import.
    ///
    /// # Errors
    /// The storage failed.
    pub(crate) async fn logs(&self, name: &BackupName, manifest: Option<&Manifest>) -> Result<BTreeMap<String, u64>> {
        let folder = self.folder(name)?;
        let mut own = Vec::new();
        for rows in ROWS {
            own.extend(folder.list_with_desktop_files(rows).try_collect::<Vec<_>>().await?);
        }
        let Some(manifest) = manifest else {
            return Ok(own.into_iter().map(|entry| (entry.key, entry.stat.len)).collect());
        };
        let plain = |key: String, len: u64| match sealing::plain_name(&key) {
            Some(plain) if manifest.is_sealed() => {
                let written = manifest.objects.get(plain).filter(|object| object.len == len);
                (plain.to_owned(), written.map_or(0, Object::content_len))
            }
            _ => (key, len),
        };
        let mut logs: BTreeMap<String, u64> = own.into_iter().map(|entry| plain(entry.key, entry.stat.len)).collect();
        for holder in manifest.holders() {
            let mut listed = self.bucket.below(holder)?.list_with_desktop_files("binlogs/");
            while let Some(entry) = listed.try_next().await? {
                let is_desktop_file = entry.is_desktop_file();
                let (key, len) = plain(entry.key, entry.stat.len);
                if is_desktop_file || manifest.holder(&key) == Some(holder) {
                    logs.insert(key, len);
                }
            }
        }
        Ok(logs)
    }

    /// Fails if other backups reference objects in this one.
    async fn needed(&self, name: &BackupName) -> Result<()> {
        let listed = self.list().await?;
        let others: Vec<BackupName> = listed.into_iter().map(|one| one.name).filter(|other| other != name).collect();
        let manifests = futures::stream::iter(others).map(|other| async move { (self.manifest(&other).await, other) });
        let manifests: Vec<_> = manifests.buffered(self.bucket.parallel()).collect().await;
        let mut needing = Vec::new();
        for (manifest, other) in manifests {
            match manifest {
                Ok(Some(manifest)) if manifest.holders().contains(name.as_str()) => needing.push(other.to_string()),
                Ok(_) => {}
                // An unreadable manifest may reference this backup, too.
                Err(failure) => {
                    return Err(failure.context(format!("cannot determine whether {other} depends on {name}")));
                }
            }
        }
        if needing.is_empty() {
            return Ok(());
        }
        let what = format!(
            "the backup {name} contains binlogs that other backups need ({}); nothing was deleted",
            needing.join(", ")
        );
        Err(Error::new(ErrorKind::Exists, what).advise("delete those backups first, or keep this backup"))
    }

    /// The objects to delete for a backup, in deletion order: the completion marker first.
    ///
    /// # Errors
    /// The backup does not exist, is being written, or holds binlogs of another backup.
    #[boxed]
    pub async fn plan_delete(&self, name: &BackupName) -> Result<Vec<String>> {
        match self.look(name.clone()).await?.map(|listed| listed.state) {
            None => {
                let what = format!("there is no backup {name} in {}", self.bucket);
                return Err(Error::new(ErrorKind::NotFound, what).advise("run `list` to see the existing backups"));
            }
            Some(State::Running(writer)) => {
                let what = format!("the backup {name} is being written by {writer}");
                return Err(Error::new(ErrorKind::Exists, what));
            }
            Some(_) => self.needed(name).await?,
        }
        let restores = unfinished(&self.folder(name)?).await?;
        if let Some(one) = restores.iter().find(|one| one.worker.is_some()) {
            let what = format!("the backup {name} is being restored to {} in {}", one.target, one.milvus);
            return Err(Error::new(ErrorKind::Exists, what).advise("wait until the restore finishes"));
        }
        let entries: Vec<_> = self.bucket.list_with_desktop_files(&name.folder()).try_collect().await?;
        let mut keys: Vec<String> = entries.into_iter().map(|entry| entry.key).collect();
        let marker = name.meta(BACKUP);
        let meta = name.meta("");
        // An interrupted deletion must leave an incomplete backup: delete marker, metadata, binlogs and then the
        // manifest.
        keys.sort_by_key(|key| {
            let rank = match key {
                key if *key == marker => 0,
                key if key.starts_with(&meta) => 1,
                key if ROWS.iter().any(|rows| key.starts_with(&format!("{}{rows}", name.folder()))) => 2,
                _ => 3,
            };
            (rank, key.clone())
        });
        Ok(keys)
    }

    /// Deletes the objects returned by [`Store::plan_delete`].
    ///
    /// # Errors
    /// The storage failed; the rest is listed as an incomplete backup and can be deleted again.
    #[boxed]
    pub async fn delete(&self, keys: &[String], reporter: &Reporter) -> Result<()> {
        reporter.found(keys.len() as u64, 0);
        let (first, rest) = keys.split_at(keys.len().min(1));
        for key in first {
            self.bucket.delete(key).await?;
            reporter.done(1, 0);
        }
        let deleted = futures::stream::iter(rest.to_vec()).map(|key| async move {
            self.bucket.delete(&key).await?;
            reporter.done(1, 0);
            Ok::<_, Error>(())
        });
        deleted.buffered(self.bucket.parallel()).try_collect().await
    }

    /// Deletes a backup, unless [`Store::plan_delete`] refuses.
    pub(crate) async fn remove(&self, name: &BackupName, reporter: &Reporter) -> Result<()> {
        self.delete(&self.plan_delete(name).await?, reporter).await
    }

    async fn read_meta(&self, name: &BackupName, file: &str) -> Result<Option<bytes::Bytes>> {
        Ok(read_optional(&self.bucket, &name.meta(file)).await?)
    }

    pub(crate) async fn manifest(&self, name: &BackupName) -> Result<Option<Manifest>> {
        let Some(bytes) = read_optional(&self.bucket, &name.manifest()).await? else { return Ok(None) };
        Manifest::read(&bytes).map(Some).map_err(|error| {
            Error::new(ErrorKind::Damaged, format!("cannot read {}: {error}", name.manifest()))
                .advise("take another backup; without this file, only lengths can be checked")
                .caused_by(error)
        })
    }

    /// Locks a backup name for this run.
    ///
    /// # Errors
    /// Another run holds the lock, or a complete backup has the name.
    pub(crate) async fn claim(&self, name: &BackupName) -> Result<LockGuard> {
        let taken = |what: String| {
            Error::new(ErrorKind::Exists, what)
                .advise("choose another name with -n, or delete the existing backup first")
        };
        let finished = || taken(format!("the backup {name} already exists in {}", self.bucket));
        if self.exists(name).await? {
            return Err(finished());
        }
        let busy = |writer: &str| taken(format!("the backup {name} is being written by {writer}"));
        let claim = LockGuard::take(&self.bucket, &name.working()).await?.map_err(|taken| busy(&taken.0))?;
        // The previous owner may have completed the backup.
        if self.exists(name).await? {
            claim.give_back().await?;
            return Err(finished());
        }
        Ok(claim)
    }
}

/// Fails if a metadata file differs from the manifest, if there is one.
fn as_written(name: &BackupName, file: &str, bytes: &[u8], manifest: Option<&Manifest>) -> Result<()> {
    let listed = manifest.and_then(|manifest| manifest.meta.get(file));
    if listed.is_none_or(|object| checksums::matches(object, bytes)) {
        return Ok(());
    }
    let what = format!("the backup {name} is damaged: meta/{file} does not match its checksum");
    Err(Error::new(ErrorKind::Damaged, what))
}
