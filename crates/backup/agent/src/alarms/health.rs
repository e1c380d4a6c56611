//! Assesses the facts.

use eyrie_archive::wording::duration;
use eyrie_catalog::Protection;
use eyrie_catalog::assessment::{AlarmKind, Answer, Answers, Assessment, Finding, Judge, Limits, assess};
use serde::Serialize;

use super::ReplicaStatus;
use super::facts::{Facts, Phase};
use super::of_agent::late_jobs;
use crate::assessment::{Advisor, AgentState, AgentTrace, ShownFinding};
use crate::jobs::Job;

/// The state of the backup at one time.
#[derive(Debug, Clone, Serialize)]
pub struct Health {
    /// Whether `status` would succeed, and the agent, if there is one, is the archive's writer.
    #[serde(rename = "healthy")]
    pub is_healthy: bool,
    /// The answers of the assessment.
    pub answers: Answers,
    #[serde(skip)]
    pub assessment: Assessment,
    /// The number of the archive's files that are known to be damaged.
    #[serde(skip)]
    pub(crate) damaged_files: u64,
    /// The findings, the worst first.
    pub alarms: Vec<ShownFinding>,
    /// For each of them, whether it is normal at this time, so that it causes no notice yet.
    #[serde(skip)]
    pub(super) are_expected: Vec<bool>,
    /// The period of inserts and deletes that a restore would lose; `None` if that is not known, or if no rows can be
    /// restored.
    pub rows_rpo_ms: Option<u64>,
    /// The period of changes of the metadata that a restore would lose.
    pub metadata_rpo_ms: Option<u64>,
    /// The catalog's verdict; `None` if there is no archive, or it has not been read.
    pub protection: Option<Protection>,
    /// The replicas, in the order of the configuration.
    pub replicas: Vec<ReplicaStatus>,
    /// Why this agent's backup has failed.
    pub failure: Option<String>,
    /// Whether a backup runs.
    #[serde(skip)]
    pub agent: AgentState,
    /// Whether the archive has the objects of a Milvus.
    #[serde(skip)]
    pub has_rows: bool,
    /// Jobs that should have run.
    #[serde(skip)]
    pub late_jobs: Vec<Job>,
    /// Whether this process is responsible for notices, and knows enough to send them.
    #[serde(skip)]
    pub(super) may_notify: bool,
}

impl Health {
    /// The state that follows from these facts.
    pub(crate) fn of(facts: &Facts) -> Self {
        let evidence = facts.to_evidence();
        let limits = Limits { max_age_ms: Some(facts.lag_limit_ms), ..facts.limits };
        let assessment = assess(&evidence, &limits, facts.now);
        let protection = evidence.protection;

        let agent = match facts.is_writer() {
            true => AgentState::Running,
            false => facts.trace().map_or(AgentState::Unknown, AgentTrace::state),
        };
        let is_backup_running = agent == AgentState::Running;
        let advisor = Advisor { flags: &facts.flags, has_source: true, is_backup_running, is_replica: false };
        let mut findings: Vec<&Finding> = assessment.findings.iter().collect();
        findings.sort_by_key(|finding| (finding.kind().level(), finding.kind()));

        Self {
            is_healthy: assessment.answer_for(Judge::Status) == Answer::Yes && facts.phase != Phase::Standby,
            answers: assessment.answers,
            damaged_files: count_damaged(&assessment.findings),
            alarms: findings.iter().map(|finding| ShownFinding::of(finding, advisor)).collect(),
            are_expected: findings.iter().map(|finding| facts.is_expected(finding)).collect(),
            rows_rpo_ms: protection.as_ref().and_then(|known| known.rows_rpo_ms(facts.now)),
            metadata_rpo_ms: protection.as_ref().and_then(|known| known.metadata_rpo_ms(facts.now)),
            protection,
            has_rows: facts.archive.as_ref().is_some_and(|archive| archive.archives_objects && archive.has_milvus),
            replicas: facts.replicas.iter().map(|replica| replica.status(&assessment, facts)).collect(),
            failure: facts.trouble.clone().filter(|_| facts.phase == Phase::Failed),
            agent,
            late_jobs: late_jobs(facts),
            may_notify: may_notify(facts),
            assessment,
        }
    }

    /// An alarm on one line.
    pub(crate) fn describe(&self, alarm: &ShownFinding) -> String {
        format!("{} Next: {}.", self.explain(alarm), alarm.next)
    }

    /// The sentence of an alarm. One that stops or delays the backup also says what a restore would lose.
    pub fn explain(&self, alarm: &ShownFinding) -> String {
        use AlarmKind::{Behind, ObjectsMissing, QueueNotArchived, SourceUnreachable, Stopped};
        match alarm.kind {
            Stopped | SourceUnreachable | Behind | ObjectsMissing | QueueNotArchived => {
                format!("{} {}", alarm.to_sentence(), self.describe_loss())
            }
            _ => alarm.to_sentence(),
        }
    }

    /// A sentence on what a restore would lose, rows first.
    fn describe_loss(&self) -> String {
        let Some(metadata) = self.metadata_rpo_ms.map(duration) else {
            return "No complete backup of the source's current state is known.".into();
        };
        let rows = match self.rows_rpo_ms {
            _ if !self.has_rows => return format!("A restore would lose the changes of the last {metadata}."),
            Some(rows_ms) => format!("up to {}", duration(rows_ms)),
            None => "an unknown period".into(),
        };
        format!("A restore would lose {rows} of inserts and deletes, and the last {metadata} of metadata changes.")
    }
}

/// Several findings may be about the same files.
fn count_damaged(findings: &[Finding]) -> u64 {
    let records = findings.iter().filter(|finding| matches!(finding, Finding::CatalogDamaged(_))).count() as u64;
    let files = findings.iter().map(|finding| match finding {
        Finding::FilesDamaged(files) => files.count,
        other => u64::from(other.kind() == AlarmKind::Damaged),
    });
    files.fold(records, u64::max)
}

/// A new agent first reads the state, so that it does not report the end of an alarm that still applies.
fn may_notify(facts: &Facts) -> bool {
    match facts.phase {
        Phase::Standby | Phase::Absent => false,
        Phase::Failed => true,
        Phase::Running if facts.is_archive_checked && facts.source.is_some() => true,
        Phase::Starting | Phase::Running => facts.phase_ms >= facts.lag_limit_ms,
    }
}
