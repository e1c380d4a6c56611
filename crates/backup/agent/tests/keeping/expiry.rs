//! Retention: exactly the planned files are deleted, and runs that are killed or denied at any point are completed by
//! later ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use eyrie_archive::progress::Reporter;
use eyrie_archive::unguarded::catalog::{OpenOptions, Writer};
use eyrie_archive::{ErrorKind, unguarded};
use eyrie_capture::maintenance::expire::{self, ExpiryResult, Survey, delete, expire, prepare};
use eyrie_capture::maintenance::verify::{CheckDepth, verify};
use eyrie_catalog::record::{HoleFound, Stored};
use eyrie_catalog::retention::{Period, Rule};
use eyrie_catalog::{
    Catalog, Completeness, PointInTime, Policy, RecordBody, Revision, Seq, Sha256, StoredPath, TimelineId, names,
};
use eyrie_object_storage::bucket::{Action, Bucket, BucketConfig, BucketUrl};
use eyrie_object_storage::testing::faults::{Fault, FaultInjector};
use eyrie_test_support::{assert_says, says};
use tempfile::TempDir;

use super::pack_upkeep::flip;
use crate::common::days::{aged, assert_intact, read, short_policy, state};
use crate::common::open_without_keys;
use crate::common::sample::{HOUR, Sample, contents, copy_of, now, stored_full};

/// Twelve days with a full snapshot each, an object each that the next day no longer needs, and two new orphans.
async fn archive() -> Sample {
    let mut sample = Sample::open(12 * 24).await;
    for day in 0..12 {
        let revision = 10 + day * 10;
        sample.full(revision).await;
        let name = format!("files/day-{day:02}");
        let until = if day == 11 { None } else { Some(revision + 9) };
        sample.objects(&[(&name, revision, until)]).await;
        sample.cut(revision + 1, revision + 10).await;
        sample.verified().await;
        if day % 4 == 3 {
            sample.checkpoint().await;
        }
        sample.now.0 += 23 * HOUR;
    }
    sample.bucket.put("full/0001/0000000000000099-orphan.snap", "left by a killed writer").await.unwrap();
    sample.bucket.put("objects/files/orphan", "also").await.unwrap();
    sample
}

fn policy() -> Policy {
    Policy {
        fulls: vec![Rule { every: Period::days(4), keep: Period::days(60) }],
        keep_last: 1,
        tail: Period::days(2),
        min_age: Period::hours(1),
        ..Policy::default()
    }
}

async fn run(bucket: &Bucket) -> Result<ExpiryResult, String> {
    let mut writer = Writer::join(bucket, &OpenOptions::default()).await.map_err(|error| error.to_string())?;
    expire(&mut writer, &policy(), &Reporter::none()).await.map_err(|error| error.to_string())
}

/// All files except the catalog's own and lists, which depend on the number of attempts.
fn data(contents: &BTreeMap<String, Bytes>) -> BTreeSet<String> {
    let folders = [names::FULL, names::TAIL, names::OBJECTS];
    contents.keys().filter(|name| folders.iter().any(|folder| name.starts_with(folder))).cloned().collect()
}

/// Checks that the archive is complete and has no leftover files; returns its content.
async fn settled(bucket: &Bucket) -> (BTreeSet<String>, Catalog) {
    let report = verify(&unguarded::open(bucket), CheckDepth::Data, &Reporter::none()).await.unwrap();
    assert!(report.is_well(), "{report:#?}");
    let catalog = unguarded::open(bucket).read_catalog().await.unwrap().whole().unwrap();
    let left = prepare(&unguarded::open(bucket), &catalog, &policy()).await.unwrap();
    assert!(left.is_empty(), "{left:#?}");
    let contents = contents(bucket).await;
    let own: BTreeSet<String> = catalog.own_files().map(|name| name.to_string()).collect();
    let there = contents.keys().filter(|name| name.starts_with(names::CATALOG) || name.starts_with(names::CHECKPOINT));
    assert_eq!(there.cloned().collect::<BTreeSet<_>>(), own);
    (data(&contents), catalog)
}

