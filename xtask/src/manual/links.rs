//! Checks that every link to a page or a heading leads somewhere, and that the site has every page. It needs no mdBook.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::markdown;
use crate::{shell, sources};

/// The table of contents.
pub(super) const SUMMARY: &str = "docs/SUMMARY.md";
/// The folders and the kinds of files whose messages and comments name pages by their path in the repository.
const PRODUCT_FOLDERS: [&str; 2] = ["crates", "deploy"];
const PRODUCT_EXTENSIONS: [&str; 11] = ["rs", "js", "html", "json", "yaml", "tpl", "txt", "md", "sh", "env", "service"];

/// A link to a file of the repository.
pub(super) struct Link {
    /// The target as it is written.
    pub(super) text: String,
    /// The file, from the root of the repository. It begins with `..` if the link leaves the repository.
    pub(super) path: PathBuf,
    anchor: Option<String>,
}

/// Checks the whole repository.
///
/// # Errors
/// Lists each broken link, and each page that the table of contents does not list.
pub(super) fn check() -> Result<()> {
    let faults = find_faults(shell::root())?;
    ensure!(faults.is_empty(), "the manual has broken links:\n  {}", faults.join("\n  "));
    println!("manual: all links lead to a file and a heading, and {SUMMARY} lists all pages");
    Ok(())
}

/// The relative links of a page. All paths are from `root`.
pub(super) fn read_links(root: &Path, page: &Path) -> Result<Vec<Link>> {
    let text = read(root, page)?;
    Ok(markdown::find_relative_targets(&text).into_iter().map(|target| Link::resolve(page, target)).collect())
}

pub(super) fn read(root: &Path, file: &Path) -> Result<String> {
    let bytes = fs::read(root.join(file)).with_context(|| format!("read {}", file.display()))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

pub(super) fn is_page(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "md")
}

fn find_faults(root: &Path) -> Result<Vec<String>> {
    let mut links: Vec<(PathBuf, Link)> = Vec::new();
    for page in list_files(root, "", &["md"])? {
        links.extend(read_links(root, &page)?.into_iter().map(|link| (page.clone(), link)));
    }
    let mut product_files = Vec::new();
    for folder in PRODUCT_FOLDERS {
        product_files.extend(list_files(root, folder, &PRODUCT_EXTENSIONS)?);
    }
    for file in product_files {
        links.extend(find_named_pages(&read(root, &file)?).into_iter().map(|link| (file.clone(), link)));
    }

    let mut faults = Vec::new();
    for (file, link) in &links {
        if let Some(fault) = link.find_fault(root)? {
            faults.push(format!("{}: {}: {fault}", file.display(), link.text));
        }
    }

    let chapters = read_links(root, Path::new(SUMMARY))?;
    for page in list_files(root, "docs", &["md"])? {
        if page.as_path() != Path::new(SUMMARY) && chapters.iter().all(|link| link.path != page) {
            faults.push(format!("{SUMMARY}: {} is not listed", page.display()));
        }
    }
    Ok(faults)
}

pub(super) fn list_files(root: &Path, folder: &str, extensions: &[&str]) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for file in sources::find(&root.join(folder), extensions)? {
        files.push(file.strip_prefix(root)?.to_path_buf());
    }
    Ok(files)
}

/// Each `docs/PAGE.md` and `docs/PAGE.md#anchor` in a text, except in URLs.
fn find_named_pages(text: &str) -> Vec<Link> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"/._#-".contains(letter));
    let paths = words.filter(|word| word.contains(".md") && !word.starts_with("//"));
    let pages = paths.filter_map(|path| path.find("docs/").map(|start| path[start..].trim_end_matches('.')));
    pages.map(|page| Link::resolve(Path::new(""), page)).collect()
}

impl Link {
    /// The link of `page` that has this target.
    fn resolve(page: &Path, target: &str) -> Self {
        let (file, anchor) = match target.split_once('#') {
            Some((file, anchor)) => (file, Some(anchor.to_owned())),
            None => (target, None),
        };

        let mut path = page.to_path_buf();
        if !file.is_empty() {
            path.pop();
        }
        for part in file.split('/').filter(|part| !matches!(*part, "" | ".")) {
            if part == ".." && path.file_name().is_some() {
                path.pop();
            } else {
                path.push(part);
            }
        }
        Self { text: target.to_owned(), path, anchor }
    }

    fn find_fault(&self, root: &Path) -> Result<Option<&'static str>> {
        if self.text.starts_with('/') || self.path.starts_with("..") {
            return Ok(Some("not a relative path within the repository"));
        }
        if !root.join(&self.path).exists() {
            return Ok(Some("no such file"));
        }
        if let Some(anchor) = &self.anchor
            && is_page(&self.path)
            && !markdown::find_anchors(&read(root, &self.path)?).contains(anchor)
        {
            return Ok(Some("no such heading"));
        }
        Ok(None)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::fs;

    use tempfile::TempDir;

    use super::find_faults;

    /// A folder with these files and their texts.
    pub(in crate::manual) fn create_repository(files: &[(&str, &str)]) -> TempDir {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let file = root.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        root
    }

    #[test]
    fn each_kind_of_fault_is_found() {
        let root = create_repository(&[
            ("README.md", "[good](docs/a.md#title) [folder](deploy/) [bad](docs/a.md#gone) [outside](../README.md)"),
            ("docs/SUMMARY.md", "- [A](a.md)"),
            ("docs/a.md", "# Title\n[good](#title) [good](../README.md) [bad](#other) [bad](missing.md)"),
            ("docs/guides/b.md", "[good](../a.md)"),
            ("crates/main.rs", "\"see docs/a.md#title. Or docs/c.md.\" // https://example.com/docs/d.md"),
            ("deploy/alerts.yaml", "description: Replace it (docs/a.md#replace)."),
        ]);
        let expected = [
            "README.md: docs/a.md#gone: no such heading",
            "README.md: ../README.md: not a relative path within the repository",
            "docs/a.md: #other: no such heading",
            "docs/a.md: missing.md: no such file",
            "crates/main.rs: docs/c.md: no such file",
            "deploy/alerts.yaml: docs/a.md#replace: no such heading",
            "docs/SUMMARY.md: docs/guides/b.md is not listed",
        ];
        assert_eq!(find_faults(root.path()).unwrap(), expected);
    }
}
