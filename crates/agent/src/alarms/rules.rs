//! Derives the alarms from the facts.

use eyrie_archive::record::CheckState;
use eyrie_archive::{LossCause, MissingData, Verdict};
use eyrie_repository::archive::point_in_time::format_at;
use eyrie_repository::limits::WRITER_QUIET;
use eyrie_repository::wording::{duration, plural};
use eyrie_text::command;

use super::facts::{ArchiveFailure, Damage, Facts, JobFacts, Phase, WaitingJob};
use super::problems::{self, MOVED_ADVICE, Problem, UNNAMED_ADVICE, WrongRows};
use super::wording::unflushed_collections;
use super::{Alarm, AlarmKind, Health, Level};
use crate::job_history::JobResult;
use crate::jobs::Job;

/// A source may be unreachable this long without an alarm: an election or a restart takes less.
const SILENCE_MAX_MS: u64 = 10_000;
/// Time in which the archive is checked after the backup failed, so that the notice names the cause. Less than the
/// pause before a restart.
const DIAGNOSIS_MS: u64 = 1000;
/// Milvus flushes after ten minutes by default, and stores the checkpoint up to some minutes later.
const UNFLUSHED_MAX_MS: u64 = 15 * 60_000;
/// After a restore, the backup reads every object once before a point in time is complete.
const FIRST_POINT_AFTER_RESTORE_MS: u64 = 3_600_000;
/// A job may always wait this long.
const JOB_WAIT_MIN_MS: u64 = 60_000;
/// A job may wait this long for another one that makes progress, which can take hours.
const JOB_WAIT_MAX_MS: u64 = 6 * 3_600_000;

impl Health {
    /// The state that follows from these facts.
    pub(crate) fn of(facts: &Facts) -> Self {
        let is_emptied = matches!(facts.archive_failure, Some(ArchiveFailure::Emptied(_)));
        let protection = if is_emptied { None } else { facts.protection.clone() };
        let mut health = Self {
            is_healthy: false,
            alarms: Vec::new(),
            rows_rpo_ms: protection.as_ref().and_then(|known| known.rows_rpo_ms(facts.now)),
            metadata_rpo_ms: protection.as_ref().and_then(|known| known.metadata_rpo_ms(facts.now)),
            protection,
            has_rows: facts.archive.as_ref().is_some_and(|archive| archive.archives_objects && archive.has_milvus),
            replicas: facts.replicas.iter().map(|replica| replica.status(facts)).collect(),
            late_jobs: late_jobs(facts),
            may_notify: may_notify(facts),
        };

        let rules = Rules { facts, health: &health };
        let single = [
            rules.archive_failure(),
            rules.milvus_moved(),
            rules.damaged(),
            rules.objects_missing(),
            rules.stopped(),
            rules.source_unreachable(),
            rules.behind(),
            rules.drill_failed(),
            rules.jobs_late(),
            rules.source_lost_data(),
            rules.collection_unnamed(),
            rules.metadata_only(),
            rules.queue_not_archived(),
            rules.flush_failed(),
            rules.rows_behind(),
            rules.unverified(),
        ];
        let mut alarms: Vec<Alarm> = single.into_iter().flatten().collect();
        alarms.extend(facts.jobs.iter().filter_map(job_failed));
        alarms.extend(facts.jobs.iter().filter_map(bucket_damaged));
        alarms.extend(rules.cluster_critical());
        alarms.extend(rules.wrong_rows());
        alarms.extend(facts.replicas.iter().flat_map(|replica| replica.alarms(facts)));
        alarms.sort_by_key(|alarm| alarm.kind);

        health.is_healthy = facts.phase != Phase::Standby && alarms.iter().all(|alarm| alarm.level != Level::Critical);
        health.alarms = alarms;
        health
    }
}

/// Each method returns the alarm of its name, if that applies.
struct Rules<'a> {
    facts: &'a Facts,
    /// Without alarms.
    health: &'a Health,
}

