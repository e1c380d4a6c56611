//! Sorts records by key without holding them in memory, and finds the newest one of each key.
//!
//! ```text
//! push ─▶ buffer ─▶ runs, each sorted by key ─▶ merge: the newest record of each key, in key order
//!                                           └─▶ in_history: the same records, in the order of their positions
//! ```
//! Records are pushed in the order of their positions, so each run has a range of positions. Runs are in one unnamed
//! temporary file, except for the last one, which stays in memory: small stores need no file.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::fs::File;
use std::io::{self, BufWriter, Seek, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use eyrie_archive::scratch::create_temporary;
use eyrie_state::key_sort::{self, FETCHED_AT_ONCE, Sortable};
use eyrie_state::{Position, record};

use crate::limits::{MERGE_READ_LEN, MERGE_READS_LEN, SORTED_RUN_LEN};

/// Length of the numbers before a record: see [`Cursor::next`].
const HEAD_LEN: usize = 29;

/// Collects records and merges them.
#[derive(Debug)]
pub(super) struct Runs {
    scratch: PathBuf,
    run_len: usize,
    buffer: Vec<u8>,
    pushed: Vec<Pushed>,
    runs: Vec<Run>,
    /// One bit for each pushed record: whether it is the live record of its key.
    live: Vec<u64>,
    file: Option<Arc<File>>,
    /// Writes a run while the next one is read and sorted.
    writing: Option<JoinHandle<io::Result<(Run, Buffers)>>>,
}

/// The buffers of a run, for the next one.
type Buffers = (Vec<u8>, Vec<Pushed>);

/// A record in the buffer.
#[derive(Debug)]
struct Pushed {
    at: Position,
    tombstone: bool,
    record: Range<usize>,
    key: Range<usize>,
}

/// Records with different keys, sorted by key.
#[derive(Debug)]
struct Run {
    place: Place,
    len: u64,
    checksum: u32,
    /// Number of the first record that was pushed to it.
    first: usize,
    /// How many were pushed, including older records of the same keys.
    pushed: usize,
}

#[derive(Debug)]
enum Place {
    Memory(Bytes),
    /// The offset in the file.
    File(u64),
}

/// A record with its position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    /// The record's number among the records of its run.
    number: usize,
    pub(crate) at: Position,
    tombstone: bool,
    /// An encoded `mvccpb.KeyValue`.
    pub(crate) bytes: Bytes,
    key: Range<usize>,
}

impl Runs {
    /// Temporary files are made in the folder `scratch`.
    pub(super) fn new(scratch: PathBuf) -> Self {
        Self::with_run_len(scratch, SORTED_RUN_LEN)
    }

    pub(super) fn with_run_len(scratch: PathBuf, run_len: usize) -> Self {
        let buffer = Vec::new();
        let pushed = Vec::new();
        let runs = Vec::new();
        let live = Vec::new();
        Self { scratch, run_len, buffer, pushed, runs, live, file: None, writing: None }
    }

    /// The folder of temporary files.
    pub(super) fn scratch(&self) -> &Path {
        &self.scratch
    }

    /// Adds a record. Its position must be greater than that of any other record of its key.
    pub(super) fn push(&mut self, at: Position, tombstone: bool, bytes: &[u8]) -> io::Result<()> {
        let len = self.buffer.len() + self.pushed.len() * size_of::<Pushed>();
        if !self.pushed.is_empty() && len + bytes.len() > self.run_len {
            self.close_run(true)?;
        }
        let key = record::view(bytes).map_err(io::Error::other)?.key;
        let start = self.buffer.len();
        self.buffer.extend_from_slice(bytes);
        let record = start..self.buffer.len();
        let key = start + key.start..start + key.end;
        self.pushed.push(Pushed { at, tombstone, record, key });
        Ok(())
    }

    /// Visits the newest record of each key, in key order, without tombstones. Afterwards, [`Runs::in_history`] returns
    /// the same records.
    pub(super) fn merge(&mut self, mut visit: impl FnMut(&Record)) -> io::Result<()> {
        self.close_run(false)?;
        self.wait()?;
        let read_len = (MERGE_READS_LEN / self.runs.len().max(1)).min(MERGE_READ_LEN);
        let mut cursors: Vec<Cursor<'_>> = self.runs.iter().map(|run| self.cursor(run, read_len)).collect();
        let mut live = vec![0; self.pushed_to_runs().div_ceil(64)];
        let mut next = BinaryHeap::with_capacity(cursors.len());
        for (run, cursor) in cursors.iter_mut().enumerate() {
            next.extend(cursor.next()?.map(|record| Next { record, run }));
        }
        let mut last: Option<Vec<u8>> = None;
        while let Some(mut top) = next.peek_mut() {
            let run = top.run;
            let record = &top.record;
            if last.as_deref() != Some(record.key()) {
                record.key().clone_into(last.get_or_insert_default());
                if !record.tombstone {
                    let number = self.runs[run].first + record.number;
                    live[number / 64] |= 1 << (number % 64);
                    visit(record);
                }
            }
            match cursors[run].next()? {
                Some(record) => top.record = record,
                None => drop(PeekMut::pop(top)),
            }
        }
        self.live = live;
        Ok(())
    }

