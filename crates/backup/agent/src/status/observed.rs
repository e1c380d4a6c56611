//! The part of the status that comes from checks instead of the writer's events, and the facts for the alarms.

use std::sync::{MutexGuard, PoisonError};

use eyrie_capture::maintenance::verify::Report;
use eyrie_catalog::assessment::{Check, DamagedFiles, Finding};
use eyrie_catalog::record::{Notified, Reported};
use eyrie_catalog::{Seq, UnixMillis};

use super::{LastDrill, Status, drill_result};
use crate::alarms::{ArchiveSummary, Facts, Health, JobFacts, Phase, Polls, ReplicaFacts};
use crate::clock::Now;
use crate::job_history::JobState;
use crate::jobs::Job;

/// Time for which damaged files count on the word of a verification. The catalog has them by then, unless they were
/// repaired at once; the operator is notified in both cases.
const FINDING_LASTS_MS: u64 = 6000;

/// The results of the last checks.
#[derive(Debug, Default)]
pub(super) struct Observed {
    polls: Polls,
    /// The facts that depend neither on the time nor on the writer.
    pub(super) facts: Facts,
    missing: Option<DamagedFiles>,
    /// What the last verification found, and until when that counts by the steady clock.
    verified: Option<(DamagedFiles, u64)>,
    /// When the agent became responsible for the replicas, by the steady clock.
    replicas_since_ms: Option<u64>,
}

impl Status {
    /// The alarms and the verdict now.
    pub fn health(&self) -> Health {
        Health::of(&self.facts(Now::read()))
    }

    /// Records that the source has a Milvus. The catalog of a backup without objects may learn that much later.
    pub fn note_milvus(&self) {
        self.observed().facts.has_seen_milvus = true;
    }

    /// Records an attempt to read the archive. `summary` is `None` if the catalog has not changed, or can't be read.
    /// `missing` is a file that every restore of the present needs, and that does not exist.
    pub(crate) fn set_archive(
        &self,
        summary: Option<ArchiveSummary>,
        failure: Option<Finding>,
        missing: Option<DamagedFiles>,
    ) {
        if let Some(summary) = &summary {
            let known =
                self.observed().facts.archive.as_ref().map(|known| known.last_drill.as_ref().map(|drill| drill.seq));
            self.adopt_drill(summary, known);
            if summary.has_damaged_catalog() {
                let restorable = summary.evidence.protection.as_ref().and_then(|known| known.restorable.as_ref());
                self.state().recoverable_revision = restorable.map_or(0, |point| point.revision.0);
            }
        }
        let mut observed = self.observed();
        observed.facts.is_archive_checked = true;
        observed.facts.archive = summary.or(observed.facts.archive.take());
        observed.facts.archive_failure = failure;
        observed.missing = missing;
    }

    /// Records the result of a check that has a task of its own.
    pub(crate) fn observe(&self, check: Check, findings: impl IntoIterator<Item = Finding>) {
        self.observed().facts.observed.set(check, findings);
    }

    /// Records a request for the verdict.
    pub(crate) fn note_poll(&self) {
        self.observed().polls.add(Now::read().steady_ms);
    }

    /// What the archive should say of this agent's findings; `None` before the archive was read.
    pub(crate) fn to_report(&self) -> Option<Reported> {
        self.facts(Now::read()).to_report()
    }

    /// The notified alarms of the last agent; `None` until this one writes the archive, and has read it.
    pub(crate) fn list_inherited(&self) -> Option<Notified> {
        let is_writer = matches!(self.state().phase, Phase::Running | Phase::Failed);
        let observed = self.observed();
        let report = &observed.facts.trace().filter(|_| is_writer)?.report;
        Some(report.as_ref().map(|report| report.reported.notified.clone()).unwrap_or_default())
    }

    /// Records that the archive has not responded yet. An agent's first reading of a large catalog may take long.
    pub(crate) fn set_archive_slow(&self, why: String) {
        let has_agent = self.state().phase != Phase::Absent;
        let mut observed = self.observed();
        if observed.facts.is_archive_checked || !has_agent {
            observed.facts.archive_failure.get_or_insert(Finding::ArchiveUnreadable(why, None));
        }
    }

    /// The newest record that the running writer has stored.
    pub(crate) fn written_head(&self) -> Option<Seq> {
        self.state().protection.as_ref().map(|known| known.head)
    }

    /// Records the result of a check.
    pub(crate) fn note(&self, change: impl FnOnce(&mut Facts)) {
        change(&mut self.observed().facts);
    }

