//! What Milvus 3.0 adds to collections: its own properties, dropped fields, namespaces, and the privilege to export.

use std::collections::BTreeSet;

use eyrie_milvus_formats::binlog::{self, Descriptor, EventKind, Physical, Values};
use eyrie_milvus_formats::logical::meta::{DatabaseBackup, KeyValue};
use eyrie_milvus_formats::logical::meta_files::FULL;
use eyrie_milvus_formats::logical::{BackupName, MetaFiles};
use eyrie_milvus_logical::ErrorKind;
use eyrie_milvus_logical::config::Provider;
use eyrie_milvus_logical::restore::{self, Options};
use eyrie_test_support::assert_says;
use eyrie_text::ArchiveFlags;
use futures::TryStreamExt;

use crate::environment::{World, suffix, world_of_version};

const TTL: &str = "collection.ttl.seconds";
const VARCHAR: i32 = 21;
const JSON: i32 = 23;

#[tokio::test]
async fn properties_that_describe_the_original_collection_are_not_restored() {
    let world = world_of_version("3.0.0").await;
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    for (key, value) in [("preserve_field_ids", "true"), ("max_field_id", "101"), ("timezone", "UTC")] {
        world.fake_milvus.add_property("birds", key, value);
    }

    let created = world.create("one").await.unwrap();
    let restored = world.restore("one", &suffix("_r")).await.unwrap();

    assert!(created.info.format.is_empty(), "3.0.0 cannot export");
    assert!(restored.failed.is_empty(), "{:?}", restored.failed);
    assert_eq!(world.fake_milvus.property_names("birds_r"), ["timezone"]);
}

#[tokio::test]
async fn after_a_drop_of_a_field_the_id_of_the_dynamic_field_is_not_guessed() {
    let mut world = world_of_version("3.0.0").await;
    world.fake_milvus.add("birds", &[]).await;
    world.fake_milvus.edit_schema("birds", |schema| schema.enable_dynamic_field = true);
    world.fake_milvus.add_property("birds", "max_field_id", "103");

    world.settings.milvus.management = format!("{}/absent", world.settings.milvus.rest);
    let failure = world.create("one").await.unwrap_err();
    assert!(failure.next_step(ArchiveFlags::NONE).contains("milvus.management.endpoint"), "{failure}");

    world.settings.milvus.management = world.settings.milvus.rest.clone();
    let schema = world.create("two").await.unwrap().info.collection_backups.remove(0).schema.unwrap();
    let dynamic = schema.list_stored_fields().into_iter().find(|field| field.is_dynamic).unwrap();
    assert_eq!(dynamic.field_id, 103);
}

#[tokio::test]
async fn rows_for_a_collection_that_has_dropped_a_field_get_the_id_of_its_dynamic_field() {
    let mut world = world_of_version("3.0.0").await;
    world.settings.keep_temp_files = true;
    world.settings.milvus.management = world.settings.milvus.rest.clone();
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    world.fake_milvus.edit_schema("birds", |schema| schema.enable_dynamic_field = true);
    world.create("one").await.unwrap();
    world.fake_milvus.add("birds", &[]).await;
    world.fake_milvus.edit_schema("birds", |schema| schema.enable_dynamic_field = true);
    world.fake_milvus.add_property("birds", "max_field_id", "103");

    let restored = world.restore("one", &Options { skip_create_collection: true, ..Options::default() }).await.unwrap();

    assert!(restored.failed.is_empty(), "{:?}", restored.failed);
    let keys: Vec<String> = world.fake_milvus.bucket().list("").map_ok(|file| file.key).try_collect().await.unwrap();
    let converted = keys.iter().filter(|key| key.starts_with("restore-temp-"));
    let fields: BTreeSet<&str> = converted.filter_map(|key| key.rsplit('/').nth(1)).collect();
    assert_eq!(fields, BTreeSet::from(["0", "1", "100", "101", "103"]));
}

