//! What the archive alone shows to be wrong with a backup. `check` fails for each of these, and the agent's alarms begin
//! from the same conditions.

use std::fmt;

use eyrie_archive::catalog::Past;
use eyrie_archive::record::{CheckState, Drilled, SegmentFault, SegmentFaultKind, WriteCheck};
use eyrie_archive::{Completeness, Period, Protection, Reading, Revision, SourceLoss, TimelineId, UnixMillis, Verdict};
use eyrie_repository::archive::probe::UnusableFiles;
use eyrie_repository::config::Config;
use eyrie_repository::wording::{duration, plural};
use eyrie_repository::write_checks::{advise_on_write_check, describe_write_check};
use eyrie_text::{ProposedCommand, command, command_name};

use crate::Followed;

/// A reason why the backup cannot be relied on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Problem {
    /// The catalog has this damage.
    CatalogDamaged(String),
    /// The bucket lacks files that the catalog names.
    FilesUnusable(UnusableFiles),
    /// Milvus has moved in this way, which only its agent knows.
    MilvusMoved(String),
    /// Waiting for running copies does not complete the newest revision.
    NewestIncomplete,
    /// Milvus's bucket is configured, but not archived.
    MetadataOnly,
    /// The row log does not have the newest writes.
    QueueNotArchived,
    /// The source has lost most of its data.
    SourceLostData,
    /// Milvus writes to these collections, whose keys were deleted.
    Unnamed(Vec<i64>),
    /// Milvus has wrong rows, or may have.
    WrongRows(WrongRows),
    /// The source is a restored store, of which the archive knows nothing yet.
    RestoreNotFollowed,
    /// Milvus was restored, but the source is another store than the restored one.
    StoreNotRestored,
    /// The source has an earlier revision than the archive.
    StoreIsOlder,
    /// The last drill has failed.
    DrillFailed {
        /// The revision that it tested.
        revision: Revision,
        /// What went wrong.
        detail: String,
    },
    /// The current timeline has no complete point in time.
    NeverBackedUp,
    /// The newest complete one is too old.
    Behind {
        /// Its age.
        age_ms: u64,
        /// The limit.
        limit_ms: u64,
    },
    /// Writes that are older than this limit may be lost.
    RowsBehind(Period),
}

/// A reason to distrust the rows that Milvus serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WrongRows {
    /// Milvus has stored rows twice, or not at all.
    Segments(WrongSegments),
    /// Milvus is missing the replayed writes of its restore, or is not known to have them.
    Restore(WriteCheck),
    /// Milvus's queue has lost unflushed writes. The backup works, so `check` only warns.
    Queue(WriteCheck),
}

/// The segments of the current timeline that Milvus has stored wrongly.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrongSegments {
    first: SegmentFault,
    others: u64,
    /// Whether a flush may mend all of them.
    are_skipped: bool,
    /// The flags that name a point in time before them.
    before: Option<String>,
}

/// The limits of one check.
#[derive(Debug, Clone, Copy)]
pub struct CheckLimits {
    /// For the newest complete point in time; default: `agent.healthy-lag-secs`.
    pub max_age: Option<Period>,
    /// For the writes that a restore may lose.
    pub max_row_age: Option<Period>,
}

/// All problems at `now`.
pub fn find_problems(
    config: &Config,
    (reading, protection): (&Reading, &Protection),
    limits: CheckLimits,
    now: UnixMillis,
) -> Vec<Problem> {
    let mut problems: Vec<Problem> =
        reading.damage.iter().map(|damage| Problem::CatalogDamaged(damage.to_string())).collect();

    problems.extend(Followed::read(config).find_move(now).map(Problem::MilvusMoved));

    let is_metadata_only = protection.newest.as_ref().is_some_and(|newest| newest.state == Completeness::MetadataOnly);
    problems.extend(incomplete_point(protection).map(|_| Problem::NewestIncomplete));
    problems.extend((is_metadata_only && config.milvus.is_some()).then_some(Problem::MetadataOnly));
    problems.extend(protection.row_log_problem().map(|_| Problem::QueueNotArchived));
    problems.extend(unaccepted_loss(protection, !config.keeps_before_loss()).map(|_| Problem::SourceLostData));
    problems.extend(unnamed(protection));
    let wrong_rows = WrongRows::list(protection).into_iter().filter(|wrong| !matches!(wrong, WrongRows::Queue(_)));
    problems.extend(wrong_rows.map(Problem::WrongRows));
    problems.extend(failed_drill(reading.catalog.drills().last()));

    // a running backup is always copying the objects of its newest revisions; the age shows if it falls behind
    let limit_ms = limits.max_age.map_or(config.agent.healthy_lag_secs.saturating_mul(1000), Period::millis);
    match protection.metadata_rpo_ms(now) {
        None => problems.push(Problem::NeverBackedUp),
        Some(age_ms) if age_ms > limit_ms => problems.push(Problem::Behind { age_ms, limit_ms }),
        Some(_) => {}
    }
    let is_exceeded = |limit: &Period| protection.unproven_age_ms(now).is_none_or(|age_ms| age_ms > limit.millis());
    problems.extend(limits.max_row_age.filter(is_exceeded).map(Problem::RowsBehind));
    problems
}

/// The newest point in time, if waiting for running copies does not complete it.
pub(super) fn incomplete_point(protection: &Protection) -> Option<&Verdict> {
    protection
        .newest
        .as_ref()
        .filter(|newest| matches!(newest.state, Completeness::ObjectsMissing | Completeness::Lost))
}

pub(super) fn unaccepted_loss(protection: &Protection, is_any_accepted: bool) -> Option<&SourceLoss> {
    if is_any_accepted { None } else { protection.loss.as_ref() }
}