impl Rules<'_> {
    fn archive_failure(&self) -> Option<Alarm> {
        Some(match self.facts.archive_failure.as_ref()? {
            ArchiveFailure::Emptied(cause) => Alarm::new(
                AlarmKind::ArchiveEmptied,
                "The archive was emptied, or its disk is not mounted. Nothing can be restored from it.",
                format!(
                    "Cause: {cause}. Mount the disk, or put the archive's files back. If the files are lost, set \
                     `archive` to a new address and restart the backup."
                ),
            ),
            ArchiveFailure::Unreachable(cause) => Alarm::new(
                AlarmKind::ArchiveUnreachable,
                "The archive cannot be read. New changes may not be protected, and nothing can be restored now.",
                format!("Cause: {cause}"),
            ),
        })
    }

    fn milvus_moved(&self) -> Option<Alarm> {
        let problem = Problem::MilvusMoved(self.facts.milvus_move.clone()?);
        Some(Alarm::new(AlarmKind::MilvusMoved, format!("{problem}."), format!("{MOVED_ADVICE}.")))
    }

    fn damaged(&self) -> Option<Alarm> {
        // the writer's verdict can be seconds ahead of the last reading
        let of_newest = self.incomplete_point().and_then(Damage::of_point);
        let damage = self.facts.damage.as_ref().or(of_newest.as_ref())?;
        if !damage.is_urgent && of_newest.is_none() {
            return Some(self.history_damaged(damage));
        }
        let effect = match self.incomplete_point() {
            Some(_) => "The newest point in time cannot be restored completely.",
            None => "Some points in time may be lost.",
        };
        let sentence = format!("The archive is damaged ({}). {effect}", plural(damage.files, "file"));
        let advice = format!("First problem: {}. See what is affected, and what can be repaired:", damage.example);
        Some(Alarm::new(AlarmKind::Damaged, sentence, advice).with_command("backup verify --read-data"))
    }

    fn history_damaged(&self, damage: &Damage) -> Alarm {
        let times = self.facts.archive.as_ref().map(|archive| &archive.damaged_times[..]).unwrap_or_default();
        let lost = match times {
            [] => String::new(),
            [only] => format!(" Lost or incomplete: {only}."),
            [earlier @ .., last] => {
                format!(" Lost or incomplete: {last}, and {}.", plural(earlier.len() as u64, "earlier range"))
            }
        };
        let files = plural(damage.files, "damaged file");
        let sentence = format!("The archive has {files}. The newest point in time is not affected.{lost}");
        let advice = format!(
            "First problem: {}. This warning ends when the files are repaired or expire. The change log expires after \
             {} (`retention.tail`); other files expire with the last full snapshot that needs them. The job \
             `reconcile` repairs objects that are still in Milvus's bucket. Other files can be repaired only from a \
             replica. See what can be restored:",
            damage.example,
            duration(self.facts.tail_kept_ms)
        );
        Alarm::new(AlarmKind::HistoryDamaged, sentence, advice).with_command("backup list")
    }

    fn objects_missing(&self) -> Option<Alarm> {
        let newest = self.incomplete_point()?;
        let is_damage_alarm = self.damaged().is_some_and(|alarm| alarm.kind == AlarmKind::Damaged);
        if is_damage_alarm && !matches!(newest.lacks, Some(MissingData::Hole { .. })) {
            return None;
        }

        let restorable = self.health.protection.as_ref()?.restorable.as_ref();
        let safe = match restorable {
            Some(point) => format!("Revision {} is the newest complete revision. {}", point.revision, self.loss()),
            None => "No point in time of this timeline is complete.".into(),
        };
        let sentence = format!("The newest point in time, revision {}, {newest}. {safe}", newest.revision);
        let advice = "The backup copies missing objects when they are in Milvus's bucket again. Everything else is \
                      still archived, and you can restore it with --partial. See what can be restored:";
        Some(Alarm::new(AlarmKind::ObjectsMissing, sentence, advice).with_command("backup list"))
    }

    fn stopped(&self) -> Option<Alarm> {
        let facts = self.facts;
        let sentence = format!("No backup is running. {}", self.loss());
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
        if self.health.metadata_rpo_ms.is_none() || (has_failed && self.source_unreachable().is_some()) {
            return None;
        }
        let sentence = format!("The backup is starting, and has not caught up with the source yet. {}", self.loss());
        Some(Alarm::new(AlarmKind::Stopped, sentence, "If this alarm continues, read the agent's log."))
    }

    fn source_unreachable(&self) -> Option<Alarm> {
        let facts = self.facts;
        let checked = facts.source.as_ref().and_then(|report| report.unreachable.as_deref());
        let is_long = |silence_ms| silence_ms >= SILENCE_MAX_MS || facts.lag_ms > facts.lag_limit_ms;
        let mut is_expected = false;
        let sentence = match (facts.phase, facts.silence_ms) {
            (Phase::Running, None) => {
                is_expected = facts.phase_ms < SILENCE_MAX_MS;
                "The source has not responded yet.".into()
            }
            (Phase::Running, Some(silence_ms)) => {
                let is_known = facts.is_disconnected && is_long(silence_ms);
                if !is_known && (checked.is_none() || silence_ms < SILENCE_MAX_MS) {
                    return None;
                }
                format!("The source has not responded for {}.", duration(silence_ms))
            }
            _ => checked.map(|_| "The source does not respond.".to_owned())?,
        };

        let cause = facts.trouble.as_deref().or(checked).map(|cause| format!(" Cause: {cause}")).unwrap_or_default();
        let advice = format!("Check that etcd is running; the backup continues when etcd responds.{cause}");
        let sentence = format!("{sentence} {}", self.loss());
        Some(Alarm { is_expected, ..Alarm::new(AlarmKind::SourceUnreachable, sentence, advice) })
    }

    fn behind(&self) -> Option<Alarm> {
        let facts = self.facts;
        if self.incomplete_point().is_some() || facts.archive_failure.is_some() || !facts.is_archive_checked {
            return None;
        }
        let is_running = facts.phase == Phase::Running;
        let left = facts.objects_left_ms.map(|ms| format!(", in about {}", duration(ms)));
        let advice = match facts.objects_open {
            _ if facts.phase == Phase::Absent => "Read the log of the backup.".into(),
            0 => "Read the agent's log.".into(),
            open => format!("Still to be copied: {}{}.", plural(open, "object"), left.unwrap_or_default()),
        };

        let alarm = match self.health.metadata_rpo_ms {
            None => {
                let sentence = match self.health.protection.as_ref().and_then(|known| known.newest.as_ref()) {
                    Some(newest) if newest.timeline.0 > 1 => {
                        "No backup of the source's current history is complete yet."
                    }
                    _ => "Nothing is protected yet. No backup is complete.",
                };
                match (facts.phase, &facts.archive) {
                    (Phase::Failed, _) => return None,
                    (Phase::Absent, None) => {
                        Alarm::new(AlarmKind::NeverBackedUp, sentence, "Start the backup:").with_command("agent")
                    }
                    _ => Alarm::new(AlarmKind::NeverBackedUp, sentence, advice),
                }
            }
            Some(rpo_ms) => {
                let lag_ms = if is_running { facts.lag_ms } else { rpo_ms };
                if lag_ms <= facts.lag_limit_ms || self.stopped().or(self.source_unreachable()).is_some() {
                    return None;
                }
                Alarm::new(AlarmKind::Behind, format!("The backup is behind. {}", self.loss()), advice)
            }
        };

        let restored_at_ms = self.health.protection.as_ref().and_then(|known| known.restored_at_ms);
        let follows_restore = alarm.kind == AlarmKind::NeverBackedUp
            && restored_at_ms.is_some_and(|at_ms| facts.now.since(at_ms) < FIRST_POINT_AFTER_RESTORE_MS);
        Some(Alarm { is_expected: facts.phase_ms < facts.lag_limit_ms || follows_restore, ..alarm })
    }

    fn drill_failed(&self) -> Option<Alarm> {
        let recorded = self.facts.archive.as_ref().and_then(|archive| archive.last_drill.as_ref());
        let of_job = self.facts.jobs.iter().find(|known| known.job == Job::Drill).map(|known| &known.last);
        let cause = match (problems::failed_drill(recorded), of_job) {
            (Some(Problem::DrillFailed { revision, detail }), _) => format!("revision {revision}: {detail}"),
            (_, Some(last)) if last.result == JobResult::Failed && !last.is_retried => last.detail.clone()?,
            _ => return None,
        };
        let advice = format!("Cause: {}. Fix the cause, then repeat the drill:", cause.trim_end_matches('.'));
        let alarm = Alarm::new(AlarmKind::DrillFailed, "The last drill (test restore) failed.", advice);
        Some(alarm.with_command("backup drill"))
    }

    /// One alarm for each kind of finding.
    fn cluster_critical(&self) -> Vec<Alarm> {
        let mut alarms: Vec<Alarm> = Vec::new();
        for finding in self.facts.source.iter().flat_map(|report| &report.findings) {
            if alarms.iter().all(|alarm| alarm.subject != finding.kind) {
                let sentence = format!("The source has a critical problem. {}: {}.", finding.about, finding.what);
                let alarm = Alarm::new(AlarmKind::ClusterCritical, sentence, &finding.next);
                alarms.push(Alarm { subject: finding.kind.into(), ..alarm });
            }
        }
        alarms
    }

    fn jobs_late(&self) -> Option<Alarm> {
        let names: Vec<&str> = self.health.late_jobs.iter().map(|job| job.name()).collect();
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

    fn source_lost_data(&self) -> Option<Alarm> {
        let protection = self.health.protection.as_ref()?;
        let loss = problems::unaccepted_loss(protection, self.facts.is_loss_accepted)?;
        let advice = format!(
            "To recover the lost data, restore with `--timeline {} --at {}`. If the loss is intended, run \
             `{acknowledge}`. See what can be restored:",
            loss.timeline,
            format_at(loss.at()),
            acknowledge = command!("acknowledge")
        );
        let is_in_timeline = protection.newest.as_ref().is_some_and(|newest| newest.timeline == loss.timeline);
        let is_dropped = loss.cause == LossCause::Dropped || is_in_timeline && loss.cause != LossCause::KeysDeleted;
        let is_rolled_back = !is_in_timeline && protection.restored_at_ms.is_some();
        let kind = if is_dropped || is_rolled_back { AlarmKind::SourceLostData } else { AlarmKind::SourceEmptied };
        let alarm = Alarm::new(kind, format!("The source has lost data: {loss}."), advice);
        Some(alarm.with_command("backup list"))
    }

    fn collection_unnamed(&self) -> Option<Alarm> {
        let sentence = format!("The source has lost data: {}.", problems::unnamed(self.health.protection.as_ref()?)?);
        let alarm = Alarm::new(AlarmKind::CollectionUnnamed, sentence, format!("{UNNAMED_ADVICE}:"));
        Some(alarm.with_command("backup acknowledge"))
    }

    fn wrong_rows(&self) -> Vec<Alarm> {
        let alarms = self.health.protection.iter().flat_map(WrongRows::list).map(|wrong| {
            let kind = match &wrong {
                WrongRows::Segments(_) => AlarmKind::RowsStoredWrongly,
                WrongRows::Restore(check) if check.state == CheckState::Missing => AlarmKind::RestoreIncomplete,
                WrongRows::Restore(_) => AlarmKind::RestoreUnverified,
                WrongRows::Queue(_) => AlarmKind::WritesLost,
            };
            let advice = wrong.advise(|command| format!("`{command}`"));
            let mut alarm = Alarm::new(kind, format!("{wrong}."), format!("{advice}."));

            // each loss of the queue gets its own notification
            if let WrongRows::Queue(check) = &wrong
                && let Some(point) = &check.point
            {
                alarm.subject = point.at.clone().into();
            }
            Alarm { is_expected: wrong.is_waiting(), ..alarm }
        });
        alarms.collect()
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

    fn queue_not_archived(&self) -> Option<Alarm> {
        let protection = self.health.protection.as_ref()?;
        let log = protection.row_log.as_ref()?;
        let is_behind = log.until_ms.is_some() && protection.rows_behind_ms > Some(self.facts.lag_limit_ms);
        let behind = is_behind
            .then(|| "the backup reads or stores the queue's messages more slowly than Milvus writes them".into());
        let cause = protection.row_log_problem().or(behind)?;

        let sentence = format!("The newest writes in Milvus's message queue are not archived. {}", self.loss());
        Some(Alarm::new(AlarmKind::QueueNotArchived, sentence, format!("Cause: {cause}.")))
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
        let unflushed = &self.health.protection.as_ref()?.unflushed;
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

    /// The newest point in time, if waiting for running copies does not complete it.
    fn incomplete_point(&self) -> Option<&Verdict> {
        problems::incomplete_point(self.health.protection.as_ref()?)
    }

    /// A sentence on what a restore would lose, rows first.
    fn loss(&self) -> String {
        let Some(metadata) = self.health.metadata_rpo_ms.map(duration) else {
            return "No complete backup of the source's current state is known.".into();
        };
        match self.health.rows_rpo_ms.map(duration) {
            Some(rows) if self.health.has_rows => {
                let queue = self.health.protection.as_ref().and_then(|known| known.describe_queue());
                let queue = queue.map(|queue| format!("; {queue}")).unwrap_or_default();
                format!(
                    "A restore would lose up to {rows} of inserts and deletes, and the last {metadata} of metadata \
                     changes{queue}."
                )
            }
            None if self.health.has_rows => {
                format!(
                    "A restore would lose an unknown period of inserts and deletes, and the last {metadata} of \
                     metadata changes."
                )
            }
            _ => format!("A restore would lose the changes of the last {metadata}."),
        }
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

/// Without a schedule, no later check would end the alarm.
fn bucket_damaged(known: &JobFacts) -> Option<Alarm> {
    let damage = known.last.bucket_damage.as_ref().filter(|_| known.is_scheduled)?;
    let sentence = format!("Milvus's bucket is damaged: {}.", damage.sentence);
    let advice = "Loaded collections serve queries until Milvus restarts. See what can be repaired:";
    Some(Alarm::new(AlarmKind::BucketDamaged, sentence, advice).with_command("backup heal --dry-run"))
}

/// Whether a verification runs and makes progress. That of a large sample can take hours.
fn is_verifying(facts: &Facts) -> bool {
    matches!(facts.queue.running, Some(Job::Verify | Job::VerifyData)) && facts.queue.idle_ms <= JOB_WAIT_MAX_MS
}

/// A job is late if it has missed a further run while no job made progress, or if it has waited very long for anything
/// but a verification.
fn late_jobs(facts: &Facts) -> Vec<Job> {
    let queue = &facts.queue;
    let is_late = |waiting: &&WaitingJob| {
        let allowed_ms = waiting.period_ms.clamp(JOB_WAIT_MIN_MS, JOB_WAIT_MAX_MS);
        waiting.waited_ms > JOB_WAIT_MAX_MS && !is_verifying(facts) || waiting.waited_ms.min(queue.idle_ms) > allowed_ms
    };
    let stuck = if queue.idle_ms > JOB_WAIT_MAX_MS { queue.running } else { None };
    stuck.into_iter().chain(queue.waiting.iter().filter(is_late).map(|waiting| waiting.job)).collect()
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
