//! Moves from one Milvus to another.

use std::sync::{Arc, Mutex};

use eyrie_milvus_formats::logical::{BackupName, Renames};
use eyrie_milvus_logical::config::{ConfigSources, Settings, read};
use eyrie_milvus_logical::copy::{self, Options};
use eyrie_milvus_logical::{ErrorKind, Result, restore};
use eyrie_object_storage::bucket::{Bucket, RateLimiter};
use eyrie_object_storage::progress::{Event, Reporter};
use eyrie_test_support::assert_says;

use crate::fake_milvus::{FakeMilvus, Held};

/// A Milvus with a named bucket, and the settings to access both.
async fn side(name: &str) -> (FakeMilvus, Settings) {
    let url = format!("memory:{name}");
    let bucket = Bucket::at(&url).unwrap();
    let (fake_milvus, port) = FakeMilvus::start(&bucket.below("files").unwrap()).await;
    let set = vec!["milvus.address=127.0.0.1".into(), format!("milvus.port={port}"), "backup.pauseGC=false".into()];
    let mut settings = read(&ConfigSources { set, ..ConfigSources::default() }).unwrap().settings;
    for side in [&mut settings.storage, &mut settings.backup] {
        side.config = eyrie_object_storage::bucket::BucketConfig::new(
            eyrie_object_storage::bucket::BucketUrl::parse(&url).unwrap(),
        );
    }
    (settings.storage.root, settings.backup.root) = ("files".into(), "files/backup".into());
    (fake_milvus, settings)
}

async fn moved(from: &Settings, to: &Settings, options: &Options) -> Result<copy::Moved> {
    copy::run(from, to, options, &Reporter::none()).await
}

async fn backups(settings: &Settings) -> usize {
    eyrie_milvus_logical::store::Store::open(settings).unwrap().list().await.unwrap().len()
}

#[tokio::test]
async fn collections_move_and_the_source_stays() {
    let (source, from) = side("move-a").await;
    let (target, to) = side("move-b").await;
    source.add("birds", &[(10, 0), (7, 2)]).await;
    source.add("eggs", &[(3, 0)]).await;
    let before = source.rows();
    let options = Options::default();
    let plan = copy::plan(&from, &to, &options).await.unwrap();
    assert_eq!((plan.collections.len(), plan.state), (2, None));
    assert!(target.rows().is_empty(), "a plan made something");
    let done = moved(&from, &to, &options).await.unwrap();
    assert!(done.is_whole() && !done.kept, "{done:?}");
    assert_eq!((target.rows()["birds"], target.rows()["eggs"]), (15, 3));
    assert_eq!(source.rows(), before);
    assert_eq!((backups(&from).await, backups(&to).await), (0, 0), "the backup in between was left");

    // Taken names are detected before anything is copied.
    let why = moved(&from, &to, &options).await.unwrap_err();
    assert!(why.kind == ErrorKind::Exists && why.what().contains("default.birds"), "{why}");
    assert_eq!(backups(&to).await, 0);
    let renames = Renames::parse("", "_again").unwrap();
    let again = Options {
        name: Some(BackupName::parse("kept").unwrap()),
        restore: restore::Options { renames, ..restore::Options::default() },
        keep: true,
        ..Options::default()
    };
    assert!(moved(&from, &to, &again).await.unwrap().kept);
    assert_eq!((target.rows()["birds_again"], backups(&to).await), (15, 1));
    assert_eq!(copy::check(&from, &from, &options).unwrap_err().kind, ErrorKind::Request);
    copy::check(&from, &to, &options).unwrap();
}

/// Interrupted at every call to source and target: the same move resumes, or reports an unknown outcome.
#[tokio::test]
async fn a_move_is_killed_at_every_call_to_either_milvus() {
    let mut gone_on = 0;
    let mut unsure = 0;
    for of_target in [false, true] {
        for number in 1.. {
            let name = format!("move-{of_target}-{number}");
            let (source, from) = side(&name).await;
            let (target, to) = side(&format!("{name}-to")).await;
            source.add("birds", &[(4, 1), (6, 0)]).await;
            let held = if of_target { &target } else { &source };
            let options = Options::default();
            let done = tokio::select! {
                biased;
                () = held.hold(number, Held::Before) => None,
                done = moved(&from, &to, &options) => Some(done),
            };
            held.let_go();
            if let Some(done) = done {
                assert!(done.unwrap().is_whole());
                assert!(number > 8, "only {number} calls");
                break;
            }
            let again = moved(&from, &to, &options).await.unwrap();
            if again.is_whole() {
                gone_on += 1;
            } else {
                unsure += 1;
                assert_says!(again.restored.failed[0].1.what(), "outcome_is_unknown");
                let drop = restore::Options { drop_exist_collection: true, ..restore::Options::default() };
                let again = moved(&from, &to, &Options { restore: drop, ..Options::default() }).await.unwrap();
                assert!(again.is_whole(), "{name}: {again:?}");
            }
            assert_eq!(target.rows()["birds"], 9, "{name}");
            assert_eq!((source.rows()["birds"], backups(&to).await), (10, 0), "{name}");
        }
    }
    assert!((1..=4).contains(&unsure), "two segments are handed over side by side: {unsure}");
    assert!(gone_on > 20, "{gone_on}");
}

/// Bandwidth and request limits are respected.
#[tokio::test(start_paused = true)]
async fn limits_hold() {
    let (source, mut settings) = side("limits").await;
    source.add("birds", &[(1000, 0)]).await;
    let heard = Arc::new(Mutex::new(0));
    let count = heard.clone();
    let reporter = Reporter::new(move |event| {
        if let Event::Done { bytes, .. } = event {
            *count.lock().unwrap() += bytes;
        }
    });
    settings.bytes_per_sec = Some(500);
    settings.requests_per_sec = Some(10);
    let clients = eyrie_milvus_logical::Clients::open(&settings).await.unwrap();
    let began = tokio::time::Instant::now();
    let options = eyrie_milvus_logical::create::Options::default();
    eyrie_milvus_logical::create::create(&clients, &settings, &options, &reporter).await.unwrap();
    let took = began.elapsed().as_secs_f64();
    let bytes = *heard.lock().unwrap();
    assert!(bytes > 500 && took >= bytes as f64 / 500.0, "{bytes} bytes took {took} s");

    let pace = RateLimiter::new(10);
    let bucket = Bucket::memory().with_requests(Some(pace));
    let began = tokio::time::Instant::now();
    for number in 0..20 {
        bucket.put(&format!("k{number}"), "v").await.unwrap();
    }
    assert_eq!(began.elapsed().as_secs(), 2);
}
