//! How S3 stores new objects: Object Lock, storage class and server-side encryption.

use chrono::{DateTime, Utc};
use eyrie_basics::UnixMillis;
use serde::{Deserialize, Serialize};

use crate::bucket::{BucketConfig, BucketUrl};
use crate::store_error::StoreError;

/// Smaller objects keep the default storage class: the cheaper classes bill them as if they had this size.
const STORAGE_CLASS_BYTES_MIN: u64 = 128 << 10;
/// Storage classes whose objects can't be read without a restore request.
const OFFLINE_CLASSES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];
/// Longest lock. A lock in compliance mode can't be undone, so a longer one counts as a typing error.
const LOCK_DAYS_MAX: u32 = 3660;
const DAY_MS: i64 = 24 * 3600 * 1000;

/// The retention that each new object gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ObjectLock {
    /// Who can end a lock early: users with `s3:BypassGovernanceRetention` in governance mode, and no user in
    /// compliance mode.
    pub mode: LockMode,
    /// The length of a lock, from the time of the write.
    pub days: u32,
}

/// Who can end a lock early.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LockMode {
    /// Users with the permission `s3:BypassGovernanceRetention`.
    Governance,
    /// No user.
    Compliance,
}

/// Who has the keys with which the object store encrypts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ServerSideEncryption {
    /// The object store (SSE-S3).
    S3,
    /// A key management service (SSE-KMS).
    Kms,
}

impl ObjectLock {
    /// The end of a lock that is set at `now`.
    pub(crate) fn end(self, now: UnixMillis) -> DateTime<Utc> {
        let end_ms = now.0 + i64::from(self.days) * DAY_MS;
        DateTime::from_timestamp_millis(end_ms).unwrap_or_default()
    }
}

impl LockMode {
    /// The mode's name in S3's API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Governance => "GOVERNANCE",
            Self::Compliance => "COMPLIANCE",
        }
    }
}

impl BucketConfig {
    /// A setting that another store would ignore is refused: its user relies on it.
    pub(crate) fn check_write_settings(&self) -> Result<(), StoreError> {
        let is_set =
            self.object_lock.is_some() || self.storage_class.is_some() || self.server_side_encryption.is_some();
        if is_set && !matches!(self.url, BucketUrl::S3 { .. }) {
            return Err(StoreError::config(
                "`object-lock`, `storage-class` and `server-side-encryption` are supported only for S3",
            ));
        }
        if self.kms_key.is_some() && self.server_side_encryption != Some(ServerSideEncryption::Kms) {
            return Err(StoreError::config("`kms-key` needs `server-side-encryption: kms`"));
        }
        if self.object_lock.is_some_and(|lock| !(1..=LOCK_DAYS_MAX).contains(&lock.days)) {
            return Err(StoreError::config(format!("`object-lock.days` must be between 1 and {LOCK_DAYS_MAX}")));
        }
        if let Some(class) = &self.storage_class
            && OFFLINE_CLASSES.iter().any(|offline| offline.eq_ignore_ascii_case(class))
        {
            let cause = format!("objects of `storage-class: {class}` cannot be read immediately; use GLACIER_IR");
            return Err(StoreError::config(cause));
        }
        Ok(())
    }

    /// The headers of a request that creates an object of `len` bytes; `None` for one that is uploaded in parts.
    pub(crate) fn write_headers(&self, len: Option<u64>, now: UnixMillis) -> Vec<(&'static str, String)> {
        let mut headers = Vec::new();
        if let Some(lock) = self.object_lock {
            headers.push(("x-amz-object-lock-mode", lock.mode.as_str().into()));
            headers.push(("x-amz-object-lock-retain-until-date", lock_date(lock.end(now))));
        }
        if len.is_none_or(|len| len >= STORAGE_CLASS_BYTES_MIN) {
            headers.extend(self.storage_class.clone().map(|class| ("x-amz-storage-class", class)));
        }
        if let Some(encryption) = self.server_side_encryption {
            let name = if encryption == ServerSideEncryption::Kms { "aws:kms" } else { "AES256" };
            headers.push(("x-amz-server-side-encryption", name.into()));
        }
        headers.extend(self.kms_key.clone().map(|key| ("x-amz-server-side-encryption-aws-kms-key-id", key)));
        headers
    }
}

/// The end of a lock, as S3 takes it.
pub(crate) fn lock_date(end: DateTime<Utc>) -> String {
    end.format("%Y-%m-%dT%H:%M:%SZ").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_would_not_work_are_refused() {
        let [s3, folder] = ["s3://archive", "/archive"].map(|url| BucketConfig::new(BucketUrl::parse(url).unwrap()));
        let lock = |days, bucket: &BucketConfig| BucketConfig {
            object_lock: Some(ObjectLock { mode: LockMode::Compliance, days }),
            ..bucket.clone()
        };
        let is_valid = |config: BucketConfig| config.check_write_settings().is_ok();

        assert!(is_valid(folder.clone()) && is_valid(lock(30, &s3)));
        assert!(!is_valid(lock(30, &folder)));
        assert!(!is_valid(lock(0, &s3)) && !is_valid(lock(36500, &s3)));
        assert!(!is_valid(BucketConfig { kms_key: Some("key".into()), ..s3.clone() }));
        assert!(!is_valid(BucketConfig { storage_class: Some("glacier".into()), ..s3 }));
    }
}
