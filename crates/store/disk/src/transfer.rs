//! Transfer of a member's tables to another member.
//!
//! ```text
//! Snapshot ─▶ pieces (records in order, then other rows, then an end with count and checksum) ─▶ tables.incoming
//!                                  tables.snapshot-INDEX ◀─ read back and compared ◀───────────────────┘
//! ```
//! A snapshot is always split into the same pieces, so an interrupted transfer resumes with the first missing one:
//! [`Outgoing`] records where each piece begins, [`Incoming`] counts the received ones.
//!
//! A file named `tables.snapshot-INDEX` is complete. It replaces the tables after the log was reset to INDEX;
//! [`finish_install`] completes that after a crash in between (docs/dev/format/datadir.md).

use std::fs;
use std::path::{Path, PathBuf};

use bytes::{BufMut, Bytes, BytesMut};
use eyrie_state::{Bucket, LogIndex, Position, Records, Term};

use crate::atomic;
use crate::tables::{ContentChecksum, Options, RedbTables, Snapshot, TablesBuilder};
use crate::{Error, ErrorKind};

/// Minimum size of a piece, in bytes, except for the last one. A larger record makes a larger piece.
const PIECE_BYTES: usize = 256 * 1024;
const INCOMING: &str = "tables.incoming";
pub(crate) const COMPLETE_PREFIX: &str = "tables.snapshot-";
const KIND_RECORD: u8 = 1;
const KIND_ROW: u8 = 2;
const KIND_END: u8 = 3;

/// A snapshot of the tables being sent in pieces.
pub struct Outgoing {
    view: Snapshot,
    /// Start of every piece sent so far, and of the next one.
    resume_points: Vec<ResumePoint>,
}

/// The state at the start of a piece.
#[derive(Debug, Clone)]
struct ResumePoint {
    crc: u32,
    items: u64,
    after: After,
}

/// The last item before a piece.
#[derive(Debug, Clone)]
enum After {
    Nothing,
    Record(Position),
    Row(u8, Bytes),
}

impl std::fmt::Debug for Outgoing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Outgoing").field("applied", &self.view.applied()).finish_non_exhaustive()
    }
}

impl Outgoing {
    /// Prepares sending `view` from its first piece.
    pub fn new(view: Snapshot) -> Self {
        Self { view, resume_points: vec![ResumePoint { crc: 0, items: 0, after: After::Nothing }] }
    }

    /// Passes the pieces from number `first` on to `take`, until it returns `false`.
    ///
    /// # Errors
    /// [`ErrorKind::Tables`] if the tables are corrupt, [`ErrorKind::Disconnected`] if `take` returned `false`, and
    /// [`ErrorKind::TransferDamaged`] if the pieces before `first` were never sent.
    pub fn send(&mut self, first: u64, take: impl FnMut(Bytes) -> bool) -> Result<(), Error> {
        let position = usize::try_from(first).ok().and_then(|first| self.resume_points.get(first).cloned());
        let position = position.ok_or_else(|| damaged("the requested part was not sent before"))?;
        self.resume_points.truncate(first as usize + 1);
        let after = position.after.clone();
        let mut pieces =
            Pieces { piece: BytesMut::new(), position, resume_points: &mut self.resume_points, take, stopped: false };
        let from = match &after {
            After::Nothing => Some(Position::default()),
            After::Record(at) => at.sub.checked_add(1).map(|sub| Position { sub, ..*at }),
            After::Row(..) => None,
        };
        if let Some(from) = from {
            let end = Position { main: i64::MAX, sub: u32::MAX };
            self.view.scan(from, end, &mut |at, tombstone, record| pieces.record(at, tombstone, record))?;
        }
        for (number, bucket) in (0_u8..).zip(Bucket::ALL) {
            self.view.bucket(bucket, &mut |key, value| {
                let sent = matches!(&after, After::Row(last, row) if (number, key) <= (*last, &row[..]));
                if !sent {
                    pieces.row(number, key, value);
                }
            })?;
        }
        if first > 0 {
            // A partial scan doesn't compare the record count with the one stored in the tables.
            self.view.check_history()?;
        }
        if pieces.end() { Ok(()) } else { Err(Error::new(ErrorKind::Disconnected, "the receiver disconnected")) }
    }
}

