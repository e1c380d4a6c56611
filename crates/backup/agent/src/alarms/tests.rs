use eyrie_capture::flush::{Failure, FailureKind, Trouble};
use eyrie_catalog::assessment::{
    AlarmKind, Answer, Check, DamagedFiles, EvidenceDepth, Finding, Judge, Limits, Risk, StoreFault, Untested,
};
use eyrie_catalog::catalog::Past;
use eyrie_catalog::default_restore::DefaultRestore;
use eyrie_catalog::record::{CheckState, CheckedWrites, Collection, Unflushed, WriteCheck};
use eyrie_catalog::rows::{RowGap, RowProtection};
use eyrie_catalog::{
    Completeness, KeysNeeded, LostData, MissingData, Protection, Revision, Seq, SourceLoss, TimelineId, UnixMillis,
    Verdict,
};
use strum::VariantArray;

use super::*;
use crate::{Job, JobResult, JobState};

const NOW: UnixMillis = UnixMillis(1_795_305_600_000);
const MINUTE: u64 = 60_000;
const REPLAY: CheckedWrites = CheckedWrites::Replay { first_revision: Revision(7), is_new: true };

fn healthy() -> Facts {
    let complete = Verdict {
        timeline: TimelineId(1),
        revision: Revision(7),
        at_ms: Some(NOW),
        state: Completeness::Complete,
        lacks: None,
        lost: None,
        keys: KeysNeeded::default(),
        rows: None,
    };
    let protection = Protection {
        head: Seq(9),
        default_restore: DefaultRestore::Revision(complete.revision),
        newest: Some(complete.clone()),
        restorable: Some(complete),
        metadata_until_ms: Some(NOW),
        rows_until_ms: Some(NOW),
        unflushed: Vec::new(),
        rows_behind_ms: Some(0),
        queue_window: None,
        is_unflushed_uncertain: false,
        loss: None,
        unnamed: Vec::new(),
        segment_faults: Vec::new(),
        before_faults: None,
        write_checks: Vec::new(),
        restored_at_ms: None,
        row_log: None,
    };
    let archive = ArchiveSummary { has_milvus: true, archives_objects: true, ..Default::default() };
    Facts {
        now: NOW,
        lag_limit_ms: 2 * MINUTE,
        phase: Phase::Running,
        phase_ms: 60 * MINUTE,
        silence_ms: Some(500),
        protection: Some(protection),
        is_archive_checked: true,
        archive: Some(archive),
        source: Some(SourceReport { is_settled: true, ..SourceReport::default() }),
        has_receiver: true,
        ..Facts::default()
    }
}

fn with_protection(change: impl FnOnce(&mut Protection)) -> Facts {
    let mut facts = healthy();
    change(facts.protection.as_mut().unwrap());
    facts
}

fn with_recorded(finding: Finding) -> Facts {
    let mut facts = healthy();
    facts.archive.as_mut().unwrap().evidence.findings.push(finding);
    facts
}

fn with_observed(check: Check, findings: impl IntoIterator<Item = Finding>) -> Facts {
    let mut facts = healthy();
    facts.observed.set(check, findings);
    facts
}

fn with_job(job: Job, result: JobResult, is_retried: bool) -> Facts {
    let last = JobState { result, detail: Some("denied".into()), is_retried, ..JobState::default() };
    Facts { jobs: vec![JobFacts { job, is_scheduled: true, is_inherited: false, last }], ..healthy() }
}

fn with_unflushed(behind_ms: u64) -> Facts {
    let collection = Collection { id: 1, name: Some("birds".into()) };
    with_protection(|known| known.unflushed = vec![Unflushed { collection, behind_ms }])
}

fn with_check(subject: CheckedWrites, state: CheckState) -> Facts {
    with_protection(|known| known.write_checks = vec![WriteCheck { state, ..WriteCheck::begin(subject, None) }])
}

fn with_loss() -> Facts {
    let what = LostData::Collections { had: 3, has: 0 };
    let loss = SourceLoss {
        timeline: TimelineId(1),
        revision: Revision(5),
        at_ms: None,
        what,
        cause: eyrie_catalog::LossCause::Unknown,
        earlier_drops: None,
    };
    with_protection(|known| known.loss = Some(loss))
}

fn with_waiting_job(waited_ms: u64, idle_ms: u64) -> Facts {
    let waiting = vec![WaitingJob { job: Job::Expire, waited_ms, period_ms: 60 * MINUTE }];
    Facts { queue: JobQueue { running: Some(Job::VerifyData), idle_ms, waiting }, ..healthy() }
}

