//! The files of logical backups in their bucket.

pub(crate) mod checksums;
pub(crate) mod exported;
pub(crate) mod external;
pub(crate) mod journal;
pub mod object_roots;
pub(crate) mod saved_restore;
pub(crate) mod sealing;
pub mod store;

use bytes::Bytes;
use eyrie_object_storage::Result;
use eyrie_object_storage::bucket::Bucket;
use futures::TryStreamExt;
use serde::de::DeserializeOwned;

use crate::limits::META_LEN_MAX;

/// Reads a file with metadata; `None` if it does not exist.
pub(crate) async fn read_optional(bucket: &Bucket, key: &str) -> Result<Option<Bytes>> {
    match bucket.read_max(key, META_LEN_MAX).await {
        Err(error) if error.is_not_found() => Ok(None),
        read => read.map(Some),
    }
}

/// Reads a record in JSON; `None` if it does not exist, or cannot be parsed.
pub(crate) async fn read_record<T: DeserializeOwned>(bucket: &Bucket, key: &str) -> Result<Option<T>> {
    Ok(read_optional(bucket, key).await?.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
}

/// The folders directly below the bucket's prefix; none if that does not exist.
pub(crate) async fn list_folders(bucket: &Bucket) -> Result<Vec<String>> {
    match bucket.folders().await {
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        listed => listed,
    }
}

/// Deletes the objects with this prefix, one after the other.
pub(crate) async fn delete_in_order(bucket: &Bucket, prefix: &str) -> Result<()> {
    let entries: Vec<_> = bucket.list(prefix).try_collect().await?;
    for entry in entries {
        bucket.delete(&entry.key).await?;
    }
    Ok(())
}
