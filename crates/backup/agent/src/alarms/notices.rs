//! What the notices about each kind of alarm say, and how long an alarm may last without one.

use eyrie_catalog::assessment::{AlarmKind, Level};

use crate::notify::Severity;

/// A restart of Milvus takes less.
const MILVUS_RESTART_MS: u64 = 120_000;
/// The user who sets up a backup sees its risks on the screen, and the agent first tries a drill by itself.
const SETUP_MS: u64 = 30 * 60_000;

/// The notices about a kind of alarm.
pub(super) struct NoticeTexts {
    pub(super) event: &'static str,
    pub(super) severity: Severity,
    pub(super) end_event: &'static str,
    pub(super) resolution: &'static str,
    /// The alarm is notified once it has lasted this long.
    pub(super) patience_ms: u64,
}

pub(super) fn describe_notices(kind: AlarmKind) -> NoticeTexts {
    // Long because it is a table.
    use AlarmKind::*;
    let (event, resolution) = match kind {
        ArchiveEmptied => ("archive-emptied", "The archive has its catalog again."),
        ArchiveUnreachable => ("archive-unreachable", "The archive can be read again."),
        MilvusMoved => ("milvus-moved", "The agent and Milvus use the same etcd, bucket and queue again."),
        Damaged => ("archive-damaged", "No known damage affects the newest point in time any more."),
        HistoryDamaged => ("archive-damaged", "The damaged files were repaired, or have expired."),
        BucketDamaged => ("bucket-damaged", "Milvus's bucket has all needed files again."),
        ObjectsMissing => ("objects-missing", "The newest point in time is no longer missing objects."),
        Stopped => ("tail-broke", "Continuous backup is running again."),
        SourceUnreachable => ("source-unreachable", "The source responds again."),
        SourceReplaced => ("history-broke", "The backup continues with the present etcd."),
        NeverBackedUp => ("never-backed-up", "A point in time can be restored now."),
        Behind => ("backup-behind", "The backup is no longer behind."),
        DrillFailed => ("drill-failed", "A drill (test restore) has succeeded."),
        KeyUnknown => ("key-unknown", "A drill has shown that all private keys are there."),
        NotUnderstood => ("not-understood", "All collections are understood again."),
        ClusterCritical => ("cluster-critical", "This finding about the source no longer applies."),
        JobsLate => ("jobs-late", "Scheduled jobs run again."),
        JobFailed => ("job-failed", "The job no longer fails."),
        SourceEmptied | SourceLostData => (
            "source-lost-data",
            "The source has data again, or the loss was acknowledged or has expired. Check that nothing is still missing.",
        ),
        CollectionUnnamed => {
            ("source-lost-data", "The collection's key is in etcd again, or its loss was acknowledged.")
        }
        RowsStoredWrongly => ("source-lost-data", "The wrong rows were undone or acknowledged."),
        RestoreIncomplete | WritesLost => {
            ("source-lost-data", "The metadata store was replaced, or the loss was acknowledged.")
        }
        QueueGap => ("queue-gap", "The gap was acknowledged, or is over a day old."),
        RestoreUnverified => ("restore-unverified", "The check of the restore has ended."),
        MilvusUnreachable => ("milvus-unreachable", "Milvus responds again."),
        LoginRejected => ("login-rejected", "Milvus no longer rejects the login."),
        MetadataOnly => ("metadata-only", "Milvus's rows are backed up now, or the risk was accepted."),
        QueueNotArchived => ("queue-not-archived", "The message queue is archived again."),
        NotLocked => ("not-locked", "The files are locked, or `object-lock` is no longer set."),
        FlushFailed => ("flush-failed", "No flush is failing any more."),
        RowsBehind => ("rows-behind", "No rows are overdue for a flush any more."),
        ReplicaBehind => ("replica-behind", "The replica is up to date again."),
        ReplicaDamaged => ("replica-damaged", "The replica has no known damage any more."),
        ReplicaJobFailed => ("replica-job-failed", "The jobs of the replica no longer fail."),
        LogicalIncomplete => ("logical-incomplete", "The last logical backup is complete."),
        Unverified => ("unverified", "The archive was verified."),
        Undelivered => ("undelivered", "Notifications reach the receiver again."),
        Untested => ("untested", "A restore was tested."),
        OpenRisk => ("open-risk", "The risk has ended, or was accepted."),
    };
    let severity = match (kind, kind.level()) {
        // these are retried automatically
        (Stopped | JobFailed, _) => Severity::Warning,
        // data is lost already
        (HistoryDamaged | WritesLost, _) | (_, Level::Critical) => Severity::Critical,
        (_, Level::Warning) => Severity::Warning,
    };
    let end_event = match kind {
        JobFailed | DrillFailed | LogicalIncomplete => "job-recovered",
        _ => "alarm-ended",
    };
    let patience_ms = match kind {
        MilvusUnreachable => MILVUS_RESTART_MS,
        MetadataOnly | Untested | OpenRisk => SETUP_MS,
        _ => 0,
    };
    NoticeTexts { event, severity, end_event, resolution, patience_ms }
}
