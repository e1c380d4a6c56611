//! Builds the state of a lost catalog from what its files contain.
//!
//! The files do not tell whether all objects of a revision were copied, or why the backup saw no change for a while. So
//! every revision is in a hole, and every pause is an outage.

use std::collections::{BTreeMap, BTreeSet};

use super::{Catalog, Draft, Full, Hole, Observation, Outage, TailPiece, Timeline};
use crate::{
    Error, codec,
    encryption::KeyPeriod,
    ids::{ArchiveId, LivedMillis, Revision, Seq, Sha256, StoredPath, TimelineId, UnixMillis, WriterId},
    limits::OUTAGE_MS,
    record::{FullTaken, HoleCause, HoleFound, Link, Opened, Segment, Source},
};

/// The `why` of every rebuilt timeline.
const REBUILT: &str = "its catalog was lost, and rebuilt from the files";
const UNKNOWN_OBJECTS: &str =
    "the catalog was rebuilt, and cannot tell whether all were copied; `restore --partial` checks each one";
const UNKNOWN_ROWS: &str = "the catalog was rebuilt, and has the row log only up to its last checkpoint";

/// What is left of an archive.
#[derive(Debug, Clone)]
pub struct Remains {
    pub archive: ArchiveId,
    /// No record had a higher number, as far as is known.
    pub last_record: Seq,
    /// Keys that together read all files.
    pub keys: Vec<String>,
    /// The keys for which new files are encrypted.
    pub sealed_to: Vec<String>,
    /// The source of timelines that `checkpoint` does not have.
    pub source: Source,
    /// The intact full snapshots, each with the time of its file.
    pub fulls: Vec<(TimelineId, FullTaken)>,
    /// The intact segments; they may overlap.
    pub segments: Vec<FoundSegment>,
    /// The files below `rows/`.
    pub row_files: BTreeSet<StoredPath>,
    /// The state in the newest intact checkpoint file. It gives sources, holds and row logs.
    pub checkpoint: Option<Catalog>,
    /// The second copies of holds, oldest first.
    pub holds: Vec<crate::holds::Hold>,
}

/// A segment, as its file describes it.
#[derive(Debug, Clone)]
pub struct FoundSegment {
    pub timeline: TimelineId,
    /// The segment's description.
    pub segment: Segment,
    /// The hash by which it refers to the segment before.
    pub previous: Sha256,
    /// The pauses between its revisions.
    pub pauses: Vec<Outage>,
    /// The hashes of those of its revisions that have a full snapshot.
    pub ends: Vec<(Revision, Sha256)>,
}

impl Outage {
    /// The pause between the revision `after` and the next one, if it is long enough to have been an outage.
    pub fn of_pause(after: Revision, from_ms: UnixMillis, to_ms: UnixMillis, until: Revision) -> Option<Self> {
        (to_ms.since(from_ms) > OUTAGE_MS).then_some(Self { from_ms, to_ms, after, until, is_open: false })
    }
}

impl Catalog {
    /// The state in a checkpoint file whose record is lost; `None` unless the file matches the hash in its frame.
    pub fn of_checkpoint_file(file: &[u8]) -> Option<Self> {
        codec::decode_state::<Self>(file).ok().filter(|state| state.timelines.contains_key(&state.current))
    }

