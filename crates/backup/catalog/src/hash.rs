//! The hash of a file or an object. It names its function, so that an archive can have hashes of both kinds.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::{Blake3, Sha256};
use crate::limits::{BLAKE3_FORMAT, BLAKE3_LEN_MIN};

/// A hash function.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::Display)]
pub enum HashKind {
    /// For all but the large objects of format 3.
    #[strum(to_string = "SHA-256")]
    Sha256,
    /// Several times as fast, and a tree, whose inner nodes verify parts of a content.
    #[strum(to_string = "BLAKE3")]
    Blake3,
}

/// A hash with its function; in JSON, the field `sha256` or `blake3`.
///
/// Hashes of different kinds are never equal, even of the same content. To check a content, hash it with
/// [`FileHash::kind`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileHash {
    /// By SHA-256.
    Sha256(Sha256),
    /// By BLAKE3.
    Blake3(Blake3),
}

impl HashKind {
    /// The function for a new object of `len` bytes, and for its stored bytes, in an archive of this format.
    pub fn for_object(format: u32, len: u64) -> Self {
        if format >= BLAKE3_FORMAT && len >= BLAKE3_LEN_MIN { Self::Blake3 } else { Self::Sha256 }
    }

    /// Whether an archive of this format may have such hashes.
    pub fn is_allowed_in(self, format: u32) -> bool {
        self == Self::Sha256 || format >= BLAKE3_FORMAT
    }

    /// Computes the hash of `bytes`.
    pub fn of(self, bytes: &[u8]) -> FileHash {
        match self {
            Self::Sha256 => FileHash::Sha256(Sha256::of(bytes)),
            Self::Blake3 => FileHash::Blake3(Blake3(blake3::hash(bytes).into())),
        }
    }
}

impl FileHash {
    /// The hash that this function has given.
    pub fn new(kind: HashKind, bytes: [u8; 32]) -> Self {
        match kind {
            HashKind::Sha256 => Self::Sha256(Sha256(bytes)),
            HashKind::Blake3 => Self::Blake3(Blake3(bytes)),
        }
    }

    /// Its function.
    pub fn kind(self) -> HashKind {
        match self {
            Self::Sha256(_) => HashKind::Sha256,
            Self::Blake3(_) => HashKind::Blake3,
        }
    }

    /// Its value, without the function.
    pub fn bytes(self) -> [u8; 32] {
        let (Self::Sha256(Sha256(bytes)) | Self::Blake3(Blake3(bytes))) = self;
        bytes
    }

    /// Its hex digits, if it is of this kind.
    pub fn hex_if(self, kind: HashKind) -> Option<String> {
        (self.kind() == kind).then(|| self.to_string())
    }

    /// Whether it is the hash of `content`.
    pub fn matches(self, content: &[u8]) -> bool {
        self.kind().of(content) == self
    }
}

impl From<Sha256> for FileHash {
    fn from(hash: Sha256) -> Self {
        Self::Sha256(hash)
    }
}

impl fmt::Display for FileHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&eyrie_basics::hex(&self.bytes()))
    }
}
