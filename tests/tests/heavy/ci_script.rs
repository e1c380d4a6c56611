//! `.ci/run` in a small repository, whose `scripts/test` only shows which files it is given.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use eyrie_tests::binaries::source_dir;

#[test]
fn a_run_from_a_hook_leaves_the_callers_repository_alone() -> Result<()> {
    let (clone, cache) = (create_repository()?, tempfile::tempdir()?);
    fs::write(clone.path().join("data"), "the only copy")?;

    let mut script = prepare_script(clone.path(), cache.path());
    let output = run(script.env("GIT_DIR", clone.path().join(".git")).env("GIT_WORK_TREE", clone.path()))?;

    assert!(clone.path().join("data").exists(), "an ignored file was deleted");
    assert_eq!(git(clone.path(), &["branch", "--show-current"])?, "main\n");
    assert!(output.contains("scripts") && !output.lines().any(|line| line == "data"), "{output}");
    Ok(())
}

#[test]
fn a_new_file_is_tested_although_git_hides_it() -> Result<()> {
    let (clone, cache) = (create_repository()?, tempfile::tempdir()?);
    git(clone.path(), &["config", "status.showUntrackedFiles", "no"])?;
    fs::write(clone.path().join("new.rs"), "")?;

    let output = run(&mut prepare_script(clone.path(), cache.path()))?;
    assert!(output.contains("new.rs"), "{output}");
    Ok(())
}

fn create_repository() -> Result<tempfile::TempDir> {
    let clone = tempfile::tempdir()?;
    let root = clone.path();
    fs::create_dir(root.join(".ci"))?;
    fs::create_dir(root.join("scripts"))?;
    fs::copy(source_dir().join("../.ci/run"), root.join(".ci/run"))?;
    fs::write(root.join("scripts/test"), "#!/bin/sh\nls\n")?;
    fs::set_permissions(root.join("scripts/test"), fs::Permissions::from_mode(0o755))?;
    fs::write(root.join(".gitignore"), "/data\n")?;

    git(root, &["init", "--initial-branch=main"])?;
    git(root, &["add", "."])?;
    git(root, &["-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "--message=Begin"])?;
    Ok(clone)
}

fn prepare_script(clone: &Path, cache: &Path) -> Command {
    let mut script = isolate("bash", clone);
    script.arg(".ci/run").env("XDG_CACHE_HOME", cache);
    script
}

fn git(clone: &Path, arguments: &[&str]) -> Result<String> {
    run(isolate("git", clone).args(arguments))
}

/// A command without the user's settings and variables of Git.
fn isolate(program: &str, dir: &Path) -> Command {
    let mut command = Command::new(program);
    command.current_dir(dir).env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command
}

fn run(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