    /// The state before the checkpoint with which a rebuilt catalog begins. Its object index is empty, and marked as
    /// incomplete.
    ///
    /// # Errors
    /// The description of the source is too large for a record.
    pub fn rebuild(remains: &Remains, writer: WriterId, now: UnixMillis) -> Result<Self, Error> {
        let of_fulls = remains.fulls.iter().map(|(_, full)| full.taken_at_ms);
        let oldest = of_fulls.chain(remains.segments.iter().map(|one| one.segment.first_at_ms)).fold(now, Ord::min);
        let opened = Opened { source: remains.source.clone(), sealed_to: remains.sealed_to.clone(), program: None };
        let mut catalog = Self::begin(Self::open(remains.archive.clone(), writer, oldest, opened)?)?;

        let mut builder = Builder { remains, oldest, now, seq: remains.last_record.max(Seq(2)) };
        let ids: BTreeSet<TimelineId> = remains.fulls.iter().map(|(timeline, _)| *timeline).collect();
        if let Some(current) = ids.last() {
            catalog.current = *current;
            catalog.timelines = ids.iter().map(|id| (*id, builder.build_timeline(*id))).collect();
        }
        if let Some(earlier) = &remains.checkpoint {
            catalog.holds.clone_from(&earlier.holds);
        }
        catalog.holds.extend(remains.holds.iter().map(|hold| (hold.held.label, *hold)));

        catalog.head = Link { seq: builder.next_seq(), sha256: Sha256::of(REBUILT.as_bytes()) };
        catalog.records_from = catalog.head.seq.next();
        (catalog.head_at_ms, catalog.lived) = (now, builder.lived_at(now));
        if remains.keys.len() > 1 || remains.keys == [crate::encryption::UNKNOWN_KEY] {
            let until = catalog.head.seq;
            let lived = catalog.lived;
            let guess = |key: &String| KeyPeriod {
                until,
                lived,
                sealed_to: vec![key.clone()],
                objects: 0,
                bytes: 0,
                is_guessed: true,
            };
            catalog.earlier_keys = remains.keys.iter().map(guess).collect();
        }
        if catalog.timelines().any(|line| line.source.objects) {
            catalog.damaged.insert(crate::names::record(Seq(2)), "the catalog was lost".into());
        }
        catalog.collect_names();
        Ok(catalog)
    }

    /// Whether the catalog was rebuilt, and no backup has continued it.
    pub fn is_rebuilt(&self) -> bool {
        self.current().why == REBUILT
    }

    /// The first record of a rebuilt catalog. It only keeps another archive from being created here.
    ///
    /// # Errors
    /// As [`Catalog::open`].
    pub fn draft_first_record(&self) -> Result<Draft, Error> {
        let opened = Opened { source: self.current().source.clone(), sealed_to: self.sealed_to.clone(), program: None };
        Self::open(self.archive.clone(), self.writer.clone(), self.opened_at_ms, opened)
    }
}

struct Builder<'a> {
    remains: &'a Remains,
    oldest: UnixMillis,
    now: UnixMillis,
    /// The last number that an item has got. No record has these numbers.
    seq: Seq,
}

