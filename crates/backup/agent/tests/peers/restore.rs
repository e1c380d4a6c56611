//! A restore reproduces the source at any revision, for any destination, after an interruption at any call.

mod many;
mod opened;
mod proofs;
mod several;
mod tampering;

use std::path::Path;

use eyrie_archive::progress::Event;
use eyrie_archive::unguarded::catalog::OpenOptions;
use eyrie_archive::{Error, ErrorKind, RequestedPoint};
use eyrie_capture::tail::run::Until;
use eyrie_catalog::{PointInTime, Revision, UnixMillis};
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::{Action, Bucket};
use eyrie_object_storage::crypto::{Identities, Recipients, keygen};
use eyrie_object_storage::progress::Reporter;
use eyrie_object_storage::testing::faults::{Fault, FaultInjector};
use eyrie_restore::whole::{Changes, Clearance, Digester, MetadataTarget, ObjectMode, ObjectsTarget, Request, prepare};
use eyrie_test_support::{assert_says, says};
use futures::StreamExt;
use tokio::sync::{oneshot, watch};

use crate::common::{self, Etcd, backup, open_archive, open_without_keys, take, wait_for};
use crate::restore_requests::{cluster, contents, live_keys, metadata_only, milvus_archive, note_of, restore, whole};

/// Parallel restores.
const AT_ONCE: usize = 4;

#[tokio::test]
async fn every_revision_is_restored_with_all_that_etcd_knows_of_its_keys() {
    let mut etcd = Etcd::start().await;
    let archive = Bucket::memory();
    etcd.put("kept", "from before").await;
    let backup = backup(&etcd, None, &archive).await;
    take(&backup).await.unwrap();
    let source = backup.source.clone();
    let first = etcd.put("key-0", "x").await;
    let (stop, stopped) = oneshot::channel::<()>();
    let tail = tokio::spawn(async move {
        backup.run(Until::Stopped, &OpenOptions::default(), async { drop(stopped.await) }).await
    });
    let mut last = first;
    for n in 0..120 {
        last = etcd.put(format!("key-{}", n % 11), format!("value-{n}")).await;
        if n % 7 == 6 {
            last = etcd.delete(format!("key-{}", n % 11)).await;
        }
        if n % 30 == 0 {
            wait_for(&archive, last).await;
        }
    }
    wait_for(&archive, last).await;
    stop.send(()).unwrap();
    tail.await.unwrap().unwrap();
    let dir = tempfile::tempdir().unwrap();
    for revision in (first..=last).step_by(13).chain([last]) {
        let mut digester = Digester::default();
        let there = source.pairs_at(eyrie_state::Revision(revision), |kv| {
            digester.take(&kv.key, &kv.value, [kv.create_revision, kv.mod_revision, kv.version, kv.lease]);
        });
        assert!(there.await.unwrap());
        let mut request = metadata_only(dir.path(), &format!("at-{revision}"));
        request.point = RequestedPoint::named(PointInTime::Revision(Revision(revision)), None);
        let done = restore(&archive, request).await.unwrap();
        let digest = digester.finish();
        assert_eq!((&done.source_digest, &done.restored_digest), (&digest, &digest), "revision {revision}");
        assert_eq!((done.revision.0, done.final_revision.0), (revision, revision));
    }
}

