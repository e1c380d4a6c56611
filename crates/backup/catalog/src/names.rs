//! Names of the files in an archive: creation and parsing.
//!
//! ```text
//! catalog/000000000001.json                         records in sequence: the only source of truth
//! checkpoint/000000000512.json                      the catalog state before the record with this number
//! full/0001/0000000000004711-NONCE.snap[.zst][.age]
//! tail/0001/0000000000004712-0000000000004800-NONCE.tail[.zst][.age]
//! rows/0001/000000000120-000000000179-NONCE.rows    messages of Milvus's queue; its parts have their own encoding
//! index/000000000017-NONCE.jsonl[.zst]
//! index/000000000017-NONCE.parts                    a large index file: the list of its parts
//! index/000000000017-NONCE/000001.jsonl[.zst]       one of them
//! objects/SOURCE-PATH[%rNONCE][%vTIMELINE-REVISION][.zst][.age]
//! packs/ID.pack                                     small objects; their names have %pID-OFFSET, and no file
//! ```
//! Each writer generates its own nonce, so a file that a killed writer left behind never collides with a new one.

pub use eyrie_basics::Encoding;
use eyrie_basics::InvalidText;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use crate::Error;
use crate::ids::{Revision, Seq, SourcePath, StoredPath, TimelineId};

/// Prefix of records.
pub const CATALOG: &str = "catalog/";
/// Prefix of checkpoints.
pub const CHECKPOINT: &str = "checkpoint/";
/// Prefix of full snapshots.
pub const FULL: &str = "full/";
/// Prefix of change-log segments.
pub const TAIL: &str = "tail/";
/// Prefix of the files of row logs.
pub const ROWS: &str = "rows/";
/// Prefix of index files.
pub const INDEX: &str = "index/";
/// Prefix of mirrored objects.
pub const OBJECTS: &str = "objects/";
/// Prefix of the second copies of holds.
pub const HOLDS: &str = "holds/";
/// Prefix of packs.
pub const PACKS: &str = "packs/";

/// Separates an object's name from its version. Escaped bytes never look like this.
const VERSION: &str = "%v";
/// Separates it from its nonce.
const NONCE: &str = "%r";
/// Separates it from its place in a pack.
const PACKED: &str = "%p";
/// Ending of the list of an index file's parts.
const PARTS: &str = ".parts";
/// The bytes of a source path that are escaped in an object's name.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'=')
    .remove(b'+')
    .remove(b',')
    .remove(b'@')
    .remove(b'/');

fn strip<'a>(name: &'a str, ending: &str) -> (&'a str, bool) {
    name.strip_suffix(ending).map_or((name, false), |rest| (rest, true))
}

/// The name of a record.
pub fn record(seq: Seq) -> StoredPath {
    made(format!("{CATALOG}{:012}.json", seq.0))
}

/// Parses a record's name. Returns `None` for any other name and for non-canonical numbers.
pub fn record_seq(name: &str) -> Option<Seq> {
    seq_of(name, CATALOG)
}

/// The name of the checkpoint that the record `seq` references.
pub fn checkpoint(seq: Seq) -> StoredPath {
    made(format!("{CHECKPOINT}{:012}.json", seq.0))
}

/// Parses a checkpoint's name into the sequence number of the record that references it.
pub fn checkpoint_seq(name: &str) -> Option<Seq> {
    seq_of(name, CHECKPOINT)
}

/// The name of a full snapshot.
///
/// # Errors
/// The nonce is not 1 to 64 letters and digits.
pub fn full(timeline: TimelineId, revision: Revision, nonce: &str, wrap: Encoding) -> Result<StoredPath, Error> {
    Ok(StoredPath::new(format!("{FULL}{:04}/{:016}-{}.snap{}", timeline.0, revision.0, word(nonce)?, wrap.ending()))?)
}

/// The name of a change-log segment.
///
/// # Errors
/// The nonce is not 1 to 64 letters and digits.
pub fn tail(
    timeline: TimelineId,
    first: Revision,
    last: Revision,
    nonce: &str,
    wrap: Encoding,
) -> Result<StoredPath, Error> {
    let first = first.0;
    let last = last.0;
    let nonce = word(nonce)?;
    Ok(StoredPath::new(format!("{TAIL}{:04}/{first:016}-{last:016}-{nonce}.tail{}", timeline.0, wrap.ending()))?)
}

/// The name of a file of a row log, with the numbers of its first and last part.
///
/// # Errors
/// The nonce is not 1 to 64 letters and digits.
pub fn rows(timeline: TimelineId, first: u64, last: u64, nonce: &str) -> Result<StoredPath, Error> {
    Ok(StoredPath::new(format!("{ROWS}{:04}/{first:012}-{last:012}-{}.rows", timeline.0, word(nonce)?))?)
}

