//! The write-ahead log (WAL): Raft entries and hard state that the tables don't contain yet.
//!
//! ```text
//! append -> one write into a preallocated segment -> sync -> acknowledged
//!           0000000000000000-…1.wal  0000000000000001-…9.wal  next.tmp (preallocated)
//! ```
//! Every record contains the CRC of the preceding one and the offset up to which the segment was synced when it was
//! written. This distinguishes a torn write from corruption (docs/dev/format/wal.md). The caller decides which entries
//! to keep.

mod allocator;
pub(crate) mod format;
mod recover;
mod segment_head;

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use eyrie_raft::{Entry, HardState, LogStart};

pub use self::recover::{Recovered, TornTail};
use self::{
    allocator::{SegmentAllocator, is_no_space},
    format::{Continuation, Encoder, HEADER_LEN, SYNC_MARKER_LEN},
    recover::SegmentFile,
    segment_head::{HARD_STATE_LEN, SegmentHead, log_start_len, name_segment},
};
use crate::atomic;
use crate::{
    Error, ErrorKind,
    reclaim::{self, HeldFile},
};

/// Minimum segment size, even if space is short.
pub const SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// Maximum segment size: offsets have 32 bits, and recovery reads a segment at once.
pub const SEGMENT_BYTES_MAX: u64 = 2 << 30;
/// Size of the first segment of a new log: small, so that creation is fast; the next one is reserved meanwhile.
const FIRST_SEGMENT_BYTES: u64 = 4 << 20;
/// Preallocation of the next segment starts when 1/`PREPARE_AT` of the current one is used.
const PREPARE_AT: u64 = 2;
/// Maximum capacity of the encode buffer between writes; a larger one is freed.
const BUFFER_BYTES_KEPT: usize = 4 << 20;

/// The owner of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WalMeta {
    /// The cluster's id.
    pub cluster: u64,
    /// The member's id.
    pub member: u64,
}

/// Options of the log.
#[derive(Debug, Clone, Copy)]
pub struct WalOptions {
    /// Size of a segment, in bytes.
    pub segment_bytes: u64,
}

impl Default for WalOptions {
    fn default() -> Self {
        Self { segment_bytes: 64 << 20 }
    }
}

/// A log opened for writing.
///
/// The caller must hold the data directory's lock: two handles on one directory corrupt the log.
#[derive(Debug)]
pub struct Wal {
    dir: PathBuf,
    meta: WalMeta,
    segments: Vec<SegmentFile>,
    file: File,
    /// Offset of the next record in the last segment.
    offset: u64,
    /// Everything before this offset of the last segment is on disk.
    synced: u64,
    /// Offset before which a later record proves that the bytes were on disk.
    proven: u64,
    previous: u32,
    /// CRC of the last segment's header.
    salt: u32,
    next_index: u64,
    start: LogStart,
    hard_state: HardState,
    allocator: SegmentAllocator,
    poisoned: bool,
    buffer: Vec<u8>,
}

impl Wal {
    /// Creates a log that begins after `start`; durable when it returns. The directory must not contain a log.
    ///
    /// # Errors
    /// [`ErrorKind::WrongDirectory`], [`ErrorKind::NoSpace`], [`ErrorKind::Io`].
    pub fn create(dir: &Path, meta: WalMeta, start: &LogStart, options: WalOptions) -> Result<Self, Error> {
        atomic::create_dir(dir).map_err(Error::io("create", dir))?;
        if !recover::list(dir)?.is_empty() {
            return Err(Error::new(ErrorKind::WrongDirectory, format!("{} already contains a log", dir.display()))
                .advise("choose an empty directory"));
        }
        let want = segment_bytes(options);
        let head = SegmentHead {
            meta,
            sequence: 0,
            next_index: start.index + 1,
            previous: 0,
            start: start.clone(),
            hard_state: HardState::default(),
        };
        let first = want.min(FIRST_SEGMENT_BYTES);
        let allocated = allocator::make(&dir.join(allocator::NEXT), first, SEGMENT_BYTES_MIN, None)
            .map_err(|e| no_space_or(e, dir, "create a segment in", first))?;
        let offset = head.len();
        let (file, segment, salt, previous) = name_segment(dir, allocated, &head)?;
        let mut wal = Self {
            dir: dir.to_path_buf(),
            meta,
            segments: vec![segment],
            file,
            offset,
            synced: offset,
            proven: offset,
            previous,
            salt,
            next_index: start.index + 1,
            start: start.clone(),
            hard_state: HardState::default(),
            allocator: SegmentAllocator::new(dir, want),
            poisoned: false,
            buffer: Vec::new(),
        };
        wal.allocator.reserve();
        Ok(wal)
    }

