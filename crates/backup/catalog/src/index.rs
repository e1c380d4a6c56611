//! The object index: which objects are mirrored. It is stored in several files, each with sorted lines.
//!
//! ```text
//! {"index":3}
//! {"mirrored":{"source":…,"len":…,"sha256":…,"stored":{…},"lived_ms":…,"uses":[{"timeline":1,"from":4711}]}}
//! {"used":{"source":…,"timeline":…,"from":…}}        referenced again, by another timeline or after a pause
//! {"released":{"source":…,"timeline":…,"to":…}}      the last revision that references it
//! {"removed":{"source":…,"stored":…}}              deleted by retention
//! ```
//! Files apply in the order of their records. Nearly all objects of Milvus have a unique name and never change. If a
//! path gets new content, both versions are kept; the name of the stored file contains the version.
//!
//! The index also records which revisions reference an object. So retention needs no key to decrypt old metadata, and a
//! restore finds the version that matches its revision.

mod parts;
mod proof;
mod table;

use std::borrow::Borrow;
use std::io::BufRead;

pub use eyrie_basics::Blocks;
use serde::{Deserialize, Serialize};

pub use self::parts::{Part, PartList, split_into_parts};
pub use self::proof::Proof;
pub use self::table::{Index, apply_line};
use crate::ids::{LivedMillis, Revision, Sha256, SourcePath, TimelineId};
use crate::limits::INDEX_FORMAT;
use crate::names::{self, Version};
use crate::record::Stored;
use crate::{Error, ErrorKind, FileHash};

/// A mirrored object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The object's path at the source.
    pub source: SourcePath,
    /// The object's size at the source in bytes.
    pub len: u64,
    /// Hash of its content at the source.
    #[serde(flatten)]
    pub hash: FileHash,
    /// SHA-256 of the same, beside a BLAKE3, from release 0.3 and from a rebuild of the index. No content is verified with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_sha256: Option<Sha256>,
    /// Hashes of the blocks of the same, to verify a part of it. Absent for small objects, and from some writers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocks: Option<Blocks>,
    /// The file in the archive.
    pub stored: Stored,
    /// The archive's age when the object was mirrored.
    pub lived_ms: LivedMillis,
    /// The revisions that reference it.
    pub uses: Vec<ReferencedRange>,
    /// The last write at the source that is known to have had this content.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<Proof>,
}

/// A range of revisions of one timeline that reference an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferencedRange {
    pub timeline: TimelineId,
    /// First revision.
    pub from: Revision,
    /// Last revision; absent while the newest revision still references the object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<Revision>,
}

/// A line of an index file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Line {
    /// An object was mirrored.
    Mirrored(Entry),
    /// A mirrored object is referenced from `from` on.
    Used {
        /// The object.
        source: SourcePath,
        timeline: TimelineId,
        /// First revision that references it.
        from: Revision,
    },
    /// A mirrored object is no longer referenced.
    Released {
        /// The object.
        source: SourcePath,
        timeline: TimelineId,
        /// Last revision that references it.
        to: Revision,
        /// A new proof for its newest version; see [`Line::proven`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        proof: Option<Proof>,
    },
    /// An object was removed from the mirror.
    Removed {
        /// The object.
        source: SourcePath,
        /// The removed file. Absent in lists of older releases: all versions of the object are removed.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        stored: Option<Stored>,
    },
}

impl Line {
    /// Gives the newest version of an object a new proof. The format has no kind of line for that, so this one ends a
    /// use in timeline 0, which does not exist.
    pub fn proven(source: SourcePath, proof: Proof) -> Self {
        Self::Released { source, timeline: TimelineId(0), to: Revision(0), proof: Some(proof) }
    }

    /// The object that the line refers to.
    pub fn source(&self) -> &SourcePath {
        match self {
            Self::Mirrored(entry) => &entry.source,
            Self::Used { source, .. } | Self::Released { source, .. } | Self::Removed { source, .. } => source,
        }
    }
}

/// Longest line in bytes: two names, and the ranges of an object that a million timelines reference.
const LINE_BYTES_MAX: usize = 64 << 20;
/// Approximate size in bytes of a portion of a file that is streamed.
const PORTION_LEN: usize = 256 << 10;

