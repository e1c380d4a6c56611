//! Replaces a member whose data is corrupt with a new learner, if the remaining members have a quorum without it.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use eyrie_api::peer as wire;
use eyrie_disk::datadir::DataDir;
use eyrie_raft::{MembershipChange, VoteChange};
use eyrie_state::{AlarmKind, Command, Member, MemberId};
use tonic::Code;

use crate::errors::ServeError;
use crate::node::bootstrap_ids::added_member_id;
use crate::store::Store;
use crate::{log_error, log_info, log_warn};

/// Smaller clusters are not repaired automatically: of two voters, the remaining one has no quorum to remove the other.
const VOTERS_MIN: usize = 3;
/// How often a member checks whether it must be rebuilt, or can be promoted.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Pause after a rejected request.
const REQUEST_RETRY: Duration = Duration::from_secs(10);
/// How long to wait for the leader's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

impl Store {
    /// Removes a corrupt member and adds a learner in its place. Executed by the leader; idempotent.
    ///
    /// # Errors
    /// This is not possible now: too few members would remain for a quorum, or others are corrupt, too.
    pub(crate) async fn replace_member(
        &self,
        request: &wire::ReplaceRequest,
    ) -> Result<(MemberId, Vec<Member>), ServeError> {
        self.still_leading().await?;
        let id = MemberId(request.member);
        let members = self.all_members();
        let replacement = members.iter().find(|member| member.id != id && member.peer_urls == request.peer_urls);
        if let Some(replacement) = replacement {
            // A retry of a request whose response was lost.
            let (fresh, replacement) = (replacement.learner && replacement.client_urls.is_empty(), replacement.id);
            return if fresh {
                Ok((replacement, members))
            } else {
                Err(refused("another member has the same peer URLs"))
            };
        }
        match members.iter().find(|member| member.id == id) {
            Some(own) if own.learner && own.client_urls.is_empty() => return Ok((id, members)),
            Some(own) if own.learner => {
                return Err(refused(
                    "the member is a learner: remove it, add it again and start it with an empty \
                                    --data-dir",
                ));
            }
            Some(_) => {
                self.may_replace(&members, id)?;
                if request.only_ask {
                    return Ok((id, members));
                }
                if self.shared().peers.connected_for(id.0).is_some() {
                    return Err(ServeError::other(
                        Code::Unavailable,
                        "a process with the same member ID is still connected to the leader",
                    ));
                }
                self.remove_corrupt(id, &request.why).await?;
            }
            // The member was removed already, and then the leader changed.
            None if self.read(|state| state.removed_members().any(|removed| removed == id)) => {}
            None => return Err(refused("the member does not belong to this cluster")),
        }
        let seconds = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        let replacement = Member {
            id: added_member_id(&request.peer_urls, seconds),
            name: String::new(),
            peer_urls: request.peer_urls.clone(),
            client_urls: vec![],
            learner: true,
        };
        let change = MembershipChange { member: replacement.id.0, vote: VoteChange::Learner };
        self.as_system().propose_change(Command::MemberAdd(replacement.clone()), change).await?;
        let (was, is) = (format!("{:x}", id.0), format!("{:x}", replacement.id.0));
        log_warn!("replaced a member with corrupt data", "member-id-was" = &was, "member-id" = &is);
        self.metrics().server.members_replaced.inc();
        Ok((replacement.id, self.all_members()))
    }

    /// Checks that the remaining members are healthy, and are a quorum of the current cluster.
    fn may_replace(&self, members: &[Member], id: MemberId) -> Result<(), ServeError> {
        let voters = members.iter().filter(|member| !member.learner);
        let count = voters.clone().count();
        if count < VOTERS_MIN {
            return Err(refused("with fewer than three voting members, the others have no quorum without this member"));
        }
        let others: Vec<Member> = voters.filter(|member| member.id != id).cloned().collect();
        if self.connected_voters(&others) < count / 2 + 1 {
            return Err(refused(
                "the other members have no quorum without this member, or have not been connected long \
                                enough",
            ));
        }
        if members.iter().filter(|member| member.learner).count() >= self.learners_max() {
            return Err(refused("the cluster has the maximum number of learners: promote or remove one first"));
        }
        let other = self.read(|state| {
            let corrupt = state.alarms().filter(|alarm| alarm.kind == AlarmKind::Corrupt);
            corrupt.map(|alarm| alarm.member).find(|member| *member != id)
        });
        match other {
            Some(other) => Err(refused(&format!("the data of member {:x} is damaged too (alarm CORRUPT)", other.0))),
            None => Ok(()),
        }
    }

