//! What a member needs of its recovered log when it starts.

use crate::log::{Entry, LogStart, Membership};

/// Reduces a recovered log to the entries that the tables lack and `keep` entries before them, for followers.
pub fn entries_needed(start: LogStart, mut entries: Vec<Entry>, applied: u64, keep: u64) -> (LogStart, Vec<Entry>) {
    let index = applied.saturating_sub(keep);
    let at = index.checked_sub(start.index + 1).and_then(|at| usize::try_from(at).ok());
    let Some((at, term)) = at.and_then(|at| entries.get(at).map(|entry| (at, entry.term))) else {
        return (start, entries);
    };
    let needed = entries.split_off(at + 1);
    (LogStart { index, term, membership: start.membership }, needed)
}

/// The members when a member starts: those in its tables. Only a member that is joining and has received nothing yet starts
/// without any.
pub fn membership_at_start(start: &LogStart, applied: u64, in_tables: Membership) -> Membership {
    let is_joining = applied == 0 && start.membership == Membership::default();
    if is_joining { Membership::default() } else { in_tables }
}
