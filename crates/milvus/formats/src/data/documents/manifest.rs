//! The manifest of a segment with storage version 3: an Avro file that lists all files of one version of the segment.
//!
//! ```text
//! <folder>/_metadata/manifest-7.avro ─▶ <folder>/_data/…    rows
//!                                       <folder>/_delta/…   deletes
//!                                       <folder>/_stats/…   Bloom filters, text and JSON indexes
//!                                       <folder>/_index/…   indexes
//!                                       <folder>/../lobs/…  large text values, shared by several segments
//!                                       s3://…              rows of an external collection, in another bucket
//! ```
//! Each manifest is complete. Early releases wrote a bare Avro record, newer ones write an object container file with
//! its schema.

use std::collections::{BTreeMap, BTreeSet};

use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::types::Value;
use apache_avro::util::max_allocation_bytes;
use apache_avro::{Reader, Schema, from_value};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::Contents;
use crate::Error;
use crate::data::object::{Listed, ObjectName, ObjectRoot};
use crate::limits::MANIFEST_TEXT_BYTES_MAX;
use crate::metadata::references::named::{safe, written};

/// Magic bytes of an Avro object container file.
pub(super) const CONTAINER: &[u8] = b"Obj\x01";
/// Magic number of a bare record, which is followed by the format version.
const BARE_MAGIC: i32 = 0x4D49_4C56;
const BARE_VERSIONS: std::ops::RangeInclusive<i32> = 1..=5;
/// The fields of all records in a manifest. Any other may name files, or say that rows do not count.
const KNOWN_NAMES: &[&str] = &[
    "column_groups",
    "columns",
    "files",
    "path",
    "start_index",
    "end_index",
    "properties",
    "metadata",
    "format",
    "delta_logs",
    "type",
    "num_entries",
    "stats",
    "paths",
    "indexes",
    "column_name",
    "index_type",
    "lob_files",
    "field_id",
    "total_rows",
    "valid_rows",
    "file_size_bytes",
    "index_file_keys",
    // The releases after Milvus 3.0 have these too, which only describe files.
    "file_size",
    "memory_size",
    "total_bytes",
    "summary",
    "file_size_missing_mask",
    "memory_size_missing_mask",
    "index_name",
    "index_id",
    "build_id",
    "index_version",
    "num_rows",
    "serialized_size",
    "mem_size",
    "current_index_version",
    "current_scalar_index_version",
    "index_store_path_version",
];

#[derive(Deserialize)]
struct Manifest<S> {
    column_groups: Vec<ColumnGroup>,
    delta_logs: Vec<File>,
    stats: BTreeMap<String, S>,
    #[serde(default)]
    indexes: Vec<File>,
    #[serde(default)]
    lob_files: Vec<File>,
}

#[derive(Deserialize)]
struct ColumnGroup {
    files: Vec<File>,
}

#[derive(Deserialize)]
struct File {
    path: String,
    /// After Milvus 3.0, the `path` of an index is a folder with these files.
    #[serde(default)]
    index_file_keys: Vec<String>,
}

impl File {
    fn into_paths(self) -> Vec<String> {
        if self.index_file_keys.is_empty() {
            return vec![self.path];
        }
        self.index_file_keys.iter().map(|name| format!("{}/{name}", self.path)).collect()
    }
}

#[derive(Deserialize)]
struct Statistics {
    paths: Vec<String>,
}

impl From<Statistics> for Vec<String> {
    fn from(statistics: Statistics) -> Vec<String> {
        statistics.paths
    }
}

/// Parses the objects listed by a manifest.
pub(super) fn read(path: &str, bytes: &[u8], at: &ObjectRoot) -> Result<Contents, Error> {
    // Before format 3, statistics are plain lists of paths.
    let with_lists = |error: Error| read_record::<Manifest<Vec<String>>>(bytes).map(files).map_err(|_| error);
    let files = read_record::<Manifest<Statistics>>(bytes).map(files).or_else(with_lists)?;
    let mut contents = Contents::default();
    let mut seen = BTreeSet::new();
    for (listed, file) in files {
        if let Some(address) = foreign_folder(&file) {
            contents.foreign.insert(address);
            continue;
        }
        let place = locate(path, listed, &file, at)?;
        if seen.insert(place.clone()) {
            contents.objects.push(ObjectName::Listed(listed, place));
        }
    }
    Ok(contents)
}

