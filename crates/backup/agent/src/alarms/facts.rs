//! What the agent knows, and the evidence that follows from it.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_capture::flush::Trouble;
use eyrie_catalog::assessment::{
    Check, DamagedFiles, Evidence, Finding, Limits, Observations, ReplicaFault, Stop, StoreFault,
};
use eyrie_catalog::catalog::Past;
use eyrie_catalog::record::{Drilled, Notified, Reported};
use eyrie_catalog::{Period, Protection, Reading, UnixMillis};
use eyrie_text::ArchiveFlags;

use super::ReplicaFacts;
use crate::assessment::AgentTrace;
use crate::job_history::JobState;
use crate::jobs::Job;

/// A source may be unreachable this long without an alarm: an election or a restart takes less.
pub(super) const SILENCE_MAX_MS: u64 = 10_000;

/// Everything that is known at one time. Durations are measured by a clock that cannot be set.
#[derive(Debug, Clone, Default)]
pub(crate) struct Facts {
    pub now: UnixMillis,
    /// `agent.healthy-lag-secs`.
    pub lag_limit_ms: u64,
    /// The limits of the assessment.
    pub limits: Limits,
    /// The flags of the commands in advice.
    pub flags: ArchiveFlags,
    /// The standing risks of the configuration, if the source has a Milvus.
    pub risks: Vec<Finding>,
    /// The checks that this configuration has no use for, and whose stored findings therefore end.
    pub unused_checks: BTreeSet<Check>,
    /// The configuration has a receiver of notifications, or a heartbeat.
    pub has_receiver: bool,
    /// The interval at which a monitor asks for the verdict.
    pub poll_secs: Option<u64>,
    /// The receivers for which notifications have been waiting for long.
    pub undelivered: Vec<Finding>,
    pub failed_heartbeat: Option<Finding>,
    /// See [`Reported::notified`]; `None` before those of the last agent were taken over.
    pub notified: Option<Notified>,

    pub phase: Phase,
    /// Time in this phase.
    pub phase_ms: u64,
    /// The running backup has not yet archived and judged what the source had when it started.
    pub is_catching_up: bool,
    /// Why the backup is not running, or the source does not respond.
    pub trouble: Option<String>,
    /// Time since the source's last response; `None` before the first.
    pub silence_ms: Option<u64>,
    /// The last attempt to reach the source failed.
    pub is_disconnected: bool,
    /// Age of the oldest change that can't be restored yet.
    pub lag_ms: u64,
    /// The source has a Milvus, whatever the catalog says.
    pub has_seen_milvus: bool,

    /// The newest verdict, of the writer or of the last reading.
    pub protection: Option<Protection>,
    /// An attempt to read the archive has ended.
    pub is_archive_checked: bool,
    /// The last catalog that could be read.
    pub archive: Option<ArchiveSummary>,
    /// Why the archive cannot be read now.
    pub archive_failure: Option<Finding>,
    /// What the agent's own lookups and verifications have found, and the catalog may not have.
    pub damage: Vec<DamagedFiles>,
    /// A sample of the files was looked up.
    pub has_sampled: bool,
    /// When the verification after the last recorded one was due.
    pub verification_due: Option<UnixMillis>,

    /// The last check of the source's cluster.
    pub source: Option<SourceReport>,
    pub jobs: Vec<JobFacts>,
    /// When each job had last run as this process started.
    pub inherited_runs: BTreeMap<Job, Option<u64>>,
    pub queue: JobQueue,
    pub replicas: Vec<ReplicaFacts>,
    /// The results of the checks that have a task of their own.
    pub observed: Observations,
    /// `milvus.max-unflushed`.
    pub max_unflushed: Option<Period>,
    /// Why that limit does not hold.
    pub flush_trouble: Option<Trouble>,
    /// Before that, no trouble may only mean that no flush was tried yet.
    pub has_had_flush_trouble: bool,
}

