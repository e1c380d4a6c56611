//! Tells damaged objects, which salvage reports, from failures of the storage, which end it.

use std::fmt::Display;
use std::ops::Range;

use bytes::Bytes;
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::Bucket;

use crate::Error;

/// Why a binlog can't be read.
pub(super) enum Unread {
    /// The object is missing or corrupt. The text names it.
    Damage(String),
    Store(Error),
}

pub(super) type Read<T> = std::result::Result<T, Unread>;

impl Unread {
    pub(super) fn damage(key: &str, why: impl Display) -> Unread {
        Unread::Damage(format!("{key}: {why}"))
    }

    pub(super) fn of_storage(key: &str, error: storage::Error) -> Unread {
        match error.kind {
            storage::ErrorKind::NotFound | storage::ErrorKind::Damaged => Unread::damage(key, error.cause),
            _ => Unread::Store(error.into()),
        }
    }
}

/// `None` if an object is damaged.
pub(super) fn ignore_damage<T>(read: Read<T>) -> Result<Option<T>, Error> {
    match read {
        Ok(value) => Ok(Some(value)),
        Err(Unread::Damage(_)) => Ok(None),
        Err(Unread::Store(failure)) => Err(failure),
    }
}

/// Reads a complete binlog.
pub(super) async fn read_log(bucket: &Bucket, key: &str) -> Read<Bytes> {
    bucket.read_max(key, crate::limits::LOG_LEN_MAX).await.map_err(|error| Unread::of_storage(key, error))
}

/// Reads a part of an object.
pub(super) async fn read_range(bucket: &Bucket, key: &str, range: Range<u64>) -> Read<Bytes> {
    if range.is_empty() {
        return Ok(Bytes::new());
    }
    bucket.read_part(key, range).await.map_err(|error| Unread::of_storage(key, error))
}
