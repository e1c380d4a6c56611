//! Raises the counters of the restored store whose later values are remembered elsewhere: its revision, that of its
//! users, and the IDs of Woodpecker's logs.

use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_basics::UnixMillis;
use eyrie_catalog::Catalog;

use crate::limits::{BUMP_REVISION, LOG_IDS_PER_TIMELINE};
use crate::whole::request::Request;
use crate::whole::targets::MetadataTarget;

/// Raised counters are multiples of this. So members that are restored one by one get the same value, and an
/// interrupted restore can continue, while the archive still grows.
const ROUNDED_TO: u64 = 100_000_000;

/// The latest revision of the restored store, whose keys are at `revision`.
pub(super) fn final_revision(catalog: &Catalog, request: &Request, revision: i64) -> Result<i64> {
    let raised = match request.invocation.raises_above_archive {
        true => i64::try_from(raise(newest_revision(catalog), request.bump_revision)).ok(),
        false => revision.checked_add_unsigned(request.bump_revision),
    };
    raised.ok_or_else(|| {
        Error::new(ErrorKind::Request, "--bump-revision overflows the revision (64-bit)")
            .advise("choose a smaller --bump-revision")
    })
}

/// The revision of the restored users. It exceeds the one in every signed token that the source has issued.
pub(super) fn auth_revision(catalog: &Catalog, request: &Request, own: u64) -> u64 {
    let archived = catalog.fulls().into_iter().filter_map(|(_, full)| Some(full.taken.auth?.revision));
    let raised = raise(archived.fold(own.max(newest_revision(catalog)), u64::max), BUMP_REVISION);
    match &request.metadata {
        // the members must agree
        Some(MetadataTarget::Members(to)) if to.initial_members.len() > 1 => raised,
        // also exceeds that of an earlier restore, of which the archive may know nothing
        _ => raised.saturating_add_signed(UnixMillis::now().0),
    }
}

/// An ID above those of Woodpecker's logs in all timelines, also after the restored point in time. It does not depend
/// on the clock, since members that are restored one by one must agree.
pub(super) fn used_log_id(catalog: &Catalog) -> u64 {
    u64::from(catalog.current().id.0).saturating_mul(LOG_IDS_PER_TIMELINE)
}

/// The highest revision that the source is known to have had in any timeline.
fn newest_revision(catalog: &Catalog) -> u64 {
    let of_timelines = catalog.timelines().map(|line| line.newest_revision().max(line.seen.map(|seen| seen.revision)));
    of_timelines.flatten().max().map_or(0, |revision| revision.0.unsigned_abs())
}

fn raise(counter: u64, by: u64) -> u64 {
    counter.saturating_add(by).checked_next_multiple_of(ROUNDED_TO).unwrap_or(u64::MAX)
}
