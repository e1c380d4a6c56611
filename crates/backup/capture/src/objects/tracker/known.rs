//! The archive's object index, prepared for the tracker.

use eyrie_archive::cut_files::{SuspectFiles, names_existing_files};
use eyrie_archive::zeroed_logs::is_zeroed_log;
use eyrie_catalog::index::Proof;
use eyrie_catalog::names::Version;
use eyrie_catalog::record::HoleFound;
use eyrie_catalog::{
    Catalog, Entry, FileHash, Index, ReferencedRange, Revision, Seq, SourcePath, StoredPath, TimelineId,
};
use eyrie_milvus_formats::object::is_written_again;
use eyrie_milvus_formats::rebuild::is_derived;
use eyrie_paged::PagedMap;
use serde::{Deserialize, Serialize};

use super::holes::Absences;

/// What the archive knows of objects.
#[derive(Debug, Clone)]
pub struct Known {
    /// The current timeline.
    pub(super) timeline: TimelineId,
    /// The objects in the index.
    pub(super) recorded: PagedMap<String, Recorded>,
    /// The first revision that references an object, for those whose use begins after the last complete revision.
    pub(super) used_since: PagedMap<String, Revision>,
    /// The objects in use whose files are known to be damaged.
    pub(super) damaged: Vec<String>,
    /// The objects that earlier runs did not find.
    pub(super) absences: Absences,
}

/// The newest version of an object in the index, or a folder whose files are there.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Recorded {
    /// Whether the index marks it as referenced by the newest revision.
    pub(super) is_used: bool,
    /// Whether only a rebuilt index says so, for all revisions of a later timeline.
    pub(super) is_assumed: bool,
    /// The last revision of the current timeline that is known to reference this content.
    pub(super) used_to: Option<Revision>,
    /// Earlier revisions of the current timeline reference another content.
    pub(super) replaces_at: Option<Revision>,
    /// `None` for a folder.
    pub(super) content: Option<Content>,
}

/// One version of an object's content, and its file in the archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Content {
    pub hash: FileHash,
    /// The object's size in bytes.
    pub len: u64,
    /// The object's version in the archive.
    pub version: Option<Version>,
    /// Whether the file is known to be damaged.
    pub is_damaged: bool,
    /// Whether the source's object may have lacked its end when it was copied.
    pub may_be_cut: bool,
    /// Whether the object is a log of zeros, which no keys mean.
    pub is_zeroed: bool,
    /// The name of its file.
    pub stored: StoredPath,
    /// The last write at the source that is known to have had it.
    pub proof: Option<Proof>,
}

impl Content {
    /// The content of an index entry.
    pub(crate) fn of(entry: &Entry) -> Self {
        let stored = entry.stored.path.clone();
        Self {
            hash: entry.hash,
            len: entry.len,
            version: entry.version(),
            is_damaged: false,
            may_be_cut: false,
            is_zeroed: is_zeroed_log(entry),
            stored,
            proof: entry.proof,
        }
    }

    /// This content, whose file is damaged.
    pub(crate) fn damaged(self) -> Self {
        Self { is_damaged: true, ..self }
    }

    /// The version number for a new content.
    pub(super) fn next(&self, now: Version) -> Version {
        match self.version {
            Some(before) if before >= now => Version { revision: before.revision.next(), ..before },
            _ => now,
        }
    }

    /// Whether the file is intact, and [may be meant](Content::may_be_meant).
    pub(super) fn fits(&self, path: &str, stated_len: Option<u64>) -> bool {
        !self.is_damaged && self.may_be_meant(path, stated_len)
    }

    /// Whether this can be the content of keys that state such a size. Sizes are hints, so they only tell apart the
    /// contents of a name that Milvus writes again.
    pub(super) fn may_be_meant(&self, path: &str, stated_len: Option<u64>) -> bool {
        if self.is_zeroed {
            return false;
        }
        stated_len == Some(self.len) || !self.may_be_cut && (stated_len.is_none() || !is_written_again(path))
    }
}

/// How far the current timeline went when a run began.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Basis {
    complete: Option<Revision>,
    newest: Revision,
}

impl Basis {
    /// The basis of a run which begins now.
    pub(crate) fn of(catalog: &Catalog) -> Self {
        let line = catalog.current();
        let complete = line.mirrored_to.or_else(|| line.fulls.values().map(|full| full.taken.revision).min());
        Self { complete, newest: line.newest_revision().unwrap_or_default() }
    }
}

impl Known {
    /// Reads an index for the current timeline.
    pub fn of(index: &Index, catalog: &Catalog) -> Self {
        Self::as_of(index, catalog, Basis::of(catalog))
    }

    /// Like `of`, for a run that began earlier, and has not changed these entries.
    pub(crate) fn as_of(index: &Index, catalog: &Catalog, Basis { complete, newest }: Basis) -> Self {
        let line = catalog.current();
        let timeline = line.id;
        let mut recorded = PagedMap::new();
        let mut used_since = PagedMap::new();
        let mut damaged = Vec::new();

        let suspects = SuspectFiles::of(catalog);
        for (path, versions) in index.paths() {
            let path = String::from(path);
            // the newest of several versions comes last
            let mut known = Recorded::default();
            for entry in &versions {
                let uses = || entry.uses.iter().filter(|one| one.timeline == timeline);
                let open = uses().find(|one| one.to.is_none());
                if let Some(one) = open.filter(|one| complete.is_none_or(|complete| one.from > complete)) {
                    used_since.insert(path.clone(), one.from);
                }
                known = Recorded {
                    is_used: open.is_some(),
                    is_assumed: open.is_some_and(|one| one.from == Revision(1))
                        && entry.uses.iter().any(|one| one.timeline < timeline),
                    used_to: uses().map(|one| one.to.unwrap_or(newest.max(one.from))).max(),
                    replaces_at: if known.used_to.is_some() { uses().map(|one| one.from).min() } else { None },
                    content: Some(Content {
                        is_damaged: catalog.is_damaged(&entry.stored.path),
                        may_be_cut: suspects.may_be_cut(&path),
                        ..Content::of(entry)
                    }),
                };
            }

            if known.is_used && known.content.as_ref().is_some_and(|content| content.is_damaged) {
                damaged.push(path.clone());
            }
            recorded.insert(path, known);
        }

        let holes = line.holes.iter().map(|(seq, hole)| (*seq, &hole.found));
        let is_archived = |hole: &HoleFound, path: &SourcePath, len: Option<u64>| {
            let covers = |one: &ReferencedRange| {
                let lasts = one.to.is_none() || hole.to.is_some_and(|to| one.to >= Some(to));
                one.meets(timeline, hole.from, hole.from) && lasts
            };
            let entry = index.at(path, timeline, hole.from);
            let is_accepted = |entry: &Entry| {
                len.map_or(!names_existing_files(hole), |len| len == entry.len) && !is_zeroed_log(entry)
            };
            // Earlier releases have recorded files that Milvus can compute again.
            is_derived(path.as_str()) || entry.is_some_and(|entry| entry.uses.iter().any(covers) && is_accepted(&entry))
        };
        let absences = Absences::of_records(holes.collect::<Vec<(Seq, _)>>(), is_archived);
        Self { timeline, recorded, used_since, damaged, absences }
    }
}
