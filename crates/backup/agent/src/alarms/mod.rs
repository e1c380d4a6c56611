//! Alarms: the open findings of the assessment, and what is wrong with the agent's own work. No I/O.
//!
//! ```text
//! Facts ─▶ assess ─▶ Health::of ─▶ the console's banner, /healthz, /status, /metrics
//!                               └▶ NoticeTracker ─▶ one notice when an alarm begins, and one when it ends
//! ```

mod facts;
mod health;
mod of_agent;
mod of_findings;
mod replicas;
#[cfg(test)]
mod tests;
mod tracker;
mod wording;

use std::borrow::Cow;

use eyrie_catalog::Protection;
use eyrie_catalog::assessment::{Answers, Assessment};
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

pub(crate) use self::facts::{ArchiveSummary, Facts, JobFacts, JobQueue, Phase, WaitingJob};
pub use self::facts::{CriticalFinding, SourceReport};
pub use self::replicas::ReplicaStatus;
pub(crate) use self::replicas::{ReplicaFacts, ReplicaFailure};
pub(crate) use self::tracker::NoticeTracker;
pub use self::wording::unflushed_collections;
use crate::jobs::Job;
use crate::notify::Severity;

/// The state of the backup at one time.
#[derive(Debug, Clone, Serialize)]
pub struct Health {
    /// Whether the newest point in time can be restored, no alarm is critical, and the agent, if there is one, is the
    /// archive's writer.
    #[serde(rename = "healthy")]
    pub is_healthy: bool,
    /// The answers of the assessment.
    pub answers: Answers,
    #[serde(skip)]
    pub assessment: Assessment,
    /// The number of the archive's files that are known to be damaged.
    #[serde(skip)]
    pub(crate) damaged_files: u64,
    /// The alarms, the worst first.
    pub alarms: Vec<Alarm>,
    /// The period of inserts and deletes that a restore would lose; `None` if that is not known, or if no rows can be
    /// restored.
    pub rows_rpo_ms: Option<u64>,
    /// The period of changes of the metadata that a restore would lose.
    pub metadata_rpo_ms: Option<u64>,
    /// The catalog's verdict; `None` if there is no archive, or it has not been read.
    pub protection: Option<Protection>,
    /// The replicas, in the order of the configuration.
    pub replicas: Vec<ReplicaStatus>,
    /// Whether the archive has the objects of a Milvus.
    #[serde(skip)]
    pub has_rows: bool,
    /// Jobs that should have run.
    #[serde(skip)]
    pub late_jobs: Vec<Job>,
    /// Whether this process is responsible for notices, and knows enough to send them.
    #[serde(skip)]
    may_notify: bool,
}

/// Something that is wrong, and what to do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Alarm {
    #[serde(rename = "state")]
    pub kind: AlarmKind,
    /// The level of its kind.
    pub level: Level,
    /// What is wrong, and what would be lost.
    pub sentence: String,
    /// The cause, or what to do. It introduces `command`, if there is one.
    pub advice: String,
    /// The words between `eyrie` and `--config FILE` of a command that helps.
    #[serde(skip)]
    pub command: Option<&'static str>,
    /// Distinguishes alarms of one kind: the job, the replica, or the kind of finding.
    #[serde(skip)]
    subject: Cow<'static, str>,
    /// The alarm is normal for a short time, so it causes no notice yet.
    #[serde(skip)]
    is_expected: bool,
}

/// How bad an alarm is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Level {
    /// The backup works, but an operator should look.
    Warning,
    /// An operator must act; `/healthz` returns 503.
    Critical,
}

