//! Conversions of members for the wire and for consensus.

use eyrie_api::peer as wire;
use eyrie_raft::Membership;
use eyrie_state::{Member, MemberId};

/// Encodes a member.
pub(crate) fn to_wire(member: &Member) -> wire::Member {
    wire::Member {
        id: member.id.0,
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        client_urls: member.client_urls.clone(),
        learner: member.learner,
    }
}

/// Decodes a member.
pub(crate) fn from_wire(member: wire::Member) -> Member {
    Member {
        id: MemberId(member.id),
        name: member.name,
        peer_urls: member.peer_urls,
        client_urls: member.client_urls,
        learner: member.learner,
    }
}

/// The voters and learners among these members.
pub(crate) fn membership(members: &[Member]) -> Membership {
    Membership::of(members.iter().map(|member| (member.id.0, member.learner)))
}
