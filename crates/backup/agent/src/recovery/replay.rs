//! What the restore of the queue has found, in the form in which it travels in replies, orders and the journal.
//!
//! It names every segment that gets rows, so it is compressed, and is one string for the programs that only pass it on.

use std::io::{BufReader, BufWriter};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::Revision;
use eyrie_restore::whole::{PreparedRestore, ReplayKeys};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The member with the compressed JSON. The search for secrets in output leaves members of this name unchanged.
const PACKED: &str = "value";

/// What the restore of the queue has found. The workers of the members cannot read the old queue.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Replay {
    pub(super) revision: Revision,
    pub(super) keys: ReplayKeys,
}

impl Replay {
    pub(super) fn of(prepared: &PreparedRestore) -> Option<Self> {
        Some(Self { revision: prepared.plan().revision, keys: prepared.replay_keys()?.clone() })
    }

    /// The form for the journal.
    pub(super) fn pack(&self) -> Result<Value> {
        pack(self).map_err(|cause| {
            Error::new(ErrorKind::Internal, format!("cannot compress the replay: {cause}")).caused_by(cause)
        })
    }

    /// Also reads the plain JSON that journals of release 0.2.0 have.
    pub(super) fn unpack(stored: &Value) -> Result<Self> {
        unpack(stored).map_err(|cause| {
            Error::new(ErrorKind::Request, format!("the recovery's journal is damaged: {cause}"))
                .advise("pass --start-over")
                .caused_by(cause)
        })
    }
}

fn pack(value: &impl Serialize) -> std::io::Result<Value> {
    let mut encoder = zstd::Encoder::new(Vec::new(), zstd::DEFAULT_COMPRESSION_LEVEL)?;
    encoder.include_checksum(true)?;
    let mut writer = BufWriter::new(encoder);
    serde_json::to_writer(&mut writer, value)?;
    let compressed = writer.into_inner().map_err(std::io::IntoInnerError::into_error)?.finish()?;
    Ok(json!({PACKED: STANDARD.encode(compressed)}))
}

fn unpack<T: DeserializeOwned>(stored: &Value) -> std::io::Result<T> {
    let Some(packed) = stored[PACKED].as_str() else { return Ok(T::deserialize(stored)?) };
    let compressed = STANDARD.decode(packed).map_err(std::io::Error::other)?;
    let reader = BufReader::new(zstd::Decoder::new(compressed.as_slice())?);
    Ok(serde_json::from_reader(reader)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_takes_a_few_bytes_and_the_plain_form_is_still_read() {
        for count in [1000_u64, 10_000] {
            let first = 460_000_000_000_000_000_u64;
            let segment =
                |at: u64| json!({"collection": first + at / 100, "partition": first + 1, "segment": first + at * 2003});
            let plain = json!({"revision": 7, "keys": {"replayed": (0..count).map(segment).collect::<Vec<_>>()}});

            let packed = pack(&plain).unwrap();
            assert!((packed.to_string().len() as u64) < 15 * count);
            assert_eq!(unpack::<Value>(&packed).unwrap(), plain);
            assert_eq!(unpack::<Value>(&plain).unwrap(), plain);

            let text = packed[PACKED].as_str().unwrap();
            let cut = &text[..text.len() / 8 * 4];
            assert!(unpack::<Value>(&json!({PACKED: cut})).is_err());
        }
    }
}
