//! The objects referenced by a single value: of a segment, its logs, an index or a snapshot.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::data::object::{
    Document, IndexBuild, Listed, ObjectName, ObjectRoot, StatsBuild, is_full_stats_path, is_safe_path,
};
use crate::ids::{BuildId, FieldId, LogId, SegmentPath};
use crate::metadata::key::LogKind;
use crate::metadata::segment::list_inline_logs;
use crate::metadata::value::INDEX_FINISHED;
use crate::proto;

pub(super) type Named = Result<Vec<(ObjectName, Option<u64>)>, Unnamed>;

/// Why the objects of a value cannot be named.
#[derive(Debug, Error)]
pub(crate) enum Unnamed {
    /// The value has a form that is not known. Its objects are somewhere below the root path.
    #[error("{0}")]
    Form(String),
    /// The object has a path that cannot be archived, however the object is found.
    #[error("{0}")]
    Path(String),
}

/// The JSON with which Milvus refers to a manifest: the `manifest_path` of a segment.
#[derive(Serialize, Deserialize)]
pub(crate) struct Manifest {
    /// Not positive while the segment has no files.
    #[serde(default = "first_version")]
    pub(crate) ver: i64,
    pub(crate) base_path: String,
}

fn first_version() -> i64 {
    1
}

impl Unnamed {
    /// The path of a file without rows makes no point in time incomplete. Everything else is archived, with a warning.
    pub(super) fn without_rows(self) -> Self {
        Self::Form(self.to_string())
    }
}

/// Objects referenced by a segment's own value: logs in old values, text and JSON indexes, and the manifest of storage
/// version 3.
pub(super) fn of_segment(path: SegmentPath, segment: &proto::SegmentInfo, at: &ObjectRoot) -> Named {
    let mut named = Vec::new();
    for (kind, logs) in list_inline_logs(segment) {
        named.extend(of_logs(kind, path, logs, at)?);
    }
    let manifest = manifest(&segment.manifest_path, at)?;
    let name_file = |index: &str, field: i64, file: &str, of_build: &dyn Fn(Box<str>) -> ObjectName| match &manifest {
        _ if is_full_stats_path(file) => written_statistics(file, at),
        None => safe(file).map(of_build).map_err(Unnamed::without_rows),
        // With a manifest, text and JSON index files without a folder are in the segment's folder.
        Some(manifest) => {
            let path = manifest.path(at);
            let folder = path.rsplit_once("/_metadata/").map(|(folder, _)| folder).unwrap_or_default();
            safe(&format!("{folder}/_stats/{index}.{field}/{file}"))
                .map(|path| ObjectName::Listed(Listed::Statistics, path))
        }
    };
    for (field, text) in &segment.text_stats_logs {
        let build = BuildId(text.build_id);
        let version = text.version;
        let build = StatsBuild { segment: path, field: FieldId(*field), build, version };
        for file in &text.files {
            named.push((name_file("text_index", *field, file, &|file| ObjectName::TextIndex(build, file))?, None));
        }
    }
    for (field, json) in &segment.json_key_stats {
        let build = BuildId(json.build_id);
        let version = json.version;
        let build = StatsBuild { segment: path, field: FieldId(*field), build, version };
        // Data format 1 uses the same paths as the original one.
        let format = (json.data_format > 1).then_some(json.data_format);
        let of_build = |file| ObjectName::JsonStats(format, build, file);
        for file in &json.files {
            named.push((name_file("json_stats", *field, file, &of_build)?, None));
        }
    }
    named.extend(manifest.map(|manifest| (manifest, None)));
    Ok(named)
}

/// The log objects of one field, named by log ID or, in values older than Milvus 2.2, by path.
pub(super) fn of_logs(kind: LogKind, path: SegmentPath, logs: &proto::FieldBinlog, at: &ObjectRoot) -> Named {
    let field = if kind == LogKind::Delta { FieldId(0) } else { FieldId(logs.field_id) };
    let one = |log: &proto::Binlog| {
        let size = u64::try_from(log.log_size).ok().filter(|size| *size > 0 && is_length(kind, logs, log));
        let name = match (log.log_path.as_str(), log.log_id) {
            ("", 0) => return Err(Unnamed::Form("a log has neither an ID nor a path".to_owned())),
            ("", id) => ObjectName::Log(kind, path, field, LogId(id)),
            (full, _) => written(full, at)?,
        };
        Ok((name, size))
    };
    logs.binlogs.iter().map(one).collect()
}

