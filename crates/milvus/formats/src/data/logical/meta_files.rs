//! The five meta files of a backup. They store one tree: complete in one file, and split by level in the others.
//!
//! Readers use `full_meta.json`. Backups of old releases do not have it; then the tree is assembled from the levels by
//! ID.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::meta::{BackupInfo, CollectionBackup, PartitionBackup, SegmentBackup};
use crate::Error;

/// The file with the complete tree.
pub const FULL: &str = "full_meta.json";
/// The file that marks a backup as complete.
pub const BACKUP: &str = "backup_meta.json";
/// The file with all collections.
pub const COLLECTION: &str = "collection_meta.json";
/// The file with all partitions.
pub const PARTITION: &str = "partition_meta.json";
/// The file with all segments.
pub const SEGMENT: &str = "segment_meta.json";

/// The encoded meta files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetaFiles {
    /// `full_meta.json`.
    pub full: Vec<u8>,
    /// `collection_meta.json`.
    pub collection: Vec<u8>,
    /// `partition_meta.json`.
    pub partition: Vec<u8>,
    /// `segment_meta.json`.
    pub segment: Vec<u8>,
    /// `backup_meta.json`.
    pub backup: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
#[serde(bound = "T: Serialize + DeserializeOwned")]
struct Infos<T> {
    #[serde(default = "Vec::new")]
    infos: Vec<T>,
}

impl MetaFiles {
    /// Encodes the meta files of a backup.
    pub fn of(info: &BackupInfo) -> MetaFiles {
        let mut backup = info.clone();
        let mut collections = std::mem::take(&mut backup.collection_backups);
        let mut partitions = Vec::new();
        let mut segments = Vec::new();
        for collection in &mut collections {
            for partition in &mut collection.partition_backups {
                segments.append(&mut partition.segment_backups);
                partitions.push(partition.clone());
            }
            // There are no separate files for these; they are only in the complete file.
            collection.l0_segments.clear();
        }
        MetaFiles {
            full: json(info),
            collection: json(&Infos { infos: collections }),
            partition: json(&Infos { infos: partitions }),
            segment: json(&Infos { infos: segments }),
            backup: json(&backup),
        }
    }

    /// File names and contents in the order of writing. The file that marks the backup as complete is last.
    pub fn files(&self) -> [(&'static str, &[u8]); 5] {
        [
            (COLLECTION, &self.collection),
            (PARTITION, &self.partition),
            (SEGMENT, &self.segment),
            (FULL, &self.full),
            (BACKUP, &self.backup),
        ]
    }
}

/// Parses `full_meta.json`.
///
/// # Errors
/// The file is invalid.
pub fn read_full(bytes: &[u8]) -> Result<BackupInfo, Error> {
    read(FULL, bytes)
}

/// Parses `backup_meta.json`, which contains no collections.
///
/// # Errors
/// The file is invalid.
pub fn read_backup(bytes: &[u8]) -> Result<BackupInfo, Error> {
    read(BACKUP, bytes)
}

/// Assembles the tree from the files of its levels.
///
/// # Errors
/// A file is invalid, or an item's parent does not exist. Ignoring such an item would silently lose rows.
pub fn assemble(backup: &[u8], collection: &[u8], partition: &[u8], segment: &[u8]) -> Result<BackupInfo, Error> {
    let mut info = read_backup(backup)?;
    let collections: Infos<CollectionBackup> = read(COLLECTION, collection)?;
    let partitions: Infos<PartitionBackup> = read(PARTITION, partition)?;
    let segments: Infos<SegmentBackup> = read(SEGMENT, segment)?;

    let mut by_partition: BTreeMap<(i64, i64), Vec<SegmentBackup>> = BTreeMap::new();
    for segment in segments.infos {
        by_partition.entry((segment.collection_id, segment.partition_id)).or_default().push(segment);
    }
    let mut by_collection: BTreeMap<i64, Vec<PartitionBackup>> = BTreeMap::new();
    for mut partition in partitions.infos {
        let key = (partition.collection_id, partition.partition_id);
        partition.segment_backups = by_partition.remove(&key).unwrap_or_default();
        by_collection.entry(partition.collection_id).or_default().push(partition);
    }
    info.collection_backups = collections.infos;
    for collection in &mut info.collection_backups {
        collection.partition_backups = by_collection.remove(&collection.collection_id).unwrap_or_default();
    }
    if let Some((collection, partition)) = by_partition.keys().next() {
        let why = format!(
            "the file has segments of collection {collection}, partition {partition}, which is missing in {PARTITION}"
        );
        return Err(Error::in_file(SEGMENT, why));
    }
    if let Some(collection) = by_collection.keys().next() {
        let why = format!("the file has partitions of collection {collection}, which is missing in {COLLECTION}");
        return Err(Error::in_file(PARTITION, why));
    }
    Ok(info)
}

fn read<T: DeserializeOwned>(file: &'static str, bytes: &[u8]) -> Result<T, Error> {
    let wrong = |error: serde_json::Error| Error::in_file(file, error.to_string()).caused_by(error);
    let mut value: Value = serde_json::from_slice(bytes).map_err(wrong)?;
    // Go writes null for unset values.
    without_nulls(&mut value);
    serde_json::from_value(value).map_err(wrong)
}

fn without_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(without_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(without_nulls),
        _ => {}
    }
}

/// Encodes as JSON. This cannot fail, since all map keys are strings.
fn json<T: Serialize>(value: &T) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}
