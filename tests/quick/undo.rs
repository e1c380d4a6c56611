//! The plan of an undo, and the rows that it sends, for a mistake that a real Milvus has recorded.
//! `tests/recorded/README.md` lists the writes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::mpsc::{Receiver, sync_channel};

use anyhow::{Context, Result, ensure};
use eyrie_api::milvus::CollectionSchema;
use eyrie_tests::backup::Tail;
use eyrie_tests::client::Client;
use eyrie_tests::fake_milvus::{Collection, FLOAT_VECTOR, FakeMilvus, INT64, State, describe_field};
use eyrie_tests::place::Place;
use eyrie_tests::ports;
use prost::Message;
use serde_json::json;

use crate::installation::{Installation, MISTAKE, TIMEOUT};

#[test]
fn the_plan_restores_the_rows_of_the_period_and_keeps_later_writes() -> Result<()> {
    let scene = Scene::start()?;
    let keys = |ranges: &[Range<i64>]| ranges.iter().cloned().flatten().collect::<Vec<_>>();

    let plan = scene.milvus.event(&format!("{} --dry-run", scene.undo), "plan")?;
    assert_eq!([&plan["deleted"], &plan["overwritten"], &plan["inserted"]], [35, 20, 5]);
    let mut expected = json!({
        "restore": keys(&[8..30, 52..70, 110..120]),
        "keep_new": Vec::from_iter(200..205),
        "written_later": [5, 6, 7],
        "deleted_later": [50, 51],
    });
    assert_eq!(plan["keys"], expected);

    let plan = scene.milvus.event(&format!("{} --dry-run --inserts", scene.undo), "plan")?;
    expected["remove"] = expected.as_object_mut().and_then(|fates| fates.remove("keep_new")).context("the new keys")?;
    assert_eq!(plan["keys"], expected);
    ensure!(scene.written.try_recv().is_err(), "a dry run has written rows");
    Ok(())
}

#[test]
fn a_collection_that_is_not_understood_is_not_changed() -> Result<()> {
    let scene = Scene::start()?;
    crate::doubts::add_unknown_key(&scene.milvus, "birds")?;

    let is_refused = || {
        let result = scene.milvus.try_backup(&format!("{} --dry-run", scene.undo));
        result.is_ok_and(|(code, output)| code != 0 && output.contains("does not understand the key"))
    };
    ensure!(eyrie_test_support::waiting::wait_until(TIMEOUT, is_refused), "the undo is still planned");
    Ok(())
}

#[test]
fn each_row_gets_the_last_values_from_before_the_period() -> Result<()> {
    let scene = Scene::start()?;
    let _undo = Client::start(scene.milvus.command(&format!("{} --yes", scene.undo))?)?;

    let price_of = |key| match key {
        20..30 => 2,
        110..120 => 3,
        _ => 1,
    };
    let expected = BTreeMap::from_iter((8..30).chain(52..70).chain(110..120).map(|key| (key, price_of(key))));
    let mut prices = BTreeMap::new();
    while prices.len() < expected.len() {
        let columns = scene.written.recv_timeout(TIMEOUT).with_context(|| format!("only {prices:?} were written"))?;
        assert_eq!(read_numbers(&columns, "number")?, read_numbers(&columns, "id")?);
        prices.extend(read_numbers(&columns, "id")?.into_iter().zip(read_numbers(&columns, "price")?));
    }
    assert_eq!(prices, expected);
    Ok(())
}

/// The recording with a running backup, and a fake in place of Milvus's API.
struct Scene {
    /// The command for the period of the mistake.
    undo: String,
    /// The columns of each insert and upsert.
    written: Receiver<Vec<Vec<u8>>>,
    _backup: Tail,
    _api: FakeMilvus,
    milvus: Installation,
}

impl Scene {
    fn start() -> Result<Self> {
        let mut milvus = Installation::unpack(MISTAKE)?;
        let times = std::fs::read_to_string(milvus.path("times"))?;
        let times: Vec<&str> = times.lines().collect();
        let undo = format!("undo --collection birds --from {} --to {}", times[0], times[1]);

        let logs = milvus.path("milvus/objects/insert_log");
        let collection = read_only_id(&logs)?;
        let (sender, written) = sync_channel(100);
        let state = State {
            version: "v2.3.5",
            collections: [("birds".to_owned(), describe_birds(collection))].into(),
            partition: read_only_id(&logs.join(collection.to_string()))?,
            written: Some(sender),
            ..State::default()
        };
        let port = ports::free()?;
        let api = FakeMilvus::start(&Place::Host, port, state)?;
        milvus.config["milvus"]["address"] = format!("127.0.0.1:{port}").into();

        let mut backup = milvus.tail()?;
        backup.wait("recoverable", |_| true)?;
        Ok(Self { undo, written, _backup: backup, _api: api, milvus })
    }
}

/// The name of the only folder in `parent`.
fn read_only_id(parent: &Path) -> Result<i64> {
    Ok(parent.read_dir()?.next().context("an empty folder")??.file_name().to_string_lossy().parse()?)
}

/// The recorded collection.
fn describe_birds(id: i64) -> Collection {
    let fields = vec![
        describe_field(100, "id", INT64, None),
        describe_field(101, "number", INT64, None),
        describe_field(102, "price", INT64, None),
        describe_field(103, "vector", FLOAT_VECTOR, Some(("dim", "4"))),
    ];
    let schema = CollectionSchema { name: "birds".into(), fields, ..Default::default() };
    Collection { id, schema, ..Collection::default() }
}

fn read_numbers(columns: &[Vec<u8>], name: &str) -> Result<Vec<i64>> {
    let columns = columns.iter().map(|column| FieldData::decode(&column[..])).collect::<Result<Vec<_>, _>>()?;
    let column = columns.into_iter().find(|column| column.field_name == name);
    Ok(column.and_then(|column| column.scalars?.long_data).with_context(|| format!("no numbers in {name}"))?.data)
}

/// The part of Milvus's `FieldData` for a column of 64-bit numbers.
#[derive(Message)]
struct FieldData {
    #[prost(string, tag = "2")]
    field_name: String,
    #[prost(message, optional, tag = "3")]
    scalars: Option<ScalarField>,
}

#[derive(Message)]
struct ScalarField {
    #[prost(message, optional, tag = "3")]
    long_data: Option<LongArray>,
}

#[derive(Message)]
struct LongArray {
    #[prost(int64, repeated, tag = "1")]
    data: Vec<i64>,
}