    /// The records that the last [`Runs::merge`] visited, in the order of their positions.
    pub(super) fn in_history(&self) -> InHistory<'_> {
        InHistory { runs: self, next: 0, records: None }
    }

    /// Whether the last [`Runs::merge`] visited the record that was pushed after `number` others.
    pub(super) fn is_live(&self, number: usize) -> bool {
        self.live.get(number / 64).is_some_and(|bits| bits & 1 << (number % 64) != 0)
    }

    /// The live records of a run, in the order of their positions.
    fn live_of<'a>(&'a self, run: &'a Run) -> io::Result<Cursor<'a>> {
        let mut cursor = self.cursor(run, 0);
        cursor.fill(usize::try_from(run.len).map_err(io::Error::other)?)?;
        let by_key = cursor.block.clone();
        let mut spans = vec![0..0; run.pushed];
        let mut start = 0;
        while let Some(record) = cursor.next()? {
            let end = by_key.len() - cursor.block.len();
            if self.is_live(run.first + record.number) {
                *spans.get_mut(record.number).ok_or_else(changed)? = start..end;
            }
            start = end;
        }
        // In a loop of its own, the cache misses of these copies overlap.
        let mut by_position = Vec::with_capacity(by_key.len());
        spans.into_iter().for_each(|span| by_position.extend_from_slice(&by_key[span]));
        Ok(Cursor { block: by_position.into(), ..cursor })
    }

    fn cursor<'a>(&'a self, run: &'a Run, read_len: usize) -> Cursor<'a> {
        let (block, offset, unread) = match &run.place {
            Place::Memory(bytes) => (bytes.clone(), 0, 0),
            Place::File(offset) => (Bytes::new(), *offset, run.len),
        };
        Cursor { file: self.file.as_deref(), run, block, offset, unread, checksum: 0, read_len }
    }

    /// Makes a run of the records in the buffer.
    fn close_run(&mut self, to_file: bool) -> io::Result<()> {
        if self.pushed.is_empty() {
            return Ok(());
        }
        // here, while the records are in this core's cache
        let order = sorted(&self.buffer, &self.pushed);
        let next = self.wait()?;
        let mut buffer = std::mem::replace(&mut self.buffer, next.0);
        let mut pushed = std::mem::replace(&mut self.pushed, next.1);
        let first = self.pushed_to_runs();
        if !to_file {
            let mut out = Vec::with_capacity(buffer.len() + pushed.len() * HEAD_LEN);
            let run = encode(&buffer, &pushed, &order, first, &mut out)?;
            self.runs.push(Run { place: Place::Memory(out.into()), ..run });
            return Ok(());
        }
        let file = match &self.file {
            Some(file) => file.clone(),
            None => self.file.insert(create_temporary(&self.scratch)?.into()).clone(),
        };
        self.writing = Some(std::thread::spawn(move || {
            let offset = (&*file).stream_position()?;
            let mut out = BufWriter::with_capacity(MERGE_READ_LEN, &*file);
            let run = encode(&buffer, &pushed, &order, first, &mut out)?;
            out.flush()?;
            buffer.clear();
            pushed.clear();
            Ok((Run { place: Place::File(offset), ..run }, (buffer, pushed)))
        }));
        Ok(())
    }

    /// Number of records that were pushed to finished runs.
    fn pushed_to_runs(&self) -> usize {
        self.runs.last().map_or(0, |run| run.first + run.pushed)
    }

    /// Waits for the run that is being written. Returns its buffers.
    fn wait(&mut self) -> io::Result<Buffers> {
        let Some(writing) = self.writing.take() else { return Ok(Buffers::default()) };
        let (run, buffers) =
            writing.join().map_err(|_| io::Error::other("the thread that writes records failed"))??;
        self.runs.push(run);
        Ok(buffers)
    }
}

#[cfg(test)]
impl Runs {
    /// Damages the temporary file.
    pub(super) fn flip_a_byte(&self) {
        let file = self.file.as_ref().unwrap();
        let mut byte = [0];
        file.read_exact_at(&mut byte, 40).unwrap();
        file.write_all_at(&[byte[0] ^ 1], 40).unwrap();
    }
}

/// The numbers of the records by key, the newest one of a key first.
fn sorted(buffer: &[u8], pushed: &[Pushed]) -> Vec<Sortable<usize>> {
    let mut order: Vec<_> = (0..pushed.len()).rev().map(Sortable::from).collect();
    key_sort::sort(&mut order, |number| &buffer[pushed[number].key.clone()]);
    order
}