#[tokio::test]
async fn a_dry_run_lists_exactly_what_is_deleted() {
    let sample = archive().await;
    let before = contents(&sample.bucket).await;
    let planned = prepare(&unguarded::open(&sample.bucket), &sample.catalog, &policy()).await.unwrap();
    assert_eq!(contents(&sample.bucket).await, before, "a dry run changes nothing");
    assert!(planned.objects.count >= 5 && planned.orphans == 0, "{planned:#?}");
    let outcome = run(&sample.bucket).await.unwrap();
    assert_eq!(outcome.prepared.objects, planned.objects);
    assert_eq!(outcome.prepared.plan.items.len(), planned.plan.items.len());
    let (after, catalog) = settled(&sample.bucket).await;
    let gone = data(&before).difference(&after).count() as u64;
    let items = planned.plan.items.iter().filter(|item| item.decision.goes());
    let files = items
        .filter(|item| !matches!(item.subject, eyrie_catalog::retention::RetainedItem::Records { .. }))
        .count() as u64;
    assert_eq!(gone, files + planned.objects.count);
    // retained revisions still have their objects
    let newest = catalog.current().newest_revision().unwrap();
    assert!(catalog.current().mirrored_to == Some(newest) && after.contains("objects/files/day-11"));
    assert_eq!(
        sample.catalog.last_verified().map(|(_, full)| full.seq),
        catalog.last_verified().map(|(_, full)| full.seq)
    );
}

#[tokio::test]
async fn killed_at_any_call_the_next_run_does_the_rest() {
    let whole = contents(&archive().await.bucket).await;
    let clean = copy_of(&whole).await;
    let (counted, faults) = FaultInjector::over(&clean);
    run(&counted).await.unwrap();
    let calls = faults.calls();
    assert!(calls > 60, "{calls}");
    let (expected, _) = settled(&clean).await;
    for call in 1..=calls {
        for death in Fault::DEATHS {
            let bucket = copy_of(&whole).await;
            let (deadly, faults) = FaultInjector::over(&bucket);
            faults.at(call, death);
            let died = run(&deadly).await;
            let unfinished = |outcome: &ExpiryResult| outcome.unfinished.is_some();
            assert!(
                !faults.is_dead() || died.as_ref().map_or(true, unfinished),
                "dead at call {call}, and nobody noticed"
            );
            // everything that is still referenced is intact, whatever was deleted
            let report = verify(&unguarded::open(&bucket), CheckDepth::Data, &Reporter::none()).await.unwrap();
            assert!(report.is_well(), "{death:?} at call {call}: {report:#?}");
            run(&bucket).await.unwrap();
            assert_eq!(settled(&bucket).await.0, expected, "{death:?} at call {call}");
        }
    }
}

#[tokio::test]
async fn whatever_a_store_answers_nothing_else_is_deleted() {
    let whole = contents(&archive().await.bucket).await;
    let clean = copy_of(&whole).await;
    let (counted, faults) = FaultInjector::over(&clean);
    run(&counted).await.unwrap();
    let calls = faults.calls();
    let (expected, _) = settled(&clean).await;
    for call in (1..=calls).step_by(5) {
        for fault in Fault::ANSWERED {
            let bucket = copy_of(&whole).await;
            let (faulty, faults) = FaultInjector::over(&bucket);
            faults.at(call, fault);
            if let Err(why) = run(&faulty).await {
                assert!(says!(why, "advice") || says!(why, "failed_operation"), "{fault:?} at call {call}: {why}");
            }
            run(&bucket).await.unwrap();
            assert_eq!(settled(&bucket).await.0, expected, "{fault:?} at call {call}");
        }
    }
}

#[tokio::test]
async fn locked_files_are_reported_and_tried_again() {
    let sample = archive().await;
    let (bucket, faults) = FaultInjector::over(&sample.bucket);
    faults.on(Action::Delete, Fault::Locked);
    let outcome = run(&bucket).await.unwrap();
    assert!(outcome.unfinished.is_none() && outcome.deleted == 0 && outcome.left.len() > 10, "{outcome:#?}");
    // readers no longer expect the deleted files
    assert!(verify(&unguarded::open(&bucket), CheckDepth::Structure, &Reporter::none()).await.unwrap().is_well());
    faults.clear();
    run(&bucket).await.unwrap();
    settled(&bucket).await;
}

#[tokio::test]
async fn an_object_that_was_stored_again_survives_the_sweep_that_comes_late() {
    let sample = archive().await;
    let (bucket, faults) = FaultInjector::over(&sample.bucket);
    faults.on(Action::Delete, Fault::Denied);
    let outcome = run(&bucket).await.unwrap();
    assert!(outcome.unfinished.is_some(), "{outcome:#?}");
    faults.clear();
    // another timeline references the oldest object again
    let mut writer = Writer::join(&bucket, &OpenOptions::default()).await.unwrap();
    assert_eq!(writer.catalog().unswept().count(), 1);
    let list = index_line(&bucket, writer.catalog()).await;
    writer.append(list).await.unwrap();
    run(&bucket).await.unwrap();
    let (there, _) = settled(&bucket).await;
    assert!(there.contains("objects/files/day-00") && !there.contains("objects/files/day-01"), "{there:?}");
}

