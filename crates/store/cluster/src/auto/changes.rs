//! The membership changes that bring a cluster in line with its list.
//!
//! ```text
//! join     remove the old self ─▶ add a learner with its peer URLs ─▶ the learner asks for its promotion
//! leave    unlisted, and down for a while ─▶ removed
//! ```
//! The next step follows from the applied state alone, so any leader continues where another one stopped.

use eyrie_raft::{MembershipChange, VoteChange};
use eyrie_state::{Command, Member, MemberId};

use super::{is_listed_as, shares_url};
use crate::replacement::{Step, is_new_learner};

/// The request of a member without data, with what the leader knows beside the members.
#[derive(Debug, Clone)]
pub struct JoinRequest<'a> {
    /// The joining member's old self. It is named, so that a delayed request cannot remove the successor.
    pub replaces: Option<MemberId>,
    pub peer_urls: &'a [String],
    /// An unused ID for the learner.
    pub new_id: MemberId,
    /// Members that are connected to the leader, including the leader.
    pub connected: &'a [MemberId],
    /// The connected members that have been so for a while.
    pub healthy: &'a [MemberId],
    /// Maximum number of learners.
    pub learners_max: usize,
}

/// Why a member cannot join now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinRefusal {
    /// The joining member's old self is running.
    StillConnected,
    /// The others are no healthy quorum of all voters.
    NoQuorum,
    /// A member that has run has its peer URLs.
    UrlsTaken,
    /// No learner can be added.
    TooManyLearners,
}

/// The next step for these members, which must be the leader's newest.
///
/// # Errors
/// The request cannot continue now.
pub fn next_join_step(members: &[Member], request: &JoinRequest<'_>) -> Result<Step, JoinRefusal> {
    if let Some(old) = members.iter().find(|member| Some(member.id) == request.replaces) {
        let voters = || members.iter().filter(|member| !member.learner);
        let healthy = voters().filter(|voter| voter.id != old.id && request.healthy.contains(&voter.id)).count();
        if request.connected.contains(&old.id) {
            return Err(JoinRefusal::StillConnected);
        }
        if !old.learner && healthy <= voters().count() / 2 {
            return Err(JoinRefusal::NoQuorum);
        }
        let change = MembershipChange { member: old.id.0, vote: VoteChange::Removed };
        return Ok(Step::Propose(Command::MemberRemove { id: old.id }, Some(change)));
    }

    match members.iter().find(|member| shares_url(member, request.peer_urls)) {
        Some(successor) if is_new_learner(successor) => Ok(Step::Done(successor.id)),
        Some(_) => Err(JoinRefusal::UrlsTaken),
        None if members.iter().filter(|member| member.learner).count() >= request.learners_max => {
            Err(JoinRefusal::TooManyLearners)
        }
        None => {
            let id = request.new_id;
            let peer_urls = request.peer_urls.to_vec();
            let learner = Member { id, name: String::new(), peer_urls, client_urls: vec![], learner: true };
            let change = MembershipChange { member: id.0, vote: VoteChange::Learner };
            Ok(Step::Propose(Command::MemberAdd(learner), Some(change)))
        }
    }
}

/// The members that `own` removes once they are down: those of `members` that its list lacks.
///
/// `members` must be those at its start. While a cluster grows, the members that are not restarted yet have the old list,
/// and must leave the new ones alone. A list that lacks `own` or a majority may be a mistake, and removes none.
pub fn surplus(own: MemberId, members: &[Member], listed: &[Member]) -> Vec<MemberId> {
    let unlisted: Vec<MemberId> = members.iter().filter(|one| !is_listed(one, listed)).map(|one| one.id).collect();
    if unlisted.contains(&own) || !lists_majority(members, listed) { Vec::new() } else { unlisted }
}

/// Whether the listed voters can elect a leader without the others.
pub fn lists_majority(members: &[Member], listed: &[Member]) -> bool {
    let voters = || members.iter().filter(|member| !member.learner);
    voters().filter(|voter| is_listed(voter, listed)).count() > voters().count() / 2
}

fn is_listed(member: &Member, listed: &[Member]) -> bool {
    listed.iter().any(|entry| is_listed_as(member, entry))
}
