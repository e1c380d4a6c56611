//! Packs and lists of parts in verification, retention, replicas and repairs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eyrie_archive::progress::Reporter;
use eyrie_archive::unguarded;
use eyrie_archive::unguarded::catalog::{OpenOptions, Writer};
use eyrie_archive::unguarded::index::{read_index, store_sorted};
use eyrie_capture::maintenance::expire::{self, Deleted, ExpiryResult};
use eyrie_capture::maintenance::repair_from::{repair_from, repair_pack_contents};
use eyrie_capture::maintenance::requests;
use eyrie_capture::maintenance::verify::{CheckDepth, Report, verify};
use eyrie_catalog::names::{self, Encoding};
use eyrie_catalog::record::{Expired, IndexMerged, Stored};
use eyrie_catalog::retention::{self, plan_repack};
use eyrie_catalog::{Completeness, Period, Policy, RecordBody, Revision, Sha256, TimelineId, UnixMillis, index, packs};
use eyrie_object_storage::bucket::{Action, Bucket};
use eyrie_object_storage::mirror::mirror;
use eyrie_object_storage::testing::faults::{Fault, FaultInjector};
use eyrie_test_support::{assert_says, phrase};

use super::replica::{copier, run};
use crate::common::days::{LEN, add_day, add_pack, aged, assert_intact, days, read, short_policy, state};
use crate::common::sample::{HOUR, Sample, contents, copy_of, hasty, now};
use crate::common::{open_archive, open_without_keys};

#[tokio::test]
async fn damage_to_a_pack_is_reported_for_each_object_with_its_revisions() {
    let mut sample = days(0..1).await;
    let pack = add_pack(&mut sample, &[("a", 10, Some(12)), ("b", 13, Some(15)), ("c", 16, None)]).await;
    let good = sample.bucket.read(&pack).await.unwrap();
    let (counted, faults) = FaultInjector::over(&sample.bucket);
    assert_intact(&counted).await;
    assert_eq!(calls_below(&faults, names::PACKS), 1);

    flip(&sample.bucket, &pack, LEN + 5).await;
    let report = check(&sample.bucket, CheckDepth::Data).await;
    assert_eq!(report.damaged_objects(), ["b"]);
    assert_says!(report.damaged[0].means(), "revisions_need_object", 13, 15, 1);
    assert_eq!(report.damaged[0].means(), phrase!("revisions_need_object", 13, 15, 1));
    assert!(check(&sample.bucket, CheckDepth::Sample { percent: 1.0, seed: 1 }).await.is_damaged());

    sample.bucket.put(&pack, good.clone()).await.unwrap();
    flip(&sample.bucket, &pack, 3 * LEN + 5).await;
    let report = check(&sample.bucket, CheckDepth::Data).await;
    assert!(
        report.is_damaged()
            && report.damaged_objects().is_empty()
            && report.newest.as_ref().is_some_and(eyrie_catalog::Verdict::is_restorable)
    );
    assert_eq!(repair_pack_contents(&open_without_keys(&sample.bucket), &report).await.unwrap(), 1);
    assert_intact(&sample.bucket).await;

    for depth in [CheckDepth::Structure, CheckDepth::Data] {
        sample.bucket.put(&pack, good.slice(..2 * LEN + 1)).await.unwrap();
        assert_eq!(check(&sample.bucket, depth).await.damaged_objects(), ["c"]);
        sample.bucket.delete(&pack).await.unwrap();
        let report = check(&sample.bucket, depth).await;
        assert_eq!(report.damaged_objects(), ["a", "b", "c"]);
        assert!(!report.newest.as_ref().is_some_and(eyrie_catalog::Verdict::is_restorable));
    }
}

