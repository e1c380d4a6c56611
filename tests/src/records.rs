//! Adds to an archive in a folder what only an earlier release would write. `docs/dev/format/archive.md` has the format.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::files::files;

/// Appends a record of the archive's last writer. `what` has one field, the kind.
pub fn append_record(archive: &Path, what: Value) -> Result<()> {
    let (_, newest) = files(&archive.join("catalog"))?.pop_last().context("the archive has no record")?;
    let mut record = serde_json::from_slice::<Value>(&newest)?["record"].take();
    let seq = record["seq"].as_u64().context("a sequence number")? + 1;
    (record["seq"], record["prev"], record["what"]) = (seq.into(), sha256(&newest).into(), what);

    Ok(fs::write(archive.join(format!("catalog/{seq:012}.json")), frame(&record))?)
}

/// Writes all records again in an earlier format. The archive must have no checkpoint, no replica and no pin.
pub fn set_format(archive: &Path, format: u32) -> Result<()> {
    let mut previous = Value::Null;
    for (name, bytes) in files(&archive.join("catalog"))? {
        let mut record = serde_json::from_slice::<Value>(&bytes)?["record"].take();
        (record["v"], record["prev"]) = (format.into(), previous);
        let framed = frame(&record);
        previous = sha256(framed.as_bytes()).into();
        fs::write(archive.join("catalog").join(name), framed)?;
    }
    Ok(())
}

/// Gives an unencrypted object that has a file of its own another content of the same length.
pub fn replace_object(archive: &Path, source: &str, content: &[u8]) -> Result<()> {
    let entry = find_entry(archive, source)?;
    fs::write(archive.join(entry["stored"]["path"].as_str().context("a path")?), content)?;
    hash_with_sha256(archive, source, content)
}

/// Describes an object that has this content, and a file of its own, as formats 1 and 2 do.
pub fn hash_with_sha256(archive: &Path, source: &str, content: &[u8]) -> Result<()> {
    let mut entry = find_entry(archive, source)?;
    let describe = |path: &str| -> Result<Value> {
        let bytes = fs::read(archive.join(path))?;
        Ok(json!({"path": path, "len": bytes.len(), "sha256": sha256(&bytes)}))
    };
    let stored = describe(entry["stored"]["path"].as_str().context("a path")?)?;
    let line = json!({"mirrored": {
        "source": source, "len": content.len(), "sha256": sha256(content), "stored": stored, "lived_ms": 0,
        "uses": entry["uses"].take(),
    }});

    let name = format!("index/000000000001-{}.jsonl", &sha256(source.as_bytes())[..8]);
    fs::write(archive.join(&name), format!("{{\"index\":1}}\n{line}\n"))?;
    let piece = describe(&name)?;
    append_record(archive, json!({"objects_mirrored": {"piece": piece, "objects": 0, "bytes": 0, "stored_bytes": 0}}))
}

fn frame(record: &Value) -> String {
    format!("{{\"record\":{record},\"sha256\":\"{}\"}}\n", sha256(record.to_string().as_bytes()))
}

fn find_entry(archive: &Path, source: &str) -> Result<Value> {
    let mut lines = String::new();
    for (name, bytes) in files(&archive.join("index"))? {
        lines += &String::from_utf8(if name.ends_with(".zst") { zstd::decode_all(&bytes[..])? } else { bytes })?;
    }
    let mut entries =
        lines.lines().filter_map(|line| Some(serde_json::from_str::<Value>(line).ok()?["mirrored"].take()));
    entries.find(|entry| entry["source"] == source).with_context(|| format!("the index has no {source}"))
}

fn sha256(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}
