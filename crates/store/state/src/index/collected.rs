//! The keys of all records, collected at startup in history order.
//!
//! They are kept in large buffers, so that reading them in sorted order costs one cache miss per record:
//! ```text
//! main (8) │ sub (4) │ length of the key (4) │ flags (1) │ key │ unless a first put: create, version, lease (8 each)
//! ```

use super::Mark;
use crate::ids::{LeaseId, Position};

const HEAD_LEN: usize = 17;
const META_LEN: usize = 24;
const TOMBSTONE: u8 = 1;
const HAS_META: u8 = 2;
/// Size of a buffer. A record that is larger has its own.
const BUFFER_LEN: usize = 1 << 20;
const SAMPLED_PER_BUFFER: usize = 64;

/// See the module.
#[derive(Default)]
pub(super) struct Collected {
    buffers: Vec<Vec<u8>>,
}

/// Where a record is.
#[derive(Clone, Copy)]
pub(super) struct Place {
    buffer: u32,
    offset: u32,
}

/// A record without its value.
#[derive(Clone, Copy)]
pub(super) struct Record<'a> {
    pub(super) mark: Mark,
    pub(super) key: &'a [u8],
    /// Empty for a first put.
    meta: &'a [u8],
}

/// The metadata in a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordMeta {
    pub(crate) create: i64,
    pub(crate) version: i64,
    pub(crate) lease: LeaseId,
}

impl Collected {
    #[inline]
    pub(super) fn add(&mut self, key: &[u8], mark: Mark, meta: RecordMeta) {
        let len = HEAD_LEN + key.len() + META_LEN;
        if self.buffers.last().is_none_or(|buffer| buffer.capacity() - buffer.len() < len) {
            self.buffers.push(Vec::with_capacity(BUFFER_LEN.max(len)));
        }
        let buffer = self.buffers.last_mut().expect("one was added");
        let Position { main, sub } = mark.position();
        let has_meta = meta != RecordMeta::of_first_put(mark);
        buffer.extend_from_slice(&main.to_le_bytes());
        buffer.extend_from_slice(&sub.to_le_bytes());
        buffer.extend_from_slice(&fits(key.len()).to_le_bytes());
        buffer.push(if mark.tombstone { TOMBSTONE } else { 0 } | if has_meta { HAS_META } else { 0 });
        buffer.extend_from_slice(key);
        if has_meta {
            buffer.extend_from_slice([meta.create, meta.version, meta.lease.0].map(i64::to_le_bytes).as_flattened());
        }
    }

    #[inline]
    pub(super) fn read(&self, place: Place) -> Record<'_> {
        let bytes = &self.buffers[place.buffer as usize][place.offset as usize..];
        let (head, rest) = bytes.split_first_chunk::<HEAD_LEN>().expect("a record begins here");
        let main = i64::from_le_bytes(head[..8].try_into().expect("8 bytes"));
        let sub = u32::from_le_bytes(head[8..12].try_into().expect("4 bytes"));
        let (key, rest) = rest.split_at(u32::from_le_bytes(head[12..16].try_into().expect("4 bytes")) as usize);
        let at = Position { main, sub };
        let flags = head[16];
        let mark = if flags & TOMBSTONE == 0 { Mark::live(at) } else { Mark::tombstone(at) };
        Record { mark, key, meta: &rest[..if flags & HAS_META == 0 { 0 } else { META_LEN }] }
    }

    pub(super) fn append(&mut self, mut later: Self) {
        self.buffers.append(&mut later.buffers);
    }

    /// The places and keys of all records, in history order.
    pub(super) fn keys(&self) -> impl Iterator<Item = (Place, &[u8])> {
        (0..self.buffers.len()).flat_map(|buffer| self.keys_in(buffer))
    }

    /// A key that about half of the records are below. There must be a record.
    pub(super) fn middle_key(&self) -> &[u8] {
        let sample = (0..self.buffers.len()).flat_map(|buffer| self.keys_in(buffer).take(SAMPLED_PER_BUFFER));
        let mut sample: Vec<&[u8]> = sample.map(|(_, key)| key).collect();
        let middle = sample.len() / 2;
        sample.select_nth_unstable(middle).1
    }

    fn keys_in(&self, buffer: usize) -> impl Iterator<Item = (Place, &[u8])> {
        let mut offset = 0;
        std::iter::from_fn(move || {
            let place = Place { buffer: fits(buffer), offset: fits(offset) };
            let record = (offset < self.buffers[buffer].len()).then(|| self.read(place))?;
            offset += HEAD_LEN + record.key.len() + record.meta.len();
            Some((place, record.key))
        })
    }
}

fn fits(number: usize) -> u32 {
    u32::try_from(number).expect("a key is below 2 GiB, and there is memory for fewer buffers")
}

impl Record<'_> {
    pub(super) fn meta(&self) -> RecordMeta {
        let [create, version, lease] = self.meta.as_chunks().0 else { return RecordMeta::of_first_put(self.mark) };
        let [create, version, lease] = [*create, *version, *lease].map(i64::from_le_bytes);
        RecordMeta { create, version, lease: LeaseId(lease) }
    }
}

impl RecordMeta {
    pub(super) fn of_first_put(mark: Mark) -> Self {
        Self { create: mark.main, version: 1, lease: LeaseId(0) }
    }
}
