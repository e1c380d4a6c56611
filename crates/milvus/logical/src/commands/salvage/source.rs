//! Locates binlogs and parses their paths.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use async_recursion::async_recursion as boxed;
use eyrie_milvus_formats::ids::{CollectionId, FieldId, LogId, PartitionId, SegmentId, SegmentPath};
use eyrie_milvus_formats::{LogKind, ObjectName};
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl};
use futures::TryStreamExt;

use super::nested::with_moved_rows;
use super::{FoundSegment, Logs};
use crate::config::{Provider, Settings, StorageSettings};
use crate::limits::SALVAGE_LOGS_MAX;
use crate::{Error, ErrorKind, Result};

/// Common root paths: none (copies), Milvus's default and that of its Helm chart.
const USUAL_ROOTS: [&str; 3] = ["", "files", "file"];
/// Folders that identify Milvus's root path.
const MARKS: [&str; 2] = ["insert_log", "delta_log"];
/// The subfolders of a segment with storage version 3.
const SUBFOLDERS: [&str; 5] = ["_metadata", "_data", "_delta", "_stats", "_index"];

/// The bucket or directory to scan. It is never written to.
#[derive(Debug, Clone)]
pub struct Source {
    pub(super) settings: StorageSettings,
    pub(super) bucket: Bucket,
}

/// The files of one collection.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) segments: BTreeMap<SegmentPath, Logs>,
    /// The segments of storage version 3, each with the size of its files in bytes.
    pub(super) folders: BTreeMap<SegmentPath, u64>,
    /// The number of objects with names that Milvus does not use.
    pub(super) foreign: u64,
}

impl Listing {
    /// Takes an object that is no binlog.
    fn add_other(&mut self, key: &str, len: u64) {
        let is_long_text = key.split('/').nth(3) == Some("lobs");
        if !self.add_to_folder(key, len) && !is_long_text {
            self.foreign += 1;
        }
    }

    /// Returns whether the object is in the folder of a segment with storage version 3.
    fn add_to_folder(&mut self, key: &str, len: u64) -> bool {
        let parts: Vec<&str> = key.split('/').collect();
        let ["insert_log", collection, partition, segment, subfolder, _, ..] = parts[..] else { return false };
        let ids = (collection.parse(), partition.parse(), segment.parse());
        let ((Ok(collection), Ok(partition), Ok(segment)), true) = (ids, SUBFOLDERS.contains(&subfolder)) else {
            return false;
        };
        *self.folders.entry(path_of(collection, partition, segment)).or_default() += len;
        true
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.bucket.fmt(f)
    }
}

impl Source {
    /// Opens Milvus's own storage, or another location: `s3://bucket` with the endpoint and credentials of
    /// `milvus.storage`, or `file:///folder`. Detects the root path if `root` is not given.
    ///
    /// # Errors
    /// The URL is invalid, or the bucket can't be accessed.
    #[boxed]
    pub async fn open(settings: &Settings, bucket: Option<&str>, root: Option<&str>) -> Result<Source> {
        let mut storage = match bucket {
            None => settings.storage.clone(),
            Some(text) => elsewhere(&settings.storage, text)?,
        };
        let prefix = storage.root.clone();
        let below =
            |root: &str| [prefix.trim_matches('/'), root.trim_matches('/')].join("/").trim_matches('/').to_owned();
        storage.root = match (root, bucket) {
            (Some(root), Some(_)) => below(root),
            (Some(root), None) => root.trim_matches('/').to_owned(),
            (None, None) => storage.root,
            (None, Some(_)) => {
                let mut found = None;
                for usual in USUAL_ROOTS {
                    let folders = Bucket::open(&storage.config)?.below(&below(usual))?.folders().await?;
                    if MARKS.iter().any(|mark| folders.iter().any(|folder| folder == mark)) {
                        found = Some(below(usual));
                        break;
                    }
                }
                found.unwrap_or(prefix)
            }
        };
        if let BucketUrl::File(path) = &storage.config.url {
            // For a directory, the root is part of the path. No trailing slash, since Milvus would find nothing.
            let path = if storage.root.is_empty() { path.clone() } else { path.join(&storage.root) };
            storage.config.url = BucketUrl::File(path.components().collect());
            storage.root = String::new();
        }
        Source::over(storage)
    }

