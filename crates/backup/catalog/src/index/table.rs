//! The complete index, with all index files applied.

use eyrie_paged::PagedMap;

use super::{Entry, Line, ReferencedRange, encode_sorted};
use crate::ids::{Revision, SourcePath, TimelineId};
use crate::names;

/// The complete index. It needs little memory at any size, and is quick if paths are looked up in their order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Index {
    /// The versions of each path, oldest first. Few paths have more than one, and a `Vec` would have room for four.
    paths: PagedMap<SourcePath, Box<[Entry]>>,
    len: usize,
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
    pub fn take(&mut self, lines: impl IntoIterator<Item = Line>) {
        lines.into_iter().for_each(|line| self.apply_one(line));
    }

    /// The newest version of an object.
    pub fn get(&self, source: &str) -> Option<Entry> {
        self.paths.read(source, |versions| versions.last().cloned()).flatten()
    }

    /// All versions of an object, oldest first.
    pub fn versions(&self, source: &SourcePath) -> std::vec::IntoIter<Entry> {
        self.paths.get(source).unwrap_or_default().into_vec().into_iter()
    }

    /// All versions of all objects, sorted by path, oldest version first.
    pub fn entries(&self) -> impl Iterator<Item = Entry> + Send {
        self.paths.values().flatten()
    }

    /// Like `entries`, but without what no restore uses; see [`Entry::keep_chosen`].
    pub fn chosen_entries(&self) -> impl Iterator<Item = Entry> + Send {
        self.paths.values().flat_map(|versions| Entry::keep_chosen(versions.into_vec()))
    }

    /// The entries of the paths that begin with `prefix`.
    pub fn below(&self, prefix: &str) -> impl Iterator<Item = Entry> + Send {
        let paths = self.paths.iter_from(prefix).take_while(move |(source, _)| source.as_str().starts_with(prefix));
        paths.flat_map(|(_, versions)| versions)
    }

    /// Each path with its versions, oldest first.
    pub fn paths(&self) -> impl Iterator<Item = (SourcePath, Vec<Entry>)> + Send {
        self.paths.iter().map(|(source, versions)| (source, versions.into_vec()))
    }

    /// Number of entries, counting each version.
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The lines of a file with the complete index, which replaces all applied ones.
    pub fn into_lines(self) -> impl Iterator<Item = Line> + Send {
        self.paths.into_iter().flat_map(|(_, versions)| versions).map(Line::Mirrored)
    }

    /// Encodes the complete index as one file in memory.
    pub fn merged(&self) -> Vec<u8> {
        encode_sorted(self.entries().map(Line::Mirrored)).flatten().collect()
    }

    /// The version of an object that a revision references.
    pub fn at(&self, source: &SourcePath, timeline: TimelineId, revision: Revision) -> Option<Entry> {
        Entry::version_at(self.versions(source), timeline, revision)
    }

    /// Reduces the index to one version per object: the one that the revision references.
    #[must_use]
    pub fn as_of(mut self, timeline: TimelineId, revision: Revision) -> Self {
        if self.len == self.paths.len() {
            return self;
        }
        for (source, versions) in self.paths.clone().into_iter().filter(|(_, versions)| versions.len() > 1) {
            self.paths.insert(source, Entry::version_at(versions, timeline, revision).into_iter().collect());
        }
        self.len = self.paths.len();
        self
    }

    fn apply_one(&mut self, line: Line) {
        let source = line.source().clone();
        let Some(versions) = self.paths.get_mut(&source) else {
            if let Line::Mirrored(entry) = line {
                self.paths.insert(source, Box::new([entry]));
                self.len += 1;
            }
            return;
        };

        let mut changed = std::mem::take(versions).into_vec();
        self.len -= changed.len();
        apply_line(&mut changed, line);
        self.len += changed.len();
        *versions = changed.into_boxed_slice();
        if versions.is_empty() {
            self.paths.remove(&source);
        }
    }
}

/// Applies a line to the versions of its path, oldest first.
pub fn apply_line(versions: &mut Vec<Entry>, line: Line) {
    match line {
        Line::Mirrored(entry) => add_version(versions, entry),
        Line::Used { timeline, from, .. } => {
            if let Some(newest) = versions.last_mut() {
                newest.add(ReferencedRange { timeline, from, to: None });
            }
        }
        Line::Released { timeline, to, proof, .. } => {
            if let Some(newest) = versions.last_mut() {
                newest.proof = proof.or(newest.proof);
            }
            let open = |one: &&mut ReferencedRange| one.timeline == timeline && one.to.is_none();
            if let Some(one) = versions.last_mut().and_then(|newest| newest.uses.iter_mut().find(open)) {
                one.to = Some(to.max(one.from));
            }
        }
        Line::Removed { stored, .. } => {
            let removed = stored.as_ref().map(|stored| names::object_version(&stored.path));
            versions.retain(|entry| removed.is_some_and(|removed| removed != entry.version()));
        }
    }
}

fn add_version(versions: &mut Vec<Entry>, entry: Entry) {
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
}
