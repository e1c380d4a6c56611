//! Computes which revisions can be restored, and why the others are lost.
//!
//! ```text
//! full snapshots  F                F                     F
//! change log       =====  ===========        x============
//! metadata        [------]       [----------]            [----]     a snapshot at or before it, and no gap since
//! complete        [------]       [----]ooooo             [--]       and all referenced objects are mirrored
//! ```
//! Computed from the current state of the catalog, so damage, expiry and lost records are taken into account.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::{
    catalog::{Catalog, Full, TailPiece, Timeline},
    ids::{Revision, Seq, SourcePath, StoredPath, TimelineId, UnixMillis},
    index::ReferencedRange,
    limits::NAMED_MAX,
    names::OBJECTS,
    record::{Collection, GapCause, HoleFound},
};

/// A revision and its time, if the catalog knows it. Times within a change-log segment are stored in the segment only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct RevisionPoint {
    pub revision: Revision,
    /// When the revision was received, by the writer's clock.
    pub at_ms: Option<UnixMillis>,
}

/// A range in which every revision can be restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Span {
    /// First revision.
    pub from: RevisionPoint,
    /// Last revision.
    pub to: RevisionPoint,
    /// What is missing for these revisions; `None` if metadata and all referenced objects are available.
    pub lacks: Option<MissingData>,
}

/// Why only the metadata of a revision can be restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum MissingData {
    /// The archive contains metadata only.
    NotKept,
    /// Objects are still being mirrored.
    NotMirroredYet,
    /// Objects could not be copied, or it is not known which are needed.
    Hole {
        /// The first record that reported them.
        hole: Seq,
        /// Cause, as text.
        cause: String,
        /// Number of missing objects; a lower bound if `is_uncertain`.
        count: u64,
        /// The first of them, at most [`NAMED_MAX`].
        objects: Vec<SourcePath>,
        /// The missing objects' collections, as far as known.
        collections: Vec<Collection>,
        /// Whether objects may be missing that are not counted.
        is_uncertain: bool,
    },
    /// Mirrored objects are damaged or missing.
    DamagedObjects {
        /// One of them, if the catalog names it.
        path: Option<StoredPath>,
        /// The damage, as text.
        what: String,
        /// Number of damaged objects that the catalog names.
        count: u64,
    },
    /// An index file is damaged, so it is not known which objects are mirrored.
    DamagedIndex {
        /// The index file.
        path: StoredPath,
        /// The damage, as text.
        what: String,
    },
}

impl std::fmt::Display for MissingData {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::NotKept => f.write_str("this archive keeps no objects, only metadata"),
            Self::NotMirroredYet => f.write_str("the objects are still being copied"),
            Self::Hole { cause, count, objects, collections, .. } => {
                let Some(first) = objects.first() else {
                    return write!(f, "an unknown number of objects may be missing: {cause}");
                };
                let names: Vec<String> = collections.iter().map(ToString::to_string).collect();
                let owners = match names.len() {
                    0 => String::new(),
                    1 => format!(" of the collection {}", names[0]),
                    _ => format!(" of the collections {}", names.join(", ")),
                };
                match count {
                    1 => write!(f, "1 object{owners} is missing ({first}): {cause}"),
                    _ => write!(f, "{count} objects{owners} are missing ({first} and {} more): {cause}", count - 1),
                }
            }
            Self::DamagedObjects { path: Some(path), what, count: 1 } => write!(f, "{path} is damaged: {what}"),
            Self::DamagedObjects { path: Some(path), what, count } => {
                write!(f, "{count} of the objects are damaged, including {path}: {what}")
            }
            Self::DamagedObjects { path: None, what, .. } => f.write_str(what),
            Self::DamagedIndex { path, what } if crate::names::record_seq(path.as_str()).is_some() => {
                write!(f, "{path}: {what}")
            }
            Self::DamagedIndex { path, what } => write!(f, "the index file {path} is damaged: {what}"),
        }
    }
}

/// A range of revisions that can't be restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct UnrecoverableRange {
    /// First revision.
    pub from: Revision,
    /// Last revision; absent if the range is open.
    pub to: Option<Revision>,
    pub cause: Cause,
}

