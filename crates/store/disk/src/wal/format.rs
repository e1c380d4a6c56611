//! Encoding of the log: segment header, record header, record bodies (docs/dev/format/wal.md).
//!
//! No I/O. Decoders never panic on invalid input, and never allocate by a length that they read.

use bytes::Bytes;
use eyrie_raft::{Entry, EntryKind, HardState, LogStart, Membership};

use crate::error::DecodeError::{self, Corrupt, Invalid};

pub(crate) const MAGIC: [u8; 8] = *b"EYRIEWAL";
pub(crate) const VERSION: u32 = 1;
pub(crate) const HEADER_LEN: usize = 64;
pub(crate) const RECORD_HEADER_LEN: usize = 16;
/// Alignment of records, in bytes.
pub(crate) const ALIGN: usize = 8;

/// Length of a sync marker, which also ends a segment.
pub(crate) const SYNC_MARKER_LEN: u64 = (RECORD_HEADER_LEN + ALIGN) as u64;

const KIND_ENTRY: u8 = 1;
const KIND_HARD_STATE: u8 = 2;
const KIND_LOG_START: u8 = 3;
const KIND_SYNC_MARKER: u8 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub(crate) sequence: u64,
    pub(crate) first_index: u64,
    pub(crate) cluster: u64,
    pub(crate) member: u64,
    /// CRC of the last record of the previous segment.
    pub(crate) previous: u32,
    /// End offset of the records that were synced together with the header.
    pub(crate) head_end: u32,
    /// Size of the file in bytes, including the preallocated zeros.
    pub(crate) file_len: u32,
}

/// Why a header was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HeaderFault {
    NotAWal,
    Newer(u32),
    Checksum,
}

/// Where the log continues after a record. The number is subtracted from the record's `synced`, a multiple of
/// [`ALIGN`]: earlier releases only compare that field with other multiples, and get the same results.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Continuation {
    /// An earlier release wrote the record. It begins a segment without a sign in the previous one.
    Unknown = 0,
    /// In this segment, if at all.
    SameSegment = 1,
    /// In the next segment, which is created after this record is synced.
    NextSegment = 2,
}

impl SegmentHeader {
    pub(crate) fn encode(&self) -> [u8; HEADER_LEN] {
        let mut b = [0; HEADER_LEN];
        b[..8].copy_from_slice(&MAGIC);
        b[8..12].copy_from_slice(&VERSION.to_le_bytes());
        b[16..24].copy_from_slice(&self.sequence.to_le_bytes());
        b[24..32].copy_from_slice(&self.first_index.to_le_bytes());
        b[32..40].copy_from_slice(&self.cluster.to_le_bytes());
        b[40..48].copy_from_slice(&self.member.to_le_bytes());
        b[48..52].copy_from_slice(&self.previous.to_le_bytes());
        b[52..56].copy_from_slice(&self.head_end.to_le_bytes());
        b[56..60].copy_from_slice(&self.file_len.to_le_bytes());
        let crc = crc32c::crc32c(&b[..60]);
        b[60..].copy_from_slice(&crc.to_le_bytes());
        b
    }

    /// Returns the header and its CRC, which the first record refers to.
    pub(crate) fn decode(bytes: &[u8]) -> Result<(Self, u32), HeaderFault> {
        let b: &[u8; HEADER_LEN] =
            bytes.get(..HEADER_LEN).and_then(|b| b.try_into().ok()).ok_or(HeaderFault::NotAWal)?;
        if b[..8] != MAGIC {
            return Err(HeaderFault::NotAWal);
        }
        let version = u32_at(b, 8);
        if version > VERSION {
            return Err(HeaderFault::Newer(version));
        }
        let crc = u32_at(b, 60);
        if version != VERSION || crc32c::crc32c(&b[..60]) != crc {
            return Err(HeaderFault::Checksum);
        }
        let header = Self {
            sequence: u64_at(b, 16),
            first_index: u64_at(b, 24),
            cluster: u64_at(b, 32),
            member: u64_at(b, 40),
            previous: u32_at(b, 48),
            head_end: u32_at(b, 52),
            file_len: u32_at(b, 56),
        };
        Ok((header, crc))
    }
}

