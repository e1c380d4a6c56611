//! Identifiers, each with its own type. Values are validated when they are created or deserialized.

use std::fmt;

use eyrie_basics::checked_text;
use eyrie_basics::checked_text::{check_word, has_byte};
pub use eyrie_basics::{Blake3, Revision, Sha256, UnixMillis, WriterId};
use serde::{Deserialize, Serialize};

use crate::limits::PATH_BYTES_MAX;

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

checked_text!(
    /// Permanent id of an archive: letters, digits and dashes, generated randomly when the archive is created.
    ArchiveId, "an archive id", check_word
);
checked_text!(
    /// Path of a file inside the archive: relative, a restricted set of ASCII characters, no `.` or `..` components.
    StoredPath, "a path in the archive", check_stored
);
checked_text!(
    /// Key of an object in the source bucket: any text without control characters, relative, no `.` or `..` components.
    SourcePath, "a source path", check_source
);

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
