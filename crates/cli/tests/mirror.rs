//! Tests `eyrie mirror` as a process: exit codes and output on each stream.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use eyrie_test_support::{assert_says, phrase};

use rustix::process::{Pid, Signal, kill_process};

const EYRIE: &str = env!("CARGO_BIN_EXE_eyrie");

/// Runs `eyrie mirror`. Returns its exit code, standard output and standard error.
fn mirror(dir: &Path, args: &[&str]) -> (i32, String, String) {
    let out = Command::new(EYRIE).arg("mirror").args(args).current_dir(dir).output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (out.status.code().unwrap_or(-1), text(out.stdout), text(out.stderr))
}

fn source(dir: &Path) {
    fs::create_dir_all(dir.join("src/sub")).unwrap();
    fs::write(dir.join("src/a"), "alpha").unwrap();
    fs::write(dir.join("src/sub/b"), "beta").unwrap();
}

#[test]
fn a_plan_a_run_and_nothing_left_to_do() {
    let dir = tempfile::tempdir().unwrap();
    source(dir.path());
    let (code, out, _) = mirror(dir.path(), &["--dry-run", "src", "dst"]);
    assert_eq!(code, 0);
    assert_says!(out, "copy_is_planned", "sub/b", "4 B");
    assert_says!(out, "plan_is_summed", 2, "9 B");
    assert_says!(out, "nothing_changed");
    assert!(!dir.path().join("dst").exists());

    let (code, out, _) = mirror(dir.path(), &["src", "dst"]);
    assert_says!(out, "summary", 2, "9 B", 0, 0);
    assert_eq!((code, out), (0, phrase!("summary", 2, "9 B", 0, 0)));
    assert_eq!(fs::read_to_string(dir.path().join("dst/sub/b")).unwrap(), "beta");
    let (code, out, _) = mirror(dir.path(), &["src", "dst", "--checksum"]);
    assert_says!(out, "summary", 0, "0 B", 2, 0);
    assert_eq!((code, out), (0, phrase!("summary", 0, "0 B", 2, 0)));
}

#[test]
fn removing_prints_its_plan_and_refuses_an_empty_source() {
    let dir = tempfile::tempdir().unwrap();
    source(dir.path());
    mirror(dir.path(), &["src", "dst"]);
    fs::write(dir.path().join("dst/extra"), "x").unwrap();
    let (code, out, _) = mirror(dir.path(), &["src", "dst"]);
    assert!(code == 0, "{out}");
    assert_says!(out, "extra_is_kept", 1);
    let (code, out, err) = mirror(dir.path(), &["--remove", "src", "dst"]);
    assert!(code == 0, "{out}{err}");
    assert_says!(err, "extra_is_removed", "extra", "1 B");
    assert_says!(out, "removals_are_counted", 1);
    assert!(!dir.path().join("dst/extra").exists());

    fs::create_dir(dir.path().join("empty")).unwrap();
    let (code, _, err) = mirror(dir.path(), &["--remove", "empty", "dst"]);
    assert!(code == 2, "{err}");
    assert_says!(err, "source_is_empty");
    let (code, _, err) = mirror(dir.path(), &["--remove", "no-such-folder", "dst"]);
    assert!(code == 2, "{err}");
    assert_says!(err, "no_such_folder");
    assert!(dir.path().join("dst/a").exists());
    let (code, _, _) = mirror(dir.path(), &["--remove", "--remove-all-if-source-is-empty", "empty", "dst"]);
    assert!(code == 0 && !dir.path().join("dst/a").exists());
}

#[test]
fn what_cannot_be_copied_is_named_and_the_rest_is_done() {
    let dir = tempfile::tempdir().unwrap();
    source(dir.path());
    std::os::unix::fs::symlink("/etc/passwd", dir.path().join("src/link")).unwrap();
    fs::write(dir.path().join("src/two\nlines\u{1b}[2J"), "x").unwrap();
    // A directory has the name of an object.
    fs::create_dir_all(dir.path().join("dst/a/below")).unwrap();
    let (code, out, err) = mirror(dir.path(), &["src", "dst"]);
    assert_eq!(code, 1, "{out}{err}");
    assert_says!(err, "link_is_skipped", "link");
    assert_says!(err, "name_is_a_folder");
    assert!(err.contains("Next: "), "{err}");
    assert_says!(out, "failures_are_counted", 1);
    assert_says!(out, "run_again");
    assert!(!out.contains('\u{1b}') && !err.contains('\u{1b}'), "a name may not speak to the terminal");
    assert_eq!(fs::read_to_string(dir.path().join("dst/two\nlines\u{1b}[2J")).unwrap(), "x");
    assert_eq!(fs::read_to_string(dir.path().join("dst/sub/b")).unwrap(), "beta");
}

#[test]
fn json_is_one_object_a_line() {
    let dir = tempfile::tempdir().unwrap();
    source(dir.path());
    let (code, out, err) = mirror(dir.path(), &["--output", "json", "src", "dst"]);
    assert_eq!((code, err.as_str()), (0, ""));
    let lines: Vec<serde_json::Value> = out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let last = lines.last().unwrap();
    assert_eq!((last["event"].as_str(), last["report"]["copied"].as_u64()), (Some("done"), Some(2)));
    let (_, out, _) = mirror(dir.path(), &["--output", "json", "--dry-run", "dst", "other"]);
    let plan: serde_json::Value = serde_json::from_str(out.lines().last().unwrap()).unwrap();
    assert_eq!(plan["plan"]["copies"][0]["why"], "missing");
}

#[test]
fn wrong_calls_do_nothing_and_never_repeat_a_secret() {
    let dir = tempfile::tempdir().unwrap();
    source(dir.path());
    let (code, _, err) = mirror(dir.path(), &["src", "src/sub"]);
    assert!(code == 2, "{err}");
    assert_says!(err, "paths_overlap");
    let (code, _, err) = mirror(dir.path(), &["s3://AKIA:canary@bucket", "dst"]);
    assert!(code == 2 && !err.contains("canary"), "{err}");
    let (code, _, err) = mirror(dir.path(), &["src"]);
    assert!(code == 2 && err.contains("DST"), "{err}");
    assert!(!dir.path().join("dst").exists());
}

#[test]
fn a_watch_brings_later_files_and_ends_with_a_signal() {
    let dir = tempfile::tempdir().unwrap();
    source(dir.path());
    let mut watch = Command::new(EYRIE)
        .args(["mirror", "--watch", "--every", "1", "src", "dst"])
        .current_dir(dir.path())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let appears = |name: &str| {
        let began = Instant::now();
        while !dir.path().join("dst").join(name).exists() {
            assert!(began.elapsed() < Duration::from_secs(60), "{name} never came");
            std::thread::sleep(Duration::from_millis(50));
        }
    };
    appears("a");
    fs::write(dir.path().join("src/later"), "later").unwrap();
    appears("later");
    kill_process(Pid::from_child(&watch), Signal::TERM).unwrap();
    assert_eq!(watch.wait().unwrap().code(), Some(0));
}