/// Encodes records that continue a segment at a given position.
pub(crate) struct Encoder<'a> {
    out: &'a mut Vec<u8>,
    salt: u32,
    previous: u32,
    synced: u32,
}

impl<'a> Encoder<'a> {
    /// `salt` is the CRC of the segment's header, `previous` that of the preceding record, and `synced` the offset
    /// before which everything is known to be on disk: a multiple of [`ALIGN`], and at least [`HEADER_LEN`].
    pub(crate) fn new(out: &'a mut Vec<u8>, salt: u32, previous: u32, synced: u32) -> Self {
        Self { out, salt, previous, synced }
    }

    /// The CRC of the last encoded record.
    pub(crate) fn previous(&self) -> u32 {
        self.previous
    }

    pub(crate) fn entry(&mut self, entry: &Entry) {
        let mut head = [0; 18];
        head[0] = KIND_ENTRY;
        head[1] = entry.kind as u8;
        head[2..10].copy_from_slice(&entry.index.to_le_bytes());
        head[10..].copy_from_slice(&entry.term.to_le_bytes());
        self.record(&head, &entry.data);
    }

    pub(crate) fn hard_state(&mut self, state: &HardState) {
        let mut body = [0; 25];
        body[0] = KIND_HARD_STATE;
        body[1..9].copy_from_slice(&state.term.to_le_bytes());
        body[9..17].copy_from_slice(&state.vote.to_le_bytes());
        body[17..].copy_from_slice(&state.commit.to_le_bytes());
        self.record(&body, &[]);
    }

    pub(crate) fn log_start(&mut self, start: &LogStart) {
        let mut body = vec![KIND_LOG_START];
        body.extend(start.index.to_le_bytes());
        body.extend(start.term.to_le_bytes());
        body.extend((start.membership.voters.len() as u32).to_le_bytes());
        body.extend((start.membership.learners.len() as u32).to_le_bytes());
        for id in start.membership.voters.iter().chain(&start.membership.learners) {
            body.extend(id.to_le_bytes());
        }
        self.record(&body, &[]);
    }

    pub(crate) fn sync_marker(&mut self) {
        self.record(&[KIND_SYNC_MARKER], &[]);
    }

    pub(crate) fn segment_end(&mut self) {
        self.record_with(Continuation::NextSegment, &[KIND_SYNC_MARKER], &[]);
    }

    fn record(&mut self, head: &[u8], rest: &[u8]) {
        self.record_with(Continuation::SameSegment, head, rest);
    }

    fn record_with(&mut self, continuation: Continuation, head: &[u8], rest: &[u8]) {
        let mut h = [0; RECORD_HEADER_LEN];
        h[..4].copy_from_slice(&((head.len() + rest.len()) as u32).to_le_bytes());
        h[4..8].copy_from_slice(&(self.synced - continuation as u32).to_le_bytes());
        h[8..12].copy_from_slice(&self.previous.to_le_bytes());
        let crc = crc32c::crc32c_append(crc32c::crc32c_append(crc32c::crc32c_append(self.salt, &h[..12]), head), rest);
        h[12..].copy_from_slice(&crc.to_le_bytes());
        self.out.extend_from_slice(&h);
        self.out.extend_from_slice(head);
        self.out.extend_from_slice(rest);
        self.out.resize(self.out.len().next_multiple_of(ALIGN), 0);
        self.previous = crc;
    }
}

/// Maximum size of an entry in a segment beyond its data, in bytes.
pub(crate) const ENTRY_OVERHEAD_MAX: u64 = (RECORD_HEADER_LEN + 18 + ALIGN) as u64;

