//! Tells from the first and the last bytes of a file of Milvus whether its end is missing.
//!
//! The sizes in Milvus's keys cannot tell that: in some releases they are estimates.

use super::binlog::{HEADER_LEN, MAGIC};
use super::object::{ObjectName, ObjectRoot};
use crate::LogKind;
use crate::rebuild::is_index_file;

/// The bytes to read at each end of a file.
pub const END_LEN: usize = 4096;
/// So many zeros do not end a log by chance, even if it is encrypted.
const ZEROS_AT_END: usize = 8;
/// Statistics up to this size are parsed: their last bytes also end inner parts.
const PARSED_LEN_MAX: u64 = 4 << 20;

/// A Parquet file begins and ends with one of these: plain or encrypted.
const PARQUET_MAGICS: [&[u8]; 2] = [b"PAR1", b"PARE"];
/// Where the header of a binlog's event has the length of that event.
const LENGTH_OF_EVENT: usize = 9;
/// The first event of an encrypted binlog has this name. The lengths of the other events are encrypted too.
const ENCRYPTION_KEY: &[u8] = b"\"edek\"";
/// BM25 statistics are their version, two totals, and one pair of numbers for each term.
const BM25_VERSION: [u8; 4] = [0; 4];
const BM25_HEADER_LEN: u64 = 20;
const BM25_TERM_LEN: u64 = 8;

/// What the format of a file shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileEnd {
    /// The file ends as its format requires.
    Intact,
    /// The file's end is missing, or it has zeros in place of its content, as after a power failure.
    Cut,
    /// The format is not known, or does not mark its end.
    Unknown,
}

impl FileEnd {
    /// Examines a file of `len` bytes. `head` has at least [`head_len`] bytes, and `tail` [`END_LEN`], or else all.
    #[must_use]
    pub fn examine(path: &str, len: u64, head: &[u8], tail: &[u8]) -> Self {
        let kind = match parse_log_path(path) {
            Some(ObjectName::Log(kind, ..)) => Some(kind),
            _ => None,
        };
        let binlog_magic = MAGIC.to_le_bytes();

        if is_zeroed(path, head) || marks_its_end(path, head) && ends_with_zeros(tail) {
            return Self::Cut;
        }
        let is_within = |magic: &[u8]| magic.starts_with(head);
        if kind.is_some() && (is_within(&binlog_magic) || PARQUET_MAGICS.into_iter().any(is_within)) {
            return Self::Cut;
        }
        if head.starts_with(&binlog_magic) {
            return examine_binlog(len, head, tail);
        }
        if PARQUET_MAGICS.iter().any(|magic| head.starts_with(magic)) {
            return if ends_as_parquet(tail) { Self::Intact } else { Self::Cut };
        }

        match kind {
            Some(LogKind::Stats) => examine_json(len, head, tail),
            Some(LogKind::Bm25) if head.starts_with(&BM25_VERSION) => match len.checked_sub(BM25_HEADER_LEN) {
                Some(terms_len) if terms_len.is_multiple_of(BM25_TERM_LEN) => Self::Unknown,
                _ => Self::Cut,
            },
            _ => Self::Unknown,
        }
    }
}

/// Whether a log or an index file is empty, or begins with zeros in place of its content. A power failure leaves such files.
#[must_use]
pub fn is_zeroed(path: &str, head: &[u8]) -> bool {
    let is_log =
        || matches!(parse_log_path(path), Some(ObjectName::Log(LogKind::Insert | LogKind::Delta | LogKind::Stats, ..)));
    head.iter().take(END_LEN).all(|byte| *byte == 0) && (is_log() || is_index_file(path) && !path.ends_with(".lock"))
}

/// Whether a file that begins with `head` has rows or deletes, in a format that ends with Parquet's magic.
#[must_use]
pub fn marks_its_end(path: &str, head: &[u8]) -> bool {
    let is_known_format =
        head.starts_with(&MAGIC.to_le_bytes()) || PARQUET_MAGICS.iter().any(|magic| head.starts_with(magic));
    is_known_format && matches!(parse_log_path(path), Some(ObjectName::Log(LogKind::Insert | LogKind::Delta, ..)))
}

/// Whether the last bytes of a file that [marks its end](marks_its_end) were lost in a power failure.
#[must_use]
pub fn ends_with_zeros(tail: &[u8]) -> bool {
    tail.ends_with(&[0; ZEROS_AT_END])
}

/// The bytes to read at the beginning of a file of `len` bytes.
#[must_use]
pub fn head_len(path: &str, len: u64) -> u64 {
    let is_parsed = len <= PARSED_LEN_MAX && matches!(parse_log_path(path), Some(ObjectName::Log(LogKind::Stats, ..)));
    if is_parsed { len } else { len.min(END_LEN as u64) }
}

/// The log at a path below any root; `None` for other files.
#[must_use]
pub fn parse_log_path(path: &str) -> Option<ObjectName> {
    ObjectName::parse_log(ObjectRoot::of_object(path)?.strip(path)?)
}

fn ends_as_parquet(tail: &[u8]) -> bool {
    PARQUET_MAGICS.iter().any(|magic| tail.ends_with(magic))
}

/// Follows the lengths of the events as far as `head` reaches.
fn examine_binlog(len: u64, head: &[u8], tail: &[u8]) -> FileEnd {
    if head.windows(ENCRYPTION_KEY.len()).take(END_LEN).any(|bytes| bytes == ENCRYPTION_KEY) {
        return FileEnd::Unknown;
    }

    let mut end = size_of_val(&MAGIC);
    let mut events = 0;
    while (end + HEADER_LEN) as u64 <= len {
        let length = head.get(end + LENGTH_OF_EVENT..).and_then(<[u8]>::first_chunk);
        match length.map(|bytes| u32::from_le_bytes(*bytes) as usize) {
            Some(length) if length >= HEADER_LEN => end += length,
            _ => return FileEnd::Unknown,
        }
        events += 1;
    }

    // The first event only describes the others.
    match (end as u64).cmp(&len) {
        _ if events < 2 => FileEnd::Cut,
        std::cmp::Ordering::Equal => FileEnd::Intact,
        std::cmp::Ordering::Greater => FileEnd::Cut,
        std::cmp::Ordering::Less if ends_as_parquet(tail) => FileEnd::Intact,
        std::cmp::Ordering::Less => FileEnd::Unknown,
    }
}

/// The statistics of one flush are an object, and merged ones are a list of objects.
fn examine_json(len: u64, head: &[u8], tail: &[u8]) -> FileEnd {
    let end: &[u8] = match head {
        [b'{'] | [b'{', b'"', ..] => b"}",
        [b'['] | [b'[', b'{', ..] => b"]",
        _ => return FileEnd::Unknown,
    };
    let ends_early = || serde_json::from_slice::<serde::de::IgnoredAny>(head).is_err_and(|error| error.is_eof());
    if tail.trim_ascii_end().ends_with(end) && !(head.len() as u64 == len && ends_early()) {
        FileEnd::Unknown
    } else {
        FileEnd::Cut
    }
}