fn with_dead_source(silence_ms: u64) -> Facts {
    Facts { is_disconnected: true, silence_ms: Some(silence_ms), lag_ms: silence_ms, ..healthy() }
}

fn with_finding() -> Facts {
    let finding = CriticalFinding { kind: "alarm", about: "a".into(), what: "NOSPACE".into(), next: "compact".into() };
    Facts { source: Some(SourceReport { unreachable: None, findings: vec![finding], is_settled: true }), ..healthy() }
}

fn with_replica(change: impl FnOnce(&mut ReplicaFacts)) -> Facts {
    let mut replica = ReplicaFacts { max_lag_ms: 10 * MINUTE, copied_steady_ms: Some(0), ..ReplicaFacts::default() };
    change(&mut replica);
    Facts { replicas: vec![replica], ..healthy() }
}

fn cause_of(kind: AlarmKind) -> Facts {
    // Long because it is a table.
    match kind {
        AlarmKind::ArchiveEmptied => Facts { archive_failure: Some(Finding::ArchiveEmptied("x".into())), ..healthy() },
        AlarmKind::MilvusMoved => with_observed(Check::Locations, [Finding::MilvusMoved("x".into())]),
        AlarmKind::MilvusUnreachable => with_observed(Check::Milvus, [Finding::MilvusSilent("x".into())]),
        AlarmKind::LoginRejected => with_observed(Check::Milvus, [Finding::LoginRejected("x".into())]),
        AlarmKind::SourceReplaced => with_recorded(Finding::Store(StoreFault::Older)),
        AlarmKind::Untested => with_recorded(Finding::Untested(Untested::Never)),
        AlarmKind::OpenRisk => Facts { has_receiver: false, ..healthy() },
        AlarmKind::Undelivered => {
            Facts { undelivered: vec![Finding::Undelivered { receiver: "a".into(), cause: "x".into() }], ..healthy() }
        }
        AlarmKind::NotLocked => with_observed(
            Check::Lock(None),
            crate::assessment::judge_lock(eyrie_object_storage::bucket::LockEvidence::NotLocked, None)
                .map(Finding::NotLocked),
        ),
        AlarmKind::ArchiveUnreachable => {
            Facts { archive_failure: Some(Finding::ArchiveUnreadable("x".into(), None)), ..healthy() }
        }
        AlarmKind::Damaged | AlarmKind::HistoryDamaged => {
            let damage = DamagedFiles {
                affects_newest: kind == AlarmKind::Damaged,
                count: 1,
                example: "full/1".into(),
                depth: EvidenceDepth::Verification,
                is_frozen: false,
            };
            Facts { damage: vec![damage], ..healthy() }
        }
        AlarmKind::ObjectsMissing => with_protection(|known| {
            let newest = known.newest.as_mut().unwrap();
            newest.state = Completeness::ObjectsMissing;
            newest.lacks = Some(MissingData::Hole {
                hole: Seq(3),
                cause: "not found".into(),
                count: 1,
                objects: Vec::new(),
                collections: Vec::new(),
                is_uncertain: false,
            });
        }),
        AlarmKind::ReplicaBehind => with_replica(|replica| replica.behind_ms = 11 * MINUTE),
        AlarmKind::ReplicaDamaged => with_replica(|replica| replica.first_damage = Some("full/1".into())),
        AlarmKind::ReplicaJobFailed => with_replica(|replica| replica.jobs = [(Job::Expire, Some("x".into()))].into()),
        AlarmKind::BucketDamaged => {
            let mut facts = with_job(Job::Bucket, JobResult::Damaged, false);
            facts.jobs[0].last.bucket_damage = Some(crate::BucketDamage::default());
            facts
        }
        AlarmKind::Stopped => Facts { phase: Phase::Failed, ..healthy() },
        AlarmKind::SourceUnreachable => with_dead_source(10_000),
        AlarmKind::RowsStoredWrongly => with_protection(|known| {
            let fault = r#"{"kind": "doubled", "collection": {"id": 7}, "segment": 8}"#;
            known.segment_faults = vec![serde_json::from_str(fault).unwrap()];
        }),
        AlarmKind::RestoreIncomplete => with_check(REPLAY, CheckState::Missing),
        AlarmKind::RestoreUnverified => with_check(REPLAY, CheckState::Unknown),
        AlarmKind::WritesLost => with_check(CheckedWrites::EndedLog { log: NOW }, CheckState::Missing),
        AlarmKind::CollectionUnnamed => with_protection(|known| known.unnamed = vec![7]),
        AlarmKind::SourceEmptied => with_protection(|known| {
            known.loss = with_loss().protection.unwrap().loss;
            known.newest.as_mut().unwrap().timeline = TimelineId(2);
        }),
        AlarmKind::NeverBackedUp => Facts { protection: None, ..healthy() },
        AlarmKind::Behind => Facts { lag_ms: 2 * MINUTE + 1, ..healthy() },
        AlarmKind::DrillFailed => {
            let drill = r#"{"full": 2, "revision": 7, "ok": false, "rpo_ms": 0, "rto_ms": 0, "detail": "x"}"#;
            with_recorded(Finding::DrillFailed(Past {
                seq: Seq(9),
                at_ms: NOW,
                what: serde_json::from_str(drill).unwrap(),
            }))
        }
        AlarmKind::KeyUnknown => with_recorded(Finding::KeyUnknown),
        AlarmKind::NotUnderstood => with_recorded(Finding::NotUnderstood("x".into())),
        AlarmKind::QueueGap => {
            with_recorded(Finding::QueueGap { after_ms: NOW, continued_ms: None, cause: "x".into() })
        }
        AlarmKind::ClusterCritical => with_finding(),
        AlarmKind::JobsLate => with_waiting_job(61 * MINUTE, 61 * MINUTE),
        AlarmKind::JobFailed => with_job(Job::Expire, JobResult::Failed, true),
        AlarmKind::SourceLostData => with_loss(),
        AlarmKind::MetadataOnly => Facts { risks: vec![Finding::Risk(Risk::MetadataOnly, String::new())], ..healthy() },
        AlarmKind::FlushFailed => {
            let collections = vec![Collection { id: 1, name: None }];
            let failure = Failure::new(FailureKind::Unreachable, "connection refused");
            Facts { flush_trouble: Some(Trouble { collections, failure }), ..healthy() }
        }
        AlarmKind::QueueNotArchived => with_protection(|known| {
            known.row_log = Some(RowProtection { until_ms: None, gap: Some(RowGap::Missing) });
        }),
        AlarmKind::RowsBehind => with_unflushed(16 * MINUTE),
        AlarmKind::LogicalIncomplete => with_job(Job::Logical, JobResult::Damaged, false),
        AlarmKind::Unverified => Facts { verification_due: Some(UnixMillis(0)), ..healthy() },
    }
}