    /// Refuses the log of another member. Leaves every other fault to [`Wal::open`].
    ///
    /// # Errors
    /// [`ErrorKind::ForeignLog`].
    pub(crate) fn refuse_foreign(dir: &Path, meta: WalMeta) -> Result<(), Error> {
        match recover::list(dir).and_then(|segments| recover::replay(&segments[..segments.len().min(1)], meta)) {
            Err(error) if error.kind == ErrorKind::ForeignLog => Err(error),
            _ => Ok(()),
        }
    }

    /// Opens and replays a log. A torn write at its end is removed, durably when this returns.
    ///
    /// # Errors
    /// [`ErrorKind::LogDamaged`], [`ErrorKind::LogMissing`], [`ErrorKind::NewerFormat`] and [`ErrorKind::ForeignLog`], each before
    /// anything was changed; [`ErrorKind::Io`].
    pub fn open(dir: &Path, meta: WalMeta, options: WalOptions) -> Result<(Self, Recovered), Error> {
        let segments = recover::list(dir)?;
        let Some(last) = segments.last() else {
            return Err(Error::new(ErrorKind::LogMissing, format!("the log in {} is missing", dir.display())));
        };
        let (recovered, end) = recover::replay(&segments, meta)?;
        let file =
            fs::OpenOptions::new().read(true).write(true).open(&last.path).map_err(Error::io("open", &last.path))?;
        let next = dir.join(allocator::NEXT);
        atomic::remove(&next).map_err(Error::io("remove", &next))?;
        if let Some(torn_end) = end.torn_end {
            let zeros = vec![0; (torn_end - end.offset) as usize];
            file.write_all_at(&zeros, end.offset)
                .map_err(Error::io("remove the incomplete write at the end of", &last.path))?;
        }
        // What was read may still be only in the page cache; it must be durable before other members rely on it.
        file.sync_all().map_err(atomic::sync_failed).map_err(Error::io("write to", &last.path))?;

        // A start that fails must not add a sync marker, which would hide from a rescue that a segment may be lost.
        let proven = if end.continuation == Continuation::SameSegment { 0 } else { end.offset };
        let mut wal = Self {
            dir: dir.to_path_buf(),
            meta,
            file,
            offset: end.offset,
            synced: end.offset,
            proven,
            previous: end.previous,
            salt: end.salt,
            next_index: recovered.last_index() + 1,
            start: recovered.start.clone(),
            hard_state: recovered.hard_state,
            allocator: SegmentAllocator::new(dir, segment_bytes(options)),
            poisoned: false,
            buffer: Vec::new(),
            segments,
        };
        wal.prepare_ahead();
        Ok((wal, recovered))
    }

