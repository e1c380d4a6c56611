//! Applies what verifications, drills and replays find out about damage.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::{
    catalog::{Catalog, Full, Past, Timeline, VerifiedMark},
    ids::{Revision, Seq, StoredPath, TimelineId, UnixMillis},
    index::ReferencedRange,
    limits::{NAMED_MAX, REMEMBERED_MAX},
    names::{self, OBJECTS},
    record::{DamagedFile, Depth, Drilled, Expired, Verified},
};

impl Catalog {
    /// The state as it would be with the results of a verification, whether or not they get recorded.
    #[must_use]
    pub fn with_results(mut self, results: &[Verified]) -> Self {
        for verified in results {
            self.verified(self.head.seq, self.head_at_ms, verified);
        }
        self
    }

    /// The state with one more damaged file, which a reader has found.
    #[must_use]
    pub fn with_damage(mut self, path: StoredPath, what: String) -> Self {
        self.damaged.insert(path, what);
        self
    }

    /// The state without the reports about these files, which a reader has found intact, here or in another copy.
    #[must_use]
    pub fn without_damage<'a>(mut self, paths: impl IntoIterator<Item = &'a StoredPath>) -> Self {
        paths.into_iter().for_each(|path| self.found_well(path));
        self
    }

    /// The state as if no file were damaged. Retention keeps the objects of all its revisions.
    pub(crate) fn ignoring_damage(&self) -> Cow<'_, Self> {
        let mut intact = Cow::Borrowed(self);
        if !self.damaged.is_empty() {
            intact.to_mut().damaged.clear();
        }
        intact
    }

    /// Whether the catalog has this report already.
    pub fn knows_damage(&self, file: &DamagedFile) -> bool {
        self.is_damaged(&file.path) && self.damaged_uses.get(&file.path).map_or(&[][..], Vec::as_slice) == file.uses
    }

    /// The objects of a revision that are known to be damaged.
    pub fn damaged_objects_at(&self, timeline: TimelineId, revision: Revision) -> impl Iterator<Item = &StoredPath> {
        let is_needed = move |uses: &[ReferencedRange]| uses.iter().any(|one| one.meets(timeline, revision, revision));
        let objects = self.damaged_uses.iter().filter(|(path, _)| path.as_str().starts_with(OBJECTS));
        objects.filter(move |(_, uses)| is_needed(uses)).map(|(path, _)| path)
    }

    /// The first record of each range that was lost since the object index was last rebuilt. They may have named index
    /// files, so the index may lack objects.
    pub fn lost_records(&self) -> impl Iterator<Item = Seq> {
        let unexplained = self.damaged.keys().filter(|path| !self.damaged_uses.contains_key(*path));
        unexplained.filter_map(|path| names::record_seq(path.as_str()))
    }

    /// Notes that the records from `seq` on are lost, up to the next one that is applied.
    pub(in crate::catalog) fn note_lost(&mut self, seq: Seq) {
        // it may have had a policy that keeps more
        self.retention = None;
        if self.current().source.objects {
            let from = self.current().mirrored_to.map_or(Revision(1), Revision::next);
            self.first_loss.get_or_insert((seq, self.current, from));
            self.damaged.insert(names::record(seq), "the record is lost; it may have named an index file".into());
        }
    }

    pub(super) fn verified(&mut self, seq: Seq, at_ms: UnixMillis, verified: &Verified) {
        if verified.depth >= Depth::Sample && verified.damaged.len() < NAMED_MAX {
            let pieces: Vec<StoredPath> = self.pieces.values().map(|piece| piece.stored.path.clone()).collect();
            for path in self.chain_files(verified.full, verified.up_to).iter().chain(&pieces) {
                self.found_well(path);
            }
        }
        if verified.depth == Depth::Data {
            self.forget_damaged_objects(verified);
        }
        verified.damaged.iter().for_each(|file| self.note_damaged(file));
        if let Some(intact) = &verified.addendum {
            return intact.iter().for_each(|path| self.found_well(path));
        }
        if !verified.unnamed.is_empty() {
            self.damaged_unnamed.insert(verified.full, verified.unnamed.clone());
        }
        let mark = VerifiedMark { at_ms, depth: verified.depth, up_to: verified.up_to };
        if let Some(full) = self.full_mut(verified.full) {
            match (verified.ok, verified.depth >= Depth::Sample) {
                (true, true) => full.verified = Some(mark),
                (true, false) => {}
                (false, _) => full.verified = None,
            }
        }
        remember(&mut self.verifications, Past { seq, at_ms, what: verified.clone() });
    }

    /// After a verification that read every byte, discards the earlier damage reports for the chain's objects and rows. Less
    /// thorough verifications only add reports.
    fn forget_damaged_objects(&mut self, verified: &Verified) {
        self.damaged_unnamed.remove(&verified.full);
        let Some((line, full)) = self.full(verified.full) else { return };
        let mut rows: Vec<StoredPath> = Vec::new();
        if verified.damaged.len() < NAMED_MAX {
            rows.extend(line.rows.needed(full.taken.revision, verified.up_to).map(|one| one.file.stored.path.clone()));
        }
        let line = line.id;
        let from = full.taken.revision;
        let of_chain = |uses: &Vec<ReferencedRange>| uses.iter().any(|one| one.meets(line, from, verified.up_to));
        let known =
            self.damaged_uses.iter().filter(|(path, uses)| path.as_str().starts_with(OBJECTS) && of_chain(uses));
        let known: Vec<StoredPath> = known.map(|(path, _)| path.clone()).collect();
        known.iter().chain(&rows).for_each(|path| self.found_well(path));
    }

    pub(super) fn note_damaged(&mut self, file: &DamagedFile) {
        self.damaged.insert(file.path.clone(), file.what.clone());
        if !file.uses.is_empty() {
            self.damaged_uses.insert(file.path.clone(), file.uses.clone());
        }
    }

    pub(super) fn found_well(&mut self, path: &StoredPath) {
        self.damaged.remove(path);
        self.damaged_uses.remove(path);
    }

    pub(in crate::catalog) fn drilled(&mut self, seq: Seq, at_ms: UnixMillis, drilled: &Drilled) {
        if drilled.ok {
            let mark = VerifiedMark { at_ms, depth: Depth::Sample, up_to: drilled.revision };
            if let Some(full) = self.full_mut(drilled.full) {
                full.verified = Some(mark);
            }
        }
        let drill = Past { seq, at_ms, what: drilled.clone() };
        self.settle_drills(&drill);
        self.oversight.note_drill(at_ms, drilled);
        remember(&mut self.drills, drill);
    }

    fn chain_files(&self, full: Seq, up_to: Revision) -> Vec<StoredPath> {
        let Some((line, full)) = self.full(full) else { return Vec::new() };
        let tail = line.chain(full).take_while(|piece| piece.segment.first <= up_to);
        let tail = tail.map(|piece| piece.segment.stored.path.clone());
        let history = self.history_files_in(line.id, &(full.taken.revision..=up_to));
        std::iter::once(full.taken.stored.path.clone()).chain(tail).chain(history).collect()
    }

    fn full_mut(&mut self, seq: Seq) -> Option<&mut Full> {
        self.timelines.values_mut().find_map(|line| line.fulls.get_mut(&seq))
    }

    /// Discards damage reports of objects that no kept revision references.
    pub(super) fn forget_unneeded_objects(&mut self, expired: &Expired) {
        expired.fulls.iter().for_each(|full| drop(self.damaged_unnamed.remove(full)));
        let oldest = |line: &Timeline| line.fulls.values().map(|full| full.taken.revision).min();
        let oldest: BTreeMap<TimelineId, Revision> =
            self.timelines.values().filter_map(|line| Some((line.id, oldest(line)?))).collect();
        let needed = |one: &ReferencedRange| {
            oldest.get(&one.timeline).is_some_and(|oldest| one.to.is_none_or(|to| to >= *oldest))
        };
        let unneeded = self.damaged_uses.iter().filter(|(_, uses)| !uses.iter().any(needed));
        let unneeded: Vec<StoredPath> = unneeded.map(|(path, _)| path.clone()).collect();
        unneeded.iter().for_each(|path| self.found_well(path));
    }
}

fn remember<T>(past: &mut Vec<Past<T>>, one: Past<T>) {
    if past.len() >= REMEMBERED_MAX {
        past.remove(0);
    }
    past.push(one);
}
