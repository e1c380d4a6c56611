//! The alarm of each finding. A finding has none only while another alarm says the same.

use eyrie_archive::wording::{duration, plural};
use eyrie_catalog::assessment::{DamagedFiles, EvidenceDepth, Finding, StoreFault};
use eyrie_catalog::record::{CheckState, Drilled, WriteCheck};
use eyrie_catalog::{LossCause, MissingData, SourceLoss, Verdict};
use eyrie_text::{ArchiveFlags, command};

use super::facts::{Phase, SILENCE_MAX_MS};
use super::health::AlarmContext;
use super::{Alarm, AlarmKind};
use crate::assessment::{
    DOUBT_ADVICE, MOVED_ADVICE, UNNAMED_ADVICE, advise_on_drill, advise_on_lock, advise_on_rows, describe,
    propose_recovery, write_drill_flags,
};

/// After a restore, the backup reads every object once before a point in time is complete.
const FIRST_POINT_AFTER_RESTORE_MS: u64 = 3_600_000;

impl AlarmContext<'_> {
    /// One alarm for each kind and subject.
    pub(super) fn list_for_findings(&self) -> Vec<Alarm> {
        let mut alarms: Vec<Alarm> = self.damaged().into_iter().collect();
        for alarm in self.assessment.findings.iter().filter_map(|finding| self.raise(finding)) {
            if alarms.iter().all(|known| (known.kind, &known.subject) != (alarm.kind, &alarm.subject)) {
                alarms.push(alarm);
            }
        }
        alarms
    }

    fn raise(&self, finding: &Finding) -> Option<Alarm> {
        // Long because it is a table.
        let plain = |kind, advice: &str| Alarm::new(kind, format!("{}.", describe(finding)), format!("{advice}."));
        match finding {
            Finding::ArchiveEmptied(cause) => Some(Alarm::new(
                AlarmKind::ArchiveEmptied,
                "The archive was emptied, or its disk is not mounted. Nothing can be restored from it.",
                format!(
                    "Cause: {cause}. Mount the disk, or put the archive's files back. If the files are lost, set \
                     `archive` to a new address and restart the backup."
                ),
            )),
            // before the first reading, the alarm is `stopped`
            Finding::ArchiveUnreadable(cause, advice) => self.facts.archive_failure.is_some().then(|| {
                let sentence =
                    "The archive cannot be read. New changes may not be protected, and nothing can be restored now.";
                let next = advice.as_ref().map(|advice| format!(" Next: {}.", advice.on(ArchiveFlags::NONE)));
                Alarm::new(
                    AlarmKind::ArchiveUnreachable,
                    sentence,
                    format!("Cause: {cause}.{}", next.unwrap_or_default()),
                )
            }),
            Finding::NewestIncomplete(newest) => self.objects_missing(newest),
            Finding::NeverBackedUp => self.never_backed_up(),
            Finding::Behind { .. } => self.behind(),
            Finding::QueueNotArchived(cause) => Some(self.queue_not_archived(cause)),
            Finding::RowLogBehind { .. } => Some(self.queue_not_archived(
                "the backup reads or stores the queue's messages more slowly than Milvus writes them",
            )),
            Finding::KeyUnknown => {
                let sentence = "Objects need an earlier private key, and no drill has shown that you have it.";
                let advice = "Run a drill, and add an --identity for each of your private keys:";
                Some(Alarm::new(AlarmKind::KeyUnknown, sentence, advice).with_command("backup drill"))
            }
            Finding::NotUnderstood(doubt) => {
                let sentence = format!("A restore cannot be verified: {doubt}.");
                let alarm = Alarm::new(AlarmKind::NotUnderstood, sentence, format!("Next: {DOUBT_ADVICE}:"));
                Some(alarm.with_command("backup drill"))
            }
            Finding::DrillFailed(drill) => Some(drill_failed(&drill.what)),
            Finding::MilvusMoved(_) => Some(plain(AlarmKind::MilvusMoved, MOVED_ADVICE)),
            Finding::Replica { name, fault } => {
                let replica = self.facts.replicas.iter().find(|replica| replica.name == *name)?;
                self.facts.keeps_replicas().then(|| replica.raise(fault, self.facts))
            }
            Finding::NotLocked(fault) => {
                let subject = fault.replica.clone().unwrap_or_default().into();
                Some(Alarm { subject, ..plain(AlarmKind::NotLocked, advise_on_lock(fault)) })
            }
            Finding::Store(StoreFault::Unreadable(_)) => self.source_unreachable(),
            Finding::Store(StoreFault::Unhealthy(problem)) => {
                let mut of_cluster = self.facts.source.iter().flat_map(|report| &report.findings);
                let critical = of_cluster.find(|critical| critical.describe() == *problem)?;
                let alarm = Alarm::new(AlarmKind::ClusterCritical, format!("{problem}."), &critical.next);
                Some(Alarm { subject: critical.kind.into(), ..alarm })
            }
            Finding::BucketDamaged(sentence) => {
                let advice = "Loaded collections serve queries until Milvus restarts. See what can be repaired:";
                let alarm = Alarm::new(AlarmKind::BucketDamaged, format!("{sentence}."), advice);
                Some(alarm.with_command("backup heal --dry-run"))
            }
            Finding::SourceLost { loss, .. } => Some(self.source_lost_data(loss)),
            Finding::CollectionsUnnamed(_) => {
                let sentence = format!("The source has lost data: {}.", describe(finding));
                let alarm = Alarm::new(AlarmKind::CollectionUnnamed, sentence, format!("{UNNAMED_ADVICE}:"));
                Some(alarm.with_command("backup acknowledge"))
            }
            Finding::SegmentFaults { .. } => {
                Some(plain(AlarmKind::RowsStoredWrongly, &advise_on_rows(finding, ArchiveFlags::NONE)?))
            }
            Finding::WritesUnconfirmed(check) => {
                let mut alarm = plain(classify_check(check), &advise_on_rows(finding, ArchiveFlags::NONE)?);
                // each loss of the queue gets its own notification
                if let Some(point) = &check.point
                    && !check.is_of_restore()
                {
                    alarm.subject = point.at.clone().into();
                }
                Some(Alarm { is_expected: finding.is_waiting(), ..alarm })
            }
            Finding::QueueGap { .. } => {
                let has_result =
                    |other: &Finding| matches!(other, Finding::WritesUnconfirmed(check) if !check.is_of_restore());
                let advice = "Check that Milvus has the rows that were written around that time. Then run:";
                let alarm = Alarm::new(AlarmKind::QueueGap, format!("{}.", describe(finding)), advice);
                (!self.assessment.findings.iter().any(has_result)).then(|| alarm.with_command("backup acknowledge"))
            }
            // `damaged` has one alarm for all damage, and `metadata_only` is that of the last
            Finding::CatalogDamaged(_) | Finding::FilesDamaged(_) | Finding::ObjectsNotArchived => None,
            // only commands gather this evidence
            Finding::FilesUnchecked(_) | Finding::RowsBehind(_) | Finding::MilvusSilent(_) | Finding::Store(_) => None,
        }
    }

    /// The damage with the worst effect, or else with the most files.
    pub(super) fn find_greatest_damage(&self) -> Option<DamagedFiles> {
        let findings = &self.assessment.findings;
        let records = findings.iter().filter(|finding| matches!(finding, Finding::CatalogDamaged(_))).count();
        let urgent = |count, example| DamagedFiles {
            affects_newest: true,
            count,
            example,
            depth: EvidenceDepth::Catalog,
            is_frozen: false,
        };

        let damage = findings.iter().filter_map(|finding| match finding {
            Finding::FilesDamaged(files) => Some(files.clone()),
            Finding::CatalogDamaged(damage) => Some(urgent(records as u64, damage.to_string())),
            // the writer's verdict can be seconds ahead of the last reading
            Finding::NewestIncomplete(newest) => newest.describe_damage().map(|example| urgent(1, example)),
            _ => None,
        });
        damage.reduce(
            |one, other| {
                if (other.affects_newest, other.count) > (one.affects_newest, one.count) { other } else { one }
            },
        )
    }

    /// Whether the source does not respond.
    pub(super) fn is_source_silent(&self) -> bool {
        self.assessment.findings.iter().any(|finding| matches!(finding, Finding::Store(StoreFault::Unreadable(_))))
    }

    fn is_newest_incomplete(&self) -> bool {
        self.assessment.findings.iter().any(|finding| matches!(finding, Finding::NewestIncomplete(_)))
    }

    fn damaged(&self) -> Option<Alarm> {
        let damage = self.find_greatest_damage()?;
        if !damage.affects_newest {
            return Some(self.history_damaged(&damage));
        }
        let effect = if self.is_newest_incomplete() {
            "The newest point in time cannot be restored completely."
        } else {
            "Some points in time may be lost."
        };
        let sentence = format!("The archive is damaged ({}). {effect}", plural(damage.count, "file"));
        let advice = format!("First problem: {}. See what is affected, and what can be repaired:", damage.example);
        Some(Alarm::new(AlarmKind::Damaged, sentence, advice).with_command("backup verify --read-data"))
    }

    fn history_damaged(&self, damage: &DamagedFiles) -> Alarm {
        let times = self.facts.archive.as_ref().map(|archive| &archive.damaged_times[..]).unwrap_or_default();
        let lost = match times {
            [] => String::new(),
            [only] => format!(" Lost or incomplete: {only}."),
            [earlier @ .., last] => {
                format!(" Lost or incomplete: {last}, and {}.", plural(earlier.len() as u64, "earlier range"))
            }
        };
        let files = plural(damage.count, "damaged file");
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

    fn objects_missing(&self, newest: &Verdict) -> Option<Alarm> {
        let has_damage_alarm = self.find_greatest_damage().is_some_and(|damage| damage.affects_newest);
        if has_damage_alarm && !matches!(newest.lacks, Some(MissingData::Hole { .. })) {
            return None;
        }

        let safe = match &self.protection?.restorable {
            Some(point) => {
                format!("Revision {} is the newest complete revision. {}", point.revision, self.describe_loss())
            }
            None => "No point in time of this timeline is complete.".into(),
        };
        let sentence = format!("The newest point in time, revision {}, {newest}. {safe}", newest.revision);
        let advice = "The backup copies missing objects when they are in Milvus's bucket again. Everything else is \
                      still archived, and you can restore it with --partial. See what can be restored:";
        Some(Alarm::new(AlarmKind::ObjectsMissing, sentence, advice).with_command("backup list"))
    }

    fn source_unreachable(&self) -> Option<Alarm> {
        let facts = self.facts;
        let checked = facts.source.as_ref().and_then(|report| report.unreachable.as_deref());
        let cause = facts.trouble.as_deref().or(checked).map(|cause| format!(" Cause: {cause}")).unwrap_or_default();
        let advice = format!("Check that etcd is running; the backup continues when etcd responds.{cause}");
        let sentence = format!("The source {}. {}", facts.describe_silence()?, self.describe_loss());

        let is_first_attempt = facts.phase == Phase::Running && facts.silence_ms.is_none();
        let is_expected = is_first_attempt && facts.phase_ms < SILENCE_MAX_MS;
        Some(Alarm { is_expected, ..Alarm::new(AlarmKind::SourceUnreachable, sentence, advice) })
    }

    /// Whether another alarm already says why the archive has no recent point in time.
    fn is_delay_explained(&self) -> bool {
        self.is_newest_incomplete() || self.facts.archive_failure.is_some() || !self.facts.is_archive_checked
    }

    fn advise_on_delay(&self) -> String {
        let left = self.facts.objects_left_ms.map(|ms| format!(", in about {}", duration(ms)));
        match self.facts.objects_open {
            _ if self.facts.phase == Phase::Absent => "Read the log of the backup.".into(),
            0 => "Read the agent's log.".into(),
            open => format!("Still to be copied: {}{}.", plural(open, "object"), left.unwrap_or_default()),
        }
    }

    fn never_backed_up(&self) -> Option<Alarm> {
        let facts = self.facts;
        if self.is_delay_explained() || facts.phase == Phase::Failed {
            return None;
        }
        let sentence = match self.protection.and_then(|known| known.newest.as_ref()) {
            Some(newest) if newest.timeline.0 > 1 => "No backup of the source's current history is complete yet.",
            _ => "Nothing is protected yet. No backup is complete.",
        };
        let alarm = if facts.phase == Phase::Absent && facts.archive.is_none() {
            Alarm::new(AlarmKind::NeverBackedUp, sentence, "Start the backup:").with_command("agent")
        } else {
            Alarm::new(AlarmKind::NeverBackedUp, sentence, self.advise_on_delay())
        };

        let restored_at_ms = self.protection.and_then(|known| known.restored_at_ms);
        let follows_restore = restored_at_ms.is_some_and(|at_ms| facts.now.since(at_ms) < FIRST_POINT_AFTER_RESTORE_MS);
        Some(Alarm { is_expected: facts.phase_ms < facts.lag_limit_ms || follows_restore, ..alarm })
    }

    fn behind(&self) -> Option<Alarm> {
        if self.is_delay_explained() || self.stopped().is_some() || self.is_source_silent() {
            return None;
        }
        let sentence = format!("The backup is behind. {}", self.describe_loss());
        let alarm = Alarm::new(AlarmKind::Behind, sentence, self.advise_on_delay());
        Some(Alarm { is_expected: self.facts.phase_ms < self.facts.lag_limit_ms, ..alarm })
    }

    fn queue_not_archived(&self, cause: &str) -> Alarm {
        let sentence =
            format!("The newest writes in Milvus's message queue are not archived. {}", self.describe_loss());
        Alarm::new(AlarmKind::QueueNotArchived, sentence, format!("Cause: {cause}."))
    }

    fn source_lost_data(&self, loss: &SourceLoss) -> Alarm {
        let advice = format!(
            "To get the lost data back, run `{}`. If the loss is intended, run `{acknowledge}`. See what can be restored:",
            propose_recovery(loss).on(ArchiveFlags::NONE),
            acknowledge = command!("acknowledge").on(ArchiveFlags::NONE)
        );
        let newest = self.protection.and_then(|known| known.newest.as_ref());
        let is_in_timeline = newest.is_some_and(|newest| newest.timeline == loss.timeline);
        let is_dropped = loss.cause == LossCause::Dropped || is_in_timeline && loss.cause != LossCause::KeysDeleted;
        let is_rolled_back = !is_in_timeline && self.protection.is_some_and(|known| known.restored_at_ms.is_some());
        let kind = if is_dropped || is_rolled_back { AlarmKind::SourceLostData } else { AlarmKind::SourceEmptied };
        Alarm::new(kind, format!("The source has lost data: {loss}."), advice).with_command("backup list")
    }
}

