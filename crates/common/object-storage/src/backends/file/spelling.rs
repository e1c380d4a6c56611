//! Support for case-insensitive file systems, where `c` and `C` are one file but two objects.
//!
//! Examples are FAT, exFAT, NTFS, network shares and folders with `casefold`. Writing or deleting one name must not
//! affect the object with the other.

use std::os::fd::AsFd;

use rustix::fs::{self, AtFlags};

use super::walk::names;
use crate::store_error::StoreError;

/// Fails if the folder contains `name` in another spelling.
pub(super) fn must_be_exact(folder: &impl AsFd, name: &str) -> Result<(), StoreError> {
    match other(folder, name)? {
        None => Ok(()),
        Some(other) => {
            let cause = format!("`{other}` exists, and this file system treats `{name}` as the same name");
            Err(StoreError::config(cause))
        }
    }
}

/// The actual file name that the folder finds as `name`, if it differs.
pub(super) fn other(folder: &impl AsFd, name: &str) -> Result<Option<String>, StoreError> {
    let Some(respelled) = respelled(name) else { return Ok(None) };
    let found =
        |name: &str| fs::statat(folder, name, AtFlags::SYMLINK_NOFOLLOW).ok().map(|stat| (stat.st_dev, stat.st_ino));
    match found(name) {
        Some(file) if found(&respelled) == Some(file) => {}
        _ => return Ok(None),
    }
    // Both spellings find one file: either by hard links or because case is ignored. The folder's entries tell which.
    Ok(unlisted(&names(folder)?, name))
}

/// The listed name that matches `name` when case is ignored, if `name` itself is not listed.
fn unlisted(listed: &[Vec<u8>], name: &str) -> Option<String> {
    if listed.iter().any(|listed| listed == name.as_bytes()) {
        return None;
    }
    let folded = name.to_lowercase();
    let names = listed.iter().filter_map(|name| std::str::from_utf8(name).ok());
    names.into_iter().find(|listed| listed.to_lowercase() == folded).map(str::to_owned)
}

/// Changes the case of one letter, preferably an ASCII one, as some file systems fold only those.
fn respelled(name: &str) -> Option<String> {
    let ascii = name.char_indices().find(|(_, letter)| letter.is_ascii_alphabetic());
    let (at, letter) = ascii.or_else(|| name.char_indices().find(|(_, letter)| changed(*letter).is_some()))?;
    let changed = changed(letter)?;
    Some(format!("{}{changed}{}", &name[..at], &name[at + letter.len_utf8()..]))
}

/// The letter in the opposite case, if that is a single letter.
fn changed(letter: char) -> Option<char> {
    let single = |text: String| {
        let mut letters = text.chars();
        letters.next().filter(|_| letters.next().is_none())
    };
    let cases = [single(letter.to_uppercase().to_string()), single(letter.to_lowercase().to_string())];
    cases.into_iter().flatten().find(|other| *other != letter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_letter_changes_its_case() {
        for (name, other) in [("notes", "Notes"), ("ÜBER", "ÜbER"), ("é1", "É1"), ("7b", "7B")] {
            assert_eq!(respelled(name).as_deref(), Some(other));
        }
        assert_eq!((respelled("12-3.4"), respelled("日本"), respelled("ß")), (None, None, None));
    }

    #[test]
    fn the_list_of_the_folder_tells_whose_name_it_is() {
        let listed = [b"Alpha".to_vec(), b"beta".to_vec(), vec![0xff]];
        assert_eq!(unlisted(&listed, "alpha").as_deref(), Some("Alpha"));
        assert_eq!((unlisted(&listed, "Alpha"), unlisted(&listed, "beta")), (None, None));
    }

    #[test]
    fn two_links_to_one_file_are_two_names() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a"), "x").unwrap();
        std::fs::hard_link(dir.path().join("a"), dir.path().join("A")).unwrap();
        let folder = std::fs::File::open(dir.path()).unwrap();
        assert!(must_be_exact(&folder, "a").is_ok() && must_be_exact(&folder, "A").is_ok());
        assert!(must_be_exact(&folder, "b").is_ok());
    }
}