/// Splits items into pieces and passes them to `take`. Does nothing once `take` has returned `false`.
struct Pieces<'a, T> {
    piece: BytesMut,
    /// The state before the next item.
    position: ResumePoint,
    resume_points: &'a mut Vec<ResumePoint>,
    take: T,
    stopped: bool,
}

impl<T: FnMut(Bytes) -> bool> Pieces<'_, T> {
    /// Returns whether the receiver accepts more.
    fn record(&mut self, at: Position, tombstone: bool, record: &[u8]) -> bool {
        self.piece.put_u8(KIND_RECORD);
        self.piece.put_i64(at.main);
        self.piece.put_u32(at.sub);
        self.piece.put_u8(u8::from(tombstone));
        self.piece.put_u32(u32::try_from(record.len()).unwrap_or(u32::MAX));
        self.piece.put_slice(record);
        self.position.items += 1;
        if self.piece.len() >= PIECE_BYTES {
            self.send_piece(After::Record(at));
        }
        !self.stopped
    }

    fn row(&mut self, bucket: u8, key: &[u8], value: &[u8]) {
        if self.stopped {
            return;
        }
        self.piece.put_u8(KIND_ROW);
        self.piece.put_u8(bucket);
        self.piece.put_u32(u32::try_from(key.len()).unwrap_or(u32::MAX));
        self.piece.put_u32(u32::try_from(value.len()).unwrap_or(u32::MAX));
        self.piece.put_slice(key);
        self.piece.put_slice(value);
        self.position.items += 1;
        if self.piece.len() >= PIECE_BYTES {
            self.send_piece(After::Row(bucket, Bytes::copy_from_slice(key)));
        }
    }

    fn send_piece(&mut self, after: After) {
        let piece = self.piece.split().freeze();
        self.position.crc = crc32c::crc32c_append(self.position.crc, &piece);
        self.position.after = after;
        // Recorded before sending: the receiver may get the piece even if the sender sees an error.
        self.resume_points.push(self.position.clone());
        self.stopped = !(self.take)(piece);
    }

    fn end(mut self) -> bool {
        let crc = crc32c::crc32c_append(self.position.crc, &self.piece);
        self.piece.put_u8(KIND_END);
        self.piece.put_u64(self.position.items);
        self.piece.put_u32(crc);
        !self.stopped && (self.take)(self.piece.freeze())
    }
}

/// Tables being received. If dropped unfinished, the next transfer replaces the file left behind.
pub struct Incoming {
    dir: PathBuf,
    builder: TablesBuilder,
    crc: u32,
    items: u64,
    pieces: u64,
    checksum: ContentChecksum,
    ended: bool,
}

impl std::fmt::Debug for Incoming {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Incoming").field("items", &self.items).finish_non_exhaustive()
    }
}

impl Incoming {
    /// Creates the incoming file in the data directory `dir`.
    ///
    /// # Errors
    /// [`ErrorKind::Tables`] if the file cannot be created.
    pub fn begin(dir: &Path) -> Result<Self, Error> {
        let builder = TablesBuilder::create(&dir.join(INCOMING))?;
        let dir = dir.to_path_buf();
        Ok(Self { dir, builder, crc: 0, items: 0, pieces: 0, checksum: ContentChecksum::default(), ended: false })
    }

    /// The number of pieces received, which is also the number of the next one.
    pub fn pieces(&self) -> u64 {
        self.pieces
    }

    /// Whether the last piece was received.
    pub fn is_ended(&self) -> bool {
        self.ended
    }

