//! The pin file: the newest known catalog record, stored outside the archive. It is the only way to detect that the
//! newest records were deleted or the history was rewritten.
//!
//! There is one small file per archive in `pins/` of the state directory. Its name contains the archive's address and a
//! hash of the address and the server, since two servers may have buckets of the same name. It is replaced atomically,
//! and never goes back to an older record automatically.

use std::path::{Path, PathBuf};

use eyrie_catalog::{ArchiveId, Catalog, Link, Sha256};
use eyrie_object_storage::bucket::Bucket;
use serde::{Deserialize, Serialize};

use super::state_file;
use crate::config::Config;
use crate::limits::PIN_ADDRESS_CHARS;
use crate::{Error, ErrorKind, Result};

/// The pin file of an archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PinFile {
    path: PathBuf,
    address: String,
}

/// The pin file's content, in JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Pinned {
    archive: ArchiveId,
    address: String,
    head: Link,
}

/// The directory for local state: `configured`, or the system's default.
pub fn state_folder(configured: Option<&Path>) -> PathBuf {
    if let Some(folder) = configured {
        return folder.to_owned();
    }
    let named = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    // systemd sets it for `StateDirectory`; several directories are separated by colons
    let systemd = named("STATE_DIRECTORY").and_then(|all| Some(PathBuf::from(all.to_str()?.split(':').next()?)));
    let own = || {
        let base = named("XDG_STATE_HOME").or_else(|| named("HOME").map(|home| home.join(".local/state")))?;
        Some(base.join("eyrie"))
    };
    systemd.or_else(own).unwrap_or_else(|| PathBuf::from("/var/lib/eyrie"))
}

impl Config {
    /// The pin file of an archive.
    pub fn pin(&self, archive: &Bucket) -> PinFile {
        PinFile::of(&state_folder(self.state.as_deref()), archive)
    }
}

impl PinFile {
    /// The pin file for the archive in this bucket.
    pub(crate) fn of(state: &Path, bucket: &Bucket) -> Self {
        Self { path: state.join("pins").join(Self::name(bucket)), address: bucket.to_string() }
    }

    /// The pin file of another archive, in the same folder.
    pub(crate) fn beside(&self, bucket: &Bucket) -> Self {
        Self { path: self.path.with_file_name(Self::name(bucket)), address: bucket.to_string() }
    }

    /// The file's name in `pins`.
    pub(crate) fn name(bucket: &Bucket) -> String {
        let address = bucket.to_string();
        let hash = Sha256::of(format!("{}\n{address}", bucket.server()).as_bytes()).to_string();
        let plain = |c: char| if c.is_ascii_alphanumeric() || c == '.' { c } else { '-' };
        let readable: String = address.chars().map(plain).collect();
        let readable = readable.trim_matches(['-', '.']);
        // the end of the address distinguishes archives; all of it may exceed the limit for file names
        let readable = &readable[readable.len().saturating_sub(PIN_ADDRESS_CHARS)..];
        format!("{readable}-{}.json", &hash[..16])
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the newest known record; `None` if there is no pin file.
    ///
    /// # Errors
    /// The file exists and can't be read.
    pub fn read(&self) -> Result<Option<Link>> {
        Ok(self.pinned()?.map(|pinned| pinned.head))
    }

    fn pinned(&self) -> Result<Option<Pinned>> {
        match std::fs::read(&self.path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(|error| self.error(error)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.error(error)),
        }
    }

    /// Stores the newest record. Keeps a newer one of the same archive unless an older state was `accepted`.
    ///
    /// # Errors
    /// The file can't be written.
    pub(crate) fn keep(&self, catalog: &Catalog, accepted: bool) -> Result<()> {
        let pinned = Pinned { archive: catalog.archive().clone(), address: self.address.clone(), head: catalog.head() };
        if let (Ok(Some(old)), false) = (self.pinned(), accepted)
            && old.archive == pinned.archive
            && old.head.seq >= pinned.head.seq
        {
            return Ok(());
        }
        state_file::replace(&self.path, &pinned, std::fs::File::sync_all).map_err(|error| self.error(error))
    }

    fn error(&self, source: impl std::error::Error + Send + Sync + 'static) -> Error {
        let cause = format!("{source}. Without this file, a removal of the archive's newest records is not detected");
        Error::new(ErrorKind::LocalFile, cause)
            .context(format!("cannot use the pin file {}", self.path.display()))
            .advise("make the file readable and writable, or remove it")
            .caused_by(source)
    }
}

#[cfg(test)]
mod tests {
    use eyrie_object_storage::bucket::{BucketConfig, BucketUrl};

    use super::*;

    fn name(url: &str, endpoint: Option<&str>) -> String {
        let mut config = BucketConfig::new(BucketUrl::parse(url).expect("a url"));
        config.endpoint = endpoint.map(str::to_owned);
        config.region = Some("eu-north-1".into());
        PinFile::name(&Bucket::open(&config).expect("a bucket"))
    }

    #[test]
    fn a_pin_is_named_by_address_and_server() {
        let here = name("s3://milvus/backup", Some("http://127.0.0.1:9000"));
        assert!(here.starts_with("s3---milvus-backup-") && here.ends_with(".json"), "{here}");
        assert_ne!(here, name("s3://milvus/backup", Some("http://127.0.0.1:9001")), "another server, another archive");
        assert_ne!(here, name("s3://milvus-backup", Some("http://127.0.0.1:9000")));
        assert_eq!(here, name("s3://milvus/backup", Some("http://127.0.0.1:9000/")));
        assert!(name(&format!("file:///{}", "deep/".repeat(200)), None).len() < 255);
    }
}