    /// Writes entries, then the hard state, in one write. They are durable only after [`Wal::sync`].
    ///
    /// Entries must be contiguous. The first may have an existing index: that entry and all later ones are replaced.
    ///
    /// # Errors
    /// [`ErrorKind::NoSpace`]: nothing was written, retry later. [`ErrorKind::Io`] poisons the handle.
    ///
    /// # Panics
    /// If the entries leave a gap: such a bug in the caller must not reach the disk.
    pub fn append(&mut self, entries: &[Entry], hard_state: Option<&HardState>) -> Result<(), Error> {
        self.check_usable()?;
        self.assert_no_hole(entries);
        if entries.is_empty() && hard_state.is_none() {
            return Ok(());
        }
        let need = entries.iter().map(format::entry_len).sum::<u64>() + HARD_STATE_LEN;
        self.make_room(need)?;
        self.write(|encoder| {
            for entry in entries {
                encoder.entry(entry);
            }
            if let Some(state) = hard_state {
                encoder.hard_state(state);
            }
        })?;
        if let Some(last) = entries.last() {
            self.next_index = last.index + 1;
        }
        if let Some(state) = hard_state {
            self.hard_state = *state;
        }
        self.prepare_ahead();
        Ok(())
    }

    /// Reserves space, so that entries with this much data can be appended even if the disk fills up. Call it before
    /// proposing.
    ///
    /// # Errors
    /// [`ErrorKind::NoSpace`]: retry later. [`ErrorKind::Io`].
    pub fn reserve(&mut self, data_bytes: u64, entries: u64) -> Result<(), Error> {
        self.check_usable()?;
        self.make_room(Self::bytes_needed(data_bytes, entries))
    }

    /// Maximum size in the log, in bytes, of `entries` entries with `data_bytes` bytes of data in total.
    pub fn bytes_needed(data_bytes: u64, entries: u64) -> u64 {
        data_bytes + entries * format::ENTRY_OVERHEAD_MAX + HARD_STATE_LEN
    }

    /// Bytes that are guaranteed to fit, in one append or several, including a preallocated next segment.
    pub fn free_bytes(&mut self) -> u64 {
        let overhead = HEADER_LEN as u64 + log_start_len(&self.start) + HARD_STATE_LEN + SYNC_MARKER_LEN;
        self.room_bytes().max(self.allocator.ready_bytes().saturating_sub(overhead))
    }

    /// Makes everything appended so far durable.
    ///
    /// # Errors
    /// [`ErrorKind::Io`]: a failed sync is final, the handle stays poisoned.
    pub fn sync(&mut self) -> Result<(), Error> {
        self.check_usable()?;
        if self.synced == self.offset {
            return Ok(());
        }
        if let Err(source) = self.file.sync_data().map_err(atomic::sync_failed) {
            self.poisoned = true;
            return Err(Error::io("write to", &self.current().path)(source));
        }
        self.synced = self.offset;
        Ok(())
    }

    /// Records how far the log is synced, without syncing that record. Corruption in the last appended bytes can then
    /// be distinguished from a torn write. Cheap; call it when the member is idle. Does nothing if nothing was
    /// appended.
    ///
    /// # Errors
    /// Same as [`Wal::append`].
    pub fn write_sync_marker(&mut self) -> Result<(), Error> {
        self.check_usable()?;
        if self.proven >= self.synced || self.synced != self.offset || self.room_bytes() < SYNC_MARKER_LEN {
            return Ok(());
        }
        self.write(|encoder| encoder.sync_marker())?;
        // The marker itself needs no proof, otherwise every marker would require another one.
        self.proven = self.offset;
        Ok(())
    }

    /// Records that the entries up to `commit` are committed, without a sync. Does nothing if the log says so already,
    /// or lacks that entry.
    ///
    /// # Errors
    /// Same as [`Wal::append`].
    pub fn write_commit(&mut self, commit: u64) -> Result<(), Error> {
        if commit <= self.hard_state.commit || commit >= self.next_index {
            return Ok(());
        }
        let state = HardState { commit, ..self.hard_state };
        self.append(&[], Some(&state))
    }

