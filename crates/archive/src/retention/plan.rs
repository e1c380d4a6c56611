//! Retention of full snapshots, change log and records.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{Decision, DeleteReason, KeepReason, Kept, Period, Policy};
use crate::{
    Error,
    catalog::{Catalog, Full, TailPiece, Timeline},
    ids::{LivedMillis, Revision, Seq, StoredPath, TimelineId, UnixMillis},
    record::{Expired, Link, TailRange},
};

/// A decrease of the number of keys by this factor counts as data loss.
const LOSS_FACTOR: u64 = 10;
/// Minimum number of keys before the decrease; smaller sources are ignored.
const LOSS_KEYS_MIN: u64 = 100;

/// The retention decisions with their reasons; printed in a dry run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ExpirePlan {
    /// All decisions, in the order of the records.
    pub items: Vec<PlannedItem>,
    /// Revisions that stay recoverable.
    pub kept: Vec<Kept>,
    /// Revisions whose objects are kept: `kept`, and those that are currently unrecoverable because of damage.
    #[serde(skip)]
    pub(super) needed: Vec<Kept>,
    /// The policy, as text.
    pub policy: String,
    /// The state of the catalog for which the plan is valid.
    #[serde(skip)]
    pub(super) head: Link,
    #[serde(skip)]
    pub(super) lived: LivedMillis,
    #[serde(skip)]
    pub(super) now: UnixMillis,
    #[serde(skip)]
    pub(super) min_age: Period,
}

/// The decision about one item.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PlannedItem {
    /// The item.
    #[serde(rename = "thing")]
    pub subject: RetainedItem,
    /// Its stored size in bytes.
    pub bytes: u64,
    /// Its age in milliseconds, based on the age of the archive.
    pub age_ms: u64,
    /// The decision.
    #[serde(rename = "fate")]
    pub decision: Decision,
}

/// An item that can be kept or deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum RetainedItem {
    /// A full snapshot.
    Full {
        /// The timeline.
        timeline: TimelineId,
        /// Its record.
        seq: Seq,
        /// Its revision.
        revision: Revision,
        /// When it was taken, by the writer's clock.
        taken_at_ms: UnixMillis,
        /// Its file.
        path: StoredPath,
    },
    /// A change-log segment.
    Tail {
        /// The timeline.
        timeline: TimelineId,
        /// Its first revision.
        first: Revision,
        /// Its last revision.
        last: Revision,
        /// Its file.
        path: StoredPath,
    },
    /// Files replaced by a merge.
    Superseded {
        /// The merge record.
        by: Seq,
        /// Number of files.
        files: usize,
    },
    /// Records covered by a checkpoint.
    Records {
        /// The first record to keep, apart from the archive's first one.
        before: Seq,
    },
}

/// Decides about all full snapshots, change-log segments, files replaced by merges, and old records.
///
/// # Errors
/// If the policy is not valid.
pub fn plan(catalog: &Catalog, policy: &Policy, now: UnixMillis) -> Result<ExpirePlan, Error> {
    policy.check()?;
    let planner = RetentionPlanner { catalog, policy, now, lived: catalog.lived_at(now) };
    let mut fulls = planner.fulls();
    let tail = planner.tail(&mut fulls);
    let mut items: Vec<(Seq, PlannedItem)> = Vec::new();
    for (line, full) in catalog.fulls() {
        let decision = fulls.get(&full.seq).copied().map_or(Decision::Removed(DeleteReason::NoRule), Decision::Kept);
        items.push((full.seq, planner.item_of_full(line, full, decision)));
    }
    for (seq, item) in tail {
        items.push((seq, item));
    }
    items.extend(planner.superseded());
    items.extend(planner.records());
    items.sort_by_key(|(seq, _)| *seq);
    let mut plan = ExpirePlan {
        items: items.into_iter().map(|(_, item)| item).collect(),
        kept: Vec::new(),
        needed: Vec::new(),
        policy: policy.to_string(),
        head: catalog.head(),
        lived: planner.lived,
        now,
        min_age: policy.min_age,
    };
    plan.kept = catalog.runs_after(&plan.record(), false);
    plan.needed = catalog.runs_after(&plan.record(), true);
    Ok(plan)
}