#[tokio::test]
async fn the_daily_checks_take_no_request_for_an_object_that_they_do_not_read() {
    let mut sample = days(0..3).await;
    let names: Vec<String> = (0..197).map(|number| format!("files/{number}")).collect();
    sample.objects(&Vec::from_iter(names.iter().map(|name| (name.as_str(), 10, None)))).await;
    for pack in 0..20 {
        add_pack(&mut sample, &[(&format!("a{pack}"), 10, None), (&format!("b{pack}"), 10, None)]).await;
    }

    let (counted, faults) = FaultInjector::over(&sample.bucket);
    assert!(check(&counted, CheckDepth::Structure).await.is_well());
    assert_eq!([calls_below(&faults, names::OBJECTS), calls_below(&faults, names::PACKS)], [1, 1]);

    let (counted, faults) = FaultInjector::over(&sample.bucket);
    assert!(check(&counted, CheckDepth::Sample { percent: 5.0, seed: 7 }).await.is_well());
    assert!((2..=13).contains(&calls_below(&faults, names::OBJECTS)));
    assert_eq!(calls_below(&faults, names::PACKS), 2);

    // a listing that fails hides no damage
    sample.bucket.delete("objects/files/5").await.unwrap();
    let (faulty, faults) = FaultInjector::over(&sample.bucket);
    check(&faulty, CheckDepth::Structure).await;
    let listing = faults.log().iter().position(|call| call.action == Action::List && call.key == names::OBJECTS);
    let (faulty, faults) = FaultInjector::over(&sample.bucket);
    faults.at(listing.unwrap() + 1, Fault::Denied);
    assert_eq!(check(&faulty, CheckDepth::Structure).await.damaged_objects(), ["files/5"]);
}

#[tokio::test]
async fn killed_after_any_change_retention_deletes_and_replaces_only_what_is_unused() {
    let (sample, [unused, sparse, dense]) = aged().await;
    let whole = contents(&sample.bucket).await;
    let (counted, faults) = FaultInjector::over(&copy_of(&whole).await);
    let repacked = run_expiry(&counted, &short_policy()).await.unwrap().prepared.repacked;
    assert_eq!((repacked.packs, repacked.objects), (1, 1));

    let changes =
        (1..).zip(faults.log()).filter(|(_, call)| !matches!(call.action, Action::Read | Action::Stat | Action::List));
    for (call, _) in changes {
        let bucket = copy_of(&whole).await;
        let (deadly, faults) = FaultInjector::over(&bucket);
        faults.at(call, Fault::KillAfter);
        let _ = run_expiry(&deadly, &short_policy()).await;
        assert_intact(&bucket).await;

        run_expiry(&bucket, &short_policy()).await.unwrap();
        assert_intact(&bucket).await;
        let files = contents(&bucket).await;
        let exist = [&unused, &sparse, &dense].map(|pack| files.contains_key(pack));
        assert_eq!(exist, [false, true, true], "killed at call {call}");
        assert!(!packs_in_use(&bucket).await.contains(&sparse), "killed at call {call}");
    }
}

#[tokio::test]
async fn a_mirror_copies_no_record_without_its_pack() {
    let (sample, [pack, ..]) = aged().await;
    let silent = eyrie_object_storage::progress::Reporter::none();
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(folder.path().join(&pack)).unwrap();
    std::fs::write(folder.path().join(&pack).join("in-the-way"), "x").unwrap();
    let target = Bucket::at(folder.path().to_str().unwrap()).unwrap();
    let _ = mirror(&sample.bucket, &target, &Default::default(), &silent).await;

    let files = contents(&target).await;
    assert!(files.keys().any(|name| name.starts_with(names::FULL)));
    assert!(!files.keys().any(|name| name.starts_with(names::CATALOG)), "{:?}", files.keys());
}

#[tokio::test]
async fn a_locked_pack_is_deleted_later() {
    let (sample, [unused, ..]) = aged().await;
    let (counted, faults) = FaultInjector::over(&copy_of(&contents(&sample.bucket).await).await);
    run_expiry(&counted, &short_policy()).await.unwrap();
    let deletion = faults.log().iter().position(|call| call.action == Action::Delete && call.key == unused);

    let (locked, faults) = FaultInjector::over(&sample.bucket);
    faults.at(deletion.unwrap() + 1, Fault::Locked);
    assert_eq!(run_expiry(&locked, &short_policy()).await.unwrap().left[0].stored.path.as_str(), unused);
    run_expiry(&sample.bucket, &short_policy()).await.unwrap();
    assert!(sample.bucket.stat(&unused).await.unwrap().is_none());
}

