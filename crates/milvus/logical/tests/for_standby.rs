//! `create` for a standby, which reads from etcd what Milvus's API does not tell.

use std::collections::BTreeMap;

use eyrie_api::{milvus as pb, milvus_log as log};
use eyrie_milvus_client::Milvus;
use eyrie_milvus_formats::logical::BackupName;
use eyrie_milvus_logical::ErrorKind;
use eyrie_milvus_logical::create::{self, Strategy};
use eyrie_object_storage::progress::Reporter;
use eyrie_test_support::{assert_says, says};
use eyrie_text::ArchiveFlags;
use futures::TryStreamExt;
use prost::Message;

use crate::environment::record_warnings;
use crate::secondary::{World, name, world};
use crate::standby::etcd::Etcd;
use crate::{fake_milvus, standby};

/// Options for a backup that can fill a secondary.
fn with_extra(strategy: Strategy) -> create::Options {
    let index_extra = true;
    let for_standby = true;
    create::Options { name: Some(name()), index_extra, for_standby, strategy, ..create::Options::default() }
}

fn field(field_id: i64, name: &str) -> pb::FieldSchema {
    pb::FieldSchema { field_id, name: name.into(), ..Default::default() }
}

/// Keys of Milvus in etcd: an index of the collection 500 and its hidden field, among others that must be ignored.
fn index_and_field_keys() -> BTreeMap<String, Vec<u8>> {
    let pair = |key: &str, value: &str| pb::KeyValuePair { key: key.into(), value: value.into() };
    let info = log::IndexInfo {
        field_id: 101,
        index_id: 600,
        type_params: vec![pair("dim", "4")],
        index_params: vec![pair("index_type", "HNSW")],
        user_index_params: vec![pair("index_type", "AUTOINDEX")],
        is_auto_index: true,
        min_index_version: 1,
        max_index_version: 8,
        ..log::IndexInfo::default()
    };
    let stored = log::FieldIndex { index_info: Some(info.clone()), deleted: false, create_time: 77 };
    let dropped = log::FieldIndex { index_info: Some(info), deleted: true, create_time: 1 };
    let hidden = pb::FieldSchema { is_dynamic: true, nullable: true, ..field(102, "$meta") };
    let keys = [
        ("field-index/500/600", stored.encode_to_vec()),
        ("field-index/500/601", dropped.encode_to_vec()),
        ("field-index/5000/600", dropped.encode_to_vec()),
        ("root-coord/fields/500/100", field(100, "id").encode_to_vec()),
        ("root-coord/fields/500/102", hidden.encode_to_vec()),
    ];
    keys.into_iter().map(|(key, value)| (format!("by-dev/meta/{key}"), value)).collect()
}

#[tokio::test]
async fn create_reads_from_etcd_what_milvus_does_not_tell() {
    let mut world = world().await;
    let fields = vec![field(100, "id"), field(101, "vector"), field(103, "later")];
    {
        let mut state = world.standby.state();
        let schema = pb::CollectionSchema { enable_dynamic_field: true, fields, ..Default::default() };
        let collection = standby::Collection { id: 500, schema, ..Default::default() };
        state.collections.insert("default.birds".into(), collection);
        let told = pb::IndexDescription { index_name: "near".into(), index_id: 600, ..Default::default() };
        state.indexes = vec![pb::IndexDescription { field_name: "vector".into(), ..told }];
    }
    let create = async |world: &World| {
        create::create(&world.clients, &world.settings, &with_extra(Strategy::MetaOnly), &Reporter::none()).await
    };

    let error = create(&world).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Request, "{error}");
    assert_says!(error.what(), "setting_is_missing", "milvus.etcd.endpoints");
    world.settings.etcd.endpoints = vec![Etcd::default().start().await];
    let failure = create(&world).await.unwrap_err();
    assert_says!(failure.what(), "cannot_read");
    assert!(failure.what().contains("permission denied"), "{failure}");
    world.settings.etcd.endpoints = vec![Etcd(index_and_field_keys()).start().await];
    world.settings.etcd.root = "another".into();
    let failure = create(&world).await.unwrap_err();
    assert!(
        failure.kind == ErrorKind::NotFound && failure.next_step(ArchiveFlags::NONE).contains("milvus.etcd.rootPath"),
        "{failure}"
    );
    assert_eq!(world.backups.list("").try_collect::<Vec<_>>().await.unwrap().len(), 0, "nothing was begun");
    // Without `for_standby`, the backup succeeds with the metadata from Milvus's API.
    let (reporter, heard) = record_warnings();
    let named = Some(BackupName::parse("plain").unwrap());
    let options = create::Options { name: named, for_standby: false, ..with_extra(Strategy::MetaOnly) };
    create::create(&world.clients, &world.settings, &options, &reporter).await.unwrap();
    assert!(heard.lock().unwrap().iter().any(|line: &String| says!(line, "unfit_for_standby")), "{heard:?}");

    world.settings.etcd.root = "by-dev".into();
    let birds = create(&world).await.unwrap().info.collection_backups.remove(0);
    let index = &birds.index_infos[0];
    assert_eq!((index.create_time, index.field_id, index.is_auto_index), (77, 101, true));
    assert_eq!((index.min_index_version, index.max_index_version), (1, 8));
    let values =
        [&index.type_params, &index.index_params, &index.user_index_params].map(|pairs| pairs[0].value.as_str());
    assert_eq!(values, ["4", "HNSW", "AUTOINDEX"]);
    let fields = birds.schema.unwrap().fields;
    assert_eq!(fields.iter().map(|field| field.field_id).collect::<Vec<_>>(), [100, 101, 102, 103]);
    assert!(fields[2].is_dynamic && fields[2].nullable);
}

#[tokio::test]
async fn create_reads_the_channels_of_segments_from_etcd() {
    let mut world = world().await;
    let (fake_milvus, port) = fake_milvus::FakeMilvus::start(&world.clients.storage).await;
    fake_milvus.add("birds", &[(4, 0), (3, 0)]).await;
    world.settings.milvus.port = port;
    world.clients.milvus = Milvus::connect(&world.settings.milvus).await.unwrap();
    let segments = fake_milvus.stored("birds").2;
    let keys = segments.iter().zip(["a_0v0", "b_0v1"]).map(|(segment, channel)| {
        let id = segment.segment_id;
        let collection_id = segment.collection_id;
        let partition_id = segment.partition_id;
        let key = format!("by-dev/meta/datacoord-meta/s/{collection_id}/{partition_id}/{id}");
        let stored = log::SegmentInfo { id, collection_id, partition_id, insert_channel: channel.into() };
        (key, stored.encode_to_vec())
    });
    world.settings.etcd.endpoints = vec![Etcd(keys.collect()).start().await];
    let created =
        create::create(&world.clients, &world.settings, &with_extra(Strategy::Flush), &Reporter::none()).await;
    let birds = created.unwrap().info.collection_backups.remove(0);
    let channels: Vec<&str> = birds.segments().map(|segment| segment.v_channel.as_str()).collect();
    assert_eq!(channels, ["a_0v0", "b_0v1"]);
}