#[derive(Serialize, Deserialize)]
struct Header {
    index: u32,
}

/// Encodes sorted lines as one index file, in small portions.
pub fn encode_sorted<L: Borrow<Line>>(mut lines: impl Iterator<Item = L>) -> impl Iterator<Item = Vec<u8>> {
    let mut header = Vec::new();
    write_line(&mut header, &Header { index: INDEX_FORMAT });

    let portions = std::iter::from_fn(move || {
        let mut portion = Vec::new();
        while portion.len() < PORTION_LEN
            && let Some(line) = lines.next()
        {
            write_line::<Line>(&mut portion, line.borrow());
        }
        (!portion.is_empty()).then_some(portion)
    });
    std::iter::once(header).chain(portions)
}

/// Encodes an index file. Lines are sorted by object; lines of the same object keep their order.
pub fn encode_piece(lines: &[Line]) -> Vec<u8> {
    let mut sorted: Vec<&Line> = lines.iter().collect();
    sorted.sort_by_key(|line| line.source());
    encode_sorted(sorted.into_iter()).collect::<Vec<_>>().concat()
}

/// Decodes the lines of an index file.
///
/// # Errors
/// If the file is corrupt or from a newer version.
pub fn decode_piece(bytes: &[u8]) -> Result<Vec<Line>, Error> {
    let mut decoder = PieceDecoder::default();
    let lines = decoder.push(bytes)?;
    decoder.finish().map(|()| lines)
}

/// Decodes an index file of any size, part by part.
#[derive(Debug, Default)]
pub struct PieceDecoder {
    /// The beginning of a line whose end is in the next part.
    partial: Vec<u8>,
    /// Number of complete lines so far.
    count: usize,
    last_source: Option<SourcePath>,
}

impl PieceDecoder {
    /// Returns the lines that end in the next part of the file.
    ///
    /// # Errors
    /// If the file is corrupt or from a newer version.
    pub fn push(&mut self, mut bytes: &[u8]) -> Result<Vec<Line>, Error> {
        let mut lines = Vec::new();
        while !bytes.is_empty() {
            bytes.read_until(b'\n', &mut self.partial).map_err(|error| self.damaged(error))?;
            if self.partial.len() > LINE_BYTES_MAX {
                return Err(self.damaged("it is too long"));
            }
            if self.partial.pop_if(|byte| *byte == b'\n').is_some() {
                lines.extend(self.decode_line()?);
                self.partial.clear();
                self.count += 1;
            }
        }
        Ok(lines)
    }

    /// Checks that the file was complete.
    ///
    /// # Errors
    /// If it is empty or ends within a line.
    pub fn finish(self) -> Result<(), Error> {
        if self.count > 0 && self.partial.is_empty() {
            Ok(())
        } else {
            Err(self.damaged("the end of the file is missing"))
        }
    }

    /// `None` for the header.
    fn decode_line(&mut self) -> Result<Option<Line>, Error> {
        if self.count == 0 {
            let header: Header = serde_json::from_slice(&self.partial).map_err(|error| self.damaged(error))?;
            if header.index > INDEX_FORMAT {
                let what = format!("the index was written by a newer version of eyrie (format {})", header.index);
                return Err(Error::new(ErrorKind::Newer, what));
            }
            return Ok(None);
        }

        let line: Line = serde_json::from_slice(&self.partial).map_err(|error| self.damaged(error))?;
        if self.last_source.replace(line.source().clone()).is_some_and(|before| before > *line.source()) {
            let what = format!("line {} of an index file is out of order: {}", self.count + 1, line.source());
            return Err(Error::new(ErrorKind::Damaged, what));
        }
        Ok(Some(line))
    }

    fn damaged(&self, what: impl std::fmt::Display) -> Error {
        Error::new(ErrorKind::Damaged, format!("line {} of an index file is damaged: {what}", self.count + 1))
    }
}

fn write_line<T: Serialize>(bytes: &mut Vec<u8>, line: &T) {
    serde_json::to_writer(&mut *bytes, line).expect("values with string keys always serialize to JSON");
    bytes.push(b'\n');
}