/// The path of a file that the manifest at `path` lists, relative to the bucket.
pub(super) fn locate(path: &str, listed: Listed, file: &str, at: &ObjectRoot) -> Result<Box<str>, Error> {
    let (folder, _) =
        path.rsplit_once("/_metadata/").ok_or_else(|| Error::document(format!("`{path}` is not a manifest path")))?;
    let place = if file.starts_with('/') {
        written(file, at)?.path(at)
    } else {
        normal(&format!("{folder}/{}/{file}", listed.folder()))?
    };
    Ok(safe(&place)?)
}

/// Decodes the one record of a manifest, with or without a container.
pub(super) fn read_record<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    // Prevents large allocations for corrupt lengths. This is a global setting; only the first call has an effect.
    max_allocation_bytes(MANIFEST_TEXT_BYTES_MAX);
    let record = if bytes.starts_with(CONTAINER) { read_container(bytes)?.1 } else { bare(bytes)? };
    let is_known = |name: &str| KNOWN_NAMES.contains(&name);
    refuse_unknown_names(&record, &is_known)?;
    from_value::<T>(&record).map_err(Error::of_document)
}

/// Fails if a field of a record, at any depth, is not empty and has none of the known names.
pub(super) fn refuse_unknown_names(record: &Value, is_known: &dyn Fn(&str) -> bool) -> Result<(), Error> {
    let Some(name) = find_unknown_name(record, is_known) else { return Ok(()) };
    Err(Error::document(format!("this release does not know its field `{}`", name.escape_debug())))
}

fn find_unknown_name<'v>(value: &'v Value, is_known: &dyn Fn(&str) -> bool) -> Option<&'v str> {
    let search = |inner| find_unknown_name(inner, is_known);
    let is_empty = |value: &Value| match value {
        Value::Null | Value::Boolean(false) | Value::Int(0) | Value::Long(0) => true,
        Value::String(text) => text.is_empty(),
        Value::Bytes(bytes) => bytes.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Map(entries) => entries.is_empty(),
        Value::Union(_, inner) => **inner == Value::Null,
        _ => false,
    };
    match value {
        Value::Record(fields) => fields.iter().find_map(|(name, value)| match is_known(name) {
            true => search(value),
            false => (!is_empty(value)).then_some(name.as_str()),
        }),
        Value::Array(items) => items.iter().find_map(search),
        Value::Map(entries) => entries.values().find_map(search),
        Value::Union(_, inner) => search(inner),
        _ => None,
    }
}

/// Decodes a container with one record.
pub(super) fn read_container(bytes: &[u8]) -> Result<(Schema, Value), Error> {
    let mut records = Reader::new(bytes).map_err(Error::of_document)?;
    let manifest =
        records.next().ok_or_else(|| Error::document("the file contains no record"))?.map_err(Error::of_document)?;
    match records.next() {
        None => Ok((records.writer_schema().clone(), manifest)),
        Some(_) => Err(Error::document("the file contains more than one record")),
    }
}

fn bare(mut bytes: &[u8]) -> Result<Value, Error> {
    let number = Schema::Int;
    let reader = GenericDatumReader::builder(&number).build().map_err(Error::of_document)?;
    let magic: i32 = reader.read_deser(&mut bytes).map_err(|_| Error::document("the file is not an Avro file"))?;
    if magic != BARE_MAGIC {
        return Err(Error::document("the file is not an Avro file"));
    }
    let version: i32 = reader.read_deser(&mut bytes).map_err(Error::of_document)?;
    if !BARE_VERSIONS.contains(&version) {
        return Err(Error::document(format!("format {version} is not supported")));
    }
    let schema = Schema::parse(bare_schema(version)).map_err(Error::of_document)?;
    read_datum(&schema, bytes)
}

/// Decodes a bare record, which must take all bytes.
pub(super) fn read_datum(schema: &Schema, mut bytes: &[u8]) -> Result<Value, Error> {
    let reader = GenericDatumReader::builder(schema).build().map_err(Error::of_document)?;
    let record = reader.read_value(&mut bytes).map_err(Error::of_document)?;
    if !bytes.is_empty() {
        return Err(Error::document(format!("there are {} extra bytes after the record", bytes.len())));
    }
    Ok(record)
}

fn files<S: Into<Vec<String>>>(manifest: Manifest<S>) -> Vec<(Listed, String)> {
    let all =
        |listed: Listed, files: Vec<File>| files.into_iter().flat_map(File::into_paths).map(move |path| (listed, path));
    let rows = manifest.column_groups.into_iter().flat_map(|group| all(Listed::Rows, group.files));
    let stats = manifest.stats.into_values().flat_map(Into::into).map(|path| (Listed::Statistics, path));
    rows.chain(all(Listed::Deletes, manifest.delta_logs))
        .chain(stats)
        .chain(all(Listed::Index, manifest.indexes))
        .chain(all(Listed::LongText, manifest.lob_files))
        .collect()
}