/// What the agent of this process does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Phase {
    /// The backup has neither watched the source nor failed yet.
    #[default]
    Starting,
    Running,
    /// The backup's last run failed.
    Failed,
    /// The backup waits until another writer stops.
    Standby,
    /// There is none: the process is a console.
    Absent,
}

/// What alarms need of a catalog.
#[derive(Debug, Clone, Default)]
pub(crate) struct ArchiveSummary {
    pub evidence: Evidence,
    pub trace: Option<AgentTrace>,
    /// The last verification, or the creation of the archive.
    pub verified_at: UnixMillis,
    pub last_drill: Option<Past<Drilled>>,
    pub drill_succeeded_at: Option<UnixMillis>,
    pub has_milvus: bool,
    pub archives_objects: bool,
}

/// The result of the checks of `eyrie doctor` on the source.
#[derive(Debug, Clone, Default)]
pub struct SourceReport {
    /// Why no member responds.
    pub unreachable: Option<String>,
    /// The critical findings that do not follow from that.
    pub findings: Vec<CriticalFinding>,
    /// Whether the findings stand for the cluster: a first check confirms none, and so cannot show that stored ones have ended.
    pub is_settled: bool,
}

/// A critical finding of `eyrie doctor`.
#[derive(Debug, Clone)]
pub struct CriticalFinding {
    /// The finding's stable name.
    pub kind: &'static str,
    /// An endpoint, a member or `cluster`.
    pub about: String,
    /// The problem.
    pub what: String,
    /// What resolves it.
    pub next: String,
}

/// A job and its last run.
#[derive(Debug, Clone)]
pub(crate) struct JobFacts {
    pub job: Job,
    pub is_scheduled: bool,
    /// The last run was before this process started. An agent on another machine may have found something since.
    pub is_inherited: bool,
    pub last: JobState,
}

/// The jobs that run or should run.
#[derive(Debug, Clone, Default)]
pub(crate) struct JobQueue {
    pub running: Option<Job>,
    /// Time since any job started, advanced or ended.
    pub idle_ms: u64,
    pub waiting: Vec<WaitingJob>,
}

/// A job that is due and not paused.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WaitingJob {
    pub job: Job,
    pub waited_ms: u64,
    /// The interval of its schedule.
    pub period_ms: u64,
}

impl Facts {
    /// The stored catalog and findings, this process's own checks, and the writer's lead on the last reading.
    pub(super) fn to_evidence(&self) -> Evidence {
        let stored = self.archive.as_ref().map(|archive| &archive.evidence);
        let is_emptied = matches!(self.archive_failure, Some(Finding::ArchiveEmptied(_)));
        let mut evidence = Evidence {
            protection: if is_emptied { None } else { self.protection.clone() },
            findings: self.archive_failure.iter().chain(stored.iter().flat_map(|one| &one.findings)).cloned().collect(),
            accepted: stored.map(|stored| stored.accepted.clone()).unwrap_or_default(),
            lag_ms: (self.phase == Phase::Running && self.silence_ms.is_some()).then_some(self.lag_ms),
        };
        let findings = &mut evidence.findings;
        findings.extend((!self.is_archive_checked).then_some(Finding::Stopped(Stop::Unread)));

        let own = self.observe();
        let has_report = self.trace().is_some_and(AgentTrace::has_current_report);
        if !self.is_writer() {
            findings.extend(self.trace().and_then(AgentTrace::find_stop).map(Finding::Stopped));
            findings.extend(self.damage.iter().cloned().map(Finding::FilesDamaged));
        }
        for name in self.replicas.iter().map(|replica| replica.name.clone()) {
            let why = match self.is_writer() {
                true if own.has_run(&Check::Replica(name.clone())) => continue,
                true => "the agent has not copied to it yet",
                false if has_report => continue,
                false => "no agent copies to it",
            };
            findings.push(Finding::Replica { name, fault: ReplicaFault::Unreadable(why.into()) });
        }
        evidence.add_observations(&own, self.list_stored());
        evidence
    }

