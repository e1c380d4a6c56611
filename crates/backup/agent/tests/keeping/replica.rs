//! Replicas: valid after every call, independent of the origin's retention and damage, and never falsely complete.

use eyrie_archive::unguarded::catalog::OpenOptions;
use eyrie_archive::unguarded::index::read_index;
use eyrie_archive::unguarded::{self, upload};
use eyrie_archive::{ErrorKind, Result};
use eyrie_capture::maintenance::repair_from::repair_from;
use eyrie_capture::maintenance::replica::{Copier, CopyReport};
use eyrie_capture::maintenance::requests;
use eyrie_catalog::record::{HoleFound, HoleHealed, Progress, Segment, TailMerged};
use eyrie_catalog::retention::{self, ByUse, Rule};
use eyrie_catalog::{
    Completeness, Period, Policy, RecordBody, Revision, Seq, SourcePath, StoredPath, TimelineId, names,
};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::testing::faults::{Fault, FaultInjector};
use eyrie_test_support::assert_says;
use futures::FutureExt;

use crate::common::days::{add_day, assert_intact, check, days, read, short_policy, state};
use crate::common::open_without_keys;
use crate::common::sample::{HOUR, Sample, contents, copy_of, hasty};

#[tokio::test]
async fn killed_at_any_call_the_replica_has_the_old_state_or_the_new_one() {
    let mut origin = days(0..2).await;
    let first = hasty();
    copy(&origin.bucket, &first).await.unwrap();
    let earlier = contents(&first).await;
    let old = read(&first).await.spans();
    add_day(&mut origin, 2).await;
    merge(&mut origin, 31, 40).await;

    for (start, old) in [(Default::default(), None), (earlier, Some(old))] {
        let (counted, faults) = FaultInjector::over(&copy_of(&start).await);
        copy(&origin.bucket, &counted).await.unwrap();
        for (call, death) in (1..=faults.calls()).flat_map(|call| Fault::DEATHS.map(|death| (call, death))) {
            let replica = copy_of(&start).await;
            let (deadly, faults) = FaultInjector::over(&replica);
            faults.at(call, death);
            let _ = copy(&origin.bucket, &deadly).await;

            if let Ok(reading) = unguarded::open(&replica).read_catalog().await {
                let spans = reading.catalog.spans();
                let is_old = old.as_ref().map_or(reading.catalog.fulls().is_empty(), |old| *old == spans);
                assert!(is_old || spans == origin.catalog.spans(), "{death:?} at call {call}: {spans:#?}");
                assert_intact(&replica).await;
            }
            copy(&origin.bucket, &replica).await.unwrap();
            assert_eq!(read(&replica).await.spans(), origin.catalog.spans());
            assert_intact(&replica).await;
        }
    }
}

#[tokio::test]
async fn a_longer_retention_keeps_what_the_origin_expires_also_under_a_reused_name() {
    let mut origin = days(0..1).await;
    let replica = hasty();
    let mut copier = copier(&origin.bucket, &replica);
    for day in 1..6 {
        add_day(&mut origin, day).await;
        run(&mut copier).await;
        expire_origin(&mut origin).await;
    }
    assert_eq!(state(&origin.catalog, 12), Completeness::Lost);

    // the origin has forgotten this name, and stores another content under it
    let reused = SourcePath::new("files/day-0").unwrap();
    origin.objects_with(&[("files/day-0", 71, None)], "another content of").await;
    origin.cut(71, 72).await;
    run(&mut copier).await;

    let catalog = read(&replica).await;
    assert!((10..=72).all(|revision| state(&catalog, revision) == Completeness::Complete));
    let index = read_index(&replica, &catalog).await.unwrap();
    for (revision, content) in [(12, "the object files/day-0"), (72, "another content of files/day-0")] {
        let entry = index.at(&reused, TimelineId(1), Revision(revision)).unwrap();
        assert_eq!(replica.read(entry.stored.path.as_str()).await.unwrap(), content);
    }
    assert_intact(&replica).await;

    let before = contents(&replica).await;
    assert_eq!(run(&mut copier).await, CopyReport::default());
    assert_eq!(contents(&replica).await, before, "a round without changes writes nothing");
}