/// Size of an entry in a segment, in bytes.
pub(crate) fn entry_len(entry: &Entry) -> u64 {
    (RECORD_HEADER_LEN + 18 + entry.data.len()).next_multiple_of(ALIGN) as u64
}

/// A well-formed record. The caller checks that it continues the preceding one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Frame<'a> {
    pub(crate) previous: u32,
    pub(crate) crc: u32,
    pub(crate) continuation: Continuation,
    pub(crate) body: &'a [u8],
    /// Offset of the next record.
    pub(crate) end: usize,
}

/// Decodes the record at `offset` of a complete segment, or returns why there is none.
///
/// The salt prevents client data inside a value from being taken for a record.
pub(crate) fn frame(segment: &[u8], offset: usize, salt: u32) -> Result<Frame<'_>, DecodeError> {
    let bytes = segment.get(offset..).unwrap_or_default();
    let header = bytes.get(..RECORD_HEADER_LEN).ok_or(Corrupt("a record's header is truncated"))?;
    let len = u32_at(header, 0) as usize;
    let previous = u32_at(header, 8);
    let crc = u32_at(header, 12);
    if len == 0 {
        return Err(Corrupt("a record has no body"));
    }
    let body = bytes[RECORD_HEADER_LEN..].get(..len).ok_or(Corrupt("a record is longer than its file"))?;
    if crc32c::crc32c_append(crc32c::crc32c_append(salt, &header[..12]), body) != crc {
        return Err(Corrupt("a record's checksum does not match"));
    }
    let end = (RECORD_HEADER_LEN + len).next_multiple_of(ALIGN);
    if bytes[RECORD_HEADER_LEN + len..].iter().take(end - RECORD_HEADER_LEN - len).any(|b| *b != 0) {
        return Err(Corrupt("a record's padding is not zero"));
    }
    let continuation = match u32_at(header, 4).wrapping_neg() as usize % ALIGN {
        1 => Continuation::SameSegment,
        2 => Continuation::NextSegment,
        _ => Continuation::Unknown,
    };
    Ok(Frame { previous, crc, continuation, body, end: offset + end })
}

/// The `synced` field of the header at `offset`, read before its checksum is verified.
pub(crate) fn synced_of(segment: &[u8], offset: usize) -> u32 {
    segment.get(offset..offset + 8).map_or(0, |b| u32_at(b, 4))
}

/// A decoded record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Record {
    Entry(Entry),
    HardState(HardState),
    LogStart(LogStart),
    SyncMarker,
}

/// Decodes a body whose checksum was verified.
pub(crate) fn record(body: &[u8]) -> Result<Record, DecodeError> {
    let (kind, rest) = body.split_first().ok_or(Invalid("a record has no body"))?;
    match *kind {
        KIND_ENTRY => {
            let head = rest.get(..17).ok_or(Invalid("an entry is too short"))?;
            let kind = match head[0] {
                0 => EntryKind::Normal,
                1 => EntryKind::Membership,
                _ => return Err(Invalid("an entry's kind is unknown")),
            };
            let data = Bytes::copy_from_slice(&rest[17..]);
            Ok(Record::Entry(Entry { index: u64_at(head, 1), term: u64_at(head, 9), kind, data }))
        }
        KIND_HARD_STATE => {
            let b: &[u8; 24] = rest.try_into().map_err(|_| Invalid("a hard state has a wrong length"))?;
            Ok(Record::HardState(HardState { term: u64_at(b, 0), vote: u64_at(b, 8), commit: u64_at(b, 16) }))
        }
        KIND_LOG_START => log_start(rest),
        KIND_SYNC_MARKER if rest.is_empty() => Ok(Record::SyncMarker),
        _ => Err(Invalid("a record's kind is unknown")),
    }
}