#[tokio::test]
async fn a_time_is_the_newest_revision_that_was_received_by_then() {
    let mut etcd = Etcd::start().await;
    let archive = Bucket::memory();
    let backup = backup(&etcd, None, &archive).await;
    take(&backup).await.unwrap();
    for n in 0..20 {
        etcd.put("a", n.to_string()).await;
        tokio::time::sleep(std::time::Duration::from_millis(3)).await;
    }
    let mut slow = backup.clone();
    slow.config.tail.segment_age_ms = 60_000;
    let (report, mut received) = watch::channel(0);
    slow.reporter = Reporter::new(move |event| {
        if let Event::Received { revision } = event {
            report.send_replace(revision.0);
        }
    });
    let (stop, stopped) = oneshot::channel::<()>();
    let tail =
        tokio::spawn(
            async move { slow.run(Until::Stopped, &OpenOptions::default(), async { drop(stopped.await) }).await },
        );
    for n in 0..20 {
        let revision = etcd.put("a", n.to_string()).await;
        let is_received = received.wait_for(|newest| *newest >= revision);
        tokio::time::timeout(std::time::Duration::from_secs(60), is_received).await.unwrap().unwrap();
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    stop.send(()).unwrap();
    tail.await.unwrap().unwrap();
    let catalog = common::must_be_whole(&archive).await;
    let nobody = Identities::default();
    let dir = tempfile::tempdir().unwrap();
    let mut heard = Vec::new();
    for piece in catalog.current().tail.values() {
        let files = open_archive(&archive, &nobody).hold_as_read().await;
        let segment = files.read_segment(&piece.segment).await.unwrap();
        heard.extend(segment.revisions.iter().map(|revised| (revised.revision.0, revised.received_at.0)));
    }
    let inside_a_piece = heard.windows(2).filter(|two| two[0].1 < two[1].1).count();
    assert!(inside_a_piece > 15, "{heard:?}");
    for two in heard.windows(2).filter(|two| two[0].1 < two[1].1) {
        for at_ms in [two[0].1, two[1].1 - 1] {
            let request = Request {
                point: RequestedPoint::named(PointInTime::Time(UnixMillis(at_ms)), None),
                ..metadata_only(dir.path(), "unused")
            };
            let plan = prepare(&open_archive(&archive, &nobody), request, Clearance::PrivateTargets, &Reporter::none())
                .await
                .unwrap()
                .plan()
                .clone();
            assert_eq!((plan.revision.0, plan.at_ms.0), two[0], "at {at_ms}");
        }
    }
}

#[tokio::test]
async fn a_point_is_held_from_its_plan_until_the_command_releases_it() {
    let (_etcd, bucket, _) = milvus_archive(Recipients::none()).await;
    let dir = tempfile::tempdir().unwrap();
    let before = contents(&bucket).await;
    let request = whole(dir.path(), "new", &Bucket::memory());

    prepare(&open_without_keys(&bucket), request.clone(), Clearance::PrivateTargets, &Reporter::none()).await.unwrap();
    assert_eq!(contents(&bucket).await, before, "a dry run holds nothing");

    let archive = open_without_keys(&bucket).holding_at_once();
    let prepared = prepare(&archive, request, Clearance::PrivateTargets, &Reporter::none()).await.unwrap();
    assert!(bucket.has_any(&format!("readers/1-{}-", prepared.plan().revision)).await.unwrap());
    prepared.check_point().await.unwrap();

    archive.release_holds().await;
    assert_eq!(contents(&bucket).await, before);
}

#[tokio::test]
async fn killed_at_any_call_the_same_request_does_the_rest() {
    let (_etcd, archive, segment) = milvus_archive(Recipients::none()).await;
    let dir = tempfile::tempdir().unwrap();
    let (clean, faults) = FaultInjector::over(&Bucket::memory());
    let (watched, reads) = FaultInjector::over(&archive);
    let done = restore(&watched, whole(dir.path(), "clean", &clean)).await.unwrap();
    assert!(done.objects_copied >= 3 && done.objects_copied == done.objects_verified, "{done:?}");
    let expected = contents(&clean).await;
    assert_eq!(expected.len() as u64, done.objects_copied);
    assert!(segment.objects.len() >= expected.len());
    let of_target = (1..=faults.calls()).map(|call| (call, false));
    let of_archive = (1..=reads.calls()).map(|call| (call, true));
    let deaths = of_target.chain(of_archive).flat_map(|(call, of)| Fault::DEATHS.map(|death| (call, of, death)));
    let archive = &archive;
    let dir = dir.path();
    let expected = &expected;
    let done = &done;
    futures::stream::iter(deaths)
        .for_each_concurrent(AT_ONCE, |(call, of_archive, death)| async move {
            let (target, writes) = FaultInjector::over(&Bucket::memory());
            let (source, reads) = FaultInjector::over(archive);
            if of_archive { &reads } else { &writes }.at(call, death);
            let name = format!("{of_archive}-{call}-{death:?}");
            let request = whole(dir, &name, &target);
            let first = restore(&source, request.clone()).await;
            // A lease that cannot be released ends by itself.
            let is_of_lease = reads.log().get(call - 1).is_some_and(|one| one.key.starts_with("readers/"));
            let is_dead = reads.is_dead() && !is_of_lease || writes.is_dead();
            assert!(first.is_err() || !is_dead, "dead at {name}, and nobody noticed");
            reads.clear();
            writes.clear();
            // every visible object is complete
            for (key, hash) in contents(&target).await {
                assert_eq!(expected.get(&key), Some(&hash), "{name}: {key}");
            }
            if first.is_err() {
                let again = restore(&source, request).await.unwrap_or_else(|error| panic!("after {name}: {error}"));
                assert_eq!(
                    (&again.restored_digest, again.objects_verified),
                    (&done.restored_digest, done.objects_verified),
                    "{name}"
                );
            }
            assert_eq!(contents(&target).await, *expected, "{name}");
        })
        .await;
}

#[tokio::test]
async fn whatever_happens_to_any_call_the_result_is_right_or_an_error() {
    let (_etcd, archive, _) = milvus_archive(Recipients::none()).await;
    let dir = tempfile::tempdir().unwrap();
    let (clean, writes) = FaultInjector::over(&Bucket::memory());
    let (watched, reads) = FaultInjector::over(&archive);
    let objects = |bucket: &Bucket| Request { metadata: None, ..whole(dir.path(), "unused", bucket) };
    restore(&watched, objects(&clean)).await.unwrap();
    let expected = contents(&clean).await;
    let calls = (1..=writes.calls()).map(|call| (call, false)).chain((1..=reads.calls()).map(|call| (call, true)));
    let cases: Vec<_> = calls.flat_map(|(call, of)| Fault::ANSWERED.map(|fault| (call, of, fault))).collect();
    let mut right = 0;
    let mut wrong = 0;
    let archive = &archive;
    let expected = &expected;
    let objects = &objects;
    let mut tried = futures::stream::iter(cases)
        .map(|(call, of_archive, fault)| async move {
            let (target, writes) = FaultInjector::over(&Bucket::memory());
            let (source, reads) = FaultInjector::over(archive);
            if of_archive { &reads } else { &writes }.at(call, fault);
            let name = format!("{fault:?} at call {call} of the {}", if of_archive { "archive" } else { "target" });
            let outcome = restore(&source, objects(&target)).await;
            reads.clear();
            writes.clear();
            let found = contents(&target).await;
            if let Err(error) = &outcome {
                assert!(says!(error, "advice"), "{name}: {error}");
                assert!(found.iter().all(|(key, hash)| expected.get(key) == Some(hash)), "{name}: {error}");
                restore(&source, objects(&target)).await.unwrap_or_else(|error| panic!("after {name}: {error}"));
            }
            assert_eq!(contents(&target).await, *expected, "{name}");
            outcome.is_ok()
        })
        .buffer_unordered(64);
    while let Some(ok) = tried.next().await {
        *(if ok { &mut right } else { &mut wrong }) += 1;
    }
    assert!(right > 50 && wrong > 20, "{right} went well, {wrong} did not");
}

#[tokio::test]
async fn a_restore_killed_before_its_report_can_be_repeated() {
    let (_etcd, archive, _) = milvus_archive(Recipients::none()).await;
    let dir = tempfile::tempdir().unwrap();
    let three = |name: &str| cluster(dir.path(), name, &["a", "b", "c"]);
    let request = || Request { metadata: Some(three("cluster")), ..metadata_only(dir.path(), "unused") };
    // complete, but the result was not reported: the same request returns the same result
    let untold = restore(&archive, request()).await.unwrap();
    let told = restore(&archive, request()).await.unwrap();
    assert_eq!((&untold.restored_digest, &untold.metadata), (&told.restored_digest, &told.metadata));
    drop((untold, told));
    // as if killed before the third member was started: the marker exists, two members are complete
    let folder = dir.path().join("cluster");
    let finished = restore(&archive, request()).await.unwrap_err().to_string();
    assert_says!(finished, "target_has_a_store");
    let seen = dir.path().join("seen");
    let note = folder.join(".eyrie-restore.json");
    assert!(!note.exists());
    let other = Request { metadata: Some(three("seen")), ..request() };
    restore(&archive, other).await.unwrap();
    std::fs::remove_dir_all(seen.join("c")).unwrap();
    let refused = Request { metadata: Some(three("seen")), ..request() };
    assert!(restore(&archive, refused.clone()).await.is_err(), "two whole members without a note are in the way");
    std::fs::write(seen.join(".eyrie-restore.json"), note_of(&archive, refused.clone()).await).unwrap();
    restore(&archive, refused.clone()).await.unwrap();
    assert!(seen.join("c/eyrie").is_file() && !seen.join(".eyrie-restore.json").exists());
    // the marker of another request is not accepted
    std::fs::remove_dir_all(seen.join("c")).unwrap();
    let note = note_of(&archive, Request { bump_revision: 7, ..refused.clone() }).await;
    std::fs::write(seen.join(".eyrie-restore.json"), note).unwrap();
    // by the plan, before any object is copied
    let why = prepare(&open_without_keys(&archive), refused, Clearance::PrivateTargets, &Reporter::none())
        .await
        .unwrap_err()
        .to_string();
    assert_says!(why, "another_restore_began");
    assert!(!seen.join("c").exists());
}

#[tokio::test]
async fn a_store_that_appears_after_the_plan_is_refused_and_stays() {
    let (_etcd, archive, _) = milvus_archive(Recipients::none()).await;
    let dir = tempfile::tempdir().unwrap();
    // another restore of the same archive gives its store the same IDs
    for (name, cluster) in [("same-ids", 77), ("foreign", 78)] {
        let request = metadata_only(dir.path(), name);
        let planned =
            prepare(&open_without_keys(&archive), request.clone(), Clearance::PrivateTargets, &Reporter::none())
                .await
                .unwrap();

        let Some(MetadataTarget::Members(mut to)) = request.metadata.clone() else { panic!("members") };
        to.cluster = eyrie_state::ClusterId(cluster);
        let other = Request { metadata: Some(MetadataTarget::Members(to)), bump_revision: 7, ..request };
        drop(restore(&archive, other).await.unwrap());
        let files = Bucket::at(dir.path().to_str().unwrap()).unwrap();
        let before = contents(&files).await;

        let refusal = planned.run(&Reporter::none()).await.map(drop).expect_err(name).to_string();
        assert!(says!(refusal, "target_has_a_store"), "{name}: {refusal}");
        assert_eq!(contents(&files).await, before, "{name}");
    }
}

#[tokio::test]
async fn without_the_key_nothing_is_touched() {
    let dir = tempfile::tempdir().unwrap();
    let mine = dir.path().join("mine.key");
    let other = dir.path().join("other.key");
    let recipient = keygen(&mine, "today").unwrap();
    keygen(&other, "today").unwrap();
    let (_etcd, archive, _) = milvus_archive(Recipients::parse([recipient.to_string().as_str()]).unwrap()).await;
    let keys = |path: &Path| Identities::parse(&std::fs::read_to_string(path).unwrap()).unwrap();
    for wrong in [Identities::default(), keys(&other)] {
        let (target, calls) = FaultInjector::over(&Bucket::memory());
        let error = prepare(
            &open_archive(&archive, &wrong),
            whole(dir.path(), "data", &target),
            Clearance::PrivateTargets,
            &Reporter::none(),
        )
        .await
        .unwrap_err();
        assert_eq!(error.kind, ErrorKind::Storage(storage::ErrorKind::NoMatchingKey), "{error}");
        assert!(calls.log().iter().all(|call| call.action == Action::List), "{:?}", calls.log());
        assert!(!dir.path().join("data").exists());
    }
    let target = Bucket::memory();
    let prepared = prepare(
        &open_archive(&archive, &keys(&mine)),
        whole(dir.path(), "data", &target),
        Clearance::PrivateTargets,
        &Reporter::none(),
    )
    .await
    .unwrap();
    assert!(prepared.run(&Reporter::none()).await.unwrap().objects_copied >= 3);
}

#[tokio::test]
async fn objects_sealed_to_a_key_that_is_not_given_are_found_before_anything_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let first = dir.path().join("1.key");
    let second = dir.path().join("2.key");
    let recipients = |path: &Path| Recipients::parse([keygen(path, "today").unwrap().to_string().as_str()]).unwrap();
    let (mut etcd, archive, _) = milvus_archive(recipients(&first)).await;
    // from here on everything is encrypted to another key, including a new full snapshot
    etcd.put("later", "x").await;
    let mut later = backup(&etcd, Some(&Bucket::memory()), &archive).await;
    later.seal_to = recipients(&second);
    take(&later).await.unwrap();
    let keys = Identities::parse(&std::fs::read_to_string(&second).unwrap()).unwrap();
    let target = Bucket::memory();
    let error = prepare(
        &open_archive(&archive, &keys),
        whole(dir.path(), "data", &target),
        Clearance::PrivateTargets,
        &Reporter::none(),
    )
    .await
    .unwrap_err()
    .to_string();
    assert_says!(error, "no_key_matches");
    assert!(contents(&target).await.is_empty() && !dir.path().join("data").exists());
    let both = format!("{}{}", std::fs::read_to_string(&first).unwrap(), std::fs::read_to_string(&second).unwrap());
    let keys = Identities::parse(&both).unwrap();
    let prepared = prepare(
        &open_archive(&archive, &keys),
        whole(dir.path(), "data", &target),
        Clearance::PrivateTargets,
        &Reporter::none(),
    )
    .await
    .unwrap();
    prepared.run(&Reporter::none()).await.unwrap();
}