#[tokio::test]
async fn a_replaced_pack_stays_while_it_may_be_read() {
    let (sample, [_, sparse, _]) = aged().await;
    let bucket = &sample.bucket;
    run_expiry(bucket, &short_policy()).await.unwrap();
    let later = UnixMillis(now().0 + 3 * HOUR);
    assert_eq!(retention::plan_superseded(&read(bucket).await, &short_policy(), later), None);

    let hasty_policy = Policy { min_age: Period::hours(0), superseded: Period::hours(0), ..short_policy() };
    let silent = eyrie_object_storage::progress::Reporter::none();
    let archive = open_without_keys(bucket);
    archive.hold_all(&[(TimelineId(1), Revision(70))], &silent).await;
    run_expiry(bucket, &hasty_policy).await.unwrap();
    assert!(bucket.stat(&sparse).await.unwrap().is_some());

    archive.release_holds().await;
    assert_eq!(run_expiry(bucket, &hasty_policy).await.unwrap().prepared.repacked.packs, 0);
    assert!(bucket.stat(&sparse).await.unwrap().is_none());
    assert_intact(bucket).await;
}

#[tokio::test]
async fn moved_objects_are_found_after_the_index_file_of_their_move_is_lost() {
    let (sample, [_, sparse, _]) = aged().await;
    let bucket = &sample.bucket;
    let at_once = Policy { min_age: Period::hours(0), superseded: Period::hours(0), ..short_policy() };
    run_expiry(bucket, &short_policy()).await.unwrap();
    let moves = read(bucket).await.pieces().last().unwrap().1.stored.path.clone();
    run_expiry(bucket, &at_once).await.unwrap();
    assert!(bucket.stat(&sparse).await.unwrap().is_none());

    bucket.delete(moves.as_str()).await.unwrap();
    let keys = eyrie_object_storage::crypto::Identities::default();
    eyrie_capture::maintenance::repair::index(&open_archive(bucket, &keys), None, &Reporter::none()).await.unwrap();
    assert_intact(bucket).await;
}

#[tokio::test]
async fn a_damaged_or_pending_pack_is_not_replaced() {
    let (sample, [_, sparse, _]) = aged().await;
    flip(&sample.bucket, &sparse, 5).await;
    assert_eq!(run_expiry(&sample.bucket, &short_policy()).await.unwrap().prepared.repacked.packs, 0);

    let catalog = read(&sample.bucket).await;
    let index = read_index(&sample.bucket, &catalog).await.unwrap();
    let id = names::pack_id(&sparse).unwrap();
    let lengths = BTreeMap::from([(id, 4 * LEN as u64)]);
    assert_eq!(plan_repack(&catalog, &index, &lengths, &BTreeSet::new(), now()).len(), 1);
    assert!(plan_repack(&catalog, &index, &lengths, &BTreeSet::from([id]), now()).is_empty());
}

#[tokio::test]
async fn orphaned_packs_and_parts_are_deleted_and_parts_go_with_their_list() {
    let mut sample = days(0..1).await;
    let pack = add_pack(&mut sample, &[("a", 10, None)]).await;
    let (replaced, _) = merge_in_parts(&mut sample).await;
    let (current, by) = merge_in_parts(&mut sample).await;
    sample.write(RecordBody::Expired(Expired { superseded: vec![by], ..Expired::default() })).await;
    let orphans = ["packs/0123456789abcdef.pack", "index/000000000003-dead/000001.jsonl"];
    for name in orphans {
        sample.bucket.put(name, "left by a killed writer").await.unwrap();
    }
    let mut writer = Writer::join(&sample.bucket, &OpenOptions::default()).await.unwrap();
    expire::finish(&mut writer, &Reporter::none(), &mut Deleted::default()).await.unwrap();
    assert!(sample.bucket.stat(&replaced).await.unwrap().is_none());

    let folder = tempfile::tempdir().unwrap();
    let bucket = Bucket::at(folder.path().to_str().unwrap()).unwrap();
    for (name, bytes) in contents(&sample.bucket).await {
        bucket.put(&name, bytes).await.unwrap();
        if !name.starts_with(names::CATALOG) {
            let file = std::fs::File::open(folder.path().join(name)).unwrap();
            file.set_modified(file.metadata().unwrap().modified().unwrap() - Duration::from_secs(9 * 86400 * 2))
                .unwrap();
        }
    }
    assert_eq!(run_expiry(&bucket, &short_policy()).await.unwrap().prepared.orphans, 2);
    let files = contents(&bucket).await;
    assert!(
        files.contains_key(&pack)
            && files.contains_key(&current)
            && !orphans.iter().any(|name| files.contains_key(*name))
    );
    assert_intact(&bucket).await;

    bucket.delete(&current).await.unwrap();
    let report = check(&bucket, CheckDepth::Structure).await;
    assert!(report.is_index_damaged() && report.damaged[0].what.contains(&current), "{report:#?}");
}