/// Writes the first record of each key.
fn encode(
    buffer: &[u8],
    pushed: &[Pushed],
    order: &[Sortable<usize>],
    first: usize,
    out: &mut impl Write,
) -> io::Result<Run> {
    let fetch = |next: &&[Sortable<usize>]| {
        let records: Vec<&[u8]> = next.iter().map(|item| &buffer[pushed[item.place].record.clone()]).collect();
        key_sort::fetch(records.into_iter());
    };
    let mut len = 0;
    let mut checksum = 0;
    let mut last = None;
    for &Sortable { place: number, .. } in order.chunks(FETCHED_AT_ONCE).inspect(fetch).flatten() {
        let one = &pushed[number];
        let key = &buffer[one.key.clone()];
        if last.replace(key) == Some(key) {
            continue;
        }
        let record = &buffer[one.record.clone()];
        let mut head = [0; HEAD_LEN];
        let mut rest = &mut head[..];
        rest.put_i64_le(one.at.main);
        rest.put_u32_le(one.at.sub);
        rest.put_u8(u8::from(one.tombstone));
        for len in [number, record.len(), one.key.start - one.record.start, one.key.end - one.record.start] {
            rest.put_u32_le(u32::try_from(len).map_err(io::Error::other)?);
        }
        for bytes in [&head[..], record] {
            out.write_all(bytes)?;
            checksum = crc32c::crc32c_append(checksum, bytes);
            len += bytes.len() as u64;
        }
    }
    Ok(Run { place: Place::File(0), len, checksum, first, pushed: pushed.len() })
}

/// Reads a run from its beginning.
struct Cursor<'a> {
    file: Option<&'a File>,
    run: &'a Run,
    /// Bytes that were read but not returned yet.
    block: Bytes,
    /// The next bytes to read from the file, and their number.
    offset: u64,
    unread: u64,
    /// Checksum of everything read from the file.
    checksum: u32,
    read_len: usize,
}

impl Cursor<'_> {
    fn next(&mut self) -> io::Result<Option<Record>> {
        if self.block.is_empty() && self.unread == 0 {
            let is_same = matches!(self.run.place, Place::Memory(_)) || self.checksum == self.run.checksum;
            return if is_same { Ok(None) } else { Err(changed()) };
        }
        self.fill(HEAD_LEN)?;
        let head = self.block.first_chunk::<HEAD_LEN>().ok_or_else(changed)?;
        let word = |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        let at = Position { main: i64::from(word(4)) << 32 | i64::from(word(0)), sub: word(8) };
        let tombstone = head[12] != 0;
        let number = word(13) as usize;
        let len = word(17) as usize;
        let key = word(21) as usize;
        let key_end = word(25) as usize;
        self.block.advance(HEAD_LEN);
        self.fill(len)?;
        if key > key_end || key_end > len {
            return Err(changed());
        }
        Ok(Some(Record { number, at, tombstone, bytes: self.block.split_to(len), key: key..key_end }))
    }

    /// Reads until the block has `len` bytes.
    fn fill(&mut self, len: usize) -> io::Result<()> {
        let Some(lacks) = len.checked_sub(self.block.len()).filter(|lacks| *lacks > 0) else { return Ok(()) };
        let file = self.file.filter(|_| lacks as u64 <= self.unread).ok_or_else(changed)?;
        let more = usize::try_from(self.unread).unwrap_or(usize::MAX).min(lacks.max(self.read_len));
        let mut block = BytesMut::zeroed(self.block.len() + more);
        let (old, new) = block.split_at_mut(self.block.len());
        old.copy_from_slice(&self.block);
        file.read_exact_at(new, self.offset)?;
        self.checksum = crc32c::crc32c_append(self.checksum, new);
        self.offset += more as u64;
        self.unread -= more as u64;
        self.block = block.freeze();
        Ok(())
    }
}

fn changed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the content of a temporary file differs from what was written")
}

/// See [`Runs::in_history`].
pub(crate) struct InHistory<'a> {
    runs: &'a Runs,
    next: usize,
    records: Option<Cursor<'a>>,
}

impl Iterator for InHistory<'_> {
    type Item = io::Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(record) = self.records.as_mut().and_then(|records| records.next().transpose()) {
                return Some(record);
            }
            let run = self.runs.runs.get(self.next)?;
            self.next += 1;
            match self.runs.live_of(run) {
                Ok(records) => self.records = Some(records),
                Err(cause) => {
                    self.next = usize::MAX;
                    return Some(Err(cause));
                }
            }
        }
    }
}

/// The next record of a run. The greatest one has the smallest key, and of one key the greatest position.
struct Next {
    record: Record,
    run: usize,
}

impl Ord for Next {
    fn cmp(&self, other: &Self) -> Ordering {
        other.record.key().cmp(self.record.key()).then(self.record.at.cmp(&other.record.at))
    }
}

impl PartialOrd for Next {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Next {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Next {}

impl Record {
    pub(crate) fn key(&self) -> &[u8] {
        &self.bytes[self.key.clone()]
    }
}
