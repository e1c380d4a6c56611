//! Everything that gives a verdict gives the same one, after every step:
//!
//! 1. `status` on another machine has the answers of `status` beside the agent. While an agent runs, the archive alone
//!    has the same findings.
//! 2. `doctor`, the agent's `/healthz`, `/status` and metrics, and the console fail exactly if `status` does.
//! 3. The receiver has been told of a failing verdict, and of the end of each alarm.
//!
//! The judges read at different moments, so they get time to agree. Damage that no command has read is found by samples, which
//! differ.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use serde_json::Value;

use super::pages::Pages;
use super::program::poll;
use super::violation::{require, violate};
use super::world::World;

const PAUSE: Duration = Duration::from_millis(500);
/// The alarms that are notified only after minutes: those of a new setup, and those that follow each restore.
const PATIENT: [&str; 6] =
    ["open_risk", "untested", "metadata_only", "milvus_unreachable", "never_backed_up", "restore_unverified"];

/// The kind of a violation, and its evidence.
type Disagreement = Option<(&'static str, String)>;

impl World {
    /// Waits until all judges agree.
    pub(super) fn check_judges(&mut self) -> Result<()> {
        if !self.features.has_stored_findings || self.oracle.listing.ranges.is_empty() || !self.damage.is_all_seen() {
            return Ok(());
        }
        let mut last = None;
        poll(self.shell.timeout, || {
            self.check_writer_runs()?;
            if last.is_some() {
                std::thread::sleep(PAUSE);
            }
            last = self.compare_judges()?;
            Ok(last.is_none().then_some(()))
        })?;
        let Some((kind, evidence)) = last else { return Ok(()) };
        violate!(kind, "\n{evidence}");
    }

    /// The notifications that the receiver has taken.
    pub(super) fn read_notices(&self) -> Vec<Value> {
        let text = std::fs::read_to_string(self.shell.dir.join("notices")).unwrap_or_default();
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    /// The JSON of a command that lists findings.
    pub(super) fn ask(&self, line: &str) -> Result<Value> {
        let outcome = self.shell.run_unrecorded(&format!("{line} -w json"))?;
        let verdict: Value = serde_json::from_str(&outcome.stdout).unwrap_or_default();
        let has_reason = self.damage.affects_catalog_or_index();
        require!(verdict["findings"].is_array() || has_reason, "a judge gives no verdict", "{}", outcome.summary);
        Ok(verdict)
    }

    fn compare_judges(&mut self) -> Result<Disagreement> {
        let pages = self.agent().map(Pages::read);
        // it costs no process, so it comes first
        if let Some(missing) = pages.as_ref().and_then(|pages| self.compare_notices(&pages.status["alarms"])) {
            return Ok(Some(missing));
        }

        let status = self.ask("status --config eyrie.yaml")?;
        let is_ok = status["ok"] == true;
        let differs = |kind, other: String| Ok(Some((kind, format!("status: {}\n{other}", describe(&status)))));
        if let Some(pages) = &pages
            && (pages.status["answers"] != status["answers"] || pages.list_verdicts() != [is_ok; 3])
        {
            return differs("the agent differs from status", pages.describe());
        }

        // only a machine that has seen the lost records can miss them
        if !self.damage.has_lost_record {
            let config = self.write_config_of_new_machine()?;
            let elsewhere = self.ask(&format!("status --config {config}"))?;
            if elsewhere["answers"] != status["answers"] {
                return differs("status differs on another machine", describe(&elsewhere));
            }
            let stored =
                pages.map(|_| self.ask(&format!("backup check --config {config} --archive-only"))).transpose()?;
            let list_codes = |verdict: &Value| -> BTreeSet<String> {
                let findings = verdict["findings"].as_array().into_iter().flatten();
                findings.filter(|one| one["question"] != "risks").map(|one| one["code"].to_string()).collect()
            };
            if let Some(stored) = stored.filter(|stored| list_codes(stored) != list_codes(&status)) {
                return differs("the archive alone gives other findings", describe(&stored));
            }
        }

        let doctor = self.ask("doctor --config eyrie.yaml")?;
        let mut problems = doctor["findings"].as_array().into_iter().flatten();
        if problems.any(|finding| finding["about"] == "backup" && finding["severity"] != "note") == is_ok {
            return differs("doctor differs from status", format!("{:#}", doctor["findings"]));
        }
        Ok(None)
    }

    /// The notice about a cause stands for its consequences, and hides their end.
    fn compare_notices(&self, alarms: &Value) -> Disagreement {
        if self.is_receiver_down {
            return None;
        }
        let name = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let notices = self.read_notices();
        let mut told = BTreeSet::new();
        for notice in notices.iter().filter(|notice| notice["alarm"].is_string() && notice["event"] != "agent-ended") {
            let alarm = (name(&notice["alarm"]), name(&notice["subject"]));
            if notice["severity"] == "info" {
                told.remove(&alarm)
            } else {
                told.insert(alarm)
            };
        }

        let told: BTreeSet<String> = told.into_iter().map(|(kind, _)| kind).collect();
        let open: BTreeSet<String> = alarms.as_array()?.iter().map(|alarm| name(&alarm["state"])).collect();
        let is_urgent = open.iter().any(|kind| !PATIENT.contains(&kind.as_str()));
        // what was told is in the catalog, and in a local file for the archive's address
        let has_forgotten = self.damage.has_rebuilt_catalog && self.has_promoted;
        let kind = match is_urgent {
            true if told.is_disjoint(&open) => "a failing verdict is not delivered",
            false if !told.is_subset(&open) && !open.contains("never_backed_up") && !has_forgotten => {
                "the end of an alarm is not delivered"
            }
            _ => return None,
        };
        Some((kind, format!("open: {alarms:#}\ntold: {told:?}\n{notices:?}")))
    }

    /// No agent answers there. Returns the name of the file.
    pub(super) fn write_config_of_new_machine(&self) -> Result<&'static str> {
        let dir = &self.shell.dir;
        let _ = std::fs::remove_dir_all(dir.join("new-state"));
        let config = std::fs::read_to_string(dir.join("eyrie.yaml"))?;
        let config = config.replace(&format!("/state{}\n", self.machine), "/new-state\n");
        std::fs::write(dir.join("new.yaml"), config.replace("{ listen: \"127.0.0.1:", "{ listen: \"127.0.0.2:"))?;
        Ok("new.yaml")
    }
}

/// The answers and the findings in the output of `status`.
pub(super) fn describe(status: &Value) -> String {
    format!("{} {:#}", status["answers"], status["findings"])
}