    /// Deletes old segments that contain only entries up to `start.index`, which are now in the tables.
    ///
    /// The new start is made durable first. Segments are deleted oldest first, so a crash leaves no gap. Entries up to
    /// `start.index` in the remaining segments are no longer replayed.
    ///
    /// # Errors
    /// Same as [`Wal::append`] and [`Wal::sync`].
    pub fn release_before(&mut self, start: &LogStart) -> Result<(), Error> {
        self.check_usable()?;
        if start.index <= self.start.index {
            return Ok(());
        }
        self.make_room(log_start_len(start))?;
        self.write(|encoder| encoder.log_start(start))?;
        self.next_index = self.next_index.max(start.index + 1);
        self.start = start.clone();
        self.sync()?;
        let keep = self.segments.iter().rposition(|s| s.first_index <= start.index + 1).unwrap_or(0);
        self.drop_oldest(keep)
    }

    /// Resets the log to begin after `start`, because a snapshot that doesn't continue this log has replaced the
    /// tables. All entries are discarded. Atomic, and durable when it returns: the new start is in the head of a new
    /// segment.
    ///
    /// # Errors
    /// Same as [`Wal::append`]; after [`ErrorKind::NoSpace`] the log is unchanged.
    pub fn restart_after(&mut self, start: &LogStart, hard_state: HardState) -> Result<(), Error> {
        self.check_usable()?;
        let before = (self.start.clone(), self.hard_state, self.next_index);
        (self.start, self.hard_state, self.next_index) = (start.clone(), hard_state, start.index + 1);
        if let Err(error) = self.next_segment(0) {
            (self.start, self.hard_state, self.next_index) = before;
            return Err(error);
        }
        self.drop_oldest(self.segments.len() - 1)
    }

    /// Starts a new segment, so that a later [`Wal::release_before`] can delete the current one.
    ///
    /// # Errors
    /// Same as [`Wal::append`].
    pub fn rotate(&mut self) -> Result<(), Error> {
        self.check_usable()?;
        self.next_segment(0)
    }

    /// Total size of the log's files, in bytes.
    pub fn bytes_on_disk(&self) -> u64 {
        self.segments.iter().map(|s| s.len).sum()
    }

    /// Bytes that are guaranteed to fit into the current segment, even if the disk fills up.
    pub fn room_bytes(&self) -> u64 {
        // The rest is kept for the record that ends the segment.
        self.unused_bytes().saturating_sub(SYNC_MARKER_LEN)
    }

    /// Where the log begins.
    pub fn start(&self) -> &LogStart {
        &self.start
    }

    fn drop_oldest(&mut self, count: usize) -> Result<(), Error> {
        if count == 0 {
            return Ok(());
        }
        let held = self.segments[..count].iter().filter_map(|old| HeldFile::open(&old.path)).collect();
        for old in self.segments.drain(..count) {
            fs::remove_file(&old.path).map_err(Error::io("remove", &old.path))?;
        }
        atomic::sync_dir(&self.dir).map_err(Error::io("remove segments from", &self.dir))?;
        reclaim::in_background(held);
        Ok(())
    }

    fn current(&self) -> &SegmentFile {
        &self.segments[self.segments.len() - 1]
    }

    fn unused_bytes(&self) -> u64 {
        self.current().len.saturating_sub(self.offset)
    }

    fn check_usable(&self) -> Result<(), Error> {
        if self.poisoned {
            Err(Error::new(ErrorKind::Poisoned, "an earlier write to the log failed, so it accepts no more writes"))
        } else {
            Ok(())
        }
    }

    fn assert_no_hole(&self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        assert!(
            first.index > self.start.index && first.index <= self.next_index,
            "entry {} cannot follow: the log has {} to {}",
            first.index,
            self.start.index + 1,
            self.next_index - 1
        );
        for pair in entries.windows(2) {
            assert_eq!(pair[1].index, pair[0].index + 1, "entries are not consecutive");
        }
    }

