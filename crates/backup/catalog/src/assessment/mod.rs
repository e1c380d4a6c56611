//! The one rule for the health of a backup.
//!
//! ```text
//! catalog, with the agent's stored observations ─▶ Evidence ─▶ assess ─▶ answers, and the open findings
//! own observations of files, store, replicas ────────┘
//! ```
//! All answers are yes exactly if the default restore needs no further flag, loses no more than the allowed period, and
//! no finding is open. An alarm is a finding. Commands, notifications and pages differ only in how fresh their evidence
//! is, and in the [questions](Judge::questions) that they ask.

mod alarm;
mod answers;
mod details;
mod evidence;
mod finding;
mod observations;
mod risk;

pub use self::alarm::{AlarmKind, Level};
pub use self::answers::{Answer, Answers, Judge, Question};
pub use self::details::{DamagedFiles, EvidenceDepth, LockFault, ReplicaFault, Stop, StoreFault, Subject, Untested};
pub use self::evidence::Evidence;
pub use self::finding::Finding;
pub use self::observations::{Check, Observations};
pub use self::risk::Risk;
use crate::default_restore::{DefaultRestore, Refusal};
use crate::ids::UnixMillis;
use crate::limits::QUEUE_GAP_OPEN_MS;
use crate::loss::LossCause;
use crate::retention::Period;
use crate::verdict::{Completeness, Protection};

/// What the user allows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Limits {
    /// The period of changes that a restore may lose. `None` for a command that judges only what the archive has.
    pub max_age_ms: Option<u64>,
    /// Like `max_age_ms`, for the writes that no checkpoint of Milvus proves to be archived.
    pub max_row_age: Option<Period>,
    /// Whether a large loss at the source is accepted in advance.
    pub accepts_loss: bool,
    /// Whether Milvus's bucket is configured, so that a point in time must have its objects.
    pub needs_objects: bool,
}

/// The health of a backup at one time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assessment {
    /// The worst answer that any finding gives to each question.
    pub answers: Answers,
    /// The open findings. Those about the newest point in time come first.
    pub findings: Vec<Finding>,
    /// The standing risks that apply, and that the user has accepted.
    pub accepted: Vec<Risk>,
}

impl Assessment {
    /// The answer on which the exit code or the health check of `judge` depends.
    pub fn answer_for(&self, judge: Judge) -> Answer {
        judge.questions().iter().map(|question| self.answers.get(*question)).max().unwrap_or(Answer::Yes)
    }

    /// The findings that keep the answer for `judge` from being yes.
    pub fn findings_for(&self, judge: Judge) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(move |finding| finding.concerns(judge))
    }
}

/// Answers the questions at the time `now`.
pub fn assess(evidence: &Evidence, limits: &Limits, now: UnixMillis) -> Assessment {
    let mut findings = evidence.findings.clone();
    let mut accepted = Vec::new();
    // Where all copies would be lost with the machine, it does not matter where the key is.
    let is_shared = findings.iter().any(|finding| matches!(finding, Finding::Risk(Risk::SharedPlace, _)));
    findings.retain(|finding| match finding {
        Finding::Risk(Risk::LocalKey, _) if is_shared => false,
        Finding::Risk(risk, _) if evidence.accepted.contains(risk) => {
            accepted.push(*risk);
            false
        }
        // The messages may have been lost long before the backup has noticed.
        Finding::QueueGap { continued_ms: Some(continued_ms), .. } => now.since(*continued_ms) < QUEUE_GAP_OPEN_MS,
        _ => true,
    });

    match &evidence.protection {
        Some(protection) => {
            findings.extend(judge_newest_point(protection, limits));
            findings.extend(judge_source(protection, limits));
            findings.extend(judge_age(protection, evidence.lag_ms, limits, now));
        }
        None if findings.iter().any(Finding::hides_archive) => {}
        None => findings.push(Finding::NeverBackedUp),
    }

    findings.sort_by_key(|finding| finding.main_effect().0);
    Assessment { answers: Answers::of(&findings), findings, accepted }
}

fn judge_newest_point(protection: &Protection, limits: &Limits) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(newest) = &protection.newest {
        match newest.state {
            Completeness::ObjectsMissing | Completeness::Lost => {
                findings.push(Finding::NewestIncomplete(Box::new(newest.clone())));
            }
            Completeness::MetadataOnly if limits.needs_objects => findings.push(Finding::ObjectsNotArchived),
            // a running backup is always copying the objects of its newest revisions; the age shows if it falls behind
            Completeness::MetadataOnly | Completeness::ObjectsPending | Completeness::Complete => {}
        }
    }
    findings.extend(protection.row_log_problem().map(Finding::QueueNotArchived));
    findings
}

fn judge_source(protection: &Protection, limits: &Limits) -> Vec<Finding> {
    let mut findings = Vec::new();
    if !limits.accepts_loss
        && let Some(loss) = protection.loss.clone()
    {
        let has_no_point = matches!(protection.default_restore, DefaultRestore::BeforeLoss { is_complete: false, .. });
        let is_chosen = match protection.newest.as_ref().is_some_and(|newest| newest.timeline == loss.timeline) {
            true => loss.cause != LossCause::KeysDeleted,
            false => protection.restored_at_ms.is_some(),
        };
        findings.push(Finding::SourceLost { loss, has_no_point, is_chosen });
    }
    if !protection.unnamed.is_empty() {
        findings.push(Finding::CollectionsUnnamed(protection.unnamed.clone()));
    }
    if !protection.segment_faults.is_empty() {
        let faults = protection.segment_faults.clone();
        findings.push(Finding::SegmentFaults { faults, before: protection.before_faults });
    }
    findings.extend(protection.write_checks.iter().filter_map(Finding::of_write_check));
    findings
}

fn judge_age(protection: &Protection, lag_ms: Option<u64>, limits: &Limits, now: UnixMillis) -> Vec<Finding> {
    let mut findings = Vec::new();
    let has_point = protection.default_restore != DefaultRestore::Refused(Refusal::NoPoint);
    match protection.metadata_rpo_ms(now).filter(|_| has_point) {
        None => findings.push(Finding::NeverBackedUp),
        Some(rpo_ms) => {
            let age_ms = lag_ms.unwrap_or(rpo_ms);
            let exceeded = limits.max_age_ms.filter(|limit_ms| age_ms > *limit_ms);
            findings.extend(exceeded.map(|limit_ms| Finding::Behind { age_ms, limit_ms }));
        }
    }

    let is_log_growing = protection.row_log.as_ref().is_some_and(|log| log.until_ms.is_some() && log.gap.is_none());
    if is_log_growing
        && let (Some(behind_ms), Some(limit_ms)) = (protection.rows_behind_ms, limits.max_age_ms)
        && behind_ms > limit_ms
    {
        findings.push(Finding::RowLogBehind { behind_ms });
    }

    if let Some(limit) = limits.max_row_age
        && protection.unproven_age_ms(now).is_none_or(|age_ms| age_ms > limit.millis())
    {
        findings.push(Finding::RowsBehind(limit));
    }
    findings
}