#[tokio::test]
async fn a_shorter_retention_is_not_undone_by_the_next_round() {
    let mut origin = days(0..12).await;
    let replica = hasty();
    let mut copier = copier(&origin.bucket, &replica);
    run(&mut copier).await;
    assert_eq!(copier.expire(&short_policy()).await.unwrap().deleted, 0, "the origin's verifications do not count");

    copier.record(assert_intact(&replica).await.records()).await.unwrap();
    let weekly = Policy { fulls: vec![Rule { every: Period::days(4), keep: Period::days(60) }], ..short_policy() };
    let expired = copier.expire(&weekly).await.unwrap();
    assert!(expired.prepared.objects.count >= 5, "{expired:#?}");
    assert!((3..=5).contains(&read(&replica).await.fulls().len()), "snapshots keep their ages");

    origin.cut(131, 132).await;
    assert_eq!(run(&mut copier).await.files, 1);
    assert_intact(&replica).await;
}

#[tokio::test]
async fn revisions_whose_objects_expired_before_they_were_copied_are_not_complete() {
    let mut origin = Sample::open(12 * 24).await;
    origin.full(10).await;
    origin.cut(11, 20).await;
    let objects = vec![SourcePath::new("files/late").unwrap()];
    let hole = HoleFound {
        from: Revision(13),
        to: None,
        cause: "x".into(),
        code: None,
        objects,
        count: 1,
        details: Vec::new(),
    };
    let hole = origin.write(RecordBody::HoleFound(hole)).await;
    origin.full(25).await;
    let replica = hasty();
    copy(&origin.bucket, &replica).await.unwrap();
    assert_eq!(state(&read(&replica).await, 25), Completeness::ObjectsMissing);

    origin.objects(&[("files/late", 13, Some(26))]).await;
    origin.write(RecordBody::HoleHealed(HoleHealed { hole, how: "copied".into() })).await;
    origin.cut(21, 30).await;
    let in_time = copy_of(&contents(&replica).await).await;
    copy(&origin.bucket, &in_time).await.unwrap();
    assert_eq!(state(&read(&in_time).await, 15), Completeness::Complete);

    for day in 2..8 {
        add_day(&mut origin, day).await;
    }
    expire_origin(&mut origin).await;
    copy(&origin.bucket, &replica).await.unwrap();
    let catalog = read(&replica).await;
    let states = [12, 15, 25, 35, 90].map(|revision| state(&catalog, revision));
    use Completeness::{Complete, Lost, ObjectsMissing};
    assert_eq!(states, [Complete, ObjectsMissing, ObjectsMissing, Lost, Complete]);
}

#[tokio::test]
async fn files_that_the_origin_deletes_during_a_round_are_no_damage() {
    let mut origin = days(0..3).await;
    let replica = hasty();
    let mut copier = copier(&origin.bucket, &replica);
    run(&mut copier).await;
    add_day(&mut origin, 3).await;
    merge(&mut origin, 41, 50).await;
    for day in 4..8 {
        add_day(&mut origin, day).await;
    }

    // the retention runs between the reading of the catalog and that of the first file
    let planned_at = origin.head().seq.next();
    expire_origin(&mut origin).await;
    let expiry = origin.bucket.read(names::record(planned_at).as_str()).await.unwrap();
    origin.bucket.delete(names::record(planned_at).as_str()).await.unwrap();
    let bucket = origin.bucket.clone();
    let late = eyrie_object_storage::progress::Reporter::new(move |_| {
        let stored = bucket.put(names::record(planned_at).as_str(), expiry.clone()).now_or_never();
        stored.expect("a bucket in memory does not wait").unwrap();
    });

    let report = copier.copy(&late).await.unwrap();
    assert_eq!(report.unusable, Vec::<String>::new());
    assert_eq!(state(&read(&replica).await, 90), Completeness::Complete);
    assert_intact(&replica).await;
}

