//! Tests of mirrors between in-memory buckets and folders, with and without injected faults.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use eyrie_test_support::{assert_says, phrase};
use futures::TryStreamExt;
use proptest::prelude::*;

use super::{Event, MirrorPlan, Options, Report, Round, SkipReason, differs, mirror, plan, watch};
use crate::ErrorKind;
use crate::bucket::{Action, Bucket, BucketConfig, BucketUrl, Entry, RetryConfig, Stat};
use crate::progress::{self, Reporter};
use crate::testing::faults::{Fault, FaultInjector};

fn hasty() -> Bucket {
    let retry =
        RetryConfig { attempts: 4, total_secs: 60, pause_first_millis: 1, pause_max_millis: 2, is_patient: false };
    let url = BucketUrl::parse("memory:").unwrap();
    Bucket::open(&BucketConfig { retry, timeout_secs: 1, parallel: 4, ..BucketConfig::new(url) }).unwrap()
}

async fn filled(objects: usize) -> Bucket {
    let bucket = hasty();
    for n in 0..objects {
        bucket.put(&format!("dir{}/object{n:03}", n % 7), format!("content {n}").repeat(n + 1)).await.unwrap();
    }
    bucket
}

async fn contents(bucket: &Bucket) -> BTreeMap<String, Vec<u8>> {
    let mut all = BTreeMap::new();
    let entries: Vec<Entry> = bucket.list("").try_collect().await.unwrap();
    for entry in entries {
        all.insert(entry.key.clone(), bucket.read(&entry.key).await.unwrap().to_vec());
    }
    all
}

async fn run(source: &Bucket, target: &Bucket, options: &Options) -> (MirrorPlan, Report) {
    mirror(source, target, options, &Reporter::none()).await.unwrap()
}

#[tokio::test]
async fn a_second_run_moves_only_what_changed() {
    let source = filled(100).await;
    let target = hasty();
    let (_, first) = run(&source, &target, &Options::default()).await;
    assert_eq!((first.copied, first.failed, first.moved_bytes), (100, 0, first.copied_bytes));
    assert_eq!(contents(&source).await, contents(&target).await);
    let (plan, second) = run(&source, &target, &Options::default()).await;
    assert!(plan.is_empty());
    assert_eq!((second.copied, second.same, second.moved_bytes), (0, 100, 0));
    source.put("dir1/object001", "changed!").await.unwrap();
    source.put("new", "new").await.unwrap();
    let (plan, third) = run(&source, &target, &Options::default()).await;
    assert_eq!((third.copied, third.moved_bytes), (2, 11));
    assert_eq!(plan.copies.iter().map(|step| step.key.as_str()).collect::<Vec<_>>(), ["dir1/object001", "new"]);
    assert!(matches!(plan.copies[0].why, SkipReason::Length { .. }) && plan.copies[1].why == SkipReason::Missing);
}

#[tokio::test]
async fn a_dry_run_changes_nothing() {
    let source = filled(5).await;
    let target = hasty();
    target.put("extra", "x").await.unwrap();
    let options = Options { dry_run: true, remove: true, ..Options::default() };
    let (plan, report) = run(&source, &target, &options).await;
    assert_eq!((plan.copies.len(), plan.removals.len(), report.copied, report.removed), (5, 1, 0, 0));
    assert_eq!(contents(&target).await.len(), 1);
}

#[tokio::test]
async fn removing_waits_for_all_copies_and_refuses_an_empty_source() {
    let source = filled(5).await;
    let target = hasty();
    target.put("extra", "x").await.unwrap();
    let (_, kept) = run(&source, &target, &Options::default()).await;
    assert_eq!((kept.extra, kept.removed), (1, 0));
    let options = Options { remove: true, ..Options::default() };

    let (broken, faults) = FaultInjector::over(&source);
    source.put("late", "late").await.unwrap();
    faults.on(Action::Read, Fault::Busy);
    let (_, report) = run(&broken, &target, &options).await;
    assert_eq!((report.failed, report.removed), (1, 0));
    assert_says!(report.stopped.as_ref().unwrap(), "removals_are_left_out");
    assert!(contents(&target).await.contains_key("extra"));

    let (_, report) = run(&source, &target, &options).await;
    assert_eq!((report.copied, report.removed, report.is_complete()), (1, 1, true));
    assert_eq!(contents(&source).await, contents(&target).await);

    let refused = mirror(&hasty(), &target, &options, &Reporter::none()).await.unwrap_err();
    assert_says!(refused, "source_is_empty");
    assert_eq!(contents(&target).await.len(), 6);
    let forced = Options { remove_if_source_is_empty: true, ..options };
    run(&hasty(), &target, &forced).await;
    assert!(contents(&target).await.is_empty());
}

