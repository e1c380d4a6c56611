//! Recorded segments of storage version 3, and a collection for them; see `README.md`. Tests of other crates use them,
//! too.

#![allow(dead_code, reason = "each test uses a part of it")]

use std::collections::BTreeMap;
use std::path::PathBuf;

use bytes::Bytes;
use eyrie_milvus_formats::logical::folders::{apply_manifests, name_in_folder};
use eyrie_milvus_formats::logical::meta::{
    CollectionBackup, CollectionSchema, FieldSchema, FunctionSchema, KeyValue, PartitionBackup,
};
use eyrie_milvus_formats::logical::stored_segments::{Removed, StoredSegments, remove_incomplete};
use eyrie_milvus_formats::proto::SegmentInfo;
use eyrie_milvus_formats::{Key, ObjectName, Roots, Value};
use prost::Message;

pub(crate) const SEGMENT_KEY: &str = "by-dev/meta/datacoord-meta/s/100/101/200";
pub(crate) const MANIFEST: &str = "files/insert_log/100/101/200/_metadata/manifest-3.avro";
pub(crate) const LONG_TEXTS: &str = "files/insert_log/100/101/lobs/102/_data/4e91dadd-0d5a-4f13-949e-d5a928bee69f.vx";
pub(crate) const DELETES: &str = "files/insert_log/100/101/200/_delta/471553860740113371";
/// The folder of the partition. The paths in a manifest are relative, so its segment can have any IDs.
const PARTITION: &str = "files/insert_log/100/101";

/// The files in Milvus's bucket, by path.
pub(crate) fn files() -> BTreeMap<String, Bytes> {
    read_segment(&["sorted"], 3)
}

/// These rows in two sets of files, without values of `terms`, and with replaced ones of `note`.
pub(crate) fn backfilled_files() -> BTreeMap<String, Bytes> {
    read_segment(&["sorted", "flushed", "backfilled"], 3)
}

/// Six rows in the format Vortex.
pub(crate) fn vortex_files() -> BTreeMap<String, Bytes> {
    read_segment(&["vortex"], 3)
}

/// A version of the manifest in these folders, and the files whose names it contains. The last folder has priority.
pub(crate) fn read_segment(folders: &[&str], version: u32) -> BTreeMap<String, Bytes> {
    let all = folders.iter().copied().flat_map(read_folder);
    let mut files: BTreeMap<_, _> = all.map(|(name, content)| (format!("{PARTITION}/{name}"), content)).collect();

    let manifest = format!("{PARTITION}/200/_metadata/manifest-{version}.avro");
    let listed = String::from_utf8_lossy(&files[&manifest]).into_owned();
    files.retain(|path, _| *path == manifest || listed.contains(path.rsplit('/').next().unwrap()));
    files
}

/// All files below a folder of the recording, by their relative paths.
#[allow(clippy::disallowed_methods, reason = "fixtures are files; the crate itself never opens one")]
pub(crate) fn read_folder(name: &str) -> BTreeMap<String, Bytes> {
    let top: PathBuf = [env!("CARGO_MANIFEST_DIR"), "../../milvus/formats/tests/version_3", name].iter().collect();
    let mut files = BTreeMap::new();
    let mut pending = vec![top.clone()];
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(std::fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else {
            let relative = path.strip_prefix(&top).unwrap().to_str().unwrap().to_owned();
            files.insert(relative, Bytes::from(std::fs::read(&path).unwrap()));
        }
    }
    files
}

/// The value of the segment's key.
pub(crate) fn info() -> SegmentInfo {
    SegmentInfo {
        id: 200,
        collection_id: 100,
        partition_id: 101,
        num_of_rows: 6,
        state: 4,
        storage_version: 3,
        manifest_path: r#"{"ver":3,"base_path":"files/insert_log/100/101/200"}"#.into(),
        ..SegmentInfo::default()
    }
}

/// The schema of the recorded collection `birds`, and a later field `added`.
pub(crate) fn schema() -> CollectionSchema {
    let field = |field_id: i64, name: &str, data_type: i32| FieldSchema {
        field_id,
        name: name.into(),
        data_type,
        ..FieldSchema::default()
    };
    let param = |key: &str, value: &str| vec![KeyValue { key: key.into(), value: value.into() }];
    let english = param("analyzer_params", r#"{"type":"english"}"#);
    let fields = vec![
        FieldSchema { is_primary_key: true, ..field(100, "id", 5) },
        FieldSchema { type_params: param("dim", "4"), ..field(101, "vector", 101) },
        FieldSchema { nullable: true, type_params: english, ..field(102, "body", 25) },
        FieldSchema { is_function_output: true, ..field(103, "terms", 104) },
        field(104, "note", 21),
        FieldSchema { nullable: true, ..field(105, "added", 25) },
    ];
    let bm25 = FunctionSchema {
        name: "bm25".into(),
        kind: 1,
        input_field_names: vec!["body".into()],
        output_field_names: vec!["terms".into()],
        ..FunctionSchema::default()
    };
    CollectionSchema { name: "birds".into(), fields, functions: vec![bm25], ..CollectionSchema::default() }
}

/// The collection with this segment, as far as `files` has it, and what it lacks.
pub(crate) fn collection(info: &SegmentInfo, files: &BTreeMap<String, Bytes>) -> (CollectionBackup, Removed) {
    let key = Key::parse(&Roots::new("by-dev"), SEGMENT_KEY.as_bytes()).unwrap();
    let mut stored = StoredSegments::default();
    stored.add(&key, Value::decode(&key, &info.encode_to_vec()).unwrap());
    let partition = PartitionBackup {
        partition_id: 101,
        partition_name: "_default".into(),
        collection_id: 100,
        segment_backups: stored.select().segments,
        ..PartitionBackup::default()
    };
    let mut collection = CollectionBackup {
        collection_id: 100,
        db_name: "default".into(),
        collection_name: "birds".into(),
        shards_num: 1,
        schema: Some(schema()),
        partition_backups: vec![partition],
        ..CollectionBackup::default()
    };

    let manifests: BTreeMap<i64, Bytes> = files.get(MANIFEST).map(|bytes| (200, bytes.clone())).into_iter().collect();
    let mut removed = apply_manifests(&mut collection, &manifests);
    let find = |name: &ObjectName| {
        let (path, content) = files.iter().find(|(path, _)| name_in_folder(path) == *name)?;
        Some((path.clone(), content.len() as u64))
    };
    removed.add(remove_incomplete(&mut collection, "3.0.0", &find));
    (collection, removed)
}

pub(crate) fn noise(row: u64) -> u64 {
    (row * 2_654_435_761 % (1 << 32)) >> 8
}

/// One of the long texts.
pub(crate) fn prose(row: u64) -> String {
    let words = (0..60 + row).map(|word| ["heron ", "gull ", "Möwe ", "鳥 "][(noise(row + word) % 4) as usize]);
    format!("{row} {}", words.collect::<String>())
}