fn kinds(facts: &Facts) -> Vec<AlarmKind> {
    Health::of(facts).alarms.iter().map(|alarm| alarm.kind).collect()
}

/// The events that are sent while each of these states lasts so many seconds.
fn events(tracker: &mut NoticeTracker, states: &[(Facts, u64)]) -> Vec<&'static str> {
    let seconds = states.iter().flat_map(|(facts, secs)| (0..*secs).map(|_| Health::of(facts)));
    let changes = seconds.zip(0..).flat_map(|(health, second)| tracker.update(&health, second * 1000));
    changes.map(|change| change.event).collect()
}

#[test]
fn each_cause_fails_the_verdict_and_has_one_notice_at_each_end() {
    for &kind in AlarmKind::VARIANTS {
        let facts = cause_of(kind);
        assert_eq!(kinds(&facts), [kind]);
        let Health { is_healthy, assessment, .. } = Health::of(&facts);
        assert!(!is_healthy && assessment.answer_for(Judge::Status) != Answer::Yes, "{kind:?}");

        let texts = notices::describe_notices(kind);
        let states = [(healthy(), 9), (facts, 60 + texts.patience_ms / 1000), (healthy(), 60)];
        assert_eq!(events(&mut NoticeTracker::default(), &states), [texts.event, texts.end_event], "{kind:?}");
    }
}

#[test]
fn after_an_agent_on_another_machine_each_alarm_begins_again_or_ends() {
    let mut tracker = NoticeTracker::default();
    events(&mut tracker, &[(with_loss(), 9)]);
    let mut tracker: NoticeTracker = serde_json::from_slice(&serde_json::to_vec(&tracker).unwrap()).unwrap();
    tracker.inherit([(AlarmKind::Stopped, WHOLE_AGENT.into())]);
    assert_eq!(events(&mut tracker, &[(with_loss(), 30)]), ["source-lost-data", "alarm-ended"]);
    assert_eq!(events(&mut tracker, &[(healthy(), 30)]), ["alarm-ended"]);
}

#[test]
fn damage_of_the_archive_says_nothing_about_milvus() {
    use AlarmKind::*;
    for kind in [ArchiveEmptied, ArchiveUnreachable, Damaged, HistoryDamaged, ReplicaDamaged, DrillFailed, KeyUnknown] {
        assert_eq!(Health::of(&cause_of(kind)).answers.milvus, Answer::Yes, "{kind:?}");
    }
}