#[tokio::test]
async fn equal_lengths_are_found_out_by_content() {
    let source = filled(20).await;
    let target = hasty();
    run(&source, &target, &Options::default()).await;
    target.put("dir3/object003", "c0ntent 3".repeat(4)).await.unwrap();
    assert!(run(&source, &target, &Options::default()).await.0.is_empty(), "by length and time it looks the same");
    let (plan, report) = run(&source, &target, &Options { checksum: true, ..Options::default() }).await;
    assert_eq!((plan.copies.len(), plan.same, report.copied), (1, 19, 1));
    assert_eq!(plan.copies[0].why, SkipReason::Content);
    assert_eq!(contents(&source).await, contents(&target).await);
}

#[tokio::test]
async fn killed_at_every_call_the_next_run_does_the_rest() {
    let source = filled(6).await;
    let options = Options { remove: true, parallel: Some(2), ..Options::default() };
    let (target, faults) = FaultInjector::over(&hasty());
    target.put("extra", "x").await.unwrap();
    faults.restart_count();
    run(&source, &target, &options).await;
    let calls = faults.calls();
    assert!(calls > 12, "{calls}");
    for number in 1..=calls {
        for fault in [Fault::Kill, Fault::KillAfter] {
            let inner = hasty();
            inner.put("extra", "x").await.unwrap();
            let (target, faults) = FaultInjector::over(&inner);
            faults.at(number, fault);
            let ended = mirror(&source, &target, &options, &Reporter::none()).await;
            assert!(ended.is_err() || !ended.unwrap().1.is_complete(), "{number}");
            // Every visible object must be complete.
            let full = contents(&source).await;
            for (key, content) in contents(&inner).await {
                assert!(key == "extra" || full[&key] == content, "{key}");
            }
            faults.clear();
            let (_, report) = run(&source, &target, &options).await;
            assert!(report.is_complete());
            assert_eq!(full, contents(&inner).await, "{fault:?} at {number}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn trouble_on_both_sides_ends_equal() {
    for seed in 1..=10 {
        let source = filled(30).await;
        let target_inner = hasty();
        let source_inner = source.clone();
        let (source, from) = FaultInjector::over(&source);
        let (target, to) = FaultInjector::over(&target_inner);
        from.by_chance(seed, 200);
        to.by_chance(seed + 100, 200);
        let mut complete = false;
        for _ in 0..20 {
            complete = mirror(&source, &target, &Options::default(), &Reporter::none())
                .await
                .is_ok_and(|(_, report)| report.is_complete());
        }
        let _ = complete;
        from.clear();
        to.clear();
        run(&source, &target, &Options::default()).await;
        assert_eq!(contents(&source_inner).await, contents(&target_inner).await, "seed {seed}");
    }
}

#[tokio::test]
async fn what_fails_for_all_stops_early_and_says_so() {
    for (fault, word) in
        [(Fault::Expired, "renew_credentials"), (Fault::Full, "free_space"), (Fault::Denied, "grant_permission")]
    {
        let source = filled(50).await;
        let (target, faults) = FaultInjector::over(&hasty());
        faults.on(Action::Write, fault);
        let (_, report) = run(&source, &target, &Options::default()).await;
        assert!(report.failed >= 1 && report.failed <= 4, "{}", report.failed);
        assert_says!(report.failures[0].error, word);
        assert!(report.stopped.is_some(), "{report:?}");
        assert!(!report.is_complete());
    }
}

#[tokio::test]
async fn links_in_the_source_are_named_and_make_the_run_incomplete() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("file"), "x").unwrap();
    std::os::unix::fs::symlink("/etc/passwd", dir.path().join("link")).unwrap();
    let source = Bucket::at(dir.path().to_str().unwrap()).unwrap();
    let target = hasty();
    let (plan, report) = run(&source, &target, &Options { remove: true, ..Options::default() }).await;
    assert_eq!((report.copied, plan.gaps.len(), report.is_complete()), (1, 1, false));
    assert_eq!(plan.gaps[0].name, "link");
    // A missing source is an error; a missing target is created.
    let gone = Bucket::at(dir.path().join("gone").to_str().unwrap()).unwrap();
    let error = mirror(&gone, &target, &Options::default(), &Reporter::none()).await.unwrap_err();
    assert!(error.is_not_found(), "{error}");
    let (_, report) = run(&target, &gone, &Options::default()).await;
    assert_eq!(report.copied, 1);
}

/// An in-memory bucket with objects of these names, each containing its own name.
async fn named(names: &[&str]) -> Bucket {
    let bucket = hasty();
    for name in names {
        bucket.with_any_name().put(name, (*name).to_owned()).await.unwrap();
    }
    bucket
}

async fn keys(bucket: &Bucket) -> Vec<String> {
    bucket.list("").map_ok(|entry| entry.key).try_collect().await.unwrap()
}

#[tokio::test]
async fn names_that_look_alike_are_different_objects() {
    let names = ["/c", "/media/1", "C", "a", "a/", "a/b", "a//b", "c", "c ", "notes/", "x/../c"];
    let source = named(&names).await;
    let target = named(&["/old", "c/", "old"]).await;
    target.with_any_name().put("/c", "/c").await.unwrap();
    let checked = Options { checksum: true, dry_run: true, ..Options::default() };
    let (plan, _) = run(&source, &target, &checked).await;
    assert_eq!((plan.copies.len(), plan.same), (names.len() - 1, 1), "{plan:?}");
    let (_, report) = run(&source, &target, &Options { remove: true, ..Options::default() }).await;
    assert_eq!((report.copied, report.removed, report.vanished), (names.len() as u64 - 1, 3, 0));
    assert!(report.is_complete(), "{report:?}");
    assert_eq!(contents(&source).await, contents(&target).await);
    let (plan, _) = run(&source, &target, &checked).await;
    assert!(plan.is_empty() && plan.extra == 0, "{plan:?}");
}

#[tokio::test]
async fn what_a_folder_cannot_hold_is_named_and_all_else_is_copied() {
    let parent = tempfile::tempdir().unwrap();
    let dir = tempfile::tempdir_in(&parent).unwrap();
    let target = Bucket::at(dir.path().to_str().unwrap()).unwrap();
    target.put("only-here", "x").await.unwrap();
    let long = "x".repeat(256);
    let source = named(&["/c", "a", "a/b", "a\0", "c", "notes/", "notes/1", "up/../../c", " c", &long]).await;
    source.with_any_name().put("marker/", "").await.unwrap();
    // File times may lag by one tick of the system clock, and the copies must be newer than the source.
    let written_at = std::time::SystemTime::now();
    while tempfile::tempfile().unwrap().metadata().unwrap().modified().unwrap() <= written_at {
        tokio::task::yield_now().await;
    }
    let options = Options { remove: true, ..Options::default() };
    for again in [false, true] {
        let (plan, report) = run(&source, &target, &options).await;
        let gaps: Vec<&str> = report.gaps.iter().map(|gap| &*gap.name).collect();
        assert_eq!(gaps, ["/c", "a\0", "notes/", "up/../../c", &long, "a"]);
        assert!(
            report.gaps.iter().all(|gap| gap.why.starts_with(&phrase!("name_is_unsupported"))),
            "{:?}",
            report.gaps
        );
        assert_eq!((report.copied, report.same), if again { (0, 4) } else { (4, 0) });
        assert_eq!((report.folder_markers, report.failed, report.is_complete()), (1, 0, false));
        // Objects that the source does not have are kept as long as the copy is incomplete.
        assert_eq!((plan.removals.len(), report.removed), (1, 0));
        assert_eq!(keys(&target).await, [" c", "a/b", "c", "notes/1", "only-here"]);
        assert_eq!(target.read("c").await.unwrap(), "c");
    }
    assert!(!dir.path().join("../c").exists());
}

#[tokio::test]
async fn an_emptied_source_with_markers_of_folders_removes_nothing() {
    let source = hasty();
    source.with_any_name().put("data/", "").await.unwrap();
    let options = Options { remove: true, ..Options::default() };
    let dir = tempfile::tempdir().unwrap();
    for target in [filled(2).await, Bucket::at(dir.path().to_str().unwrap()).unwrap()] {
        target.put("x", "x").await.unwrap();
        let error = mirror(&source, &target, &options, &Reporter::none()).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::EmptySource);
        assert!(!keys(&target).await.is_empty());
    }
}

