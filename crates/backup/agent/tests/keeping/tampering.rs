//! Any change to a file of an archive is detected by the verification. `EYRIE_LONG=1` flips every byte.

#![allow(clippy::disallowed_methods, reason = "how long a test runs is set from outside")]

use std::collections::BTreeMap;

use bytes::Bytes;
use eyrie_archive::progress::Reporter;
use eyrie_archive::unguarded;
use eyrie_archive::unguarded::catalog::{OpenOptions, Writer};
use eyrie_capture::maintenance::expire::Survey;
use eyrie_capture::maintenance::requests;
use eyrie_capture::maintenance::verify::{CheckDepth, Report, verify};
use eyrie_catalog::record::Depth;
use eyrie_catalog::{Catalog, Link, MissingData, Policy, Revision, RevisionRange};
use eyrie_object_storage::bucket::{Action, Bucket};
use eyrie_object_storage::testing::faults::{Fault, FaultInjector};
use eyrie_test_support::{assert_says, phrase, says};
use futures::FutureExt;

use crate::common::sample::{Sample, contents, copy_of};

/// Two chains, three objects, an old checkpoint and a newer one.
async fn archive() -> Sample {
    let mut sample = Sample::open(50).await;
    sample.full(10).await;
    sample.objects(&[("files/a", 10, Some(15)), ("files/b", 12, None)]).await;
    sample.cut(11, 20).await;
    sample.checkpoint().await;
    sample.cut(21, 30).await;
    sample.full(30).await;
    sample.objects(&[("files/c", 31, None)]).await;
    sample.verified().await;
    sample.checkpoint().await;
    sample.cut(31, 40).await;
    sample
}

async fn look(bucket: &Bucket, check_depth: CheckDepth) -> Option<Report> {
    look_pinned(bucket, check_depth, None).await
}

async fn look_pinned(bucket: &Bucket, check_depth: CheckDepth, pin: Option<Link>) -> Option<Report> {
    verify(&unguarded::open(bucket).unguarded().expecting(pin), check_depth, &Reporter::none()).await.ok()
}

/// Whether the report mentions this file. An archive that can't be read at all counts as detected.
fn names(report: Option<&Report>, file: &str) -> bool {
    let Some(report) = report else { return true };
    let digits = |name: &str| {
        name.split('/').nth(1).map(|rest| rest.trim_end_matches(".json").trim_start_matches('0').to_owned())
    };
    if file.starts_with("catalog/") || file.starts_with("checkpoint/") {
        let number = digits(file).unwrap();
        return report.catalog.iter().any(|one| one.what.contains(&format!(" {number}")));
    }
    report.damaged.iter().any(|one| one.path.as_str() == file && !one.means().is_empty())
}

#[tokio::test]
async fn a_whole_archive_is_well_and_recorded_as_that() {
    let sample = archive().await;
    for check_depth in [CheckDepth::Structure, CheckDepth::Sample { percent: 40.0, seed: 1 }, CheckDepth::Data] {
        let report = look(&sample.bucket, check_depth).await.unwrap();
        assert!(report.is_well() && report.verdicts.iter().all(|one| one.ok), "{report:#?}");
        assert_eq!((report.chains, report.objects), (2, 3));
        let mut writer = Writer::join(&sample.bucket, &OpenOptions::default()).await.unwrap();
        requests::append_results(&mut writer, report.records()).await.unwrap();
        let newest = writer.catalog().verifications().last().unwrap();
        assert!(newest.what.ok && newest.what.depth == report.depth);
    }
    let data = look(&sample.bucket, CheckDepth::Data).await.unwrap();
    let shallow = look(&sample.bucket, CheckDepth::Sample { percent: 0.0, seed: 1 }).await.unwrap();
    assert!(data.bytes > shallow.bytes && shallow.bytes > 0);
}

