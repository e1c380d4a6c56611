//! The file that a snapshot contains for each segment: the paths of the segment's files and its number of rows.
//!
//! It is one Avro record. Up to the format version 5 in the snapshot's JSON file, the record is bare, and its schema depends
//! on that version. Later ones are in a container with their schema.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use apache_avro::types::Value;
use apache_avro::util::max_allocation_bytes;
use apache_avro::writer::datum::GenericDatumWriter;
use apache_avro::{Schema, Writer, from_value};
use prost::encoding::encode_varint;
use serde::Deserialize;
use serde_json::json;

use super::manifest::{CONTAINER, read_container, read_datum, refuse_unknown_names};
use crate::Error;
use crate::limits::MANIFEST_TEXT_BYTES_MAX;

/// Supported format versions of a snapshot's JSON file; 0 means version 1.
pub(crate) const FORMATS: std::ops::RangeInclusive<i32> = 0..=6;
const FIRST_WITH_CONTAINER: i32 = 6;
/// From this storage version on, rows, text and JSON indexes are listed by a manifest in the segment's folder.
const WITH_MANIFEST: i64 = 3;
/// The level of segments that contain only deletes.
const LEVEL_ZERO: i64 = 1;

/// The fields of all records in a container. Any other may name files, or say that rows do not count.
static KNOWN_NAMES: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    let mut names = BTreeSet::from(["encryption_state", "index_type"].map(String::from));
    collect_names(&schema(FIRST_WITH_CONTAINER - 1), &mut names);
    names
});

/// One segment of a snapshot.
#[derive(Debug)]
pub(crate) struct SegmentFile {
    schema: Schema,
    record: Value,
    /// The marker between the blocks of a container.
    marker: Option<[u8; 16]>,
    segment: Segment,
}

#[derive(Debug, Deserialize)]
struct Segment {
    segment_level: i64,
    num_of_rows: i64,
    storage_version: i64,
    binlog_files: Vec<Logs>,
    deltalog_files: Vec<Logs>,
    statslog_files: Vec<Logs>,
    bm25_statslog_files: Vec<Logs>,
    index_files: Vec<Index>,
    text_index_files: Vec<Statistics>,
    json_key_index_files: Vec<Statistics>,
}

#[derive(Debug, Deserialize)]
struct Logs {
    binlogs: Vec<Log>,
}

#[derive(Debug, Deserialize)]
struct Log {
    log_path: String,
}

#[derive(Debug, Deserialize)]
struct Index {
    index_file_paths: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Statistics {
    stats: Files,
}

#[derive(Debug, Deserialize)]
struct Files {
    files: Vec<String>,
}

impl SegmentFile {
    /// Parses a segment file; `format` is the version in the snapshot's JSON file.
    ///
    /// # Errors
    /// The reason why the file is invalid.
    pub(crate) fn read(bytes: &[u8], format: i32) -> Result<SegmentFile, Error> {
        max_allocation_bytes(MANIFEST_TEXT_BYTES_MAX);
        if !FORMATS.contains(&format) {
            return Err(Error::document(format!("snapshot format {format} is not supported")));
        }
        let (schema, record, marker) = if format >= FIRST_WITH_CONTAINER {
            let (schema, record) = read_container(bytes)?;
            refuse_unknown_names(&record, &|name| KNOWN_NAMES.contains(name))?;
            (schema, record, bytes.last_chunk().copied())
        } else {
            let schema = Schema::parse(schema(format)).map_err(Error::of_document)?;
            let record = read_datum(&schema, bytes)?;
            (schema, record, None)
        };
        let segment = from_value::<Segment>(&record).map_err(Error::of_document)?;
        Ok(SegmentFile { schema, record, marker, segment })
    }

    /// Number of rows, including deleted ones; 0 for an L0 segment.
    pub(crate) fn rows(&self) -> u64 {
        let rows = if self.is_level_zero() { 0 } else { self.segment.num_of_rows };
        u64::try_from(rows).unwrap_or_default()
    }

