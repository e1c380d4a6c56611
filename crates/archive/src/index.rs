//! The object index: which objects are mirrored. It is stored in several files, each with sorted lines.
//!
//! ```text
//! {"index":1}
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

use std::collections::BTreeMap;
use std::io::BufRead;

use serde::{Deserialize, Serialize};

use crate::{
    Error, ErrorKind,
    ids::{LivedMillis, Revision, Sha256, SourcePath, TimelineId},
    limits::{FORMAT, INDEX_FORMAT},
    names::{self, Version},
    record::Stored,
};

/// A mirrored object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Its path at the source.
    pub source: SourcePath,
    /// Its size at the source in bytes.
    pub len: u64,
    /// Hash of its content at the source.
    pub sha256: Sha256,
    /// CRC-32C of the same, which is quicker to check. Absent for small objects, and from some writers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crc32c: Option<u32>,
    /// The file in the archive.
    pub stored: Stored,
    /// The archive's age when the object was mirrored.
    pub lived_ms: LivedMillis,
    /// The revisions that reference it.
    pub uses: Vec<ReferencedRange>,
}

/// A range of revisions of one timeline that reference an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferencedRange {
    /// The timeline.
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
        /// The timeline.
        timeline: TimelineId,
        /// First revision that references it.
        from: Revision,
    },
    /// A mirrored object is no longer referenced.
    Released {
        /// The object.
        source: SourcePath,
        /// The timeline.
        timeline: TimelineId,
        /// Last revision that references it.
        to: Revision,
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
    /// The object that the line refers to.
    pub fn source(&self) -> &SourcePath {
        match self {
            Self::Mirrored(entry) => &entry.source,
            Self::Used { source, .. } | Self::Released { source, .. } | Self::Removed { source, .. } => source,
        }
    }

    fn version(&self) -> Option<Version> {
        match self {
            Self::Mirrored(entry) => entry.version(),
            Self::Removed { stored, .. } => stored.as_ref().and_then(|stored| names::object_version(&stored.path)),
            Self::Used { .. } | Self::Released { .. } => None,
        }
    }
}

/// Longest line in bytes: two names, and the ranges of an object that a million timelines reference.
const LINE_BYTES_MAX: usize = 64 << 20;
/// Approximate size in bytes of a part of a merged file.
const PART_LEN: usize = 256 << 10;

#[derive(Serialize, Deserialize)]
struct Header {
    index: u32,
}

/// Encodes an index file. Lines are sorted by object; lines of the same object keep their order.
pub fn encode_piece(lines: &[Line]) -> Vec<u8> {
    let mut sorted: Vec<&Line> = lines.iter().collect();
    sorted.sort_by_key(|line| line.source());
    let mut bytes = Vec::new();
    let has_versions = lines.iter().any(|line| line.version().is_some());
    write_line(&mut bytes, &Header { index: if has_versions { INDEX_FORMAT } else { FORMAT } });
    for line in sorted {
        write_line(&mut bytes, line);
    }
    bytes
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

/// The complete index, with all index files applied.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Index {
    /// The newest version of each path.
    entries: BTreeMap<SourcePath, Entry>,
    /// Older versions of the few paths that have any, oldest first.
    older: BTreeMap<SourcePath, Vec<Entry>>,
}

impl Index {
    /// Creates an empty index.
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies the lines of the next index file.
    pub fn apply(&mut self, lines: &[Line]) {
        lines.iter().for_each(|line| self.apply_one(line.clone()));
    }

    /// Like [`Index::apply`], but takes ownership of the lines and so avoids copying them.
    pub fn take(&mut self, lines: Vec<Line>) {
        lines.into_iter().for_each(|line| self.apply_one(line));
    }

    /// The newest version of an object.
    pub fn get(&self, source: &str) -> Option<&Entry> {
        self.entries.get(source)
    }

    /// All versions of an object, oldest first.
    pub fn versions(&self, source: &SourcePath) -> impl Iterator<Item = &Entry> {
        self.older.get(source).into_iter().flatten().chain(self.entries.get(source))
    }

