//! Finds files of tests that no parent module names. They would never run.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};

use crate::shell;

/// A folder of this name has helpers, which tests may also include by their paths.
const HELPERS: &str = "common";

/// Checks the folder `tests` of each package.
pub(crate) fn check() -> Result<()> {
    for group in ["", "crates", "crates/store", "crates/backup", "crates/milvus", "crates/common"] {
        for package in fs::read_dir(shell::root().join(group))? {
            check_package(&package?.path())?;
        }
    }
    for group in ["quick", "store", "backup", "milvus", "deployment", "released", "cli"] {
        check_folder(&shell::root().join("tests").join(group), false)?;
    }
    Ok(())
}

fn check_package(package: &Path) -> Result<()> {
    let dir = package.join("tests");
    if !dir.is_dir() {
        return Ok(());
    }
    let manifest = fs::read_to_string(package.join("Cargo.toml")).unwrap_or_default();
    check_folder(&dir, !manifest.contains("autotests = false"))
}

/// In a folder that Cargo searches and that has no `main.rs`, each file is a program of its own.
fn check_folder(dir: &Path, is_searched: bool) -> Result<()> {
    let parents = [dir.join("main.rs"), dir.join("mod.rs"), dir.with_extension("rs")];
    let text = parents.iter().find_map(|parent| fs::read_to_string(parent).ok());
    let has_programs = is_searched && text.is_none();
    let text = text.unwrap_or_default();

    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let is_module = path.extension().is_some_and(|extension| extension == "rs") || path.join("mod.rs").exists();
        let line = format!("mod {};", path.file_stem().unwrap_or_default().display());
        let is_named =
            parents.contains(&path) || text.lines().any(|other| other.trim_start_matches("pub(crate) ") == line);
        ensure!(
            has_programs || !is_module || is_named,
            "{} is not compiled: add `{line}` to its parent module",
            path.display()
        );

        if path.is_dir() && !path.ends_with(HELPERS) {
            check_folder(&path, false)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_a_program_only_if_cargo_searches_for_tests() -> Result<()> {
        let package = tempfile::tempdir()?;
        fs::create_dir(package.path().join("tests"))?;
        fs::write(package.path().join("tests/undo.rs"), "")?;
        check_package(package.path())?;

        fs::write(package.path().join("Cargo.toml"), "[package]\nautotests = false\n")?;
        assert!(check_package(package.path()).is_err_and(|error| error.to_string().contains("undo.rs")));
        Ok(())
    }

    #[test]
    fn an_unnamed_file_is_found_in_a_subfolder() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let asks_for = |line: &str| check_folder(dir.path(), true).is_err_and(|error| error.to_string().contains(line));
        fs::create_dir(dir.path().join("rows"))?;
        fs::write(dir.path().join("main.rs"), "")?;
        fs::write(dir.path().join("rows/undo.rs"), "#[tokio::test(start_paused = true)]\nasync fn undoes() {}\n")?;
        assert!(asks_for("`mod undo;`"));

        fs::write(dir.path().join("rows.rs"), "mod undo;\n")?;
        assert!(asks_for("`mod rows;`"));

        fs::write(dir.path().join("main.rs"), "mod rows;\n")?;
        check_folder(dir.path(), true)
    }
}
