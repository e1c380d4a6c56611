//! Tests of lease files.

use std::time::{Instant, SystemTime};

use eyrie_object_storage::bucket::{BucketConfig, BucketUrl};

use super::*;
use crate::unguarded;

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
    let attempted = lock(&names).clone();
    ReaderLease { attempted, renewal, ..ReaderLease::new(&bucket, "00") }.release().await;
    assert!(!file.exists());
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

    renew_for_recovery(&unguarded::open(&bucket)).await;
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
    release_for_recovery(&unguarded::open(&bucket), POINT).await;
    assert_eq!(list_existing(), [false, false, true]);
}
