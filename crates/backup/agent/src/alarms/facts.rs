//! What alarms follow from.

use eyrie_archive::wording::duration;
use eyrie_capture::flush::Trouble;
use eyrie_catalog::assessment::{DamagedFiles, Evidence, Finding, Limits, LockFault, StoreFault};
use eyrie_catalog::catalog::Past;
use eyrie_catalog::record::Drilled;
use eyrie_catalog::{Catalog, Cause, MissingData, Protection, Reading, RevisionPoint, RevisionRange, UnixMillis};

use super::ReplicaFacts;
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
    /// `retention.tail`.
    pub tail_kept_ms: u64,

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
    /// Objects waiting to be copied.
    pub objects_open: u64,
    /// The estimated time for them.
    pub objects_left_ms: Option<u64>,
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
    /// When the verification after the last recorded one was due.
    pub verification_due: Option<UnixMillis>,

    /// The last check of the source's cluster.
    pub source: Option<SourceReport>,
    pub jobs: Vec<JobFacts>,
    pub queue: JobQueue,
    pub replicas: Vec<ReplicaFacts>,
    /// How Milvus has moved away from what the agent follows.
    pub milvus_move: Option<String>,
    /// The copies whose `object-lock` is not known to have an effect.
    pub lock_faults: Vec<LockFault>,
    /// What the last reading of Milvus's keys has not understood.
    pub doubts: Vec<Finding>,
    /// Why `milvus.max-unflushed` does not hold.
    pub flush_trouble: Option<Trouble>,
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
    pub written_at: UnixMillis,
    /// The last verification, or the creation of the archive.
    pub verified_at: UnixMillis,
    /// The times that damaged files have cost, as text.
    pub damaged_times: Vec<String>,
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
    /// The evidence of an agent: the stored catalog, its own checks, and the writer's lead on the last reading.
    pub(super) fn to_evidence(&self) -> Evidence {
        let is_emptied = matches!(self.archive_failure, Some(Finding::ArchiveEmptied(_)));
        let mut findings: Vec<Finding> = self.archive_failure.iter().cloned().collect();
        if !self.is_archive_checked {
            findings.push(Finding::ArchiveUnreadable("it has not been read yet".into(), None));
        }
        findings.extend(self.doubts.iter().cloned());
        findings.extend(self.archive.iter().flat_map(|archive| archive.evidence.findings.clone()));
        findings.extend(self.damage.iter().cloned().map(Finding::FilesDamaged));
        findings.extend(self.milvus_move.clone().map(Finding::MilvusMoved));
        findings.extend(self.lock_faults.iter().cloned().map(Finding::NotLocked));
        findings.extend(
            self.describe_silence().map(|silence| Finding::Store(StoreFault::Unreadable(format!("it {silence}")))),
        );

        let of_cluster = self.source.iter().flat_map(|report| &report.findings);
        findings.extend(of_cluster.map(|finding| Finding::Store(StoreFault::Unhealthy(finding.describe()))));
        // without a schedule, no later check would close the finding
        let of_bucket =
            self.jobs.iter().filter(|job| job.is_scheduled).filter_map(|job| job.last.bucket_damage.as_ref());
        findings.extend(
            of_bucket.map(|damage| Finding::BucketDamaged(format!("Milvus's bucket is damaged: {}", damage.sentence))),
        );
        findings.extend(self.replicas.iter().flat_map(|replica| replica.list_findings(self)));

        Evidence {
            protection: if is_emptied { None } else { self.protection.clone() },
            findings,
            lag_ms: (self.phase == Phase::Running).then_some(self.lag_ms),
        }
    }

    /// A sentence on a source that does not respond, once that has lasted longer than an election or a restart.
    pub(super) fn describe_silence(&self) -> Option<String> {
        let is_unreachable = self.source.as_ref().is_some_and(|report| report.unreachable.is_some());
        match (self.phase, self.silence_ms) {
            (Phase::Running, None) => Some("has not responded yet".into()),
            (Phase::Running, Some(silence_ms)) => {
                let is_long = silence_ms >= SILENCE_MAX_MS;
                let is_known = self.is_disconnected && (is_long || self.lag_ms > self.lag_limit_ms);
                (is_known || is_unreachable && is_long)
                    .then(|| format!("has not responded for {}", duration(silence_ms)))
            }
            _ => is_unreachable.then(|| "does not respond".into()),
        }
    }
}

impl CriticalFinding {
    /// A sentence without a full stop.
    pub(super) fn describe(&self) -> String {
        format!("The source has a critical problem. {}: {}", self.about, self.what)
    }
}

impl ArchiveSummary {
    pub(crate) fn of(reading: &Reading) -> Self {
        let catalog = &reading.catalog;
        let has_damage = catalog.damaged().next().is_some();
        Self {
            evidence: Evidence::of(reading),
            written_at: catalog.head_at_ms(),
            verified_at: catalog.verifications().last().map_or(catalog.opened_at_ms(), |last| last.at_ms),
            damaged_times: if has_damage { damaged_times(catalog) } else { Vec::new() },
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

/// The ranges that can't be restored completely because of damage, each with the times that enclose it.
fn damaged_times(catalog: &Catalog) -> Vec<String> {
    let mut times = Vec::new();
    for line in catalog.spans() {
        let span_at = |index: Option<usize>| match line.stretches.get(index?)? {
            RevisionRange::Span(span) => Some(span),
            RevisionRange::Break(_) => None,
        };
        let time = |word: &str, point: Option<RevisionPoint>| {
            point.and_then(|point| point.at_ms).map(|at| format!(" {word} {at}")).unwrap_or_default()
        };

        for (index, stretch) in line.stretches.iter().enumerate() {
            let (from, to) = match stretch {
                RevisionRange::Span(span) if span.lacks.as_ref().is_some_and(MissingData::is_damage) => {
                    (span.from.revision, Some(span.to.revision))
                }
                RevisionRange::Break(lost) if matches!(lost.cause, Cause::Damaged { .. }) => (lost.from, lost.to),
                _ => continue,
            };
            let to = to.map_or("the end".into(), |to| to.to_string());
            let after = time("after", span_at(index.checked_sub(1)).map(|span| span.to));
            let before = time("before", span_at(Some(index + 1)).map(|span| span.from));
            times.push(format!("revisions {from} to {to} of timeline {}{after}{before}", line.timeline));
        }
    }
    times
}
