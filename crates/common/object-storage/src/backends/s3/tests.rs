//! Tests with stores that differ from AWS S3.

use base64::Engine;
use bytes::Bytes;
use eyrie_test_support::assert_says;
use futures::TryStreamExt;
use md5::{Digest, Md5};

use super::S3;
use super::stand_in::{Conditions, Crc, Locks, Quirks, StandIn};
use crate::bucket::{
    Bucket, BucketConfig, BucketUrl, CopyCheck, Created, ListingBounds, LockEvidence, LockMode, ObjectLock,
    RetryConfig, Secret, SecretSource,
};
use crate::key::Key;
use crate::limits::{LISTED_RANGE_LEN, PART_BYTES};
use crate::object_store::{CopySource, ObjectStore};
use crate::testing::conformance;
use crate::{Error, ErrorKind};

pub(super) fn base64_md5(body: &[u8]) -> String {
    base64::engine::general_purpose::STANDARD.encode(Md5::digest(body))
}

fn config(server: &StandIn, url: &str) -> BucketConfig {
    BucketConfig {
        endpoint: Some(server.endpoint.clone()),
        access_key: Some(SecretSource::Given(Secret::new("access"))),
        secret_key: Some(SecretSource::Given(Secret::new("secret"))),
        retry: RetryConfig { attempts: 3, pause_first_millis: 1, pause_max_millis: 2, ..RetryConfig::default() },
        ..BucketConfig::new(BucketUrl::parse(url).unwrap())
    }
}

async fn start(ways: Quirks) -> (StandIn, Bucket) {
    let server = StandIn::start(ways).await;
    let bucket = Bucket::open(&config(&server, "s3://birds")).unwrap();
    (server, bucket)
}

#[tokio::test]
async fn a_lock_counts_only_if_the_store_reports_it() {
    for locks in [Locks::Applied, Locks::NotImplemented, Locks::Unknown, Locks::Denied] {
        let server = StandIn::start(Quirks { locks, ..Quirks::default() }).await;
        let object_lock = Some(ObjectLock { mode: LockMode::Compliance, days: 3 });
        let bucket = Bucket::open(&BucketConfig { object_lock, ..config(&server, "s3://birds") }).unwrap();
        bucket.put("recent", "content").await.unwrap();

        for evidence in [bucket.find_lock("recent").await.unwrap(), bucket.test_lock().await.unwrap()] {
            match locks {
                Locks::Applied => assert_eq!(evidence, LockEvidence::Locked),
                Locks::NotImplemented | Locks::Unknown => assert_eq!(evidence, LockEvidence::NotLocked),
                Locks::Denied => assert!(matches!(evidence, LockEvidence::Unreadable(_)), "{evidence:?}"),
            }
        }
        let listed: Vec<_> = bucket.list("").map_ok(|entry| entry.key).try_collect().await.unwrap();
        assert_eq!(listed, ["recent"]);
    }
}

async fn write_large(bucket: &Bucket, key: &str) -> Result<Bytes, Error> {
    let body: Bytes = (0..PART_BYTES * 2 + 5).map(|n| (n / 9 % 251) as u8).collect::<Vec<_>>().into();
    let stream = futures::stream::iter([Ok::<_, Error>(body.clone())]);
    bucket.write_stream(key, stream, Some(body.len() as u64)).await?;
    Ok(body)
}

#[tokio::test]
async fn names_go_byte_for_byte() {
    let (server, bucket) = start(Quirks { page: Some(3), ..Quirks::default() }).await;
    conformance::names_are_kept_byte_for_byte(&bucket).await;
    conformance::listings_have_all_below_a_prefix(&bucket).await;
    // URLs with these names would refer to other objects.
    bucket.put("c", "there").await.unwrap();
    let odd = bucket.with_any_name();
    for name in ["a/../c", "./c", ".."] {
        assert!(odd.cannot_hold(name).is_some());
        let read = odd.read(name).await.unwrap_err();
        assert_eq!(read.kind, ErrorKind::Config, "{read}");
        assert_says!(read, "name_has_no_url");
        assert_eq!(odd.put(name, "x").await.unwrap_err().kind, ErrorKind::Config);
        assert_eq!(odd.delete(name).await.unwrap_err().kind, ErrorKind::Config);
    }
    assert!(server.paths().contains(&"birds/c".to_owned()));
}

