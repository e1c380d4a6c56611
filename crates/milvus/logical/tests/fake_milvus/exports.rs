//! Snapshot exports of the fake Milvus, as in 3.0.1: exported to a bucket and restored from there.

use std::collections::BTreeMap;

use eyrie_api::milvus as pb;
use eyrie_milvus_formats::salvage::PrimaryKey;
use futures::TryStreamExt;
use serde_json::{Value, json};
use tonic::{Response, Status};

use super::{Answer, Collection, FakeMilvus, ok};

/// State of snapshots and exports.
#[derive(Default)]
pub(super) struct Exports {
    /// By collection and name; the value is the number of drops still to be rejected because an export uses the
    /// snapshot.
    snapshots: BTreeMap<(String, String), u32>,
    exports: BTreeMap<i64, pb::ExportSnapshotInfo>,
    restores: BTreeMap<i64, pb::RestoreSnapshotInfo>,
    is_denied: bool,
}

fn refused(reason: &str) -> pb::Status {
    pb::Status { error_code: 1, code: 5, reason: reason.into(), ..ok() }
}

impl FakeMilvus {
    /// Snapshots that were not dropped.
    pub(crate) fn snapshots(&self) -> Vec<String> {
        let state = self.state.lock().unwrap();
        state.exports.snapshots.keys().map(|(collection, name)| format!("{collection}/{name}")).collect()
    }

    /// Takes the privilege to export from all users.
    pub(crate) fn denies_exports(&self) {
        self.state.lock().unwrap().exports.is_denied = true;
    }

    pub(super) fn create_snapshot_now(&self, request: pb::CreateSnapshotRequest) -> pb::Status {
        let mut state = self.state.lock().unwrap();
        let key = (request.collection_name, request.name);
        if state.exports.snapshots.contains_key(&key) {
            return refused("snapshot name already exists");
        }
        state.exports.snapshots.insert(key, 0);
        ok()
    }

    pub(super) fn drop_snapshot_now(&self, request: pb::DropSnapshotRequest) -> pb::Status {
        let mut state = self.state.lock().unwrap();
        let key = (request.collection_name, request.name);
        match state.exports.snapshots.get_mut(&key) {
            Some(0) | None => {
                state.exports.snapshots.remove(&key);
                ok()
            }
            Some(held) => {
                *held -= 1;
                refused("snapshot is pinned")
            }
        }
    }

    /// Copies the files of a collection to the requested URL as a self-contained bundle.
    pub(super) async fn export_now(&self, request: pb::ExportSnapshotRequest) -> Result<i64, pb::Status> {
        let collection = self.find(&request.collection_name)?;
        let target =
            request.target_s3_path.strip_prefix("s3://a-bucket/").ok_or_else(|| refused("a foreign address"))?;
        let job = self.id();
        let snapshot = self.id();
        let root = format!("{target}/exports/{job}");
        let below = |key: &str| key.strip_prefix("files/").unwrap().to_owned();
        let mut files = 0;
        let mut bytes = 0;
        let mut segments = Vec::new();
        for info in &collection.segments {
            let mut logs = [Vec::new(), Vec::new()];
            for (kind, logs) in ["insert_log", "delta_log"].into_iter().zip(&mut logs) {
                let folder = format!("{kind}/{}/{}/{}/", info.collection_id, info.partition_id, info.segment_id);
                for entry in self.bucket.list(&folder).try_collect::<Vec<_>>().await.unwrap() {
                    let content = self.bucket.read(&entry.key).await.unwrap();
                    (files, bytes) = (files + 1, bytes + content.len() as i64);
                    let place = format!("{root}/files/{}", entry.key);
                    self.bucket.put(&below(&place), content).await.unwrap();
                    logs.push(place);
                }
            }
            let place = format!("{root}/snapshots/{}/manifests/{snapshot}/{}.avro", collection.id, info.segment_id);
            self.bucket.put(&below(&place), segment_file(info, &logs)).await.unwrap();
            segments.push(place);
        }
        let place = format!("{root}/snapshots/{}/metadata/{snapshot}.json", collection.id);
        let location = format!("s3://a-bucket/{place}");
        let description = json!({
            "format_version": 4, "snapshot_info": { "id": snapshot.to_string(), "s3_location": location },
            "manifest_list": segments, "layout": 2, "rows": collection.rows, "name": request.collection_name,
        });
        self.bucket.put(&below(&place), description.to_string()).await.unwrap();
        let info = pb::ExportSnapshotInfo {
            job_id: job,
            state: 3,
            progress: 100,
            total_files: files,
            copied_files: files,
            total_bytes: bytes,
            snapshot_metadata_uri: location,
            ..Default::default()
        };
        let mut state = self.state.lock().unwrap();
        state.exports.exports.insert(job, info);
        *state.exports.snapshots.get_mut(&(request.collection_name, request.name)).unwrap() = 2;
        Ok(job)
    }

