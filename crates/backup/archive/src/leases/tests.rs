//! Tests of the leases and checks before a read.

use eyrie_catalog::record::{Opened, Source};
use eyrie_catalog::{Seq, names};
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl};
use eyrie_object_storage::crypto::Identities;

use super::*;
use crate::pin::PinFile;
use crate::readers::{FOLDER, OF_EVERYTHING, name_of};
use crate::unguarded::{self, catalog};

const POINT: (TimelineId, Revision) = (TimelineId(1), Revision(7));

async fn create_archive() -> (tempfile::TempDir, Bucket) {
    let folder = tempfile::tempdir().unwrap();
    let bucket = Bucket::open(&BucketConfig::new(BucketUrl::File(folder.path().to_owned()))).unwrap();
    let opened = Opened { source: Source::default(), sealed_to: Vec::new(), program: None };
    catalog::Writer::open(&bucket, &opened, &catalog::OpenOptions::default()).await.unwrap();
    (folder, bucket)
}

#[tokio::test]
async fn a_lease_that_failed_during_a_plan_is_written_for_its_execution() {
    let (folder, bucket) = create_archive().await;
    let archive = unguarded::open(&bucket);
    archive.leases.written.lock().await.refusal = Some("it has failed".to_owned());

    archive.hold_all(&[POINT], &Reporter::none()).await;
    assert_eq!(std::fs::read_dir(folder.path().join(FOLDER)).unwrap().count(), 1);
    archive.release_holds().await;
}

#[tokio::test]
async fn a_read_after_a_release_holds_its_point_again() {
    let (_folder, bucket) = create_archive().await;
    let files = unguarded::open(&bucket).holding_at_once().hold(POINT).await;
    files.release_holds().await;
    assert!(!bucket.has_any(FOLDER).await.unwrap());

    files.bucket_for(Read::File(&names::record(Seq(1)))).await;
    assert!(bucket.has_any(&name_of(POINT, "")).await.unwrap());
}

#[tokio::test]
async fn reads_renew_the_lease_on_everything() {
    let (folder, bucket) = create_archive().await;
    let files = unguarded::open(&bucket).holding_at_once().hold_as_read().await;
    let name = names::record(Seq(1));
    assert!(!bucket.has_any(FOLDER).await.unwrap());

    files.bucket_for(Read::File(&name)).await;
    let lease = std::fs::read_dir(folder.path().join(FOLDER)).unwrap().next().unwrap().unwrap().path();
    std::fs::remove_file(&lease).unwrap();
    files.bucket_for(Read::File(&name)).await;
    assert!(!lease.exists(), "not every read costs a write");

    lock(&files.leases.wanted).leases.get_mut(&Leased::Everything).unwrap().since -= RENEW_EVERY;
    files.bucket_for(Read::File(&name)).await;
    assert!(lease.exists());
}

#[tokio::test]
async fn a_hold_compares_the_catalog_with_the_pin_if_no_reading_did() {
    let (folder, bucket) = create_archive().await;
    let state = tempfile::tempdir().unwrap();
    let pin = Some(PinFile::of(state.path(), &bucket));
    let opened = Opened { source: Source::default(), sealed_to: Vec::new(), program: None };
    let options = catalog::OpenOptions { pin: pin.clone(), take_over: true, ..catalog::OpenOptions::default() };
    catalog::Writer::open(&bucket, &opened, &options).await.unwrap();
    std::fs::remove_file(folder.path().join(names::record(Seq(2)).as_str())).unwrap();

    let archive = Archive::new(bucket, &Identities::default(), pin);
    for record in [None, archive.pinned()] {
        archive.unguarded().expecting(record).read_catalog().await.unwrap();
    }
    assert!(lock(&archive.reviewed).is_none());

    archive.hold(POINT).await;
    assert!(lock(&archive.reviewed).is_some());
}

#[tokio::test]
async fn a_release_that_cancels_the_write_of_a_lease_lets_no_read_pass() {
    let (_folder, bucket) = create_archive().await;
    let archive = unguarded::open(&bucket).holding_at_once();
    let mut holding = Box::pin(archive.hold(POINT));
    assert!(holding.as_mut().now_or_never().is_none());

    archive.release_holds().await;
    let _files = holding.await;
    assert!(bucket.has_any(&name_of(POINT, "")).await.unwrap());
}