    /// Opens a storage whose root path is known.
    ///
    /// # Errors
    /// As [`Bucket::open`].
    pub fn over(settings: StorageSettings) -> Result<Source> {
        let bucket = with_moved_rows(settings.open()?);
        Ok(Source { settings, bucket })
    }

    /// Whether this is the storage that Milvus itself uses.
    pub fn is(&self, storage: &StorageSettings) -> bool {
        let a = &self.settings;
        let b = storage;
        a.config.url == b.config.url && a.config.endpoint == b.config.endpoint && a.root == b.root
    }

    /// The ids of all collections with binlogs.
    pub(super) async fn collections(&self) -> Result<Vec<i64>> {
        let mut ids = BTreeSet::new();
        for mark in MARKS.into_iter().chain(["files/insert_log", "file/insert_log"]) {
            let folders = self.bucket.below(mark)?.folders().await?;
            ids.extend(folders.iter().filter_map(|folder| folder.parse::<i64>().ok()));
        }
        Ok(ids.into_iter().collect())
    }

    /// The primary key field, recognized by its statistics; `None` unless exactly one field has them.
    pub(super) async fn key_field(&self, collection: i64) -> Result<Option<i64>> {
        let fields = self.fields_with_logs(LogKind::Stats, collection).await?;
        Ok(if fields.len() == 1 { fields.first().copied() } else { None })
    }

    /// The fields of a collection that have logs of this kind.
    pub(super) async fn fields_with_logs(&self, kind: LogKind, collection: i64) -> Result<BTreeSet<i64>> {
        let mut fields = BTreeSet::new();
        let mut listed = self.bucket.list(&format!("{}/{collection}/", kind.in_paths()));
        while let Some(entry) = listed.try_next().await? {
            if let Some(ObjectName::Log(_, _, FieldId(field), _)) = ObjectName::parse_log(&entry.key) {
                fields.insert(field);
            }
        }
        Ok(fields)
    }

    /// The files of a collection.
    pub(super) async fn logs(&self, collection: i64) -> Result<Listing> {
        let mut listing = Listing::default();
        let mut count = 0u64;
        for kind in [LogKind::Insert, LogKind::Delta] {
            let mut listed = self.bucket.list_with_desktop_files(&format!("{}/{collection}/", kind.in_paths()));
            while let Some(entry) = listed.try_next().await? {
                count += 1;
                if count > SALVAGE_LOGS_MAX {
                    let what = format!("collection {collection} has more than {SALVAGE_LOGS_MAX} binlogs in {self}");
                    return Err(Error::new(ErrorKind::Unsupported, what)
                        .advise("copy some of its partitions to a separate bucket"));
                }
                let Some(ObjectName::Log(_, path, FieldId(field), LogId(log))) = ObjectName::parse_log(&entry.key)
                else {
                    listing.add_other(&entry.key, entry.stat.len);
                    continue;
                };
                let logs = listing.segments.entry(path).or_default();
                match kind {
                    LogKind::Insert => logs.inserts.entry(field).or_default().insert(log, entry.stat.len),
                    _ => logs.deltas.insert(log, entry.stat.len),
                };
            }
        }

        // With local storage, Milvus writes such folders also below `minio.rootPath`, which is a folder there.
        for root in USUAL_ROOTS.into_iter().filter(|root| !root.is_empty()) {
            let mut listed = self.bucket.list(&format!("{root}/insert_log/{collection}/"));
            while let Some(entry) = listed.try_next().await? {
                listing.add_to_folder(&entry.key[root.len() + 1..], entry.stat.len);
            }
        }
        Ok(listing)
    }

