//! Tests of mirrors of backups, and of sources that change during a run.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use eyrie_test_support::{assert_says, says};
use tempfile::TempDir;

use super::{Event, Options, Report, mirror};
use crate::bucket::{Action, Bucket};
use crate::progress::{self, Reporter};
use crate::testing::faults::FaultInjector;

fn record(number: u64) -> String {
    format!("catalog/{number:012}.json")
}

fn write(folder: &Path, name: &str) {
    fs::create_dir_all(folder.join(name).parent().unwrap()).unwrap();
    fs::write(folder.join(name), name).unwrap();
}

/// An archive in a folder, whose records 1 and 2 each name a segment.
fn archive() -> (TempDir, Bucket) {
    let dir = tempfile::tempdir().unwrap();
    for name in [&record(1), &record(2), "tail/1", "tail/2"] {
        write(dir.path(), name);
    }
    let bucket = Bucket::at(dir.path().to_str().unwrap()).unwrap();
    (dir, bucket)
}

/// Mirrors to a new bucket, and changes the source's folder at the first event that `is_time` accepts.
async fn mirror_with_change(is_time: fn(&Event) -> bool, change: fn(&Path)) -> (Vec<String>, Report) {
    let (dir, source) = archive();
    let folder: Mutex<Option<PathBuf>> = Mutex::new(Some(dir.path().to_owned()));
    let reporter = Reporter::new(move |event| {
        if is_time(&event)
            && let Some(folder) = folder.lock().unwrap().take()
        {
            change(&folder);
        }
    });

    let (target, faults) = FaultInjector::over(&Bucket::memory());
    let (_, report) = mirror(&source, &target, &Options::default(), &reporter).await.unwrap();
    (written(&faults), report)
}

fn written(faults: &FaultInjector) -> Vec<String> {
    faults.log().into_iter().filter(|call| call.action == Action::Write).map(|call| call.key).collect()
}

#[tokio::test]
async fn records_and_completion_markers_follow_their_files() {
    let source = Bucket::memory();
    let last = [format!("a/{}", record(1)), format!("a/{}", record(2)), "b/meta/backup_meta.json".into()];
    for name in
        ["a/objects/x", "a/tail/1", "b/meta/full_meta.json", "z"].into_iter().chain(last.iter().map(|name| &**name))
    {
        source.put(name, "content").await.unwrap();
    }

    let (target, faults) = FaultInjector::over(&Bucket::memory());
    mirror(&source, &target, &Options::default(), &Reporter::none()).await.unwrap();

    assert_eq!(written(&faults)[4..], last);
}

#[tokio::test]
async fn record_written_during_the_listing_waits_for_the_next_run() {
    let is_listing_again =
        |event: &Event| matches!(event, Event::Progress(progress::Event::Step(step)) if says!(step, "lists_again"));
    let (written, report) = mirror_with_change(is_listing_again, |folder| {
        write(folder, "tail/3");
        write(folder, &record(3));
    })
    .await;

    assert!(written.contains(&"tail/3".to_owned()) && report.is_complete(), "{written:?}");
    assert_eq!(written.last(), Some(&record(2)));
}

#[tokio::test]
async fn expiry_during_the_copy_is_copied_with_its_record() {
    let (written, report) = mirror_with_change(
        |event| matches!(event, Event::Planned(_)),
        |folder| {
            write(folder, &record(3));
            fs::remove_file(folder.join("tail/1")).unwrap();
        },
    )
    .await;

    assert_eq!(written, ["tail/2".into(), record(1), record(2), record(3)]);
    assert!(report.is_complete(), "{report:?}");
}

#[tokio::test]
async fn source_that_is_unmounted_during_the_copy_is_a_failure() {
    let (_, report) = mirror_with_change(
        |event| matches!(event, Event::Planned(_)),
        |folder| {
            fs::remove_dir_all(folder).unwrap();
            fs::create_dir(folder).unwrap();
        },
    )
    .await;

    assert!(!report.is_complete());
    assert_says!(report.stopped.unwrap(), "check_the_mount");
}