impl ExpirePlan {
    /// Whether nothing is deleted.
    pub fn is_empty(&self) -> bool {
        !self.items.iter().any(|item| item.decision.goes())
    }

    /// Total stored size of the items to delete in bytes.
    pub fn bytes(&self) -> u64 {
        self.items.iter().filter(|item| item.decision.goes()).map(|item| item.bytes).fold(0, u64::saturating_add)
    }

    /// The record to write before any deletion. [`super::plan_objects`] selects the objects.
    pub fn record(&self) -> Expired {
        let mut expired = Expired { policy: self.policy.clone(), ..Expired::default() };
        for item in self.items.iter().filter(|item| item.decision.goes()) {
            match &item.subject {
                RetainedItem::Full { seq, .. } => expired.fulls.push(*seq),
                RetainedItem::Tail { timeline, first, last, .. } => {
                    expired.tails.push(TailRange { timeline: *timeline, first: *first, last: *last });
                }
                RetainedItem::Superseded { by, .. } => expired.superseded.push(*by),
                RetainedItem::Records { before } => expired.records_before = Some(*before),
            }
        }
        expired.tails = joined(expired.tails);
        expired
    }

    /// Whether the plan is valid for the current state of the catalog.
    pub fn fits(&self, catalog: &Catalog) -> bool {
        self.head == catalog.head()
    }
}

/// Merges adjacent ranges, so that the record stays small.
fn joined(mut ranges: Vec<TailRange>) -> Vec<TailRange> {
    ranges.sort_by_key(|range| (range.timeline, range.first));
    let mut all: Vec<TailRange> = Vec::new();
    for range in ranges {
        match all.last_mut() {
            Some(last) if last.timeline == range.timeline && last.last.next() == range.first => last.last = range.last,
            _ => all.push(range),
        }
    }
    all
}

struct RetentionPlanner<'a> {
    catalog: &'a Catalog,
    policy: &'a Policy,
    now: UnixMillis,
    lived: LivedMillis,
}