/// Why revisions can't be restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum Cause {
    /// The revisions were never read from the source.
    #[error("the revisions were never read from the source: {detail}")]
    Gap {
        cause: GapCause,
        /// Details as text.
        detail: String,
    },
    /// A file is damaged.
    #[error("{path} is damaged: {what}")]
    Damaged {
        /// The file.
        path: StoredPath,
        /// The damage, as text.
        what: String,
    },
    /// Retention deleted them.
    #[error("the revisions were deleted by the retention policy")]
    Expired,
    /// The revisions' catalog records are lost.
    #[error("the catalog records of the revisions are lost")]
    RecordsLost,
}

/// A range of a timeline, recoverable or not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RevisionRange {
    /// Recoverable.
    Span(Span),
    /// Lost.
    Break(UnrecoverableRange),
}

/// The recoverable and unrecoverable ranges of a timeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RecoverableRanges {
    pub timeline: TimelineId,
    /// The ranges in order of revision.
    pub stretches: Vec<RevisionRange>,
    /// The latest time to which the timeline can be restored: the archive contains all changes up to it.
    pub known_until_ms: Option<UnixMillis>,
}

/// A contiguous range of revisions whose metadata can be restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Run {
    /// First revision.
    pub from: Revision,
    /// Last revision.
    pub to: Revision,
}

impl Run {
    /// A range whose end may be open.
    pub(crate) fn new(from: Revision, to: Option<Revision>) -> Self {
        Self { from, to: to.unwrap_or(Revision(i64::MAX)) }
    }

    /// The last revision; `None` if the end is open.
    pub(crate) fn end(self) -> Option<Revision> {
        (self.to.0 < i64::MAX).then_some(self.to)
    }

    /// Whether the range contains the revision.
    pub fn has(self, revision: Revision) -> bool {
        (self.from..=self.to).contains(&revision)
    }
}

impl Catalog {
    /// The recoverable ranges of all timelines, oldest first.
    pub fn spans(&self) -> Vec<RecoverableRanges> {
        let spans = |line: &Timeline| RecoverableRanges {
            timeline: line.id,
            stretches: self.stretches(line),
            known_until_ms: self.runs(line).last().and_then(|run| known_until(line, run.to)),
        };
        self.timelines().map(spans).collect()
    }

    /// The revision ranges whose metadata can be restored: each begins with an undamaged full snapshot and extends to
    /// the end of its undamaged change log.
    pub fn runs(&self, line: &Timeline) -> Vec<Run> {
        let mut fulls: Vec<&Full> = line.fulls.values().filter(|full| self.is_good(full)).collect();
        fulls.sort_by_key(|full| full.taken.revision);
        let mut runs: Vec<Run> = Vec::new();
        for full in fulls {
            let from = full.taken.revision;
            match runs.last_mut() {
                Some(run) if from <= run.to => {}
                Some(run) if from == run.to.next() => run.to = self.reach(line, full),
                _ => runs.push(Run { from, to: self.reach(line, full) }),
            }
        }
        runs
    }

