//! Holds and `forget` in an archive with a change log, and in its replica.

use eyrie_catalog::holds::{Held, Released};
use eyrie_catalog::retention::plan_forget;
use eyrie_catalog::{Completeness, RecordBody, Revision, TimelineId};

use super::replica::{copier, expire_origin, run};
use crate::common::days::{assert_intact, days, read, short_policy, state};
use crate::common::sample::hasty;

#[tokio::test]
async fn a_hold_keeps_its_point_with_its_objects_in_the_archive_and_in_the_replica() {
    let mut origin = days(0..8).await;
    let label = "before-upgrade".parse().unwrap();
    origin
        .write(RecordBody::Held(Held { label, timeline: TimelineId(1), revision: Revision(27), until_ms: None }))
        .await;
    let replica = hasty();
    let mut copier = copier(&origin.bucket, &replica);
    run(&mut copier).await;
    copier.record(assert_intact(&replica).await.records()).await.unwrap();

    expire_origin(&mut origin).await;
    copier.expire(&short_policy()).await.unwrap();
    for bucket in [&origin.bucket, &replica] {
        let catalog = read(bucket).await;
        assert_eq!([state(&catalog, 27), state(&catalog, 45)], [Completeness::Complete, Completeness::Lost]);
        assert!(bucket.stat("objects/files/day-1").await.unwrap().is_some());
        assert_intact(bucket).await;
    }

    origin.write(RecordBody::Released(Released { label })).await;
    run(&mut copier).await;
    copier.expire(&short_policy()).await.unwrap();
    assert_eq!(state(&read(&replica).await, 27), Completeness::Lost);
}

#[tokio::test]
async fn a_hold_of_a_point_that_the_replica_has_expired_is_reported_until_it_is_released() {
    let mut origin = days(0..8).await;
    let replica = hasty();
    let mut copier = copier(&origin.bucket, &replica);
    run(&mut copier).await;
    copier.record(assert_intact(&replica).await.records()).await.unwrap();
    copier.expire(&short_policy()).await.unwrap();

    let label = "late".parse().unwrap();
    let held = Held { label, timeline: TimelineId(1), revision: Revision(27), until_ms: None };
    origin.write(RecordBody::Held(held)).await;
    for _ in 0..2 {
        assert_eq!(run(&mut copier).await.lacking.len(), 1);
    }
    origin.write(RecordBody::Released(Released { label })).await;
    assert_eq!(run(&mut copier).await.lacking, Vec::<String>::new());
}

#[tokio::test]
async fn forget_loses_exactly_the_revisions_that_its_plan_names() {
    for revision in [10, 20, 27, 30] {
        let mut sample = days(0..4).await;
        let plan = plan_forget(&sample.catalog, TimelineId(1), Some(Revision(revision))).unwrap();
        sample.write(RecordBody::Expired(plan.expired)).await;

        let is_named = |at: i64| plan.lost.iter().any(|lost| (lost.from.0..=lost.to.0).contains(&at));
        assert!(is_named(revision));
        for at in 10..=50 {
            assert_eq!(state(&sample.catalog, at) == Completeness::Lost, is_named(at), "{at} after {revision}");
        }
    }
}
