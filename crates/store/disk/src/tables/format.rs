//! Encoding of the tables: keys, values and the header (docs/dev/format/tables.md).
//!
//! No I/O. Every value contains a checksum, which also covers its key.

use eyrie_state::{Bucket, LogIndex, Position, Term};
use redb::TableDefinition;

use crate::error::DecodeError::{self, Corrupt, Invalid, NewerTables};

pub(crate) const HISTORY: TableDefinition<'static, &[u8; KEY_LEN], &[u8]> = TableDefinition::new("history");
pub(crate) const SMALL: TableDefinition<'static, &[u8], &[u8]> = TableDefinition::new("small");
pub(crate) const ABOUT: TableDefinition<'static, u8, &[u8]> = TableDefinition::new("about");

pub(crate) const KEY_LEN: usize = 12;
pub(crate) const HEADER_KEY: u8 = 0;
const HEADER_LEN: usize = 64;
const VERSION: u32 = 1;
const CRC_LEN: usize = 4;
const TOMBSTONE: u8 = 1;

/// Encodes a history key. Revisions are never negative, so byte order is revision order.
pub(crate) fn key(at: Position) -> [u8; KEY_LEN] {
    let mut k = [0; KEY_LEN];
    k[..8].copy_from_slice(&at.main.to_be_bytes());
    k[8..].copy_from_slice(&at.sub.to_be_bytes());
    k
}

pub(crate) fn position(key: &[u8; KEY_LEN]) -> Position {
    let [a, b, c, d, e, f, g, h, i, j, k, l] = *key;
    Position { main: i64::from_be_bytes([a, b, c, d, e, f, g, h]), sub: u32::from_be_bytes([i, j, k, l]) }
}

/// Encodes a history value into `out`, replacing its content.
pub(crate) fn encode_record(key: &[u8; KEY_LEN], tombstone: bool, record: &[u8], out: &mut Vec<u8>) {
    out.clear();
    encode_record_append(key, tombstone, record, out);
}

/// Appends an encoded history value to `out` and returns its checksum.
pub(crate) fn encode_record_append(key: &[u8; KEY_LEN], tombstone: bool, record: &[u8], out: &mut Vec<u8>) -> u32 {
    let begin = out.len();
    out.extend([0; CRC_LEN]);
    out.push(u8::from(tombstone));
    out.extend_from_slice(record);
    write_checksum(key, &mut out[begin..]);
    crc_of(&out[begin..])
}

/// Verifies and decodes a history value. Returns whether it is a tombstone, and the record.
pub(crate) fn open_record<'a>(key: &[u8], value: &'a [u8]) -> Result<(bool, &'a [u8]), DecodeError> {
    match open(key, value)?.split_first() {
        Some((0, record)) => Ok((false, record)),
        Some((&TOMBSTONE, record)) => Ok((true, record)),
        _ => Err(Invalid("a record has unknown flags")),
    }
}

/// Encodes a key of table `small`.
pub(crate) fn small_key(bucket: Bucket, key: &[u8]) -> Vec<u8> {
    let mut k = Vec::with_capacity(1 + key.len());
    k.push(bucket_number(bucket));
    k.extend_from_slice(key);
    k
}

pub(crate) fn encode_small(key: &[u8], value: &[u8], out: &mut Vec<u8>) {
    out.clear();
    out.extend([0; CRC_LEN]);
    out.extend_from_slice(value);
    write_checksum(key, out);
}

/// Verifies an encoded value and returns what follows its checksum.
pub(crate) fn open<'a>(key: &[u8], value: &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let (crc, rest) = value.split_first_chunk::<CRC_LEN>().ok_or(Corrupt("a value is too short"))?;
    if crc32c::crc32c_append(crc32c::crc32c(key), rest) != u32::from_le_bytes(*crc) {
        return Err(Corrupt("a value's checksum does not match"));
    }
    Ok(rest)
}

/// The checksum stored in an encoded value. The header contains the sum of these.
pub(crate) fn crc_of(value: &[u8]) -> u32 {
    value.first_chunk().map_or(0, |crc| u32::from_le_bytes(*crc))
}

fn write_checksum(key: &[u8], out: &mut [u8]) {
    let crc = crc32c::crc32c_append(crc32c::crc32c(key), &out[CRC_LEN..]);
    out[..CRC_LEN].copy_from_slice(&crc.to_le_bytes());
}

/// The stored number of a bucket.
pub(crate) fn bucket_number(bucket: Bucket) -> u8 {
    match bucket {
        Bucket::Meta => 1,
        Bucket::Lease => 2,
        Bucket::Alarm => 3,
        Bucket::Auth => 4,
        Bucket::AuthUsers => 5,
        Bucket::AuthRoles => 6,
        Bucket::Cluster => 7,
        Bucket::Members => 8,
        Bucket::MembersRemoved => 9,
    }
}