fn drill_failed(failed: &Drilled) -> Alarm {
    let cause = format!("Cause: revision {}: {}.", failed.revision, failed.detail.trim_end_matches('.'));
    if !failed.is_of_newest() {
        let sentence = "A drill (test restore) of an earlier point in time failed.";
        let alarm = Alarm::new(
            AlarmKind::HistoryDamaged,
            sentence,
            format!("{cause} Next: {}.", advise_on_drill(failed, ArchiveFlags::NONE)),
        );
        return Alarm { subject: "drill".into(), ..alarm };
    }

    let sentence = "A drill (test restore) failed.";
    if write_drill_flags(failed).is_empty() && failed.scope.as_ref().is_none_or(|scope| scope.advice.is_none()) {
        let advice = format!("{cause} Fix the cause, then repeat the drill:");
        Alarm::new(AlarmKind::DrillFailed, sentence, advice).with_command("backup drill")
    } else {
        Alarm::new(
            AlarmKind::DrillFailed,
            sentence,
            format!("{cause} Next: {}.", advise_on_drill(failed, ArchiveFlags::NONE)),
        )
    }
}

fn classify_check(check: &WriteCheck) -> AlarmKind {
    match check.state {
        _ if !check.is_of_restore() => AlarmKind::WritesLost,
        CheckState::Missing => AlarmKind::RestoreIncomplete,
        _ => AlarmKind::RestoreUnverified,
    }
}
