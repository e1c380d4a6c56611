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

/// A file of tests that `tests/main.rs` does not name would never run.
fn check_test_modules() -> Result<()> {
    for package in fs::read_dir(shell::root())?.chain(fs::read_dir(shell::root().join("crates"))?) {
        let dir = package?.path().join("tests");
        check_modules_beside(&dir, "main.rs")?;
        check_modules_beside(&dir.join("heavy"), "mod.rs")?;
    }
    Ok(())
}

fn check_modules_beside(dir: &Path, parent: &str) -> Result<()> {
    let Ok(text) = fs::read_to_string(dir.join(parent)) else { return Ok(()) };
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let is_module = path.extension().is_some_and(|extension| extension == "rs") || path.join("mod.rs").exists();
        let line = format!("mod {};", path.file_stem().unwrap_or_default().display());
        let is_named =
            path.ends_with(parent) || text.lines().any(|other| other.trim_start_matches("pub(crate) ") == line);
        ensure!(!is_module || is_named, "{} is not compiled: add `{line}` to {parent} beside it", path.display());
    }
    Ok(())
}