/// A backup `one` without the ID of its dynamic field 103. The dropped field 102 has this type.
async fn world_with_dropped_field(data_type: i32) -> World {
    let mut world = world_of_version("3.0.0").await;
    world.settings.keep_temp_files = true;
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    world.fake_milvus.edit_schema("birds", |schema| schema.enable_dynamic_field = true);
    let info = world.fake_milvus.stored("birds").2[0];
    let collection = info.collection_id;
    let partition = info.partition_id;
    let segment = info.segment_id;
    for (field, data_type, value) in [(102, data_type, "{}"), (103, JSON, r#"{"extra":1}"#)] {
        let at = Descriptor { collection, partition, segment, field, from: 1, to: 2, data_type };
        let values = Values::Texts(vec![value.as_bytes().to_vec(); 2]);
        for log in [1, 2] {
            let key = format!("insert_log/{collection}/{partition}/{segment}/{field}/{}", field * 10 + log);
            let file = binlog::log(&at, EventKind::Insert, Physical::Text, &values).unwrap();
            world.fake_milvus.bucket().put(&key, file).await.unwrap();
        }
    }

    let mut info = world.create("one").await.unwrap().info;
    info.collection_backups[0].properties.push(KeyValue { key: "max_field_id".into(), value: "103".into() });
    let name = BackupName::parse("one").unwrap();
    let bucket = world.clients.store.bucket();
    bucket.delete(&name.manifest()).await.unwrap();
    bucket.put(&name.meta(FULL), MetaFiles::of(&info).full).await.unwrap();
    world
}

#[tokio::test]
async fn the_binlogs_tell_the_id_of_the_dynamic_field_that_a_backup_lacks() {
    let world = world_with_dropped_field(VARCHAR).await;

    let restored = world.restore("one", &suffix("_r")).await.unwrap();

    assert!(restored.failed.is_empty(), "{:?}", restored.failed);
    let bucket = world.fake_milvus.bucket();
    let keys: Vec<String> = bucket.list("").map_ok(|file| file.key).try_collect().await.unwrap();
    let is_dynamic = |key: &&String| key.starts_with("restore-temp-") && key.rsplit('/').nth(1) == Some("102");
    let file = bucket.read(keys.iter().find(is_dynamic).unwrap()).await.unwrap();
    assert_eq!(binlog::read_values(&file, 102).unwrap(), Values::Texts(vec![br#"{"extra":1}"#.to_vec(); 2]));
}

#[tokio::test]
async fn a_dropped_json_field_is_not_restored_as_the_dynamic_one() {
    let world = world_with_dropped_field(JSON).await;

    let failure = world.restore("one", &suffix("_r")).await.unwrap_err();

    assert_says!(failure.what(), "field_ids", "[102, 103]");
    let name = BackupName::parse("one").unwrap();
    let dry_run = restore::plan(&world.clients, &world.settings, &name, &suffix("_r")).await;
    assert_eq!(dry_run.err().map(|failure| failure.what()), Some(failure.what()));
    assert!(!world.fake_milvus.rows().contains_key("birds_r"));
}

#[tokio::test]
async fn encrypted_column_groups_are_refused_for_local_storage_before_anything_is_created() {
    let mut world = world_of_version("3.0.0").await;
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    let mut info = world.create("one").await.unwrap().info;
    info.database_backups = vec![DatabaseBackup { db_name: "default".into(), ezk: "key".into(), ..Default::default() }];
    info.collection_backups[0].partition_backups[0].segment_backups[0].storage_version = 2;
    let name = BackupName::parse("one").unwrap();
    let bucket = world.clients.store.bucket();
    bucket.delete(&name.manifest()).await.unwrap();
    bucket.put(&name.meta(FULL), MetaFiles::of(&info).full).await.unwrap();
    world.settings.storage.provider = Provider::Local;

    let failure = world.restore("one", &suffix("_r")).await.unwrap_err();

    assert_says!(failure.what(), "local_storage_cannot_import");
    assert!(!world.fake_milvus.rows().contains_key("birds_r"));
}

#[tokio::test]
async fn namespaces_are_not_lost_in_a_backup_of_binlogs() {
    let world = world_of_version("3.0.0").await;
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    world.fake_milvus.edit_schema("birds", |schema| schema.enable_namespace = true);

    let failure = world.create("one").await.unwrap_err();

    assert_eq!(failure.kind, ErrorKind::Unsupported, "{failure}");
    assert_says!(failure.what(), "has_namespaces");
}

#[tokio::test]
async fn a_user_who_may_not_export_gets_a_backup_of_binlogs() {
    let world = world_of_version("3.0.1").await;
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    world.fake_milvus.denies_exports();

    let created = world.create("one").await.unwrap();

    assert!(created.info.format.is_empty() && created.failed.is_empty(), "{:?}", created.failed);
}

/// This Milvus restores no properties from an export, and cannot set any.
#[tokio::test]
async fn a_property_that_the_restore_of_an_export_has_lost_is_reported() {
    let world = world_of_version("3.0.1").await;
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    world.fake_milvus.add_property("birds", TTL, "60");
    world.create("one").await.unwrap();

    let restored = world.restore("one", &suffix("_r")).await.unwrap();

    let (_, failure) = &restored.failed[0];
    assert_says!(failure.what(), "set_property", TTL, 60);
    assert_eq!(world.fake_milvus.rows()["birds_r"], 4);
}