#[tokio::test]
async fn what_is_in_the_way_stays_and_what_is_damaged_is_replaced_when_asked_for() {
    let (_etcd, archive, _) = milvus_archive(Recipients::none()).await;
    let dir = tempfile::tempdir().unwrap();
    let target = Bucket::memory();
    restore(&archive, whole(dir.path(), "first", &target)).await.unwrap();
    let whole_target = contents(&target).await;
    let keys: Vec<&String> = whole_target.keys().collect();
    let damaged = keys[0];
    let cut = keys[1];
    let gone = keys[2];
    let bytes = target.read(damaged).await.unwrap();
    target.put(damaged, vec![7; bytes.len()]).await.unwrap();
    target.put(cut, vec![7]).await.unwrap();
    target.delete(gone).await.unwrap();
    target.put("insert_log/of/somebody/else", vec![1]).await.unwrap();
    let before = contents(&target).await;
    let refused = |error: Error| error.to_string();
    let request = whole(dir.path(), "second", &target);
    let why = refused(restore(&archive, request.clone()).await.unwrap_err());
    assert!(
        says!(why, "content_differs") || says!(why, "object_differs") || says!(why, "bucket_is_not_empty"),
        "{why}"
    );
    assert_eq!(contents(&target).await, before, "a refused restore has changed the bucket");
    assert!(!dir.path().join("second").exists());
    let ObjectMode::Restore(to) = request.objects.clone() else { panic!("objects") };
    let into = Request {
        objects: ObjectMode::Restore(ObjectsTarget { into_existing: true, ..to }),
        metadata: None,
        ..request
    };
    let done = restore(&archive, into).await.unwrap();
    assert_eq!((done.objects_copied, done.objects_verified), (3, whole_target.len() as u64));
    let mut after = contents(&target).await;
    assert!(after.remove("insert_log/of/somebody/else").is_some());
    assert_eq!(after, whole_target);
}

