//! The rule of the backup's health, in both directions, after every step:
//!
//! 1. If `status` says that the newest point can be restored, a restore without flags gives it, with all its objects,
//!    unless `status` reports a large loss at the source.
//!    If all its answers are yes, that point is the present state of the source, or leads to it.
//! 2. If that restore gives the present state, `status` says yes, unless the history has a cause for each finding.
//! 3. That restore has the unflushed writes up to the time that `check` names. A queue is blamed only if it has lost messages.
//! 4. `check` and `list` end with the exit codes that follow from the answers of `status`. A machine that has never seen the
//!    archive gets the same answer.
//!
//! Only damage that no command has read excuses a failed restore. In releases without `status`, `check` takes its place.

use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::Value;

use super::probe::{Probe, Restored};
use super::program::Outcome;
use super::violation::{Violation, require, violate};
use super::world::World;

/// The clock of a history jumps by days.
const ANY_AGE: &str = "--max-age 3650d";
/// A running backup can change the archive between two commands, so a violation must show this often.
const ATTEMPTS_BESIDE_WRITER: usize = 4;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(2);

const QUESTIONS: [&str; 5] = ["restore", "milvus", "history", "agent", "risks"];

/// What `status` says.
struct Status {
    /// The exit codes that stand for the answer about the newest point, and for all answers that `check` gives.
    restore: i32,
    check: i32,
    /// Whether the answers about the archive and about Milvus are yes.
    is_ok: bool,
    has_lost_source: bool,
    /// The codes of the findings about the newest point.
    findings: Vec<String>,
    summary: String,
}

impl Status {
    /// A failed `check` does not say which answer is no.
    fn of_check(check: &Outcome) -> Self {
        let is_ok = check.code == 0;
        let code = if is_ok { 0 } else { 2 };
        let summary = check.summary.clone();
        Self { restore: code, check: code, is_ok, has_lost_source: false, findings: Vec::new(), summary }
    }
}