    /// The undamaged segments that continue a full snapshot without a gap.
    pub(crate) fn good_chain<'a>(&'a self, line: &'a Timeline, full: &'a Full) -> impl Iterator<Item = &'a TailPiece> {
        line.chain(full).take_while(|piece| !self.is_damaged(&piece.segment.stored.path))
    }

    /// The newest undamaged full snapshot at or before `oldest` whose undamaged change log extends to `newest`, and
    /// that change log.
    pub(crate) fn chain_to<'a>(
        &'a self,
        line: &'a Timeline,
        oldest: Revision,
        newest: Revision,
    ) -> Option<(&'a Full, Vec<&'a TailPiece>)> {
        let mut fulls: Vec<&Full> = line.fulls.values().filter(|full| self.is_good(full)).collect();
        fulls.sort_by_key(|full| (full.taken.revision, full.seq));

        fulls.into_iter().rev().filter(|full| full.taken.revision <= oldest).find_map(|full| {
            if full.taken.revision == newest {
                return Some((full, Vec::new()));
            }
            let tail: Vec<_> = self.good_chain(line, full).take_while(|piece| piece.segment.first <= newest).collect();
            tail.last().is_some_and(|piece| piece.segment.last >= newest).then_some((full, tail))
        })
    }

    /// Whether a full snapshot is not known to be damaged.
    pub(crate) fn is_good(&self, full: &Full) -> bool {
        !self.is_damaged(&full.taken.stored.path)
    }

    fn reach(&self, line: &Timeline, full: &Full) -> Revision {
        let last = self.good_chain(line, full).last().map(|piece| piece.segment.last);
        last.map_or(full.taken.revision, |last| last.max(full.taken.revision))
    }

    /// What is missing to restore a revision completely.
    pub fn lack(&self, line: &Timeline, revision: Revision) -> Option<MissingData> {
        self.lack_with(line, revision, &self.damaged_objects_at(line.id, revision).collect())
    }

    /// `objects` are the revision's damaged objects.
    fn lack_with(&self, line: &Timeline, revision: Revision, objects: &BTreeSet<&StoredPath>) -> Option<MissingData> {
        if !line.source.objects {
            return Some(MissingData::NotKept);
        }
        // what is known to be missing counts more than what is still being copied
        let known = missing_at(line, revision).or_else(|| self.damaged_at(line, revision, objects));
        known.or_else(|| line.mirrored_to.is_none_or(|to| revision > to).then_some(MissingData::NotMirroredYet))
    }

    /// Damaged parts of the object mirror that affect a revision.
    fn damaged_at(&self, line: &Timeline, revision: Revision, objects: &BTreeSet<&StoredPath>) -> Option<MissingData> {
        if self.damaged.is_empty() && self.damaged_unnamed.is_empty() {
            return None;
        }
        if let Some(path) = objects.first() {
            let what = self.damaged.get(*path).cloned().unwrap_or_default();
            return Some(MissingData::DamagedObjects {
                path: Some((*path).clone()),
                what,
                count: objects.len() as u64,
            });
        }
        // a later timeline goes on using objects that it does not know to be damaged
        let may_need = |one: &ReferencedRange| one.meets(line.id, revision, revision) || one.timeline < line.id;
        if self.damaged_unnamed.values().flatten().any(may_need) {
            let what = "more objects are damaged than the catalog can list".to_owned();
            return Some(MissingData::DamagedObjects { path: None, what, count: 0 });
        }

        // the names of index files and records sort before those of objects
        let others = self.damaged_uses.iter().take_while(|(path, _)| !path.as_str().starts_with(OBJECTS));
        let needs = |uses: &Vec<ReferencedRange>| uses.iter().any(|one| one.meets(line.id, revision, revision));
        let affecting = others.filter(|(_, uses)| needs(uses)).map(|(path, _)| path);
        // An index file without recorded revisions may affect all. No revision needs a list of removals.
        let additions = self.pieces.values().filter(|piece| !piece.removes).map(|piece| &piece.stored.path);
        let unbounded = additions.filter(|path| self.is_damaged(path) && !self.damaged_uses.contains_key(*path));
        // until a rebuild of the index has found out what it named
        let lost = self.first_loss.filter(|(_, timeline, from)| (line.id, revision) >= (*timeline, *from));
        let lost = lost.and_then(|(first, ..)| self.lost_records().find(|seq| *seq >= first)).map(crate::names::record);
        let path = affecting.chain(unbounded).next().cloned().or(lost)?;
        let what = self.damaged.get(&path).cloned().unwrap_or_default();
        Some(MissingData::DamagedIndex { path, what })
    }

    pub(crate) fn stretches(&self, line: &Timeline) -> Vec<RevisionRange> {
        let mut stretches = Vec::new();
        let mut next: Option<Revision> = None;
        for run in self.runs(line) {
            if let Some(from) = next {
                let to = run.from.before();
                stretches.push(RevisionRange::Break(UnrecoverableRange {
                    from,
                    to: Some(to),
                    cause: self.cause_of(line, from, Some(to)),
                }));
            }
            stretches.extend(self.split(line, run).into_iter().map(RevisionRange::Span));
            next = Some(run.to.next());
        }
        if let Some((from, cause)) = self.open_end(line, next) {
            stretches.push(RevisionRange::Break(UnrecoverableRange { from, to: None, cause }));
        }
        stretches
    }

    /// The unrecoverable range after the last recoverable one, until a new full snapshot continues the timeline.
    fn open_end(&self, line: &Timeline, next: Option<Revision>) -> Option<(Revision, Cause)> {
        let from = next.unwrap_or(Revision(1));
        let unread = line.tail_head.is_none() && line.gaps.iter().any(|gap| gap.found.to.is_none_or(|to| to >= from));
        let unusable = line.newest_revision().is_some_and(|newest| newest >= from);
        (unread || unusable).then(|| (from, self.cause_of(line, from, None)))
    }

    /// Why the revisions from `from` to `to` are lost.
    pub fn cause_of(&self, line: &Timeline, from: Revision, to: Option<Revision>) -> Cause {
        let meets = |first: Revision, last: Option<Revision>| {
            to.is_none_or(|to| first <= to) && last.is_none_or(|last| last >= from)
        };
        let pieces = line.tail.values().map(|piece| (piece.segment.first, piece.segment.last, &piece.segment.stored));
        let fulls = line.fulls.values().map(|full| (full.taken.revision, full.taken.revision, &full.taken.stored));
        for (first, last, stored) in pieces.chain(fulls) {
            if let Some(what) = self.damaged.get(&stored.path)
                && meets(first, Some(last))
            {
                return Cause::Damaged { path: stored.path.clone(), what: what.clone() };
            }
        }
        if let Some(gap) = line.gaps.iter().rev().find(|gap| meets(gap.found.from, gap.found.to)) {
            return Cause::Gap { cause: gap.found.cause, detail: gap.found.detail.clone() };
        }
        if line.expired_to.is_some_and(|expired| expired >= from) { Cause::Expired } else { Cause::RecordsLost }
    }

    /// Splits a range into parts with the same missing data.
    fn split(&self, line: &Timeline, run: Run) -> Vec<Span> {
        let mut starts = vec![run.from];
        starts.extend(line.mirrored_to.map(Revision::next));
        starts.extend(self.first_loss.filter(|(_, timeline, _)| *timeline == line.id).map(|(.., from)| from));
        for hole in line.holes.values() {
            starts.push(hole.found.from);
            starts.extend(hole.found.to.map(Revision::next));
        }
        let uses = self.damaged_uses.values().chain(self.damaged_unnamed.values()).flatten();
        for one in uses.filter(|one| one.timeline == line.id) {
            starts.push(one.from);
            starts.extend(one.to.map(Revision::next));
        }
        starts.retain(|start| run.has(*start));
        starts.sort_unstable();
        starts.dedup();

        let mut spans: Vec<Span> = Vec::new();
        let mut damaged = DamagedObjects::of(self, line.id);
        let is_damaged = |lacks: &Option<MissingData>| matches!(lacks, Some(MissingData::DamagedObjects { .. }));
        for (at, from) in starts.iter().enumerate() {
            let to = starts.get(at + 1).map_or(run.to, |next| next.before());
            let lacks = self.lack_with(line, *from, damaged.advance_to(*from));
            // the number of damaged objects can change with every flush
            let is_one_of_many = spans.len() >= NAMED_MAX && is_damaged(&lacks);
            match spans.last_mut() {
                Some(before) if before.lacks == lacks || is_one_of_many && is_damaged(&before.lacks) => {
                    before.to = point(line, to);
                }
                _ => spans.push(Span { from: point(line, *from), to: point(line, to), lacks }),
            }
        }
        spans
    }
}