#[tokio::test]
async fn a_replica_copies_a_pack_whole_and_once_and_keeps_it_when_the_origin_repacks() {
    let (origin, packs) = aged().await;
    let (counted, faults) = FaultInjector::over(&origin.bucket);
    let replica = hasty();
    let mut copier = copier(&counted, &replica);
    run(&mut copier).await;
    assert_eq!(calls_below(&faults, names::PACKS), 3);
    for pack in &packs {
        assert_eq!(replica.read(pack).await.unwrap(), origin.bucket.read(pack).await.unwrap());
    }

    run_expiry(&origin.bucket, &short_policy()).await.unwrap();
    assert_eq!(run(&mut copier).await.files, 0);
    assert_eq!(packs_in_use(&replica).await, BTreeSet::from(packs));

    copier.record(assert_intact(&replica).await.records()).await.unwrap();
    assert_eq!(copier.expire(&short_policy()).await.unwrap().prepared.repacked.packs, 1);
    assert_eq!(run(&mut copier).await.files, 0);
    assert!(assert_intact(&replica).await.is_replica);
}

#[tokio::test]
async fn two_archives_with_different_damage_in_a_pack_heal_each_other() {
    let mut origin = days(0..1).await;
    let pack = add_pack(&mut origin, &[("a", 10, Some(12)), ("b", 13, Some(15)), ("c", 16, None)]).await;
    let good = origin.bucket.read(&pack).await.unwrap();
    flip(&origin.bucket, &pack, 5).await;
    let replica = hasty();
    assert_eq!(run(&mut copier(&origin.bucket, &replica)).await.unusable.len(), 1);
    let catalog = read(&replica).await;
    assert_eq!([state(&catalog, 11), state(&catalog, 14)], [Completeness::ObjectsMissing, Completeness::Complete]);

    origin.bucket.put(&pack, good.clone()).await.unwrap();
    flip(&origin.bucket, &pack, LEN + 5).await;
    assert_eq!(run(&mut copier(&origin.bucket, &replica)).await.repaired, 1);
    assert_eq!(replica.read(&pack).await.unwrap(), good);

    flip(&replica, &pack, 2 * LEN + 5).await;
    for (damaged, other) in [(&origin.bucket, &replica), (&replica, &origin.bucket)] {
        assert_eq!(repair(damaged, other).await, 1);
        assert_eq!(damaged.read(&pack).await.unwrap(), good);
    }
    origin.bucket.delete(&pack).await.unwrap();
    assert_eq!(repair(&origin.bucket, &replica).await, 3);
    assert_eq!(origin.bucket.read(&pack).await.unwrap(), good);
}

#[tokio::test]
async fn a_lost_pack_is_rebuilt_from_an_archive_that_has_its_objects_elsewhere() {
    let (origin, [_, sparse, _]) = aged().await;
    let replica = hasty();
    run(&mut copier(&origin.bucket, &replica)).await;
    run_expiry(&origin.bucket, &short_policy()).await.unwrap();
    let new = packs_in_use(&origin.bucket).await.difference(&packs_in_use(&replica).await).next().cloned().unwrap();
    origin.bucket.delete(&sparse).await.unwrap();

    origin.bucket.delete(&new).await.unwrap();
    assert_eq!(repair(&origin.bucket, &replica).await, 1);
    assert_intact(&origin.bucket).await;
}