#[tokio::test]
async fn a_checkpoint_that_contradicts_the_earlier_records_is_named() {
    let mut sample = archive().await;
    let mut state = serde_json::to_value(&sample.catalog).unwrap();
    assert!(state["verifications"].as_array_mut().unwrap().pop().is_some());
    let (name, bytes) = serde_json::from_value::<Catalog>(state).unwrap().checkpoint_file();
    let record = sample.catalog.checkpoint_record(&bytes);
    sample.bucket.put(name.as_str(), bytes).await.unwrap();
    sample.write(record).await;

    let report = look(&sample.bucket, CheckDepth::Structure).await.unwrap();
    assert!(report.catalog.iter().any(|one| says!(one.what, "record_contradicts_earlier_ones")), "{report:#?}");
}

#[tokio::test]
async fn every_flipped_byte_is_named() {
    let sample = archive().await;
    let step = if std::env::var_os("EYRIE_LONG").is_some() { 1 } else { 23 };
    let whole = contents(&sample.bucket).await;
    let bucket = copy_of(&whole).await;
    let mut flips = 0;
    for (file, bytes) in &whole {
        for at in (0..bytes.len()).step_by(step).chain([bytes.len() - 1]) {
            let mut flipped = bytes.to_vec();
            flipped[at] ^= 1 << (at % 8);
            bucket.put(file, flipped).await.unwrap();
            let report = look(&bucket, CheckDepth::Data).await;
            assert!(names(report.as_ref(), file), "byte {at} of {file}: {report:#?}");
            bucket.put(file, bytes.clone()).await.unwrap();
            flips += 1;
        }
    }
    assert!(flips > 200, "{flips}");
    assert!(look(&bucket, CheckDepth::Data).await.unwrap().is_well());
}

#[tokio::test]
async fn what_is_removed_cut_grown_or_exchanged_is_named() {
    let sample = archive().await;
    let whole = contents(&sample.bucket).await;
    let bucket = copy_of(&whole).await;
    // without a pin, removal of the newest record can't be detected
    let pin = Some(sample.head());
    let files: Vec<&String> = whole.keys().collect();
    for (at, file) in files.iter().enumerate() {
        let bytes = &whole[*file];
        let other = files[(at + 1) % files.len()];
        let newer: Bytes = [b"x".as_slice(), &bytes[1..]].concat().into();
        let cases: [(&str, Option<Bytes>, bool); 5] = [
            ("removed", None, true),
            ("cut", Some(bytes.slice(..bytes.len() / 2)), true),
            ("grown", Some([bytes.as_ref(), b"x"].concat().into()), true),
            ("in the place of another", Some(whole[other].clone()), whole[other].len() != bytes.len()),
            ("another version of the same length", Some(newer), false),
        ];
        for (case, content, shows_without_reading) in cases {
            match content {
                Some(content) => bucket.put(file, content).await.unwrap(),
                None => bucket.delete(file).await.unwrap(),
            }
            let report = look_pinned(&bucket, CheckDepth::Data, pin).await;
            assert!(names(report.as_ref(), file), "{file} is {case}: {report:#?}");
            if shows_without_reading {
                let report = look_pinned(&bucket, CheckDepth::Structure, pin).await;
                assert!(names(report.as_ref(), file), "{file} is {case}, looked at by length: {report:#?}");
            }
            bucket.put(file, bytes.clone()).await.unwrap();
        }
    }
}

#[tokio::test]
async fn two_files_in_each_others_place_are_reported_as_that() {
    let mut sample = Sample::open(50).await;
    sample.full(10).await;
    sample.objects(&[("files/a", 10, None), ("files/b", 10, None)]).await;
    sample.cut(11, 20).await;
    let a = sample.bucket.read("objects/files/a").await.unwrap();
    let b = sample.bucket.read("objects/files/b").await.unwrap();
    sample.bucket.put("objects/files/a", b).await.unwrap();
    sample.bucket.put("objects/files/b", a).await.unwrap();
    let report = look(&sample.bucket, CheckDepth::Data).await.unwrap();
    let told: BTreeMap<_, _> = report.damaged.iter().map(|one| (one.path.as_str(), one.what.as_str())).collect();
    assert_says!(told["objects/files/a"], "content_of_another_file", "objects/files/b");
    assert_eq!(told["objects/files/a"], phrase!("content_of_another_file", "objects/files/b"));
    assert_says!(told["objects/files/b"], "content_of_another_file", "objects/files/a");
    assert_eq!(told["objects/files/b"], phrase!("content_of_another_file", "objects/files/a"));
}

