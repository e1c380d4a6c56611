//! Recovery: replays the log and distinguishes a torn write from corruption (docs/dev/format/wal.md).
//!
//! Read-only; the caller removes a torn write.

use std::{
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
};

use eyrie_raft::{Entry, HardState, LogStart};

use super::{
    SEGMENT_BYTES_MAX, WalMeta,
    format::{self, ALIGN, Continuation, HEADER_LEN, HeaderFault, Record, SegmentHeader},
};
use crate::{Error, ErrorKind, error::RESTORE};

/// Maximum number of bytes checksummed by [`find_proof`], so that crafted data cannot stall a start.
const PROOF_BYTES_MAX: u64 = 4 << 30;

/// The content of a log when it was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovered {
    /// Where the log begins.
    pub start: LogStart,
    /// The last hard state.
    pub hard_state: HardState,
    /// All entries after the start, without gaps.
    pub entries: Vec<Entry>,
    /// An incomplete append that was removed from the end, if there was one. It was never acknowledged.
    pub torn: Option<TornTail>,
}

impl Recovered {
    /// Index of the last entry, or of the start if there are none.
    pub fn last_index(&self) -> u64 {
        self.start.index + self.entries.len() as u64
    }

    /// Checks that the log and the tables are consistent: the tables have applied no entry that is missing from the
    /// log, and lack none that the log has released. Detects a deleted newest segment, and tables older than the log.
    ///
    /// # Errors
    /// [`Error`] says what is missing and what to do.
    pub fn must_meet(&self, applied: u64) -> Result<(), Error> {
        if applied < self.start.index {
            return Err(Error::new(
                ErrorKind::LogMismatch,
                format!(
                    "the tables end at entry {applied}, but the log begins after entry {}: the tables are older \
                     than the log",
                    self.start.index
                ),
            )
            .advise(format!("restore the tables.redb that belongs to this log, or {RESTORE}")));
        }
        if applied > self.last_index() {
            return Err(Error::new(
                ErrorKind::LogMismatch,
                format!(
                    "the tables end at entry {applied}, but the log ends at entry {}: its newest part is missing",
                    self.last_index()
                ),
            ));
        }
        Ok(())
    }
}

/// An incomplete append that was removed from the end of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TornTail {
    /// The segment.
    pub file: PathBuf,
    /// Offset at which the log was truncated.
    pub offset: u64,
    /// Number of bytes removed.
    pub bytes: u64,
    /// Why the record at that offset was invalid.
    pub why: String,
}

/// A segment file, described by its name and size.
#[derive(Debug, Clone)]
pub(super) struct SegmentFile {
    pub(super) path: PathBuf,
    pub(super) sequence: u64,
    pub(super) first_index: u64,
    pub(super) len: u64,
}

/// The position at which the log continues.
#[derive(Debug)]
pub(super) struct End {
    pub(super) offset: u64,
    /// CRC of the last record.
    pub(super) previous: u32,
    /// CRC of the segment's header.
    pub(super) salt: u32,
    /// What the last record says about a later segment.
    pub(super) continuation: Continuation,
    /// End offset of a torn write, if there is one.
    pub(super) torn_end: Option<u64>,
}

/// Lists the segments of a directory in order.
pub(super) fn list(dir: &Path) -> Result<Vec<SegmentFile>, Error> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).map_err(Error::io("read", dir))? {
        let path = entry.map_err(Error::io("read", dir))?.path();
        if path.extension().is_none_or(|x| x != "wal") {
            continue;
        }
        let Some((sequence, first_index)) = path.file_stem().and_then(|s| s.to_str()).and_then(parse_name) else {
            return Err(damaged(&path, 0, "its name is not that of a log segment"));
        };
        let len = fs::metadata(&path).map_err(Error::io("read", &path))?.len();
        found.push(SegmentFile { path, sequence, first_index, len });
    }
    found.sort_by_key(|s| s.sequence);
    for pair in found.windows(2) {
        if pair[1].sequence != pair[0].sequence + 1 {
            return Err(damaged(
                &pair[1].path,
                0,
                format!("the segment before it is missing (number {:016x})", pair[1].sequence.wrapping_sub(1)),
            ));
        }
    }
    Ok(found)
}

/// Replays all segments.
pub(super) fn replay(segments: &[SegmentFile], meta: WalMeta) -> Result<(Recovered, End), Error> {
    let mut log = Replay::default();
    let mut end = End { offset: 0, previous: 0, salt: 0, continuation: Continuation::Unknown, torn_end: None };
    for (i, segment) in segments.iter().enumerate() {
        let bytes = read(segment)?;
        let header_crc = check_header(segment, &bytes, meta, (i > 0).then_some(end.previous))?;
        if i == 0 {
            log.base = segment.first_index;
        } else if segment.first_index < log.base {
            // The log was reset here, after a snapshot that ends before the first known entry of the old log.
            log.entries.clear();
            log.base = segment.first_index;
        }
        end = log.segment(segment, &bytes, header_crc, i + 1 == segments.len())?;
    }
    let last = &segments[segments.len() - 1];
    log.finish(last, end.offset).map(|r| (r, end))
}

