//! Copies the archive to a replica after some of the steps. The replica has no retention, and is never damaged:
//!
//! 1. It has every complete point of an intact archive.
//! 2. Its complete points stay complete, whatever happens to the archive.
//! 3. They restore to the model's bytes.
//! 4. It has the archive's drills and findings.

use super::judges::describe;
use super::storage::Storage;
use crate::backup::has_finding;
use anyhow::Result;
use eyrie_test_support::says;
use rustix::process::Signal;
use serde_json::Value;

use super::listing::{Claim, Listing};
use super::probe::Probe;
use super::steps::{Step, choose};
use super::violation::{require, violate};
use super::world::World;

/// One in this many steps is followed by a copy.
const COPY_EVERY: usize = 7;

impl World {
    pub(super) fn copy_after(&mut self, step: Step) -> Result<()> {
        if step.choice % COPY_EVERY == 1 { self.copy_and_check(step.choice / COPY_EVERY) } else { Ok(()) }
    }

    pub(super) fn copy_and_check(&mut self, choice: usize) -> Result<()> {
        if !self.features.has_holds_and_replicas || self.oracle.listing.ranges.is_empty() {
            return Ok(());
        }
        self.refresh_listing()?;
        let copied = self.shell.run(&format!("backup copy --config eyrie.yaml --to {}", self.replica_dir))?;
        let is_intact = self.damage.is_without_trace();
        // the replica still lists a file that was damaged before it was copied, also after the archive has expired it
        let damage = || copied.stdout.lines().filter(|line| line.contains("DAMAGE")).map(str::to_owned);
        let is_old = !self.copied_damage.is_empty() && damage().all(|line| self.copied_damage.contains(&line));
        let has_old_damage = is_old && copied.code == 1 && says!(copied.stdout, "no_intact_copy");
        require!(copied.code == 0 || !is_intact || has_old_damage, "copy fails", "{}", copied.summary);
        self.copied_damage.extend(damage());

        let listed = self
            .shell
            .run_unrecorded(&format!("backup list --config eyrie.yaml --archive {} -w json", self.replica_dir))?;
        let now = Listing::parse(&listed.stdout).unwrap_or_default();
        let before = std::mem::replace(&mut self.replica, now.clone());
        let lacking = |other: &Listing| {
            other.points_with(Claim::Complete).into_iter().find(|point| now.claim_at(*point) != Some(Claim::Complete))
        };
        if let Some(point) = lacking(&before) {
            violate!("a replica loses a complete point", "{point}\nbefore, {before}\nnow, {now}");
        }
        if let Some(point) = lacking(&self.oracle.listing).filter(|_| is_intact) {
            violate!("a replica lacks a complete point", "{point}\narchive: {}\nreplica: {now}", self.oracle.listing);
        }

        if is_intact && self.writer.is_none() && self.paused.is_none() && self.features.has_stored_findings {
            self.compare_decisions()?;
        }

        let Some(point) = choose(now.points_with(Claim::Complete).into_iter().rev(), choice) else { return Ok(()) };
        match self.probe_replica(point)? {
            Probe::Restored(restored) if restored.wrong_objects.is_empty() => Ok(()),
            Probe::Restored(restored) => {
                violate!("a replica gives wrong objects", "{:#?}\n{}{now}", restored.wrong_objects, restored.summary)
            }
            Probe::Failed(summary) => violate!("a complete point of a replica cannot be restored", "{summary}{now}"),
        }
    }

    /// The archive is lost, and a writer makes its up-to-date replica the archive. A new replica begins.
    pub(super) fn promote_replica(&mut self, choice: usize) -> Result<()> {
        let is_intact = self.damage.is_without_trace() && self.copied_damage.is_empty() && self.can_be_archived();
        if !self.features.has_stored_findings || !is_intact || self.paused.is_some() {
            return Ok(());
        }
        self.stop_writer(Signal::TERM, "TERM")?;
        self.copy_and_check(choice)?;
        if self.replica.ranges.is_empty() {
            return Ok(());
        }

        let promoted = std::mem::replace(&mut self.replica_dir, format!("./replica{}", self.model.next_id()));
        self.storage = Storage::Folder(self.shell.dir.join(promoted.trim_start_matches("./")));
        (self.replica, self.saved_archive) = (Listing::default(), None);
        self.has_promoted = true;
        self.foreign_files.clear();
        self.write_config()?;
        if choice.is_multiple_of(2) { self.start_agent(choice) } else { self.take() }
    }

    fn compare_decisions(&self) -> Result<()> {
        let config = self.write_config_of_new_machine()?;
        let archive = self.ask(&format!("status --config {config}"))?;
        let replica = self.ask(&format!("status --config {config} --archive {}", self.replica_dir))?;
        let list_decisions = |status: &Value| {
            let findings = ["drill_failed", "untested", "job_failed"].map(|code| has_finding(status, code));
            (findings, status["tested_at_ms"].clone())
        };
        let is_same = list_decisions(&archive) == list_decisions(&replica);
        require!(is_same, "a replica has another verdict", "{}\n{}", describe(&archive), describe(&replica));
        Ok(())
    }
}