/// Records that the object of the first day is mirrored and needed from now on.
async fn index_line(bucket: &Bucket, catalog: &Catalog) -> RecordBody {
    use eyrie_catalog::record::ObjectsMirrored;
    use eyrie_catalog::{Line, ReferencedRange, SourcePath, index::encode_piece};
    let source = SourcePath::new("files/day-00").unwrap();
    let text = "the object files/day-00";
    let name = |wrap| names::object(&source.clone(), wrap);
    let nobody = eyrie_object_storage::crypto::Recipients::none();
    let packed = eyrie_archive::unguarded::upload::bytes(bucket, &nobody, name, text.into()).await.unwrap();
    let line = catalog.current();
    let uses = vec![ReferencedRange { timeline: line.id, from: line.newest_revision().unwrap(), to: None }];
    let len = packed.plain.len;
    let entry = crate::common::sample::entry(source, packed.plain, packed.stored, catalog.lived_at(now()), uses);
    let piece = encode_piece(&[Line::Mirrored(entry)]);
    let name = |wrap| names::index(Seq(999), "late", wrap);
    let piece = eyrie_archive::unguarded::upload::bytes(bucket, &nobody, name, piece.into()).await.unwrap().stored;
    RecordBody::ObjectsMirrored(ObjectsMirrored {
        piece,
        objects: 1,
        bytes: len,
        stored_bytes: len,
        mirrored_to: None,
        repaired: Vec::new(),
    })
}

#[tokio::test]
async fn a_replaced_writer_deletes_nothing() {
    let sample = archive().await;
    let replaced = Writer::join(&sample.bucket, &OpenOptions::default()).await.unwrap();
    let object = Stored {
        path: StoredPath::new("objects/files/day-11").unwrap(),
        len: 0,
        hash: Sha256([0; 32]).into(),
        locked_until_ms: None,
    };
    let mut fence = replaced.fence();
    Writer::join(&sample.bucket, &OpenOptions::default()).await.unwrap();

    let error = delete(&mut fence, std::slice::from_ref(&object)).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::TakenOver);

    // also when the successor's retention has deleted the records that show the takeover
    for seq in [replaced.catalog().head().seq, replaced.catalog().head().seq.next()] {
        sample.bucket.delete(names::record(seq).as_str()).await.unwrap();
    }
    delete(&mut fence, std::slice::from_ref(&object)).await.unwrap_err();
    assert!(sample.bucket.stat(object.path.as_str()).await.unwrap().is_some());
}

#[tokio::test]
async fn a_silent_backup_does_not_record_an_upload_that_was_deleted_as_an_orphan() {
    let mut sample = Sample::open(1).await;
    sample.full(10).await;
    sample.verified().await;
    let folder = tempfile::tempdir().unwrap();
    let bucket = Bucket::open(&BucketConfig::new(BucketUrl::parse(folder.path().to_str().unwrap()).unwrap())).unwrap();
    for (name, bytes) in contents(&sample.bucket).await {
        bucket.put(&name, bytes).await.unwrap();
    }

    // a writer of the same process counts as dead, like one that was paused two days ago
    let mut backup = Writer::join(&bucket, &OpenOptions::default()).await.unwrap();
    let timeline = sample.catalog.current().id;
    let upload = stored_full(&bucket, &sample.seal_to, timeline, Revision(20), "late", now()).await;
    let file = std::fs::File::open(folder.path().join(upload.stored.path.as_str())).unwrap();
    file.set_modified(file.metadata().unwrap().modified().unwrap() - Duration::from_secs(48 * 3600)).unwrap();

    let outcome = expire::run(&open_without_keys(&bucket), &policy(), &Reporter::none()).await.unwrap();
    assert_eq!((outcome.prepared.orphans, outcome.deleted), (1, 1));
    backup.append(RecordBody::FullTaken(upload)).await.unwrap_err();
}

