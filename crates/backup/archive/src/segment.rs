//! Encodes and decodes change-log segments. Format: `docs/dev/format/tail.md`.

use bytes::{Buf, BufMut, Bytes};
use eyrie_basics::UnixMillis;
use eyrie_state::{LeaseId, Revision};
use sha2::{Digest, Sha256};

use crate::change::{Event, RevisionChanges};
use crate::limits::SEGMENT_LEN_MAX;
use crate::{Error, ErrorKind, Result};

const MAGIC: [u8; 8] = *b"EYRTAIL\0";
const VERSION: u32 = 1;
const HEADER_LEN: usize = 72;
const HASH_LEN: usize = 32;
const PUT: u8 = 0;
const DELETE: u8 = 1;

/// A change-log segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Segment {
    /// The hash of the preceding segment or full snapshot; see the format.
    pub previous: [u8; 32],
    /// Complete, consecutive revisions; at least one.
    pub revisions: Vec<RevisionChanges>,
}

impl Segment {
    /// Encodes the segment. The next one references it by the SHA-256 of these bytes.
    ///
    /// # Panics
    /// There are no revisions, they are not consecutive, a revision has no events, or an event has no key.
    pub fn encode(&self) -> Vec<u8> {
        let (first, last) = self.bounds();
        let events: usize = self.revisions.iter().map(|revised| revised.events.len()).sum();
        let weight: usize = self.revisions.iter().map(RevisionChanges::weight).sum();
        let mut out = Vec::with_capacity(HEADER_LEN + weight + events * 33 + self.revisions.len() * 20 + HASH_LEN);
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&VERSION.to_le_bytes());
        out.extend_from_slice(&0u32.to_le_bytes());
        out.extend_from_slice(&first.0.to_le_bytes());
        out.extend_from_slice(&last.0.to_le_bytes());
        out.extend_from_slice(&(events as u64).to_le_bytes());
        out.extend_from_slice(&self.previous);
        for (revised, expected) in self.revisions.iter().zip(first.0..) {
            assert_eq!(revised.revision.0, expected, "revisions without a gap");
            assert!(!revised.events.is_empty(), "a revision has events");
            out.extend_from_slice(&revised.revision.0.to_le_bytes());
            out.extend_from_slice(&revised.received_at.unsigned().to_le_bytes());
            out.put_u32_le(len_u32(revised.events.len()));
            revised.events.iter().for_each(|event| put_event(&mut out, event));
        }
        let hash: [u8; 32] = Sha256::digest(&out).into();
        out.extend_from_slice(&hash);
        out
    }

    /// Verifies and decodes a segment; keys and values are slices of `bytes`.
    ///
    /// # Errors
    /// [`ErrorKind::Damaged`], or [`ErrorKind::ArchiveNewer`] for a later version of the format.
    pub fn decode(bytes: &Bytes) -> Result<Self> {
        if bytes.len() < HEADER_LEN + HASH_LEN || bytes[..8] != MAGIC {
            return Err(Error::new(ErrorKind::Damaged, "this is not a change-log segment"));
        }
        let damaged = |what: &str| Error::new(ErrorKind::Damaged, what).context("the change-log segment is damaged");
        if bytes.len() > SEGMENT_LEN_MAX {
            return Err(damaged("it exceeds the maximum size"));
        }
        let mut rest = bytes.slice(8..bytes.len() - HASH_LEN);
        let version = rest.get_u32_le();
        let flags = rest.get_u32_le();
        if version != VERSION || flags != 0 {
            let cause = format!(
                "the change-log segment has version {version} and flags {flags:#x}; this version of eyrie reads only \
                 version 1"
            );
            return Err(Error::new(ErrorKind::ArchiveNewer, cause).advise("use a newer version of eyrie"));
        }
        let (body, hash) = bytes.split_at(bytes.len() - HASH_LEN);
        if Sha256::digest(body).as_slice() != hash {
            return Err(damaged("its hash does not match"));
        }
        let first = rest.get_i64_le();
        let last = rest.get_i64_le();
        let events = rest.get_u64_le();
        let mut previous = [0; 32];
        rest.copy_to_slice(&mut previous);
        let mut revisions: Vec<RevisionChanges> = Vec::new();
        let mut counted = 0u64;
        while rest.has_remaining() {
            let revised = take_revision(&mut rest).ok_or_else(|| damaged("a revision is truncated"))?;
            let expected = revisions.last().map_or(first, |before| before.revision.0.wrapping_add(1));
            if revised.revision.0 != expected {
                return Err(damaged("revisions are missing"));
            }
            counted += revised.events.len() as u64;
            revisions.push(revised);
        }
        if revisions.last().map(|revised| revised.revision.0) != Some(last) || counted != events {
            return Err(damaged("its content does not match its header"));
        }
        Ok(Self { previous, revisions })
    }

    /// The first and last revision.
    ///
    /// # Panics
    /// There are no revisions.
    pub(crate) fn bounds(&self) -> (Revision, Revision) {
        let first = self.revisions.first().expect("a segment has revisions");
        let last = self.revisions.last().expect("a segment has revisions");
        (first.revision, last.revision)
    }
}

fn put_event(out: &mut Vec<u8>, event: &Event) {
    let key = event.key();
    assert!(!key.is_empty(), "an event has a key");
    out.push(if matches!(event, Event::Put { .. }) { PUT } else { DELETE });
    put_bytes(out, key);
    if let Event::Put { value, create_revision, version, lease, .. } = event {
        out.extend_from_slice(&create_revision.0.to_le_bytes());
        out.extend_from_slice(&version.to_le_bytes());
        out.extend_from_slice(&lease.0.to_le_bytes());
        put_bytes(out, value);
    }
}

/// Appends bytes after their length.
pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32_le(len_u32(bytes.len()));
    out.put_slice(bytes);
}

/// Protobuf limits a request to etcd, and a message of Milvus, to 2 GiB.
pub(crate) fn len_u32(len: usize) -> u32 {
    u32::try_from(len).expect("shorter than 4 GiB")
}

fn take_revision(rest: &mut Bytes) -> Option<RevisionChanges> {
    let revision = Revision(rest.try_get_i64_le().ok()?);
    let received_at = UnixMillis::from_unsigned(rest.try_get_u64_le().ok()?);
    let count = rest.try_get_u32_le().ok()?;
    if count == 0 {
        return None;
    }
    let events = (0..count).map(|_| take_event(rest)).collect::<Option<_>>()?;
    Some(RevisionChanges { revision, received_at, events })
}

fn take_event(rest: &mut Bytes) -> Option<Event> {
    let kind = rest.try_get_u8().ok()?;
    let key = take_bytes(rest).filter(|key| !key.is_empty())?;
    match kind {
        DELETE => Some(Event::Delete { key }),
        PUT => {
            let create_revision = Revision(rest.try_get_i64_le().ok()?);
            let version = rest.try_get_i64_le().ok()?;
            let lease = LeaseId(rest.try_get_i64_le().ok()?);
            Some(Event::Put { key, value: take_bytes(rest)?, create_revision, version, lease })
        }
        _ => None,
    }
}

/// Takes what [`put_bytes`] has appended.
pub(crate) fn take_bytes(rest: &mut Bytes) -> Option<Bytes> {
    let len = rest.try_get_u32_le().ok()? as usize;
    (len <= rest.len()).then(|| rest.split_to(len))
}

#[cfg(test)]
#[path = "segment_tests.rs"]
mod tests;
