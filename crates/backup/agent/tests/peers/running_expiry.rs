//! Retention that a running backup executes.

use eyrie_capture::maintenance::expire::Survey;
use eyrie_catalog::{Completeness, Period, Policy, Revision, TimelineId};

use crate::common::days::{aged, assert_intact, read, short_policy, state};
use crate::common::sample::contents;
use crate::common::{Segment, backup, open_without_keys, start_source, start_tail};

#[tokio::test]
async fn a_running_backup_spares_the_objects_of_a_reader_that_began_after_the_survey() {
    let archive = aged().await.0.bucket;
    let survey = Survey::read(&open_without_keys(&archive), short_policy()).await.unwrap();
    let silent = eyrie_object_storage::progress::Reporter::none();
    let reader = open_without_keys(&archive);
    reader.hold_all(&[(TimelineId(1), Revision(25))], &silent).await;

    let (etcd, milvus, _) = start_source(&Segment::recorded()).await;
    let (handle, stop) = start_tail(backup(&etcd, Some(&milvus), &archive).await);
    handle.expire(survey).await.unwrap();
    stop.await;
    reader.release_holds().await;

    let files = contents(&archive).await;
    assert!(files.contains_key("objects/files/day-1") && !files.contains_key("objects/files/day-2"));
    assert_eq!(state(&read(&archive).await, 25), Completeness::Complete);
}

#[tokio::test]
async fn a_running_backup_deletes_and_replaces_packs() {
    let (sample, [unused, sparse, _]) = aged().await;
    let archive = sample.bucket;
    let (etcd, milvus, _) = start_source(&Segment::recorded()).await;
    let (handle, stop) = start_tail(backup(&etcd, Some(&milvus), &archive).await);

    let outcome =
        handle.expire(Survey::read(&open_without_keys(&archive), short_policy()).await.unwrap()).await.unwrap();
    assert_eq!((outcome.unfinished, outcome.prepared.repacked.objects), (None, 1));
    assert!(archive.stat(&unused).await.unwrap().is_none() && archive.stat(&sparse).await.unwrap().is_some());

    let at_once = Policy { min_age: Period::hours(0), superseded: Period::hours(0), ..short_policy() };
    handle.expire(Survey::read(&open_without_keys(&archive), at_once).await.unwrap()).await.unwrap();
    assert!(archive.stat(&sparse).await.unwrap().is_none());
    stop.await;
    assert_intact(&archive).await;
}
