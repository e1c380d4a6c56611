//! Assesses the facts, and collects the alarms.

use eyrie_archive::wording::duration;
use eyrie_catalog::Protection;
use eyrie_catalog::assessment::{Answer, Assessment, Judge, Limits, assess};

use super::facts::{Facts, Phase};
use super::of_agent::late_jobs;
use super::{Health, Level};

impl Health {
    /// The state that follows from these facts.
    pub(crate) fn of(facts: &Facts) -> Self {
        let evidence = facts.to_evidence();
        let limits = Limits { max_age_ms: Some(facts.lag_limit_ms), ..facts.limits };
        let assessment = assess(&evidence, &limits, facts.now);
        let protection = evidence.protection;
        let has_rows = facts.archive.as_ref().is_some_and(|archive| archive.archives_objects && archive.has_milvus);

        let context = AlarmContext { facts, assessment: &assessment, protection: protection.as_ref(), has_rows };
        let mut alarms = context.list_for_findings();
        alarms.extend(context.list_for_agent());
        alarms.sort_by_key(|alarm| alarm.kind);
        let damaged_files = context.find_greatest_damage().map_or(0, |damage| damage.count);

        Self {
            is_healthy: assessment.answer_for(Judge::Backup) == Answer::Yes
                && facts.phase != Phase::Standby
                && alarms.iter().all(|alarm| alarm.level != Level::Critical),
            answers: assessment.answers,
            assessment,
            damaged_files,
            alarms,
            rows_rpo_ms: protection.as_ref().and_then(|known| known.rows_rpo_ms(facts.now)),
            metadata_rpo_ms: protection.as_ref().and_then(|known| known.metadata_rpo_ms(facts.now)),
            protection,
            has_rows,
            replicas: facts.replicas.iter().map(|replica| replica.status(facts)).collect(),
            late_jobs: late_jobs(facts),
            may_notify: may_notify(facts),
        }
    }
}

/// What the sentences of alarms are made from.
pub(super) struct AlarmContext<'a> {
    pub(super) facts: &'a Facts,
    pub(super) assessment: &'a Assessment,
    pub(super) protection: Option<&'a Protection>,
    has_rows: bool,
}

impl AlarmContext<'_> {
    /// The period of metadata changes that a restore would lose; `None` if no point in time is complete.
    pub(super) fn metadata_rpo_ms(&self) -> Option<u64> {
        self.protection?.metadata_rpo_ms(self.facts.now)
    }

    /// A sentence on what a restore would lose, rows first.
    pub(super) fn describe_loss(&self) -> String {
        let (Some(protection), Some(metadata)) = (self.protection, self.metadata_rpo_ms().map(duration)) else {
            return "No complete backup of the source's current state is known.".into();
        };
        if !self.has_rows {
            return format!("A restore would lose the changes of the last {metadata}.");
        }
        let Some(rows) = protection.rows_rpo_ms(self.facts.now).map(duration) else {
            return format!(
                "A restore would lose an unknown period of inserts and deletes, and the last {metadata} of metadata \
                 changes."
            );
        };
        let queue = protection.describe_queue().map(|queue| format!("; {queue}")).unwrap_or_default();
        format!(
            "A restore would lose up to {rows} of inserts and deletes, and the last {metadata} of metadata \
             changes{queue}."
        )
    }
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