#[tokio::test]
async fn an_archive_whose_index_is_damaged_loses_no_object() {
    let sample = archive().await;
    let piece = sample.catalog.pieces().next().unwrap().1.stored.path.clone();
    sample.bucket.put(piece.as_str(), "x").await.unwrap();
    let before = contents(&sample.bucket).await.keys().filter(|name| name.starts_with(names::OBJECTS)).count();
    let outcome = run(&sample.bucket).await.unwrap();
    assert!(outcome.prepared.objects_unknown.is_some() && outcome.prepared.orphans == 0, "{outcome:#?}");
    let after = contents(&sample.bucket).await.keys().filter(|name| name.starts_with(names::OBJECTS)).count();
    assert_eq!(before, after);
}

#[tokio::test]
async fn nothing_is_deleted_if_a_newest_snapshot_was_damaged_after_its_verification() {
    let mut sample = archive().await;
    // its objects are not mirrored, so a complete restore needs the snapshot before it
    sample.full(135).await;
    sample.verified().await;
    let whole = contents(&sample.bucket).await;

    for (_, full) in sample.catalog.fulls().into_iter().rev().take(2) {
        let bucket = copy_of(&whole).await;
        flip(&bucket, full.taken.stored.path.as_str(), 0).await;
        let beside_a_backup = Survey::read(&open_without_keys(&bucket), policy()).await.unwrap_err().to_string();
        for why in [beside_a_backup, run(&bucket).await.unwrap_err()] {
            assert_says!(why, "nothing_was_deleted");
        }
        assert_eq!(data(&contents(&bucket).await), data(&whole));
    }
}

#[tokio::test]
async fn a_file_without_a_record_stays_while_it_is_new_or_may_be_the_only_copy() {
    let (mut sample, [.., dense]) = aged().await;
    let orphans = ["objects/files/lost%r0000000a", "packs/0123456789abcdef.pack"];
    for name in orphans {
        sample.bucket.put(name, "no record names this").await.unwrap();
    }
    let (folder, bucket) = in_folder(&sample.bucket).await;
    let at_once = Policy { min_age: Period::hours(0), ..short_policy() };
    let list = async |catalog: &Catalog| {
        let prepared = prepare(&unguarded::open(&bucket), catalog, &at_once).await.unwrap();
        Vec::from_iter(prepared.list_orphans().map(|path| path.to_string()))
    };

    // the days since the last backup look like a jump of the clock, and do not count
    set_modified(&folder, orphans, sample.now.0 - HOUR / 2);
    assert!(list(&sample.catalog).await.is_empty());
    set_modified(&folder, orphans, sample.now.0 - 2 * HOUR);
    assert_eq!(list(&sample.catalog).await, orphans);

    let damaged = sample.catalog.clone().with_damage(StoredPath::new("objects/files/day-5").unwrap(), "a test".into());
    assert!(list(&damaged).await.is_empty());
    bucket.delete(&dense).await.unwrap();
    assert_eq!(list(&sample.catalog).await, [orphans[0]]);

    let from = Revision(65);
    let cause = "a test".into();
    let hole =
        HoleFound { from, to: Some(from), cause, code: None, objects: Vec::new(), count: 1, details: Vec::new() };
    sample.write(RecordBody::HoleFound(hole)).await;
    assert!(list(&sample.catalog).await.is_empty());
}

#[tokio::test]
async fn a_marker_precedes_the_deletion_of_objects_and_stays_if_that_fails() {
    let (bucket, faults) = FaultInjector::over(&archive().await.bucket);
    let mut fence = Writer::join(&bucket, &OpenOptions::default()).await.unwrap().fence();
    let path = StoredPath::new("objects/files/orphan").unwrap();
    let objects = [Stored { path, len: 0, hash: Sha256([0; 32]).into(), locked_until_ms: None }];

    faults.restart_count();
    delete(&mut fence, &objects).await.unwrap();
    let log = faults.log();
    let marker = &log[0].key;
    assert!(log[0].action == Action::Write && marker.starts_with("deleting/"), "{log:?}");
    assert!(bucket.stat(marker).await.unwrap().is_none());

    faults.restart_count();
    faults.at(log.iter().position(|call| call.action == Action::Delete).unwrap() + 1, Fault::Denied);
    assert!(delete(&mut fence, &objects).await.unwrap().unfinished.is_some());
    assert!(bucket.stat(marker).await.unwrap().is_some());
}

