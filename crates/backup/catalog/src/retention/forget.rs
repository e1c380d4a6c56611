//! Plans the deletion of a point in time or a timeline on request, whatever the policy says.

use std::collections::BTreeSet;

use eyrie_text::{advice, command, command_name};
use serde::Serialize;

use super::plan::joined;
use super::points::kept_points;
use super::{KeepReason, Kept, Policy};
use crate::{
    Error, ErrorKind,
    catalog::{Catalog, Timeline},
    ids::{Revision, TimelineId},
    record::{Expired, TailRange},
    spans::{Run, subtract},
};

/// What a request to forget deletes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ForgetPlan {
    /// The record to write. Objects that nothing needs afterwards are left to retention.
    pub expired: Expired,
    /// The revisions that can't be restored afterwards.
    pub lost: Vec<Kept>,
}

/// Plans the deletion of a timeline, or of one of its revisions with all others between the same two full snapshots.
///
/// # Errors
/// [`ErrorKind::NotRestorable`] if there is nothing to delete; as [`check_forget`].
pub fn plan_forget(catalog: &Catalog, timeline: TimelineId, revision: Option<Revision>) -> Result<ForgetPlan, Error> {
    let line = catalog.required_timeline(timeline)?;
    let runs_after = |expired: &Expired| -> Vec<Run> {
        let kept = catalog.runs_after(expired, true).into_iter().filter(|kept| kept.timeline == timeline);
        kept.map(|kept| Run { from: kept.from, to: kept.to }).collect()
    };
    let before = runs_after(&Expired::default());

    let expired = match revision {
        None => Some(between(line, Revision(0), None)).filter(|all| !all.fulls.is_empty() || !all.tails.is_empty()),
        Some(revision) if before.iter().any(|run| run.has(revision)) => {
            let snapshots: BTreeSet<Revision> = line.fulls.values().map(|full| full.taken.revision).collect();
            let next = snapshots.range(revision.next()..).next().copied();
            // a segment that reaches across a snapshot can still lead to the revision from an earlier one
            let mut candidates = snapshots.range(..=revision).rev().map(|base| between(line, *base, next));
            candidates.find(|expired| !runs_after(expired).iter().any(|run| run.has(revision)))
        }
        Some(_) => None,
    };
    let nothing = || Error::new(ErrorKind::NotRestorable, "the archive has nothing to forget for this selection");
    let expired = expired.ok_or_else(nothing)?;

    check_forget(catalog, &expired)?;
    let lost = subtract(before, runs_after(&expired).into_iter());
    Ok(ForgetPlan { lost: lost.into_iter().map(|Run { from, to }| Kept { timeline, from, to }).collect(), expired })
}

/// Checks that an expiry deletes nothing that is kept whatever the policy says.
///
/// # Errors
/// [`ErrorKind::Occupied`] with the reason to keep it.
pub fn check_forget(catalog: &Catalog, expired: &Expired) -> Result<(), Error> {
    let is_deleted = |timeline: TimelineId, first: Revision| {
        expired.tails.iter().any(|range| range.timeline == timeline && (range.first..=range.last).contains(&first))
    };
    let points = kept_points(catalog, &Policy { keep_before_loss: false, ..Policy::default() });
    let affected = points.iter().filter(|point| {
        expired.fulls.contains(&point.full.seq)
            || point.segments.iter().any(|piece| is_deleted(point.line.id, piece.segment.first))
    });
    let reasons: Vec<KeepReason> = affected.map(|point| point.why).collect();

    let (what, next) = if reasons.iter().any(|why| *why != KeepReason::Held) || catalog.deletes_last_chain(expired) {
        (
            "the newest point in time, or the newest verified point in time, needs these files",
            "take a new full snapshot and verify it with --sample 5%, then run this command again".into(),
        )
    } else if !reasons.is_empty() {
        (
            "a hold or a running command needs these files",
            advice!(
                "release the hold, or wait for the command; `{}` shows the holds. A command that was killed keeps its \
                 files for up to an hour",
                command!("list")
            ),
        )
    } else {
        return Ok(());
    };
    Err(Error::new(ErrorKind::Occupied, what).advise(next))
}

/// The snapshots from `base` to before `next`, and the segments that no snapshot outside of these needs.
fn between(line: &Timeline, base: Revision, next: Option<Revision>) -> Expired {
    let is_inside = |revision: Revision| revision >= base && next.is_none_or(|next| revision < next);
    let fulls = line.fulls.values().filter(|full| is_inside(full.taken.revision)).map(|full| full.seq).collect();

    let segments = line.tail.values().map(|piece| &piece.segment);
    let inside = segments.filter(|segment| segment.first > base && next.is_none_or(|next| segment.last <= next));
    let tails = joined(inside.map(|one| TailRange { timeline: line.id, first: one.first, last: one.last }).collect());
    Expired { fulls, tails, policy: command_name!("forget").into(), ..Expired::default() }
}
