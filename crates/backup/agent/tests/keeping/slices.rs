//! The agent's verification in slices, and its expiry that leaves the object index alone.

use std::path::Path;
use std::time::Duration;

use eyrie_archive::progress::Reporter;
use eyrie_archive::unguarded;
use eyrie_archive::unguarded::catalog::{OpenOptions, Writer};
use eyrie_capture::maintenance::expire::{SettledExpiry, expire};
use eyrie_capture::maintenance::verify::Report;
use eyrie_capture::maintenance::verify::slices::Pass;
use eyrie_catalog::record::Depth;
use eyrie_catalog::{Policy, names};
use eyrie_object_storage::bucket::{Action, Bucket};
use eyrie_object_storage::testing::faults::FaultInjector;

use super::pack_upkeep::{calls_below, flip};
use crate::common::days::{add_day, aged, days, short_policy};
use crate::common::sample::contents;

#[tokio::test]
async fn a_pass_reads_each_file_once_and_oldest_first_although_every_slice_has_a_new_machine() {
    let (sample, packs) = aged().await;
    let (bucket, faults) = FaultInjector::over(&sample.bucket);
    let mut last = None;
    for _ in 0..9 {
        assert!(last.is_none(), "six objects and three packs take nine slices");
        let folder = tempfile::tempdir().unwrap();
        last = slice(&mut pass_in(folder.path()), &bucket).await;
    }
    let report = last.unwrap();
    assert!(report.is_well() && report.verdicts.iter().all(|result| result.depth == Depth::Data));

    let mut expected = vec!["objects/files/day-0".to_owned()];
    expected.extend(packs);
    expected.extend((1..6).map(|day| format!("objects/files/day-{day}")));
    assert_eq!(data_read(&faults), expected);
    assert!(
        !pass_in(tempfile::tempdir().unwrap().path()).is_unfinished(&crate::common::open_without_keys(&bucket)).await
    );
}

#[tokio::test]
async fn the_requests_of_a_slice_do_not_depend_on_the_size_of_the_archive() {
    let mut counts = Vec::new();
    for objects in [10, 100] {
        let mut sample = days(0..1).await;
        let names: Vec<String> = (0..objects).map(|number| format!("files/{number}")).collect();
        sample.objects(&Vec::from_iter(names.iter().map(|name| (name.as_str(), 10, None)))).await;
        let (bucket, faults) = FaultInjector::over(&sample.bucket);
        let folder = tempfile::tempdir().unwrap();
        let mut pass = pass_in(folder.path());
        slice(&mut pass, &bucket).await;

        let before = faults.log().len();
        slice(&mut pass, &bucket).await;
        counts.push(faults.log().len() - before);
    }
    assert_eq!(counts, [2, 2], "one object, and the progress");
}

#[tokio::test]
async fn damage_is_reported_by_its_slice_until_it_is_recorded_and_stays_reported() {
    let mut sample = days(0..4).await;
    let bucket = sample.bucket.clone();
    flip(&bucket, "objects/files/day-0", 5).await;
    let folder = tempfile::tempdir().unwrap();
    let mut pass = pass_in(folder.path());

    let lost = pass.read_slice(&unguarded::open(&bucket), Duration::ZERO, &Reporter::none()).await.unwrap();
    assert!(!lost.is_last && lost.report.is_some());
    let found = slice(&mut pass, &bucket).await.unwrap();
    assert_eq!(found.damaged_objects(), ["files/day-0"]);
    for record in found.records() {
        sample.write(record).await;
    }

    let last = finish(&mut pass, &bucket).await;
    assert_eq!(last.damaged_objects(), ["files/day-0"]);
    assert_eq!(sample.catalog.with_results(&last.verdicts).damaged().count(), 1);
}

