//! What a manifest says about the rows of its segment: which files have which fields, deletes and long texts.
//!
//! This is stricter than the list of objects that a backup needs, which copies what it does not understand.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::manifest::{foreign_folder, locate, read_record};
use crate::Error;
use crate::data::object::{Listed, ObjectRoot};

/// The only format of column groups that is read.
const PARQUET: &str = "parquet";
/// The type of a delta log with primary keys and timestamps.
const BY_KEY: i32 = 0;

/// The files with the rows of a segment.
#[derive(Debug, Default)]
pub(crate) struct ListedRows {
    /// The fields of each column group, and its files in the order of their rows.
    pub(crate) groups: Vec<(Vec<i64>, Vec<ListedFile>)>,
    pub(crate) deletes: Vec<ListedFile>,
    /// By field.
    pub(crate) long_texts: BTreeMap<i64, Vec<ListedFile>>,
}

/// A file, with its number of rows or deletes.
#[derive(Debug)]
pub(crate) struct ListedFile {
    pub(crate) path: String,
    pub(crate) entries: i64,
}

#[derive(Deserialize)]
struct Manifest {
    column_groups: Vec<ColumnGroup>,
    delta_logs: Vec<DeltaLog>,
    #[serde(default)]
    lob_files: Vec<LobFile>,
}

#[derive(Deserialize)]
struct ColumnGroup {
    columns: Vec<String>,
    files: Vec<GroupFile>,
    format: String,
}

#[derive(Deserialize)]
struct GroupFile {
    path: String,
    start_index: i64,
    end_index: i64,
}

#[derive(Deserialize)]
struct DeltaLog {
    path: String,
    #[serde(rename = "type")]
    kind: i32,
    num_entries: i64,
}

#[derive(Deserialize)]
struct LobFile {
    path: String,
    field_id: i64,
    total_rows: i64,
}

/// Parses the manifest at `path`.
///
/// # Errors
/// Why its rows cannot be read.
pub(crate) fn list_rows(path: &str, bytes: &[u8]) -> Result<ListedRows, Error> {
    let manifest: Manifest = read_record(bytes)
        .map_err(|why| Error::document(format!("its manifest is not valid: {why}")).caused_by(why))?;
    let list = |listed: Listed, file: &str, entries: i64| match foreign_folder(file) {
        Some(folder) => Err(Error::document(format!("it has a file in {folder}"))),
        None => Ok(ListedFile { path: locate(path, listed, file, &ObjectRoot::bucket(""))?.into(), entries }),
    };

    let mut rows = ListedRows::default();
    for ColumnGroup { columns, files, format } in manifest.column_groups {
        if format != PARQUET {
            return Err(Error::document(format!(
                "its rows have the format `{}`, and not Parquet",
                format.escape_debug()
            )));
        }
        if files.iter().any(|file| file.start_index != 0 || file.end_index < 0) {
            return Err(Error::document("it uses only a part of a file"));
        }
        let fields: Result<Vec<i64>, _> = columns.iter().map(|column| column.parse()).collect();
        let fields = fields.map_err(|_| Error::document("its columns are not named by the IDs of fields"))?;
        let files = files.iter().filter(|file| file.end_index > 0);
        let files = files.map(|file| list(Listed::Rows, &file.path, file.end_index));
        rows.groups.push((fields, files.collect::<Result<_, Error>>()?));
    }

    // An entry without deletes has no file.
    for log in manifest.delta_logs.iter().filter(|log| log.num_entries > 0) {
        if log.kind != BY_KEY {
            return Err(Error::document("it has deletes that do not list primary keys"));
        }
        rows.deletes.push(list(Listed::Deletes, &log.path, log.num_entries)?);
    }

    // A compaction lists a shared file once for each input. Its count of rows in use is only an estimate.
    let mut seen = BTreeSet::new();
    for file in manifest.lob_files.iter().filter(|file| seen.insert(file.path.clone())) {
        rows.long_texts.entry(file.field_id).or_default().push(list(Listed::LongText, &file.path, file.total_rows)?);
    }
    Ok(rows)
}
