//! What a release has recorded about its archive: a hold, an acknowledged drill, a drill that is still failed, and a replica.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use eyrie_tests::backup::Backup;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{newest, text};

const HOLD: &str = "first";

/// The revision of the hold, whose drill has failed and was acknowledged.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Upkeep {
    held: i64,
}

impl Upkeep {
    /// Records all of it in the archive of the folder `dir`.
    pub(super) fn write(eyrie: &Backup, dir: &Path, held: i64) -> Result<Self> {
        let expect = |line: &str, code: i32| run(eyrie, dir, line, code);
        expect(&format!("hold {HOLD} --at {held}"), 0)?;
        expect(&format!("drill --identity key --command false --at {held}"), 1)?;
        ensure!(list_findings(eyrie, dir)? == [json!(["drill_failed", {"kind": "point", "revision": held}])]);
        expect("acknowledge", 0)?;
        ensure!(list_findings(eyrie, dir)?.is_empty());
        expect("copy", 0)?;
        expect("drill --identity key --command false", 1)?;

        let upkeep = Self { held };
        upkeep.check(eyrie, dir).map(|()| upkeep)
    }

    /// Checks that nothing is forgotten. Then repeats the failed drill, so that the archive has no finding.
    pub(super) fn check_and_settle(&self, eyrie: &Backup, dir: &Path) -> Result<()> {
        self.check(eyrie, dir)?;
        // it lacks the check that has failed
        run(eyrie, dir, "drill --identity key", 1)?;
        self.check(eyrie, dir)?;

        run(eyrie, dir, "drill --identity key --command true", 0)?;
        ensure!(list_findings(eyrie, dir)?.is_empty());
        Ok(())
    }

    /// The replica restores the held point, and follows the archive to `revision`.
    pub(super) fn continue_replica(&self, eyrie: &Backup, dir: &Path, revision: i64) -> Result<()> {
        let expect = |line: &str| run(eyrie, dir, line, 0);
        let drill = format!("drill --replica far --identity key --read-data --no-record --at {HOLD} -w json");
        expect(&drill)?;
        expect("copy")?;
        ensure!(newest(&expect("list --replica far -w json")?)? == (1, revision));
        expect("verify --replica far --read-data")?;
        expect(&drill).map(drop)
    }

    fn check(&self, eyrie: &Backup, dir: &Path) -> Result<()> {
        let findings = list_findings(eyrie, dir)?;
        ensure!(findings == [json!(["drill_failed", {"kind": "newest_point"}])], "{findings:?}");

        for (flags, code) in [("", 1), ("--replica far", 0)] {
            let list: Value = serde_json::from_str(&run(eyrie, dir, &format!("list -w json {flags}"), code)?)?;
            let hold = &list["holds"][0];
            ensure!(hold["label"] == HOLD && hold["verdict"]["revision"] == self.held, "{flags}: {}", list["holds"]);
        }
        Ok(())
    }
}

/// The code and the subject of each finding.
fn list_findings(eyrie: &Backup, dir: &Path) -> Result<Vec<Value>> {
    let output = eyrie.output(&["list", "-w", "json", "--config", text(&dir.join("eyrie.yaml"))])?;
    let list: Value = serde_json::from_slice(&output.stdout)?;
    let findings = list["findings"].as_array().context("findings")?;
    Ok(findings.iter().map(|finding| json!([finding["code"], finding["subject"]])).collect())
}

/// Runs a command in `dir` that must end with `code`, and returns its standard output.
fn run(eyrie: &Backup, dir: &Path, line: &str, code: i32) -> Result<String> {
    let words: Vec<&str> = line.split_whitespace().chain(["--config", "eyrie.yaml"]).collect();
    let output = eyrie.command(&words)?.current_dir(dir).output()?;
    let stdout = String::from_utf8(output.stdout)?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(code), "{line}: {}\n{stdout}{stderr}", output.status);
    Ok(stdout)
}
