//! Identifiers, each with its own type. Values are validated when they are created or deserialized.

use std::fmt;

use eyrie_basics::hex;
pub use eyrie_basics::{Revision, UnixMillis};
use serde::{Deserialize, Serialize};

use crate::Error;
use crate::limits::{PATH_BYTES_MAX, WORD_BYTES_MAX};

/// Implements `Display` as the plain number.
macro_rules! plain {
    ($($name:ident),*) => {
        $(impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        })*
    };
}

plain!(Seq, TimelineId);

/// Implements the conversions with which serde stores a type as the text of its `Display` and `FromStr`.
macro_rules! stored_as_text {
    ($name:ident) => {
        impl TryFrom<String> for $name {
            type Error = <Self as std::str::FromStr>::Err;
            fn try_from(text: String) -> Result<Self, Self::Error> {
                text.parse()
            }
        }
        impl From<$name> for String {
            fn from(value: $name) -> Self {
                value.to_string()
            }
        }
    };
}

pub(crate) use stored_as_text;

/// Sequence number of a record in the catalog. The first is 1, and there are no gaps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Seq(pub u64);

/// A timeline: a continuous revision history without a restore. The first is 1; each restore begins the next one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TimelineId(pub u32);

/// Age of the archive in milliseconds: the sum of the intervals between its records, each limited by
/// [`SILENCE_MAX`](crate::limits::SILENCE_MAX). It never decreases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LivedMillis(pub u64);

impl Seq {
    /// Sequence number of the first record.
    pub const FIRST: Self = Self(1);

    /// The next sequence number.
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl LivedMillis {
    /// An age that no archive reaches. An object that has it never gets old enough for retention.
    pub const NEVER: Self = Self(1 << 52);

    /// Milliseconds from this age to `now`.
    pub fn age(self, now: Self) -> u64 {
        now.0.saturating_sub(self.0)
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
            type Err = Error;
            fn from_str(text: &str) -> Result<Self, Error> {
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

fn parse_hash(what: &'static str, text: &str) -> Result<[u8; 32], Error> {
    let mut hash = [0; 32];
    let has_form = text.len() == 2 * hash.len() && !has_byte(text, |byte| byte.is_ascii_uppercase());
    if !has_form || hex_simd::decode(text.as_bytes(), hex_simd::Out::from_slice(&mut hash)).is_err() {
        return Err(Error::invalid_text(what, &shorten(text), "not 64 lower-case hex digits"));
    }
    Ok(hash)
}

/// Declares a string newtype that is validated whenever it is created or deserialized.
macro_rules! text {
    ($(#[$doc:meta])* $name:ident, $what:literal, $check:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(try_from = "String")]
        pub struct $name(String);
        impl $name {
            /// Validates the text.
            ///
            /// # Errors
            /// If the text is not valid.
            pub fn new(text: impl Into<String>) -> Result<Self, Error> {
                let text = text.into();
                match $check(&text) {
                    Ok(()) => Ok(Self(text)),
                    Err(why) => Err(Error::invalid_text($what, &shorten(&text), why)),
                }
            }
            /// The text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }
        impl TryFrom<String> for $name {
            type Error = Error;
            fn try_from(text: String) -> Result<Self, Error> {
                Self::new(text)
            }
        }
        impl From<$name> for String {
            fn from(name: $name) -> Self {
                name.0
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }
        impl std::borrow::Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }
    };
}

text!(
    /// Permanent id of an archive: letters, digits and dashes, generated randomly when the archive is created.
    ArchiveId, "an archive id", check_word
);
text!(
    /// Identifies one run of one program that writes to the archive, for example `host-4711-9f3a`.
    WriterId, "a writer id", check_word
);
text!(
    /// Path of a file inside the archive: relative, a restricted set of ASCII characters, no `.` or `..` components.
    StoredPath, "a path in the archive", check_stored
);
text!(
    /// Key of an object in the source bucket: any text without control characters, relative, no `.` or `..` components.
    SourcePath, "a source path", check_source
);

fn check_word(text: &str) -> Result<(), &'static str> {
    if text.is_empty() || text.len() > WORD_BYTES_MAX {
        return Err("it must have 1 to 200 characters");
    }
    if !text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte)) {
        return Err("only letters, digits and -_.: are allowed");
    }
    Ok(())
}

fn check_stored(text: &str) -> Result<(), &'static str> {
    check_source(text)?;
    let is_mark = |byte| matches!(byte, b'-' | b'_' | b'.' | b'=' | b'%' | b'+' | b',' | b'@' | b'/');
    if has_byte(text, |byte| !byte.is_ascii_alphanumeric() && !is_mark(byte)) {
        return Err("only letters, digits and -_.=%+,@/ are allowed");
    }
    Ok(())
}

fn check_source(text: &str) -> Result<(), &'static str> {
    if text.is_empty() || text.len() > PATH_BYTES_MAX {
        return Err("it must have 1 to 1024 bytes");
    }
    let is_forbidden = |byte: u8| byte.is_ascii_control() || byte == b'\\';
    if has_byte(text, is_forbidden) || !text.is_ascii() && text.contains(char::is_control) {
        return Err("control characters and backslashes are not allowed");
    }
    if text.as_bytes().split(|byte| *byte == b'/').any(|part| matches!(part, b"" | b"." | b"..")) {
        return Err("empty parts, . and .. are not allowed, nor a slash at the start or end");
    }
    Ok(())
}

/// Like `any`, but without an early end, so that the compiler can test many bytes at once.
fn has_byte(text: &str, is_wanted: impl Fn(u8) -> bool) -> bool {
    text.bytes().fold(false, |has, byte| has | is_wanted(byte))
}

/// Truncates a text to 80 characters for error messages.
fn shorten(text: &str) -> String {
    let mut short: String = text.chars().take(80).collect();
    if short.len() < text.len() {
        short.push('…');
    }
    short
}