    /// All versions of all objects, sorted by path, oldest version first.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        let older = |source: &SourcePath| self.older.get(source).into_iter().flatten();
        self.entries.iter().flat_map(move |(source, newest)| older(source).chain([newest]))
    }

    /// Number of entries, counting each version.
    pub fn len(&self) -> usize {
        self.entries.len() + self.older.values().map(Vec::len).sum::<usize>()
    }

    /// Whether the index is empty.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Encodes the complete index as one file, which replaces all applied ones.
    pub fn merged(&self) -> Vec<u8> {
        self.clone().into_merged().flatten().collect()
    }

    /// The same file in small parts; the memory of the index is released as they are taken.
    pub fn into_merged(self) -> impl Iterator<Item = Vec<u8>> + Send {
        let has_versions = self.entries().any(|entry| entry.version().is_some());
        let mut header = Vec::new();
        write_line(&mut header, &Header { index: if has_versions { INDEX_FORMAT } else { FORMAT } });

        let Self { entries, mut older } = self;
        let versions = move |(source, newest)| older.remove(&source).into_iter().flatten().chain([newest]);
        let mut entries = entries.into_iter().flat_map(versions);
        let parts = std::iter::from_fn(move || {
            let mut part = Vec::new();
            while part.len() < PART_LEN
                && let Some(entry) = entries.next()
            {
                write_line(&mut part, &Line::Mirrored(entry));
            }
            (!part.is_empty()).then_some(part)
        });
        std::iter::once(header).chain(parts)
    }

    /// The version of an object that a revision references.
    pub fn at(&self, source: &SourcePath, timeline: TimelineId, revision: Revision) -> Option<&Entry> {
        // `max_by_key` returns the last of equal elements, which is the newest version.
        self.versions(source).max_by_key(|entry| entry.used_since(timeline, revision))
    }

    /// Reduces the index to one version per object: the one that the revision references.
    #[must_use]
    pub fn as_of(mut self, timeline: TimelineId, revision: Revision) -> Self {
        let rewritten = self.older.keys();
        let then: Vec<Entry> = rewritten.filter_map(|source| self.at(source, timeline, revision).cloned()).collect();
        self.older.clear();
        self.entries.extend(then.into_iter().map(|entry| (entry.source.clone(), entry)));
        self
    }

    fn apply_one(&mut self, line: Line) {
        match line {
            Line::Mirrored(entry) => self.take_in(entry),
            Line::Used { source, timeline, from } => {
                if let Some(entry) = self.entries.get_mut(&source) {
                    entry.add(ReferencedRange { timeline, from, to: None });
                }
            }
            Line::Released { source, timeline, to } => {
                let open = |one: &&mut ReferencedRange| one.timeline == timeline && one.to.is_none();
                if let Some(one) = self.entries.get_mut(&source).and_then(|entry| entry.uses.iter_mut().find(open)) {
                    one.to = Some(to.max(one.from));
                }
            }
            Line::Removed { source, stored } => {
                let removed = stored.as_ref().map(|stored| names::object_version(&stored.path));
                let mut versions = self.take_out(&source);
                versions.retain(|entry| removed.is_some_and(|removed| removed != entry.version()));
                self.put_back(versions);
            }
        }
    }

    fn take_in(&mut self, entry: Entry) {
        if !self.entries.contains_key(&entry.source) {
            self.entries.insert(entry.source.clone(), entry);
            return;
        }
        let mut versions = self.take_out(&entry.source);
        match versions.binary_search_by_key(&entry.version(), Entry::version) {
            Ok(at) => {
                let uses = std::mem::replace(&mut versions[at], entry).uses;
                let new = std::mem::replace(&mut versions[at].uses, uses);
                new.into_iter().for_each(|one| versions[at].add(one));
            }
            Err(at) => versions.insert(at, entry),
        }
        // A path has one version at a time.
        for at in 1..versions.len() {
            let (before, after) = versions.split_at_mut(at);
            for next in &after[0].uses {
                before.iter_mut().for_each(|entry| entry.end_before(next));
            }
        }
        self.put_back(versions);
    }

    fn take_out(&mut self, source: &SourcePath) -> Vec<Entry> {
        let mut versions =
            if self.older.is_empty() { Vec::new() } else { self.older.remove(source).unwrap_or_default() };
        versions.extend(self.entries.remove(source));
        versions
    }

    fn put_back(&mut self, mut versions: Vec<Entry>) {
        let Some(newest) = versions.pop() else { return };
        if !versions.is_empty() {
            self.older.insert(newest.source.clone(), versions);
        }
        self.entries.insert(newest.source.clone(), newest);
    }
}

impl ReferencedRange {
    /// Whether the range includes any of the revisions `from..=to` of `timeline`.
    pub fn meets(&self, timeline: TimelineId, from: Revision, to: Revision) -> bool {
        self.timeline == timeline && self.from <= to && self.to.is_none_or(|end| end >= from)
    }
}

impl Entry {
    /// The version of the object; `None` for the first one.
    pub fn version(&self) -> Option<Version> {
        names::object_version(&self.stored.path)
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