    /// Whether the segment has only deletes, which apply to other segments.
    pub(crate) fn is_level_zero(&self) -> bool {
        self.segment.segment_level == LEVEL_ZERO
    }

    /// Whether the rows are listed by a manifest in the segment's folder.
    pub(crate) fn has_manifest(&self) -> bool {
        self.segment.storage_version >= WITH_MANIFEST
    }

    /// The files that must exist. For a segment with a manifest, the insert logs are only counters and are not
    /// included, and its logs of deletes have no paths.
    pub(crate) fn files(&self) -> Vec<&str> {
        let Segment { binlog_files, text_index_files, json_key_index_files, .. } = &self.segment;
        let logs = [&self.segment.deltalog_files, &self.segment.statslog_files, &self.segment.bm25_statslog_files];
        let rows = if self.has_manifest() { None } else { Some(binlog_files) };
        let logs = logs.into_iter().chain(rows).flatten().flat_map(|field| &field.binlogs);
        let indexes = self.segment.index_files.iter().flat_map(|index| &index.index_file_paths);
        let statistics = text_index_files.iter().chain(json_key_index_files).filter(|_| !self.has_manifest());
        let statistics = statistics.flat_map(|of_field| &of_field.stats.files);
        let paths = logs.map(|log| &log.log_path).chain(indexes).chain(statistics);
        paths.map(String::as_str).filter(|path| !path.is_empty()).collect()
    }