/// The schema of a bare record; each version adds fields to the previous one.
fn bare_schema(version: i32) -> serde_json::Value {
    let record = |name: &str, fields: &[(&str, serde_json::Value)]| {
        let fields: Vec<_> = fields.iter().map(|(name, of)| json!({ "name": name, "type": of })).collect();
        json!({ "type": "record", "name": name, "fields": fields })
    };
    let array = |of: serde_json::Value| json!({ "type": "array", "items": of });
    let map = |of: serde_json::Value| json!({ "type": "map", "values": of });
    let text = json!("string");
    let long = json!("long");
    let texts = array(json!("string"));
    let more = if version < 4 { ("metadata", json!("bytes")) } else { ("properties", map(text.clone())) };
    let file = [("path", text.clone()), ("start_index", long.clone()), ("end_index", long.clone()), more];
    let group = [("columns", texts.clone()), ("files", array(record("File", &file))), ("format", text.clone())];
    let deletes = [("path", text.clone()), ("type", json!("int")), ("num_entries", long.clone())];
    let statistics = record("Statistics", &[("paths", texts.clone()), ("metadata", map(text.clone()))]);
    let mut fields = vec![
        ("column_groups", array(record("ColumnGroup", &group))),
        ("delta_logs", array(record("DeltaLog", &deletes))),
        ("stats", map(if version < 3 { texts } else { statistics })),
    ];
    if version >= 2 {
        let index = ["column_name", "index_type", "path"].map(|name| (name, text.clone()));
        let index: Vec<_> = index.into_iter().chain([("properties", map(text.clone()))]).collect();
        fields.push(("indexes", array(record("Index", &index))));
    }
    if version >= 5 {
        let numbers = ["field_id", "total_rows", "valid_rows", "file_size_bytes"].map(|name| (name, long.clone()));
        let long_text: Vec<_> = [("path", text)].into_iter().chain(numbers).collect();
        fields.push(("lob_files", array(record("LobFile", &long_text))));
    }
    record("Manifest", &fields)
}

/// The folder of an external file, without credentials and query parameters. `None` if this is a plain path.
pub(crate) fn foreign_folder(path: &str) -> Option<String> {
    let (scheme, rest) = path.split_once("://")?;
    let rest = rest.split(['?', '#']).next().unwrap_or_default();
    let (host, below) = rest.split_once('/').unwrap_or((rest, ""));
    let host = host.rsplit('@').next().unwrap_or_default();
    let folder = below.rsplit_once('/').map_or(String::new(), |(folder, _)| format!("{folder}/"));
    Some(format!("{scheme}://{host}/{folder}"))
}

/// Resolves `..` within the bucket.
fn normal(path: &str) -> Result<String, Error> {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop().ok_or_else(|| {
                    Error::document(format!("the path `{}` leads out of the bucket", path.escape_debug()))
                })?;
            }
            part => parts.push(part),
        }
    }
    Ok(parts.join("/"))
}

#[cfg(test)]
mod tests {
    use apache_avro::types::Value;
    use apache_avro::writer::datum::GenericDatumWriter;
    use apache_avro::{Schema, Writer};
    use proptest::prelude::*;

    use super::*;

    const PATH: &str = "files/insert_log/1/2/3/_metadata/manifest-7.avro";

    fn text(text: &str) -> Value {
        Value::String(text.into())
    }

    fn record(fields: Vec<(&str, Value)>) -> Value {
        Value::Record(fields.into_iter().map(|(name, value)| (name.into(), value)).collect())
    }