#[tokio::test]
async fn a_listing_that_breaks_off_removes_nothing() {
    let source = filled(9).await;
    let target = filled(9).await;
    target.put("extra", "x").await.unwrap();
    let options = Options { remove: true, ..Options::default() };
    let (broken, faults) = FaultInjector::over(&source);
    faults.on(Action::List, Fault::Truncated);
    let error = mirror(&broken, &target, &options, &Reporter::none()).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Unavailable);
    assert_eq!(keys(&target).await.len(), 10);
}

#[tokio::test]
async fn only_what_is_gone_counts_as_removed() {
    let source = filled(2).await;
    let (target, faults) = FaultInjector::over(&filled(2).await);
    target.put("extra", "x").await.unwrap();
    // A store that confirms deletions without performing them.
    faults.on(Action::Delete, Fault::Ignored);
    let (_, report) = run(&source, &target, &Options { remove: true, ..Options::default() }).await;
    assert_eq!((report.removed, report.failed, report.is_complete()), (0, 1, false));
    assert_says!(report.failures[0].error, "deletion_had_no_effect");
}

#[tokio::test]
async fn what_the_source_lists_and_does_not_give_has_not_vanished() {
    let (source, faults) = FaultInjector::over(&filled(3).await);
    faults.on(Action::Read, Fault::Missing);
    let (_, report) = run(&source, &hasty(), &Options::default()).await;
    assert_eq!((report.vanished, report.failed), (0, 3));
    assert_says!(report.failures[0].error, "object_is_listed");
}

