//! A fake Milvus 2.3.5 with one collection, whose logs are those in `released/1`.

use std::path::Path;

use anyhow::Result;
use eyrie_api::milvus::CollectionSchema;
use eyrie_tests::fake_milvus::{Collection, FLOAT_VECTOR, FakeMilvus, INT64, State, VARCHAR, describe_field};
use eyrie_tests::place::Place;

/// IDs of the stored collection and its partition, and ID and rows of its segments.
const COLLECTION: i64 = 471259376516071438;
const PARTITION: i64 = 471259376516071439;
const SEGMENTS: [(i64, i64); 2] = [(471259376516271447, 1100), (471259376516471514, 500)];

/// Serves on this port, without any collection.
pub(crate) fn start_empty(place: &Place, port: u16, objects: &Path) -> Result<FakeMilvus> {
    let state = State {
        version: "v2.3.5",
        partition: PARTITION,
        objects: objects.to_owned(),
        backed_up_segments: SEGMENTS.into(),
        ..State::default()
    };
    FakeMilvus::start(place, port, state)
}

/// Serves on this port, with the collection `birds`.
pub(crate) fn start_with_birds(place: &Place, port: u16, objects: &Path) -> Result<FakeMilvus> {
    let milvus = start_empty(place, port, objects)?;
    let birds = Collection { id: COLLECTION, schema: describe_birds(), segments: SEGMENTS.into(), is_stuck: false };
    milvus.state().collections.insert("birds".into(), birds);
    Ok(milvus)
}

/// Adds a collection that cannot be flushed.
pub(crate) fn add_stuck(milvus: &FakeMilvus) {
    let stuck = Collection { id: 7, schema: describe_birds(), segments: Vec::new(), is_stuck: true };
    milvus.state().collections.insert("stuck".into(), stuck);
}

fn describe_birds() -> CollectionSchema {
    let fields = vec![
        describe_field(100, "id", INT64, None),
        describe_field(101, "tag", VARCHAR, Some(("max_length", "32"))),
        describe_field(102, "vector", FLOAT_VECTOR, Some(("dim", "32"))),
    ];
    CollectionSchema { name: "birds".into(), fields, ..Default::default() }
}