    /// Builds a manifest with all fields of a format version.
    fn manifest(version: i32, rows: &str) -> Value {
        let long = || Value::Long(1);
        let texts = |some: &[&str]| Value::Array(some.iter().map(|one| text(one)).collect());
        let map = |entries: Vec<(&str, Value)>| {
            Value::Map(entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
        };
        let more = match version {
            ..4 => ("metadata", Value::Bytes(vec![0, 1])),
            _ => ("properties", map(vec![("etag", text("x"))])),
        };
        let file = record(vec![("path", text(rows)), ("start_index", long()), ("end_index", long()), more]);
        let group = record(vec![
            ("columns", texts(&["100"])),
            ("files", Value::Array(vec![file])),
            ("format", text("parquet")),
        ]);
        let deletes = record(vec![("path", text("41")), ("type", Value::Int(0)), ("num_entries", long())]);
        let paths = texts(&["bloom_filter.100/1"]);
        let stats = if version < 3 { paths } else { record(vec![("paths", paths), ("metadata", map(vec![]))]) };
        let mut fields = vec![
            ("column_groups", Value::Array(vec![group])),
            ("delta_logs", Value::Array(vec![deletes])),
            ("stats", map(vec![("bloom_filter.100", stats)])),
        ];
        if version >= 2 {
            let index = [("column_name", text("a")), ("index_type", text("b")), ("path", text("i/1"))];
            let index = record(index.into_iter().chain([("properties", map(vec![]))]).collect());
            fields.push(("indexes", Value::Array(vec![index])));
        }
        if version >= 5 {
            let numbers = ["field_id", "total_rows", "valid_rows", "file_size_bytes"].map(|name| (name, long()));
            let long_text = record([("path", text("102/_data/a.vx"))].into_iter().chain(numbers).collect());
            fields.push(("lob_files", Value::Array(vec![long_text])));
        }
        record(fields)
    }

    fn container(rows: &str) -> Vec<u8> {
        let schema = Schema::parse(bare_schema(5)).unwrap();
        let mut writer = Writer::new(&schema, Vec::new()).unwrap();
        writer.append_value(manifest(5, rows)).unwrap();
        writer.into_inner().unwrap()
    }

    fn bare_file(version: i32) -> Vec<u8> {
        let schema = Schema::parse(bare_schema(version)).unwrap();
        let number = |number: i32| {
            GenericDatumWriter::builder(&Schema::Int).build().unwrap().write_value_to_vec(Value::Int(number)).unwrap()
        };
        let body = GenericDatumWriter::builder(&schema).build().unwrap();
        [number(BARE_MAGIC), number(version), body.write_value_to_vec(manifest(version, "a.parquet")).unwrap()].concat()
    }

    fn names(contents: &Contents) -> Vec<String> {
        contents.objects.iter().map(|name| name.path(&ObjectRoot::bucket("files"))).collect()
    }

    const FILES: [&str; 5] = [
        "files/insert_log/1/2/3/_data/a.parquet",
        "files/insert_log/1/2/3/_delta/41",
        "files/insert_log/1/2/3/_stats/bloom_filter.100/1",
        "files/insert_log/1/2/3/_index/i/1",
        "files/insert_log/1/2/lobs/102/_data/a.vx",
    ];

    #[test]
    fn every_format_lists_its_files() {
        let at = ObjectRoot::bucket("files");
        assert_eq!(names(&read(PATH, &container("a.parquet"), &at).unwrap()), FILES);
        for (version, files) in [(1, 3), (2, 4), (3, 4), (4, 4), (5, 5)] {
            assert_eq!(names(&read(PATH, &bare_file(version), &at).unwrap()), FILES[..files], "version {version}");
        }
    }

    #[test]
    fn rows_elsewhere_are_named_by_their_folder_and_without_secrets() {
        let at = ObjectRoot::bucket("files");
        for (file, folder) in [
            ("s3://lake/birds/part-0.parquet", "s3://lake/birds/"),
            ("https://key:secret@lake:9000/a.parquet?token=x", "https://lake:9000/"),
        ] {
            let contents = read(PATH, &container(file), &at).unwrap();
            assert_eq!(contents.foreign, BTreeSet::from([folder.to_owned()]));
            assert_eq!(names(&contents), FILES[1..]);
        }
        let contents = read(PATH, &container("/other/a.parquet"), &at).unwrap();
        assert_eq!(names(&contents)[0], "other/a.parquet");
    }

    #[test]
    fn what_is_no_manifest_is_an_error() {
        let at = ObjectRoot::bucket("files");
        let newer = [bare_file(5)[..5].to_vec(), vec![12]].concat();
        let lead_out = container("../../../../../../../../etc/passwd");
        let cut = &container("a.parquet")[..200];
        for (bytes, why) in [
            (&b""[..], "not an Avro file"),
            (b"{}", "not an Avro file"),
            (&newer, "format 6"),
            (&lead_out, "leads out of the bucket"),
            (cut, ""),
        ] {
            let error = read(PATH, bytes, &at).unwrap_err();
            assert!(error.cause.contains(why), "{error}");
        }
    }

    proptest! {
        #[test]
        fn no_bytes_make_it_panic(at in any::<prop::sample::Index>(), byte: u8, old in any::<bool>()) {
            let mut bytes = if old { bare_file(5) } else { container("a.parquet") };
            let at = at.index(bytes.len());
            bytes[at] = byte;
            let _ = read(PATH, &bytes, &ObjectRoot::bucket("files"));
            let _ = read(PATH, &bytes[..at], &ObjectRoot::bucket("files"));
        }
    }
}