#[tokio::test]
async fn an_older_state_of_the_bucket_is_noticed_by_the_pin() {
    let mut sample = archive().await;
    let older = copy_of(&contents(&sample.bucket).await).await;
    sample.cut(41, 50).await;
    let pin = Some(sample.head());
    let report = verify(&unguarded::open(&older).unguarded().expecting(pin), CheckDepth::Structure, &Reporter::none())
        .await
        .unwrap();
    assert_says!(report.catalog[0].what, "catalog_was_set_back");
    let refusal =
        Survey::read(&unguarded::open(&older).unguarded().expecting(pin), Policy::default()).await.unwrap_err();
    assert_eq!(refusal.kind, eyrie_archive::ErrorKind::CatalogDamaged);
    assert!(
        verify(&unguarded::open(&sample.bucket).unguarded().expecting(pin), CheckDepth::Structure, &Reporter::none())
            .await
            .unwrap()
            .is_well()
    );
}

#[tokio::test]
async fn what_damage_means_is_reported_and_listed() {
    let sample = archive().await;
    let line = sample.catalog.current();
    let first_tail = line.tail[&Revision(11)].segment.stored.path.clone();
    let newest_full = line.newest_full().unwrap().taken.stored.path.clone();
    let bucket = &sample.bucket;
    bucket.put(first_tail.as_str(), "x").await.unwrap();
    bucket.put(newest_full.as_str(), "x").await.unwrap();
    bucket.delete("objects/files/a").await.unwrap();
    let report = look(bucket, CheckDepth::Data).await.unwrap();
    let means: BTreeMap<_, _> = report.damaged.iter().map(|one| (one.path.as_str(), one.means())).collect();
    assert_says!(means[first_tail.as_str()], "revisions_are_lost", 11, 40, 1);
    assert_eq!(means[first_tail.as_str()], phrase!("revisions_are_lost", 11, 40, 1));
    assert_says!(means[newest_full.as_str()], "revisions_are_lost", 30, 40, 1);
    assert_eq!(means[newest_full.as_str()], phrase!("revisions_are_lost", 30, 40, 1));
    assert_says!(means["objects/files/a"], "revisions_need_object", 10, 15, 1);
    assert_eq!(means["objects/files/a"], phrase!("revisions_need_object", 10, 15, 1));
    assert!(report.verdicts.iter().all(|one| one.depth == Depth::Data && !one.ok));

    let mut writer = Writer::join(bucket, &OpenOptions::default()).await.unwrap();
    requests::append_results(&mut writer, report.records()).await.unwrap();
    let listed = unguarded::open(bucket).read_catalog().await.unwrap().catalog;
    let stretches = listed.spans().remove(0).stretches;
    // only the first full snapshot is left, and its object is missing
    let RevisionRange::Span(span) = &stretches[0] else { panic!("{stretches:#?}") };
    assert_eq!((span.from.revision, span.to.revision), (Revision(10), Revision(10)));
    assert!(matches!(&span.lacks, Some(MissingData::DamagedObjects { count: 1, .. })), "{span:#?}");
    assert_eq!(listed.last_verified(), None);

    // the verification finds it intact again
    let fresh = archive().await;
    for file in [first_tail.as_str(), newest_full.as_str(), "objects/files/a"] {
        bucket.put(file, fresh.bucket.read(file).await.unwrap()).await.unwrap();
    }
    let report = look(bucket, CheckDepth::Data).await.unwrap();
    assert!(report.is_well(), "{report:#?}");
    requests::append_results(&mut writer, report.records()).await.unwrap();
    let stretches = writer.catalog().spans().remove(0).stretches;
    let RevisionRange::Span(span) = &stretches[0] else { panic!("{stretches:#?}") };
    assert_eq!((span.from.revision, span.to.revision, &span.lacks), (Revision(10), Revision(40), &None));
}

