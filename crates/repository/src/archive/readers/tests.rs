//! Tests of leases, and of the checks before a read.

use std::time::{Instant, SystemTime};

use eyrie_archive::record::{Opened, Source};
use eyrie_archive::{Seq, names};
use eyrie_object_storage::bucket::{BucketConfig, BucketUrl};
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Event;

use super::*;
use crate::Unguarded;
use crate::archive::pin::PinFile;

const POINT: (TimelineId, Revision) = (TimelineId(1), Revision(7));

fn open_folder() -> (tempfile::TempDir, Bucket) {
    let folder = tempfile::tempdir().unwrap();
    let bucket = Bucket::open(&BucketConfig::new(BucketUrl::File(folder.path().to_owned()))).unwrap();
    (folder, bucket)
}

#[tokio::test]
async fn a_lease_is_renewed_while_the_thread_of_its_command_is_blocked() {
    let (folder, bucket) = open_folder();
    let names = Arc::new(Mutex::new(BTreeSet::from([name_of(POINT, "00"), format!("{OF_EVERYTHING}00")])));
    let file = folder.path().join(name_of(POINT, "00"));
    let renewal = Some(Renewal::start(bucket.clone(), names.clone(), Duration::from_millis(1)).unwrap());

    let began = Instant::now();
    while !file.exists() {
        assert!(began.elapsed() < Duration::from_secs(120), "the lease was not written");
        std::thread::sleep(Duration::from_millis(5));
    }
    assert!(!bucket.has_any(OF_EVERYTHING).await.unwrap(), "only reads renew the lease on everything");
    ReaderLease { names, renewal, ..ReaderLease::new(&bucket, "00") }.release().await;
    assert!(!file.exists());
}

#[tokio::test]
async fn a_lease_that_failed_during_a_plan_is_written_for_its_execution() {
    let (folder, bucket) = open_folder();
    let opened = Opened { source: Source::default(), sealed_to: Vec::new(), program: None };
    catalog::Writer::open(&bucket, &opened, &catalog::OpenOptions::default()).await.unwrap();
    let archive = Archive::of(&bucket);
    archive.leases.lock().await.refusal = Some("it has failed".to_owned());

    archive.hold_all(&[POINT], &Reporter::none()).await;
    assert_eq!(std::fs::read_dir(folder.path().join(FOLDER)).unwrap().count(), 1);
    archive.release_holds().await;
}

#[tokio::test]
async fn a_read_after_a_release_holds_its_point_again() {
    let (_folder, bucket) = open_folder();
    let opened = Opened { source: Source::default(), sealed_to: Vec::new(), program: None };
    catalog::Writer::open(&bucket, &opened, &catalog::OpenOptions::default()).await.unwrap();
    let files = Archive::of(&bucket).holding_at_once().hold(POINT).await;
    files.release_holds().await;
    assert!(!bucket.has_any(FOLDER).await.unwrap());

    files.bucket_for(Read::File(&names::record(Seq(1)))).await;
    assert!(bucket.has_any(&name_of(POINT, "")).await.unwrap());
}

#[tokio::test]
async fn reads_renew_the_lease_on_everything() {
    let (folder, bucket) = open_folder();
    let opened = Opened { source: Source::default(), sealed_to: Vec::new(), program: None };
    catalog::Writer::open(&bucket, &opened, &catalog::OpenOptions::default()).await.unwrap();
    let (files, name) = (Archive::of(&bucket).holding_at_once().hold_as_read().await, names::record(Seq(1)));
    assert!(!bucket.has_any(FOLDER).await.unwrap());

    files.bucket_for(Read::File(&name)).await;
    let lease = std::fs::read_dir(folder.path().join(FOLDER)).unwrap().next().unwrap().unwrap().path();
    std::fs::remove_file(&lease).unwrap();
    files.bucket_for(Read::File(&name)).await;
    assert!(!lease.exists(), "not every read costs a write");

    files.leases.lock().await.all_held_at = Instant::now().checked_sub(RENEW_EVERY);
    files.bucket_for(Read::File(&name)).await;
    assert!(lease.exists());
}