impl ReferencedRange {
    /// Whether the range includes any of the revisions `from..=to` of `timeline`.
    pub fn meets(&self, timeline: TimelineId, from: Revision, to: Revision) -> bool {
        self.timeline == timeline && self.from <= to && self.to.is_none_or(|end| end >= from)
    }

    /// Whether both include a revision.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.meets(other.timeline, other.from, other.to.unwrap_or(Revision(i64::MAX)))
    }
}

impl Entry {
    /// The SHA-256 of its content, if the writer has recorded one.
    pub fn sha256(&self) -> Option<Sha256> {
        match self.hash {
            FileHash::Sha256(sha256) => Some(sha256),
            FileHash::Blake3(_) => self.content_sha256,
        }
    }

    /// Whether both are known to have the same content. A rebuild may have given one of them another kind of hash.
    pub fn has_same_content(&self, other: &Self) -> bool {
        if self.hash.kind() == other.hash.kind() {
            return self.hash == other.hash;
        }
        self.sha256().is_some_and(|sha256| other.sha256() == Some(sha256))
    }

    /// Whether a revision references this content. A name can have other bytes at another time.
    pub fn is_used_at(&self, timeline: TimelineId, revision: Revision) -> bool {
        self.uses.iter().any(|range| range.meets(timeline, revision, revision))
    }

    /// The version of the object; `None` for the first one.
    pub fn version(&self) -> Option<Version> {
        names::object_version(&self.stored.path)
    }

    /// Of the versions of a path, oldest first, the one that a revision references.
    pub fn version_at<E: Borrow<Self>>(
        versions: impl IntoIterator<Item = E>,
        timeline: TimelineId,
        revision: Revision,
    ) -> Option<E> {
        // `max_by_key` returns the last of equal elements, which is the newest version.
        versions.into_iter().max_by_key(|entry| Self::used_since(E::borrow(entry), timeline, revision))
    }

    /// The versions of a path, oldest first, with only the uses for which [`Entry::version_at`] gives them. One that has
    /// none left is omitted: it was copied while Milvus was still writing it.
    pub fn keep_chosen(versions: Vec<Self>) -> Vec<Self> {
        if versions.len() < 2 {
            return versions;
        }
        let chosen = |entry: &Self| {
            let is_own = |one: &&ReferencedRange| {
                Self::version_at(&versions, one.timeline, one.from).is_some_and(|chosen| std::ptr::eq(chosen, entry))
            };
            let uses: Vec<ReferencedRange> = entry.uses.iter().filter(is_own).copied().collect();
            (entry.uses.is_empty() || !uses.is_empty()).then(|| Self { uses, ..entry.clone() })
        };
        versions.iter().filter_map(chosen).collect()
    }

    /// First revision of the latest range that begins at or before `revision`.
    fn used_since(&self, timeline: TimelineId, revision: Revision) -> Option<Revision> {
        let before = self.uses.iter().filter(|one| one.timeline == timeline && one.from <= revision);
        before.map(|one| one.from).max()
    }

    /// Ends ranges where `next` begins, because another version is referenced from there on.
    fn end_before(&mut self, next: &ReferencedRange) {
        let met = |one: &&mut ReferencedRange| {
            one.timeline == next.timeline && one.from < next.from && one.to.is_none_or(|to| to >= next.from)
        };
        if let Some(one) = self.uses.iter_mut().find(met) {
            one.to = Some(next.from.before());
        }
    }

    /// Adds a range, or extends an existing one that is open or ends just before it.
    fn add(&mut self, new: ReferencedRange) {
        let open = |one: &&mut ReferencedRange| {
            let goes_on = one.to.is_none_or(|to| to.next() == new.from) || one.from == new.from;
            one.timeline == new.timeline && goes_on
        };
        match self.uses.iter_mut().find(open) {
            Some(one) => {
                one.from = one.from.min(new.from);
                one.to = if one.to.is_none() || new.to.is_none() { None } else { one.to.max(new.to) };
            }
            None => self.uses.push(new),
        }
    }
}
