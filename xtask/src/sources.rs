//! Finds source files for the checks.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// Folders that tools fill.
const SKIPPED: [&str; 2] = ["target", "node_modules"];

/// The files below `folder` with one of these extensions, sorted.
///
/// # Errors
/// If a folder cannot be read.
pub(crate) fn find(folder: &Path, extensions: &[&str]) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).with_context(|| format!("read {}", folder.display()))? {
        let path = entry?.path();
        if path.is_dir() && !SKIPPED.iter().any(|name| path.ends_with(name)) {
            files.extend(find(&path, extensions)?);
        } else if path.extension().is_some_and(|found| extensions.iter().any(|wanted| found == *wanted)) {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}
