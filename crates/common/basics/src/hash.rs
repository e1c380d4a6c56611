//! The hash of a file or an object. It names its function, so that an archive can have hashes of both kinds.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::checked_text::has_byte;
use crate::{InvalidText, hex, stored_as_text};

/// A hash function.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HashKind {
    /// For all but the large objects of format 3.
    Sha256,
    /// Several times as fast, and a tree, whose inner nodes verify parts of a content.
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
    /// Computes the hash of `bytes`.
    pub fn of(self, bytes: &[u8]) -> FileHash {
        match self {
            Self::Sha256 => FileHash::Sha256(Sha256::of(bytes)),
            Self::Blake3 => FileHash::Blake3(Blake3(blake3::hash(bytes).into())),
        }
    }
}

impl fmt::Display for HashKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Sha256 => "SHA-256",
            Self::Blake3 => "BLAKE3",
        })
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

    /// The hash's function.
    pub fn kind(self) -> HashKind {
        match self {
            Self::Sha256(_) => HashKind::Sha256,
            Self::Blake3(_) => HashKind::Blake3,
        }
    }

    /// The hash's value, without the function.
    pub fn bytes(self) -> [u8; 32] {
        let (Self::Sha256(Sha256(bytes)) | Self::Blake3(Blake3(bytes))) = self;
        bytes
    }

    /// The hash's hex digits, if it is of this kind.
    pub fn hex_if(self, kind: HashKind) -> Option<String> {
        (self.kind() == kind).then(|| self.to_string())
    }

    /// Whether the hash is the hash of `content`.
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
        f.write_str(&hex(&self.bytes()))
    }
}

/// Declares a newtype for a hash, whose text is 64 lowercase hexadecimal digits.
macro_rules! hash {
    ($(#[$doc:meta])* $name:ident, $what:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $name(pub [u8; 32]);
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&hex(&self.0))
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
        impl std::str::FromStr for $name {
            type Err = InvalidText;
            fn from_str(text: &str) -> Result<Self, InvalidText> {
                parse_hash($what, text).map(Self)
            }
        }
        stored_as_text!($name);
    };
}

hash!(
    /// A SHA-256 hash; serialized as 64 lowercase hexadecimal digits.
    Sha256, "a sha256"
);
hash!(
    /// A BLAKE3 hash; serialized like [`Sha256`].
    Blake3, "a blake3"
);

impl Sha256 {
    /// Computes the hash of `bytes`.
    pub fn of(bytes: &[u8]) -> Self {
        use sha2::Digest as _;
        Self(sha2::Sha256::digest(bytes).into())
    }
}

fn parse_hash(what: &'static str, text: &str) -> Result<[u8; 32], InvalidText> {
    let mut hash = [0; 32];
    let has_form = text.len() == 2 * hash.len() && !has_byte(text, |byte| byte.is_ascii_uppercase());
    if !has_form || hex_simd::decode(text.as_bytes(), hex_simd::Out::from_slice(&mut hash)).is_err() {
        return Err(InvalidText::new(what, text, "not 64 lower-case hex digits"));
    }
    Ok(hash)
}