/// Whether `log_size` is likely to be the size of the object, so that another size is a reason to read the object.
///
/// For flushed insert logs, Milvus 2.3 stores the size in memory there; for compacted ones, the object's size. Newer
/// releases store the size in memory separately; if both are equal, the object's size was unknown. For column groups
/// (storage version 2) the meaning varies between releases.
fn is_length(kind: LogKind, logs: &proto::FieldBinlog, log: &proto::Binlog) -> bool {
    match log.memory_size {
        0 => kind != LogKind::Insert,
        in_memory => in_memory != log.log_size && logs.child_fields.is_empty(),
    }
}

pub(super) fn of_index(path: SegmentPath, build: BuildId, index: &proto::SegmentIndex) -> Named {
    if index.state != INDEX_FINISHED {
        return Ok(Vec::new());
    }
    let collection_first = match index.index_store_path_version {
        0 => false,
        1 => true,
        other => return Err(Unnamed::Form(format!("index path version {other} is not supported"))),
    };
    let build = IndexBuild { segment: path, build, version: index.index_version, collection_first };
    index
        .index_file_keys
        .iter()
        .map(|file| Ok((ObjectName::IndexFile(build, safe(file).map_err(Unnamed::without_rows)?), None)))
        .collect()
}

/// The metadata file of a complete snapshot, which lists its other files.
pub(super) fn of_snapshot(snapshot: &proto::SnapshotInfo, at: &ObjectRoot) -> Named {
    match written(&snapshot.location, at)? {
        ObjectName::AsWritten(file) => Ok(vec![(ObjectName::Document(Document::Snapshot, file), None)]),
        _ => Err(Unnamed::Form(format!("`{}` is not a snapshot file", snapshot.location))),
    }
}

/// The manifest named in a segment's value, or `None` if the segment has no manifest or no rows yet.
pub(crate) fn manifest(json: &str, at: &ObjectRoot) -> Result<Option<ObjectName>, Unnamed> {
    if json.is_empty() {
        return Ok(None);
    }
    let Manifest { base_path, ver } =
        serde_json::from_str(json).map_err(|e| Unnamed::Form(format!("manifest path: {e}")))?;
    if ver <= 0 {
        return Ok(None);
    }
    let path = format!("{}/_metadata/manifest-{ver}.avro", base_path.trim_end_matches('/'));
    // With local storage, Milvus writes new segments below `minio.rootPath`, which is then a folder below the local
    // root.
    let path =
        if at.is_folder() && !path.starts_with('/') { safe(&path)? } else { written(&path, at)?.path(at).into() };
    Ok(Some(ObjectName::Document(Document::Manifest, path)))
}

/// Converts a path written by Milvus to an object, relative to the bucket or folder.
pub(crate) fn written(path: &str, at: &ObjectRoot) -> Result<ObjectName, Unnamed> {
    let below = at.strip(path);
    let relative = if at.prefix().is_empty() { below } else { Some(path.trim_start_matches('/')) };
    let relative =
        relative.ok_or_else(|| Unnamed::Path(format!("`{path}` is not under the root path of the objects")))?;
    let relative = safe(relative)?;
    Ok(below.and_then(ObjectName::parse_log).unwrap_or(ObjectName::AsWritten(relative)))
}

/// Like `written`, for a text index or JSON statistics. With local storage, their path may be a relative one.
fn written_statistics(path: &str, at: &ObjectRoot) -> Result<ObjectName, Unnamed> {
    written(path, at).or_else(|_| safe(path).map(ObjectName::AsWritten)).map_err(Unnamed::without_rows)
}

pub(crate) fn safe(name: &str) -> Result<Box<str>, Unnamed> {
    if !is_safe_path(name) {
        return Err(Unnamed::Path(format!("`{}` is not a valid path", name.escape_debug())));
    }
    Ok(name.into())
}