#[tokio::test]
async fn the_loss_of_one_file_is_reported_alike_by_every_verification() {
    for is_segment in [true, false] {
        let sample = archive().await;
        let line = sample.catalog.current();
        let (file, expected) = match is_segment {
            true => (&line.tail[&Revision(11)].segment.stored, phrase!("revisions_are_lost", 11, 29, 1)),
            false => (&line.newest_full().unwrap().taken.stored, phrase!("nothing_is_lost")),
        };
        sample.bucket.delete(file.path.as_str()).await.unwrap();

        for _ in 0..2 {
            let report = look(&sample.bucket, CheckDepth::Data).await.unwrap();
            assert_eq!(report.damaged[0].means(), expected);
            requests::append_results(
                &mut Writer::join(&sample.bucket, &OpenOptions::default()).await.unwrap(),
                report.records(),
            )
            .await
            .unwrap();
        }
    }
}

#[tokio::test]
async fn a_store_that_does_not_answer_is_neither_well_nor_damaged() {
    let sample = archive().await;
    let (bucket, faults) = FaultInjector::over(&sample.bucket);
    look(&bucket, CheckDepth::Data).await.unwrap();
    let calls = faults.calls();
    for (number, fault) in (1..=calls).flat_map(|number| {
        [Fault::Expired, Fault::Denied, Fault::Busy, Fault::Truncated, Fault::StaleList].map(|one| (number, one))
    }) {
        faults.clear();
        faults.restart_count();
        faults.at(number, fault);
        let Some(report) = look(&bucket, CheckDepth::Data).await else { continue };
        assert!(!report.is_damaged(), "{fault:?} at call {number}: {report:#?}");
        let lasting = matches!(fault, Fault::Expired | Fault::Denied);
        assert!(lasting || report.is_well(), "{fault:?} at call {number}: {report:#?}");
        assert!(report.verdicts.iter().all(|one| one.ok));
    }
    faults.clear();
    faults.on(Action::Read, Fault::Denied);
    assert!(look(&bucket, CheckDepth::Structure).await.is_none());
}

#[tokio::test]
async fn damage_is_reported_and_recorded_whichever_other_request_fails() {
    let mut sample = archive().await;
    sample.bucket.delete("objects/files/c").await.unwrap();
    let before = contents(&sample.bucket).await;
    let next = eyrie_catalog::names::record(sample.verified().await);
    let next = (next.to_string(), sample.bucket.read(next.as_str()).await.unwrap());

    let mut reports = 0;
    for call in 1.. {
        let bucket = copy_of(&before).await;
        let (faulty, faults) = FaultInjector::over(&bucket);
        faults.at(call, Fault::Denied);
        // a running backup appends a record while the files are checked
        let writing = bucket.clone();
        let (name, record_bytes) = next.clone();
        let reporter = Reporter::new(move |_| {
            tokio::task::unconstrained(writing.put(&name, record_bytes.clone())).now_or_never().unwrap().unwrap();
        });
        let report = verify(&unguarded::open(&faulty), CheckDepth::Data, &reporter).await;
        if faults.calls() < call {
            break;
        }

        // without the object or its index file, the damage can't be seen
        let hides_damage = |line: &String| line.starts_with("objects/files/c") || line.starts_with("index/");
        let Some(report) = report.ok().filter(|report| !report.unseen.iter().any(hides_damage)) else { continue };
        reports += 1;
        assert_eq!(report.damaged_objects(), ["files/c"], "call {call}");
        let mut writer = Writer::join(&bucket, &OpenOptions { take_over: true, ..Default::default() }).await.unwrap();
        requests::append_results(&mut writer, report.records()).await.unwrap();
        assert!(!writer.catalog().protection().newest.unwrap().is_restorable(), "call {call}: {report:#?}");
    }
    assert!(reports > 10, "{reports}");
}