#[tokio::test]
async fn damage_is_not_copied_over_good_data_and_each_archive_repairs_the_other() {
    let mut origin = days(0..1).await;
    let replica = hasty();
    copy(&origin.bucket, &replica).await.unwrap();
    let merged = merge(&mut origin, 11, 20).await;
    add_day(&mut origin, 1).await;
    let good = contents(&origin.bucket).await;
    let full = origin.catalog.fulls()[0].1.taken.stored.path.to_string();
    let [old, new] = ["objects/files/day-0", "objects/files/day-1"];
    for name in [merged.as_str(), &full, old, new] {
        origin.bucket.put(name, vec![b'x'; good[name].len()]).await.unwrap();
    }

    let report = copy(&origin.bucket, &replica).await.unwrap();
    assert_eq!(report.unusable.len(), 2, "{report:#?}");
    let catalog = read(&replica).await;
    assert_eq!([state(&catalog, 15), state(&catalog, 25)], [Completeness::Complete, Completeness::ObjectsMissing]);
    assert!(replica.stat(new).await.unwrap().is_none());

    let found = check(&origin.bucket).await;
    requests::record(&open_without_keys(&origin.bucket), found.records()).await.unwrap();
    assert_eq!(repair_from(&open_without_keys(&origin.bucket), &replica, &found).await.unwrap(), 2);
    let still: Vec<String> = read(&origin.bucket).await.damaged().map(|(path, _)| path.to_string()).collect();
    assert_eq!(still, [new, merged.as_str()]);

    origin.bucket.put(new, good[new].clone()).await.unwrap();
    replica.delete(&full).await.unwrap();
    requests::record(&open_without_keys(&replica), check(&replica).await.records()).await.unwrap();
    assert_eq!(copy(&origin.bucket, &replica).await.unwrap().repaired, 2);
    assert_eq!(read(&replica).await.damaged().count(), 0);
    assert_intact(&replica).await;
}

#[tokio::test]
async fn a_merged_segment_that_was_damaged_is_reported_until_it_is_copied() {
    let mut origin = Sample::open(1).await;
    origin.full(10).await;
    origin.cut(11, 15).await;
    let replica = hasty();
    copy(&origin.bucket, &replica).await.unwrap();
    origin.objects(&[("files/brief", 17, Some(18))]).await;
    origin.cut(16, 20).await;
    let merged = merge(&mut origin, 11, 20).await;
    origin.full(30).await;
    let good = origin.bucket.read(merged.as_str()).await.unwrap();
    origin.bucket.put(merged.as_str(), vec![0; good.len()]).await.unwrap();

    for _ in 0..2 {
        assert_eq!(copy(&origin.bucket, &replica).await.unwrap().lacking.len(), 1);
        assert_eq!(state(&read(&replica).await, 17), Completeness::Lost);
    }

    origin.bucket.put(merged.as_str(), good).await.unwrap();
    assert_eq!(copy(&origin.bucket, &replica).await.unwrap().unusable, Vec::<String>::new());
    assert_eq!(state(&read(&replica).await, 17), Completeness::Complete);
    assert!(replica.stat("objects/files/brief").await.unwrap().is_some());
    assert_intact(&replica).await;
}

#[tokio::test]
async fn an_origin_that_was_erased_or_set_back_changes_nothing() {
    let mut origin = days(0..1).await;
    let earlier = contents(&origin.bucket).await;
    let earlier_catalog = origin.catalog.clone();
    origin.cut(21, 22).await;
    origin.cut(23, 24).await;
    let replica = hasty();
    copy(&origin.bucket, &replica).await.unwrap();
    let before = contents(&replica).await;
    let pinned = origin.head().seq;
    let refuse = async |from: &Bucket, kind: ErrorKind| {
        let error = copy(from, &replica).await.unwrap_err();
        assert_eq!(error.kind, kind, "{error}");
        assert_eq!(contents(&replica).await, before);
        error
    };

    assert_says!(refuse(&hasty(), ErrorKind::NoArchive).await, "origin_is_empty");
    assert_says!(refuse(&replica, ErrorKind::Request).await, "origin_is_a_replica", "sample");
    (origin.bucket, origin.catalog) = (copy_of(&earlier).await, earlier_catalog);
    assert_says!(refuse(&origin.bucket, ErrorKind::Request).await, "origin_was_set_back");

    // another history, also when its record with the copied number is gone
    origin.now.0 += HOUR;
    let progress = Progress { revision: Revision(20), mirrored_to: None, up_to_date_ms: None };
    for _ in 0..2 {
        origin.write(RecordBody::Progress(progress.clone())).await;
    }
    origin.cut(21, 30).await;
    origin.checkpoint().await;
    origin.bucket.delete(names::record(pinned).as_str()).await.unwrap();
    assert_says!(refuse(&origin.bucket, ErrorKind::Request).await, "origin_was_set_back");

    let error = copy(&replica, &origin.bucket).await.unwrap_err();
    assert_says!(error, "target_is_no_replica");
}