    /// Appends the records that `fill` encodes to the last segment, which must have room for them.
    fn write(&mut self, fill: impl FnOnce(&mut Encoder<'_>)) -> Result<(), Error> {
        self.buffer.clear();
        let mut encoder = Encoder::new(&mut self.buffer, self.salt, self.previous, self.synced as u32);
        fill(&mut encoder);
        let previous = encoder.previous();
        let len = self.buffer.len() as u64;
        assert!(len <= self.unused_bytes(), "room was made for what is written");
        if let Err(source) = self.file.write_all_at(&self.buffer, self.offset) {
            return Err(self.undo_write(source, len));
        }
        if self.buffer.capacity() > BUFFER_BYTES_KEPT {
            self.buffer = Vec::new();
        }
        self.proven = self.synced;
        self.offset += len;
        self.previous = previous;
        Ok(())
    }

    /// Handles a failed write into preallocated space. "No space" is possible here only on file systems that don't
    /// reserve; the written part is then zeroed again, which needs no space. Every other error is final.
    fn undo_write(&mut self, source: io::Error, need: u64) -> Error {
        let offset = self.offset;
        let len = self.current().len;
        let undo =
            || self.file.set_len(offset).and_then(|()| self.file.set_len(len)).and_then(|()| self.file.sync_all());
        if is_no_space(&source) && undo().is_ok() {
            self.synced = offset;
            return no_space(&self.dir, need);
        }
        self.poisoned = true;
        Error::io("write to", &self.current().path)(source)
    }

    fn make_room(&mut self, need: u64) -> Result<(), Error> {
        if need <= self.room_bytes() { Ok(()) } else { self.next_segment(need) }
    }

    /// Ends the last segment and starts one with room for `need` bytes.
    fn next_segment(&mut self, need: u64) -> Result<(), Error> {
        let mut head = SegmentHead {
            meta: self.meta,
            sequence: self.current().sequence + 1,
            next_index: self.next_index,
            previous: self.previous,
            start: self.start.clone(),
            hard_state: self.hard_state,
        };
        let total = need + head.len() + SYNC_MARKER_LEN;
        if total > SEGMENT_BYTES_MAX {
            return Err(no_space(&self.dir, total));
        }
        let allocated =
            self.allocator.take(total).map_err(|e| no_space_or(e, &self.dir, "create a segment in", total))?;

        // This record shows a rescue that a later segment is lost. An earlier release may have left no room for it.
        if self.unused_bytes() >= SYNC_MARKER_LEN {
            self.write(|encoder| encoder.segment_end())?;
            head.previous = self.previous;
        }

        // The old segment must be complete on disk before the new one exists, so that damage in it is never taken for a
        // torn write.
        self.sync()?;
        let begun = name_segment(&self.dir, allocated, &head).inspect_err(|_| self.poisoned = true)?;
        let segment;
        (self.file, segment, self.salt, self.previous) = begun;
        self.segments.push(segment);
        self.offset = head.len();
        self.synced = self.offset;
        self.proven = self.offset;
        Ok(())
    }

    fn prepare_ahead(&mut self) {
        if self.offset > self.current().len / PREPARE_AT {
            self.allocator.prepare();
        } else if self.current().len < self.allocator.want() {
            self.allocator.reserve();
        }
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        if !self.poisoned && self.sync().is_ok() && self.write_sync_marker().is_ok() {
            // Best effort: the log is complete without it.
            let _ = self.file.sync_data();
        }
    }
}

fn segment_bytes(options: WalOptions) -> u64 {
    options.segment_bytes.clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX)
}

fn no_space_or(source: io::Error, dir: &Path, doing: &'static str, need: u64) -> Error {
    if is_no_space(&source) { no_space(dir, need) } else { Error::io(doing, dir)(source) }
}

fn no_space(dir: &Path, need: u64) -> Error {
    Error::new(ErrorKind::NoSpace, format!("no space left for the log in {}: {need} bytes are needed", dir.display()))
}

#[cfg(test)]
mod tests;