pub(super) fn unnamed(protection: &Protection) -> Option<Problem> {
    (!protection.unnamed.is_empty()).then(|| Problem::Unnamed(protection.unnamed.clone()))
}

pub(super) fn failed_drill(last: Option<&Past<Drilled>>) -> Option<Problem> {
    let Drilled { revision, detail, .. } = &last.filter(|drill| !drill.what.ok)?.what;
    Some(Problem::DrillFailed { revision: *revision, detail: detail.clone() })
}

/// What to do about [`Problem::MilvusMoved`].
pub const MOVED_ADVICE: &str = concat!(
    "Run `",
    command_name!("init"),
    "` with --replace. Or write Milvus's new addresses into the agent's configuration, and restart the agent"
);

/// What to do about [`Problem::Unnamed`]. It introduces the command `backup acknowledge`.
pub const UNNAMED_ADVICE: &str =
    "Do not restart Milvus yet. If you need the rows, first copy them to a new collection with a client. Then run";

impl WrongRows {
    /// All reasons.
    pub fn list(protection: &Protection) -> Vec<Self> {
        let checks = protection.write_checks.iter().filter_map(|check| match check.is_of_restore() {
            true => Some(Self::Restore(check.clone())),
            false => (check.state == CheckState::Missing).then(|| Self::Queue(check.clone())),
        });
        WrongSegments::of(protection).map(Self::Segments).into_iter().chain(checks).collect()
    }

    /// Whether the backup still waits for evidence.
    pub fn is_waiting(&self) -> bool {
        matches!(self, Self::Restore(check) if check.state == CheckState::Waiting)
    }

    /// What to do, without a full stop. `command` writes a command for the user.
    pub fn advise(&self, command: impl Fn(ProposedCommand) -> String) -> String {
        match self {
            Self::Segments(segments) => segments.advise(command),
            Self::Restore(check) | Self::Queue(check) => advise_on_write_check(check, command),
        }
    }
}

impl WrongSegments {
    fn of(protection: &Protection) -> Option<Self> {
        let (first, others) = protection.segment_faults.split_first()?;
        let name = |(timeline, revision): (TimelineId, Option<Revision>)| match revision {
            Some(revision) => format!("--timeline {timeline} --at {revision}"),
            None => format!("--timeline {timeline} --at latest"),
        };
        Some(Self {
            first: first.clone(),
            others: others.len() as u64,
            are_skipped: protection.segment_faults.iter().all(|fault| fault.kind == SegmentFaultKind::Skipped),
            before: protection.before_faults.map(name),
        })
    }

    fn advise(&self, command: impl Fn(ProposedCommand) -> String) -> String {
        let first = match self.are_skipped {
            true => {
                "Do not restart Milvus. Flush that collection, which can fix the problem. If the problem remains, \
                 stop Milvus's clients"
            }
            false => "Stop Milvus's clients",
        };
        let undo = match &self.before {
            Some(flags) => format!(
                "To review and restore the newest point in time before the fault, which loses all later writes, run {}",
                command(command!("recover").and(flags.split(' ')))
            ),
            None => format!("{} shows the points in time that you can restore", command(command!("history"))),
        };
        format!("{first}. {undo}. To keep the rows as they are, run {}", command(command!("acknowledge")))
    }
}

impl fmt::Display for WrongRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Restore(check) | Self::Queue(check) => f.write_str(&describe_write_check(check)),
            Self::Segments(WrongSegments { first, others: 0, .. }) => write!(f, "{first}"),
            Self::Segments(WrongSegments { first, others, .. }) => {
                write!(f, "{first}; Milvus has also stored {} incorrectly", plural(*others, "other segment"))
            }
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CatalogDamaged(damage) => f.write_str(damage),
            Self::FilesUnusable(files) => files.fmt(f),
            Self::MilvusMoved(how) => write!(f, "Milvus has moved, and its new data is NOT backed up: {how}"),
            Self::NewestIncomplete => f.write_str("the newest revision cannot be restored completely"),
            Self::MetadataOnly => f.write_str("Milvus's bucket is configured, but the archive has only metadata"),
            Self::QueueNotArchived => f.write_str("the newest writes in Milvus's message queue are not archived"),
            Self::SourceLostData => f.write_str("the source has lost most of its data"),
            Self::Unnamed(ids) => {
                let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
                write!(
                    f,
                    "Milvus has kept writing to a collection (ID {}) whose key was deleted from etcd. The next start \
                     of Milvus loses this collection, and a restore would be missing its later rows",
                    ids.join(", ")
                )
            }
            Self::WrongRows(wrong) => wrong.fmt(f),
            Self::RestoreNotFollowed => {
                f.write_str("the metadata store was restored, and has not been backed up or verified since")
            }
            Self::StoreIsOlder => f.write_str("the metadata store has older data than the archive"),
            Self::StoreNotRestored => f.write_str(
                "Milvus was restored, but the running metadata store is not the restored one (the restore's receipt \
                 is missing)",
            ),
            Self::DrillFailed { revision, detail } => {
                write!(
                    f,
                    "the last drill (test restore) failed at revision {revision}: {}",
                    detail.trim_end_matches('.')
                )
            }
            Self::NeverBackedUp => f.write_str("no revision of the current timeline can be restored completely"),
            Self::Behind { age_ms, limit_ms } => write!(
                f,
                "the newest restorable point in time is {} old; the limit is {} (--max-age)",
                duration(*age_ms),
                duration(*limit_ms)
            ),
            Self::RowsBehind(limit) => {
                write!(f, "a restore may lose inserts or deletes that are older than {limit} (--max-row-age)")
            }
        }
    }
}