#[tokio::test(start_paused = true)]
async fn a_watch_brings_what_comes_later_and_lives_through_bad_times() {
    let source = filled(2).await;
    let (flaky, faults) = FaultInjector::over(&source);
    let target = hasty();
    let copied = Arc::<AtomicU64>::default();
    let counter = copied.clone();
    let progress = Reporter::new(move |event| match event {
        Event::Progress(progress::Event::Done { objects, .. }) => drop(counter.fetch_add(objects, Ordering::Relaxed)),
        Event::Failed(failure) => panic!("{failure:?}"),
        Event::Progress(_) | Event::Planned(_) => {}
    });
    let failed_rounds = Mutex::new(0);
    let ended = |round: Round| {
        if let Round::Failed { .. } = round {
            *failed_rounds.lock().unwrap() += 1;
        }
    };
    let script = async {
        tokio::time::sleep(Duration::from_secs(25)).await;
        source.put("later", "later").await.unwrap();
        tokio::time::sleep(Duration::from_secs(25)).await;
        assert_eq!(target.read("later").await.unwrap(), "later");
        faults.on(Action::List, Fault::Busy);
        tokio::time::sleep(Duration::from_secs(100)).await;
        faults.clear();
        source.put("after", "after").await.unwrap();
        tokio::time::sleep(Duration::from_secs(400)).await;
    };
    watch(&flaky, &target, &Options::default(), Duration::from_secs(10), &progress, &ended, script).await.unwrap();
    assert_eq!(target.read("after").await.unwrap(), "after");
    assert_eq!(copied.load(Ordering::Relaxed), 4);
    assert!(*failed_rounds.lock().unwrap() >= 2);
}

proptest! {
    /// After executing the plan, both sides have the same names, and equal objects were not modified.
    #[test]
    fn a_plan_carried_out_leaves_nothing_to_do(
        source in proptest::collection::btree_map("[a-d]", (0_u64..3, 0_u64..5), 1..5),
        target in proptest::collection::btree_map("[a-d]", (0_u64..3, 0_u64..5), 0..5),
    ) {
        let stat = |(len, time): (u64, u64)| Stat {
            len, etag: None, modified: Some(SystemTime::UNIX_EPOCH + Duration::from_secs(time)),
            ..Stat::default()
        };
        let entries = |side: &BTreeMap<String, (u64, u64)>| -> Vec<Entry> {
            side.iter().map(|(key, value)| Entry { key: key.clone(), stat: stat(*value) }).collect()
        };
        let made = plan(entries(&source), entries(&target), true, false).unwrap();
        let mut after = target.clone();
        for step in &made.copies {
            after.insert(step.key.clone(), (source[&step.key].0, 9));
        }
        for removal in &made.removals {
            prop_assert!(!source.contains_key(&removal.key));
            after.remove(&removal.key);
        }
        prop_assert_eq!(made.same as usize + made.copies.len(), source.len());
        prop_assert!(plan(entries(&source), entries(&after), true, false).unwrap().is_empty());
        for (key, value) in &source {
            let needed = differs(&stat(*value), target.get(key).map(|value| stat(*value)).as_ref());
            prop_assert_eq!(needed.is_some(), made.copies.iter().any(|step| &step.key == key));
        }
    }
}