/// The state of the log replayed so far.
#[derive(Default)]
struct Replay {
    /// Index of the first of `entries`, also if there are none yet.
    base: u64,
    entries: Vec<Entry>,
    start: LogStart,
    hard_state: HardState,
    torn: Option<TornTail>,
}

impl Replay {
    fn segment(&mut self, file: &SegmentFile, bytes: &[u8], header_crc: u32, last: bool) -> Result<End, Error> {
        let head_end = SegmentHeader::decode(bytes).map_or(HEADER_LEN, |(h, _)| h.head_end as usize);
        let mut offset = HEADER_LEN;
        let mut previous = header_crc;
        let mut continuation = Continuation::Unknown;
        let fault = loop {
            match format::frame(bytes, offset, header_crc) {
                Ok(frame) if frame.previous != previous => {
                    let what = "a record does not continue the previous one (replaced or reordered)";
                    return Err(damaged(&file.path, offset, what));
                }
                Ok(frame) => {
                    let record = format::record(frame.body).map_err(|e| damaged(&file.path, offset, e))?;
                    self.record(record).map_err(|e| damaged(&file.path, offset, e))?;
                    (offset, previous) = (frame.end, frame.crc);
                    continuation = frame.continuation;
                }
                Err(fault) => break fault,
            }
        };
        let rest = bytes.get(offset..).unwrap_or_default();
        let dirty = rest.iter().rposition(|b| *b != 0).map(|p| offset + p + 1);
        let mut torn_end = None;
        if let Some(dirty_end) = dirty {
            if !last {
                return Err(damaged(&file.path, offset, fault));
            }
            if let Some(proof) = find_proof(bytes, offset, header_crc) {
                return Err(damaged(&file.path, offset, format!("{fault}, but {proof}")));
            }
            torn_end = Some(dirty_end as u64);
            self.torn = Some(TornTail {
                file: file.path.clone(),
                offset: offset as u64,
                bytes: (dirty_end - offset) as u64,
                why: fault.to_string(),
            });
        }
        if offset < head_end {
            return Err(damaged(&file.path, offset, "the segment's first records are missing"));
        }
        Ok(End { offset: offset as u64, previous, salt: header_crc, continuation, torn_end })
    }

    fn record(&mut self, record: Record) -> Result<(), String> {
        match record {
            Record::Entry(entry) => self.entry(entry)?,
            Record::HardState(state) => self.hard_state = state,
            Record::LogStart(start) => self.move_start(start)?,
            Record::SyncMarker => {}
        }
        Ok(())
    }

    fn entry(&mut self, entry: Entry) -> Result<(), String> {
        let next = self.base + self.entries.len() as u64;
        if entry.index > next {
            return Err(format!("entry {} follows entry {}", entry.index, next - 1));
        }
        if entry.index < self.base {
            if entry.index <= self.start.index {
                return Err(format!(
                    "entry {} is rewritten, but the log starts after {}",
                    entry.index, self.start.index
                ));
            }
            self.base = entry.index;
            self.entries.clear();
        }
        self.entries.truncate((entry.index - self.base) as usize);
        let before = self.entries.last().map_or(0, |e| e.term);
        if entry.term < before {
            return Err(format!("entry {} has term {}, but the one before has {before}", entry.index, entry.term));
        }
        self.entries.push(entry);
        Ok(())
    }

    fn move_start(&mut self, start: LogStart) -> Result<(), String> {
        if start.index < self.start.index {
            return Err(format!("the log's start moves back from {} to {}", self.start.index, start.index));
        }
        if let Some(place) = start.index.checked_sub(self.base) {
            let kept = self.entries.get(place as usize).is_some_and(|e| e.term == start.term);
            if kept {
                self.entries.drain(..=place as usize);
            } else {
                // The tables were replaced by a snapshot that doesn't continue this log.
                self.entries.clear();
            }
            self.base = start.index + 1;
        }
        self.start = start;
        Ok(())
    }

    /// The hard state, completed by what the log implies. The commit index may be recorded only in the log's start. A
    /// term may be known only from an entry whose hard state was torn off, and which was therefore never acknowledged.
    fn completed(&self) -> HardState {
        let mut state = self.hard_state;
        state.commit = state.commit.max(self.start.index);
        let term = self.entries.last().map_or(self.start.term, |e| e.term);
        if term > state.term {
            (state.term, state.vote) = (term, 0);
        }
        state
    }

