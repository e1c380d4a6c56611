//! Tests of buckets in memory, with and without injected faults.

use std::time::Duration;

use bytes::Bytes;
use eyrie_test_support::assert_says;
use futures::{StreamExt, TryStreamExt};

use super::{Action, Bucket, BucketConfig, BucketUrl, ByteRange, CopyCheck, Created, Listed, RetryConfig};
use crate::limits::PART_BYTES;
use crate::testing::faults::{Fault, FaultInjector};
use crate::{Error, ErrorKind};

/// An in-memory bucket with short retry pauses.
fn hasty(attempts: u32) -> Bucket {
    let retry = RetryConfig { attempts, total_secs: 60, pause_first_millis: 1, pause_max_millis: 2, is_patient: false };
    let url = BucketUrl::parse("memory:").unwrap();
    Bucket::open(&BucketConfig { retry, timeout_secs: 1, ..BucketConfig::new(url) }).unwrap()
}

#[tokio::test]
async fn memory_is_a_bucket() {
    let bucket = Bucket::memory();
    crate::testing::conformance::run(&bucket).await;
    crate::testing::conformance::names_are_kept_byte_for_byte(&bucket).await;
    crate::testing::conformance::dots_and_control_characters_are_names(&bucket).await;
}

#[tokio::test]
async fn markers_of_folders_are_no_objects_but_content_under_such_a_name_is() {
    let bucket = Bucket::memory();
    let any = bucket.with_any_name();
    for (key, content) in [("marker/", ""), ("notes/", "text"), ("notes/a", "x"), (".eyrie-conditional-writes", "x")] {
        any.put(key, content).await.unwrap_or_else(|error| panic!("{error}"));
    }
    let keys: Vec<_> = bucket.list("").map_ok(|entry| entry.key).try_collect().await.unwrap();
    assert_eq!(keys, ["notes/", "notes/a"]);
    // The object has no name below `notes`, so the listing must report it.
    let below: Vec<_> = bucket.below("notes").unwrap().list_all("").try_collect().await.unwrap();
    assert!(
        matches!(&below[..], [Listed::Unsupported { name, .. }, Listed::Object(_)] if name == "notes/"),
        "{below:?}"
    );
    assert_eq!(bucket.below("marker").unwrap().list_all("").count().await, 0);
}

#[tokio::test]
async fn a_quiet_fault_bucket_is_a_bucket() {
    let (bucket, faults) = FaultInjector::over(&Bucket::memory());
    crate::testing::conformance::run(&bucket).await;
    assert!(faults.calls() > 100);
}

#[tokio::test(start_paused = true)]
async fn half_of_all_calls_fail_and_all_is_well() {
    for seed in 1..=5 {
        let (bucket, faults) = FaultInjector::over(&hasty(60));
        faults.by_chance(seed, 400);
        // Stale listings are valid behavior and tested separately.
        for n in 0..30 {
            let body = format!("{n}").repeat(n * 1000);
            let key = format!("k/{n}");
            bucket.put(&key, body.clone()).await.unwrap();
            assert_eq!(bucket.read(&key).await.unwrap(), body, "seed {seed}");
            assert_ne!(
                bucket.create(&format!("once/{n}"), body.clone()).await.unwrap(),
                Created::Conflict,
                "seed {seed}"
            );
            assert_eq!(bucket.read(&format!("once/{n}")).await.unwrap(), body, "seed {seed}");
        }
        let calls: Vec<_> = faults.log();
        assert!(calls.len() > 150, "{}", calls.len());
    }
}

#[tokio::test]
async fn the_same_seed_is_the_same_trouble() {
    let log = async |seed| {
        let (bucket, faults) = FaultInjector::over(&hasty(60));
        faults.by_chance(seed, 300);
        for n in 0..20 {
            bucket.put(&format!("{n}"), "x").await.unwrap();
            bucket.read(&format!("{n}")).await.unwrap();
        }
        faults.log()
    };
    assert_eq!(log(7).await, log(7).await);
    assert_ne!(log(7).await, log(8).await);
}

#[tokio::test]
async fn a_lost_answer_after_success_is_success() {
    let (bucket, faults) = FaultInjector::over(&hasty(5));
    faults.at(1, Fault::LostAnswer);
    assert_eq!(bucket.create("marker", "mine").await.unwrap(), Created::Same);
    assert_eq!(bucket.create("marker", "your").await.unwrap(), Created::Conflict);
    let (bucket, faults) = FaultInjector::over(&hasty(5));
    faults.at(1, Fault::Refused);
    assert_eq!(bucket.create("free", "mine").await.unwrap(), Created::New);
    faults.on(Action::Create, Fault::Refused);
    assert_eq!(bucket.create("never", "mine").await.unwrap_err().kind, ErrorKind::Unavailable);
}

#[tokio::test]
async fn a_read_continues_where_it_broke_off_and_is_never_short() {
    for fault in [Fault::Busy, Fault::Reset, Fault::Truncated, Fault::LostAnswer] {
        let bucket = hasty(5);
        let body: Bytes = (0..5_000_000_u32).map(|n| (n % 251) as u8).collect::<Vec<_>>().into();
        bucket.put("x", body.clone()).await.unwrap();
        let (bucket, faults) = FaultInjector::over(&bucket);
        (1..=3).for_each(|number| faults.at(number, fault));
        assert!(bucket.read("x").await.unwrap() == body, "{fault:?}");
        assert_eq!(faults.calls(), 4, "{fault:?}");
        faults.on(Action::Read, fault);
        let reading = async { bucket.read_stream("x", ByteRange::ALL).await?.bytes.try_collect::<Vec<_>>().await };
        let ended = tokio::time::timeout(Duration::from_secs(60), reading).await.unwrap();
        // Each attempt delivers half of the remaining bytes, so these reads complete. All others must fail.
        match fault {
            Fault::Reset | Fault::Truncated => {}
            _ => assert_eq!(ended.unwrap_err().kind, ErrorKind::Unavailable, "{fault:?}"),
        }
    }
}

