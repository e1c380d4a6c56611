//! Replaces a member whose data is corrupt with a new learner, if the remaining members have a quorum without it.

use std::time::{Duration, Instant};

use eyrie_api::peer as wire;
use eyrie_basics::UnixMillis;
use eyrie_cluster::alarms::is_corrupt;
use eyrie_cluster::replacement::{self, Refusal, Step};
use eyrie_disk::datadir::DataDir;
use eyrie_state::{Command, Member, MemberId};
use tonic::Code;

use crate::errors::ServeError;
use crate::node::bootstrap_ids::added_member_id;
use crate::store::Store;
use crate::{log_error, log_info, log_warn};

/// How often a member checks whether it must be rebuilt, or can be promoted.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Pause after a rejected request.
const REQUEST_RETRY: Duration = Duration::from_secs(10);

impl Store {
    /// Removes a corrupt member and adds a learner in its place. Executed by the leader; it continues an earlier
    /// attempt.
    ///
    /// # Errors
    /// This is not possible now: too few members would remain for a quorum, or others are corrupt, too.
    pub(crate) async fn replace_member(
        &self,
        request: &wire::ReplaceRequest,
    ) -> Result<(MemberId, Vec<Member>), ServeError> {
        self.still_leading().await?;
        let id = MemberId(request.member);
        let system = self.as_system();
        if request.only_ask && self.read(|state| state.member(id).is_none()) {
            // A member asks before it begins. So this one was removed by an operator, and must stay out.
            return Err(ServeError::other(Code::FailedPrecondition, "the member is not in the cluster any more"));
        }

        let mut is_announced = false;
        loop {
            let (command, change) = match self.next_replacement_step(request)? {
                Step::Done(successor) => return Ok((successor, self.all_members())),
                Step::Propose(..) if request.only_ask => return Ok((id, self.all_members())),
                Step::Propose(command, change) => (command, change),
            };
            if self.read(|state| state.member(id).is_some()) && !std::mem::replace(&mut is_announced, true) {
                self.announce_removal(id, &request.why)?;
            }

            let added = if let Command::MemberAdd(learner) = &command { Some(learner.id) } else { None };
            match change {
                Some(change) => system.propose_change(command, change).await?,
                None => system.propose_without_quota(command).await?,
            };
            if let Some(added) = added {
                let was = format!("{:x}", id.0);
                let is = format!("{:x}", added.0);
                log_warn!("replaced a member with corrupt data", "member-id-was" = &was, "member-id" = &is);
                self.metrics().server.members_replaced.inc();
            }
        }
    }

    fn next_replacement_step(&self, request: &wire::ReplaceRequest) -> Result<Step, ServeError> {
        let seconds = UnixMillis::now().seconds();
        let members = self.all_members().into_iter().map(|member| member.id);
        let request = replacement::Request {
            member: MemberId(request.member),
            peer_urls: &request.peer_urls,
            new_id: added_member_id(&request.peer_urls, seconds),
            healthy: &members.filter(|id| self.is_healthy(*id)).collect::<Vec<_>>(),
            learners_max: self.learners_max(),
        };
        self.read(|state| replacement::next_step(state, &request)).map_err(refused)
    }

    /// Logs that a corrupt member is about to be removed, unless a process with its ID still runs.
    fn announce_removal(&self, id: MemberId, why: &str) -> Result<(), ServeError> {
        if self.shared().peers.connected_for(id.0).is_some() {
            let text = "a process with the same member ID is still connected to the leader";
            return Err(ServeError::other(Code::Unavailable, text));
        }
        let member = format!("{:x}", id.0);
        log_error!(
            "a member's data is damaged: alarm CORRUPT is raised until the member is removed from the cluster. The \
             member is then rebuilt from the other members. Check its disk",
            "alarm" = "CORRUPT",
            "member-id" = &member,
            "error" = why
        );
        Ok(())
    }

    /// Monitors this member's own data until dropped: a member that the alarm CORRUPT names requests to be rebuilt from
    /// the others, and a rebuilt one requests its promotion.
    pub(crate) async fn monitor_own_data(&self, self_repair: bool) {
        let dir = self.shared().data_dir.clone();
        let own = self.identity().member;
        let mut rejoining = DataDir::is_rejoining(&dir);
        let mut is_replacing = DataDir::is_replacing(&dir, own);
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

            if is_replacing && self.is_intact_member().await {
                is_replacing = DataDir::end_replacing(&dir).is_err();
            }

            let is_reported_corrupt = self.read(|state| is_corrupt(state, own) && state.members().len() > 1);
            let may_request = requested.is_none_or(|requested| requested.elapsed() > REQUEST_RETRY);
            let was_rebuilt = || !is_replacing && DataDir::latest_quarantine(&dir).is_some();
            if !self_repair || !is_reported_corrupt || !may_request || was_rebuilt() {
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

    /// Whether the cluster still counts on this member's data, so that an earlier request to replace it has no effect.
    async fn is_intact_member(&self) -> bool {
        let own = self.identity().member;
        self.linearize().await.is_ok() && self.read(|state| state.member(own).is_some() && !is_corrupt(state, own))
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
            ..wire::ReplaceRequest::default()
        };
        let leader = self.raft_status().leader;
        if leader == own.0 {
            return self.replace_member(&request).await.map(drop);
        }
        let Some(mut client) = self.client_of(leader) else { return Err(ServeError::NoLeader) };
        match tokio::time::timeout(self.request_timeout(), client.replace(request)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => Err(ServeError::other(status.code(), status.message())),
            Err(_) => Err(ServeError::Timeout),
        }
    }
}

fn refused(refusal: Refusal) -> ServeError {
    let why = match refusal {
        Refusal::Unknown => "the member does not belong to this cluster",
        Refusal::Learner => "the member is a learner: remove it, add it again and start it with an empty --data-dir",
        Refusal::UrlsTaken => "another member has the same peer URLs",
        Refusal::TooFewVoters => "with fewer than three voting members, the others have no quorum without this member",
        Refusal::NoQuorum => {
            "the other members have no quorum without this member, or have not been connected long enough"
        }
        Refusal::TooManyLearners => "the cluster has the maximum number of learners: promote or remove one first",
        Refusal::OtherCorrupt(other) => &format!("the data of member {:x} is damaged too (alarm CORRUPT)", other.0),
    };
    ServeError::other(Code::FailedPrecondition, why)
}
