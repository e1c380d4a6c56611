//! Keeps the manual short enough to be read in an evening.

use std::path::Path;

use anyhow::{Result, ensure};

use super::links::{list_files, read};
use crate::shell;

/// The limit for users' pages, and separately for developers' pages.
const WORDS_MAX: usize = 35_000;

/// The hand-written words of the manual, by their readers.
#[derive(Debug, Default, PartialEq, Eq)]
struct Words {
    users: usize,
    developers: usize,
}

/// # Errors
/// If the pages for users, or those for developers, are too long.
pub(super) fn check() -> Result<()> {
    let Words { users, developers } = count(shell::root())?;
    let summary = format!("{users} words for users, and {developers} for developers");
    ensure!(
        users.max(developers) <= WORDS_MAX,
        "the manual has {summary}; the limit is {WORDS_MAX} each. CONTRIBUTING.md says where else a paragraph can live"
    );
    println!("manual: {summary}");
    Ok(())
}

fn count(root: &Path) -> Result<Words> {
    let mut words = Words::default();
    for page in list_files(root, "", &["md"])? {
        let is_in = |places: &[&str]| places.iter().any(|place| page.starts_with(place));
        let length = read(root, &page)?.split_whitespace().count();
        if is_in(&["ARCHITECTURE.md", "CONTRIBUTING.md", "docs/dev"]) {
            words.developers += length;
        } else if (is_in(&["docs", "deploy"]) && !is_in(&["docs/reference"])) || page.components().count() == 1 {
            words.users += length;
        }
    }
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::{Words, count};
    use crate::manual::links::tests::create_repository;

    #[test]
    fn the_reference_and_the_notes_beside_tests_do_not_count() {
        let root = create_repository(&[
            ("README.md", "one two"),
            ("docs/runbooks/a.md", "three"),
            ("deploy/README.md", "four"),
            ("CONTRIBUTING.md", "one"),
            ("docs/dev/format/a.md", "two\nthree"),
            ("docs/reference/a.md", "generated"),
            ("tests/README.md", "notes"),
        ]);
        assert_eq!(count(root.path()).unwrap(), Words { users: 4, developers: 3 });
    }
}
