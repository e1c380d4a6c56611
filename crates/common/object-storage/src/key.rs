//! Object names: those that stores accept, and the stricter set that this program creates.
//!
//! Object stores accept nearly any text, and `/c`, `c` and `c/` are three objects. [`Key`] preserves names byte for
//! byte. Names that this program creates must pass [`why_unsupported`], so that the objects can be moved to any other store.

use std::fmt;

use crate::limits::{KEY_BYTES_MAX, KEY_COMPONENT_BYTES_MAX};
use crate::store_error::StoreError;

/// Prefix of internal names: temporary files and the object for testing conditional writes.
pub(crate) const OWN_PREFIX: &str = ".eyrie-";
/// Prefix of temporary files. Objects in folders can't have such names.
pub(crate) const TEMPORARY_PREFIX: &str = ".eyrie-tmp-";
/// Internal objects and folders in a bucket. Listings omit them.
const OWN_PARTS: [&str; 3] = [".eyrie-conditional-writes", ".eyrie-claims", LOCK_PROBE];
/// The object for testing Object Lock.
pub(crate) const LOCK_PROBE: &str = ".eyrie-object-lock";

/// An object name as the store has it: 1 to 1024 bytes of UTF-8, not normalized.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Key(String);

impl Key {
    /// Accepts any name that an object store supports.
    ///
    /// # Errors
    /// The reason why no store supports the name.
    pub(crate) fn raw(name: impl Into<String>) -> Result<Self, StoreError> {
        let name = name.into();
        match wrong_length(&name) {
            Some(why) => Err(StoreError::config(why)),
            None => Ok(Self(name)),
        }
    }

    /// Creates a key for an internal object, whose name callers can't use.
    pub(crate) fn own(prefix: &str, name: &str) -> Self {
        debug_assert!(name.starts_with(OWN_PREFIX));
        Self(format!("{prefix}{name}"))
    }

    /// The name, byte for byte.
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Returns why no store supports a name, if so.
pub(crate) fn wrong_length(name: &str) -> Option<&'static str> {
    match name.len() {
        0 => Some("the name is empty"),
        1..=KEY_BYTES_MAX => None,
        _ => Some("the name is longer than 1024 bytes"),
    }
}

/// Returns why a name is not portable, if so. Every store, folders included, supports components joined by `/`, none
/// of them empty, `.`, `..` or internal, without control characters and without white space at either end.
pub(crate) fn why_unsupported(name: &str) -> Option<&'static str> {
    if let Some(why) = wrong_length(name) {
        return Some(why);
    }
    if name.chars().any(|c| c.is_control()) {
        return Some("the name contains control characters");
    }
    if name.trim() != name {
        return Some("the name begins or ends with white space");
    }
    if name.split('/').any(|part| part.starts_with(OWN_PREFIX)) {
        return Some("names that begin with `.eyrie-` are reserved for eyrie");
    }
    no_path(name)
}

/// Returns why a name can't be a file path, if so. Folders accept all other names, including some that are not
/// portable.
pub(crate) fn no_path(name: &str) -> Option<&'static str> {
    if name.contains('\0') {
        return Some("the name contains a NUL byte");
    }
    name.split('/').find_map(|part| match part {
        "" => Some("the name has an empty part (a slash at the start or end, or two in a row)"),
        "." | ".." => Some("the name contains `.` or `..` as a part, which could lead out of the folder"),
        _ if part.len() > KEY_COMPONENT_BYTES_MAX => Some("a part of the name is longer than 255 bytes"),
        _ if part.starts_with(TEMPORARY_PREFIX) => Some("names that begin with `.eyrie-tmp-` are reserved for eyrie"),
        _ => None,
    })
}

/// Whether the name belongs to an internal object.
pub(crate) fn is_own(name: &str) -> bool {
    name.split('/').any(|part| OWN_PARTS.contains(&part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_leave_a_folder_or_mean_two_things_are_not_portable() {
        for good in ["a", "a/b.c", "insert_log/1/2/3", "ü/日本", "a..b", "..a/b", "a b", "-x", "~"] {
            assert_eq!(why_unsupported(good), None, "{good:?}");
        }
        let long = "x".repeat(256);
        for odd in
            ["", "/", "/a", "a/", "a//b", "..", "a/../b", "../a", "./a", "a/.", "a\0b", "a\nb", " a", "a ", &long]
        {
            assert!(why_unsupported(odd).is_some(), "{odd:?}");
        }
        assert!(why_unsupported(".eyrie-tmp").is_some());
        assert!(why_unsupported("a/.eyrie-tmp/b").is_some());
        assert!(why_unsupported(&"a/".repeat(600)).is_some());
    }

    #[test]
    fn a_raw_name_is_kept_byte_for_byte() {
        let long = "x".repeat(1024);
        for name in ["/", "/a", "a/", "a//b", "..", "a/../b", "a\0b", "a\nb", " a ", ".eyrie-x", "%2F", "é", &long] {
            assert_eq!(Key::raw(name).unwrap().as_str(), name);
        }
        assert!(Key::raw("").is_err() && Key::raw("x".repeat(1025)).is_err());
    }

    #[test]
    fn a_folder_holds_names_that_are_not_portable() {
        for name in [" a", "a\nb", "a ", ".eyrie-x/y"] {
            assert_eq!((no_path(name), why_unsupported(name).is_some()), (None, true), "{name:?}");
        }
        for name in ["/a", "a/", "a//b", "a/..", "a\0", ".eyrie-tmp-1"] {
            assert!(no_path(name).is_some(), "{name:?}");
        }
    }
}
