//! The findings about the agent's own work.

use eyrie_archive::wording::duration;
use eyrie_catalog::assessment::{Check, Finding, Observations, ReplicaFault, Risk, Stop, StoreFault};
use eyrie_catalog::record::Unflushed;

use super::facts::{Facts, JobFacts, Phase, SILENCE_MAX_MS, WaitingJob};
use crate::job_history::JobResult;
use crate::jobs::Job;

/// Collections that a sentence names; the others are counted.
const COLLECTIONS_NAMED: usize = 3;
/// After a restore, the backup reads every object once before a point in time is complete, and Milvus has to start.
const SETTLED_AFTER_RESTORE_MS: u64 = 3_600_000;
/// Time in which the archive is checked after the backup failed, so that the notice names the cause. Less than the
/// pause before a restart.
const DIAGNOSIS_MS: u64 = 1000;
/// Milvus flushes after ten minutes by default, and stores the checkpoint up to some minutes later.
const UNFLUSHED_MAX_MS: u64 = 15 * 60_000;
/// Deletes in a collection that is not loaded stay unflushed for 80 seconds, whatever `milvus.max-unflushed` says.
const FLUSH_DELAY_MAX_MS: u64 = 3 * 60_000;
/// A job may always wait this long.
const JOB_WAIT_MIN_MS: u64 = 60_000;
/// A job may wait this long for another one that makes progress, which can take hours.
const JOB_WAIT_MAX_MS: u64 = 6 * 3_600_000;

impl Facts {
    /// Adds the checks that only the archive's writer makes. One that has no result since the start keeps its stored findings.
    pub(super) fn observe_own_work(&self, all: &mut Observations) {
        let unheard = (self.has_milvus() && !self.has_receiver && self.poll_secs.is_none())
            .then(|| Finding::Risk(Risk::NoReceiver, String::new()));
        let single = [self.find_stop().map(Finding::Stopped), self.find_late_jobs(), self.find_overdue_flushes()];
        let further = [self.is_unverified().then_some(Finding::Unverified), unheard, self.failed_heartbeat.clone()];
        all.set(Check::Agent, single.into_iter().chain(further).flatten().chain(self.undelivered.iter().cloned()));

        if self.has_sampled || !self.damage.is_empty() {
            all.set(Check::Files, self.damage.iter().cloned().map(Finding::FilesDamaged));
        }
        // what was known before the backup stopped may be outdated
        let trouble = self.flush_trouble.as_ref().filter(|_| self.phase == Phase::Running);
        let is_known = self.has_had_flush_trouble || self.phase_ms >= self.lag_limit_ms;
        if trouble.is_some() || self.phase == Phase::Running && is_known {
            let failed = trouble.map(|trouble| Finding::FlushFailed {
                effect: format!("{}: {}", trouble.effect(), trouble.cause()),
                next: trouble.next_step().to_string(),
            });
            all.set(Check::Flushes, failed);
        }
        self.jobs.iter().for_each(|job| job.observe(all));
        self.replicas.iter().for_each(|replica| replica.observe(all));
    }

    /// Whether a finding is normal at this time, so that it causes no notice yet.
    pub(super) fn is_expected(&self, finding: &Finding) -> bool {
        let is_new = self.phase_ms < self.lag_limit_ms;
        let restored_at_ms = self.protection.as_ref().and_then(|known| known.restored_at_ms);
        let follows_restore = restored_at_ms.is_some_and(|at_ms| self.now.since(at_ms) < SETTLED_AFTER_RESTORE_MS);
        match finding {
            Finding::Stopped(Stop::Failed(_)) => self.phase_ms < DIAGNOSIS_MS,
            Finding::Stopped(_) | Finding::Behind { .. } => is_new,
            Finding::NeverBackedUp => is_new || follows_restore,
            Finding::MilvusSilent(_) => follows_restore,
            Finding::Store(StoreFault::Unreadable(_)) => {
                self.phase == Phase::Running && self.silence_ms.is_none() && self.phase_ms < SILENCE_MAX_MS
            }
            Finding::Replica { fault: ReplicaFault::Unreadable(_), .. } => true,
            _ => finding.is_waiting() && follows_restore,
        }
    }