/// The kinds of alarms, the worst first. A cause comes before its consequences.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, VariantArray)]
#[serde(rename_all = "snake_case")]
pub enum AlarmKind {
    /// The archive's catalog is gone.
    ArchiveEmptied,
    /// The archive can't be read.
    ArchiveUnreachable,
    /// Milvus uses another store, bucket or queue than the agent.
    MilvusMoved,
    /// Files of the archive are damaged or missing.
    Damaged,
    /// Milvus's bucket lacks files that Milvus needs.
    BucketDamaged,
    /// The newest point in time can't be restored completely.
    ObjectsMissing,
    /// No backup is running.
    Stopped,
    /// The source does not respond.
    SourceUnreachable,
    /// The source came back without most of what an earlier timeline has.
    SourceEmptied,
    /// Milvus writes to a collection whose key was deleted.
    CollectionUnnamed,
    /// Milvus has stored rows twice, or not at all.
    RowsStoredWrongly,
    /// Milvus is missing writes that its restore has replayed.
    RestoreIncomplete,
    /// No point in time can be restored yet.
    NeverBackedUp,
    /// The newest restorable point in time is too old.
    Behind,
    /// A drill of the newest point in time has failed.
    DrillFailed,
    /// The newest point in time needs a private key that the archive does not name.
    KeyUnknown,
    /// Milvus has stored something that this release does not understand.
    NotUnderstood,
    /// `eyrie doctor` has a critical finding.
    ClusterCritical,
    /// Scheduled jobs do not start or end.
    JobsLate,
    /// The last run of a job failed.
    JobFailed,
    /// Milvus's queue has lost unflushed writes.
    WritesLost,
    /// Milvus's queue has lost messages that the backup had not read.
    QueueGap,
    /// Milvus is not known to have the writes that its restore has replayed.
    RestoreUnverified,
    /// Most collections were dropped at the source.
    SourceLostData,
    /// Damaged files, or a failed drill, affect only earlier points in time.
    HistoryDamaged,
    /// Object Lock is configured for a copy, but its files are not known to be locked.
    NotLocked,
    /// Milvus's rows are not archived.
    MetadataOnly,
    /// The row log does not have the newest writes.
    QueueNotArchived,
    /// `milvus.max-unflushed` does not hold.
    FlushFailed,
    /// Milvus has not flushed rows for longer than usual.
    RowsBehind,
    /// A replica has not been brought up to date for too long.
    ReplicaBehind,
    /// Files of a replica are damaged or missing.
    ReplicaDamaged,
    /// A verification or the retention of a replica failed.
    ReplicaJobFailed,
    /// The last logical backup lacks collections.
    LogicalIncomplete,
    /// A verification is overdue.
    Unverified,
}

impl AlarmKind {
    /// The alarm's name in JSON and in metrics.
    pub fn name(self) -> String {
        serde_json::to_value(self).ok().and_then(|name| name.as_str().map(str::to_owned)).unwrap_or_default()
    }

    pub(crate) fn level(self) -> Level {
        if self <= Self::JobFailed { Level::Critical } else { Level::Warning }
    }

