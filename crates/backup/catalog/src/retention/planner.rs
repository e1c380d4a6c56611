//! Applies the rules of a policy to each full snapshot, change-log segment, merge and checkpoint.

use std::collections::{BTreeMap, BTreeSet};

use super::ages::Ages;
use super::points::KeptPoint;
use super::{Decision, DeleteReason, KeepReason, Period, PlannedItem, Policy, RetainedItem};
use crate::{
    catalog::{Catalog, Full, TailPiece, Timeline},
    ids::{Revision, Seq, StoredPath, UnixMillis},
    limits::{LOSS_KEYS_FACTOR, LOSS_KEYS_MIN},
    names::{FULL, INDEX, PACKS},
    record::Stored,
    spans::MissingData,
};

pub(super) struct RetentionPlanner<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) policy: &'a Policy,
    pub(super) now: UnixMillis,
    pub(super) ages: Ages,
}

impl RetentionPlanner<'_> {
    /// The full snapshots to keep, each with its strongest reason.
    pub(super) fn fulls(&self, points: &[KeptPoint]) -> BTreeMap<Seq, KeepReason> {
        let all = self.catalog.fulls();
        let mut kept: BTreeMap<Seq, KeepReason> = BTreeMap::new();
        let mut keep = |seq: Seq, why: KeepReason| {
            kept.entry(seq).or_insert(why);
        };
        let verified = self.catalog.last_verified().map(|(_, full)| full.seq);
        verified.into_iter().for_each(|seq| keep(seq, KeepReason::LastVerified));
        all.last().into_iter().for_each(|(_, full)| keep(full.seq, KeepReason::Newest));
        points.iter().for_each(|point| keep(point.full.seq, point.why));
        for (_, full) in &all {
            match verified {
                None => keep(full.seq, KeepReason::NothingVerified),
                Some(verified) if full.seq > verified => keep(full.seq, KeepReason::NoneVerifiedSince),
                Some(_) => {}
            }
        }
        let good = || all.iter().rev().filter(|(_, full)| full.verified.is_some() && self.catalog.is_good(full));
        if let Some(seq) = self.before_loss(&all, good().map(|(_, full)| *full)) {
            keep(seq, KeepReason::BeforeLoss);
        }
        good().take(self.policy.keep_last).for_each(|(_, full)| keep(full.seq, KeepReason::KeepLast));

        // a snapshot with missing objects does not take the place of a complete one
        let is_complete = |(line, full): &(&Timeline, &Full)| {
            matches!(self.catalog.lack(line, full.taken.revision), None | Some(MissingData::NotKept))
        };
        let complete: Vec<_> = all.iter().copied().filter(is_complete).collect();
        let newest_complete = good().filter(|snapshot| is_complete(snapshot)).take(self.policy.keep_last);
        newest_complete.for_each(|(_, full)| keep(full.seq, KeepReason::KeepLast));
        for rule in &self.policy.fulls {
            let slots = [&all, &complete].map(|fulls| self.slots(fulls, rule.every, rule.keep));
            for seq in slots.into_iter().flatten() {
                keep(seq, KeepReason::Rule { every: rule.every, keep: rule.keep });
            }
        }
        for (_, full) in &all {
            if let Some(why) = self.find_young_or_locked(self.ages.of(full.seq), &full.taken.stored) {
                keep(full.seq, why);
            }
        }
        kept
    }

    /// Why a file of this age must stay although nothing needs it.
    pub(super) fn find_young_or_locked(&self, age_ms: u64, file: &Stored) -> Option<KeepReason> {
        if age_ms < self.policy.min_age.millis() {
            return Some(KeepReason::Young);
        }
        file.locked_until_ms.filter(|until| *until > self.now).map(|until_ms| KeepReason::Locked { until_ms })
    }

    /// The newest verified full snapshot with at least ten times the keys of the newest full snapshot, if any.
    fn before_loss<'a>(&self, all: &[(&Timeline, &Full)], mut good: impl Iterator<Item = &'a Full>) -> Option<Seq> {
        if !self.policy.keep_before_loss {
            return None;
        }
        let (_, newest) = all.last()?;
        let loss = newest.taken.keys.saturating_mul(LOSS_KEYS_FACTOR).max(LOSS_KEYS_MIN);
        good.find(|full| full.taken.keys >= loss).map(|full| full.seq)
    }

    /// The best full snapshot of each slot: verified ones are preferred, then newer ones. Damaged ones are ignored.
    fn slots(&self, all: &[(&Timeline, &Full)], every: Period, keep: Period) -> Vec<Seq> {
        let mut slots: BTreeMap<u64, (bool, Seq)> = BTreeMap::new();
        for (_, full) in all.iter().filter(|(_, full)| self.catalog.is_good(full)) {
            if self.ages.of(full.seq) <= keep.millis() {
                let slot = slots.entry(full.lived.0 / every.millis()).or_default();
                *slot = (*slot).max((full.verified.is_some(), full.seq));
            }
        }
        slots.into_values().map(|(_, seq)| seq).collect()
    }

    /// Decides about the change log, and adds the full snapshots that it requires to `fulls`.
    pub(super) fn tail(&self, fulls: &mut BTreeMap<Seq, KeepReason>, points: &[KeptPoint]) -> Vec<(Seq, PlannedItem)> {
        let mut items = Vec::new();
        for line in self.catalog.timelines() {
            let mut kept = self.wanted(line);
            let unusable = self.bases(line, &mut kept, fulls);
            self.keep_later_bases(line, &kept, fulls);
            for point in points.iter().filter(|point| point.line.id == line.id) {
                for piece in &point.segments {
                    kept.entry(piece.segment.first).or_insert(point.why);
                }
            }
            for piece in line.tail.values() {
                let decision = self.decide_piece(piece, &kept, &unusable);
                items.push((piece.seq, self.item_of_piece(line, piece, decision)));
            }
        }
        items
    }

    /// The segments to keep: all from some revision on.
    fn wanted(&self, line: &Timeline) -> BTreeMap<Revision, KeepReason> {
        let mut wanted: BTreeMap<Revision, KeepReason> = BTreeMap::new();
        let verified = self.catalog.last_verified().map(|(_, full)| full.seq);
        for (owner, full) in self.catalog.protected() {
            let why = if Some(full.seq) == verified { KeepReason::LastVerified } else { KeepReason::Newest };
            if owner.id == line.id {
                for piece in owner.chain(full) {
                    wanted.entry(piece.segment.first).or_insert(why);
                }
            }
        }
        for piece in line.tail.values() {
            let why = match verified {
                None => KeepReason::NothingVerified,
                Some(verified) if piece.seq > verified => KeepReason::NoneVerifiedSince,
                Some(_) if self.ages.of(piece.seq) <= self.policy.tail.millis() => KeepReason::TailWindow,
                Some(_) => continue,
            };
            wanted.entry(piece.segment.first).or_insert(why);
        }
        // Never delete later segments of a timeline before earlier ones.
        if let Some((start, _)) = wanted.first_key_value() {
            for first in line.tail.range(*start..).map(|(first, _)| *first).collect::<Vec<_>>() {
                wanted.entry(first).or_insert(KeepReason::TailWindow);
            }
        }
        wanted
    }

    /// For each contiguous part of the kept change log, keeps a full snapshot and the segments in between: those that restore
    /// it now, and those that would without damage, since a repair may follow. Removes segments without any full snapshot from
    /// `kept` and returns them.
    fn bases(
        &self,
        line: &Timeline,
        kept: &mut BTreeMap<Revision, KeepReason>,
        fulls: &mut BTreeMap<Seq, KeepReason>,
    ) -> BTreeSet<Revision> {
        let Some(start) = kept.first_key_value().map(|(start, _)| *start) else { return BTreeSet::new() };
        let mut unusable: BTreeSet<Revision> = kept.keys().copied().collect();
        let mut bases = find_bases(line, start, |file| !self.catalog.is_damaged(&file.path));
        if self.catalog.damaged().next().is_some() {
            // with repaired snapshots, and with all files repaired
            bases.extend(find_bases(line, start, |file| {
                file.path.as_str().starts_with(FULL) || !self.catalog.is_damaged(&file.path)
            }));
            bases.extend(find_bases(line, start, |_| true));
        }
        for (full, chain) in bases {
            fulls.entry(full.seq).or_insert(KeepReason::TailBase);
            for piece in chain {
                kept.entry(piece.segment.first).or_insert(KeepReason::LeadsToTail);
                unusable.remove(&piece.segment.first);
            }
        }

        unusable.retain(|first| kept.get(first) == Some(&KeepReason::TailWindow));
        for first in &unusable {
            kept.remove(first);
        }
        unusable
    }

    /// The change log can be cut only at a snapshot. So along the kept change log, no snapshot is deleted whose neighbors are
    /// more than half of `tail` apart.
    fn keep_later_bases(
        &self,
        line: &Timeline,
        kept: &BTreeMap<Revision, KeepReason>,
        fulls: &mut BTreeMap<Seq, KeepReason>,
    ) {
        let good: Vec<&Full> = line.fulls.values().filter(|full| self.catalog.is_good(full)).collect();
        let mut previous_age_ms: Option<u64> = None;
        for (full, next) in good.iter().zip(good.iter().skip(1)) {
            let first_piece = line.chain_after(full.taken.revision).next();
            let is_continued = first_piece.is_some_and(|piece| kept.contains_key(&piece.segment.first));
            let gap_ms = previous_age_ms.map(|age_ms| age_ms.saturating_sub(self.ages.of(next.seq)));

            if is_continued && gap_ms > Some(self.policy.tail.millis() / 2) {
                fulls.entry(full.seq).or_insert(KeepReason::LaterTailBase);
            }
            if fulls.contains_key(&full.seq) {
                previous_age_ms = Some(self.ages.of(full.seq));
            }
        }
    }

    fn decide_piece(
        &self,
        piece: &TailPiece,
        kept: &BTreeMap<Revision, KeepReason>,
        unusable: &BTreeSet<Revision>,
    ) -> Decision {
        if let Some(why) = kept.get(&piece.segment.first) {
            return Decision::Kept(*why);
        }
        match self.find_young_or_locked(self.ages.of(piece.seq), &piece.segment.stored) {
            Some(why) => Decision::Kept(why),
            None if unusable.contains(&piece.segment.first) => Decision::Removed(DeleteReason::NoBase),
            None => Decision::Removed(DeleteReason::BeforeTail),
        }
    }

    pub(super) fn superseded(&self) -> Vec<(Seq, PlannedItem)> {
        let lists: BTreeSet<&StoredPath> =
            self.catalog.unswept().filter_map(|(_, rest)| rest.objects.as_ref()).map(|list| &list.path).collect();
        let tail = self.catalog.timelines().flat_map(|line| line.tail.values());
        let damaged: BTreeSet<Seq> =
            tail.filter(|piece| self.catalog.is_damaged(&piece.segment.stored.path)).map(|piece| piece.seq).collect();
        // the replaced index files have the recorded hashes that a rebuild needs
        let is_index_damaged = self.catalog.pieces().any(|(_, piece)| self.catalog.is_damaged(&piece.stored.path));
        let is_index = |file: &Stored| file.path.as_str().starts_with(INDEX);

        let planned = self.catalog.superseded().map(|(by, old)| {
            let age_ms = old.lived.age(self.ages.lived);
            let locked = old.files.iter().filter_map(|file| file.locked_until_ms).max();
            // A reader has the former places of the objects. One without a hold gets the minimum age.
            let has_packs = old.files.iter().any(is_pack);
            let decision =
                if age_ms < self.policy.superseded.millis() || has_packs && age_ms < self.policy.min_age.millis() {
                    Decision::Kept(KeepReason::Young)
                } else if has_packs && self.catalog.has_readers() {
                    Decision::Kept(KeepReason::Held)
                } else if damaged.contains(&by) || is_index_damaged && old.files.iter().any(is_index) {
                    Decision::Kept(KeepReason::StandInDamaged)
                } else if old.files.iter().any(|file| lists.contains(&file.path)) {
                    Decision::Kept(KeepReason::InUse)
                } else if let Some(until_ms) = locked.filter(|until| *until > self.now) {
                    Decision::Kept(KeepReason::Locked { until_ms })
                } else {
                    Decision::Removed(DeleteReason::Superseded)
                };
            let bytes = old.files.iter().map(|file| file.len).fold(0, u64::saturating_add);
            let subject = RetainedItem::Superseded { by, files: old.files.len() };
            (by, PlannedItem { subject, bytes, age_ms, decision })
        });
        planned.collect()
    }

    /// Deletes records before the newest checkpoint that exceeds the minimum age. The newest two checkpoints are always
    /// kept.
    pub(super) fn records(&self) -> Option<(Seq, PlannedItem)> {
        let checkpoints = self.catalog.checkpoints();
        let old = checkpoints.iter().rev().skip(1);
        let (before, age_ms) = old
            .map(|(seq, lived)| (*seq, lived.age(self.ages.lived)))
            .find(|(_, age)| *age >= self.policy.min_age.millis())?;
        if before <= self.catalog.records_from() {
            return None;
        }
        let decision = Decision::Removed(DeleteReason::Folded);
        Some((before, PlannedItem { subject: RetainedItem::Records { before }, bytes: 0, age_ms, decision }))
    }

    pub(super) fn item_of_full(&self, line: &Timeline, full: &Full, decision: Decision) -> PlannedItem {
        let subject = RetainedItem::Full {
            timeline: line.id,
            seq: full.seq,
            revision: full.taken.revision,
            taken_at_ms: full.taken.taken_at_ms,
            path: full.taken.stored.path.clone(),
        };
        PlannedItem { subject, bytes: full.taken.stored.len, age_ms: self.ages.of(full.seq), decision }
    }

    fn item_of_piece(&self, line: &Timeline, piece: &TailPiece, decision: Decision) -> PlannedItem {
        let segment = &piece.segment;
        let path = segment.stored.path.clone();
        let subject = RetainedItem::Tail { timeline: line.id, first: segment.first, last: segment.last, path };
        PlannedItem { subject, bytes: segment.stored.len, age_ms: self.ages.of(piece.seq), decision }
    }
}