#[tokio::test]
async fn a_listing_in_ranges_begins_each_at_its_bound() {
    let (server, bucket) = start(Quirks { page: Some(3), ..Quirks::default() }).await;
    let bucket = bucket.below("nest").unwrap();
    let names = ["a", "b", "c", "d", "e", "f"];
    for name in names {
        bucket.put(name, "x").await.unwrap();
    }

    let expected = ["b", "d"].into_iter().flat_map(|name| std::iter::repeat_n(name.to_owned(), LISTED_RANGE_LEN));
    let bounds = ListingBounds::among(expected);
    let before = server.requests();
    let listed: Vec<String> = bucket.list_ahead("", &bounds).map_ok(|entry| entry.key).try_collect().await.unwrap();
    assert_eq!(listed, names);
    assert_eq!(server.requests() - before, 3, "one page for each range");
}

#[tokio::test]
async fn of_two_writers_one_wins_where_a_store_knows_no_conditions() {
    for conditions in [Conditions::Ignored, Conditions::NoSuchKey, Conditions::NotImplemented] {
        let (server, bucket) = start(Quirks { conditions, ..Quirks::default() }).await;
        let (one, two) = tokio::join!(bucket.create("catalog/1", "one"), bucket.create("catalog/1", "two"));
        let won = [one.unwrap(), two.unwrap()].iter().filter(|created| **created == Created::New).count();
        assert_eq!(won, 1);
        assert_eq!(bucket.create("catalog/1", "three").await.unwrap(), Created::Conflict);
        let left: Vec<String> = server.paths().into_iter().filter(|path| path.contains("claims")).collect();
        assert_eq!(left, [""; 0]);
    }
}

#[tokio::test]
async fn rotated_credentials_are_read_again_when_the_old_ones_are_rejected() {
    let server = StandIn::start(Quirks { token: Some("first".into()), ..Quirks::default() }).await;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("token");
    std::fs::write(&path, "first\n").unwrap();
    let config =
        BucketConfig { session_token: Some(SecretSource::File(path.clone())), ..config(&server, "s3://birds") };
    let bucket = Bucket::open(&config).unwrap();
    bucket.put("a", "1").await.unwrap();
    server.change(|ways| ways.token = Some("second".into()));
    let error = bucket.read("a").await.unwrap_err();
    assert!(error.kind == ErrorKind::Expired && !error.to_string().contains("first"), "{error}");
    std::fs::write(&path, "second\n").unwrap();
    assert_eq!(bucket.read("a").await.unwrap(), "1");
    server.change(|ways| ways.token = Some("third".into()));
    std::fs::write(&path, "third\n").unwrap();
    assert!(bucket.stat("a").await.unwrap().is_some(), "the response to a HEAD has no code");
}

#[tokio::test]
async fn a_bucket_with_object_lock_gets_a_checksum_with_each_part() {
    let (_server, bucket) = start(Quirks { wants_checksum: true, ..Quirks::default() }).await;
    let body = write_large(&bucket, "large").await.unwrap();
    assert!(bucket.read("large").await.unwrap() == body);
    bucket.put("small", "x").await.unwrap();
}

#[tokio::test]
async fn a_part_that_is_damaged_on_its_way_to_minio_is_sent_again() {
    for crc in [Crc::Checked, Crc::Ignored, Crc::Rejected] {
        let (server, bucket) = start(Quirks { minio: Some(crc), damaged_parts: 1, ..Quirks::default() }).await;
        let body = write_large(&bucket, "large").await.unwrap();
        assert!(bucket.read("large").await.unwrap() == body);

        let before = server.requests();
        write_large(&bucket, "again").await.unwrap();
        assert_eq!(server.requests() - before, if crc == Crc::Rejected { 8 } else { 5 });
    }
}

#[tokio::test]
async fn a_throttling_store_is_waited_for_beyond_the_count_of_attempts() {
    let (server, bucket) = start(Quirks { busy: 30, ..Quirks::default() }).await;
    bucket.put("a", "1").await.unwrap();
    server.change(|ways| ways.busy = 30);
    write_large(&bucket, "large").await.unwrap();
    server.change(|ways| (ways.busy, ways.page) = (0, Some(1)));
    let mut listed = bucket.list("");
    assert!(listed.try_next().await.unwrap().is_some());
    server.change(|ways| ways.busy = 30);
    assert!(listed.try_next().await.unwrap().is_some());
}

#[tokio::test]
async fn a_throttled_head_is_recognized_although_its_response_has_no_code() {
    let server = StandIn::start(Quirks { busy: 2, ..Quirks::default() }).await;
    let s3 = S3::new(&config(&server, "s3://birds"), "birds").unwrap();
    assert!(s3.stat(&Key::raw("a").unwrap()).await.unwrap_err().is_throttled);
}

