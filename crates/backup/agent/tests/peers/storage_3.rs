//! Commands that need the files of a segment with storage version 3: the export of its collection, and a repair.

use std::collections::BTreeMap;

use bytes::Bytes;
use eyrie_archive::Result;
use eyrie_archive::config::Config;
use eyrie_capture::snapshot::BackupJob;
use eyrie_catalog::PointInTime;
use eyrie_milvus_formats::ObjectRoot;
use eyrie_milvus_formats::logical::{Grouping, layout, read_full};
use eyrie_milvus_formats::proto::{CollectionInfo, CollectionSchema, FieldSchema, KeyValuePair};
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl};
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;
use eyrie_restore::collection::{ExportRequest, PreparedExport, RestorePoint, prepare_export};
use eyrie_restore::heal::{self, HealRequest};
use eyrie_restore::render::Renderer;
use eyrie_source::milvus_bucket::MilvusBucket;
use prost::Message;

use crate::common::segment::{LONG_TEXTS, SEGMENT_KEY, backfilled_files, files, info, vortex_files};
use crate::common::{Etcd, backup, open_without_keys, take};

/// A Milvus with the collection `birds`, and its archive.
struct Archived {
    _etcd: Etcd,
    milvus: Bucket,
    archive: Bucket,
    config: Config,
    dir: tempfile::TempDir,
}

/// The field 103 was dropped.
fn collection() -> CollectionInfo {
    let field = |field_id: i64, name: &str, data_type: i32| FieldSchema {
        field_id,
        name: name.into(),
        data_type,
        ..FieldSchema::default()
    };
    let dimension = vec![KeyValuePair { key: "dim".into(), value: "4".into() }];
    let fields = vec![
        FieldSchema { is_primary_key: true, ..field(100, "id", 5) },
        FieldSchema { type_params: dimension, ..field(101, "vector", 101) },
        field(102, "body", 25),
        field(104, "note", 21),
        FieldSchema { is_dynamic: true, ..field(105, "$meta", 23) },
    ];
    CollectionInfo {
        id: 100,
        db_id: 1,
        schema: Some(CollectionSchema { name: "birds".into(), fields, ..CollectionSchema::default() }),
        partition_ids: vec![101],
        partition_names: vec!["_default".into()],
        ..CollectionInfo::default()
    }
}

impl Archived {
    async fn take(name: &str, files: &BTreeMap<String, Bytes>) -> Self {
        let mut etcd = Etcd::start().await;
        etcd.put("by-dev/meta/root-coord/database/collection-info/1/100", collection().encode_to_vec()).await;
        etcd.put(SEGMENT_KEY, info().encode_to_vec()).await;
        let [milvus_url, archive_url] = ["milvus", "archive"].map(|what| format!("memory:storage-3-{name}-{what}"));
        let milvus = Bucket::at(&milvus_url).unwrap();
        let archive = Bucket::at(&archive_url).unwrap();
        for (path, content) in files {
            milvus.put(path, content.clone()).await.unwrap();
        }

        let objects_at = ObjectRoot::bucket("files");
        let objects =
            Some(MilvusBucket { bucket: milvus.clone(), objects_at, root: None, parallel: 4, subfolder: None });
        let job = BackupJob { milvus: objects, ..backup(&etcd, None, &archive).await };
        take(&job).await.unwrap();

        let dir = tempfile::tempdir().unwrap();
        let mut config = job.config.clone();
        config.archive = BucketConfig::new(BucketUrl::parse(&archive_url).unwrap());
        config.milvus = Some(serde_json::from_value(serde_json::json!({ "bucket": milvus_url })).unwrap());
        config.state = Some(dir.path().join("state"));
        Self { _etcd: etcd, milvus, archive, config, dir }
    }

    async fn prepare_export(&self) -> Result<PreparedExport> {
        let request = ExportRequest {
            allows_unencrypted: false,
            selection: None,
            at: RestorePoint::At(PointInTime::Latest),
            timeline: None,
            to: BucketConfig::new(BucketUrl::File(self.dir.path().into())),
            name: "one".into(),
            partial: false,
            renderer: Renderer::default(),
        };
        prepare_export(&self.config, &open_without_keys(&self.archive), request, &Reporter::none()).await
    }
}

#[tokio::test]
async fn an_export_has_every_file_that_the_rows_need() {
    for (name, files, objects) in [("export", files(), 8), ("backfilled", backfilled_files(), 10)] {
        let archived = Archived::take(name, &files).await;

        let prepared = archived.prepare_export().await.unwrap();
        prepared.run(&Reporter::none()).await.unwrap();

        let planned = &prepared.plan().collections[0];
        assert_eq!((planned.rows, planned.deletes, planned.live_rows, planned.objects), (6, 1, Some(5), objects));
        let folder = archived.dir.path().join("one");
        let exported = read_full(&std::fs::read(folder.join("meta/full_meta.json")).unwrap()).unwrap();
        let collection = &exported.collection_backups[0];
        for (path, len) in collection.segments().flat_map(|segment| layout::logs(segment, Grouping::Groups)) {
            assert_eq!(folder.join(&path).metadata().unwrap().len(), len, "{path}");
        }

        let fields = collection.schema.as_ref().unwrap().list_stored_fields();
        assert_eq!(fields.iter().find(|field| field.is_dynamic).unwrap().field_id, 105);
    }
}

#[tokio::test]
async fn rows_that_only_milvus_can_read_are_refused_by_the_plan() {
    let mut renamed = files();
    let mut texts = renamed[LONG_TEXTS].to_vec();
    let at = texts.windows(11).position(|name| name == b"vortex.fsst").unwrap();
    texts[at + 7..at + 11].copy_from_slice(b"zstd");
    renamed.insert(LONG_TEXTS.into(), texts.into());

    for (name, files) in [("vortex", vortex_files()), ("vortex.zstd", renamed)] {
        let archived = Archived::take(&name.replace('.', "-"), &files).await;

        let error = archived.prepare_export().await.unwrap_err();

        assert!(error.what().contains(&format!("`{name}`")), "{error}");
    }
}

#[tokio::test]
async fn one_repair_restores_a_lost_manifest_and_the_files_that_it_lists() {
    let files = files();
    let archived = Archived::take("heal", &files).await;
    for path in files.keys() {
        archived.milvus.delete(path).await.unwrap();
    }

    let identities = Identities::default();
    let reporter = Reporter::none();
    let prepared = heal::prepare(&archived.config, &identities, HealRequest::default(), &reporter).await.unwrap();
    let report = prepared.run(&reporter).await.unwrap();

    assert_eq!(report.files_copied, files.len() as u64, "{:?}", report.lines());
    assert_eq!(archived.milvus.read(LONG_TEXTS).await.unwrap(), files[LONG_TEXTS]);
}
