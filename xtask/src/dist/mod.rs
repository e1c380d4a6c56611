//! `cargo xtask dist`: a tar archive, a Debian package and the root file system of a container.
//!
//! The same commit, toolchain and distribution give the same bytes: paths of the build are left out of the program, and
//! all files get the commit's time, fixed owners and a fixed order.

mod contents;
mod manual;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use crate::shell;

const USAGE: &str = "\
cargo xtask dist [--out DIR]   write the packages and SHA256SUMS to DIR (<target>/dist)
It needs GNU tar and dpkg-deb. EYRIE_BIN names a binary to pack instead of a new release build.
SOURCE_DATE_EPOCH replaces the time of the last commit.";

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The size that each package must stay below.
const PACKAGE_LEN_MAX: u64 = 60_000_000;

/// `cargo xtask dist`.
///
/// # Errors
/// If a tool is missing or fails, or a package is too large.
pub(crate) fn main(args: &[String]) -> Result<()> {
    let out = match &args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => shell::target_dir().join("dist"),
        ["--out", dir] => std::path::absolute(dir)?,
        ["--help" | "-h"] => {
            println!("{USAGE}");
            return Ok(());
        }
        _ => bail!("dist: unknown arguments\n\n{USAGE}"),
    };
    let architecture = shell::output("dpkg", &["--print-architecture"]).context(USAGE)?.trim().to_owned();
    let time = std::env::var("SOURCE_DATE_EPOCH").or_else(|_| shell::output("git", &["log", "-1", "--format=%ct"]));
    let time = time.context(USAGE)?.trim().to_owned();
    let binary = std::env::var_os("EYRIE_BIN").map_or_else(build, |path| Ok(std::path::absolute(path)?))?;
    let (name, staged) = (format!("eyrie-{VERSION}-linux-{architecture}"), out.join(".eyrie-staged"));
    let _ = fs::remove_dir_all(&staged);
    contents::installation(&binary, &staged.join(&name))?;
    contents::debian(&staged.join(&name), &staged.join("deb"), &architecture)?;
    contents::container(&binary, &staged.join("rootfs"))?;
    shell::output("chmod", &["-R", "u=rwX,go=rX,a-s", text(&staged)?])?;
    shell::output("chmod", &["1777", text(&staged.join("rootfs/tmp"))?])?;
    shell::output("chmod", &["700", text(&staged.join("rootfs/etcd-data"))?])?;
    let date = format!("--date=@{time}");
    shell::output("find", &[text(&staged)?, "-exec", "touch", "--no-dereference", &date, "{}", "+"])?;

    let names =
        [format!("{name}.tar.gz"), format!("{name}-rootfs.tar.gz"), format!("eyrie_{VERSION}_{architecture}.deb")];
    let [archive, rootfs, deb] = names.each_ref().map(|name| out.join(name));
    tar(&archive, &staged, &name)?;
    tar(&rootfs, &staged.join("rootfs"), ".")?;
    let tree = staged.join("deb");
    shell::run(
        "dpkg-deb",
        &["--root-owner-group", "-Zgzip", "-z6", "--build", text(&tree)?, text(&deb)?],
        &[("SOURCE_DATE_EPOCH", &time)],
    )?;
    fs::remove_dir_all(staged)?;
    let mut sums = String::new();
    for name in names {
        let file = out.join(&name);
        let len = file.metadata()?.len();
        ensure!(len < PACKAGE_LEN_MAX, "{name} has {len} bytes, more than {PACKAGE_LEN_MAX}");
        println!("{:5.1} MB  {}", len as f64 / 1e6, file.display());
        sums += &format!("{:.64}  {name}\n", shell::output("sha256sum", &[text(&file)?])?);
    }
    Ok(fs::write(out.join("SHA256SUMS"), sums)?)
}

/// A release build in a folder of its own, because its flags differ.
fn build() -> Result<PathBuf> {
    let target = shell::target_dir().join("dist-build");
    let home =
        std::env::var_os("CARGO_HOME").map(PathBuf::from).or(std::env::home_dir().map(|home| home.join(".cargo")));
    let home = home.context("neither CARGO_HOME nor HOME is set")?;
    let maps = [(shell::root(), "/eyrie"), (&home, "/cargo"), (&target, "/target")]
        .map(|(from, to)| format!("{}={to}", from.display()));
    let rust = maps.each_ref().map(|map| format!("--remap-path-prefix={map}")).join("\x1f");
    let c = maps.map(|map| format!("'-ffile-prefix-map={map}'")).join(" ");
    // the allocator's C code has the date of its build
    let variables = [
        ("CARGO_ENCODED_RUSTFLAGS", &*rust),
        ("CFLAGS", &c),
        ("CC_SHELL_ESCAPED_FLAGS", "1"),
        ("SOURCE_DATE_EPOCH", "0"),
    ];
    shell::run(
        "cargo",
        &["build", "--profile", "shipped", "--locked", "-p", "eyrie", "--target-dir", text(&target)?],
        &variables,
    )?;
    Ok(target.join("shipped/eyrie"))
}

fn tar(archive: &Path, folder: &Path, member: &str) -> Result<()> {
    let fixed = ["--format=gnu", "--sort=name", "--owner=0", "--group=0", "--numeric-owner", "-I", "gzip -n"];
    shell::output("tar", &[&fixed[..], &["-cf", text(archive)?, "-C", text(folder)?, member]].concat()).map(drop)
}

fn text(path: &Path) -> Result<&str> {
    path.to_str().with_context(|| format!("{} is not UTF-8", path.display()))
}
