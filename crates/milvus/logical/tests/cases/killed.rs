//! Interrupts the process at every call: to Milvus, before and after the call takes effect, and to each bucket.

use eyrie_milvus_formats::logical::BackupName;
use eyrie_milvus_logical::restore::{self, Action};
use eyrie_milvus_logical::store::State;
use eyrie_milvus_logical::{ErrorKind, Result};
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl};
use eyrie_object_storage::testing::faults::FaultInjector;
use eyrie_test_support::{assert_says, says};
use eyrie_text::ArchiveFlags;
use futures::TryStreamExt;

use crate::environment::{World, suffix, until, world, world_of};
use crate::fake_milvus::Held;

/// Asserts that a restore left nothing with the backup or in Milvus's storage.
pub(super) async fn assert_nothing_is_left(world: &World) {
    let all: Vec<_> = world.clients.store.bucket().list("").try_collect().await.unwrap();
    let left: Vec<_> = all.iter().filter(|entry| entry.key.contains("restores")).collect();
    assert!(left.is_empty(), "{left:?}");
    let all: Vec<_> = world.fake_milvus.bucket().list("").try_collect().await.unwrap();
    let left: Vec<_> = all.iter().filter(|entry| entry.key.contains("restore-temp")).collect();
    assert!(left.is_empty(), "{left:?}");
}

#[tokio::test]
async fn create_is_killed_at_every_call_to_milvus() {
    for number in 1.. {
        let world = world().await;
        world.fake_milvus.add("birds", &[(4, 1)]).await;
        if let Some(done) = until(&world, number, Held::Before, world.create("one")).await {
            done.unwrap();
            assert!(number > 8, "only {number} calls");
            break;
        }
        match world.states().await.as_slice() {
            [] | [(_, State::Incomplete)] => {}
            other => panic!("call {number}: {other:?}"),
        }
        world.create("one").await.unwrap();
        world.assert_sound("one").await;
    }
}

/// Results of restores that were repeated after an interruption.
#[derive(Debug, Default)]
struct After {
    gone_on: usize,
    refused: usize,
}

impl After {
    /// Repeats the restore: it resumes, or reports an unknown outcome and gives advice, which is then followed.
    async fn again(&mut self, world: &World, options: &restore::Options, rows: i64, place: &str) {
        let unsure = match world.restore("one", options).await {
            Ok(restored) if restored.failed.is_empty() => None,
            Ok(restored) => Some(restored.failed[0].1.clone()),
            Err(failure) => Some(failure),
        };
        match unsure {
            None => self.gone_on += 1,
            Some(failure) => {
                let says = failure.kind == ErrorKind::Exists && says!(failure.what(), "outcome_is_unknown");
                assert!(
                    says && failure.next_step(ArchiveFlags::NONE).contains("--drop_exist_collection"),
                    "{place}: {failure}"
                );
                self.refused += 1;
                let replace =
                    restore::Options { drop_exist_collection: true, skip_create_collection: false, ..options.clone() };
                let restored = world.restore("one", &replace).await.unwrap();
                assert!(restored.failed.is_empty(), "{place}: {:?}", restored.failed);
            }
        }
        assert_eq!(world.fake_milvus.rows()["birds_r"], rows, "{place}");
        assert_nothing_is_left(world).await;
        world.assert_sound("one").await;
    }
}

#[tokio::test]
async fn restore_is_killed_at_every_call_to_milvus() {
    let mut after = After::default();
    let mut calls = usize::MAX;
    for held in [Held::Before, Held::After] {
        for number in 1..calls {
            let world = world().await;
            world.fake_milvus.add("birds", &[(4, 1), (6, 0)]).await;
            world.create("one").await.unwrap();
            if let Some(done) = until(&world, number, held, world.restore("one", &suffix("_r"))).await {
                assert!(done.unwrap().failed.is_empty());
                if held == Held::Before {
                    calls = number;
                    break;
                }
                // A read-only call has no effect to lose.
                continue;
            }
            let there = world.fake_milvus.rows().contains_key("birds_r");
            let listed = world.clients.store.list().await.unwrap();
            assert_eq!((listed.len(), &listed[0].state), (1, &State::Whole));
            assert!(!there || listed[0].restores[0].target == "default.birds_r", "{held:?} {number}: not told");
            after.again(&world, &suffix("_r"), 9, &format!("{held:?} {number}")).await;
        }
    }
    assert!(calls > 8 && after.gone_on > 8, "{calls} calls, {after:?}");
    // Two segments are imported concurrently, with and without effect; nothing else has an unknown outcome.
    assert!((2..=8).contains(&after.refused), "{after:?}");
}

/// Rows added to an existing collection are not duplicated.
#[tokio::test]
async fn filling_is_killed_at_every_call_to_milvus() {
    let fill = restore::Options { skip_create_collection: true, ..suffix("_r") };
    let mut gone_on = 0;
    for number in 1.. {
        let world = world().await;
        world.fake_milvus.add("birds", &[(4, 1), (6, 0)]).await;
        world.create("one").await.unwrap();
        world.restore("one", &suffix("_r")).await.unwrap();
        if let Some(done) = until(&world, number, Held::Before, world.restore("one", &fill)).await {
            assert!(done.unwrap().failed.is_empty());
            assert_eq!(world.fake_milvus.rows()["birds_r"], 18);
            break;
        }
        let again = world.restore("one", &fill).await.unwrap();
        match again.failed.first() {
            None => {
                gone_on += 1;
                assert_eq!(world.fake_milvus.rows()["birds_r"], 18, "call {number}");
                assert_nothing_is_left(&world).await;
            }
            Some((_, why)) => assert_says!(why.what(), "outcome_is_unknown"),
        }
    }
    assert!(gone_on > 5, "{gone_on}");
}