/// Counts and checksums of the tables' content. Written in the same transaction as the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct TableHeader {
    pub(crate) applied: (LogIndex, Term),
    /// Records in `history`.
    pub(crate) records: u64,
    /// Sum of their checksums, modulo 2^64.
    pub(crate) sum: u64,
    /// Records in `small`.
    pub(crate) small: u64,
    /// Sum of their checksums, modulo 2^64.
    pub(crate) small_sum: u64,
    /// Total size of the keys and values in both, in bytes.
    pub(crate) bytes: u64,
}

impl TableHeader {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![0; CRC_LEN];
        out.extend(VERSION.to_le_bytes());
        out.extend([0; 4]);
        for n in [self.applied.0.0, self.applied.1.0, self.records, self.sum, self.small, self.small_sum, self.bytes] {
            out.extend(n.to_le_bytes());
        }
        write_checksum(&[HEADER_KEY], &mut out);
        out
    }

    pub(crate) fn decode(value: &[u8]) -> Result<Self, DecodeError> {
        let rest = open(&[HEADER_KEY], value)?;
        let version = rest.first_chunk().map_or(0, |v| u32::from_le_bytes(*v));
        if version > VERSION {
            return Err(NewerTables(version));
        }
        if version != VERSION || rest.len() != HEADER_LEN {
            return Err(Invalid("the table header is invalid"));
        }
        let n = |i: usize| {
            let mut b = [0; 8];
            b.copy_from_slice(&rest[8 + i * 8..16 + i * 8]);
            u64::from_le_bytes(b)
        };
        let applied = (LogIndex(n(0)), Term(n(1)));
        Ok(Self { applied, records: n(2), sum: n(3), small: n(4), small_sum: n(5), bytes: n(6) })
    }

    pub(crate) fn record_added(&mut self, value: &[u8]) {
        self.records += 1;
        self.sum = self.sum.wrapping_add(u64::from(crc_of(value)));
        self.bytes += (KEY_LEN + value.len()) as u64;
    }

    pub(crate) fn record_dropped(&mut self, value: &[u8]) {
        self.records = self.records.wrapping_sub(1);
        self.sum = self.sum.wrapping_sub(u64::from(crc_of(value)));
        self.bytes = self.bytes.saturating_sub((KEY_LEN + value.len()) as u64);
    }

    pub(crate) fn small_added(&mut self, key: &[u8], value: &[u8]) {
        self.small += 1;
        self.small_sum = self.small_sum.wrapping_add(u64::from(crc_of(value)));
        self.bytes += (key.len() + value.len()) as u64;
    }

    pub(crate) fn small_dropped(&mut self, key: &[u8], value: &[u8]) {
        self.small = self.small.wrapping_sub(1);
        self.small_sum = self.small_sum.wrapping_sub(u64::from(crc_of(value)));
        self.bytes = self.bytes.saturating_sub((key.len() + value.len()) as u64);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn records_survive_a_round_trip_and_any_flipped_bit_is_detected(main in 0..i64::MAX, sub: u32, tombstone: bool, record: Vec<u8>, bit: prop::sample::Index) {
            let at = Position { main, sub };
            let k = key(at);
            prop_assert_eq!(position(&k), at);
            let mut value = Vec::new();
            encode_record(&k, tombstone, &record, &mut value);
            prop_assert_eq!(open_record(&k, &value).unwrap(), (tombstone, &record[..]));
            let bit = bit.index(value.len() * 8);
            value[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(open_record(&k, &value).is_err());
        }

        #[test]
        fn a_header_survives_a_round_trip(a: u64, t: u64, records: u64, sum: u64, small: u64, small_sum: u64, bytes: u64) {
            let header = TableHeader { applied: (LogIndex(a), Term(t)), records, sum, small, small_sum, bytes };
            prop_assert_eq!(TableHeader::decode(&header.encode()).unwrap(), header);
        }

        #[test]
        fn random_bytes_never_panic(key: Vec<u8>, value: Vec<u8>) {
            let _ = open_record(&key, &value);
            let _ = TableHeader::decode(&value);
        }
    }

    #[test]
    fn bucket_numbers_are_stable() {
        let numbers: Vec<u8> = Bucket::ALL.iter().map(|b| bucket_number(*b)).collect();
        assert_eq!(numbers, [3, 4, 6, 5, 7, 2, 8, 9, 1]);
    }
}