    /// Segments with index files, by partition and segment id. Index paths start with the build id, so this lists all
    /// of them.
    pub(super) async fn indexed(&self) -> Result<BTreeSet<(i64, i64)>> {
        let mut segments = BTreeSet::new();
        // index_files/<build>/<version>/<partition>/<segment>/…, index_v1/<collection>/<partition>/<segment>/…
        for (folder, parts_before) in [("index_files/", 3), ("index_v1/", 2)] {
            let mut listed = self.bucket.list(folder);
            while let Some(entry) = listed.try_next().await? {
                let parts = entry.key.split('/').skip(parts_before).take(2);
                let ids: Vec<i64> = parts.filter_map(|id| id.parse().ok()).collect();
                if let &[partition, segment] = &ids[..] {
                    segments.insert((partition, segment));
                }
            }
        }
        Ok(segments)
    }
}

/// Settings for a bucket other than the configured one.
fn elsewhere(storage: &StorageSettings, text: &str) -> Result<StorageSettings> {
    let wrong = |why: String| Error::new(ErrorKind::Request, why).advise("correct --bucket");
    let mut url = BucketUrl::parse(text).map_err(|error| wrong(error.cause))?;
    if let BucketUrl::File(path) = &url {
        let path = std::path::absolute(path).map_err(|error| wrong(format!("{text}: {error}")))?;
        let config = BucketConfig::new(BucketUrl::File(path));
        return Ok(StorageSettings::local("local".to_owned(), config, storage.volume.clone()));
    }
    let same = std::mem::discriminant(&url) == std::mem::discriminant(&storage.config.url);
    let mut other = storage.clone();
    if !same {
        other.config = BucketConfig { ca_file: storage.config.ca_file.clone(), ..BucketConfig::new(url.clone()) };
        other.provider = match url {
            BucketUrl::Gcs { .. } => Provider::Gcs,
            BucketUrl::Azure { .. } => Provider::Azure,
            BucketUrl::S3 { .. } | BucketUrl::File(_) | BucketUrl::Memory { .. } => Provider::S3,
        };
    }
    other.root = url.prefix().to_owned();
    match &mut url {
        BucketUrl::S3 { bucket, prefix }
        | BucketUrl::Gcs { bucket, prefix }
        | BucketUrl::Azure { bucket, prefix }
        | BucketUrl::Memory { bucket, prefix } => {
            prefix.clear();
            other.bucket_name.clone_from(bucket);
        }
        BucketUrl::File(_) => {}
    }
    other.config.url = url;
    Ok(other)
}

/// The key of an insert log.
pub(super) fn insert_key(path: &SegmentPath, field: i64, log: i64) -> String {
    format!("{}{field}/{log}", insert_folder(path))
}

/// The folder of a segment's insert logs.
pub(super) fn insert_folder(path: &SegmentPath) -> String {
    format!("{}/{path}/", LogKind::Insert.in_paths())
}

/// The key of a delta log.
pub(super) fn delta_key(path: &SegmentPath, log: i64) -> String {
    format!("{}/{path}/{log}", LogKind::Delta.in_paths())
}

/// The path for these ids.
pub(super) fn path_of(collection: i64, partition: i64, segment: i64) -> SegmentPath {
    SegmentPath { collection: CollectionId(collection), partition: PartitionId(partition), segment: SegmentId(segment) }
}

impl FoundSegment {
    /// A segment whose binlogs have not been read yet.
    pub(super) fn named(path: SegmentPath, logs: Logs) -> FoundSegment {
        let inserts = logs.inserts.values().flat_map(|logs| logs.values());
        let len = inserts.chain(logs.deltas.values()).sum();
        FoundSegment {
            path,
            rows: 0,
            alive: 0,
            own: 0,
            deleted: 0,
            doubles: 0,
            alone: 0,
            keys: None,
            times: None,
            deletes: 0,
            len,
            indexed: false,
            verdict: if logs.inserts.is_empty() { super::Verdict::Deletes } else { super::Verdict::Emptied },
            logs,
        }
    }
}
