//! Runs all checks that a change must pass, fastest first, without modifying files.

use std::fs;
use std::path::Path;

use anyhow::{Result, bail, ensure};
use eyrie_test_support::peers;
use eyrie_test_support::tiers::Tier;

use crate::{dependencies, layers, lengths, manual, shell};

/// `cargo xtask verify [--no-tests] [--advisories]`.
///
/// # Errors
/// If a check fails. The remaining ones are not run.
pub(crate) fn main(args: &[String]) -> Result<()> {
    let mut tests = true;
    let mut with_advisories = false;
    for arg in args {
        match arg.as_str() {
            "--no-tests" => tests = false,
            "--advisories" => with_advisories = true,
            other => bail!("verify: unknown argument {other}; it knows only --no-tests and --advisories"),
        }
    }
    shell::run("cargo", &["fmt", "--all", "--check"], &[])?;
    dependencies::check()?;
    layers::check()?;
    lengths::check()?;
    manual::links::check()?;
    check_test_modules()?;
    if Tier::current() == Tier::All {
        check_licenses_and_sources(with_advisories)?;
        // nextest does not run the examples that must not compile
        shell::run("cargo", &["test", "--doc", "--workspace", "--locked", "--quiet"], &[])?;
    }
    shell::run(
        "cargo",
        &["clippy", "--workspace", "--all-targets", "--all-features", "--locked", "--", "-D", "warnings"],
        &[],
    )?;
    // The README's first command builds only with the features that the program asks for itself.
    shell::run("cargo", &["check", "--locked", "-p", "eyrie"], &[])?;
    shell::run("cargo", &["doc", "--workspace", "--no-deps", "--locked"], &[("RUSTDOCFLAGS", "-D warnings")])?;
    if tests {
        shell::run("cargo", &["nextest", "run", "--workspace", "--locked"], &[])?;
    }
    println!("verify: all checks passed{}", if tests { "" } else { " (tests not run)" });
    Ok(())
}

/// Runs `cargo deny` with `deny.toml`. The database of advisories is downloaded each time, so it is optional.
fn check_licenses_and_sources(with_advisories: bool) -> Result<()> {
    let program = peers::cargo_deny()?.display().to_string();
    let mut args = vec!["--locked", "check", "licenses", "bans", "sources"];
    args.extend(with_advisories.then_some("advisories"));
    shell::run(&program, &args, &[])
}

/// A file of tests that its parent module does not name would never run.
fn check_test_modules() -> Result<()> {
    for package in fs::read_dir(shell::root())?.chain(fs::read_dir(shell::root().join("crates"))?) {
        let dir = package?.path().join("tests");
        check_modules_in(&dir, &dir.join("main.rs"))?;
    }
    Ok(())
}

/// Checks that the file `parent`, if it exists, names each module in `dir`, and that each of them names its own.
fn check_modules_in(dir: &Path, parent: &Path) -> Result<()> {
    let Ok(text) = fs::read_to_string(parent) else { return Ok(()) };
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let is_module = path.extension().is_some_and(|extension| extension == "rs") || path.join("mod.rs").exists();
        let name = path.file_stem().unwrap_or_default().display();
        let line = format!("mod {name};");
        let is_named = path == parent || text.lines().any(|other| other.trim_start_matches("pub(crate) ") == line);
        let holds_tests = path.is_dir() || fs::read_to_string(&path).is_ok_and(|text| text.contains("test]"));
        let advice = format!("add `{line}` to {}", parent.display());
        ensure!(!is_module || !holds_tests || is_named, "{} is not compiled: {advice}", path.display());

        if path.is_dir() {
            check_modules_in(&path, &path.join("mod.rs"))?;
            check_modules_in(&path, &path.with_extension("rs"))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unnamed_file_of_tests_is_found_in_a_subfolder() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let check = || check_modules_in(dir.path(), &dir.path().join("main.rs"));
        fs::create_dir(dir.path().join("rows"))?;
        fs::write(dir.path().join("main.rs"), "mod rows;\n")?;
        fs::write(dir.path().join("rows.rs"), "")?;
        fs::write(dir.path().join("rows/undo.rs"), "#[test]\nfn undoes() {}\n")?;
        assert!(check().is_err_and(|error| error.to_string().contains("add `mod undo;`")));

        fs::write(dir.path().join("rows.rs"), "mod undo;\n")?;
        check()
    }
}
