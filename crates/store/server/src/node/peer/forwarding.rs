//! Forwarded proposals on the wire.

use eyrie_api::peer as wire;
use eyrie_api::peer::part::What;
use eyrie_raft::driver::{ForwardError, ForwardResult, ForwardedProposal};
use eyrie_raft::{MembershipChange, VoteChange};

use crate::node::peer::Link;

/// Size of a proposal without its command.
const PROPOSAL_OVERHEAD: usize = 64;
/// Maximum size of an encoded number in a response.
const NUMBER_BYTES: usize = 10;
/// [`wire::Placed::refused`] for a member that is not the leader.
const REFUSED_NOT_LEADER: u32 = 1;
/// [`wire::Placed::refused`] for a full disk.
const REFUSED_DISK_FULL: u32 = 2;

/// Sends proposals to the leader. Returns whether they were queued.
pub(crate) fn push_forwarded(link: &Link, proposals: &[ForwardedProposal]) -> bool {
    let weight = proposals.iter().map(|proposal| proposal.data.len() + PROPOSAL_OVERHEAD).sum();
    let proposals = proposals.iter().map(|proposal| wire::Proposal {
        number: proposal.number,
        command: proposal.data.clone(),
        member: proposal.change.map_or(0, |change| change.member),
        vote: proposal.change.map_or(0, |change| vote_number(change.vote)),
    });
    link.push(weight, What::Proposals(wire::Proposals { proposals: proposals.collect() }))
}

/// Sends the leader's response to a follower. Returns whether it was queued.
pub(crate) fn push_result(link: &Link, result: ForwardResult) -> bool {
    let ForwardResult { numbers, position } = result;
    let weight = numbers.len() * NUMBER_BYTES;
    let (index, term, refused) = match position {
        Ok((index, term)) => (index, term, 0),
        Err(ForwardError::NotLeader) => (0, 0, REFUSED_NOT_LEADER),
        Err(ForwardError::DiskFull) => (0, 0, REFUSED_DISK_FULL),
    };
    link.push(weight, What::Placed(wire::Placed { numbers, index, term, refused }))
}

/// Decodes forwarded proposals. One with an unknown membership change is ignored, and times out on its follower.
pub(crate) fn forwarded(proposals: Vec<wire::Proposal>) -> Vec<ForwardedProposal> {
    let known = proposals.into_iter().filter_map(|proposal| {
        let wire::Proposal { number, command: data, member, vote } = proposal;
        let change = match vote {
            0 => None,
            number => Some(MembershipChange { member, vote: vote_of(number)? }),
        };
        Some(ForwardedProposal { number, data, change })
    });
    known.collect()
}

/// Decodes the leader's response.
pub(crate) fn result(placed: wire::Placed) -> ForwardResult {
    let wire::Placed { numbers, index, term, refused } = placed;
    let position = match (index, refused) {
        (0, REFUSED_DISK_FULL) => Err(ForwardError::DiskFull),
        (0, _) => Err(ForwardError::NotLeader),
        _ => Ok((index, term)),
    };
    ForwardResult { numbers, position }
}

fn vote_of(number: u32) -> Option<VoteChange> {
    match number {
        1 => Some(VoteChange::Voter),
        2 => Some(VoteChange::Learner),
        3 => Some(VoteChange::Removed),
        _ => None,
    }
}

fn vote_number(vote: VoteChange) -> u32 {
    match vote {
        VoteChange::Voter => 1,
        VoteChange::Learner => 2,
        VoteChange::Removed => 3,
    }
}
