//! Membership operations: whether a change is safe now, and requests that only the leader can answer.

use std::time::{Duration, Instant};

use eyrie_api::peer as wire;
use eyrie_api::peer::peer_client::PeerClient;
use eyrie_basics::UnixMillis;
use eyrie_raft::{Input, MembershipChange, VoteChange};
use eyrie_state::{Command, Member, MemberId, RequestError, Term};
use tonic::{Code, Status};

use crate::errors::{NOT_ENOUGH_STARTED, ServeError};
use crate::limits::HEALTHY_AFTER;
use crate::node::bootstrap_ids::added_member_id;
use crate::node::peer;
use crate::store::Store;

/// Pause between two checks for a leader.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A learner that has this share of the leader's log can be promoted (etcd's figure).
const READY_PERCENT: u64 = 90;
/// How long a promotion waits for that. The progress of followers is published with each tick only.
const SYNC_AWAITED: Duration = Duration::from_secs(1);

impl Store {
    /// Adds a member and returns it with its new id.
    ///
    /// # Errors
    /// The change is invalid, or would leave too few members for a quorum.
    pub(crate) async fn add_member(&self, wanted: Member) -> Result<Member, ServeError> {
        let seconds = UnixMillis::now().seconds();
        let member = Member { id: added_member_id(&wanted.peer_urls, seconds), ..wanted };
        self.permit(&Command::MemberAdd(member.clone()))?;
        self.read(|state| state.check_member_add(&member))?;
        let learners = self.all_members().iter().filter(|member| member.learner).count();
        if member.learner && learners >= self.learners_max() {
            return Err(RequestError::TooManyLearners.into());
        }
        if self.strict_reconfig_check() {
            let members = self.all_members();
            if !member.learner && !enough_to_add(&members) {
                return Err(not_enough_started());
            }
            if !self.quorum_is_healthy(&members, 1) {
                return Err(ServeError::Unhealthy);
            }
        }
        let vote = if member.learner { VoteChange::Learner } else { VoteChange::Voter };
        self.propose_change(Command::MemberAdd(member.clone()), MembershipChange { member: member.id.0, vote }).await?;
        Ok(member)
    }

    /// Removes a member permanently.
    ///
    /// # Errors
    /// As for [`Store::add_member`].
    pub(crate) async fn remove_member(&self, id: MemberId) -> Result<(), ServeError> {
        self.permit(&Command::MemberRemove { id })?;
        self.read(|state| state.check_member_remove(id))?;
        let members = self.all_members();
        let learner = members.iter().any(|member| member.id == id && member.learner);
        if self.strict_reconfig_check() && !learner {
            if !enough_to_remove(&members, id) {
                return Err(not_enough_started());
            }
            let is_down = self.shared().peers.connected_for(id.0).is_none();
            if !is_down && !self.healthy_without(&members) {
                return Err(ServeError::Unhealthy);
            }
        }
        let change = MembershipChange { member: id.0, vote: VoteChange::Removed };
        self.propose_change(Command::MemberRemove { id }, change).await?;
        Ok(())
    }