#[tokio::test]
async fn the_count_has_every_request_that_the_server_got() {
    for objects in [3, 30] {
        let server = StandIn::start(Quirks { busy: 2, page: Some(1), ..Quirks::default() }).await;
        let config = config(&server, &format!("s3://counted-{objects}"));
        let bucket = Bucket::open(&config).unwrap();
        for n in 1..objects {
            bucket.put(&n.to_string(), "x").await.unwrap();
        }
        let len = write_large(&bucket, "large").await.unwrap().len() as u64;
        let again = Bucket::open(&config).unwrap();
        again.read("large").await.unwrap();
        assert!(again.stat("missing").await.unwrap().is_none());
        again.list("").try_collect::<Vec<_>>().await.unwrap();
        again.delete("1").await.unwrap();

        let all = config.traffic().all;
        assert_eq!(all.writes + all.listings + all.reads + all.deletes, server.requests() as u64);
        // two retries; the start, three parts and the end of the upload
        assert_eq!((all.writes, all.reads, all.deletes), (objects - 1 + 2 + 5, 2, 1));
        assert!(all.listings >= objects, "{all:?}");
        assert!([all.sent_bytes, all.received_bytes].iter().all(|bytes| (len..len + 50_000).contains(bytes)));
    }
}

#[tokio::test]
async fn an_upload_whose_completion_was_not_confirmed_is_complete() {
    let (server, bucket) = start(Quirks { lost_completions: 1, ..Quirks::default() }).await;
    let before = server.requests();
    let body = write_large(&bucket, "large").await.unwrap();
    assert!(bucket.read("large").await.unwrap() == body);
    assert!(server.requests() - before < 12, "the parts are sent once");
    // An error in a response with status 200 must be detected.
    server.change(|ways| ways.errors_in_success = 1);
    write_large(&bucket, "large").await.unwrap();
    server.change(|ways| ways.errors_in_success = 1);
    let copied = bucket.copy_from(&bucket, "large", "copy", CopyCheck::Length).await.unwrap();
    assert!(copied.server_side && bucket.read("copy").await.unwrap() == body);
}

#[tokio::test]
async fn what_the_store_may_not_copy_is_streamed() {
    let (_server, bucket) = start(Quirks { denies_copies: true, ..Quirks::default() }).await;
    bucket.put("a", "content").await.unwrap();
    let copied = bucket.copy_from(&bucket, "a", "b", CopyCheck::Length).await.unwrap();
    assert!(!copied.server_side && bucket.read("b").await.unwrap() == "content");
}

#[tokio::test]
async fn a_source_that_was_replaced_is_not_copied_as_if_it_were_the_same() {
    let (server, bucket) = start(Quirks::default()).await;
    let from = Key::raw("large").unwrap();
    let to = Key::raw("copy").unwrap();
    for copy_whole_max in [u64::MAX, 1] {
        bucket.put("large", "as it was").await.unwrap();
        let s3 = S3::new(&config(&server, "s3://birds"), "birds").unwrap().with_copies_in_parts(copy_whole_max, 5);
        let stat = s3.stat(&from).await.unwrap().unwrap();
        bucket.put("large", "as it is!").await.unwrap();
        let copied = s3.copy(CopySource { body: &s3, key: &from, stat: &stat }, &to).await;
        assert_eq!(copied.unwrap_err().kind, ErrorKind::Damaged);
        assert!(bucket.stat("copy").await.unwrap().is_none());
    }
}

#[tokio::test]
async fn the_store_names_the_region_where_the_settings_do_not() {
    let (server, bucket) = start(Quirks { region: Some("eu-west-3".into()), ..Quirks::default() }).await;
    bucket.put("a", "1").await.unwrap();
    let before = server.requests();
    assert_eq!(bucket.read("a").await.unwrap(), "1");
    assert_eq!(server.requests() - before, 1, "it is asked for once");
}

#[tokio::test]
async fn an_unchanged_object_that_the_store_does_not_copy_is_streamed() {
    for status in [400, 404, 412, 500, 501] {
        let (_server, bucket) = start(Quirks { fails_copies: Some(status), ..Quirks::default() }).await;
        bucket.put("a", "content").await.unwrap();
        let copied = bucket.copy_from(&bucket, "a", "b", CopyCheck::Length).await.unwrap();
        assert!(!copied.server_side && bucket.read("b").await.unwrap() == "content", "{status}");
    }
}