    fn find_stop(&self) -> Option<Stop> {
        let is_starting = match self.phase {
            Phase::Failed => return Some(Stop::Failed(self.trouble.clone().unwrap_or_else(|| "unknown".into()))),
            Phase::Running => self.is_catching_up && self.phase_ms < self.lag_limit_ms,
            _ => true,
        };
        // Without a restorable point, `never_backed_up` says more; so does `source_unreachable` once the source has failed.
        let has_point = self.protection.as_ref().is_some_and(|known| known.metadata_until_ms.is_some());
        let has_failed =
            self.is_disconnected || self.source.as_ref().is_some_and(|report| report.unreachable.is_some());
        (is_starting && has_point && !(has_failed && self.is_source_silent())).then_some(Stop::Starting)
    }

    fn find_late_jobs(&self) -> Option<Finding> {
        let jobs: Vec<String> = late_jobs(self).iter().map(|job| job.name().into()).collect();
        (!jobs.is_empty()).then(|| Finding::JobsLate { jobs, running: self.queue.running.map(|job| job.name().into()) })
    }

    fn find_overdue_flushes(&self) -> Option<Finding> {
        let unflushed = &self.protection.as_ref()?.unflushed;
        let configured_ms = self.max_unflushed.map(|limit| limit.millis().saturating_add(FLUSH_DELAY_MAX_MS));
        let limit_ms = configured_ms.unwrap_or(u64::MAX).min(UNFLUSHED_MAX_MS);
        let overdue = unflushed.iter().take_while(|one| one.behind_ms > limit_ms).count();
        (overdue > 0).then(|| Finding::FlushesOverdue(unflushed_collections(&unflushed[..overdue])))
    }

    fn is_unverified(&self) -> bool {
        self.verification_due.is_some_and(|due| self.now.since(due) > JOB_WAIT_MAX_MS) && !is_verifying(self)
    }
}

impl JobFacts {
    /// A job without a schedule never runs again, so its findings would never end. A drill can also be run by hand.
    fn observe(&self, all: &mut Observations) {
        let Self { job, is_scheduled, is_inherited, last } = self;
        let cause = || last.detail.clone().unwrap_or_else(|| "unknown".into());
        let finding = match last.result {
            JobResult::Failed if last.is_retried && job.raises_alarm(*is_scheduled) => {
                Some(Finding::JobFailed { job: job.name().into(), replica: None, cause: cause() })
            }
            JobResult::Damaged if *job == Job::Logical && *is_scheduled => Some(Finding::LogicalIncomplete(cause())),
            _ => None,
        };
        if finding.is_some() || !is_inherited || !is_scheduled {
            all.set(Check::Job(job.name().into(), None), finding);
        }

        let has_result =
            !is_inherited && matches!(last.result, JobResult::Ok | JobResult::Damaged) || last.bucket_damage.is_some();
        if *job == Job::Bucket && (has_result || !is_scheduled) {
            let damage = last.bucket_damage.iter().filter(|_| *is_scheduled);
            let describe =
                |sentence: &String| Finding::BucketDamaged(format!("Milvus's bucket is damaged: {sentence}"));
            all.set(Check::Bucket, damage.map(|damage| describe(&damage.sentence)));
        }
    }
}

/// The first collections, each with the period of its writes that are only in Milvus's message queue.
pub fn unflushed_collections(unflushed: &[Unflushed]) -> String {
    let describe = |one: &Unflushed| format!("{} ({})", one.collection, duration(one.behind_ms));
    let named: Vec<String> = unflushed.iter().take(COLLECTIONS_NAMED).map(describe).collect();
    let others = if unflushed.len() > COLLECTIONS_NAMED { " and others" } else { "" };
    format!("{}{others}", named.join(", "))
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