#[tokio::test]
async fn restore_is_killed_at_every_call_to_the_bucket() {
    let mut after = After::default();
    for number in 1.. {
        let world = world().await;
        world.fake_milvus.add("birds", &[(4, 1), (6, 0)]).await;
        world.create("one").await.unwrap();
        world.faults.restart_count();
        world.faults.kill_at(number);
        let first = world.restore("one", &suffix("_r")).await;
        let killed = world.faults.is_dead();
        world.faults.clear();
        if !killed {
            assert!(first.unwrap().failed.is_empty());
            assert!(number > 12, "only {number} calls");
            break;
        }
        // Interrupted while deleting the journal: all rows exist, and the same restore finds the name taken.
        if first.is_err() && world.fake_milvus.rows().get("birds_r") == Some(&9) {
            match world.restore("one", &suffix("_r")).await {
                Ok(restored) => assert_eq!(restored.done[0].1, 9, "call {number}"),
                Err(failure) => {
                    assert_says!(failure.what(), "collection_exists", "default.birds_r")
                }
            }
            continue;
        }
        after.again(&world, &suffix("_r"), 9, &format!("call {number}")).await;
    }
    assert!(after.gone_on > 8, "{after:?}");
}

/// Milvus can't read the backup storage: temporary copies are made, and none remain wherever the restore is
/// interrupted.
#[tokio::test]
async fn restore_by_copies_is_killed_at_every_call_to_either_store() {
    let mut after = After::default();
    for of_milvus in [true, false] {
        for number in 1.. {
            let storage = Bucket::memory();
            let backups = Bucket::memory();
            let mut world = world_of((&storage, "memory:"), (&backups, "memory:")).await;
            world.settings.backup.config = BucketConfig::new(BucketUrl::parse("memory:elsewhere").unwrap());
            world.fake_milvus.add("birds", &[(4, 1), (6, 0)]).await;
            world.create("one").await.unwrap();
            let (faulty, of_storage) = FaultInjector::over(&storage.below("files").unwrap());
            world.clients.storage = faulty;
            let faults = if of_milvus { of_storage } else { world.faults.clone() };
            faults.restart_count();
            faults.kill_at(number);
            let first = world.restore("one", &suffix("_r")).await;
            let killed = faults.is_dead();
            faults.clear();
            if !killed {
                assert!(first.unwrap().failed.is_empty());
                assert_nothing_is_left(&world).await;
                break;
            }
            if first.is_err() && world.fake_milvus.rows().get("birds_r") == Some(&9) {
                continue;
            }
            after.again(&world, &suffix("_r"), 9, &format!("Milvus's {of_milvus}, call {number}")).await;
        }
    }
    assert!(after.gone_on > 30, "{after:?}");
}

/// If one of two collections fails, the same restore keeps the other, unless it was recreated in the meantime.
#[tokio::test]
async fn what_is_whole_is_not_restored_again() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(4, 1)]).await;
    world.fake_milvus.add("eggs", &[(3, 0)]).await;
    world.create("one").await.unwrap();
    let name = BackupName::parse("one").unwrap();
    let all: Vec<_> = world.clients.store.bucket().list("one/binlogs/delta_log").try_collect().await.unwrap();
    let good = world.clients.store.bucket().read(&all[0].key).await.unwrap();
    let mut bad = good.to_vec();
    bad[0] ^= 1;
    world.clients.store.bucket().put(&all[0].key, bad).await.unwrap();
    let restored = world.restore("one", &suffix("_r")).await.unwrap();
    assert_eq!((restored.done.len(), restored.failed.len()), (1, 1), "{:?}", restored.failed);
    let listed = world.clients.store.list().await.unwrap();
    assert_eq!(listed[0].restores.iter().filter(|one| one.rows.is_some()).count(), 1, "{:?}", listed[0].restores);

    world.clients.store.bucket().put(&all[0].key, good).await.unwrap();
    let items = restore::plan(&world.clients, &world.settings, &name, &suffix("_r")).await.unwrap();
    let actions: Vec<Action> = items.iter().map(|item| item.action).collect();
    assert_eq!(actions, [Action::GoOn, Action::Keep]);
    let restored: Result<_> = world.restore("one", &suffix("_r")).await;
    assert_eq!(restored.unwrap().done.len(), 2);
    assert_eq!((world.fake_milvus.rows()["birds_r"], world.fake_milvus.rows()["eggs_r"]), (3, 3));
    assert_nothing_is_left(&world).await;
    let taken = world.restore("one", &suffix("_r")).await.unwrap_err();
    assert_eq!(taken.kind, ErrorKind::Exists, "a restore that is done begins again: {taken}");
}

/// While a collection is being restored, a second restore is rejected and the backup can't be deleted.
#[tokio::test]
async fn two_restores_do_not_fill_one_collection() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(4, 1), (6, 0)]).await;
    world.create("one").await.unwrap();
    let options = suffix("_r");
    let first = world.restore("one", &options);
    let second = async {
        // At the sixth call, the collection exists and nothing has been imported.
        world.fake_milvus.hold(6, Held::Before).await;
        let busy = world.restore("one", &options).await.unwrap_err();
        assert_eq!(busy.kind, ErrorKind::Exists, "{busy}");
        assert_says!(busy.what(), "restorer_is_named");
        let name = BackupName::parse("one").unwrap();
        let kept = world.clients.store.plan_delete(&name).await.unwrap_err();
        assert_says!(kept.what(), "backup_is_in_use");
    };
    tokio::select! {
        _ = first => panic!("it was not held"),
        () = second => {}
    }
}