fn log_start(rest: &[u8]) -> Result<Record, DecodeError> {
    let head = rest.get(..24).ok_or(Invalid("a log start is too short"))?;
    let voters = u32_at(head, 16) as usize;
    let learners = u32_at(head, 20) as usize;
    let ids = &rest[24..];
    if ids.len() as u64 != (voters as u64 + learners as u64) * 8 {
        return Err(Invalid("a log start has a wrong length"));
    }
    let mut ids = ids.chunks_exact(8).map(|c| u64_at(c, 0));
    let membership = Membership { voters: ids.by_ref().take(voters).collect(), learners: ids.collect() };
    Ok(Record::LogStart(LogStart { index: u64_at(head, 0), term: u64_at(head, 8), membership }))
}

fn u32_at(b: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([b[at], b[at + 1], b[at + 2], b[at + 3]])
}

fn u64_at(b: &[u8], at: usize) -> u64 {
    u64::from_le_bytes([b[at], b[at + 1], b[at + 2], b[at + 3], b[at + 4], b[at + 5], b[at + 6], b[at + 7]])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_entry() -> impl Strategy<Value = Entry> {
        (any::<u64>(), any::<u64>(), any::<bool>(), prop::collection::vec(any::<u8>(), 0..100)).prop_map(
            |(index, term, m, data)| Entry {
                index,
                term,
                kind: if m { EntryKind::Membership } else { EntryKind::Normal },
                data: data.into(),
            },
        )
    }

    fn any_record() -> impl Strategy<Value = Record> {
        let ids = || prop::collection::vec(any::<u64>(), 0..5);
        prop_oneof![
            any_entry().prop_map(Record::Entry),
            (any::<u64>(), any::<u64>(), any::<u64>()).prop_map(|(term, vote, commit)| Record::HardState(HardState {
                term,
                vote,
                commit
            })),
            (any::<u64>(), any::<u64>(), ids(), ids()).prop_map(|(index, term, voters, learners)| {
                Record::LogStart(LogStart { index, term, membership: Membership { voters, learners } })
            }),
            Just(Record::SyncMarker),
        ]
    }

    proptest! {
        #[test]
        fn records_survive_a_round_trip(records in prop::collection::vec(any_record(), 1..10), seed: u32, salt: u32, units in 8u32..1 << 28) {
            let synced = units * 8;
            let mut out = Vec::new();
            let mut encoder = Encoder::new(&mut out, salt, seed, synced);
            for r in &records {
                match r {
                    Record::Entry(e) => encoder.entry(e),
                    Record::HardState(h) => encoder.hard_state(h),
                    Record::LogStart(s) => encoder.log_start(s),
                    Record::SyncMarker => encoder.sync_marker(),
                }
            }
            let mut at = 0;
            let mut previous = seed;
            for r in &records {
                let f = frame(&out, at, salt).unwrap();
                prop_assert_eq!(&record(f.body).unwrap(), r);
                prop_assert_eq!((f.previous, synced_of(&out, at)), (previous, synced - 1));
                prop_assert_eq!(f.continuation, Continuation::SameSegment);
                (at, previous) = (f.end, f.crc);
            }
            prop_assert_eq!(at, out.len());
        }

        #[test]
        fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200), at in 0usize..220) {
            let _ = frame(&bytes, at, 0);
            let _ = record(&bytes);
            let _ = SegmentHeader::decode(&bytes);
        }
    }

    #[test]
    fn every_flipped_bit_of_a_header_is_detected() {
        let header = SegmentHeader {
            sequence: 3,
            first_index: 9,
            cluster: 1,
            member: 2,
            previous: 7,
            head_end: 128,
            file_len: 4096,
        };
        let good = header.encode();
        assert_eq!(SegmentHeader::decode(&good).unwrap().0, header);
        for bit in 0..HEADER_LEN * 8 {
            let mut bad = good;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(SegmentHeader::decode(&bad).is_err(), "bit {bit}");
        }
    }
}
