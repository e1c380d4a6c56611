//! Builds the manual as a site, with mdBook.
//!
//! The site has the layout of the repository: the pages are below `docs/`, and each other file that they link to is at its
//! own path. So a relative link works in both places.

mod links;
mod markdown;
mod words;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use eyrie_test_support::folders::peers_dir;

use self::links::{Link, SUMMARY, is_page, read, read_links};
use crate::shell;

const MDBOOK_VERSION: &str = "0.5.2";
/// Leads the browser to the first page.
const INDEX_PAGE: &str = "<!DOCTYPE html>\n<meta charset=\"utf-8\">\n\
    <meta http-equiv=\"refresh\" content=\"0; url=docs/README.html\">\n\
    <title>Eyrie</title>\n<a href=\"docs/README.html\">Continue to the manual</a>\n";

/// `cargo xtask manual [--check]`.
///
/// # Errors
/// If a check fails, or mdBook is missing or fails.
pub(crate) fn main(args: &[String]) -> Result<()> {
    match args {
        [] => check().and_then(|()| build()),
        [flag] if flag == "--check" => check(),
        _ => bail!("manual: unknown arguments {}; it knows only --check", args.join(" ")),
    }
}

/// # Errors
/// If a link is broken, or the manual is too long.
pub(crate) fn check() -> Result<()> {
    links::check()?;
    words::check()
}

fn build() -> Result<()> {
    let mdbook = find_mdbook()?;
    let sources = tempfile::tempdir()?;
    copy_sources(shell::root(), sources.path())?;

    let site = shell::target_dir().join("manual");
    let sources_text = sources.path().display().to_string();
    let site_text = site.display().to_string();
    shell::run(&mdbook, &["build", "--dest-dir", &site_text], &[("MDBOOK_BOOK__SRC", sources_text.as_str())])?;

    // Replaces mdBook's copy of the first page, whose relative links would start in the wrong folder.
    let index = site.join("index.html");
    fs::write(&index, INDEX_PAGE).with_context(|| format!("write {}", index.display()))?;
    println!("manual: {}", index.display());
    Ok(())
}

/// The mdBook on the `PATH` if it has the right version, or else conda-forge's among the peers.
fn find_mdbook() -> Result<String> {
    let is_usable = |program: &str| {
        shell::output(program, &["--version"]).is_ok_and(|text| text.trim() == format!("mdbook v{MDBOOK_VERSION}"))
    };
    if is_usable("mdbook") {
        return Ok("mdbook".to_owned());
    }

    let home = peers_dir()?.join(format!("mdbook-{MDBOOK_VERSION}")).display().to_string();
    let program = format!("{home}/bin/mdbook");
    if !is_usable(&program) {
        // An interrupted installation may have left the folder.
        let _ = fs::remove_dir_all(&home);
        let package = format!("mdbook={MDBOOK_VERSION}");
        let script = shell::root().join("scripts/conda-install").display().to_string();
        shell::run(&script, &[&home, &package], &[])
            .with_context(|| format!("put mdBook {MDBOOK_VERSION} on the PATH, or `micromamba` to fetch it"))?;
    }
    Ok(program)
}

/// Copies each file that links lead to from the table of contents, and writes a table of contents for the copies.
fn copy_sources(root: &Path, sources: &Path) -> Result<()> {
    let files = find_linked_files(root)?;
    for file in &files {
        let copy = sources.join(file);
        fs::create_dir_all(copy.parent().context("the folder of a file")?)?;
        fs::copy(root.join(file), &copy).with_context(|| format!("copy {}", file.display()))?;
    }

    let chapters = read_links(root, Path::new(SUMMARY))?;
    let mut summary = String::new();
    for line in read(root, Path::new(SUMMARY))?.lines() {
        let as_written = |link: &Link| format!("]({})", link.text);
        summary += &match chapters.iter().find(|link| line.contains(&as_written(link))) {
            Some(link) => line.replace(&as_written(link), &format!("]({})", link.path.display())),
            None => line.to_owned(),
        };
        summary.push('\n');
    }

    // mdBook renders only the pages that are listed.
    summary += "\n---\n\n";
    for page in files.iter().filter(|file| is_page(file) && chapters.iter().all(|link| link.path != **file)) {
        summary += &format!("[{0}]({0})\n", page.display());
    }
    Ok(fs::write(sources.join("SUMMARY.md"), summary)?)
}

/// Follows all links from the table of contents. Warns of links to folders, for which a site has no page.
fn find_linked_files(root: &Path) -> Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    let mut unread_pages = vec![PathBuf::from(SUMMARY)];
    while let Some(page) = unread_pages.pop() {
        for link in read_links(root, &page)? {
            if root.join(&link.path).is_dir() {
                eprintln!(
                    "warning: {}: the link to the folder {} does not work in the site",
                    page.display(),
                    link.text
                );
            } else if files.insert(link.path.clone()) && is_page(&link.path) {
                unread_pages.push(link.path);
            }
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::copy_sources;
    use super::links::tests::create_repository;

    #[test]
    fn linked_files_outside_of_docs_become_part_of_the_site() {
        let root = create_repository(&[
            ("docs/SUMMARY.md", "# Guides\n\n- [Start](README.md)\n"),
            ("docs/README.md", "[changes](../CHANGELOG.md) [folder](../deploy/)"),
            ("CHANGELOG.md", "[rules](deploy/alerts.yaml) [back](docs/README.md)"),
            ("deploy/alerts.yaml", ""),
            ("deploy/other.yaml", ""),
        ]);
        let sources = tempfile::tempdir().unwrap();
        copy_sources(root.path(), sources.path()).unwrap();

        let summary = fs::read_to_string(sources.path().join("SUMMARY.md")).unwrap();
        assert_eq!(summary, "# Guides\n\n- [Start](docs/README.md)\n\n---\n\n[CHANGELOG.md](CHANGELOG.md)\n");
        assert!(sources.path().join("deploy/alerts.yaml").is_file());
        assert!(!sources.path().join("deploy/other.yaml").exists());
    }
}
