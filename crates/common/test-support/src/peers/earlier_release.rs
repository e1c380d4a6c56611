//! Builds the newest release of Eyrie from the history of this repository.
//!
//! The build has a target folder of its own, so it cannot change the present build. That folder begins as a copy of the
//! compiled foreign crates, and Eyrie's own crates are not optimized: only those are compiled.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::install::run;
use crate::folders::{profile_dir, tests_dir};

/// The newest release. Its members must work in one cluster with the present ones.
pub(super) const NEWEST: &str = "403d3621945fd4244b2c93b1be7f96170398ffac";
/// The last release of version 0.1.0. Installations of its Helm chart have values that later charts must accept.
const VERSION_0_1: &str = "cab8cf4baee64a97f13bff39b39e0c0ce2b8d828";

/// Creates the folder `source` with the files of version 0.1.0.
pub fn unpack_source_of_0_1(source: &Path) -> Result<()> {
    unpack_source(VERSION_0_1, source)
}

/// Leaves the program `eyrie` in `dir`, and nothing else.
pub(super) fn build(dir: &Path) -> Result<()> {
    let source = dir.join("source");
    let target = source.join("target");
    unpack_source(NEWEST, &source)?;
    copy_foreign_crates(&profile_dir()?, &target.join("debug"))?;
    adopt_present_profiles(&source.join("Cargo.toml"))?;

    // With an example among the targets, foreign crates get the same features as in a build of the tests.
    let examples = source.join("crates/common/text/examples");
    fs::create_dir_all(&examples)?;
    fs::write(examples.join("empty.rs"), "//! Empty.\nfn main() {}\n")?;

    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(&source).args(["build", "--locked", "--workspace", "--bin", "eyrie", "--example", "empty"]);
    // A test inherits its package's variables, and some build scripts run again when they see them.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            cargo.env_remove(name);
        }
    }
    cargo.env("CARGO_TARGET_DIR", &target).env("CARGO_BUILD_BUILD_DIR", &target).env("CARGO_INCREMENTAL", "0");
    run(&mut cargo)?;

    fs::rename(target.join("debug/eyrie"), dir.join("eyrie"))?;
    Ok(fs::remove_dir_all(source)?)
}

fn unpack_source(commit: &str, source: &Path) -> Result<()> {
    fs::create_dir(source)?;
    let archive = source.join("source.tar");
    let mut git = Command::new("git");
    git.arg("-C").arg(tests_dir().join("..")).args(["archive", "--output"]).arg(&archive).arg(commit);
    run(&mut git).context(
        "earlier releases come from this repository's history: run `git fetch --unshallow`, or name the program of \
         the newest one in EYRIE_EARLIER",
    )?;
    run(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(source))
}

/// Cargo reuses a compiled crate only with the same settings. The profiles are at the end of each manifest.
fn adopt_present_profiles(manifest: &Path) -> Result<()> {
    let earlier = fs::read_to_string(manifest)?;
    let present = fs::read_to_string(tests_dir().join("../Cargo.toml"))?;
    let find_profiles = |text: &str| text.find("\n[profile.").context("a manifest without profiles");
    let profiles = present[find_profiles(&present)?..].split_inclusive('\n').filter(|line| !line.starts_with("eyrie-"));
    Ok(fs::write(manifest, earlier[..find_profiles(&earlier)?].to_owned() + &profiles.collect::<String>())?)
}

/// Copies with the times of the files, by which Cargo tells that they are up to date.
fn copy_foreign_crates(from: &Path, to: &Path) -> Result<()> {
    for folder in [".fingerprint", "build", "deps"] {
        let mut names = Vec::new();
        for entry in fs::read_dir(from.join(folder))? {
            let entry = entry?;
            let name = entry.file_name();
            // Cargo would take the present crates of Eyrie for the earlier ones, whose sources look older.
            let is_own = name.to_string_lossy().contains("eyrie");
            let extension = Path::new(&name).extension().and_then(OsStr::to_str);
            let is_needed = matches!(extension, Some("rlib" | "rmeta" | "so" | "d")) || folder != "deps";
            if is_needed && !is_own {
                names.push(name);
            }
        }

        fs::create_dir_all(to.join(folder))?;
        let mut copy = Command::new("cp");
        copy.current_dir(from.join(folder)).args(["-a", "--reflink=auto", "-t"]).arg(to.join(folder)).args(names);
        run(&mut copy)?;
    }
    Ok(())
}
