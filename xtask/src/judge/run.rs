//! Runs one Go test in namespaces of its own: the suites use fixed ports, and name addresses of other hosts.

use std::fmt;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};

/// After this time, a test ends with a panic.
const TIME_LIMIT: &str = "6m";

/// Some tests stop a server without waiting for it. The suite's check of its own goroutines then fails after the verdict.
const LEFT_GOROUTINES: &str = "\nPASS\nUnexpected goroutines running after all test(s).";

/// A test at the top level of its suite.
pub(super) struct Test {
    pub(super) suite: &'static str,
    pub(super) program: PathBuf,
    pub(super) name: String,
    /// Its name, and the number of its run if it has several.
    pub(super) label: String,
    pub(super) flag: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Passed,
    Skipped,
    /// With the innermost subtests that failed.
    Failed(Vec<String>),
}

pub(super) struct Runner {
    /// The folder with `etcd`, `etcdctl` and `etcdutl`.
    pub(super) programs: PathBuf,
    pub(super) logs: PathBuf,
    /// The certificates of the suites.
    pub(super) fixtures: PathBuf,
}

impl Runner {
    pub(super) fn run(&self, test: &Test) -> Result<Outcome> {
        let path = self.logs.join(format!("{}-{}.log", test.suite, test.label));
        let log = File::create(&path)?;
        let scratch = tempfile::tempdir()?;

        // some tests write below their working folder
        let working_dir = scratch.path().join("tests/suite");
        fs::create_dir_all(&working_dir)?;
        std::os::unix::fs::symlink(&self.fixtures, working_dir.join("../fixtures"))?;

        // the end of the first process ends all servers
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]);
        command.args(["sh", "-c", "ip link set lo up && \"$@\"", "sh"]).arg(&test.program);
        command.args(["-test.v", "-test.timeout", TIME_LIMIT, "-test.run", &format!("^{}$", test.name)]);
        command.arg("-bin-dir").arg(&self.programs).args(&test.flag);
        command.current_dir(working_dir).env("TMPDIR", scratch.path());
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let status = command.status().context("start `unshare`")?;

        Ok(Outcome::read(&test.name, status.success(), &String::from_utf8_lossy(&fs::read(path)?)))
    }
}

impl Outcome {
    /// A test that ended without its verdict has failed in a way that no entry of the list excuses.
    fn read(name: &str, is_success: bool, log: &str) -> Self {
        let with_verdict = |verdict: &'static str| {
            log.lines().filter_map(move |line| line.trim_start().strip_prefix(verdict)?.split(' ').next())
        };
        if (is_success || log.contains(LEFT_GOROUTINES)) && with_verdict("--- PASS: ").any(|passed| passed == name) {
            return Self::Passed;
        }
        if is_success && with_verdict("--- SKIP: ").any(|skipped| skipped == name) {
            return Self::Skipped;
        }

        let failed: Vec<&str> = with_verdict("--- FAIL: ").collect();
        if failed.is_empty() || log.lines().any(|line| line.starts_with("panic: ")) {
            return Self::Failed(vec![format!("{name} (no verdict)")]);
        }
        let is_innermost = |name: &&&str| !failed.iter().any(|other| other.starts_with(&format!("{name}/")));
        Self::Failed(failed.iter().filter(is_innermost).map(|name| (*name).to_owned()).collect())
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Passed => "passed",
            Self::Skipped => "skipped",
            Self::Failed(_) => "failed",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Outcome;

    #[test]
    fn only_a_verdict_with_a_good_exit_is_a_pass() {
        let whole = Outcome::Failed(vec!["TestA (no verdict)".into()]);
        assert_eq!(Outcome::read("TestA", true, "--- PASS: TestA (1s)\n"), Outcome::Passed);
        assert_eq!(Outcome::read("TestA", false, "--- PASS: TestA (1s)\n"), whole);
        assert_eq!(Outcome::read("TestA", true, "testing: warning: no tests to run\n"), whole);

        let parts = "--- FAIL: TestA (1s)\n    --- PASS: TestA/one (0s)\n    --- FAIL: TestA/two (1s)\n";
        assert_eq!(Outcome::read("TestA", false, parts), Outcome::Failed(vec!["TestA/two".into()]));
        assert_eq!(Outcome::read("TestA", false, &format!("{parts}panic: test timed out\n")), whole);
    }
}