    /// The notices about it; `None` for what follows from the settings, or has a notice of its own.
    fn notices(self) -> Option<NoticeTexts> {
        use Severity::{Critical, Warning};
        let (event, severity, resolution) = match self {
            Self::ArchiveEmptied => ("archive-emptied", Critical, "The archive has its catalog again."),
            Self::ArchiveUnreachable => ("archive-unreachable", Critical, "The archive can be read again."),
            Self::MilvusMoved => {
                ("milvus-moved", Critical, "The agent and Milvus use the same etcd, bucket and queue again.")
            }
            Self::Damaged => {
                ("archive-damaged", Critical, "No known damage affects the newest point in time any more.")
            }
            Self::HistoryDamaged => ("archive-damaged", Critical, "The damaged files were repaired, or have expired."),
            Self::BucketDamaged => ("bucket-damaged", Critical, "Milvus's bucket has all needed files again."),
            Self::ObjectsMissing => {
                ("objects-missing", Critical, "The newest point in time is no longer missing objects.")
            }
            Self::Stopped => ("tail-broke", Warning, "Continuous backup is running again."),
            Self::SourceUnreachable => ("source-unreachable", Critical, "The source responds again."),
            Self::NeverBackedUp => ("never-backed-up", Critical, "A point in time can be restored now."),
            Self::Behind => ("backup-behind", Critical, "The backup is no longer behind."),
            Self::DrillFailed => ("drill-failed", Critical, "A drill (test restore) has succeeded."),
            Self::KeyUnknown => ("key-unknown", Critical, "A drill has shown that all private keys are there."),
            Self::NotUnderstood => ("not-understood", Critical, "All collections are understood again."),
            Self::ClusterCritical => ("cluster-critical", Critical, "This finding about the source no longer applies."),
            Self::JobsLate => ("jobs-late", Critical, "Scheduled jobs run again."),
            Self::JobFailed => ("job-failed", Warning, "The job no longer fails."),
            Self::SourceEmptied | Self::SourceLostData => {
                let severity = if self == Self::SourceEmptied { Critical } else { Warning };
                ("source-lost-data", severity, "The loss was undone or acknowledged, or has expired.")
            }
            Self::CollectionUnnamed => {
                ("source-lost-data", Critical, "The collection's key is in etcd again, or its loss was acknowledged.")
            }
            Self::RowsStoredWrongly => ("source-lost-data", Critical, "The wrong rows were undone or acknowledged."),
            Self::RestoreIncomplete | Self::WritesLost => {
                ("source-lost-data", Critical, "The metadata store was replaced, or the loss was acknowledged.")
            }
            Self::RestoreUnverified => ("restore-unverified", Warning, "The check of the restore has ended."),
            Self::QueueNotArchived => ("queue-not-archived", Warning, "The message queue is archived again."),
            Self::NotLocked => ("not-locked", Warning, "The files are locked, or `object-lock` is no longer set."),
            Self::FlushFailed => ("flush-failed", Warning, "No flush is failing any more."),
            Self::RowsBehind => ("rows-behind", Warning, "No rows are overdue for a flush any more."),
            Self::ReplicaBehind => ("replica-behind", Warning, "The replica is up to date again."),
            Self::ReplicaDamaged => ("replica-damaged", Warning, "The replica has no known damage any more."),
            Self::ReplicaJobFailed => ("replica-job-failed", Warning, "The jobs of the replica no longer fail."),
            Self::MetadataOnly | Self::LogicalIncomplete | Self::Unverified | Self::QueueGap => return None,
        };
        let end_event =
            if matches!(self, Self::JobFailed | Self::DrillFailed) { "job-recovered" } else { "alarm-ended" };
        Some(NoticeTexts { event, severity, end_event, resolution })
    }

    /// Whether the alarm is about the agent's own work, and so follows from no finding.
    pub fn is_about_agent(self) -> bool {
        matches!(
            self,
            Self::Stopped
                | Self::JobsLate
                | Self::JobFailed
                | Self::MetadataOnly
                | Self::FlushFailed
                | Self::RowsBehind
                | Self::ReplicaJobFailed
                | Self::LogicalIncomplete
                | Self::Unverified
        )
    }

    /// Whether nothing is archived while it lasts.
    fn is_outage(self) -> bool {
        matches!(self, Self::ArchiveEmptied | Self::ArchiveUnreachable | Self::Stopped | Self::SourceUnreachable)
    }
}

/// What the notices about a kind of alarm say.
struct NoticeTexts {
    event: &'static str,
    severity: Severity,
    end_event: &'static str,
    resolution: &'static str,
}

impl Level {
    /// The level's name in JSON and in metrics.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl Alarm {
    fn new(kind: AlarmKind, sentence: impl AsRef<str>, advice: impl AsRef<str>) -> Self {
        let sentence = wording::one_line(sentence.as_ref());
        let advice = wording::one_line(advice.as_ref());
        Self { kind, level: kind.level(), sentence, advice, command: None, subject: "".into(), is_expected: false }
    }

    fn with_command(self, command: &'static str) -> Self {
        Self { command: Some(command), ..self }
    }

    /// Sentence, advice and command on one line. `config` is the configuration file, quoted for a shell.
    pub(crate) fn text(&self, config: &str) -> String {
        let command = self.command.map(|words| format!(" eyrie {words} --config {config}")).unwrap_or_default();
        format!("{} {}{command}", self.sentence, self.advice)
    }

    /// Whether `/healthz` lists it.
    pub(crate) fn is_urgent(&self) -> bool {
        self.kind.notices().is_some()
    }
}