/// The name of an index file. `after` is the newest record at the time of writing, so that names sort by age.
///
/// # Errors
/// The nonce is not 1 to 64 letters and digits.
pub fn index(after: Seq, nonce: &str, wrap: Encoding) -> Result<StoredPath, Error> {
    Ok(StoredPath::new(format!("{INDEX}{:012}-{}.jsonl{}", after.0, word(nonce)?, wrap.ending()))?)
}

/// The name of the list of a large index file's parts; otherwise like [`index`].
///
/// # Errors
/// The nonce is not 1 to 64 letters and digits.
pub fn index_list(after: Seq, nonce: &str) -> Result<StoredPath, Error> {
    Ok(StoredPath::new(format!("{INDEX}{:012}-{}{PARTS}", after.0, word(nonce)?))?)
}

/// The name of a part of the index file with this list.
///
/// # Errors
/// The nonce is not 1 to 64 letters and digits.
pub fn index_part(after: Seq, nonce: &str, number: usize, wrap: Encoding) -> Result<StoredPath, Error> {
    Ok(StoredPath::new(format!("{INDEX}{:012}-{}/{number:06}.jsonl{}", after.0, word(nonce)?, wrap.ending()))?)
}

/// The folder with the parts of an index file, with a trailing slash; `None` unless `list` is a list of parts.
pub fn index_parts_folder(list: &StoredPath) -> Option<String> {
    let stem = list.as_str().strip_suffix(PARTS).filter(|stem| stem.starts_with(INDEX))?;
    Some(format!("{stem}/"))
}

/// The list that names a part of an index file; `None` for other names.
pub fn index_list_of(part: &str) -> Option<StoredPath> {
    let (stem, _) = part.strip_prefix(INDEX)?.split_once('/')?;
    StoredPath::new(format!("{INDEX}{stem}{PARTS}")).ok()
}

/// The random number of a pack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PackId(pub u64);

/// Where the stored bytes of an object begin in a pack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Packed {
    pub pack: PackId,
    /// Offset in bytes.
    pub offset: u64,
}

/// The name of a pack.
pub fn pack(id: PackId) -> StoredPath {
    made(format!("{PACKS}{:016x}.pack", id.0))
}

/// Parses a pack's name. Returns `None` for any other name.
pub fn pack_id(name: &str) -> Option<PackId> {
    let digits = name.strip_prefix(PACKS)?.strip_suffix(".pack")?;
    let id = PackId(u64::from_str_radix(digits, 16).ok()?);
    (pack(id).as_str() == name).then_some(id)
}

/// The name of an object in a pack. No file has it.
///
/// # Errors
/// The resulting name is too long.
pub fn packed_object(
    source: &SourcePath,
    at: Packed,
    version: Option<Version>,
    wrap: Encoding,
) -> Result<StoredPath, Error> {
    object_name(source, &format!("{PACKED}{:016x}-{}", at.pack.0, at.offset), version, wrap)
}

/// Parses the place of an object in its name; `None` if it has a file of its own.
pub fn packed_at(name: &StoredPath) -> Option<Packed> {
    let (_, place) = name.as_str().strip_prefix(OBJECTS)?.rsplit_once(PACKED)?;
    let (id, rest) = place.split_once('-')?;
    let offset = rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()?;
    Some(Packed { pack: PackId(u64::from_str_radix(id, 16).ok()?), offset })
}

/// Distinguishes several versions of an object with the same path: where its content was first mirrored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version {
    pub timeline: TimelineId,
    pub revision: Revision,
}

/// Gives one copy of an object a name of its own, so that it can't replace a file that a record names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Nonce(pub u32);

/// The name of a mirrored object: its source path, with unusual bytes escaped as `%` and two hex digits. The dot of a
/// final `.zst` or `.age` in the source path is escaped, too, so that these suffixes always denote the encoding.
///
/// # Errors
/// The resulting name is too long.
pub fn object(source: &SourcePath, wrap: Encoding) -> Result<StoredPath, Error> {
    object_file(source, None, None, wrap)
}

/// The name of a mirrored object with all its optional parts. The first version of a path has no `version`.
///
/// # Errors
/// The resulting name is too long.
pub fn object_file(
    source: &SourcePath,
    nonce: Option<Nonce>,
    version: Option<Version>,
    wrap: Encoding,
) -> Result<StoredPath, Error> {
    let nonce = nonce.map(|Nonce(nonce)| format!("{NONCE}{nonce:08x}"));
    object_name(source, &nonce.unwrap_or_default(), version, wrap)
}

/// `copy` distinguishes several copies of the same version.
fn object_name(source: &SourcePath, copy: &str, version: Option<Version>, wrap: Encoding) -> Result<StoredPath, Error> {
    let mut name = format!("{OBJECTS}{}", utf8_percent_encode(source.as_str(), ESCAPED));
    if name.ends_with(".zst") || name.ends_with(".age") {
        let dot = name.len() - ".zst".len();
        name.replace_range(dot..=dot, "%2E");
    }
    name.push_str(copy);
    if let Some(Version { timeline, revision }) = version {
        name.push_str(&format!("{VERSION}{:04}-{:016}", timeline.0, revision.0));
    }
    name.push_str(wrap.ending());
    Ok(StoredPath::new(name)?)
}