    /// Whether this agent copies to the replicas: it is, or has been, the archive's writer.
    pub(crate) fn keeps_replicas(&self) -> bool {
        let keeps = matches!(self.state().phase, Phase::Running | Phase::Failed);
        let since_ms = &mut self.observed().replicas_since_ms;
        *since_ms = keeps.then(|| since_ms.unwrap_or(Now::read().steady_ms));
        keeps
    }

    pub(crate) fn replica(&self, position: usize) -> ReplicaFacts {
        self.observed().facts.replicas.get(position).cloned().unwrap_or_default()
    }

    pub(crate) fn verified(&self, report: &Report) {
        // errors of the catalog can't be recorded in it
        let until_ms = if report.catalog.is_empty() { Now::read().steady_ms + FINDING_LASTS_MS } else { u64::MAX };
        self.observed().verified = report.summarize_damage().map(|damage| (damage, until_ms));
        self.metrics.verified_bytes.inc_by(report.bytes);
    }

    pub(super) fn facts(&self, now: Now) -> Facts {
        let state = self.now();
        let section = &self.section;
        let observed = self.observed();
        let job_facts = |job: Job| {
            let last = state.jobs.get(job.name()).cloned().unwrap_or_default();
            let is_inherited = observed.facts.inherited_runs.get(&job) == Some(&last.last_run_ms);
            JobFacts { job, is_scheduled: !job.when(section).is_never(), is_inherited, last }
        };
        let archive = observed.facts.archive.as_ref();
        let verified = observed.verified.as_ref().filter(|(_, until_ms)| now.steady_ms < *until_ms);
        let damage = observed.missing.iter().chain(verified.map(|(damage, _)| damage));
        let stored = archive.and_then(|archive| archive.evidence.protection.clone());
        let is_writer_ahead = !archive.is_some_and(ArchiveSummary::has_damaged_catalog);
        let verification_due =
            archive.and_then(|archive| section.verify.next(archive.verified_at.0, section.time_zone));

        let with_lag = |replica: &ReplicaFacts| ReplicaFacts {
            behind_ms: replica.copied_steady_ms.or(observed.replicas_since_ms).map_or(0, |at| now.since(at)),
            ..replica.clone()
        };

        let report = observed.facts.trace().and_then(|trace| trace.report.as_ref());
        let last_monitor = report.and_then(|report| report.reported.poll_secs).map(|secs| (self.began_ms, secs));

        Facts {
            now: now.wall,
            lag_limit_ms: section.healthy_lag_secs.saturating_mul(1000),
            phase: state.phase,
            is_catching_up: state.is_catching_up,
            phase_ms: now.since(state.phase_began_ms),
            trouble: state.trouble.clone(),
            silence_ms: state.responded_steady_ms.map(|at| now.since(at)),
            is_disconnected: state.is_disconnected,
            lag_ms: state.lag_ms(now),
            poll_secs: observed.polls.find_interval(now.steady_ms, last_monitor),
            protection: state.protection.clone().filter(|_| is_writer_ahead).or(stored),
            damage: damage.cloned().collect(),
            verification_due: verification_due.map(UnixMillis),
            jobs: Job::ALL.map(job_facts).into(),
            replicas: observed.facts.replicas.iter().map(with_lag).collect(),
            ..observed.facts.clone()
        }
    }

    /// Makes the catalog's last drill, which any process may have run, the last run of the job.
    ///
    /// `known` is the last drill of the previous reading, if there was a reading.
    fn adopt_drill(&self, summary: &ArchiveSummary, known: Option<Option<Seq>>) {
        let Some(last) = summary.last_drill.as_ref().filter(|last| known != Some(Some(last.seq))) else { return };
        let millis = |at: UnixMillis| u64::try_from(at.0).unwrap_or_default();
        let at_ms = millis(last.at_ms);
        self.metrics.set_drill(&last.what);
        self.state().last_drill = Some(LastDrill::of(&last.what, at_ms));

        let job = self.job(Job::Drill);
        if known.is_none() && job.last_run_ms.is_some_and(|ran| ran >= at_ms) {
            return;
        }
        let (result, detail) = drill_result(&last.what);
        let last_success_ms = summary.drill_succeeded_at.map(millis).or(job.last_success_ms);
        self.set_job(
            Job::Drill,
            JobState { result, last_run_ms: Some(at_ms), last_success_ms, detail, ..JobState::default() },
        );
    }

    pub(super) fn observed(&self) -> MutexGuard<'_, Observed> {
        self.observed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