#[test]
fn a_verification_of_days_raises_no_alarm_while_it_makes_progress() {
    let long = |idle_ms| Facts { verification_due: Some(UnixMillis(0)), ..with_waiting_job(5000 * MINUTE, idle_ms) };
    assert_eq!(kinds(&long(1000)), []);
    let stuck = kinds(&long(5000 * MINUTE));
    assert!(stuck.contains(&AlarmKind::JobsLate) && stuck.contains(&AlarmKind::Unverified), "{stuck:?}");
}

#[test]
fn normal_delays_raise_no_alarm() {
    let accepted_loss = Facts { limits: Limits { accepts_loss: true, ..Limits::default() }, ..with_loss() };
    let behind_a_busy_job = with_waiting_job(300 * MINUTE, 1000);
    for facts in [healthy(), with_dead_source(9000), with_unflushed(10 * MINUTE), behind_a_busy_job, accepted_loss] {
        assert_eq!(kinds(&facts), [], "{facts:?}");
    }
}

#[test]
fn a_restore_with_a_receipt_pages_only_if_its_first_backup_takes_too_long() {
    let mut facts = with_check(REPLAY, CheckState::Waiting);
    let protection = facts.protection.as_mut().unwrap();
    protection.restored_at_ms = Some(NOW);
    protection.metadata_until_ms = None;
    assert_eq!(events(&mut NoticeTracker::default(), &[(facts.clone(), 60)]), [""; 0]);

    facts.now = UnixMillis(NOW.0 + 3_600_000);
    assert_eq!(events(&mut NoticeTracker::default(), &[(facts, 60)]), ["never-backed-up", "restore-unverified"]);
}

#[test]
fn a_rollback_to_fewer_collections_is_only_a_warning() {
    let mut facts = cause_of(AlarmKind::SourceEmptied);
    facts.protection.as_mut().unwrap().restored_at_ms = Some(NOW);
    assert_eq!(kinds(&facts), [AlarmKind::SourceLostData]);
}

#[test]
fn an_emptied_archive_has_no_rpo() {
    let health = Health::of(&cause_of(AlarmKind::ArchiveEmptied));
    assert_eq!((health.rows_rpo_ms, health.metadata_rpo_ms, health.protection), (None, None, None));
}

#[test]
fn a_backup_that_fails_after_each_restart_is_one_alarm() {
    let cycle = [(cause_of(AlarmKind::Stopped), 2), (healthy(), 2)];
    let states: Vec<_> = cycle.iter().cycle().take(40).cloned().collect();
    assert_eq!(events(&mut NoticeTracker::default(), &states), ["tail-broke"]);
}

#[test]
fn an_outage_does_not_end_the_alarms_that_it_hides() {
    let states = [(with_finding(), 9), (with_dead_source(10 * MINUTE), 60), (with_finding(), 60)];
    assert_eq!(
        events(&mut NoticeTracker::default(), &states),
        ["cluster-critical", "source-unreachable", "alarm-ended"]
    );
}

#[test]
fn a_backup_that_was_behind_has_not_caught_up_while_objects_are_missing() {
    let states = [(cause_of(AlarmKind::Behind), 9), (cause_of(AlarmKind::ObjectsMissing), 60)];
    assert_eq!(events(&mut NoticeTracker::default(), &states), ["backup-behind", "objects-missing"]);
}

#[test]
fn a_restart_neither_repeats_a_notice_nor_omits_its_end() {
    let mut tracker = NoticeTracker::default();
    assert_eq!(events(&mut tracker, &[(with_loss(), 9)]), ["source-lost-data"]);

    let mut tracker: NoticeTracker = serde_json::from_slice(&serde_json::to_vec(&tracker).unwrap()).unwrap();
    let starting = Facts { lag_limit_ms: 2 * MINUTE, ..Facts::default() };
    assert_eq!(events(&mut tracker, &[(starting, 30), (with_loss(), 30)]), [""; 0]);
    assert_eq!(events(&mut tracker, &[(healthy(), 30)]), ["alarm-ended"]);
}

#[test]
fn flushes_that_fall_behind_their_limit_are_an_alarm() {
    let limited = |behind_ms| Facts { max_unflushed: "60s".parse().ok(), ..with_unflushed(behind_ms) };
    assert_eq!(kinds(&limited(2 * MINUTE)), []);
    assert_eq!(kinds(&limited(5 * MINUTE)), [AlarmKind::RowsBehind]);
}