    pub(super) fn export_state(&self, job: i64) -> Answer<pb::GetExportSnapshotStateResponse> {
        if self.state.lock().unwrap().exports.is_denied {
            return Err(Status::permission_denied("PrivilegeExportSnapshot: permission deny"));
        }
        let info = self.state.lock().unwrap().exports.exports.get(&job).cloned();
        let status = if info.is_some() { ok() } else { refused("no such job") };
        Ok(Response::new(pb::GetExportSnapshotStateResponse { status: Some(status), info }))
    }

    /// Creates a collection from an export, including its rows.
    pub(super) async fn restore_now(&self, request: pb::RestoreExternalSnapshotRequest) -> Result<i64, pb::Status> {
        let name = request.target_collection_name;
        if self.find(&name).is_ok() {
            return Err(refused("collection already exists"));
        }
        let key = request.snapshot_metadata_uri.strip_prefix("s3://a-bucket/files/");
        let key = key.ok_or_else(|| refused("a foreign address"))?;
        let description = self.bucket.read(key).await.map_err(|error| refused(&error.to_string()))?;
        let description: Value = serde_json::from_slice(&description).unwrap();
        let source = self.find(description["name"].as_str().unwrap()).map(|source| source.schema).unwrap_or_default();
        let id = self.id();
        let partition = self.id();
        let job = self.id();
        let rows = description["rows"].as_i64().unwrap() - i64::from(self.state.lock().unwrap().compacts_deletes);
        let partitions = vec![("_default".to_owned(), partition)];
        let came = (0..rows).map(|key| (PrimaryKey::Number(key), 0)).collect();
        let collection = Collection { id, schema: source, partitions, rows, came, ..Collection::default() };
        let mut state = self.state.lock().unwrap();
        state.collections.insert(name, collection);
        state.exports.restores.insert(job, pb::RestoreSnapshotInfo { state: 3, progress: 100, ..Default::default() });
        Ok(job)
    }

    pub(super) fn restore_state(&self, job: i64) -> Answer<pb::GetRestoreSnapshotStateResponse> {
        let info = self.state.lock().unwrap().exports.restores.get(&job).cloned();
        let info = info.ok_or_else(|| Status::not_found("no such job"))?;
        Ok(Response::new(pb::GetRestoreSnapshotStateResponse { status: Some(ok()), info: Some(info) }))
    }
}

/// The file of one segment: an Avro record of format version 4 without a container.
fn segment_file(info: &pb::PersistentSegmentInfo, [inserts, deletes]: &[Vec<String>; 2]) -> Vec<u8> {
    let long = |number: i64| {
        let mut zigzag = ((number << 1) ^ (number >> 63)) as u64;
        let mut bytes = Vec::new();
        while zigzag >= 0x80 {
            bytes.push(zigzag as u8 | 0x80);
            zigzag >>= 7;
        }
        bytes.push(zigzag as u8);
        bytes
    };
    let text = |text: &str| [long(text.len() as i64), text.as_bytes().to_vec()].concat();
    let many = |items: &[Vec<u8>]| match items {
        [] => long(0),
        items => [long(items.len() as i64), items.concat(), long(0)].concat(),
    };
    let position = [text(""), text(""), text(""), long(0)].concat();
    let log = |path: &String| [long(1), long(0), long(0), text(path), long(1), long(1), long(1)].concat();
    let logs = |paths: &[String]| {
        let all: Vec<_> = paths.iter().map(log).collect();
        many(&[[long(0), many(&[]), text("parquet"), many(&all)].concat()])
    };
    [
        [info.segment_id, info.partition_id, if inserts.is_empty() { 1 } else { 2 }]
            .iter()
            .flat_map(|number| long(*number))
            .collect(),
        text("by-dev-rootcoord-dml_0_1v0"),
        long(info.num_rows),
        position.clone(),
        position,
        long(2),
        vec![1],
        long(0),
        logs(inserts),
        logs(deletes),
        [many(&[]), many(&[]), many(&[]), many(&[]), many(&[])].concat(),
    ]
    .concat()
}