#[tokio::test]
async fn a_replica_follows_a_merge_of_index_files_that_it_has_read_in_part() {
    let mut origin = days(0..3).await;
    let replica = hasty();
    let mut copier = copier(&origin.bucket, &replica);
    run(&mut copier).await;
    add_day(&mut origin, 3).await;

    let places: Vec<_> = origin.catalog.pieces().map(|(seq, _)| seq).collect();
    let newer = read_index(&origin.bucket, &origin.catalog).await.unwrap().into_lines().skip(2);
    let piece = store_sorted(&origin.bucket, &origin.catalog, newer).await.unwrap();
    let merged = IndexMerged {
        is_rebuilt: false,
        piece,
        from: Some(places[2]),
        up_to: places[3],
        objects: 2,
        bytes: 0,
        stored_bytes: 0,
    };
    origin.write(RecordBody::IndexMerged(merged)).await;
    run(&mut copier).await;
    assert_eq!(assert_intact(&replica).await.objects, 4);
}

#[tokio::test]
async fn a_round_reads_only_the_index_files_that_are_new() {
    let mut origin = days(0..4).await;
    let (counted, faults) = FaultInjector::over(&origin.bucket);
    let replica = hasty();
    let mut copier = copier(&counted, &replica);
    run(&mut copier).await;

    let before = calls_below(&faults, names::INDEX);
    add_day(&mut origin, 4).await;
    run(&mut copier).await;
    assert_eq!(calls_below(&faults, names::INDEX) - before, 1);
    assert_eq!(assert_intact(&replica).await.objects, 5);
}

/// Merges the index into a list with one part. Returns the part's name and the record.
async fn merge_in_parts(sample: &mut Sample) -> (String, eyrie_catalog::Seq) {
    let all = read_index(&sample.bucket, &sample.catalog).await.unwrap();
    let up_to = sample.head().seq;
    let store = async |path: eyrie_catalog::StoredPath, bytes: Vec<u8>| {
        let stored = Stored { path, len: bytes.len() as u64, hash: Sha256::of(&bytes).into(), locked_until_ms: None };
        sample.bucket.put(stored.path.as_str(), bytes).await.unwrap();
        stored
    };
    let stored = store(names::index_part(up_to, "m", 1, Encoding::default()).unwrap(), all.merged()).await;
    let name = stored.path.to_string();
    let first = all.entries().next().unwrap().source;
    let last = all.entries().last().unwrap().source;
    let list = index::PartList { parts: vec![index::Part { first, last, stored }] };
    let piece = store(names::index_list(up_to, "m").unwrap(), list.encode()).await;

    let totals = sample.catalog.totals();
    let merged = IndexMerged {
        is_rebuilt: false,
        piece,
        from: None,
        up_to,
        objects: totals.objects,
        bytes: totals.bytes,
        stored_bytes: totals.stored_bytes,
    };
    (name, sample.write(RecordBody::IndexMerged(merged)).await)
}

async fn run_expiry(bucket: &Bucket, policy: &Policy) -> eyrie_archive::Result<ExpiryResult> {
    let mut writer = Writer::join(bucket, &OpenOptions::default()).await?;
    expire::expire(&mut writer, policy, &Reporter::none()).await
}

async fn repair(damaged: &Bucket, other: &Bucket) -> u64 {
    let report = check(damaged, CheckDepth::Data).await;
    requests::record(&open_without_keys(damaged), report.records()).await.unwrap();
    let repaired = repair_from(&open_without_keys(damaged), other, &report).await.unwrap();
    assert_eq!(read(damaged).await.damaged().count(), 0);
    repaired
}

async fn check(bucket: &Bucket, check_depth: CheckDepth) -> Report {
    verify(&unguarded::open(bucket), check_depth, &Reporter::none()).await.unwrap()
}

async fn packs_in_use(bucket: &Bucket) -> BTreeSet<String> {
    let index = read_index(bucket, &read(bucket).await).await.unwrap();
    packs::packs_in_use(&index).into_iter().map(|pack| names::pack(pack).to_string()).collect()
}

pub(super) async fn flip(bucket: &Bucket, name: &str, at: usize) {
    let mut bytes = bucket.read(name).await.unwrap().to_vec();
    bytes[at] ^= 1;
    bucket.put(name, bytes).await.unwrap();
}

pub(super) fn calls_below(faults: &FaultInjector, folder: &str) -> usize {
    faults.log().iter().filter(|call| call.key.starts_with(folder)).count()
}