/// The damaged objects of one revision after another, in one pass over all.
struct DamagedObjects<'a> {
    /// The revisions at which a use of an object begins or has ended, the last first.
    changes: Vec<(Revision, &'a StoredPath, &'a [ReferencedRange])>,
    timeline: TimelineId,
    needed: BTreeSet<&'a StoredPath>,
}

impl<'a> DamagedObjects<'a> {
    fn of(catalog: &'a Catalog, timeline: TimelineId) -> Self {
        let mut changes = Vec::new();
        for (path, uses) in catalog.damaged_uses.iter().filter(|(path, _)| path.as_str().starts_with(OBJECTS)) {
            let own = uses.iter().filter(|one| one.timeline == timeline);
            let ends = own.flat_map(|one| [Some(one.from), one.to.map(Revision::next)]).flatten();
            changes.extend(ends.map(|revision| (revision, path, &uses[..])));
        }
        changes.sort_by_key(|(revision, ..)| std::cmp::Reverse(*revision));
        Self { changes, timeline, needed: BTreeSet::new() }
    }

    fn advance_to(&mut self, revision: Revision) -> &BTreeSet<&'a StoredPath> {
        while let Some((_, path, uses)) = self.changes.pop_if(|(at, ..)| *at <= revision) {
            if uses.iter().any(|one| one.meets(self.timeline, revision, revision)) {
                self.needed.insert(path);
            } else {
                self.needed.remove(path);
            }
        }
        &self.needed
    }
}