#[tokio::test]
async fn a_hold_compares_the_catalog_with_the_pin_if_no_reading_did() {
    let (folder, bucket) = open_folder();
    let state = tempfile::tempdir().unwrap();
    let pin = Some(PinFile::of(state.path(), &bucket));
    let opened = Opened { source: Source::default(), sealed_to: Vec::new(), program: None };
    let options = catalog::OpenOptions { pin: pin.clone(), take_over: true, ..catalog::OpenOptions::default() };
    catalog::Writer::open(&bucket, &opened, &options).await.unwrap();
    catalog::Writer::open(&bucket, &opened, &options).await.unwrap();
    std::fs::remove_file(folder.path().join(names::record(Seq(2)).as_str())).unwrap();

    let events = Arc::new(Mutex::new(Vec::new()));
    let received = events.clone();
    let reporter = Reporter::new(move |event| lock(&events).push(event));
    Archive::new(bucket, &Identities::default(), pin).reporting_to(reporter).hold(POINT).await;
    assert!(matches!(lock(&received)[..], [Event::Warning(_)]), "{received:?}");
}

#[tokio::test]
async fn fetched_rows_keep_their_point_held() {
    let (folder, bucket) = open_folder();
    let opened = Opened { source: Source::default(), sealed_to: Vec::new(), program: None };
    catalog::Writer::open(&bucket, &opened, &catalog::OpenOptions::default()).await.unwrap();
    let files = Archive::of(&bucket).holding_at_once().hold(POINT).await;
    let _fetched = files.fetch_rows(folder.path(), Vec::new()).await;

    drop(files);
    finish_releases().await;
    assert!(bucket.has_any(&name_of(POINT, "")).await.unwrap());
}

#[tokio::test]
async fn a_view_holds_its_point_once_it_lasts() {
    let (_folder, bucket) = open_folder();
    let opened = Opened { source: Source::default(), sealed_to: Vec::new(), program: None };
    catalog::Writer::open(&bucket, &opened, &catalog::OpenOptions::default()).await.unwrap();
    let archive = Archive::of(&bucket).holding_at_once();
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
async fn a_worker_renews_the_lease_of_a_recovery_and_none_that_has_ended() {
    let (folder, bucket) = open_folder();
    let names = [name_of(POINT, OF_RECOVERY), name_of((POINT.0, Revision(3)), OF_RECOVERY), name_of(POINT, "00")];
    write(&bucket, &names.clone().into()).await.unwrap();
    let open = |name: &String| std::fs::File::open(folder.path().join(name)).unwrap();
    for (name, hours) in names.iter().zip([23, 25, 2]) {
        open(name).set_modified(SystemTime::now() - Duration::from_millis(hours * LEASE_MS)).unwrap();
    }

    renew_for_recovery(&Archive::of(&bucket)).await;
    let an_hour_ago = SystemTime::now() - Duration::from_millis(LEASE_MS);
    let is_new = |name: &String| open(name).metadata().unwrap().modified().unwrap() > an_hour_ago;
    assert_eq!(names.each_ref().map(is_new), [true, false, false]);
}

#[tokio::test]
async fn the_lease_of_a_recovery_outlasts_others_until_it_is_released() {
    let (folder, bucket) = open_folder();
    let names = [OF_RECOVERY, "00", "11"].map(|nonce| name_of(POINT, nonce));
    write(&bucket, &names.clone().into()).await.unwrap();
    for name in &names[..2] {
        let file = std::fs::File::open(folder.path().join(name)).unwrap();
        file.set_modified(SystemTime::now() - Duration::from_millis(5 * LEASE_MS)).unwrap();
    }
    let list_existing = || names.each_ref().map(|name| folder.path().join(name).exists());

    remove_ended(&bucket).await;
    assert_eq!(list_existing(), [true, false, true]);
    release_for_recovery(&Archive::of(&bucket), POINT).await;
    assert_eq!(list_existing(), [false, false, true]);
}
