//! The rule of the backup's health, in both directions, after every step:
//!
//! 1. If `status` says that the newest point can be restored, a restore without flags gives it, with all its objects,
//!    unless `status` reports a large loss at the source.
//!    If all its answers are yes, that point is the present state of the source, or leads to it.
//! 2. If that restore gives the present state, `status` says yes, unless the history has a cause for each finding.
//! 3. `check` and `list` end with the exit codes that follow from the answers of `status`.
//!
//! Only damage that no command has read excuses a failed restore.

use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::Value;

use super::probe::{Probe, Restored};
use super::violation::{Violation, require, violate};
use super::world::World;

/// The clock of a history jumps by days.
const ANY_AGE: &str = "--max-age 3650d";
/// A running backup can change the archive between two commands, so a violation must show this often.
const ATTEMPTS_BESIDE_WRITER: usize = 4;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(2);

/// What `status` says.
struct Status {
    /// The exit codes that stand for the answers to the questions about the newest point and about Milvus.
    restore: i32,
    milvus: i32,
    is_ok: bool,
    has_lost_source: bool,
    /// The codes of the findings about the newest point.
    findings: Vec<String>,
    summary: String,
}

impl World {
    /// Checks the rule, unless nothing has changed since the last check.
    pub(super) fn check_verdict(&mut self) -> Result<()> {
        let files = self.hash_files(&["catalog", "checkpoint", "full", "tail", "index", "objects", "packs"]);
        let situation = Some((files, self.model.count_states()));
        if !self.features.has_status || self.oracle.listing.ranges.is_empty() || self.oracle.judged == situation {
            return Ok(());
        }
        self.oracle.judged = situation;

        let attempts = if self.writer.is_some() { ATTEMPTS_BESIDE_WRITER } else { 1 };
        for _ in 1..attempts {
            match self.compare_verdict_with_restore() {
                Err(error) if error.is::<Violation>() => std::thread::sleep(ATTEMPT_PAUSE),
                other => return other,
            }
        }
        self.compare_verdict_with_restore()
    }

    fn compare_verdict_with_restore(&mut self) -> Result<()> {
        // A restore may record the damage that it meets, so it comes first.
        let probe = self.probe_default()?;
        self.refresh_listing()?;
        let status = self.read_status()?;
        match &probe {
            Probe::Restored(restored) => self.check_verdict_on(restored, &status)?,
            Probe::Failed(summary) => require!(
                status.restore != 0 || self.is_after_loss(&status) || !self.damage.is_all_seen(),
                "status says yes, but the default restore fails",
                "{summary}{}{}",
                status.summary,
                self.oracle.listing
            ),
        }
        self.check_other_judges(&status)
    }

    fn check_verdict_on(&self, restored: &Restored, status: &Status) -> Result<()> {
        let present = self.model.current();
        let report = format!("{}{}{}", restored.summary, status.summary, self.oracle.listing);
        if status.restore == 0 && self.damage.is_all_seen() {
            let is_newest = Some(restored.point) >= self.oracle.listing.newest_complete();
            require!(is_newest || self.is_after_loss(status), "status says yes, but the restore goes back", "{report}");
        }
        if status.is_ok && self.damage.is_all_seen() {
            require!(present.follows(&restored.state), "status is OK for another history", "{report}");
        }

        let is_present = restored.point.revision == present.revision && restored.state.write_id == present.write_id;
        let is_newest = self.oracle.listing.newest().is_some_and(|(newest, _)| newest == restored.point);
        if is_present
            && is_newest
            && let Some(code) = status.findings.iter().find(|code| !self.has_cause_for(code))
        {
            violate!("status says no, but the default restore gives the present", "{code}\n{report}");
        }
        Ok(())
    }

    /// Whether `status` rightly says that the source has lost its data. A restore then goes back, or asks for a point.
    fn is_after_loss(&self, status: &Status) -> bool {
        status.has_lost_source && !status.is_ok && self.model.has_had_large_loss()
    }

    /// Whether the history explains a finding that stays open although a restore succeeds.
    fn has_cause_for(&self, code: &str) -> bool {
        match code {
            "drill_failed" => self.has_failed_drill,
            "catalog_damaged" => self.damage.has_lost_record,
            "source_lost" => self.model.has_had_large_loss(),
            // a restore rebuilds the index, and goes around a damaged snapshot
            "files_damaged" => !self.damage.is_empty(),
            "newest_incomplete" | "never_backed_up" => self.damage.affects_catalog_or_index(),
            _ => false,
        }
    }

    fn check_other_judges(&mut self, status: &Status) -> Result<()> {
        // no is worse than unknown
        let expected = if status.restore == 1 || status.milvus == 1 { 1 } else { status.restore.max(status.milvus) };
        let check = self.shell.run_unrecorded(&format!("backup check --config eyrie.yaml {ANY_AGE}"))?;
        let is_refused = check.code == 2 && expected != 0;
        require!(
            check.code == expected || is_refused,
            "check differs from status",
            "{}{}",
            check.summary,
            status.summary
        );

        // each looks up its own sample of the files
        if self.damage.is_all_seen() {
            let list = self.shell.run_unrecorded("backup list --config eyrie.yaml")?;
            let is_same = (list.code == 0) == (status.restore == 0);
            require!(is_same, "list differs from status", "{}{}", list.summary, status.summary);
        }
        Ok(())
    }

    fn read_status(&self) -> Result<Status> {
        let outcome = self.shell.run_unrecorded(&format!("status --config eyrie.yaml {ANY_AGE} -w json"))?;
        let status: Value = serde_json::from_str(&outcome.stdout).with_context(|| outcome.summary.clone())?;
        let code_of = |question: &str| match status["answers"][question].as_str() {
            Some("yes") => 0,
            Some("no") => 1,
            _ => 2,
        };
        let is_ok = ["restore", "history", "milvus"].map(code_of) == [0; 3];
        require!(
            is_ok == (outcome.code == 0),
            "the exit code of status differs from its answers",
            "{}",
            outcome.summary
        );

        let findings = status["findings"].as_array().context("`findings`")?.iter();
        let has_lost_source = findings.clone().any(|finding| finding["code"] == "source_lost");
        let findings = findings.filter(|finding| finding["question"] == "restore");
        Ok(Status {
            restore: code_of("restore"),
            milvus: code_of("milvus"),
            is_ok,
            has_lost_source,
            findings: findings.filter_map(|finding| finding["code"].as_str().map(str::to_owned)).collect(),
            summary: format!("`eyrie status` says {}: {:#}\n", status["answers"], status["findings"]),
        })
    }
}
