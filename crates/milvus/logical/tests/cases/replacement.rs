//! `--drop_exist_collection` drops a collection only after its replacement is verified.

use eyrie_milvus_logical::create::Format;
use eyrie_milvus_logical::restore::Options;
use eyrie_test_support::assert_says;

use super::killed::assert_nothing_is_left;
use crate::environment::{World, until, world_of_version};
use crate::fake_milvus::Held;

/// A backup `one` of `birds` with 9 live rows. Milvus has 20 other rows under that name, with the alias `current`, and a grant.
async fn world_to_replace() -> World {
    let world = world_of_version("v2.6.20").await;
    world.fake_milvus.add("birds", &[(10, 1)]).await;
    world.fake_milvus.index_and_load("birds");
    world.created_as("one", Format::Binlog).await;
    world.fake_milvus.add("birds", &[(20, 0)]).await;
    world.fake_milvus.set_alias("current", "birds");
    world.fake_milvus.set_role("shop", &["Query"]);
    world.fake_milvus.move_grants("*", "birds");
    world
}

fn replacing() -> Options {
    Options { drop_exist_collection: true, rebuild_index: true, ..Options::default() }
}

#[tokio::test]
async fn failed_import_or_wrong_count_leaves_the_existing_collection() {
    let faults: [fn(&World); 3] = [
        |world| world.fake_milvus.goes_blind(true),
        |world| world.fake_milvus.ignores_deletes(),
        |world| world.fake_milvus.hide_rows(1),
    ];
    for inject in faults {
        let world = world_to_replace().await;
        inject(&world);

        let restored = world.restore("one", &replacing()).await.unwrap();

        assert_says!(restored.failed[0].1.what(), "collection_is_unchanged", "default.birds");
        assert_eq!(world.fake_milvus.rows(), [("birds".to_owned(), 20)].into());
        assert_nothing_is_left(&world).await;
    }
}

#[tokio::test]
async fn a_collection_without_its_index_replaces_nothing() {
    let world = world_to_replace().await;
    for (refuses, rows) in [(true, 20), (true, 20), (false, 9)] {
        world.fake_milvus.refuse_indexes(refuses);

        let restored = world.restore("one", &replacing()).await.unwrap();

        assert_eq!((restored.failed.is_empty(), world.fake_milvus.rows()["birds"]), (!refuses, rows));
    }
}

#[tokio::test]
async fn replacement_is_killed_at_every_call_to_milvus() {
    let mut calls = usize::MAX;
    for held in [Held::Before, Held::After] {
        for number in 1..calls {
            let world = world_to_replace().await;
            if until(&world, number, held, world.restore("one", &replacing())).await.is_some() {
                if held == Held::Before {
                    calls = number;
                    break;
                }
                continue;
            }
            let rows = world.fake_milvus.rows();
            let has_old_rows = rows.values().any(|rows| *rows == 20);
            assert!(has_old_rows || rows.get("birds") == Some(&9), "{held:?} {number}: {rows:?}");
            assert!(world.fake_milvus.resolve("current").is_some(), "{held:?} {number}");

            let restored = world.restore("one", &replacing()).await.unwrap();

            assert!(restored.failed.is_empty(), "{held:?} {number}: {:?}", restored.failed);
            assert_eq!(world.fake_milvus.rows(), [("birds".to_owned(), 9)].into(), "{held:?} {number}");
            assert_eq!(world.fake_milvus.resolve("current"), world.fake_milvus.resolve("birds"));
            assert_eq!(world.fake_milvus.granted_objects(), ["birds"], "{held:?} {number}");
            assert_nothing_is_left(&world).await;
        }
    }
    assert!(calls > 20, "only {calls} calls");
}