/// The parts of `runs` that none of the others has.
pub(crate) fn subtract(runs: Vec<Run>, others: impl Iterator<Item = Run>) -> Vec<Run> {
    others.fold(runs, |runs, other| {
        let parts = runs.into_iter().flat_map(|run| {
            let before = (run.from < other.from).then(|| Run { to: run.to.min(other.from.before()), ..run });
            let after = (run.to > other.to).then(|| Run { from: run.from.max(other.to.next()), ..run });
            before.into_iter().chain(after)
        });
        parts.collect()
    })
}

/// All missing objects of a revision.
fn missing_at(line: &Timeline, revision: Revision) -> Option<MissingData> {
    let holes = line.holes.iter().map(|(seq, hole)| (*seq, &hole.found));
    let holes: Vec<(Seq, &HoleFound)> =
        holes.filter(|(_, found)| found.contains(revision) && !found.is_void()).collect();
    MissingData::of_holes(&holes)
}

impl MissingData {
    /// Whether the objects were archived, and files of the archive are damaged.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::DamagedObjects { .. } | Self::DamagedIndex { .. })
    }

    /// What these ranges of missing objects lack together; `None` without any.
    pub fn of_holes(holes: &[(Seq, &HoleFound)]) -> Option<Self> {
        let named = || holes.iter().filter(|(_, found)| !found.objects.is_empty());
        let (hole, first) = named().next().or(holes.first())?;

        // two records name the same object while one replaces the other
        let objects: BTreeSet<&SourcePath> = named().flat_map(|(_, found)| &found.objects).collect();
        let unnamed: u64 = named().map(|(_, found)| found.count.saturating_sub(found.objects.len() as u64)).sum();
        let details = named().flat_map(|(_, found)| &found.details);
        let collections: BTreeSet<&Collection> = details.filter_map(|object| object.collection.as_ref()).collect();

        Some(MissingData::Hole {
            hole: *hole,
            cause: first.cause.clone(),
            count: (objects.len() as u64 + unnamed).max(1),
            objects: objects.into_iter().take(NAMED_MAX).cloned().collect(),
            collections: collections.into_iter().cloned().collect(),
            is_uncertain: holes.iter().any(|(_, found)| found.objects.is_empty()),
        })
    }
}

/// The latest time to which the archive can restore, if `last` is the newest recoverable revision.
pub(crate) fn known_until(line: &Timeline, last: Revision) -> Option<UnixMillis> {
    line.seen.map(|seen| seen.at_ms).max(point(line, last).at_ms)
}

/// A revision with its time, if the catalog knows it.
pub(crate) fn point(line: &Timeline, revision: Revision) -> RevisionPoint {
    let full = line.fulls.values().find(|full| full.taken.revision == revision).map(|full| full.taken.taken_at_ms);
    let piece = line.tail.range(..=revision).next_back().map(|(_, piece)| &piece.segment);
    let tail = piece.and_then(|segment| match revision {
        _ if revision == segment.last => Some(segment.last_at_ms),
        _ if revision == segment.first => Some(segment.first_at_ms),
        _ => None,
    });
    RevisionPoint { revision, at_ms: tail.or(full) }
}
