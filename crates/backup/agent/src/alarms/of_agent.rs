//! The alarms about the agent's own work. They say nothing about whether a restore would succeed now.

use eyrie_archive::limits::WRITER_QUIET;
use eyrie_archive::wording::duration;

use super::facts::{Facts, JobFacts, Phase, WaitingJob};
use super::health::AlarmContext;
use super::wording::unflushed_collections;
use super::{Alarm, AlarmKind};
use crate::job_history::JobResult;
use crate::jobs::Job;

/// Time in which the archive is checked after the backup failed, so that the notice names the cause. Less than the
/// pause before a restart.
const DIAGNOSIS_MS: u64 = 1000;
/// Milvus flushes after ten minutes by default, and stores the checkpoint up to some minutes later.
const UNFLUSHED_MAX_MS: u64 = 15 * 60_000;
/// A job may always wait this long.
const JOB_WAIT_MIN_MS: u64 = 60_000;
/// A job may wait this long for another one that makes progress, which can take hours.
const JOB_WAIT_MAX_MS: u64 = 6 * 3_600_000;

impl AlarmContext<'_> {
    /// Each of the methods below returns the alarm of its name, if that applies.
    pub(super) fn list_for_agent(&self) -> Vec<Alarm> {
        let single = [
            self.stopped(),
            self.jobs_late(),
            self.metadata_only(),
            self.flush_failed(),
            self.rows_behind(),
            self.unverified(),
        ];
        let of_jobs = self.facts.jobs.iter().filter_map(job_failed);
        let of_replicas = self.facts.replicas.iter().filter_map(|replica| replica.job_failed(self.facts));
        single.into_iter().flatten().chain(of_jobs).chain(of_replicas).collect()
    }

    pub(super) fn stopped(&self) -> Option<Alarm> {
        let facts = self.facts;
        let sentence = format!("No backup is running. {}", self.describe_loss());
        match facts.phase {
            Phase::Failed => {
                let advice = format!("Cause: {}", facts.trouble.as_deref().unwrap_or("unknown"));
                let alarm = Alarm::new(AlarmKind::Stopped, sentence, advice);
                Some(Alarm { is_expected: facts.phase_ms < DIAGNOSIS_MS, ..alarm })
            }
            _ if !facts.is_archive_checked => Some(Alarm::new(
                AlarmKind::Stopped,
                "The archive has not been read yet.",
                "If this alarm continues, read the log.",
            )),
            Phase::Running if facts.is_catching_up && facts.phase_ms < facts.lag_limit_ms => {
                self.starting().map(|alarm| Alarm { is_expected: true, ..alarm })
            }
            Phase::Running => None,
            Phase::Starting => self.starting(),
            Phase::Standby | Phase::Absent => {
                // a record from the future is no sign of activity
                let quiet_ms = facts.now.0.abs_diff(facts.archive.as_ref()?.written_at.0);
                let alarm = Alarm::new(AlarmKind::Stopped, sentence, "Start the backup:").with_command("agent");
                (u128::from(quiet_ms) >= WRITER_QUIET.as_millis()).then_some(alarm)
            }
        }
    }

    /// Without a restorable point, `behind` says more; so does `source_unreachable` once the source has failed.
    fn starting(&self) -> Option<Alarm> {
        let facts = self.facts;
        let has_failed =
            facts.is_disconnected || facts.source.as_ref().is_some_and(|report| report.unreachable.is_some());
        if self.metadata_rpo_ms().is_none() || (has_failed && self.is_source_silent()) {
            return None;
        }
        let sentence =
            format!("The backup is starting, and has not caught up with the source yet. {}", self.describe_loss());
        Some(Alarm::new(AlarmKind::Stopped, sentence, "If this alarm continues, read the agent's log."))
    }

    fn jobs_late(&self) -> Option<Alarm> {
        let names: Vec<&str> = late_jobs(self.facts).iter().map(|job| job.name()).collect();
        if names.is_empty() {
            return None;
        }
        let queue = &self.facts.queue;
        let advice = match queue.running {
            Some(job) => format!(
                "The job {} is running, and made its last progress {} ago. Wait for that job, or restart the agent.",
                job.name(),
                duration(queue.idle_ms)
            ),
            None => "Restart the agent.".into(),
        };
        Some(Alarm::new(AlarmKind::JobsLate, format!("Scheduled jobs are overdue: {}.", names.join(", ")), advice))
    }

    fn metadata_only(&self) -> Option<Alarm> {
        let archive = self.facts.archive.as_ref()?;
        let has_milvus = archive.has_milvus || self.facts.has_seen_milvus;
        (has_milvus && !archive.archives_objects).then(|| {
            Alarm::new(
                AlarmKind::MetadataOnly,
                "Only metadata is protected. Milvus's rows are not archived.",
                "Add the section `milvus` to the configuration, or use `eyrie up --milvus-bucket ADDRESS`.",
            )
        })
    }

    fn flush_failed(&self) -> Option<Alarm> {
        // what was known before the backup stopped may be outdated
        if self.facts.phase != Phase::Running {
            return None;
        }
        let trouble = self.facts.flush_trouble.as_ref()?;
        let sentence = format!("A restore may lose more than `milvus.max-unflushed` allows: {}.", trouble.effect());
        let advice = format!("Cause: {}. Next: {}.", trouble.cause(), trouble.next_step());
        Some(Alarm::new(AlarmKind::FlushFailed, sentence, advice))
    }

    fn rows_behind(&self) -> Option<Alarm> {
        let unflushed = &self.protection?.unflushed;
        let overdue = unflushed.iter().take_while(|one| one.behind_ms > UNFLUSHED_MAX_MS).count();
        (overdue > 0).then(|| {
            let sentence = format!(
                "Milvus has not flushed for longer than usual. A restore would lose the last inserts and deletes of {}.",
                unflushed_collections(&unflushed[..overdue])
            );
            let advice = "Flush these collections in Milvus. If that does not help, read the logs of Milvus's data \
                          nodes.";
            Alarm::new(AlarmKind::RowsBehind, sentence, advice)
        })
    }

    fn unverified(&self) -> Option<Alarm> {
        (self.facts.now.since(self.facts.verification_due?) > JOB_WAIT_MAX_MS && !is_verifying(self.facts)).then(|| {
            Alarm::new(AlarmKind::Unverified, "The archive was not verified on time.", "Verify it now:")
                .with_command("backup verify --sample 5%")
        })
    }
}