pub(super) fn is_pack(file: &Stored) -> bool {
    file.path.as_str().starts_with(PACKS)
}

/// The full snapshots that restore the change log from `start` on, each with the segments that continue it.
fn find_bases(line: &Timeline, start: Revision, is_usable: impl Fn(&Stored) -> bool) -> Vec<(&Full, Vec<&TailPiece>)> {
    let mut by_revision: Vec<&Full> = line.fulls.values().filter(|full| is_usable(&full.taken.stored)).collect();
    by_revision.sort_by_key(|full| (full.taken.revision, full.seq));
    let chain =
        |full: &Full| line.chain_after(full.taken.revision).take_while(|piece| is_usable(&piece.segment.stored));

    // Without a snapshot whose change log extends to the start, the recoverable part begins with a later one.
    let (earlier, later) = by_revision.split_at(by_revision.partition_point(|full| full.taken.revision < start));
    let before = earlier.iter().rfind(|full| chain(full).any(|piece| piece.segment.first >= start));

    let mut bases = Vec::new();
    let mut reached = None;
    for full in before.into_iter().chain(later) {
        if reached < Some(full.taken.revision) {
            let pieces: Vec<&TailPiece> = chain(full).collect();
            reached = Some(pieces.last().map_or(full.taken.revision, |piece| piece.segment.last));
            bases.push((*full, pieces));
        }
    }
    bases
}