#[tokio::test]
async fn silence_is_a_failure_within_its_time() {
    let (bucket, faults) = FaultInjector::over(&hasty(2));
    faults.on(Action::Stat, Fault::Silence);
    let error = bucket.stat("x").await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Unavailable, "{error}");
    assert_says!(error.cause, "attempts_are_counted", 2);
}

#[tokio::test]
async fn what_does_not_pass_is_not_tried_again_and_says_what_to_do() {
    for (fault, kind, word) in [
        (Fault::Expired, ErrorKind::Expired, "renew_credentials"),
        (Fault::Denied, ErrorKind::Denied, "grant_permission"),
        (Fault::Locked, ErrorKind::Locked, "wait_for_lock"),
        (Fault::Full, ErrorKind::Full, "free_space"),
    ] {
        let (bucket, faults) = FaultInjector::over(&hasty(5));
        faults.on(Action::Write, fault);
        faults.on(Action::Delete, fault);
        for error in [bucket.put("a/b", "x").await.unwrap_err(), bucket.delete("a/b").await.unwrap_err()] {
            assert_eq!(error.kind, kind);
            let text = error.to_string();
            assert!(text.contains("memory:a/b"), "{text}");
            assert_says!(text, "next_step");
            assert_says!(text, word);
        }
        // a locked object is read, since it may have the content already
        assert_eq!(faults.calls(), 2 + usize::from(kind == ErrorKind::Locked), "{fault:?}");
    }
}

#[tokio::test]
async fn a_killed_process_stays_dead_and_leaves_whole_objects() {
    let body = vec![5; 2 * PART_BYTES + 1];
    let stream = || futures::stream::iter([Ok::<_, Error>(Bytes::from(body.clone()))]);
    let (bucket, faults) = FaultInjector::over(&hasty(3));
    bucket.write_stream("x", stream(), None).await.unwrap();
    let calls = faults.calls();
    assert!(calls >= 4, "{calls}");
    for number in 1..=calls {
        for fault in [Fault::Kill, Fault::KillAfter] {
            let inner = hasty(3);
            let (bucket, faults) = FaultInjector::over(&inner);
            faults.at(number, fault);
            bucket.write_stream("x", stream(), None).await.unwrap_err();
            assert!(faults.is_dead() && bucket.stat("x").await.is_err());
            let found = inner.stat("x").await.unwrap();
            let last_call_done = number == calls && fault == Fault::KillAfter;
            assert_eq!(found.is_some(), last_call_done, "{fault:?} at {number}");
            faults.clear();
            bucket.write_stream("x", stream(), None).await.unwrap();
            assert_eq!(inner.stat("x").await.unwrap().unwrap().len, body.len() as u64);
        }
    }
}

#[tokio::test]
async fn a_copy_that_breaks_in_its_middle_begins_again() {
    let source = hasty(2);
    source.put("big", vec![3; 3 * PART_BYTES]).await.unwrap();
    let (target, faults) = FaultInjector::over(&hasty(2));
    faults.at(3, Fault::Busy);
    let copied = target.copy_from(&source, "big", "big", CopyCheck::Length).await.unwrap();
    assert_eq!(copied.len, 3 * PART_BYTES as u64);
    assert_eq!(target.hash("big", super::Hash::Sha256).await.unwrap().1, copied.content.unwrap().hash);
    faults.on(Action::Write, Fault::Busy);
    assert_eq!(
        target.copy_from(&source, "big", "other", CopyCheck::Length).await.unwrap_err().kind,
        ErrorKind::Unavailable
    );
    assert!(target.stat("other").await.unwrap().is_none());
}

#[tokio::test]
async fn a_stale_listing_lacks_the_new_and_shows_the_deleted() {
    let (bucket, faults) = FaultInjector::over(&hasty(2));
    for key in ["a", "b", "c", "d", "e"] {
        bucket.put(key, key).await.unwrap();
    }
    bucket.delete("a").await.unwrap();
    faults.on(Action::List, Fault::StaleList);
    let listed: Vec<_> = bucket.list("").map_ok(|entry| entry.key).try_collect().await.unwrap();
    assert_eq!(listed, ["b", "a"]);
    faults.clear();
    faults.on(Action::List, Fault::Truncated);
    let broken: Result<Vec<_>, _> = bucket.list("").try_collect().await;
    assert_eq!(broken.unwrap_err().kind, ErrorKind::Unavailable, "a listing that broke off must not pass for whole");
}

#[tokio::test(start_paused = true)]
async fn a_rate_limit_holds() {
    let bucket = Bucket::memory().with_pace(Some(super::RateLimiter::new(1 << 20)));
    let began = tokio::time::Instant::now();
    bucket.put("x", vec![0; 4 << 20]).await.unwrap();
    bucket.read("x").await.unwrap();
    assert_eq!(began.elapsed().as_secs(), 8);
}
