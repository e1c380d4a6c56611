//! The etcd release that wrote a database, and the releases that Eyrie reads.
//!
//! Since 3.6, etcd stores its release as text such as `3.6.0` under `storageVersion` in bucket `meta`. A database
//! without that row was written by 3.5 or earlier.

use std::fmt;
use std::str::FromStr;

use eyrie_state::Bucket;
use eyrie_state::record::CLUSTER_VERSION;

use crate::{Error, ErrorKind};

/// The key of the row in bucket `meta`.
pub const STORAGE_VERSION: &[u8] = b"storageVersion";

/// The supported releases, oldest first. docs/migrate.md names the first and the last.
pub const SUPPORTED: [StorageVersion; 3] =
    [StorageVersion::new(3, 5), StorageVersion::new(3, 6), StorageVersion::new(3, 7)];

/// The release whose format Eyrie's snapshots have. Every later release can read it.
pub const WRITTEN: StorageVersion = SUPPORTED[0];

/// A minor release of etcd, such as `3.6`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StorageVersion {
    major: u32,
    minor: u32,
}

impl StorageVersion {
    /// `major.minor`.
    pub const fn new(major: u32, minor: u32) -> Self {
        Self { major, minor }
    }

    pub const fn major(self) -> u32 {
        self.major
    }

    /// Whether this is the minor release before `later`.
    pub fn is_previous_minor_of(self, later: Self) -> bool {
        self.major == later.major && self.minor.checked_add(1) == Some(later.minor)
    }

    /// The text that etcd stores. Its patch number is always 0.
    pub fn stored(self) -> String {
        format!("{self}.0")
    }
}

impl fmt::Display for StorageVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

impl FromStr for StorageVersion {
    type Err = ();

    /// Parses `3.6` and `3.6.0`, the latter also with a pre-release or build suffix.
    fn from_str(text: &str) -> Result<Self, ()> {
        let number = |text: &str| -> Result<u32, ()> {
            let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
            if digits { text.parse().map_err(drop) } else { Err(()) }
        };
        let (numbers, suffix) = text.find(['-', '+']).map_or((text, None), |at| (&text[..at], Some(&text[at + 1..])));
        let mut parts = numbers.split('.');
        let version = Self { major: number(parts.next().ok_or(())?)?, minor: number(parts.next().ok_or(())?)? };
        let patch = parts.next().map(number).transpose()?;
        let plain = |suffix: &str| suffix.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-+".contains(&byte));
        let complete =
            parts.next().is_none() && suffix.is_none_or(|text| patch.is_some() && !text.is_empty() && plain(text));
        if complete { Ok(version) } else { Err(()) }
    }
}

/// Parses and checks the row `storageVersion`. `None` if there is no such row.
///
/// # Errors
/// If the release isn't supported or the row isn't a version.
pub fn check(row: Option<&[u8]>) -> Result<Option<StorageVersion>, Error> {
    let Some(row) = row else { return Ok(None) };
    let found = std::str::from_utf8(row).ok().and_then(|text| text.parse().ok());
    match found {
        Some(found) if SUPPORTED.contains(&found) => Ok(Some(found)),
        Some(found) => Err(unsupported(found)),
        None => Err(unreadable(&shortened(row))),
    }
}

/// Whether a row of a supported database also belongs in a database with the format of [`WRITTEN`].
///
/// A later cluster version doesn't: etcd 3.5 refuses to start with it, and Eyrie's members negotiate their own at
/// startup. Neither does a pending downgrade, which concerned the binaries of the old cluster.
pub fn belongs(bucket: Bucket, key: &[u8], value: &[u8]) -> bool {
    match bucket {
        Bucket::Meta => key != STORAGE_VERSION,
        Bucket::Cluster => key == CLUSTER_VERSION && is_written(value),
        _ => true,
    }
}

/// The cluster version in a database with the format of [`WRITTEN`], for this one of a member: etcd refuses to start with
/// a later one than its own.
pub(crate) fn written_cluster_version(row: &[u8]) -> String {
    let version = std::str::from_utf8(row).ok().and_then(|text| text.parse::<StorageVersion>().ok());
    version.unwrap_or(WRITTEN).min(WRITTEN).stored()
}

/// Whether this cluster version, such as `3.5.0`, is at most [`WRITTEN`].
pub(crate) fn is_written(cluster_version: &[u8]) -> bool {
    let version = std::str::from_utf8(cluster_version).ok().and_then(|text| text.parse::<StorageVersion>().ok());
    version.is_some_and(|version| version <= WRITTEN)
}