impl RetentionPlanner<'_> {
    /// The full snapshots to keep, each with its strongest reason.
    fn fulls(&self) -> BTreeMap<Seq, KeepReason> {
        let all = self.catalog.fulls();
        let mut kept: BTreeMap<Seq, KeepReason> = BTreeMap::new();
        let mut keep = |seq: Seq, why: KeepReason| {
            kept.entry(seq).or_insert(why);
        };
        let verified = self.catalog.last_verified().map(|(_, full)| full.seq);
        verified.into_iter().for_each(|seq| keep(seq, KeepReason::LastVerified));
        all.last().into_iter().for_each(|(_, full)| keep(full.seq, KeepReason::Newest));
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
        for rule in &self.policy.fulls {
            for seq in self.slots(&all, rule.every, rule.keep) {
                keep(seq, KeepReason::Rule { every: rule.every, keep: rule.keep });
            }
        }
        for (_, full) in &all {
            if full.lived.age(self.lived) < self.policy.min_age.millis() {
                keep(full.seq, KeepReason::Young);
            }
            if let Some(until_ms) = full.taken.stored.locked_until_ms.filter(|until| *until > self.now) {
                keep(full.seq, KeepReason::Locked { until_ms });
            }
        }
        kept
    }

    /// The newest verified full snapshot with at least ten times the keys of the newest full snapshot, if any.
    fn before_loss<'a>(&self, all: &[(&Timeline, &Full)], mut good: impl Iterator<Item = &'a Full>) -> Option<Seq> {
        let (_, newest) = all.last().filter(|_| self.policy.keep_before_loss)?;
        let loss = newest.taken.keys.saturating_mul(LOSS_FACTOR).max(LOSS_KEYS_MIN);
        good.find(|full| full.taken.keys >= loss).map(|full| full.seq)
    }

    /// The best full snapshot of each slot: verified ones are preferred, then newer ones. Damaged ones are ignored.
    fn slots(&self, all: &[(&Timeline, &Full)], every: Period, keep: Period) -> Vec<Seq> {
        let mut slots: BTreeMap<u64, (bool, Seq)> = BTreeMap::new();
        for (_, full) in all.iter().filter(|(_, full)| self.catalog.is_good(full)) {
            if full.lived.age(self.lived) <= keep.millis() {
                let slot = slots.entry(full.lived.0 / every.millis()).or_default();
                *slot = (*slot).max((full.verified.is_some(), full.seq));
            }
        }
        slots.into_values().map(|(_, seq)| seq).collect()
    }

    /// Decides about the change log, and adds the full snapshots that it requires to `fulls`.
    fn tail(&self, fulls: &mut BTreeMap<Seq, KeepReason>) -> Vec<(Seq, PlannedItem)> {
        let mut items = Vec::new();
        for line in self.catalog.timelines() {
            let mut kept = self.wanted(line);
            let unusable = self.bases(line, &mut kept, fulls);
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
            for piece in owner.chain(full).filter(|_| owner.id == line.id) {
                wanted.entry(piece.segment.first).or_insert(why);
            }
        }
        for piece in line.tail.values() {
            let why = match verified {
                None => KeepReason::NothingVerified,
                Some(verified) if piece.seq > verified => KeepReason::NoneVerifiedSince,
                Some(_) if piece.lived.age(self.lived) <= self.policy.tail.millis() => KeepReason::TailWindow,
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

    /// For each contiguous part of the kept change log, keeps an undamaged full snapshot and the segments in between.
    /// Removes segments without a usable full snapshot from `kept` and returns them.
    fn bases(
        &self,
        line: &Timeline,
        kept: &mut BTreeMap<Revision, KeepReason>,
        fulls: &mut BTreeMap<Seq, KeepReason>,
    ) -> BTreeSet<Revision> {
        let Some(start) = kept.first_key_value().map(|(start, _)| *start) else { return BTreeSet::new() };
        let mut by_revision: Vec<&Full> = line.fulls.values().filter(|full| self.catalog.is_good(full)).collect();
        by_revision.sort_by_key(|full| (full.taken.revision, full.seq));
        let mut unusable: BTreeSet<Revision> = kept.keys().copied().collect();
        // Use the newest undamaged full snapshot before the start whose undamaged change log extends to it. Without
        // one, the recoverable part begins with a later snapshot.
        let leads = |full: &&Full| self.catalog.good_chain(line, full).any(|piece| piece.segment.first >= start);
        let before = by_revision.iter().rev().filter(|full| full.taken.revision < start).find(|full| leads(full));
        let inside = by_revision.iter().filter(|full| full.taken.revision >= start);
        let mut reached: Option<Revision> = None;
        for full in before.into_iter().chain(inside) {
            if reached.is_some_and(|reached| full.taken.revision <= reached) {
                continue;
            }
            fulls.entry(full.seq).or_insert(KeepReason::TailBase);
            reached = reached.max(Some(full.taken.revision));
            for piece in self.catalog.good_chain(line, full) {
                kept.entry(piece.segment.first).or_insert(KeepReason::LeadsToTail);
                unusable.remove(&piece.segment.first);
                reached = reached.max(Some(piece.segment.last));
            }
        }
        // Keep damaged segments as long as their neighbors: the next verification may find them intact.
        unusable.retain(|first| {
            let damaged = line.tail.get(first).is_some_and(|piece| self.catalog.is_damaged(&piece.segment.stored.path));
            kept.get(first) == Some(&KeepReason::TailWindow) && !damaged
        });
        for first in &unusable {
            kept.remove(first);
        }
        unusable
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
        if piece.lived.age(self.lived) < self.policy.min_age.millis() {
            return Decision::Kept(KeepReason::Young);
        }
        match piece.segment.stored.locked_until_ms.filter(|until| *until > self.now) {
            Some(until_ms) => Decision::Kept(KeepReason::Locked { until_ms }),
            None if unusable.contains(&piece.segment.first) => Decision::Removed(DeleteReason::NoBase),
            None => Decision::Removed(DeleteReason::BeforeTail),
        }
    }

    fn superseded(&self) -> Vec<(Seq, PlannedItem)> {
        let lists: BTreeSet<&StoredPath> =
            self.catalog.unswept().filter_map(|(_, rest)| rest.objects.as_ref()).map(|list| &list.path).collect();
        let damaged = |by: Seq| {
            let tail = self.catalog.timelines().flat_map(|line| line.tail.values());
            let tail = tail.map(|piece| (piece.seq, &piece.segment.stored.path));
            tail.filter(|(seq, _)| *seq == by).any(|(_, path)| self.catalog.is_damaged(path))
        };
        let planned = self.catalog.superseded().map(|(by, old)| {
            let age_ms = old.lived.age(self.lived);
            let locked = old.files.iter().filter_map(|file| file.locked_until_ms).max();
            let decision = if age_ms < self.policy.superseded.millis() {
                Decision::Kept(KeepReason::Young)
            } else if damaged(by) {
                Decision::Kept(KeepReason::StandInDamaged)
            } else if old.files.iter().any(|file| lists.contains(&file.path)) {
                Decision::Kept(KeepReason::InUse)
            } else if let Some(until_ms) = locked.filter(|until| *until > self.now) {
                Decision::Kept(KeepReason::Locked { until_ms })
            } else {
                Decision::Removed(DeleteReason::Superseded)
            };
            let bytes = old.files.iter().map(|file| file.len).fold(0, u64::saturating_add);
            (
                by,
                PlannedItem {
                    subject: RetainedItem::Superseded { by, files: old.files.len() },
                    bytes,
                    age_ms,
                    decision,
                },
            )
        });
        planned.collect()
    }

    /// Deletes records before the newest checkpoint that exceeds the minimum age. The newest two checkpoints are always
    /// kept.
    fn records(&self) -> Option<(Seq, PlannedItem)> {
        let checkpoints = self.catalog.checkpoints();
        let old = checkpoints.iter().rev().skip(1);
        let (before, age_ms) = old
            .map(|(seq, lived)| (*seq, lived.age(self.lived)))
            .find(|(_, age)| *age >= self.policy.min_age.millis())?;
        if before <= self.catalog.records_from() {
            return None;
        }
        Some((
            before,
            PlannedItem {
                subject: RetainedItem::Records { before },
                bytes: 0,
                age_ms,
                decision: Decision::Removed(DeleteReason::Folded),
            },
        ))
    }

    fn item_of_full(&self, line: &Timeline, full: &Full, decision: Decision) -> PlannedItem {
        let subject = RetainedItem::Full {
            timeline: line.id,
            seq: full.seq,
            revision: full.taken.revision,
            taken_at_ms: full.taken.taken_at_ms,
            path: full.taken.stored.path.clone(),
        };
        PlannedItem { subject, bytes: full.taken.stored.len, age_ms: full.lived.age(self.lived), decision }
    }

    fn item_of_piece(&self, line: &Timeline, piece: &TailPiece, decision: Decision) -> PlannedItem {
        let segment = &piece.segment;
        let path = segment.stored.path.clone();
        let subject = RetainedItem::Tail { timeline: line.id, first: segment.first, last: segment.last, path };
        PlannedItem { subject, bytes: segment.stored.len, age_ms: piece.lived.age(self.lived), decision }
    }
}