    /// What the archive should say of this agent's findings; `None` before the archive was read.
    pub(crate) fn to_report(&self) -> Option<Reported> {
        let notified = self.notified.clone()?;
        let mut findings = self.observe().after(&self.list_stored());
        findings.retain(|finding| finding.check().is_some());
        Some(Reported { findings, notified, poll_secs: self.poll_secs })
    }

    /// Whether this process writes the archive, or tries to.
    pub(super) fn is_writer(&self) -> bool {
        !matches!(self.phase, Phase::Standby | Phase::Absent)
    }

    pub(crate) fn trace(&self) -> Option<&AgentTrace> {
        self.archive.as_ref()?.trace.as_ref()
    }

    pub(super) fn has_milvus(&self) -> bool {
        self.has_seen_milvus || self.archive.as_ref().is_some_and(|archive| archive.has_milvus)
    }

    /// Whether the source has not responded for longer than an election or a restart takes.
    pub(super) fn is_source_silent(&self) -> bool {
        let is_unreachable = self.source.as_ref().is_some_and(|report| report.unreachable.is_some());
        match (self.phase, self.silence_ms) {
            (Phase::Running, None) => true,
            (Phase::Running, Some(silence_ms)) => {
                let is_long = silence_ms >= SILENCE_MAX_MS;
                self.is_disconnected && (is_long || self.lag_ms > self.lag_limit_ms) || is_unreachable && is_long
            }
            _ => is_unreachable,
        }
    }

    fn list_stored(&self) -> Vec<Finding> {
        let mut stored = self.trace().map(|trace| trace.list_stored(self.is_writer())).unwrap_or_default();
        let is_configured = |name: &String| self.replicas.iter().any(|replica| replica.name == *name);
        stored.retain(|finding| match finding.check() {
            _ if !self.is_writer() => true,
            Some(Check::Replica(name) | Check::Lock(Some(name)) | Check::Job(_, Some(name)))
                if !is_configured(&name) =>
            {
                false
            }
            check => check.is_some_and(|check| !self.unused_checks.contains(&check)),
        });
        stored
    }

    fn observe(&self) -> Observations {
        let mut all = self.observed.clone();
        if self.archive.is_some() {
            all.set(Check::Setup, self.risks.iter().filter(|_| self.has_milvus()).cloned());
        }
        if self.source.is_some() || self.phase == Phase::Running {
            let checked = self.source.as_ref().and_then(|report| report.unreachable.clone());
            let cause = checked.or(self.trouble.clone()).unwrap_or_else(|| "it does not respond".into());
            all.set(Check::Store, self.is_source_silent().then_some(Finding::Store(StoreFault::Unreadable(cause))));
        }
        if let Some(report) = self.source.as_ref().filter(|report| report.is_settled) {
            all.set(Check::Cluster, report.findings.iter().map(CriticalFinding::to_finding));
        }
        if self.is_writer() {
            self.observe_own_work(&mut all);
        }
        all
    }
}

impl CriticalFinding {
    fn to_finding(&self) -> Finding {
        let what = format!("{}: {}", self.about, self.what);
        Finding::ClusterCritical { rule: self.kind.into(), what, next: self.next.trim_end_matches('.').into() }
    }
}

impl ArchiveSummary {
    pub(crate) fn of(reading: &Reading) -> Self {
        let catalog = &reading.catalog;
        Self {
            evidence: Evidence::of(reading),
            trace: Some(AgentTrace::of(catalog)),
            verified_at: catalog.verifications().last().map_or(catalog.opened_at_ms(), |last| last.at_ms),
            last_drill: catalog.drills().last().cloned(),
            drill_succeeded_at: catalog.drills().iter().rfind(|drill| drill.what.ok).map(|drill| drill.at_ms),
            has_milvus: catalog.has_milvus(),
            archives_objects: catalog.current().source.objects,
        }
    }

    /// Whether the stored catalog is damaged. What the writer has in memory then says nothing about a restore.
    pub(crate) fn has_damaged_catalog(&self) -> bool {
        self.evidence.findings.iter().any(|finding| matches!(finding, Finding::CatalogDamaged(_)))
    }
}