/// Parses the version in an object's name.
pub fn object_version(name: &StoredPath) -> Option<Version> {
    let (_, version) = name.as_str().strip_suffix(Encoding::of(name).ending())?.rsplit_once(VERSION)?;
    let (timeline, revision) = version.split_once('-')?;
    Some(Version { timeline: TimelineId(timeline.parse().ok()?), revision: Revision(revision.parse().ok()?) })
}

/// Parses the nonce in an object's name.
pub fn object_nonce(name: &StoredPath) -> Option<Nonce> {
    let (_, rest) = name.as_str().rsplit_once(NONCE)?;
    u32::from_str_radix(rest.get(..8)?, 16).ok().map(Nonce)
}

/// Parses the source path in an object's name, the inverse of [`object`]. Returns `None` for names that
/// neither [`object_file`] nor [`packed_object`] produces.
pub fn object_source(name: &StoredPath) -> Option<SourcePath> {
    let escaped = name.as_str().strip_prefix(OBJECTS)?.strip_suffix(Encoding::of(name).ending())?;
    let escaped = escaped.split(VERSION).next()?.split(NONCE).next()?.split(PACKED).next()?;
    let source = SourcePath::new(percent_decode_str(escaped).decode_utf8().ok()?).ok()?;
    (object_like(name, &source, object_version(name)).as_ref() == Ok(name)).then_some(source)
}

/// The name of an object with the encoding of `other`, and with its nonce or its place in a pack.
pub(crate) fn object_like(
    other: &StoredPath,
    source: &SourcePath,
    version: Option<Version>,
) -> Result<StoredPath, Error> {
    match packed_at(other) {
        Some(at) => packed_object(source, at, version, Encoding::of(other)),
        None => object_file(source, object_nonce(other), version, Encoding::of(other)),
    }
}

/// Whether a name has the form of a full snapshot, a segment, a file of a row log, an index file, a checkpoint or a pack.
pub fn is_data_file(name: &str) -> bool {
    let inner = strip(strip(name, ".age").0, ".zst").0;
    let Some((stem, ending)) = inner.rsplit_once('.') else { return false };
    let is_number = |text: &str, digits: usize| text.len() >= digits && text.bytes().all(|byte| byte.is_ascii_digit());
    let has_numbers = |text: &str, count: usize| {
        let Some((numbers, nonce)) = text.rsplit_once('-') else { return false };
        word(nonce).is_ok() && numbers.split('-').count() == count && numbers.split('-').all(|one| is_number(one, 12))
    };

    match (&stem.split('/').collect::<Vec<_>>()[..], ending) {
        (["full", timeline, file], "snap") => is_number(timeline, 4) && has_numbers(file, 1),
        (["tail", timeline, file], "tail") | (["rows", timeline, file], "rows") => {
            is_number(timeline, 4) && has_numbers(file, 2)
        }
        (["index", file], "jsonl" | "parts") => has_numbers(file, 1),
        (["index", list, part], "jsonl") => has_numbers(list, 1) && is_number(part, 6),
        _ => checkpoint_seq(name).is_some() || pack_id(name).is_some(),
    }
}

fn seq_of(name: &str, folder: &str) -> Option<Seq> {
    let digits = name.strip_prefix(folder)?.strip_suffix(".json")?;
    if digits.len() < 12 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let seq = Seq(digits.parse().ok()?);
    // At least 12 digits without further leading zeros, so that each number has exactly one name.
    (seq.0 > 0 && format!("{:012}", seq.0) == digits).then_some(seq)
}

/// Names built from numbers are always valid.
fn made(name: String) -> StoredPath {
    StoredPath::new(name).expect("folder names and digits are valid path characters")
}

fn word(nonce: &str) -> Result<&str, Error> {
    if nonce.is_empty() || nonce.len() > 64 || !nonce.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err(InvalidText::new("a nonce", nonce, "it must be 1 to 64 letters and digits").into());
    }
    Ok(nonce)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_others_in_the_same_folders_are_told_apart() {
        let line = TimelineId(1);
        let wrap = Encoding { zstd: true, age: true };
        for own in [
            full(line, Revision(7), "a1", wrap),
            tail(line, Revision(7), Revision(9), "a1", Encoding::default()),
            rows(line, 1, 2, "a1"),
            index(Seq(3), "a1", wrap),
            index_list(Seq(3), "a1"),
            index_part(Seq(3), "a1", 1, wrap),
        ] {
            assert!(is_data_file(own.as_ref().unwrap().as_str()), "{own:?}");
        }
        for other in
            ["full/monday.dump", "full/2026/12-28.snap", "index/words.jsonl", "rows/0001/a.rows", "packs/a.pack"]
        {
            assert!(!is_data_file(other), "{other}");
        }
    }
}