#[tokio::test]
async fn a_lost_record_of_the_replica_takes_back_only_its_round() {
    let mut origin = days(0..1).await;
    let replica = hasty();
    copy(&origin.bucket, &replica).await.unwrap();
    let old = read(&replica).await;
    for day in 1..3 {
        add_day(&mut origin, day).await;
        copy(&origin.bucket, &replica).await.unwrap();
    }

    replica.delete(names::record(Seq(old.head().seq.0 + 2)).as_str()).await.unwrap();
    assert_eq!(unguarded::open(&replica).read_catalog().await.unwrap().catalog.spans(), old.spans());
    assert_eq!(copy(&origin.bucket, &replica).await.unwrap_err().kind, ErrorKind::CatalogDamaged);

    let options = OpenOptions { accept_damage: true, ..OpenOptions::default() };
    run(&mut Copier::new(unguarded::open(&origin.bucket), replica.clone(), options)).await;
    assert_eq!(state(&read(&replica).await, 40), Completeness::Complete);
    assert_eq!(check(&replica).await.damaged_files, 0);
}

#[tokio::test]
async fn a_replica_can_be_copied_and_merges_its_index() {
    let mut origin = days(0..1).await;
    let replica = hasty();
    let second = hasty();
    let mut copiers = [copier(&origin.bucket, &replica), copier(&replica, &second)];
    for revision in 21..100 {
        origin.objects(&[(&format!("files/{revision}"), revision, None)]).await;
        origin.cut(revision, revision).await;
        for copier in &mut copiers {
            run(copier).await;
        }
    }

    let catalog = read(&second).await;
    assert_eq!((catalog.spans(), catalog.totals().objects), (origin.catalog.spans(), 80));
    assert!(catalog.pieces().count() < 30);
    assert_intact(&second).await;
}

async fn merge(sample: &mut Sample, first: i64, last: i64) -> StoredPath {
    let first = Revision(first);
    let last = Revision(last);
    let parts: Vec<_> = sample.catalog.current().tail.range(first..=last).map(|(_, piece)| &piece.segment).collect();
    let name = |encoding| names::tail(TimelineId(1), first, last, "merged", encoding);
    let packed = upload::bytes(&sample.bucket, &sample.seal_to, name, "merged".into()).await.unwrap();
    let segment = Segment {
        last,
        last_at_ms: parts[1].last_at_ms,
        events: 10,
        followed_as: Some(parts[1].plain.sha256),
        plain: packed.plain,
        stored: packed.stored.clone(),
        ..parts[0].clone()
    };
    sample.write(RecordBody::TailMerged(TailMerged { segment })).await;
    packed.stored.path
}

pub(super) async fn expire_origin(sample: &mut Sample) {
    let plan = retention::plan(&sample.catalog, &short_policy(), sample.now).unwrap();
    let index = read_index(&sample.bucket, &sample.catalog).await.unwrap();
    let objects = retention::plan_objects(&plan, &index, &ByUse { current: TimelineId(1) });
    sample.expire(plan.record(), &objects).await;

    let (_, pending) = sample.catalog.unswept().last().unwrap();
    for stored in pending.files.iter().cloned().chain(objects.removed.iter().map(|entry| entry.stored)) {
        sample.bucket.delete(stored.path.as_str()).await.unwrap();
    }
}

pub(super) fn copier(origin: &Bucket, replica: &Bucket) -> Copier {
    Copier::new(unguarded::open(origin), replica.clone(), OpenOptions::default())
}

async fn copy(origin: &Bucket, replica: &Bucket) -> Result<CopyReport> {
    copier(origin, replica).copy(&eyrie_object_storage::progress::Reporter::none()).await
}

pub(super) async fn run(copier: &mut Copier) -> CopyReport {
    copier.copy(&eyrie_object_storage::progress::Reporter::none()).await.unwrap()
}
