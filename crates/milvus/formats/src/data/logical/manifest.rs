//! Eyrie's manifest of a backup: sizes, checksums and failed collections. Milvus-backup ignores this file.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::Error;

/// Format version of a manifest.
pub const MANIFEST_VERSION: u32 = 1;
/// Format version of an encrypted backup, so that older programs do not treat the objects as plain.
pub const SEALED_VERSION: u32 = 2;

/// The contents of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// [`MANIFEST_VERSION`], or [`SEALED_VERSION`] if anything is encrypted.
    pub version: u32,
    /// Name and version of the program that wrote the backup.
    pub tool: String,
    /// Completion time in milliseconds since the Unix epoch.
    pub finished_at_ms: u64,
    /// The public keys to which the backup is encrypted; empty if it is not encrypted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sealed_to: Vec<String>,
    /// Requested collections that are missing or incomplete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<FailedCollection>,
    /// The meta files, by name.
    pub meta: BTreeMap<String, Object>,
    /// All other objects, by path below the backup's folder.
    pub objects: BTreeMap<String, Object>,
}

/// A collection that is missing or incomplete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedCollection {
    pub database: String,
    pub name: String,
    /// The reason.
    pub why: String,
}

/// One object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Object {
    /// Stored size in bytes.
    pub len: u64,
    /// Size before encryption in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plain_len: Option<u64>,
    /// BLAKE3 hash in hex. Missing if the object was copied within the store and not read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blake3: Option<String>,
    /// SHA-256 hash in hex, used by older manifests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// ETag of the object, used if there is no hash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etag: Option<String>,
    /// The backup whose folder contains the object, if it is another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_by: Option<String>,
}

impl Object {
    /// Size in bytes before encryption.
    pub fn content_len(&self) -> u64 {
        self.plain_len.unwrap_or(self.len)
    }
}

impl Manifest {
    /// Parses a manifest.
    ///
    /// # Errors
    /// The manifest is invalid, or was written by a newer program.
    pub fn read(bytes: &[u8]) -> Result<Manifest, Error> {
        #[derive(Deserialize)]
        struct Version {
            version: u32,
        }
        let version: Version = serde_json::from_slice(bytes).map_err(Error::of_document)?;
        if !matches!(version.version, MANIFEST_VERSION | SEALED_VERSION) {
            return Err(Error::document(format!(
                "version {} is from a newer version of this program; this one supports up to {SEALED_VERSION}",
                version.version
            )));
        }
        serde_json::from_slice(bytes).map_err(Error::of_document)
    }

    /// Whether the backup is encrypted.
    pub fn is_sealed(&self) -> bool {
        !self.sealed_to.is_empty()
    }

    /// The other backups whose folders contain objects of this one.
    pub fn holders(&self) -> BTreeSet<&str> {
        self.objects.values().filter_map(|object| object.held_by.as_deref()).collect()
    }

    /// The backup whose folder contains an object, if it is another one.
    pub fn holder(&self, key: &str) -> Option<&str> {
        self.objects.get(key)?.held_by.as_deref()
    }

    /// Encodes the manifest.
    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }
}