    fn finish(self, last: &SegmentFile, offset: u64) -> Result<Recovered, Error> {
        let expected = self.start.index + 1;
        if self.base > expected {
            let what = format!("entries {expected} to {} are missing: an older segment was deleted", self.base - 1);
            return Err(damaged(&last.path, 0, what));
        }
        if self.entries.first().is_some_and(|e| e.term < self.start.term) {
            return Err(damaged(&last.path, 0, "the first entry's term is below that of the log's start"));
        }
        let end = self.start.index + self.entries.len() as u64;
        if self.hard_state.commit > end {
            let what = format!("entry {} was committed, but the log ends at {end}", self.hard_state.commit);
            return Err(damaged(&last.path, offset as usize, what));
        }
        Ok(Recovered { hard_state: self.completed(), start: self.start, entries: self.entries, torn: self.torn })
    }
}

/// Searches after `broken` for a record that proves that the bytes at `broken` were once on disk.
fn find_proof(bytes: &[u8], broken: usize, salt: u32) -> Option<String> {
    let mut budget = PROOF_BYTES_MAX;
    let mut at = broken + ALIGN;
    while at + format::RECORD_HEADER_LEN <= bytes.len() {
        let synced = format::synced_of(bytes, at) as usize;
        if synced > broken && synced <= at {
            if format::frame(bytes, at, salt).is_ok_and(|frame| format::record(frame.body).is_ok()) {
                return Some(format!("a record at {at} proves that everything before {synced} was written to disk"));
            }
            let Some(left) = budget.checked_sub((bytes.len() - at) as u64) else {
                return Some("the data after it is too large to check completely".to_string());
            };
            budget = left;
        }
        at += ALIGN;
    }
    None
}

fn read(segment: &SegmentFile) -> Result<Vec<u8>, Error> {
    if segment.len > SEGMENT_BYTES_MAX {
        return Err(damaged(
            &segment.path,
            0,
            format!("the file has {} bytes, more than the maximum of a segment", segment.len),
        ));
    }
    let mut bytes = Vec::with_capacity(segment.len as usize + 1);
    File::open(&segment.path)
        .and_then(|f| f.take(SEGMENT_BYTES_MAX).read_to_end(&mut bytes))
        .map_err(Error::io("read", &segment.path))?;
    Ok(bytes)
}

fn check_header(file: &SegmentFile, bytes: &[u8], meta: WalMeta, previous: Option<u32>) -> Result<u32, Error> {
    let (header, crc) = SegmentHeader::decode(bytes).map_err(|fault| match fault {
        HeaderFault::NotAWal => damaged(&file.path, 0, "the file is not a log segment"),
        HeaderFault::Newer(version) => Error::new(
            ErrorKind::NewerFormat,
            format!("log segment {} was written by a newer release of Eyrie (format {version})", file.path.display()),
        ),
        HeaderFault::Checksum => damaged(&file.path, 0, "the header's checksum does not match"),
    })?;
    if (header.sequence, header.first_index) != (file.sequence, file.first_index) {
        return Err(damaged(&file.path, 16, "the file was renamed: its header does not match its name"));
    }
    if (header.cluster, header.member) != (meta.cluster, meta.member) {
        return Err(Error::new(
            ErrorKind::ForeignLog,
            format!(
                "log segment {} belongs to cluster {:x} member {:x}, but this is cluster {:x} member {:x}",
                file.path.display(),
                header.cluster,
                header.member,
                meta.cluster,
                meta.member
            ),
        ));
    }
    if u64::from(header.file_len) != bytes.len() as u64 {
        let what = format!("the file has {} bytes, but was created with {}", bytes.len(), header.file_len);
        return Err(damaged(&file.path, bytes.len().min(header.file_len as usize), what));
    }
    if previous.is_some_and(|p| p != header.previous) {
        return Err(damaged(&file.path, 48, "the segment does not continue the previous one (replaced or reordered)"));
    }
    Ok(crc)
}

fn parse_name(stem: &str) -> Option<(u64, u64)> {
    let (a, b) = stem.split_once('-')?;
    if a.len() != 16 || b.len() != 16 {
        return None;
    }
    Some((u64::from_str_radix(a, 16).ok()?, u64::from_str_radix(b, 16).ok()?))
}

pub(super) fn damaged(path: &Path, offset: usize, what: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::LogDamaged, format!("log segment {} is damaged at offset {offset}: {what}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::format::Encoder;

    /// The first release has stored the synced offset without a continuation, so it can equal the record's own.
    #[test]
    fn a_marker_of_any_release_proves_the_bytes_just_before_it() {
        let broken = HEADER_LEN;
        let end = HEADER_LEN + 8 * ALIGN;
        for synced in [end as u32, end as u32 + Continuation::SameSegment as u32] {
            let mut bytes = vec![0; end];
            Encoder::new(&mut bytes, 7, 0, synced).sync_marker();
            assert!(find_proof(&bytes, broken, 7).is_some(), "{synced}");
        }
    }
}