#[tokio::test]
async fn a_reader_keeps_its_point_although_the_clock_is_ahead_of_the_store() {
    let (folder, bucket) = in_folder(&archive().await.bucket).await;
    let silent = eyrie_object_storage::progress::Reporter::none();
    let reader = open_without_keys(&bucket);
    reader.hold_all(&[(TimelineId(1), Revision(25))], &silent).await;
    let mut writer = Writer::join(&bucket, &OpenOptions::default()).await.unwrap();
    set_modified(&folder, contents(&bucket).await.keys().map(String::as_str), now().0 - 2 * HOUR);

    expire(&mut writer, &policy(), &Reporter::none()).await.unwrap();
    reader.release_holds().await;
    assert_eq!([25, 35].map(|at| state(writer.catalog(), at)), [Completeness::Complete, Completeness::Lost]);
    assert!(bucket.stat("objects/files/day-01").await.unwrap().is_some());
}

#[tokio::test]
async fn a_reader_of_another_points_file_holds_everything() {
    for is_object in [false, true] {
        let Sample { bucket, catalog, .. } = archive().await;
        let reader = open_without_keys(&bucket).holding_at_once();
        let choose = |revision| reader.choose_metadata(&catalog, PointInTime::Revision(Revision(revision)), None);
        let held = choose(115).await.unwrap().hold().await;
        let other = choose(25).await.unwrap();
        let index = reader.read_index(&catalog).await.unwrap();

        // the sample's files have no real content, but the lease precedes the read
        let _ = held.keys().await;
        let _ = held.files().read_object(&index.get("files/day-10").unwrap()).await;
        let planned = prepare(&reader, &catalog, &policy()).await.unwrap();
        assert!(planned.objects.count >= 5, "the point's own files hold no other point: {planned:#?}");

        if is_object {
            let _ = held.files().read_object(&index.get("files/day-01").unwrap()).await;
        } else {
            let _ = held.files().read_segment(&other.tail[0]).await;
        }
        let before = data(&contents(&bucket).await);
        assert!(run(&bucket).await.unwrap().prepared.plan.is_all_held);
        let is_orphan = |name: &&String| name.contains("orphan");
        let after = data(&contents(&bucket).await);
        assert_eq!(before.difference(&after).find(|name| !is_orphan(name)), None);

        reader.release_holds().await;
        run(&bucket).await.unwrap();
        assert_eq!(state(&read(&bucket).await, 25), Completeness::Lost);
    }
}

#[tokio::test]
async fn a_stream_that_outlasts_a_release_is_held_again() {
    let Sample { bucket, catalog, .. } = archive().await;
    let reader = open_without_keys(&bucket).holding_at_once();
    let entry = reader.read_index(&catalog).await.unwrap().get("files/day-01").unwrap();
    let mut stream = reader.hold((TimelineId(1), Revision(25))).await.open_range(&entry, 0..1).await.unwrap().bytes;
    reader.release_holds().await;

    futures::StreamExt::next(&mut stream).await.unwrap().unwrap();
    run(&bucket).await.unwrap();
    assert!(bucket.stat("objects/files/day-01").await.unwrap().is_some());
}

#[tokio::test]
async fn a_pack_stays_in_use_unless_its_replacement_can_be_read() {
    let (sample, packs) = aged().await;
    let (counted, faults) = FaultInjector::over(&copy_of(&contents(&sample.bucket).await).await);
    assert_eq!(run(&counted).await.unwrap().prepared.repacked.packs, 1);
    let is_new = |key: &String| key.starts_with(names::PACKS) && !packs.contains(key);
    let reading = faults.log().iter().position(|call| call.action == Action::Read && is_new(&call.key));

    let (faulty, faults) = FaultInjector::over(&sample.bucket);
    faults.at(reading.expect("the new pack is read back") + 1, Fault::Missing);
    assert_says!(run(&faulty).await.unwrap_err(), "old_packs_stay");
    assert_eq!(read(&sample.bucket).await.superseded().count(), 0);
    assert_intact(&sample.bucket).await;
}

/// A copy of an archive whose files can be given other times.
async fn in_folder(archive: &Bucket) -> (TempDir, Bucket) {
    let folder = tempfile::tempdir().unwrap();
    let bucket = Bucket::at(folder.path().to_str().unwrap()).unwrap();
    for (name, bytes) in contents(archive).await {
        bucket.put(&name, bytes).await.unwrap();
    }
    (folder, bucket)
}

fn set_modified<'a>(folder: &TempDir, files: impl IntoIterator<Item = &'a str>, at_ms: i64) {
    for name in files {
        let file = std::fs::File::open(folder.path().join(name)).unwrap();
        file.set_modified(UNIX_EPOCH + Duration::from_millis(at_ms.unsigned_abs())).unwrap();
    }
}