    /// Encodes the segment with new paths. `place` returns the new path of a file, or `None` to keep it.
    ///
    /// # Errors
    /// The reason why the segment cannot be encoded.
    pub(crate) fn moved(mut self, place: &impl Fn(&str) -> Option<String>) -> Result<Vec<u8>, Error> {
        change(&mut self.record, false, place);
        let encoded = match self.marker {
            Some(marker) => in_container(&self.schema, self.record, marker),
            None => GenericDatumWriter::builder(&self.schema).build().and_then(|to| to.write_value_to_vec(self.record)),
        };
        encoded.map_err(Error::of_document)
    }
}

/// The header has its entries in a fixed order, so that a repeated restore writes the same bytes.
fn in_container(schema: &Schema, record: Value, marker: [u8; 16]) -> apache_avro::AvroResult<Vec<u8>> {
    let mut header = CONTAINER.to_vec();
    let text = serde_json::to_vec(schema).unwrap_or_default();
    let entries: [(&[u8], &[u8]); 2] = [(b"avro.codec", b"null"), (b"avro.schema", &text)];
    // Avro doubles a positive number, and stores the result like protobuf.
    encode_varint(2 * entries.len() as u64, &mut header);
    for part in entries.into_iter().flat_map(|(name, value)| [name, value]) {
        encode_varint(2 * part.len() as u64, &mut header);
        header.extend(part);
    }
    header.push(0);
    header.extend(marker);

    let mut writer = Writer::append_to(schema, header, marker)?;
    writer.append_value(record)?;
    writer.into_inner()
}

/// Replaces all paths in a value.
fn change(value: &mut Value, is_path: bool, place: &impl Fn(&str) -> Option<String>) {
    match value {
        Value::Record(fields) => {
            for (name, value) in fields {
                change(value, matches!(name.as_str(), "log_path" | "index_file_paths" | "files"), place);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| change(item, is_path, place)),
        Value::Union(_, inner) => change(inner, is_path, place),
        Value::String(text) if is_path => *text = place(text).unwrap_or_else(|| std::mem::take(text)),
        _ => {}
    }
}

fn collect_names(schema: &serde_json::Value, names: &mut BTreeSet<String>) {
    names.extend(schema["name"].as_str().map(String::from));
    let parts = schema["fields"].as_array().into_iter().flatten().chain(schema.get("type")).chain(schema.get("items"));
    parts.for_each(|part| collect_names(part, names));
}

/// The Avro schema for a format version.
fn schema(format: i32) -> serde_json::Value {
    type Field = (&'static str, serde_json::Value);
    let record = |name: &str, fields: Vec<Field>| {
        let fields: Vec<_> = fields.into_iter().map(|(name, of)| json!({ "name": name, "type": of })).collect();
        json!({ "type": "record", "name": name, "fields": fields })
    };
    let array = |of: serde_json::Value| json!({ "type": "array", "items": of });
    let longs = |names: &[&'static str]| names.iter().map(|name| (*name, json!("long"))).collect::<Vec<Field>>();
    let text = || json!("string");
    let since = |first: i32, field: Field| (format >= first).then_some(field);

    let position = record(
        "Position",
        vec![("channel_name", text()), ("msg_id", json!("bytes")), ("msg_group", text()), ("timestamp", json!("long"))],
    );
    let mut log = longs(&["entries_num", "timestamp_from", "timestamp_to"]);
    log.push(("log_path", text()));
    log.extend(longs(&["log_size", "log_id", "memory_size"]));
    let logs = longs(&["field_id"])
        .into_iter()
        .chain(since(4, ("child_fields", array(json!("long")))))
        .chain(since(4, ("format", text())))
        .chain([("binlogs", array(record("Log", log)))]);
    let mut index = longs(&["segment_id", "field_id", "index_id", "build_id"]);
    index.extend([
        ("index_name", text()),
        ("index_params", array(record("Pair", vec![("key", text()), ("value", text())]))),
        ("index_file_paths", array(text())),
    ]);
    index.extend(longs(&["serialized_size", "index_version", "num_rows"]));
    index.extend([
        ("current_index_version", json!("int")),
        ("mem_size", json!("long")),
        ("current_scalar_index_version", json!("int")),
    ]);
    index.extend(since(2, ("index_store_path_version", json!("int"))));
    let statistics = |name: &str, more: &[&'static str]| {
        let mut fields = longs(&["field_id", "version"]);
        fields.push(("files", array(text())));
        fields.extend(longs(&["log_size", "memory_size", "build_id"]).into_iter().chain(longs(more)));
        let stats = record(name, fields);
        array(record(&format!("{name}OfField"), vec![("field_id", json!("long")), ("stats", stats)]))
    };

    let mut fields = longs(&["segment_id", "partition_id", "segment_level"]);
    fields.extend([
        ("channel_name", text()),
        ("num_of_rows", json!("long")),
        ("start_position", position),
        ("dml_position", json!("Position")),
        ("storage_version", json!("long")),
        ("is_sorted", json!("boolean")),
    ]);
    fields.extend(since(3, ("commit_timestamp", json!("long"))));
    fields.extend(since(5, ("manifest_has_index", json!("boolean"))));
    fields.extend([
        ("binlog_files", array(record("Logs", logs.collect()))),
        ("deltalog_files", array(json!("Logs"))),
        ("statslog_files", array(json!("Logs"))),
        ("bm25_statslog_files", array(json!("Logs"))),
        ("index_files", array(record("Index", index))),
        ("text_index_files", statistics("Text", &[])),
        ("json_key_index_files", statistics("Json", &["json_key_stats_data_format"])),
    ]);
    record("Segment", fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn long(number: i64) -> Vec<u8> {
        let mut zigzag = ((number << 1) ^ (number >> 63)) as u64;
        let mut bytes = Vec::new();
        while zigzag >= 0x80 {
            bytes.push(zigzag as u8 | 0x80);
            zigzag >>= 7;
        }
        bytes.push(zigzag as u8);
        bytes
    }

    fn text(text: &str) -> Vec<u8> {
        [long(text.len() as i64), text.as_bytes().to_vec()].concat()
    }

    fn many(items: &[Vec<u8>]) -> Vec<u8> {
        if items.is_empty() { long(0) } else { [long(items.len() as i64), items.concat(), long(0)].concat() }
    }

    /// Encodes a record byte by byte, following the documented format.
    fn written(format: i32, storage_version: i64) -> Vec<u8> {
        let numbers = |numbers: &[i64]| numbers.iter().flat_map(|number| long(*number)).collect::<Vec<u8>>();
        let position = [text("by-dev-rootcoord-dml_0"), text("id"), text(""), long(9)].concat();
        let logs = |path: &str| {
            let more = if format >= 4 { [many(&[long(100)]), text("parquet")].concat() } else { Vec::new() };
            let log = [numbers(&[5, 1, 2]), text(path), numbers(&[70, 7, 90])].concat();
            many(&[[long(0), more, many(&[log])].concat()])
        };
        let mut index = numbers(&[3, 101, 500, 600]);
        index.extend([text("vectors"), many(&[[text("dim"), text("4")].concat()])].concat());
        index.extend(many(&[text("files/index_files/600/1/2/3/HNSW")]));
        index.extend(numbers(&[80, 1, 5, 6, 90, 2]));
        index.extend(if format >= 2 { long(1) } else { Vec::new() });
        let statistics = |file: &str, more: &[i64]| {
            many(&[[numbers(&[102, 102, 1]), many(&[text(file)]), numbers(&[10, 20, 700]), numbers(more)].concat()])
        };
        [
            numbers(&[3, 2, 2]),
            text("by-dev-rootcoord-dml_0_1v0"),
            long(5),
            position.clone(),
            position,
            long(storage_version),
            vec![1],
            if format >= 3 { long(0) } else { Vec::new() },
            if format >= 5 { vec![0] } else { Vec::new() },
            logs("files/insert_log/1/2/3/0/7"),
            logs(if storage_version < WITH_MANIFEST { "files/delta_log/1/2/3/8" } else { "" }),
            many(&[]),
            many(&[]),
            many(&[index]),
            statistics("files/text_log/700/1/1/2/3/102/meta.json_0", &[]),
            statistics("files/json_stats/2/702/1/1/2/3/104/i_0", &[2]),
        ]
        .concat()
    }

    #[test]
    fn every_format_is_read_and_moved() {
        for format in FORMATS {
            let mut bytes = written(format, 2);
            if format >= FIRST_WITH_CONTAINER {
                let bare = SegmentFile::read(&bytes, FIRST_WITH_CONTAINER - 1).unwrap();
                bytes = in_container(&bare.schema, bare.record, [7; 16]).unwrap();
            }
            let file = SegmentFile::read(&bytes, format).unwrap();
            assert_eq!((file.rows(), file.files().len()), (5, 5), "format {format}");
            let same = SegmentFile::read(&bytes, format).unwrap().moved(&|_| None).unwrap();
            assert_eq!(same, bytes, "format {format}");
            let moved = file.moved(&|path| Some(path.replacen("files/", "other/root/", 1))).unwrap();
            let moved = SegmentFile::read(&moved, format).unwrap();
            assert!(moved.files().iter().all(|path| path.starts_with("other/root/")), "{:?}", moved.files());
            assert_eq!(moved.rows(), 5);
        }
    }

    #[test]
    fn with_a_manifest_the_logs_of_rows_and_deletes_name_nothing() {
        let file = SegmentFile::read(&written(4, 3), 4).unwrap();
        assert!(file.has_manifest());
        assert_eq!(file.files(), ["files/index_files/600/1/2/3/HNSW"]);
    }

    #[test]
    fn a_container_with_an_unknown_field_is_refused() {
        let mut later = schema(5);
        later["fields"].as_array_mut().unwrap().push(json!({ "name": "hidden_rows", "type": "long" }));
        let later = Schema::parse(later).unwrap();
        let read = |hidden_rows| {
            let record = read_datum(&later, &[written(5, 2), long(hidden_rows)].concat()).unwrap();
            SegmentFile::read(&in_container(&later, record, [7; 16]).unwrap(), 6)
        };

        assert!(read(0).is_ok());
        assert!(read(3).unwrap_err().cause.contains("hidden_rows"));
    }

    #[test]
    fn what_is_none_is_reported() {
        let bytes = written(4, 2);
        assert!(SegmentFile::read(&bytes[..bytes.len() - 1], 4).is_err());
        assert!(SegmentFile::read(&[&bytes[..], b"x"].concat(), 4).unwrap_err().cause.contains("1 extra bytes"));
        assert!(SegmentFile::read(&bytes, 7).unwrap_err().cause.contains("format 7"));
        assert!(SegmentFile::read(b"", 4).is_err());
    }
}
