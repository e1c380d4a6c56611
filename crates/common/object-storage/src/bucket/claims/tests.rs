//! Create-if-absent on stores without conditional writes.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::join_all;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};

use crate::ErrorKind;
use crate::backends::memory::Memory;
use crate::bucket::{Action, Bucket, Created};
use crate::key::Key;
use crate::limits::CLAIM_DEAD_AFTER;
use crate::object_store::{ByteRange, Listed, ObjectReader, ObjectStore, Parts, Stat};
use crate::store_error::StoreError;
use crate::testing::conformance;
use crate::testing::faults::{Fault, FaultInjector};

/// How a store treats conditional writes, and how stale its listings are.
#[derive(Clone, Copy, Default)]
struct Quirks {
    /// Whether the store ignores the condition. Otherwise it rejects the write, as MinIO of 2023 does.
    ignores: bool,
    /// Delay until a new object is listed.
    lag: Duration,
}

/// An in-memory store without conditional writes.
struct Plain {
    memory: Memory,
    ways: Quirks,
}

#[async_trait]
impl ObjectStore for Plain {
    async fn read(&self, key: &Key, range: ByteRange) -> Result<ObjectReader, StoreError> {
        self.memory.read(key, range).await
    }
    async fn stat(&self, key: &Key) -> Result<Option<Stat>, StoreError> {
        self.memory.stat(key).await
    }
    async fn put(&self, key: &Key, bytes: Bytes) -> Result<(), StoreError> {
        self.memory.put(key, bytes).await
    }
    async fn create(&self, key: &Key, bytes: Bytes) -> Result<bool, StoreError> {
        if self.ways.ignores {
            return self.memory.put(key, bytes).await.map(|()| true);
        }
        Err(StoreError::permanent(ErrorKind::Unconditional, "NoSuchKey: The specified key does not exist."))
    }
    async fn write(&self, key: &Key) -> Result<Box<dyn Parts>, StoreError> {
        self.memory.write(key).await
    }
    async fn list(&self, prefix: &str) -> Result<BoxStream<'static, Result<Listed, StoreError>>, StoreError> {
        let lag = self.ways.lag;
        let listed = self.memory.list(prefix).await?;
        let is_there = move |item: &Result<Listed, StoreError>| match item {
            Ok(Listed::Object(entry)) => {
                let age = entry.stat.modified.and_then(|at| SystemTime::now().duration_since(at).ok());
                lag.is_zero() || age.is_some_and(|age| age >= lag)
            }
            _ => true,
        };
        Ok(listed.filter(move |item| std::future::ready(is_there(item))).boxed())
    }
    async fn delete(&self, key: &Key) -> Result<(), StoreError> {
        self.memory.delete(key).await
    }
}

fn plain(ways: Quirks) -> (Bucket, Memory) {
    let memory = Memory::default();
    let body = Plain { memory: memory.clone(), ways };
    (Bucket::memory().with_body(Arc::new(body)), memory)
}

/// All names in the store, except the object that tests conditional writes.
async fn names(memory: &Memory) -> Vec<String> {
    let listed: Vec<Listed> = memory.list("").await.unwrap().try_collect().await.unwrap();
    let names = listed.into_iter().filter_map(|listed| match listed {
        Listed::Object(entry) => Some(entry.key),
        Listed::Unsupported { .. } => None,
    });
    names.filter(|name| name != ".eyrie-conditional-writes").collect()
}

#[tokio::test]
async fn a_store_without_conditions_does_all_that_a_bucket_must() {
    for ignores in [false, true] {
        let (bucket, memory) = plain(Quirks { ignores, ..Quirks::default() });
        conformance::run(&bucket).await;
        let left: Vec<String> = names(&memory).await.into_iter().filter(|name| name.contains("claims")).collect();
        assert_eq!(left, [""; 0], "no claim is left behind");
    }
}

#[tokio::test]
async fn of_many_writers_one_writes_where_listings_come_late() {
    let (bucket, _) = plain(Quirks { lag: Duration::from_millis(200), ignores: false });
    let racers = (0..5).map(|n| {
        let bucket = bucket.clone();
        async move { bucket.create("catalog/7", format!("writer {n}")).await.unwrap() }
    });
    let outcomes = join_all(racers).await;
    assert_eq!(outcomes.iter().filter(|created| **created == Created::New).count(), 1, "{outcomes:?}");
    assert_eq!(outcomes.iter().filter(|created| **created == Created::Conflict).count(), 4, "{outcomes:?}");
    let won = outcomes.iter().position(|created| *created == Created::New).unwrap();
    assert_eq!(bucket.read("catalog/7").await.unwrap(), format!("writer {won}"));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_written_where_listings_do_not_show_what_was_written() {
    let (bucket, memory) = plain(Quirks { lag: Duration::from_secs(3600), ignores: true });
    let error = bucket.create("catalog/7", "x").await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Unconditional);
    assert!(error.to_string().contains("MinIO since RELEASE.2024-05-07"), "{error}");
    assert_eq!(names(&memory).await, [""; 0]);
}

/// A writer crashes before or after any of its calls. The next one succeeds, and existing content remains.
#[tokio::test(start_paused = true)]
async fn a_writer_that_ends_anywhere_is_followed() {
    for death in Fault::DEATHS {
        for number in 1.. {
            let (bucket, _) = plain(Quirks::default());
            // Tests for conditional writes first, so that those calls are not counted.
            assert_eq!(bucket.create("catalog/6", "first").await.unwrap(), Created::New);
            let (mortal, faults) = FaultInjector::over(&bucket);
            faults.at(number, death);
            let first = mortal.create("catalog/7", "mine").await;
            let before = bucket.read("catalog/7").await.ok();
            let began = tokio::time::Instant::now();
            let second = bucket.create("catalog/7", "yours").await.unwrap();
            let after = bucket.read("catalog/7").await.unwrap();
            match before {
                Some(before) => assert!(second == Created::Conflict && after == before, "{death:?} at call {number}"),
                None => assert!(second == Created::New && after == "yours", "{death:?} at call {number}"),
            }
            assert!(began.elapsed() <= CLAIM_DEAD_AFTER * 2, "{death:?} at call {number}: {:?}", began.elapsed());
            if !faults.is_dead() {
                assert_eq!(first.unwrap(), Created::New);
                assert!(number > 5, "only {number} calls");
                break;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_fails_now_and_then_never_has_two_winners() {
    for seed in 0..200 {
        let (bucket, _) = plain(Quirks::default());
        let (bucket, faults) = FaultInjector::over(&bucket);
        faults.by_chance(seed, 150);
        let writers = ["one", "two", "three"].map(|text| {
            let bucket = bucket.clone();
            async move { (text, bucket.create("catalog/7", text).await) }
        });
        let outcomes = join_all(writers).await;
        faults.clear();
        let found = bucket.read("catalog/7").await.unwrap();
        for (text, outcome) in outcomes {
            match outcome {
                Ok(Created::New | Created::Same) => assert_eq!(found, text, "seed {seed}"),
                Ok(Created::Conflict) => assert_ne!(found, text, "seed {seed}"),
                Err(error) => assert!(matches!(error.kind, ErrorKind::Unavailable), "seed {seed}: {error}"),
            }
        }
    }
}

#[tokio::test]
async fn a_bucket_with_conditions_makes_no_claims() {
    let (bucket, faults) = FaultInjector::over(&Bucket::memory());
    assert_eq!(bucket.create("a", "x").await.unwrap(), Created::New);
    assert!(faults.log().iter().all(|call| call.action == Action::Create && call.key == "a"));
}
