//! The steps that replace a member with corrupt data by a new learner.
//!
//! ```text
//! checks ─▶ raise the alarm CORRUPT ─▶ remove the member ─▶ clear the alarm ─▶ add a learner with its peer URLs
//! ```
//! The next step follows from the applied state alone, so any leader continues where another one stopped.

use eyrie_raft::{MembershipChange, VoteChange};
use eyrie_state::{AlarmKind, Command, Member, MemberId, State, Tables};

use crate::alarms;

/// Smaller clusters are not repaired automatically: of two voters, the remaining one has no quorum to remove the other.
const VOTERS_MIN: usize = 3;

/// A request to replace a member, with what the leader knows beside the state.
#[derive(Debug, Clone)]
pub struct Request<'a> {
    /// The member with corrupt data.
    pub member: MemberId,
    pub peer_urls: &'a [String],
    /// An unused ID for the learner.
    pub new_id: MemberId,
    /// Members that have been connected to the leader for a while, including the leader.
    pub healthy: &'a [MemberId],
    /// Maximum number of learners.
    pub learners_max: usize,
}

/// What the leader has to do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Propose this, and ask again when it is applied.
    Propose(Command, Option<MembershipChange>),
    /// Nothing: this learner replaces the member.
    Done(MemberId),
}

/// Why a member is not replaced now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The member was never a member.
    Unknown,
    /// The member is a learner that has run.
    Learner,
    /// Another member that has run has its peer URLs.
    UrlsTaken,
    /// There are fewer than three voters.
    TooFewVoters,
    /// The others are no healthy quorum of all voters.
    NoQuorum,
    /// No learner could be added.
    TooManyLearners,
    /// The data of this member is corrupt too.
    OtherCorrupt(MemberId),
}

/// The next step in this state, which must be the leader's newest.
///
/// # Errors
/// The replacement cannot begin or continue now.
pub fn next_step<T: Tables>(state: &State<T>, request: &Request<'_>) -> Result<Step, Refusal> {
    let id = request.member;
    if let Some(member) = state.member(id) {
        return remove(state, member, request);
    }
    if !state.removed_members().any(|removed| removed == id) {
        return Err(Refusal::Unknown);
    }
    if let Some(clear) = alarms::clear_obsolete(state) {
        return Ok(Step::Propose(clear, None));
    }

    match state.members().find(|member| member.peer_urls.iter().any(|url| request.peer_urls.contains(url))) {
        Some(successor) if is_new_learner(successor) => Ok(Step::Done(successor.id)),
        Some(_) => Err(Refusal::UrlsTaken),
        None => {
            let id = request.new_id;
            let peer_urls = request.peer_urls.to_vec();
            let learner = Member { id, name: String::new(), peer_urls, client_urls: vec![], learner: true };
            let change = MembershipChange { member: id.0, vote: VoteChange::Learner };
            Ok(Step::Propose(Command::MemberAdd(learner), Some(change)))
        }
    }
}

fn remove<T: Tables>(state: &State<T>, member: &Member, request: &Request<'_>) -> Result<Step, Refusal> {
    if is_new_learner(member) {
        // The replacement itself asks, because its first start was interrupted.
        return Ok(Step::Done(member.id));
    }
    check(state, member, request)?;

    let id = member.id;
    Ok(if alarms::is_corrupt(state, id) {
        Step::Propose(Command::MemberRemove { id }, Some(MembershipChange { member: id.0, vote: VoteChange::Removed }))
    } else {
        Step::Propose(Command::AlarmActivate { member: id, kind: AlarmKind::Corrupt }, None)
    })
}

/// Checks that all acknowledged writes are on the other members, and that all later steps are possible.
fn check<T: Tables>(state: &State<T>, member: &Member, request: &Request<'_>) -> Result<(), Refusal> {
    let (learners, voters): (Vec<&Member>, Vec<&Member>) = state.members().partition(|member| member.learner);
    let others = || voters.iter().map(|voter| voter.id).filter(|id| *id != member.id);

    if member.learner {
        Err(Refusal::Learner)
    } else if voters.len() < VOTERS_MIN {
        Err(Refusal::TooFewVoters)
    } else if others().filter(|id| request.healthy.contains(id)).count() <= voters.len() / 2 {
        Err(Refusal::NoQuorum)
    } else if learners.len() >= request.learners_max {
        Err(Refusal::TooManyLearners)
    } else if state
        .members()
        .any(|other| other.id != member.id && other.peer_urls.iter().any(|url| request.peer_urls.contains(url)))
    {
        Err(Refusal::UrlsTaken)
    } else {
        others().find(|id| alarms::is_corrupt(state, *id)).map_or(Ok(()), |id| Err(Refusal::OtherCorrupt(id)))
    }
}

pub(crate) fn is_new_learner(member: &Member) -> bool {
    member.learner && member.client_urls.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{apply, cluster_of, member};

    const ALL: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];

    fn request<'a>(peer_urls: &'a [String], healthy: &'a [MemberId]) -> Request<'a> {
        Request { member: MemberId(3), peer_urls, new_id: MemberId(4), healthy, learners_max: 1 }
    }

    #[test]
    fn the_steps_lead_to_a_new_learner_and_no_alarm() {
        let mut state = cluster_of(3);
        let urls = member(3).peer_urls;
        let mut steps = 0;
        while let Step::Propose(command, _) = next_step(&state, &request(&urls, &ALL)).unwrap() {
            apply(&mut state, command);
            steps += 1;
        }
        assert_eq!((steps, state.alarms().len()), (4, 0));
        assert_eq!(next_step(&state, &request(&urls, &ALL)), Ok(Step::Done(MemberId(4))));
    }

    #[test]
    fn nothing_begins_that_could_lose_writes_or_could_not_end() {
        let mut state = cluster_of(3);
        let urls = member(3).peer_urls;
        assert_eq!(next_step(&state, &request(&urls, &ALL[1..])), Err(Refusal::NoQuorum));
        assert_eq!(next_step(&state, &request(&member(2).peer_urls, &ALL)), Err(Refusal::UrlsTaken));

        apply(&mut state, Command::AlarmActivate { member: MemberId(1), kind: AlarmKind::Corrupt });
        assert_eq!(next_step(&state, &request(&urls, &ALL)), Err(Refusal::OtherCorrupt(MemberId(1))));

        apply(&mut state, Command::MemberAdd(Member { learner: true, ..member(5) }));
        assert_eq!(next_step(&state, &request(&urls, &ALL)), Err(Refusal::TooManyLearners));
    }
}