impl World {
    /// Checks the rule, unless nothing has changed since the last check.
    pub(super) fn check_verdict(&mut self) -> Result<()> {
        let files = self.hash_files(&["catalog", "checkpoint", "full", "tail", "index", "objects", "packs", "rows"])?;
        let situation = Some((files, self.model.count_states(), self.machine));
        if self.oracle.listing.ranges.is_empty() || self.oracle.judged == situation {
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
        // A running backup adds writes, so the promise comes before the restore.
        let promised_ms = self.read_promised_rows()?;
        // A restore may record the damage that it meets, so it comes before `status`.
        let probe = self.probe_default()?;
        self.refresh_listing()?;
        let check = self.run_check()?;
        let status = if self.features.has_status { self.read_status()? } else { Status::of_check(&check) };
        self.check_blame_on_queue(&check)?;
        match &probe {
            Probe::Restored(restored) => self.check_verdict_on(restored, &status, promised_ms)?,
            Probe::Failed(summary) => require!(
                status.restore != 0 || self.is_after_loss(&status) || !self.damage.is_all_seen(),
                "status says yes, but the default restore fails",
                "{summary}{}{}",
                status.summary,
                self.oracle.listing
            ),
        }
        if self.features.has_status { self.check_other_judges(&status, &check) } else { Ok(()) }
    }

    fn check_verdict_on(&self, restored: &Restored, status: &Status, promised_ms: Option<u64>) -> Result<()> {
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

        let is_trusted = status.restore == 0 && self.damage.is_all_seen();
        if is_trusted && status.is_ok && is_present {
            let taken_ms = self.oracle.taken_write_ms;
            require!(promised_ms >= taken_ms, "take leaves out a write", "{promised_ms:?} < {taken_ms:?}\n{report}");
        }
        self.check_restored_writes(is_present && is_trusted, promised_ms, &report)
    }

    /// The time up to which `check` says that the archive has all writes.
    fn read_promised_rows(&self) -> Result<Option<u64>> {
        if self.queue.is_none() {
            return Ok(None);
        }
        Ok(read_json(&self.run_check()?)["rows_until_ms"].as_u64())
    }

    /// Damage of the archive is never a statement about Milvus.
    fn check_blame_on_queue(&self, check: &Outcome) -> Result<()> {
        let is_blamed = crate::backup::has_finding(&read_json(check), "queue_gap");
        let has_lost_messages = self.queue.as_ref().is_some_and(|queue| queue.has_lost_messages);
        require!(!is_blamed || has_lost_messages, "an intact queue is said to have lost messages", "{}", check.summary);
        Ok(())
    }

    fn run_check(&self) -> Result<Outcome> {
        self.shell.run_unrecorded(&format!("backup check --config eyrie.yaml {ANY_AGE} -w json"))
    }

    /// Whether `status` rightly says that the source has lost its data. A restore then goes back, or asks for a point.
    fn is_after_loss(&self, status: &Status) -> bool {
        status.has_lost_source && !status.is_ok && self.model.has_had_large_loss()
    }

    /// Whether the history explains a finding that stays open although a restore succeeds.
    pub(super) fn has_cause_for(&self, code: &str) -> bool {
        match code {
            "drill_failed" => self.has_failed_drill,
            "catalog_damaged" => self.damage.has_lost_record,
            "source_lost" => self.model.has_had_large_loss(),
            // a restore rebuilds the index, and goes around a damaged snapshot
            "files_damaged" => !self.damage.is_empty(),
            "newest_incomplete" | "never_backed_up" => self.damage.affects_catalog_or_index(),
            "key_unknown" => self.damage.has_rebuilt_catalog,
            "queue_not_archived" => {
                self.damage.has_lost_rows || self.queue.as_ref().is_some_and(|queue| queue.has_lost_messages)
            }
            "queue_gap" | "writes_unconfirmed" => self.queue.is_some(),
            "login_rejected" => self.is_password_changed,
            "undelivered" => self.is_receiver_down,
            "risk" | "untested" => true,
            _ => false,
        }
    }

    fn check_other_judges(&mut self, status: &Status, check: &Outcome) -> Result<()> {
        let is_refused = check.code == 2 && status.check != 0;
        require!(
            check.code == status.check || is_refused,
            "check differs from status",
            "{}{}",
            check.summary,
            status.summary
        );

        // each looks up its own sample of the files
        if self.damage.is_all_seen() {
            // only a machine that has seen the lost records can miss them
            let is_elsewhere = !self.damage.has_lost_record && self.model.count_states().is_multiple_of(2);
            let config = if is_elsewhere { self.write_config_of_new_machine()? } else { "eyrie.yaml" };
            let list = self.shell.run_unrecorded(&format!("backup list --config {config}"))?;
            let is_same = (list.code == 0) == (status.restore == 0);
            require!(is_same, "list differs from status", "{}{}", list.summary, status.summary);
        }
        Ok(())
    }

    fn read_status(&self) -> Result<Status> {
        let outcome = self.shell.run_unrecorded(&format!("status --config eyrie.yaml {ANY_AGE} -w json"))?;
        let status: Value = serde_json::from_str(&outcome.stdout).with_context(|| outcome.summary.clone())?;
        // no is worse than unknown
        let code_of = |questions: &[&str]| {
            let has = |answer: &str| questions.iter().any(|question| status["answers"][question] == answer);
            if has("no") { 1 } else { 2 * i32::from(has("unknown")) }
        };
        let checked: &[&str] = if self.features.has_stored_findings { &QUESTIONS[..4] } else { &QUESTIONS[..2] };
        require!(
            (code_of(&QUESTIONS) == 0) == (outcome.code == 0),
            "the exit code of status differs from its answers",
            "{}",
            outcome.summary
        );

        let findings = status["findings"].as_array().context("`findings`")?.iter();
        let has_lost_source = findings.clone().any(|finding| finding["code"] == "source_lost");
        let findings = findings.filter(|finding| finding["question"] == "restore");
        Ok(Status {
            restore: code_of(&QUESTIONS[..1]),
            check: code_of(checked),
            is_ok: code_of(&QUESTIONS[..3]) == 0,
            has_lost_source,
            findings: findings.filter_map(|finding| finding["code"].as_str().map(str::to_owned)).collect(),
            summary: format!("`eyrie status` says {}: {:#}\n", status["answers"], status["findings"]),
        })
    }
}

/// Null if the command has printed no JSON.
fn read_json(outcome: &Outcome) -> Value {
    serde_json::from_str(&outcome.stdout).unwrap_or_default()
}