#[tokio::test]
async fn metadata_alone_is_refused_over_a_bucket_that_lacks_what_it_needs() {
    let (_etcd, archive, _) = milvus_archive(Recipients::none()).await;
    let dir = tempfile::tempdir().unwrap();
    let bucket = Bucket::memory();
    restore(&archive, Request { metadata: None, ..whole(dir.path(), "unused", &bucket) }).await.unwrap();
    let check = |name: &str| {
        let request = whole(dir.path(), name, &bucket);
        let ObjectMode::Restore(to) = request.objects else { panic!("objects") };
        Request { objects: ObjectMode::Check(to), ..request }
    };
    restore(&archive, check("fits")).await.unwrap();
    let lost = contents(&bucket).await.into_keys().find(|key| key.contains("insert_log")).unwrap();
    bucket.delete(&lost).await.unwrap();
    let why = restore(&archive, check("lacks")).await.unwrap_err().to_string();
    assert!(why.contains(&lost) && why.contains("--into-existing"), "{why}");
    assert!(!dir.path().join("lacks").exists());
}

#[tokio::test]
async fn milvus_moves_to_another_root_and_nothing_else_does() {
    let (mut etcd, archive, segment) = milvus_archive(Recipients::none()).await;
    etcd.put("somebody/else", "x").await;
    let milvus = Bucket::memory();
    segment.store(&milvus).await;
    take(&backup(&etcd, Some(&milvus), &archive).await).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str| dir.path().join(name);
    let to = |name: &str, changes: Option<Changes>| Request {
        metadata: Some(MetadataTarget::Snapshot(file(name))),
        changes,
        ..metadata_only(dir.path(), "unused")
    };
    let moved = Changes { to_root: Some("other/root/".into()), ..Changes::default() };
    let done = restore(&archive, to("moved", Some(moved))).await.unwrap();
    assert_eq!(done.final_revision.0, done.revision.0 + 1, "changes are one revision later");
    restore(&archive, to("was", None)).await.unwrap();
    let was = live_keys(&file("was"));
    let now = live_keys(&file("moved"));
    assert!(was.iter().filter(|key| key.starts_with("by-dev/")).count() >= 3, "{was:?}");
    let expected: std::collections::BTreeSet<String> = was
        .iter()
        .map(|key| key.strip_prefix("by-dev/").map_or_else(|| key.clone(), |rest| format!("other/root/{rest}")))
        .chain(["__eyrie/restore-receipt".to_owned()])
        .collect();
    assert_eq!(now, expected);
    // a root that is in use is not overwritten
    let taken = now.iter().find(|key| key.starts_with("other/")).unwrap();
    etcd.put(taken, "somebody's").await;
    take(&backup(&etcd, Some(&milvus), &archive).await).await.unwrap();
    let moved = Changes { to_root: Some("other/root/".into()), ..Changes::default() };
    let why = restore(&archive, to("again", Some(moved))).await.unwrap_err().to_string();
    assert_says!(why, "nothing_was_changed");
    assert!(!file("again").exists());
}