/// A job without a schedule never runs again, so its failure would never end. A drill can also be run by hand.
fn job_failed(known: &JobFacts) -> Option<Alarm> {
    let name = known.job.name();
    let detail = known.last.detail.as_deref().unwrap_or("unknown");
    let alarm = match known.last.result {
        JobResult::Failed if known.last.is_retried && known.job.raises_alarm(known.is_scheduled) => {
            let retry = if known.is_scheduled { ", and will be retried" } else { "" };
            Alarm::new(AlarmKind::JobFailed, format!("The job {name} failed{retry}."), format!("Cause: {detail}"))
        }
        JobResult::Damaged if known.job == Job::Logical && known.is_scheduled => Alarm::new(
            AlarmKind::LogicalIncomplete,
            "The last logical backup is incomplete.",
            format!("Cause: {detail}"),
        ),
        _ => return None,
    };
    Some(Alarm { subject: name.into(), ..alarm })
}

/// Whether a verification runs and makes progress. That of a large sample can take hours.
fn is_verifying(facts: &Facts) -> bool {
    matches!(facts.queue.running, Some(Job::Verify | Job::VerifyData)) && facts.queue.idle_ms <= JOB_WAIT_MAX_MS
}

/// A job is late if it has missed a further run while no job made progress, or if it has waited very long for anything
/// but a verification.
pub(super) fn late_jobs(facts: &Facts) -> Vec<Job> {
    let queue = &facts.queue;
    let is_late = |waiting: &&WaitingJob| {
        let allowed_ms = waiting.period_ms.clamp(JOB_WAIT_MIN_MS, JOB_WAIT_MAX_MS);
        waiting.waited_ms > JOB_WAIT_MAX_MS && !is_verifying(facts) || waiting.waited_ms.min(queue.idle_ms) > allowed_ms
    };
    let stuck = if queue.idle_ms > JOB_WAIT_MAX_MS { queue.running } else { None };
    stuck.into_iter().chain(queue.waiting.iter().filter(is_late).map(|waiting| waiting.job)).collect()
}
