//! Runs all checks that a change must pass, fastest first, without modifying files.

use anyhow::{Result, bail};
use eyrie_test_support::peers;
use eyrie_test_support::tiers::Tier;

use crate::{dependencies, layers, lengths, manual, shell, test_modules};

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
    manual::check()?;
    test_modules::check()?;
    if Tier::current() == Tier::All {
        check_licenses_and_sources(with_advisories)?;
    }
    // `--all-targets` would leave out the programs that `cargo test` does not compile.
    for targets in [&["--all-targets"][..], &["--test", "peers"], &["--profile", "test", "--bin", "xtask"]] {
        let clippy = ["clippy", "--workspace", "--all-features", "--locked"];
        shell::run("cargo", &[&clippy, targets, &["--", "-D", "warnings"]].concat(), &[])?;
    }
    // A release is built with only the features that the program asks for itself.
    shell::run("cargo", &["check", "--locked", "-p", "eyrie"], &[])?;
    shell::run("cargo", &["doc", "--workspace", "--no-deps", "--locked"], &[("RUSTDOCFLAGS", "-D warnings")])?;
    if tests {
        shell::run("cargo", &["test", "--locked"], &[])?;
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
