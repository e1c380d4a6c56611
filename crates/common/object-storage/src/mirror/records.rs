//! Recognizes the files that make a backup valid, and that must therefore be copied after the files they name: the
//! records of an archive, and the completion marker of a logical backup. Pure.

use eyrie_basics::hex;
use serde_json::Value;
use sha2::{Digest, Sha256};

const CATALOG: &str = "catalog/";
const RECORD_DIGITS_MIN: usize = 12;
const COMPLETION_MARKER: &str = "meta/backup_meta.json";
/// Kinds of records that only a running backup writes.
const DATA_KINDS: [&str; 4] = ["full_taken", "tail_cut", "objects_mirrored", "rows_cut"];
/// The folders of archives and logical backups, with everything that their records name.
const FOLDERS: [&str; 13] = [
    CATALOG,
    "checkpoint/",
    "full/",
    "tail/",
    "rows/",
    "index/",
    "objects/",
    "packs/",
    "keys/",
    "meta/",
    "binlogs/",
    "bundle/",
    "eyrie/",
];

/// For a record or a completion marker, the folder of its backup: empty, or with a final slash.
pub(super) fn backup_of(key: &str) -> Option<&str> {
    archive_of(key).or_else(|| key.strip_suffix(COMPLETION_MARKER).filter(|root| is_folder(root)))
}

/// For a record, the folder of its archive.
pub(super) fn archive_of(key: &str) -> Option<&str> {
    let (root, number) = key.strip_suffix(".json")?.rsplit_once(CATALOG)?;
    let is_number = number.len() >= RECORD_DIGITS_MIN && number.bytes().all(|byte| byte.is_ascii_digit());
    (is_number && is_folder(root)).then_some(root)
}

/// The prefix of the records of the archive in `root`.
pub(super) fn catalog_of(root: &str) -> String {
    format!("{root}{CATALOG}")
}

/// Whether a file, or a link in the place of a folder, is a part of the backup in `root`.
pub(super) fn is_part_of(root: &str, name: &str) -> bool {
    let Some(name) = name.strip_prefix(root) else { return false };
    FOLDERS.iter().any(|folder| name.starts_with(folder) || name == folder.trim_end_matches('/'))
}

/// What a mirror must know of an intact record.
pub(super) struct Record {
    /// The ID of its archive.
    pub(super) archive: String,
    /// Whether the record adds data. Others, such as the result of a verification, are also written to a mere copy.
    pub(super) adds_data: bool,
}

impl Record {
    /// Parses a record (docs/dev/format/archive.md); `None` if it does not match the checksum in its frame.
    pub(super) fn parse(file: &[u8]) -> Option<Self> {
        let framed = str::from_utf8(file).ok()?.strip_prefix("{\"record\":")?.strip_suffix("\"}\n")?;
        let (text, recorded_hash) = framed.rsplit_once(",\"sha256\":\"")?;
        let hash = hex(&Sha256::digest(text));
        if hash != recorded_hash {
            return None;
        }

        let record: Value = serde_json::from_str(text).ok()?;
        let adds_data = DATA_KINDS.iter().any(|kind| record["what"].get(kind).is_some());
        Some(Self { archive: record["archive"].as_str()?.to_owned(), adds_data })
    }
}

fn is_folder(prefix: &str) -> bool {
    prefix.is_empty() || prefix.ends_with('/')
}