    /// Promotes a learner, here or through the leader: only the leader knows the learner's progress.
    ///
    /// # Errors
    /// As for [`Store::add_member`], and when the learner has not caught up.
    pub(crate) async fn promote_anywhere(&self, id: MemberId) -> Result<(), ServeError> {
        // The leader executes the request without the caller's credentials: permissions are checked here.
        self.permit(&Command::MemberPromote { id })?;
        self.read(|state| state.check_member_promote(id))?;
        let end = Instant::now() + self.request_timeout();
        loop {
            let leader = self.leader_by(end).await?;
            if leader == self.identity().member.0 {
                return self.promote(id).await;
            }
            let request = wire::PromoteRequest { cluster: self.identity().cluster.0, member: id.0 };
            let Some(mut client) = self.client_of(leader) else {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            };
            // Not retried: a leader that did not respond may have done it.
            return match tokio::time::timeout_at(end.into(), client.promote(request)).await {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(status)) if is_lost(&status) => Err(ServeError::TimeoutConnectionLost),
                Ok(Err(status)) => Err(leader_error(&status)),
                Err(_) => Err(ServeError::Timeout),
            };
        }
    }

    /// Promotes a learner. To be called on the leader.
    pub(crate) async fn promote(&self, id: MemberId) -> Result<(), ServeError> {
        self.read(|state| state.check_member_promote(id))?;
        let end = Instant::now() + SYNC_AWAITED;
        while !self.is_in_sync(id) {
            if Instant::now() >= end {
                let text = "etcdserver: can only promote a learner member which is in sync with leader";
                return Err(ServeError::other(Code::FailedPrecondition, text));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        if self.strict_reconfig_check() && !enough_to_promote(&self.all_members()) {
            return Err(not_enough_started());
        }
        let change = MembershipChange { member: id.0, vote: VoteChange::Voter };
        self.propose_change(Command::MemberPromote { id }, change).await?;
        self.metrics().server.learner_promote_successes.inc();
        Ok(())
    }

    fn is_in_sync(&self, learner: MemberId) -> bool {
        let followers = self.shared().progress.followers();
        let matched =
            |id: MemberId| followers.iter().find(|place| place.member == id.0).map_or(0, |place| place.matched);
        matched(learner) > 0 && matched(learner) * 100 >= matched(self.identity().member) * READY_PERCENT
    }

    /// Transfers leadership to a voter, and returns when it leads.
    ///
    /// # Errors
    /// The transfer timed out; the old leader continues.
    pub(crate) async fn move_leader(&self, target: MemberId) -> Result<(), ServeError> {
        if self.raft_status().leader == target.0 {
            return Ok(());
        }
        self.shared().inbox.put(Input::TransferLeader(target.0))?;
        let end = Instant::now() + self.request_timeout();
        while self.raft_status().leader != target.0 {
            if Instant::now() > end {
                let text = "etcdserver: request timed out, leader transfer took too long";
                return Err(ServeError::other(Code::Unknown, text));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns when a quorum has confirmed this member's leadership since the call, with its term.
    pub(crate) async fn still_leading(&self) -> Result<Term, ServeError> {
        let term = self.own_term().ok_or(ServeError::NoLeader)?;
        self.linearize().await?;
        if self.own_term() == Some(term) { Ok(term) } else { Err(ServeError::NoLeader) }
    }

    /// The leader; waits until `end` for one to be known.
    pub(crate) async fn leader_by(&self, end: Instant) -> Result<u64, ServeError> {
        loop {
            if Instant::now() >= end {
                return Err(ServeError::Timeout);
            }
            let leader = self.raft_status().leader;
            if leader != 0 {
                return Ok(leader);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) fn client_of(&self, member: u64) -> Option<PeerClient<tonic::transport::Channel>> {
        peer::client(self.shared(), member)
    }

    pub(crate) fn all_members(&self) -> Vec<Member> {
        self.read(|state| state.members().cloned().collect())
    }

    /// Whether a quorum of voters has been connected for a while, when `more` new members count as down.
    fn quorum_is_healthy(&self, members: &[Member], more: usize) -> bool {
        let voters = members.iter().filter(|member| !member.learner).count();
        // A single member can always grow, also right after its start.
        voters == 1 || self.connected_voters(members) > (voters + more) / 2
    }

    /// Whether the voters still have a quorum with one less.
    fn healthy_without(&self, members: &[Member]) -> bool {
        let voters = members.iter().filter(|member| !member.learner).count();
        self.connected_voters(members) > (voters.saturating_sub(1)) / 2 + 1
    }

    fn connected_voters(&self, members: &[Member]) -> usize {
        members.iter().filter(|member| !member.learner && self.is_healthy(member.id)).count()
    }

    /// Whether this member has been connected for a while.
    pub(super) fn is_healthy(&self, member: MemberId) -> bool {
        self.shared().peers.connected_for(member.0).is_some_and(|time| time >= HEALTHY_AFTER)
    }
}

/// A member has been started once it has published its name.
fn started(member: &Member) -> bool {
    !member.name.is_empty()
}

/// Whether a quorum of started voters remains after adding one that is not started yet.
fn enough_to_add(members: &[Member]) -> bool {
    let voters = members.iter().filter(|member| !member.learner);
    let (count, up) = voters.fold((1, 0), |(count, up), member| (count + 1, up + usize::from(started(member))));
    // From one to two: a single member must be able to grow.
    (up == 1 && count == 2) || up > count / 2
}

/// Whether the remaining voters include a quorum of started ones.
fn enough_to_remove(members: &[Member], removed: MemberId) -> bool {
    let voters = members.iter().filter(|member| !member.learner && member.id != removed);
    let (count, up) = voters.fold((0, 0), |(count, up), member| (count + 1, up + usize::from(started(member))));
    count > 0 && up > count / 2
}

/// Whether the voters, with the promoted learner, include a quorum of started ones.
fn enough_to_promote(members: &[Member]) -> bool {
    let voters = members.iter().filter(|member| !member.learner);
    let (count, up) = voters.fold((1, 1), |(count, up), member| (count + 1, up + usize::from(started(member))));
    up > count / 2
}

fn not_enough_started() -> ServeError {
    ServeError::other(Code::Unknown, NOT_ENOUGH_STARTED)
}

/// The other member did not respond: it is stopping, or the connection broke, which can have any code.
pub(super) fn is_lost(status: &Status) -> bool {
    status.code() == Code::Unavailable || std::error::Error::source(status).is_some()
}

/// The leader's error, unchanged.
pub(super) fn leader_error(status: &Status) -> ServeError {
    match status.message() {
        "etcdserver: member not found" => ServeError::Refused(RequestError::MemberNotFound),
        text => ServeError::other(status.code(), text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(started: &[bool]) -> Vec<Member> {
        let member = |(id, started): (u64, &bool)| Member {
            id: MemberId(id),
            name: if *started { format!("m{id}") } else { String::new() },
            peer_urls: vec![],
            client_urls: vec![],
            learner: false,
        };
        (1..).zip(started).map(member).collect()
    }

    #[test]
    fn changes_that_would_lose_the_quorum_are_detected() {
        for (voters, add, remove_last) in [
            (&[true][..], true, false),
            (&[false], false, false),
            (&[true, true], true, true),
            (&[true, false], false, true),
            (&[true, true, true], true, true),
            (&[true, true, false], false, true),
            (&[true, false, false], false, false),
            (&[true, true, true, false], true, true),
        ] {
            let members = members(voters);
            assert_eq!(enough_to_add(&members), add, "add to {voters:?}");
            let last = MemberId(voters.len() as u64);
            assert_eq!(enough_to_remove(&members, last), remove_last, "remove the last of {voters:?}");
        }
    }
}
