//! Row counts after a restore, while Milvus applies deletes, compacts and expires rows.

use eyrie_milvus_formats::logical::BackupName;
use eyrie_milvus_logical::ErrorKind;
use eyrie_milvus_logical::create::Format;
use eyrie_milvus_logical::restore::{self, Options};

use super::newer::rows;
use crate::environment::{World, record_warnings, suffix, world_of_version};
use crate::fake_milvus::Segment;

/// A backup `one` of a loaded collection with 12 rows, and an L0 segment of their partition that deletes 2.
async fn world_with_deletes(version: &str) -> World {
    let world = world_of_version(version).await;
    let inserted = Segment { logs: vec![rows(0..12)], deletes: Vec::new() };
    world.fake_milvus.add_segments("birds", &[inserted, Segment::deletes(vec![(0, 20), (7, 20)])]).await;
    world.fake_milvus.index_and_load("birds");
    world.created_as("one", Format::Binlog).await;
    world
}

/// Restores and loads `one`; returns the kinds of its failures, and its warnings.
async fn restore_loaded(world: &World) -> (Vec<ErrorKind>, Vec<String>) {
    let (reporter, warnings) = record_warnings();
    let name = BackupName::parse("one").unwrap();
    let options = Options { rebuild_index: true, ..suffix("_r") };
    let restored = restore::restore(&world.clients, &world.settings, &name, &options, &reporter).await.unwrap();
    let warnings = warnings.lock().unwrap().clone();
    (restored.failed.iter().map(|(_, failure)| failure.kind).collect(), warnings)
}

#[tokio::test]
async fn deletes_of_one_partition_are_no_damage() {
    let world = world_with_deletes("v2.6.3").await;
    assert_eq!(restore_loaded(&world).await, (vec![], vec![]));
    assert_eq!(world.fake_milvus.came("birds_r").len(), 10);
}

#[tokio::test]
async fn reported_rows_do_not_include_deleted_ones() {
    let world = world_with_deletes("v2.6.3").await;
    assert_eq!(world.restore("one", &suffix("_r")).await.unwrap().done[0].1, 10);
}

#[tokio::test]
async fn one_row_too_few_or_too_many_is_damage() {
    for (version, hidden) in [("v2.6.3", 1), ("v2.6.3", -1), ("v3.0.1", 1)] {
        let world = world_with_deletes(version).await;
        world.fake_milvus.hide_rows(hidden);
        assert_eq!(restore_loaded(&world).await.0, [ErrorKind::Damaged], "{version}, {hidden}");
    }
}

#[tokio::test]
async fn expired_rows_are_no_damage() {
    let world = world_of_version("v2.6.12").await;
    world.fake_milvus.add("birds", &[(12, 0)]).await;
    world.fake_milvus.index_and_load("birds");
    world.fake_milvus.set_property("birds", "collection.ttl.seconds", "60");
    world.created_as("one", Format::Binlog).await;
    world.fake_milvus.hide_rows(5);

    let (failures, warnings) = restore_loaded(&world).await;

    assert_eq!(failures, []);
    assert!(warnings.iter().any(|text| text.contains("expired")), "{warnings:?}");
}

#[tokio::test]
async fn only_an_export_with_deletes_may_lose_rows_to_a_compaction() {
    for (deletes, expected) in [(1, vec![]), (0, vec![ErrorKind::Damaged])] {
        let world = world_of_version("v3.0.1").await;
        world.fake_milvus.add("birds", &[(12, deletes)]).await;
        world.created_as("one", Format::Auto).await;
        world.fake_milvus.compact_deletes_at_once();
        assert_eq!(restore_loaded(&world).await.0, expected);
    }
}
