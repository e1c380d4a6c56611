//! What alarms follow from.

use eyrie_archive::catalog::Past;
use eyrie_archive::record::Drilled;
use eyrie_archive::{
    Catalog, Cause, MissingData, Protection, Reading, RevisionPoint, RevisionRange, UnixMillis, Verdict, names,
};
use eyrie_capture::flush::Trouble;

use super::ReplicaFacts;
use crate::job_history::JobState;
use crate::jobs::Job;

/// Everything that is known at one time. Durations are measured by a clock that cannot be set.
#[derive(Debug, Clone, Default)]
pub(crate) struct Facts {
    pub now: UnixMillis,
    /// `agent.healthy-lag-secs`.
    pub lag_limit_ms: u64,
    /// `retention.keep-before-loss` is off.
    pub is_loss_accepted: bool,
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
    pub archive_failure: Option<ArchiveFailure>,
    /// The greatest damage that the catalog or a check reports.
    pub damage: Option<Damage>,
    /// When the verification after the last recorded one was due.
    pub verification_due: Option<UnixMillis>,

    /// The last check of the source's cluster.
    pub source: Option<SourceReport>,
    pub jobs: Vec<JobFacts>,
    pub queue: JobQueue,
    pub replicas: Vec<ReplicaFacts>,
    /// How Milvus has moved away from what the agent follows.
    pub milvus_move: Option<String>,
    /// Why `milvus.max-unflushed` does not hold.
    pub flush_trouble: Option<Trouble>,
}

/// What the agent of this process does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Phase {
    /// It has neither watched the source nor failed yet.
    #[default]
    Starting,
    Running,
    /// Its last run failed.
    Failed,
    /// It waits until another writer stops.
    Standby,
    /// There is none: the process is a console.
    Absent,
}

/// What alarms need of a catalog.
#[derive(Debug, Clone, Default)]
pub(crate) struct ArchiveSummary {
    pub protection: Option<Protection>,
    pub written_at: UnixMillis,
    /// The last verification, or the creation of the archive.
    pub verified_at: UnixMillis,
    pub damage: Option<Damage>,
    /// The times that damaged files have cost, as text.
    pub damaged_times: Vec<String>,
    pub last_drill: Option<Past<Drilled>>,
    pub drill_succeeded_at: Option<UnixMillis>,
    pub has_milvus: bool,
    pub archives_objects: bool,
}

/// Why the archive can't be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ArchiveFailure {
    /// Its catalog is gone.
    Emptied(String),
    /// Its storage failed, or does not respond.
    Unreachable(String),
}

/// Damaged or missing files of the archive.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Damage {
    /// It may affect the newest point in time, the catalog or the object index. Such damage sorts as the greatest.
    pub is_urgent: bool,
    pub files: u64,
    /// One of them, and what is wrong with it.
    pub example: String,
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
    /// Its stable name.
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

impl ArchiveSummary {
    pub(crate) fn of(reading: &Reading) -> Self {
        let catalog = &reading.catalog;
        let timeline = catalog.current();

        let files = (catalog.damaged().count() + reading.damage.len()) as u64;
        let example = catalog.damaged().next().map(|(path, what)| format!("{path}: {what}"));
        let example = example.unwrap_or_else(|| "a record of the catalog".into());

        let protection = catalog.protection();
        let is_data = |path: &str| {
            [names::FULL, names::TAIL, names::ROWS, names::OBJECTS].iter().any(|data| path.starts_with(data))
        };
        let is_urgent = !reading.damage.is_empty()
            || !catalog.damaged().all(|(path, _)| is_data(path.as_str()))
            || protection.newest.as_ref().and_then(Damage::of_point).is_some();

        let roots = timeline.newest_full().and_then(|full| full.taken.milvus_roots.as_ref());
        let summary = timeline.newest_revision().and_then(|revision| timeline.summary_at(revision));
        let has_milvus = roots.is_some_and(|roots| !roots.is_empty())
            || summary
                .map_or(timeline.source.objects && catalog.totals().objects > 0, |known| known.summary.collections > 0);

        Self {
            protection: Some(protection),
            written_at: catalog.head_at_ms(),
            verified_at: catalog.verifications().last().map_or(catalog.opened_at_ms(), |last| last.at_ms),
            damage: (files > 0).then_some(Damage { is_urgent, files, example }),
            damaged_times: if files > 0 { damaged_times(catalog) } else { Vec::new() },
            last_drill: catalog.drills().last().cloned(),
            drill_succeeded_at: catalog.drills().iter().rfind(|drill| drill.what.ok).map(|drill| drill.at_ms),
            has_milvus,
            archives_objects: timeline.source.objects,
        }
    }
}

impl Damage {
    /// The damage that makes a point in time incomplete.
    pub(super) fn of_point(point: &Verdict) -> Option<Self> {
        let example = match (&point.lost, &point.lacks) {
            (Some(cause @ Cause::Damaged { .. }), _) => cause.to_string(),
            (_, Some(lack)) if is_damage(lack) => lack.to_string(),
            _ => return None,
        };
        Some(Self { is_urgent: true, files: 1, example })
    }
}

fn is_damage(lack: &MissingData) -> bool {
    matches!(lack, MissingData::DamagedObjects { .. } | MissingData::DamagedIndex { .. })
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
                RevisionRange::Span(span) if span.lacks.as_ref().is_some_and(is_damage) => {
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