    /// Removes the member, and raises the alarm CORRUPT for it until it is removed.
    async fn remove_corrupt(&self, id: MemberId, why: &str) -> Result<(), ServeError> {
        let member = format!("{:x}", id.0);
        log_error!(
            "a member's data is damaged: alarm CORRUPT is raised until the member is removed from the cluster; it is \
             then rebuilt from the others. Check its disk",
            "alarm" = "CORRUPT",
            "member-id" = &member,
            "error" = why
        );
        let system = self.as_system();
        system.propose_without_quota(Command::AlarmActivate { member: id, kind: AlarmKind::Corrupt }).await?;
        let change = MembershipChange { member: id.0, vote: VoteChange::Removed };
        system.propose_change(Command::MemberRemove { id }, change).await?;
        system.propose_without_quota(Command::AlarmDeactivate { member: id, kind: AlarmKind::Corrupt }).await?;
        Ok(())
    }

    /// Monitors this member's own data until dropped: a member that the alarm CORRUPT names requests to be rebuilt from
    /// the others, and a rebuilt one requests its promotion.
    pub(crate) async fn monitor_own_data(&self, self_repair: bool) {
        let dir = self.shared().data_dir.clone();
        let own = self.identity().member;
        let mut rejoining = DataDir::is_rejoining(&dir);
        let mut requested: Option<Instant> = None;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if rejoining && !self.is_learner() {
                match DataDir::rejoined(&dir) {
                    Ok(()) => log_info!("this member was rebuilt from the others, and is a voting member again"),
                    Err(error) => {
                        let error = error.to_string();
                        log_warn!("cannot record that this member was rebuilt; will retry", "error" = &error);
                        continue;
                    }
                }
                rejoining = false;
            } else if rejoining && self.raft_status().leader != 0 {
                // Rejected until it has caught up.
                let _ = self.as_system().promote_anywhere(own).await;
            }
            let corrupt = |alarm: &eyrie_state::Alarm| alarm.member == own && alarm.kind == AlarmKind::Corrupt;
            let is_reported_corrupt = self.read(|state| state.alarms().any(|alarm| corrupt(&alarm)));
            let may_request = requested.is_none_or(|requested| requested.elapsed() > REQUEST_RETRY);
            if !self_repair || !is_reported_corrupt || !may_request || DataDir::latest_quarantine(&dir).is_some() {
                continue;
            }
            requested = Some(Instant::now());
            match self.check_replaceable().await {
                Ok(()) => {
                    let why = "its tables are damaged, or differ from those of the other members (alarm CORRUPT)";
                    self.shared().ending.end_to_rebuild(why.into());
                    return;
                }
                Err(error) => {
                    let error = error.to_string();
                    log_warn!(
                        "this member's data is damaged, and cannot be rebuilt from the others now; will retry",
                        "error" = &error
                    );
                }
            }
        }
    }

    async fn check_replaceable(&self) -> Result<(), ServeError> {
        let own = self.identity().member;
        let peer_urls = self.read(|state| state.member(own).map(|member| member.peer_urls.clone()));
        let request = wire::ReplaceRequest {
            cluster: self.identity().cluster.0,
            member: own.0,
            only_ask: true,
            why: String::new(),
            peer_urls: peer_urls.unwrap_or_default(),
        };
        let leader = self.raft_status().leader;
        if leader == own.0 {
            return self.replace_member(&request).await.map(drop);
        }
        let Some(mut client) = self.client_of(leader) else { return Err(ServeError::NoLeader) };
        match tokio::time::timeout(RESPONSE_TIMEOUT, client.replace(request)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => Err(ServeError::other(status.code(), status.message())),
            Err(_) => Err(ServeError::Timeout),
        }
    }
}

fn refused(why: &str) -> ServeError {
    ServeError::other(Code::FailedPrecondition, why)
}