impl Builder<'_> {
    fn build_timeline(&mut self, id: TimelineId) -> Timeline {
        let remains = self.remains;
        let earlier = remains.checkpoint.as_ref().and_then(|state| state.timeline(id));
        let source = earlier.map_or(&remains.source, |line| &line.source);
        // the source may have been replaced since, so the next backup must begin a timeline
        let source = Source { cluster: remains.source.cluster.clone(), ..source.clone() };
        let mut line = Timeline::begun(id, self.now, source);
        line.why = REBUILT.into();

        let segments = select_segments(remains.segments.iter().filter(|found| found.timeline == id));
        let mut fulls: Vec<&FullTaken> =
            remains.fulls.iter().filter(|(of, _)| *of == id).map(|(_, full)| full).collect();
        fulls.retain(|full| !contradicts(full, &segments));
        fulls.sort_by_key(|full| (full.revision, full.taken_at_ms));

        // in the order of their revisions, as a backup would have recorded them
        let mut fulls = fulls.into_iter().peekable();
        for (at, found) in segments.iter().enumerate() {
            while let Some(full) = fulls.next_if(|full| full.revision < found.segment.last) {
                let is_before = full.revision < found.segment.first;
                self.add_full(
                    &mut line,
                    full,
                    if is_before { found.segment.first_at_ms } else { found.segment.last_at_ms },
                );
            }
            self.add_segment(&mut line, found, segments.get(at + 1).copied());
        }
        fulls.for_each(|full| self.add_full(&mut line, full, self.now));

        if let Some(earlier) = earlier {
            line.began_at_ms = earlier.began_at_ms;
            self.add_row_logs(&mut line, earlier);
        }
        self.add_hole(&mut line);
        line
    }

    /// The time of a file is later than that of its snapshot, and much later in a copy. `latest_ms` limits it.
    fn add_full(&mut self, line: &mut Timeline, full: &FullTaken, latest_ms: UnixMillis) {
        let taken = FullTaken { taken_at_ms: full.taken_at_ms.min(latest_ms), ..full.clone() };
        line.began_at_ms = line.began_at_ms.min(taken.taken_at_ms);
        let seq = self.next_seq();
        let lived = self.lived_at(taken.taken_at_ms);
        line.fulls.insert(seq, Full { seq, taken, lived, verified: None });
    }

    fn add_segment(&mut self, line: &mut Timeline, found: &FoundSegment, next: Option<&FoundSegment>) {
        let mut segment = found.segment.clone();
        // only the record of a merged segment had the hash of the last one in it
        let next = next.filter(|next| next.segment.first == segment.last.next());
        segment.followed_as = next.map(|next| next.previous).filter(|hash| *hash != segment.plain.sha256);

        let after = segment.first.before();
        let of_full = line.newest_full().filter(|full| full.taken.revision == after).map(|full| full.taken.taken_at_ms);
        let known_ms = line.seen.filter(|seen| seen.revision == after).map(|seen| seen.at_ms).or(of_full);
        line.outages
            .extend(known_ms.and_then(|known| Outage::of_pause(after, known, segment.first_at_ms, segment.last)));
        line.outages.extend(&found.pauses);

        line.seen = Some(Observation { revision: segment.last, at_ms: segment.last_at_ms });
        let seq = self.next_seq();
        let lived = self.lived_at(segment.last_at_ms);
        line.tail.insert(segment.first, TailPiece { seq, segment, lived });
    }

    /// The files of a row log do not tell which channels were read, or up to which time.
    fn add_row_logs(&self, line: &mut Timeline, earlier: &Timeline) {
        line.rows = earlier.rows.clone();
        for log in &mut line.rows.logs {
            log.files.retain(|one| self.remains.row_files.contains(&one.file.stored.path));
            log.files.iter_mut().for_each(|one| one.lived = self.lived_at(one.file.newest_ms));
            log.is_damaged |= log.lost.is_none();
            log.lost.get_or_insert_with(|| UNKNOWN_ROWS.into());
        }
    }

    fn add_hole(&mut self, line: &mut Timeline) {
        if !line.source.objects {
            return;
        }
        let Some(to) = line.newest_revision() else { return };
        let found = HoleFound::unnamed(Revision(1), Some(to), HoleCause::NotCopied, UNKNOWN_OBJECTS);
        line.holes.insert(self.next_seq(), Hole { found, at_ms: self.now });
    }

    fn next_seq(&mut self) -> Seq {
        self.seq = self.seq.next();
        self.seq
    }

    fn lived_at(&self, at_ms: UnixMillis) -> LivedMillis {
        LivedMillis(at_ms.min(self.now).since(self.oldest))
    }
}

/// Selects segments that do not overlap. Merges and interrupted writers leave several files for a revision: the one
/// from which the log reaches furthest is used, and of those the longest.
fn select_segments<'a>(found: impl Iterator<Item = &'a FoundSegment>) -> Vec<&'a FoundSegment> {
    let mut found: Vec<&FoundSegment> = found.collect();
    found.sort_by_key(|one| std::cmp::Reverse(one.segment.first));
    let mut best: BTreeMap<Revision, (Revision, &FoundSegment)> = BTreeMap::new();
    for one in found {
        let Segment { first, last, .. } = one.segment;
        let reach = best.get(&last.next()).map_or(last, |(reach, _)| *reach);
        if best.get(&first).is_none_or(|(known, other)| (*known, other.segment.last) < (reach, last)) {
            best.insert(first, (reach, one));
        }
    }

    let mut selected: Vec<&FoundSegment> = Vec::new();
    for (first, (_, one)) in best {
        if selected.last().is_none_or(|before| before.segment.last < first) {
            selected.push(one);
        }
    }
    selected
}

/// Whether the change log has the snapshot's revision with other changes. A backup stores such a snapshot of a replaced
/// source, but does not record it.
fn contradicts(full: &FullTaken, segments: &[&FoundSegment]) -> bool {
    let Some(end) = full.end else { return false };
    if full.compact_revision >= full.revision {
        return false;
    }
    segments.iter().flat_map(|found| &found.ends).any(|(revision, hash)| *revision == full.revision && *hash != end)
}
