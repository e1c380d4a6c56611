//! Segments of storage version 3 are converted to binlogs that Milvus imports.

#[path = "../../../formats/tests/version_3/segment.rs"]
mod segment;

use std::collections::BTreeMap;

use eyrie_milvus_formats::binlog::{Column, Log, Values};
use eyrie_milvus_formats::logical::MetaFiles;
use eyrie_milvus_formats::logical::bm25::encode_vector;
use eyrie_milvus_formats::logical::folders::name_in_folder;
use eyrie_milvus_formats::logical::meta::{BackupInfo, STATE_SUCCESS};
use eyrie_milvus_formats::logical::stored_segments::log_names;
use eyrie_milvus_formats::salvage::PrimaryKey;
use eyrie_milvus_logical::restore::Options;
use eyrie_test_support::assert_says;
use futures::TryStreamExt;

use self::segment::{backfilled_files, collection, info, prose};
use crate::environment::{World, world_of_version};

/// A backup `one`, as an export writes it.
async fn world_with_backup() -> World {
    // For later releases, the restore of a function alters the collection, which the fake Milvus cannot do.
    let mut world = world_of_version("v2.6.7").await;
    world.settings.keep_temp_files = true;
    let tokens = [("short".to_owned(), vec![1]), (prose(7), vec![7, 7]), (prose(0), vec![9])];
    world.fake_milvus.set_english_tokens(tokens.into());

    let files = backfilled_files();
    let (collection, _) = collection(&info(), &files);
    let folder = world.clients.store.bucket().below("one").unwrap();
    for (name, path) in collection.segments().flat_map(log_names) {
        let (_, content) = files.iter().find(|(source, _)| name_in_folder(source) == name).unwrap();
        folder.put(&path, content.clone()).await.unwrap();
    }
    let collection_backups = vec![collection];
    let info = BackupInfo { name: "one".into(), state_code: STATE_SUCCESS, collection_backups, ..Default::default() };
    for (file, bytes) in MetaFiles::of(&info).files() {
        folder.put(&format!("meta/{file}"), bytes.to_vec()).await.unwrap();
    }
    world
}

/// The binlogs that Milvus has got of each field, in the order of their names.
async fn read_converted(world: &World) -> BTreeMap<i64, Vec<Column>> {
    let bucket = world.fake_milvus.bucket();
    let mut keys: Vec<String> = bucket.list("").map_ok(|file| file.key).try_collect().await.unwrap();
    keys.retain(|key| key.starts_with("restore-temp-"));
    keys.sort();

    let mut fields: BTreeMap<i64, Vec<Column>> = BTreeMap::new();
    for key in keys {
        let bytes = bucket.read(&key).await.unwrap();
        let log = Log::read(&bytes).unwrap();
        fields.entry(log.descriptor.field).or_default().push(log.column().unwrap());
    }
    fields
}

fn texts(rows: &[Option<&str>]) -> Column {
    let values = Values::Texts(rows.iter().flatten().map(|text| text.as_bytes().to_vec()).collect());
    Column { values, valid: rows.iter().map(Option::is_some).collect() }
}

#[tokio::test]
async fn live_rows_get_their_texts_their_current_values_and_their_missing_fields() {
    let world = world_with_backup().await;

    let restored = world.restore("one", &Options::default()).await.unwrap();

    assert!(restored.failed.is_empty(), "{:?}", restored.failed);
    let time_of = |key: i64| if key <= 4 { 471_553_882_163_773_457_u64 } else { 471_553_883_002_634_257 };
    assert_eq!(world.fake_milvus.came("birds"), [1, 3, 4, 5, 6].map(|key| (PrimaryKey::Number(key), time_of(key))));
    let fields = read_converted(&world).await;
    for (field, logs) in &fields {
        assert_eq!(logs.iter().map(|log| log.valid.len()).collect::<Vec<_>>(), [3, 2], "field {field}");
    }

    let seventh = prose(7);
    let first = prose(0);
    let bodies = [texts(&[Some("short"), None, Some(seventh.as_str())]), texts(&[Some(""), Some(first.as_str())])];
    assert_eq!(fields[&102], bodies);
    assert_eq!(fields[&104][1], texts(&[Some("note 5"), Some("note 6")]));
    assert_eq!(fields[&105][1], texts(&[None, None]));
    let terms = vec![encode_vector([1].into_iter()), Vec::new(), encode_vector([7, 7].into_iter())];
    assert_eq!(fields[&103][0].values, Values::Texts(terms));
}

#[tokio::test]
async fn a_missing_file_of_long_texts_is_found_before_anything_is_created() {
    let world = world_with_backup().await;
    let backups = world.clients.store.bucket();
    backups.delete("one/binlogs/long_texts/100/101/102/4e91dadd-0d5a-4f13-949e-d5a928bee69f.vx").await.unwrap();

    let error = world.restore("one", &Options::default()).await.unwrap_err();

    assert_says!(error.what(), "file_is_missing", ".vx", "default.birds");
    assert!(world.fake_milvus.rows().is_empty());
}
