//! `.ci/run` and `scripts/test` in small folders, with stand-ins for the programs that they call.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::source_dir;
use rustix::process::Signal;

/// A stand-in for checks that get no processor time.
const STARVED: &str = "/bin/sleep 60; exit 9";

#[test]
fn a_run_from_a_hook_leaves_the_callers_repository_alone() -> Result<()> {
    let clone = create_repository()?;
    let cache = tempfile::tempdir()?;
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
    let clone = create_repository()?;
    let cache = tempfile::tempdir()?;
    git(clone.path(), &["config", "status.showUntrackedFiles", "no"])?;
    fs::write(clone.path().join("new.rs"), "")?;

    let output = run(&mut prepare_script(clone.path(), cache.path()))?;
    assert!(output.contains("new.rs"), "{output}");
    Ok(())
}

#[test]
fn each_of_the_three_commands_can_fail_the_run() -> Result<()> {
    let clone = create_repository()?;
    for failing in ["demo", "cargo", "test"] {
        let cache = tempfile::tempdir()?;
        let output = prepare_script(clone.path(), cache.path()).env("FAILING", failing).output()?;
        assert_eq!(output.status.code(), Some(1), "{failing}: {output:?}");
    }
    Ok(())
}

#[test]
fn checks_that_get_no_time_beside_the_tests_run_afterwards() -> Result<()> {
    for code_of_checks in [0, 1] {
        let checks = format!("echo 'a finding'; exit {code_of_checks}");
        let output = run_with_stand_ins("exit 0", STARVED, &checks)?;

        assert_eq!(output.status.code(), Some(code_of_checks), "{output:?}");
        assert_eq!(String::from_utf8(output.stdout)?.contains("a finding"), code_of_checks != 0);
    }
    Ok(())
}

#[test]
fn checks_that_end_before_the_tests_decide_the_result() -> Result<()> {
    let tests = "until [ -s group ] && [ ! -e /proc/$(cat group) ]; do /bin/sleep 0.1; done";
    for code_of_checks in [0, 1] {
        let nice = format!("cut -d ' ' -f 5 /proc/$$/stat >group; echo 'a finding'; exit {code_of_checks}");
        let output = run_with_stand_ins(tests, &nice, "exit 9")?;

        assert_eq!(output.status.code(), Some(code_of_checks), "{output:?}");
        assert_eq!(String::from_utf8(output.stdout)?.contains("a finding"), code_of_checks != 0);
    }
    Ok(())
}

#[test]
fn every_error_of_nextest_fails_and_only_failed_tests_get_advice_on_peers() -> Result<()> {
    // A wrong argument, no matching test, failed tests, a failed build.
    for code in [2, 4, 100, 101] {
        let output = run_with_stand_ins(&format!("exit {code}"), STARVED, "exit 0")?;

        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert_eq!(String::from_utf8(output.stdout)?.contains("rm -r target/peers"), code == 100);
    }
    Ok(())
}

#[test]
fn no_checks_follow_tests_that_were_interrupted() -> Result<()> {
    let tests = "trap 'exit 100' INT; kill -INT 0";
    let output = run_with_stand_ins(tests, STARVED, "echo 'a finding'; exit 1")?;

    assert_eq!(output.status.signal(), Some(Signal::INT.as_raw()), "{output:?}");
    assert!(!String::from_utf8(output.stdout)?.contains("a finding"));
    Ok(())
}

#[test]
fn no_server_outlives_the_tests() -> Result<()> {
    for end in ["exit 0", "exit 100", "trap 'exit 100' INT; kill -INT 0", "kill -TERM 0"] {
        let tests = format!("trap '' INT TERM; (/bin/sleep 60 && echo 'still running') & {end}");
        let output = run_with_stand_ins(&tests, STARVED, "exit 0")?;

        assert!(!String::from_utf8(output.stdout)?.contains("still running"), "{end}");
    }
    Ok(())
}

/// Runs `scripts/test` in a process group of its own. The arguments are shell commands that stand in for the run of the
/// tests, for the checks beside them, and for the checks after them.
fn run_with_stand_ins(tests: &str, checks_beside: &str, checks_after: &str) -> Result<Output> {
    let dir = tempfile::tempdir()?;
    let root = dir.path();
    write_script(&root.join("scripts/test"), &fs::read_to_string(source_dir().join("../scripts/test"))?)?;
    let stand_ins = [
        ("bin/cargo", format!("case \"$*\" in 'nextest run'*--profile*) {tests} ;; esac")),
        ("bin/sleep", String::new()),
        ("bin/nice", checks_beside.to_owned()),
        ("target/debug/xtask", format!("[ $1 = verify ] || exit 0; {checks_after}")),
    ];
    for (path, commands) in stand_ins {
        write_script(&root.join(path), &format!("#!/bin/sh\n{commands}\n"))?;
    }

    // A run in the background inherits that SIGINT is ignored, and a shell cannot change that.
    let mut script = isolate("env", root);
    script.args(["--default-signal=INT", "bash", "scripts/test"]).process_group(0);
    let path = format!("{}:{}", root.join("bin").display(), std::env::var("PATH")?);
    Ok(script.env("PATH", path).env("TMPDIR", root).output()?)
}

/// A repository whose `scripts/test` only shows which files it is given. `FAILING` names a command that fails.
fn create_repository() -> Result<tempfile::TempDir> {
    let clone = tempfile::tempdir()?;
    let root = clone.path();
    fs::create_dir(root.join(".ci"))?;
    fs::copy(source_dir().join("../.ci/run"), root.join(".ci/run"))?;
    write_script(&root.join("scripts/test"), "#!/bin/sh\nls\n[ \"$FAILING\" != test ]\n")?;
    write_script(&root.join("scripts/demo"), "#!/bin/sh\n[ \"$FAILING\" != demo ]\n")?;
    write_script(&root.join("bin/cargo"), "#!/bin/sh\n[ \"$FAILING\" != cargo ]\n")?;
    fs::write(root.join(".gitignore"), "/data\n")?;

    git(root, &["init", "--initial-branch=main"])?;
    git(root, &["add", "."])?;
    git(root, &["-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "--message=Begin"])?;
    Ok(clone)
}

fn write_script(path: &Path, text: &str) -> Result<()> {
    fs::create_dir_all(path.parent().context("no folder")?)?;
    fs::write(path, text)?;
    Ok(fs::set_permissions(path, fs::Permissions::from_mode(0o755))?)
}

fn prepare_script(clone: &Path, cache: &Path) -> Command {
    let mut script = isolate("bash", clone);
    let path = format!("{}:{}", clone.join("bin").display(), std::env::var("PATH").unwrap_or_default());
    script.arg(".ci/run").env("XDG_CACHE_HOME", cache).env("PATH", path);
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
