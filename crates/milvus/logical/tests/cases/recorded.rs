//! What Milvus 2.6.3 and Zilliz's milvus-backup have written. `recorded/record.py` describes the collections.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_milvus_formats::binlog::{Column, Log, Parquet, Values};
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_milvus_formats::logical::meta::{BackupInfo, CollectionBackup};
use eyrie_milvus_formats::logical::{BackupName, CollectionName, MetaFiles};
use eyrie_milvus_formats::salvage::PrimaryKey;
use eyrie_milvus_formats::salvage::schema::Schema;
use eyrie_milvus_formats::wal::{LogMessage, SegmentBuilder};
use eyrie_milvus_logical::config::Provider;
use eyrie_milvus_logical::salvage::{self, Pick, Source, Wanted};
use eyrie_milvus_logical::verify;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::progress::Reporter;
use eyrie_test_support::{assert_says, phrase};
use futures::TryStreamExt;
use serde::Deserialize;

use crate::environment::{World, suffix, with_version, world_in, world_of_version};

/// Fields of `notes`.
const KEY: i64 = 100;
const PRESET: i64 = 109;
const LIVE_NOTES: [i64; 7] = [0, 1, 2, 3, 5, 6, 7];

/// The value of each field in each row, by primary key and field; `None` for a null.
type Cells = BTreeMap<(i64, i64), Option<Vec<u8>>>;

#[derive(Deserialize)]
struct Queue {
    messages: Vec<Message>,
    hashes: BTreeMap<String, Vec<u32>>,
}

#[derive(Deserialize)]
struct Message {
    properties: BTreeMap<String, String>,
    payload: String,
}

#[tokio::test]
async fn backup_by_zilliz_with_upserts_and_partitions_is_intact_and_restored_exactly() {
    let world = world_of_version("v2.6.3").await;
    upload(&recording("backup"), world.clients.store.bucket()).await;

    let name = BackupName::parse("one").unwrap();
    let verified = verify::verify(&world.clients.store, &name, true, &Reporter::none()).await.unwrap();
    assert_eq!(verified.faults, Vec::<String>::new());

    let restored = world.restore("one", &suffix("_r")).await.unwrap();
    assert!(restored.failed.is_empty(), "{:?}", restored.failed);
    assert_eq!(keys(&world, "birds_r"), Vec::from_iter((0..20).filter(|key| ![2, 3, 10, 11].contains(key))));
    assert_eq!(keys(&world, "notes_r"), LIVE_NOTES);
}

#[tokio::test]
async fn only_milvus_3_0_0_with_local_storage_gets_column_groups_as_plain_binlogs() {
    for (version, provider, is_converted) in
        [("v3.0.0", Provider::Local, true), ("v3.0.0", Provider::S3, false), ("v2.6.3", Provider::Local, false)]
    {
        let mut world = world_of_version(version).await;
        world.settings.storage.provider = provider;
        upload(&recording("backup"), world.clients.store.bucket()).await;

        // For `notes`, later releases need a call that the fake Milvus lacks.
        let restored = world.restore("one", &suffix("_r")).await.unwrap();

        assert!(restored.failed.iter().all(|(name, _)| name.name != "birds_r"), "{:?}", restored.failed);
        assert_eq!(keys(&world, "birds_r"), Vec::from_iter((0..20).filter(|key| ![2, 3, 10, 11].contains(key))));
        let has_groups = world.fake_milvus.asked().iter().any(|import| import.options["storage_version"] == "2");
        assert_eq!(has_groups, !is_converted, "{version}, {provider:?}");
    }
}

#[tokio::test]
async fn one_deleted_row_too_many_in_column_groups_is_noticed() {
    let world = world_of_version("v2.6.3").await;
    upload(&recording("backup"), world.clients.store.bucket()).await;
    world.fake_milvus.ignores_deletes();

    let restored = world.restore("one", &suffix("_r")).await.unwrap();

    let (_, failure) = restored.failed.iter().find(|(name, _)| name.name == "notes_r").unwrap();
    assert_says!(failure.what(), "imported_rows", 8);
    assert!(failure.what().ends_with(&phrase!("expected_rows", 7)), "{failure}");
}

#[tokio::test]
async fn unflushed_rows_are_imported_as_milvus_has_flushed_them() {
    let world = world_of_version("v2.6.3").await;
    let queue: Queue = serde_json::from_slice(&std::fs::read(recording("queue.json")).unwrap()).unwrap();
    write_backup(&world, &queue.messages).await;
    world.fake_milvus.set_english_tokens(queue.hashes);
    world.fake_milvus.stores_imports();

    let restored = world.restore("one", &suffix("_r")).await.unwrap();

    assert!(restored.failed.is_empty(), "{:?}", restored.failed);
    assert_eq!(keys(&world, "notes_r"), LIVE_NOTES);
    let imported = read_cells(world.fake_milvus.bucket()).await;
    let flushed = Bucket::memory();
    upload(&recording("bucket"), &flushed).await;
    let mut expected = read_cells(&flushed).await;
    // Milvus has sorted the older rows with nulls in both added fields. Its import would put in the default, too.
    for key in 0..6 {
        expected.insert((key, PRESET), Some(b"none".to_vec()));
    }
    assert_eq!(imported, expected);
}

