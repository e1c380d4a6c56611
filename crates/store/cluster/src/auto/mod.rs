//! Automatic membership: `--initial-cluster` says who the members should be, and they get there without an operator.
//!
//! ```text
//! start     without data: found, join, or wait. With data: whether the cluster has left it behind
//! changes   the leader replaces or adds a member that asks; any member removes one that is unlisted and down
//! ```
//! Safety does not depend on these choices alone: each new data directory must still be [admitted](crate::admission).

pub mod changes;
pub mod start;
#[cfg(test)]
mod tests;

use eyrie_state::Member;

fn shares_url(member: &Member, urls: &[String]) -> bool {
    member.peer_urls.iter().any(|url| urls.contains(url))
}

/// Whether a member of the cluster is this entry of the list. Its URLs may have been updated, and it has no name until it
/// has started.
fn is_listed_as(member: &Member, listed: &Member) -> bool {
    shares_url(member, &listed.peer_urls) || (!member.name.is_empty() && member.name == listed.name)
}
