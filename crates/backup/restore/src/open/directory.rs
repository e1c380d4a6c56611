//! The directory of an opened point in time. `docs/dev/format/opened.md` describes it.

use std::fs::{File, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use eyrie_archive::limits::PACK_BLOCK_LEN;
use eyrie_archive::scratch::Scratch;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::index::{PieceDecoder, encode_sorted};
use eyrie_catalog::{Line, Revision, Sha256, TimelineId, UnixMillis};
use eyrie_disk::atomic;
use eyrie_milvus_formats::Description;
use eyrie_milvus_formats::QueueKind;
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl};
use serde::{Deserialize, Serialize};
use sha2::Digest;

use super::served::EntryTable;
use crate::whole::Changes;

/// The format version.
pub(super) const FORMAT: u32 = 1;

const STATE: &str = "opened.json";
const OBJECTS: &str = "objects.index";
const OBJECTS_UNFINISHED: &str = "objects.index.new";
const STORE: &str = "store";
const BUCKET: &str = "bucket";
/// The objects of a rebuilt Woodpecker, until they are moved to the bucket.
const NEW_LOGS: &str = "logs.new";
/// The local files of a Milvus on it.
pub(super) const MILVUS: &str = "milvus";
/// Exists until the state is written. Nothing was served then, so the other files can be deleted.
const INCOMPLETE: &str = "eyrie-open-incomplete";

/// What is opened.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OpenedState {
    pub(super) version: u32,
    /// The ID of the archive.
    pub archive: String,
    pub timeline: TimelineId,
    pub revision: Revision,
    /// The opened point's time by the backup's clock.
    pub at_ms: UnixMillis,
    /// The opened point's message queue has the writes up to this time; `None` if that is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows_until_ms: Option<UnixMillis>,
    /// The time that was asked for, if it was a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_ms: Option<UnixMillis>,
    pub(super) objects_sha256: Sha256,
    /// Present until the objects were compared with the archive's index. There is no list of them until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) unchecked: Option<Unchecked>,
    /// Milvus's `minio.rootPath`; `None` if the archive has no objects.
    pub root_path: Option<String>,
    /// Whether objects are known or suspected to be missing or wrong.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_objects: bool,
    /// Whether the source's Milvus asked its clients for a login.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub asks_for_login: bool,
    /// The Milvus instances.
    pub milvus: Vec<OpenedMilvus>,
    /// The secret access key, unless the user gives one.
    pub secret_key: String,
    /// The address of the new bucket, once a promotion has begun.
    pub promoted_to: Option<String>,
}

/// What is known of the objects without the archive's index.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Unchecked {
    /// How their names in the archive begin.
    pub(super) prefix: String,
    /// Number of those that the metadata requires.
    pub(super) objects: u64,
}

/// The settings that a Milvus must share with the source.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OpenedMilvus {
    /// Milvus's `etcd.rootPath`.
    pub root: String,
    /// Milvus's release, as text.
    pub version: String,
    /// The `mq.type` for which its keys are prepared.
    pub queue: String,
    /// Milvus's `msgChannel.chanNamePrefix.cluster`, if it has a channel.
    pub channel_prefix: Option<String>,
    /// Milvus's `woodpecker.meta.prefix`, if that matters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub woodpecker_prefix: Option<String>,
}

/// The directory, locked against other processes.
pub struct OpenedDirectory {
    path: PathBuf,
    _lock: File,
    _temporary: Option<Scratch>,
}

impl OpenedMilvus {
    /// `rebuilt` is the queue that has its unflushed writes.
    pub(super) fn of(milvus: &Description, changes: &Changes, rebuilt: Option<QueueKind>) -> Self {
        let prefix = milvus.channel_prefix().map(str::to_owned);
        let queue = rebuilt.unwrap_or(changes.empty_queue(milvus.queue)).setting().to_owned();
        let woodpecker_prefix = milvus.woodpecker_prefix.clone();
        Self { root: milvus.root.clone(), version: milvus.version(), queue, channel_prefix: prefix, woodpecker_prefix }
    }
}

impl OpenedDirectory {
    /// A new directory in `folder` that is deleted on drop.
    ///
    /// # Errors
    /// It can't be created.
    pub fn temporary(folder: &Path) -> Result<Self> {
        let scratch = Scratch::make(folder, "eyrie-open-")?.with_cleaner();
        let kept = Self::kept(&scratch.path().join("opened"))?;
        Ok(Self { _temporary: Some(scratch), ..kept })
    }