#[tokio::test]
async fn salvage_keeps_functions_and_rows_that_precede_an_added_field() {
    let world = with_version(world_in("recorded-salvage").await, "v2.6.3").await;
    world.fake_milvus.stores_imports();
    upload(&recording("bucket"), &world.clients.storage.below("old").unwrap()).await;
    let mut old = world.settings.storage.clone();
    old.root = "files/old".into();
    let source = Source::over(old).unwrap();
    let collection = notes().collection_id;
    let reporter = Reporter::none();

    let found = salvage::look(&source, &Pick::default(), &reporter).await.unwrap().remove(0);
    let guessed = Schema::guess(&found.seen).functions;
    assert_eq!(Vec::from_iter(guessed.iter().map(|function| &function.input[0])), ["body", "title"]);

    let schema = salvage::read_schema(&serde_json::to_string(&notes()).unwrap(), collection).unwrap();
    let name = CollectionName::new("", "salvaged");
    let wanted = Wanted { collection, schema, name, segments: None, accept_damage: false, memory: None };
    let plan = salvage::plan(&source, &world.settings, &wanted, &reporter).await.unwrap();
    salvage::restore_collection(&world.clients, &world.settings, &source, &wanted, plan, &reporter).await.unwrap();

    assert_eq!(keys(&world, "salvaged"), LIVE_NOTES);
    let created = world.fake_milvus.schema("salvaged");
    assert_eq!(created.functions.len(), 2);
    assert!(created.fields.iter().flat_map(|field| &field.type_params).any(|pair| pair.value.contains("english")));
}

fn recording(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recorded/v2_6_3").join(name)
}

async fn upload(folder: &Path, to: &Bucket) {
    let from = Bucket::at(&format!("file://{}", folder.display())).unwrap();
    for entry in from.list("").try_collect::<Vec<_>>().await.unwrap() {
        to.put(&entry.key, from.read(&entry.key).await.unwrap()).await.unwrap();
    }
}

fn notes() -> CollectionBackup {
    let meta = std::fs::read(recording("backup/one/meta/full_meta.json")).unwrap();
    let info: BackupInfo = serde_json::from_slice(&meta).unwrap();
    info.collection_backups.into_iter().find(|collection| collection.collection_name == "notes").unwrap()
}

/// The primary keys that were imported into a collection.
fn keys(world: &World, collection: &str) -> Vec<i64> {
    let rows = world.fake_milvus.came(collection).into_iter();
    rows.map(|(key, _)| if let PrimaryKey::Number(key) = key { key } else { panic!("{key:?}") }).collect()
}

/// Writes the backup `one` of `notes`, with only the rows of these messages.
async fn write_backup(world: &World, messages: &[Message]) {
    let mut notes = notes();
    let mut builder = SegmentBuilder::new([&notes].into_iter(), 0);
    let mut logs = Vec::new();
    for Message { properties, payload } in messages {
        let payload = STANDARD.decode(payload).unwrap();
        logs.extend(builder.add(&properties["_vc"], &LogMessage::decode(properties, &payload)));
    }
    logs.extend(std::iter::from_fn(|| builder.flush_largest()).flatten());

    let segments = builder.segments(CollectionId(notes.collection_id)).unwrap();
    (notes.l0_segments, notes.partition_backups[0].segment_backups) = segments.into_iter().partition(|one| one.is_l0);
    let info = BackupInfo { name: "one".into(), collection_backups: vec![notes], ..BackupInfo::default() };

    let bucket = world.clients.store.bucket();
    for log in logs {
        bucket.put(&format!("one/{}", log.path), log.bytes).await.unwrap();
    }
    for (file, bytes) in MetaFiles::of(&info).files() {
        bucket.put(&format!("one/meta/{file}"), bytes.to_vec()).await.unwrap();
    }
}

/// Reads all insert logs of a bucket, whose segments have one log for each field or column group.
async fn read_cells(bucket: &Bucket) -> Cells {
    let mut segments: BTreeMap<String, BTreeMap<i64, Column>> = BTreeMap::new();
    for entry in bucket.list("insert_log/").try_collect::<Vec<_>>().await.unwrap() {
        let bytes = bucket.read(&entry.key).await.unwrap();
        let columns = segments.entry(entry.key.split('/').nth(3).unwrap().to_owned()).or_default();
        if Parquet::is_start(&bytes) {
            let group = Parquet::read(&bytes).unwrap();
            let fields = group.columns.iter().filter_map(|column| column.field);
            columns.extend(fields.map(|field| (field, group.read_field(field, &bytes).unwrap())));
        } else {
            let log = Log::read(&bytes).unwrap();
            columns.insert(log.descriptor.field, log.column().unwrap());
        }
    }

    let mut cells = Cells::new();
    for columns in segments.values() {
        let Values::Numbers(keys) = &columns[&KEY].values else { panic!("the keys are not numbers") };
        for (field, column) in columns {
            let mut values = split(&column.values).into_iter();
            let rows = keys.iter().zip(&column.valid);
            cells.extend(rows.map(|(key, is_valid)| ((*key, *field), is_valid.then(|| values.next().unwrap()))));
        }
    }
    cells
}

fn split(values: &Values) -> Vec<Vec<u8>> {
    match values {
        Values::Numbers(numbers) => numbers.iter().map(|number| number.to_le_bytes().to_vec()).collect(),
        Values::Texts(texts) => texts.clone(),
        Values::Fixed(width, bytes) => bytes.chunks(*width).map(<[u8]>::to_vec).collect(),
    }
}
