//! Pages that have moved. Releases name pages in their messages, so a file of one line stays behind, and the site redirects.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::links::{list_files, read};
use super::markdown;

/// How the only line of such a file begins. A link to the new page follows.
const BEGIN: &str = "This page has moved to [";

/// A file that only leads to another page.
pub(super) struct MovedPage {
    /// The file, from the root of the repository.
    pub(super) path: PathBuf,
    /// The target of its link, as it is written.
    target: String,
}

/// All such files below `docs/`.
pub(super) fn list(root: &Path) -> Result<Vec<MovedPage>> {
    let mut pages = Vec::new();
    for path in list_files(root, "docs", &["md"])? {
        let text = read(root, &path)?;
        if text.starts_with(BEGIN)
            && text.lines().count() == 1
            && let [target] = markdown::find_relative_targets(&text)[..]
        {
            pages.push(MovedPage { path, target: target.to_owned() });
        }
    }
    Ok(pages)
}

/// Gives the site a redirect for each page that has moved.
pub(super) fn write_redirects(root: &Path, site: &Path) -> Result<()> {
    for page in list(root)? {
        write_redirect(&site.join(page.path.with_extension("html")), &page.target.replacen(".md", ".html", 1))?;
    }
    Ok(())
}

/// Writes a web page that leads the browser to the relative address `target`.
pub(super) fn write_redirect(file: &Path, target: &str) -> Result<()> {
    let html = format!(
        "<!DOCTYPE html>\n<meta charset=\"utf-8\">\n<meta http-equiv=\"refresh\" content=\"0; url={target}\">\n\
         <title>Eyrie</title>\n<a href=\"{target}\">Continue to the manual</a>\n"
    );
    fs::create_dir_all(file.parent().context("the folder of a redirect")?)?;
    fs::write(file, html).with_context(|| format!("write {}", file.display()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::write_redirects;
    use crate::manual::links::tests::create_repository;

    #[test]
    fn only_a_page_that_has_moved_becomes_a_redirect() {
        let root = create_repository(&[
            ("docs/guides/old.md", "This page has moved to [New](../new.md#steps).\n"),
            ("docs/new.md", "# New\n\nSee [the start](README.md).\n"),
        ]);
        let site = tempfile::tempdir().unwrap();
        write_redirects(root.path(), site.path()).unwrap();

        let redirect = fs::read_to_string(site.path().join("docs/guides/old.html")).unwrap();
        assert!(redirect.contains("url=../new.html#steps\""), "{redirect}");
        assert!(!site.path().join("docs/new.html").exists());
    }
}