/// The supported range as text: `3.5 to 3.7`.
pub fn supported() -> String {
    format!("{} to {}", SUPPORTED[0], newest())
}

fn unsupported(found: StorageVersion) -> Error {
    let what = format!("this database was written by etcd {found}; Eyrie reads {}", supported());
    Error::new(ErrorKind::StorageVersion, what).advise(advice(found))
}

fn unreadable(text: &str) -> Error {
    let what =
        format!("this database has the storage version \"{text}\", which is not a version of etcd such as 3.6.0");
    Error::new(ErrorKind::StorageVersion, what).advise(
        "save a new snapshot from the running etcd; etcd 3.6 or later corrects this entry a few seconds after its \
         start",
    )
}

fn newest() -> StorageVersion {
    SUPPORTED[SUPPORTED.len() - 1]
}

/// Advice for an unsupported release. etcd can lower its storage version by one minor release at a time.
fn advice(found: StorageVersion) -> String {
    let newest = newest();
    if found < SUPPORTED[0] {
        return format!("start etcd {} on that data once, then save a new snapshot", SUPPORTED[0]);
    }
    let upgrade = format!("use a release of Eyrie that reads etcd {found}");
    if found == StorageVersion::new(newest.major, newest.minor + 1) {
        return format!(
            "{upgrade}, or lower the version of that cluster (etcdctl downgrade enable {newest}), wait until `etcdctl endpoint \
             status -w json` shows the storage version {newest}.0, and read it again"
        );
    }
    upgrade
}

/// The escaped start of `row`, for messages.
fn shortened(row: &[u8]) -> String {
    const LEN_MAX: usize = 40;
    let end = if row.len() > LEN_MAX { "..." } else { "" };
    format!("{}{end}", row[..row.len().min(LEN_MAX)].escape_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(text: &str) -> Result<Option<StorageVersion>, Error> {
        check(Some(text.as_bytes()))
    }

    #[test]
    fn a_missing_row_is_etcd_3_5_or_earlier() {
        assert_eq!(check(None), Ok(None));
    }

    #[test]
    fn supported_releases_are_read_with_any_patch_version() {
        for (text, minor) in [("3.5.0", 5), ("3.6.0", 6), ("3.7.0", 7), ("3.7.12", 7), ("3.6", 6), ("3.6.0-alpha.0", 6)]
        {
            assert_eq!(checked(text), Ok(Some(StorageVersion::new(3, minor))), "{text}");
        }
    }

    #[test]
    fn other_releases_are_rejected_by_name() {
        for (text, name) in [
            ("3.8.0", "etcd 3.8;"),
            ("3.10.0", "etcd 3.10;"),
            ("3.50.0", "etcd 3.50;"),
            ("4.0.0", "etcd 4.0;"),
            ("3.4.0", "etcd 3.4;"),
        ] {
            let fault = checked(text).unwrap_err().to_string();
            assert!(fault.contains(name) && fault.contains("Eyrie reads 3.5 to 3.7"), "{fault}");
            assert_eq!(fault.contains("downgrade enable 3.7"), text == "3.8.0", "{fault}");
        }
    }

    #[test]
    fn snapshots_have_a_cluster_version_that_every_release_accepts() {
        for (own, written) in [
            ("3.5.0", "3.5.0"),
            ("3.7.0", "3.5.0"),
            ("3.6.0+downgrade", "3.5.0"),
            ("3.5.0+downgrade", "3.5.0"),
            ("", "3.5.0"),
        ] {
            assert_eq!(written_cluster_version(own.as_bytes()), written, "{own}");
        }
    }

    #[test]
    fn an_invalid_version_is_reported() {
        for text in [
            "", "3", "3.", ".6", "3.6.", "3.6.0.0", "3.x.0", "v3.6.0", " 3.6.0", "3.6.0\n", "3.-6.0", "3.6.0-",
            "+3.6.0",
        ] {
            let fault = checked(text).unwrap_err();
            assert!(fault.what.contains("not a version of etcd"), "{text:?}: {fault}");
        }
        let fault = check(Some(b"\xff\x00garbage")).unwrap_err().to_string();
        assert!(fault.contains(r#""\xff\x00garbage""#), "{fault}");
        assert!(check(Some(&[b'x'; 1000])).unwrap_err().to_string().len() < 400);
        assert!(checked("99999999999.0.0").is_err());
    }

    #[test]
    fn the_manual_lists_the_same_releases() {
        let page = include_str!("../../../../docs/migrate.md");
        assert!(
            page.contains(&format!("etcd {}", supported())),
            "docs/migrate.md does not say \"etcd {}\"",
            supported()
        );
    }
}