    /// Adds the next piece.
    ///
    /// # Errors
    /// If it is invalid or cannot be written. The transfer cannot be continued after that.
    pub fn take(&mut self, piece: &Bytes) -> Result<(), Error> {
        let mut rest = Reader(piece);
        while !rest.0.is_empty() {
            if self.ended {
                return Err(damaged("data after the end marker"));
            }
            let before = rest.0.len();
            match rest.u8()? {
                KIND_RECORD => {
                    let at = Position { main: rest.u64()?.cast_signed(), sub: rest.u32()? };
                    let tombstone = rest.u8()? != 0;
                    let len = rest.u32()? as usize;
                    self.builder.push_record(at, tombstone, rest.bytes(len)?)?;
                    self.checksum.records += 1;
                }
                KIND_ROW => {
                    let number = usize::from(rest.u8()?);
                    let bucket = *Bucket::ALL.get(number).ok_or_else(|| damaged("unknown bucket"))?;
                    let key_len = rest.u32()? as usize;
                    let value_len = rest.u32()? as usize;
                    self.builder.put(bucket, rest.bytes(key_len)?, rest.bytes(value_len)?)?;
                }
                KIND_END => {
                    if rest.u64()? != self.items {
                        return Err(damaged("items are missing"));
                    }
                    if rest.u32()? != self.crc {
                        return Err(damaged("its checksum does not match"));
                    }
                    self.ended = true;
                    continue;
                }
                _ => return Err(damaged("unknown kind of item")),
            }
            let item = &piece[piece.len() - before..piece.len() - rest.0.len()];
            self.crc = crc32c::crc32c_append(self.crc, item);
            self.items += 1;
        }
        self.pieces += 1;
        Ok(())
    }

    /// Completes the tables, makes them durable, reads them back and names the file after the applied log index.
    ///
    /// # Errors
    /// If the last piece is missing or the file doesn't read back correctly.
    pub fn finish(self, applied: (LogIndex, Term)) -> Result<PathBuf, Error> {
        if !self.ended {
            return Err(damaged("the end marker is missing"));
        }
        self.builder.finish(applied)?;
        let path = self.dir.join(INCOMING);
        let found = RedbTables::open(&path, Options::default())?.view().check_history()?;
        if found.records != self.checksum.records {
            return Err(damaged("the file on disk differs from what was written"));
        }
        let complete = complete_path(&self.dir, applied.0);
        atomic::rename(&path, &complete).map_err(Error::io("rename", &path))?;
        Ok(complete)
    }
}

/// Replaces the tables in use with received ones. Their writer must have been retired.
///
/// # Errors
/// [`ErrorKind::Io`].
pub fn install(complete: &Path, tables: &Path) -> Result<(), Error> {
    atomic::rename(complete, tables).map_err(Error::io("rename", complete))
}

/// Completes an interrupted installation at startup. Received tables are installed if the log begins where they end;
/// otherwise the log doesn't depend on them, and they are deleted. Returns whether tables were installed.
///
/// # Errors
/// [`ErrorKind::Io`].
pub fn finish_install(dir: &Path, tables: &Path, log_start: LogIndex) -> Result<bool, Error> {
    let mut installed = false;
    let wanted = complete_path(dir, log_start);
    if log_start.0 > 0 && wanted.is_file() {
        install(&wanted, tables)?;
        installed = true;
    }
    for entry in fs::read_dir(dir).map_err(Error::io("read", dir))? {
        let path = entry.map_err(Error::io("read", dir))?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if name == INCOMING || name.starts_with(COMPLETE_PREFIX) {
            atomic::remove(&path).map_err(Error::io("remove", &path))?;
        }
    }
    Ok(installed)
}

/// Deletes received tables that aren't needed.
///
/// # Errors
/// [`ErrorKind::Io`].
pub fn discard(complete: &Path) -> Result<(), Error> {
    atomic::remove(complete).map_err(Error::io("remove", complete))
}

fn complete_path(dir: &Path, index: LogIndex) -> PathBuf {
    dir.join(format!("{COMPLETE_PREFIX}{:016x}", index.0))
}

fn damaged(what: &str) -> Error {
    Error::new(ErrorKind::TransferDamaged, format!("the received snapshot is damaged: {what}"))
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn bytes(&mut self, len: usize) -> Result<&'a [u8], Error> {
        let (taken, rest) = self.0.split_at_checked(len).ok_or_else(|| damaged("an item is truncated"))?;
        self.0 = rest;
        Ok(taken)
    }

    fn number(&mut self, len: usize) -> Result<u64, Error> {
        Ok(self.bytes(len)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn u8(&mut self) -> Result<u8, Error> {
        Ok(self.bytes(1)?[0])
    }

    fn u32(&mut self) -> Result<u32, Error> {
        Ok(self.number(4)? as u32)
    }

    fn u64(&mut self) -> Result<u64, Error> {
        self.number(8)
    }
}
