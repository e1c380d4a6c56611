//! Encoding of records and checkpoints: one line of JSON in a fixed frame with its own hash.
//!
//! ```text
//! {"record":{…},"sha256":"HASH OF THE BYTES OF {…}"}\n
//! ```
//! The frame is compared byte for byte; its content is ordinary JSON. So corruption is detected in the file itself, not
//! only through the hash in the next record, and a valid file has exactly one encoding.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, de::DeserializeOwned, de::IgnoredAny};
use strum::VariantNames;

use crate::{
    Error, ErrorKind,
    ids::Sha256,
    limits::{FORMAT, RECORD_BYTES_MAX},
    record::{Record, RecordBody},
};

/// Encodes a record.
///
/// # Errors
/// [`ErrorKind::Damaged`] if the record exceeds [`RECORD_BYTES_MAX`].
pub fn encode_record(record: &Record) -> Result<Vec<u8>, Error> {
    let bytes = frame("record", record);
    if bytes.len() > RECORD_BYTES_MAX {
        return Err(too_long(bytes.len()));
    }
    Ok(bytes)
}

/// Decodes a record. Unknown fields and notes are ignored; unknown record types result in [`ErrorKind::Newer`].
///
/// # Errors
/// If the bytes are too long, corrupt or from a newer version.
pub fn decode_record(bytes: &[u8]) -> Result<Record, Error> {
    if bytes.len() > RECORD_BYTES_MAX {
        return Err(too_long(bytes.len()));
    }
    let inner = unframe("record", bytes)?;
    newer_version(inner)?;
    let peek: Peek = parse(inner)?;
    if let Some(kind) = peek.what.keys().find(|kind| !RecordBody::VARIANTS.contains(&kind.as_str())) {
        return Err(newer(&format!("record type {kind:?}")));
    }

    let mut record: Record = parse(inner)?;
    if let Some(note) = peek.note.and_then(|note| RecordBody::deserialize(&note).ok()) {
        record.what = note;
    }
    Ok(record)
}

/// Encodes the state for a checkpoint file.
pub(crate) fn encode_state<T: Serialize>(format: u32, state: &T) -> Vec<u8> {
    frame("state", &Versioned { v: format, state })
}

/// Decodes the state in a checkpoint file.
pub(crate) fn decode_state<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    let inner = unframe("state", bytes)?;
    match parse::<Versioned<T>>(inner) {
        Ok(versioned) if versioned.v <= FORMAT => Ok(versioned.state),
        // a checkpoint can be large, so it is parsed again only to explain a failure
        parsed => newer_version(inner).and(parsed.map(|versioned| versioned.state)),
    }
}

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    v: u32,
    state: T,
}

#[derive(Deserialize)]
struct Version {
    v: u32,
}

#[derive(Deserialize)]
struct Peek {
    what: BTreeMap<String, IgnoredAny>,
    /// Takes the place of `what`: releases up to 0.4.0 have stored findings about Milvus in this way.
    note: Option<serde_json::Value>,
}

fn newer_version(json: &[u8]) -> Result<(), Error> {
    let version: Version = parse(json)?;
    if version.v > FORMAT {
        return Err(newer(&format!("format {}; this version supports up to {FORMAT}", version.v)));
    }
    Ok(())
}

fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(json)
        .map_err(|error| Error::new(ErrorKind::Damaged, format!("the content is corrupt: {error}")))
}

fn frame<T: Serialize>(name: &str, value: &T) -> Vec<u8> {
    let mut bytes = format!("{{\"{name}\":").into_bytes();
    let start = bytes.len();
    serde_json::to_writer(&mut bytes, value).expect("values with string keys always serialize to JSON");
    let hash = Sha256::of(&bytes[start..]);
    bytes.extend_from_slice(format!(",\"sha256\":\"{hash}\"}}\n").as_bytes());
    bytes
}

fn unframe<'a>(name: &str, bytes: &'a [u8]) -> Result<&'a [u8], Error> {
    let damaged = |what: &str| Error::new(ErrorKind::Damaged, format!("the content is corrupt: {what}"));
    let head = format!("{{\"{name}\":");
    let rest = bytes.strip_prefix(head.as_bytes()).ok_or_else(|| damaged("the beginning is not valid"))?;
    let rest = rest.strip_suffix(b"\"}\n").ok_or_else(|| damaged("the end is missing"))?;
    let cut = rest.len().checked_sub(64).ok_or_else(|| damaged("the content is too short"))?;
    let (rest, hash) = rest.split_at(cut);
    let inner = rest.strip_suffix(b",\"sha256\":\"").ok_or_else(|| damaged("the hash is missing"))?;
    if Sha256::of(inner).to_string().as_bytes() != hash {
        return Err(damaged("the hash does not match"));
    }
    Ok(inner)
}

fn too_long(len: usize) -> Error {
    Error::new(ErrorKind::Damaged, format!("the size is {len} bytes, more than the limit of {RECORD_BYTES_MAX}"))
}

fn newer(what: &str) -> Error {
    Error::new(ErrorKind::Newer, format!("written by a newer version of eyrie ({what})"))
}