    /// A directory that is new, empty, or was opened before.
    ///
    /// # Errors
    /// It has other content, or is in use.
    pub fn kept(path: &Path) -> Result<Self> {
        let failed = |cause| Error::local("use", path, cause);
        let refused = |why: &str| Error::new(ErrorKind::Request, format!("{} {why}", path.display()));
        let lock = atomic::create_dir(path).and_then(|()| File::open(path)).map_err(failed)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => refused("is open in another process").advise("stop that process first"),
            TryLockError::Error(cause) => failed(cause),
        })?;
        let directory = Self { path: std::path::absolute(path).map_err(failed)?, _lock: lock, _temporary: None };
        if path.join(STATE).try_exists().map_err(failed)? {
            atomic::remove(&path.join(INCOMPLETE)).map_err(failed)?;
        } else if path.join(INCOMPLETE).exists() {
            directory.clear().map_err(failed)?;
        } else if path.read_dir().map_err(failed)?.flatten().any(|entry| entry.file_name() != "lost+found") {
            return Err(
                refused(&format!("is not empty, and has no {STATE}")).advise("choose a new directory for --keep")
            );
        }
        Ok(directory)
    }

    /// What was opened here before, if anything.
    ///
    /// # Errors
    /// The file is damaged, or from a newer version.
    pub fn state(&self) -> Result<Option<OpenedState>> {
        let damaged = |cause: &dyn std::fmt::Display| self.damaged(format!("{STATE}: {cause}"));
        let json: serde_json::Value = match std::fs::read(self.path.join(STATE)) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(cause) => return Err(damaged(&cause)),
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|cause| damaged(&cause))?,
        };
        if json["version"].as_u64() > Some(FORMAT.into()) {
            let cause = format!("{} was written by a newer version of eyrie", self.path.display());
            return Err(Error::new(ErrorKind::ArchiveNewer, cause));
        }
        serde_json::from_value(json).map(Some).map_err(|cause| damaged(&cause))
    }

    /// Marks the directory as incomplete, before anything else is written.
    pub(super) fn begin(&self) -> Result<()> {
        let marked = atomic::create(&self.path.join(INCOMPLETE)).and_then(|_| atomic::sync_dir(&self.path));
        marked.map_err(|cause| Error::local("write", &self.path, cause))
    }

    /// Creates the folder in which Woodpecker's logs are rebuilt, since they may not fit into memory.
    pub(super) fn create_new_logs(&self) -> Result<Bucket> {
        let path = self.new_logs();
        atomic::create_dir(&path).map_err(|cause| Error::local("write", &path, cause))?;
        Ok(Bucket::open(&BucketConfig::new(BucketUrl::File(path)))?)
    }

    pub(super) fn remove_new_logs(&self) -> Result<()> {
        let path = self.new_logs();
        absent(std::fs::remove_dir_all(&path)).map_err(|cause| Error::local("delete", &path, cause))
    }

    pub(super) fn write_state(&self, state: &OpenedState) -> Result<()> {
        self.write(STATE, &serde_json::to_vec_pretty(state).expect("the state can always be serialized"))?;
        atomic::remove(&self.path.join(INCOMPLETE)).map_err(|cause| Error::local("write", &self.path, cause))
    }

    /// Fails if the data directory is gone.
    pub(super) fn check_store(&self) -> Result<()> {
        if self.store().read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
            return Ok(());
        }
        Err(self.damaged(format!("{STORE} is missing or empty")))
    }

    /// The archive's entries.
    pub(super) fn objects(&self, state: &OpenedState) -> Result<EntryTable> {
        let damaged = |cause: &dyn std::fmt::Display| self.damaged(format!("{OBJECTS}: {cause}"));
        let mut file = File::open(self.path.join(OBJECTS)).map_err(|cause| damaged(&cause))?;
        let mut table = EntryTable::default();
        let mut decoder = PieceDecoder::default();
        let mut hash = sha2::Sha256::new();

        let mut buffer = vec![0; PACK_BLOCK_LEN];
        while let len @ 1.. = file.read(&mut buffer).map_err(|cause| damaged(&cause))? {
            hash.update(&buffer[..len]);
            for line in decoder.push(&buffer[..len]).map_err(|cause| damaged(&cause))? {
                if let Line::Mirrored(entry) = line {
                    table.insert(entry);
                }
            }
        }
        if Sha256(hash.finalize().into()) != state.objects_sha256 {
            return Err(damaged(&"checksum mismatch"));
        }
        Ok(table)
    }

    /// Replaces a file atomically. Only the owner can read it.
    pub(super) fn write(&self, name: &str, bytes: &[u8]) -> Result<()> {
        let path = self.path.join(name);
        atomic::write(&path, bytes).map_err(|cause| Error::local("write", &path, cause))
    }

    pub(super) fn damaged(&self, cause: impl std::fmt::Display) -> Error {
        Error::local("continue", &self.path, format!("{cause}. The archive is not affected"))
            .advise("keep this directory if it has changes that you need, and open the point in time in a new one")
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn store(&self) -> PathBuf {
        self.path.join(STORE)
    }

    pub(super) fn bucket(&self) -> PathBuf {
        self.path.join(BUCKET)
    }

    pub(super) fn new_logs(&self) -> PathBuf {
        self.path.join(NEW_LOGS)
    }

    pub(super) fn queue(&self) -> PathBuf {
        self.path.join(MILVUS).join("rocksmq")
    }

    /// Deletes what an interrupted attempt wrote.
    fn clear(&self) -> io::Result<()> {
        absent(std::fs::remove_dir_all(self.store()))?;
        absent(std::fs::remove_dir_all(self.bucket()))?;
        absent(std::fs::remove_dir_all(self.new_logs()))?;
        absent(std::fs::remove_dir_all(self.path.join(MILVUS)))?;
        absent(std::fs::remove_file(crate::whole::beside(&self.store(), "json")))
    }
}

/// Stores the archive's entries in the directory `path`, and returns the hash of the file.
pub(super) fn write_objects(path: &Path, table: &EntryTable) -> Result<Sha256> {
    let unfinished = path.join(OBJECTS_UNFINISHED);
    let write = || -> io::Result<Sha256> {
        absent(std::fs::remove_file(&unfinished))?;
        let mut file = atomic::create(&unfinished)?;
        let mut hash = sha2::Sha256::new();
        for portion in encode_sorted(table.entries.values().map(Line::Mirrored)) {
            hash.update(&portion);
            file.write_all(&portion)?;
        }
        file.sync_all()?;
        atomic::rename(&unfinished, &path.join(OBJECTS))?;
        Ok(Sha256(hash.finalize().into()))
    };
    write().map_err(|cause| Error::local("write", &unfinished, cause))
}

/// A deletion also succeeds if there was nothing to delete.
fn absent(deleted: io::Result<()>) -> io::Result<()> {
    deleted.or_else(|cause| if cause.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(cause) })
}