#[tokio::test]
async fn a_damaged_object_that_a_chain_needs_only_after_its_slice_is_reported() {
    let mut sample = days(0..1).await;
    sample.objects(&[("files/early", 25, None), ("files/other", 10, None)]).await;
    let bucket = sample.bucket.clone();
    flip(&bucket, "objects/files/early", 5).await;
    let folder = tempfile::tempdir().unwrap();
    let mut pass = pass_in(folder.path());

    assert!(slice(&mut pass, &bucket).await.is_none());
    assert!(!slice(&mut pass, &bucket).await.unwrap().is_damaged(), "the only chain ends at revision 20");
    add_day(&mut sample, 1).await;
    assert_eq!(finish(&mut pass, &bucket).await.damaged_objects(), ["files/early"]);
}

#[tokio::test]
async fn a_pass_reads_new_objects_too_and_claims_only_the_chains_of_its_beginning() {
    let mut sample = days(0..3).await;
    let (bucket, faults) = FaultInjector::over(&sample.bucket);
    let folder = tempfile::tempdir().unwrap();
    let mut pass = pass_in(folder.path());
    slice(&mut pass, &bucket).await;
    add_day(&mut sample, 3).await;

    let depths: Vec<Depth> = finish(&mut pass, &bucket).await.verdicts.iter().map(|result| result.depth).collect();
    assert_eq!(depths, [Depth::Data, Depth::Data, Depth::Data, Depth::Sample]);
    assert_eq!(data_read(&faults), Vec::from_iter((0..4).map(|day| format!("objects/files/day-{day}"))));
}

#[tokio::test]
async fn an_object_that_expires_during_a_pass_is_no_damage() {
    let bucket = days(0..6).await.bucket;
    let folder = tempfile::tempdir().unwrap();
    let mut pass = pass_in(folder.path());
    slice(&mut pass, &bucket).await;
    run_expiry(&bucket, &short_policy()).await;
    assert!(!contents(&bucket).await.contains_key("objects/files/day-1"));

    assert!(slice(&mut pass, &bucket).await.unwrap().is_well());
    assert!(finish(&mut pass, &bucket).await.is_well());
}

#[tokio::test]
async fn the_index_is_not_read_while_the_same_revisions_are_kept() {
    let bucket = days(0..6).await.bucket;
    let policy = Policy { keep_last: 6, tail: eyrie_catalog::Period::hours(24 * 30), ..short_policy() };
    let settled = run_expiry(&bucket, &policy).await.unwrap();
    let (counted, faults) = FaultInjector::over(&bucket);
    assert!(settled.still_holds(&unguarded::open(&counted), &policy).await.unwrap());
    assert_eq!(calls_below(&faults, names::INDEX), 0);

    assert!(!settled.still_holds(&unguarded::open(&bucket), &short_policy()).await.unwrap());
    run_expiry(&bucket, &short_policy()).await;
    assert!(
        !settled.still_holds(&unguarded::open(&bucket), &short_policy()).await.unwrap(),
        "fewer revisions are kept"
    );
}

fn pass_in(folder: &Path) -> Pass {
    Pass::new(folder.join("progress.json"))
}

/// Reads and commits a slice of one file.
async fn slice(pass: &mut Pass, bucket: &Bucket) -> Option<Report> {
    let slice = pass.read_slice(&unguarded::open(bucket), Duration::ZERO, &Reporter::none()).await.unwrap();
    assert_eq!(slice.failure, None);
    pass.commit(&unguarded::open(bucket), slice).await
}

/// Reads the remaining slices, of which none may have a finding.
async fn finish(pass: &mut Pass, bucket: &Bucket) -> Report {
    loop {
        if let Some(report) = slice(pass, bucket).await {
            assert!(!pass.is_unfinished(&crate::common::open_without_keys(bucket)).await);
            return report;
        }
    }
}

fn data_read(faults: &FaultInjector) -> Vec<String> {
    let read = faults.log().into_iter().filter(|call| call.action == Action::Read).map(|call| call.key);
    read.filter(|name| name.starts_with(names::OBJECTS) || name.starts_with(names::PACKS)).collect()
}

async fn run_expiry(bucket: &Bucket, policy: &Policy) -> Option<SettledExpiry> {
    let mut writer = Writer::join(bucket, &OpenOptions::default()).await.unwrap();
    SettledExpiry::of(&expire(&mut writer, policy, &Reporter::none()).await.unwrap())
}
