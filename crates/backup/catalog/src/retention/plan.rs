//! Retention of full snapshots, change log and records.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::ages::Ages;
use super::planner::{RetentionPlanner, is_pack};
use super::points::kept_points;
use super::{Decision, DeleteReason, KeepReason, Kept, Policy};
use crate::{
    Error,
    catalog::Catalog,
    ids::{LivedMillis, Revision, Seq, StoredPath, TimelineId, UnixMillis},
    record::{Expired, Link, RowRange, TailRange},
};

/// Snapshots, merges and ranges of segments that one expiry names, each with less than 100 bytes: its record must stay
/// below [`RECORD_BYTES_MAX`](crate::limits::RECORD_BYTES_MAX).
const NAMES_PER_RECORD_MAX: usize = 10_000;

/// The retention decisions with their reasons; printed in a dry run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
    /// Set if ages are counted only up to this time, since a long pause or a jump of the clock follows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ages_until_ms: Option<UnixMillis>,
    /// Whether a running command holds all points in time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_all_held: bool,
    /// The state of the catalog for which the plan is valid.
    #[serde(skip)]
    pub(super) head: Option<Link>,
    #[serde(skip)]
    pub(super) lived: LivedMillis,
    #[serde(skip)]
    pub(super) now: UnixMillis,
    #[serde(skip)]
    pub(super) min_age_ms: u64,
}

/// The decision about one item.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedItem {
    /// The item.
    #[serde(rename = "thing")]
    pub subject: RetainedItem,
    /// The item's stored size in bytes.
    pub bytes: u64,
    /// The item's age in milliseconds, based on the age of the archive.
    pub age_ms: u64,
    #[serde(rename = "fate")]
    pub decision: Decision,
}

/// An item that can be kept or deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum RetainedItem {
    /// A full snapshot.
    Full {
        timeline: TimelineId,
        /// The snapshot's record.
        seq: Seq,
        revision: Revision,
        /// When it was taken, by the writer's clock.
        taken_at_ms: UnixMillis,
        /// The snapshot's file.
        path: StoredPath,
    },
    /// A change-log segment.
    Tail {
        timeline: TimelineId,
        first: Revision,
        last: Revision,
        /// The segment's file.
        path: StoredPath,
    },
    /// Consecutive files of a row log.
    Rows {
        /// The files.
        range: RowRange,
        /// The time of their oldest message.
        from_ms: UnixMillis,
        /// The time of their newest message.
        to_ms: UnixMillis,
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
    let planner = RetentionPlanner { catalog, policy, now, ages: Ages::new(catalog, now) };
    let points = kept_points(catalog, policy);
    let mut fulls = planner.fulls(&points);
    let tail = planner.tail(&mut fulls, &points);

    let mut items: Vec<(Seq, PlannedItem)> = Vec::new();
    for (line, full) in catalog.fulls() {
        let decision = fulls.get(&full.seq).copied().map_or(Decision::Removed(DeleteReason::NoRule), Decision::Kept);
        items.push((full.seq, planner.item_of_full(line, full, decision)));
    }
    items.extend(tail);
    items.extend(planner.superseded());
    items.extend(planner.records());
    items.sort_by_key(|(seq, _)| *seq);
    let mut items: Vec<PlannedItem> = items.into_iter().map(|(_, item)| item).collect();
    limit_to_one_record(&mut items);

    let mut plan = ExpirePlan {
        items,
        ages_until_ms: (planner.ages.until_ms < now).then_some(planner.ages.until_ms),
        is_all_held: catalog.is_all_held,
        kept: Vec::new(),
        needed: Vec::new(),
        policy: policy.to_string(),
        head: Some(catalog.head()),
        lived: planner.ages.lived,
        now,
        min_age_ms: policy.min_age.millis(),
    };
    plan.kept = catalog.runs_after(&plan.record(), false);
    plan.needed = catalog.runs_after(&plan.record(), true);
    plan.items.extend(planner.rows(&plan.needed));
    limit_to_one_record(&mut plan.items);
    Ok(plan)
}

/// The expiry of only those files that merges have replaced; `None` if there are none to delete. No revision needs them.
pub fn plan_superseded(catalog: &Catalog, policy: &Policy, now: UnixMillis) -> Option<Expired> {
    let planner = RetentionPlanner { catalog, policy, now, ages: Ages::new(catalog, now) };
    // only a full retention run looks for the readers of replaced packs
    let with_packs = catalog.superseded().filter(|(_, old)| old.files.iter().any(is_pack));
    let with_packs: BTreeSet<Seq> = with_packs.map(|(by, _)| by).collect();
    let expired =
        planner.superseded().into_iter().filter(|(by, item)| item.decision.goes() && !with_packs.contains(by));
    let superseded: Vec<Seq> = expired.map(|(by, _)| by).take(NAMES_PER_RECORD_MAX).collect();
    let policy = format!("files that were merged more than {} ago", policy.superseded);
    (!superseded.is_empty()).then(|| Expired { superseded, policy, ..Expired::default() })
}

/// Leaves the newest deletions to the next run if one record can't name them all.
fn limit_to_one_record(items: &mut [PlannedItem]) {
    let mut names = 0;
    let mut range_ends: BTreeSet<(TimelineId, Revision)> = BTreeSet::new();
    for item in items.iter_mut().filter(|item| item.decision.goes()) {
        let continues_range = match item.subject {
            RetainedItem::Tail { timeline, first, .. } => range_ends.remove(&(timeline, first.before())),
            _ => false,
        };
        names += usize::from(!continues_range);
        if names > NAMES_PER_RECORD_MAX {
            item.decision = Decision::Kept(KeepReason::NextRun);
        } else if let RetainedItem::Tail { timeline, last, .. } = item.subject {
            range_ends.insert((timeline, last));
        }
    }
}

impl ExpirePlan {
    /// Whether no policy was chosen. The response of a running backup has the policy only as text.
    pub fn has_no_policy(&self) -> bool {
        self.policy == Policy::keeping_all().to_string()
    }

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
                RetainedItem::Rows { range, .. } => expired.rows.push(*range),
                RetainedItem::Superseded { by, .. } => expired.superseded.push(*by),
                RetainedItem::Records { before } => expired.records_before = Some(*before),
            }
        }
        expired.tails = joined(expired.tails);
        expired
    }

    /// Whether the plan is valid for the current state of the catalog.
    pub fn fits(&self, catalog: &Catalog) -> bool {
        self.head == Some(catalog.head())
    }
}

/// Merges adjacent ranges, so that the record stays small.
pub(super) fn joined(mut ranges: Vec<TailRange>) -> Vec<TailRange> {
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
