//! Rows that Milvus cannot import as the backup has them.

use eyrie_milvus_formats::salvage::PrimaryKey;
use eyrie_milvus_logical::create::Format;
use eyrie_milvus_logical::restore::Options;
use futures::TryStreamExt;

use super::killed::assert_nothing_is_left;
use crate::environment::{World, world_of_version};
use crate::fake_milvus::{NOW, Segment};

/// A backup `one` of `birds`, in which the key 1 has two rows and the key 2 is deleted. Milvus's collection is empty.
async fn world_to_fill() -> World {
    let world = world_of_version("v2.6.20").await;
    let segment = |rows, deletes| Segment { logs: vec![rows], deletes };
    let segments = [segment(vec![(1, 30), (2, 10)], vec![(2, 20)]), segment(vec![(1, 10), (3, 15)], Vec::new())];
    world.fake_milvus.add_segments("birds", &segments).await;
    world.created_as("one", Format::Binlog).await;
    world.fake_milvus.add("birds", &[]).await;
    world
}

async fn fill(world: &World) {
    let restored = world.restore("one", &Options { skip_create_collection: true, ..Options::default() }).await.unwrap();
    assert!(restored.failed.is_empty(), "{:?}", restored.failed);
}

#[tokio::test]
async fn rows_for_an_existing_collection_are_newer_than_its_deletes_and_keep_their_order() {
    let world = world_to_fill().await;

    fill(&world).await;

    let expected = [(1, NOW), (1, NOW + 2), (3, NOW + 1)].map(|(key, time)| (PrimaryKey::Number(key), time));
    assert_eq!(world.fake_milvus.came("birds"), expected);
    assert_nothing_is_left(&world).await;
}

#[tokio::test]
async fn a_row_does_not_hide_one_with_its_key_that_the_collection_has() {
    let world = world_to_fill().await;
    world.fake_milvus.index_and_load("birds");
    world.fake_milvus.insert_now("birds", 3, 99);

    fill(&world).await;

    let expected = [(1, NOW), (1, NOW + 2), (3, 15), (3, 99)].map(|(key, time)| (PrimaryKey::Number(key), time));
    assert_eq!(world.fake_milvus.came("birds"), expected);
}

#[tokio::test]
async fn the_present_ttl_of_the_collection_decides_which_rows_have_expired() {
    let world = world_to_fill().await;
    world.fake_milvus.set_property("birds", "collection.ttl.seconds", "1");

    fill(&world).await;

    assert_eq!(world.fake_milvus.came("birds"), []);
}

#[tokio::test]
async fn fields_are_matched_by_name_and_an_added_one_gets_nulls() {
    let mut world = world_to_fill().await;
    world.settings.keep_temp_files = true;
    world.fake_milvus.alter_fields("birds", |fields| {
        fields.push(eyrie_api::milvus::FieldSchema { name: "second".into(), nullable: true, ..fields[1].clone() });
        fields[1].field_id = 102;
    });

    fill(&world).await;

    let bucket = world.fake_milvus.bucket();
    let files: Vec<_> = bucket.list("").try_collect().await.unwrap();
    let mut values = std::collections::BTreeMap::new();
    for file in files.iter().filter(|file| file.key.starts_with("restore-temp-")) {
        let bytes = bucket.read(&file.key).await.unwrap();
        let log = eyrie_milvus_formats::binlog::Log::read(&bytes).unwrap();
        *values.entry(log.descriptor.field).or_insert(0) += log.column().unwrap().values.len();
    }
    assert_eq!(values, [(0, 3), (1, 3), (100, 3), (101, 0), (102, 3)].into());
}
