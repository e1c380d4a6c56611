//! Reads folders and pages of the documentation.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Result;

/// The commands in the blocks of a page, each on one line.
pub fn commands(page: &str) -> Vec<String> {
    let blocks = page.split("```").skip(1).step_by(2);
    let text: String = blocks.map(|block| block.replace("\\\n", " ") + "\n").collect();
    text.lines().map(str::trim).filter(|line| line.starts_with("eyrie ")).map(str::to_owned).collect()
}

/// All files below a folder, by their path in it.
pub fn files(folder: &Path) -> Result<BTreeMap<String, Vec<u8>>> {
    let with_content = |path: PathBuf| Ok((path.strip_prefix(folder)?.display().to_string(), std::fs::read(&path)?));
    paths_below(folder)?.into_iter().map(with_content).collect()
}

/// The paths of all files below a folder.
pub fn paths_below(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut all = Vec::new();
    let mut open = vec![folder.to_path_buf()];
    while let Some(dir) = open.pop() {
        for entry in std::fs::read_dir(&dir)? {
            let path = entry?.path();
            if path.is_dir() {
                open.push(path);
            } else {
                all.push(path);
            }
        }
    }
    Ok(all)
}