#[tokio::test]
async fn a_cancelled_execution_leaves_no_point_that_only_seems_held() {
    let (_folder, bucket) = create_archive().await;
    let archive = unguarded::open(&bucket).holding_at_once();
    let reporter = Reporter::none();
    let busy = archive.leases.written.lock().await;
    assert!(archive.hold_all(&[POINT], &reporter).now_or_never().is_none());
    drop(busy);

    let _files = archive.hold(POINT).await;
    assert!(bucket.has_any(&name_of(POINT, "")).await.unwrap());
}

#[tokio::test]
async fn fetched_rows_keep_their_point_held() {
    let (folder, bucket) = create_archive().await;
    let files = unguarded::open(&bucket).holding_at_once().hold(POINT).await;
    let _fetched = files.fetch_rows(folder.path(), Vec::new()).await;

    drop(files);
    finish_releases().await;
    assert!(bucket.has_any(&name_of(POINT, "")).await.unwrap());
}

#[tokio::test]
async fn a_view_holds_its_point_once_it_lasts() {
    let (_folder, bucket) = create_archive().await;
    let archive = unguarded::open(&bucket).holding_at_once();
    drop(archive.for_view().hold((POINT.0, Revision(3))).await);

    let lasting = archive.for_view().hold(POINT).await;
    let began = Instant::now();
    while !bucket.has_any(&name_of(POINT, "")).await.unwrap() {
        assert!(began.elapsed() < Duration::from_secs(120), "the lease was not written");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(!bucket.has_any(&name_of((POINT.0, Revision(3)), "")).await.unwrap());

    lasting.release_holds().await;
    assert!(!bucket.has_any(FOLDER).await.unwrap());
}

#[tokio::test]
async fn a_view_of_a_strict_command_holds_its_point_before_it_reads() {
    let (_folder, bucket) = create_archive().await;
    let mut archive = unguarded::open(&bucket).holding_at_once();
    archive.leasing = Leasing::Strict;

    let _files = archive.for_view().hold(POINT).await;
    assert!(bucket.has_any(&name_of(POINT, "")).await.unwrap());
}

#[test]
fn an_archive_does_not_follow_a_connection_to_another_server() {
    let connect = |endpoint: &str| {
        let config = BucketConfig::new(BucketUrl::parse("s3://milvus/backup").unwrap());
        Bucket::open(&BucketConfig { endpoint: Some(endpoint.to_owned()), ..config }).unwrap()
    };
    let mut archive = unguarded::open(&connect("http://127.0.0.1:9000"));

    archive.reconnect(connect("http://127.0.0.1:9001"));
    assert_eq!(archive.bucket.server(), "http://127.0.0.1:9000");
}

#[tokio::test]
async fn a_read_that_is_no_longer_polled_blocks_no_other() {
    let (_folder, bucket) = create_archive().await;
    let files = unguarded::open(&bucket).holding_at_once().hold_as_read().await;
    let name = names::record(Seq(1));
    let mut stalled = Box::pin(files.bucket_for(Read::File(&name)));
    assert!(stalled.as_mut().now_or_never().is_none());

    let other = files.bucket_for(Read::File(&name));
    tokio::time::timeout(Duration::from_secs(120), other).await.unwrap();
    assert!(bucket.has_any(OF_EVERYTHING).await.unwrap());
}

#[tokio::test]
async fn a_lease_that_is_being_written_when_its_archive_is_dropped_is_removed() {
    let (_folder, bucket) = create_archive().await;
    let archive = unguarded::open(&bucket).holding_at_once();
    let files = KeptFiles::default();
    let leases = Arc::downgrade(&archive.leases);
    assert!(archive.hold_for_reading(Leased::Everything, &files).now_or_never().is_none());
    let began = Instant::now();
    while leases.strong_count() == 1 {
        assert!(began.elapsed() < Duration::from_secs(120), "the write did not begin");
        tokio::task::yield_now().await;
    }

    drop(archive);
    finish_releases().await;
    assert_eq!(leases.strong_count(), 0);
    // another test of this process may have awaited the removal
    while bucket.has_any(FOLDER).await.unwrap() {
        assert!(began.elapsed() < Duration::from_secs(120), "the lease was not removed");
    }
}

#[tokio::test]
async fn an_execution_holds_what_its_plan_has_read_without_a_lease() {
    let (_folder, bucket) = create_archive().await;
    let files = unguarded::open(&bucket).hold(POINT).await;
    let name = names::record(Seq(1));
    files.bucket_for(Read::File(&name)).await;
    assert!(!bucket.has_any(FOLDER).await.unwrap());

    files.hold_all(&[POINT], &Reporter::none()).await;
    files.bucket_for(Read::File(&name)).await;
    assert!(bucket.has_any(OF_EVERYTHING).await.unwrap());
}
