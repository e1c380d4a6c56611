//! The membership changes of `--auto-membership` in a running member; `eyrie_cluster::auto::changes` decides them.

use std::collections::BTreeMap;
use std::time::Instant;

use eyrie_api::peer as wire;
use eyrie_basics::UnixMillis;
use eyrie_cluster::auto::changes::{self, JoinRefusal, JoinRequest};
use eyrie_cluster::replacement::Step;
use eyrie_state::{Command, Member, MemberId};
use tonic::Code;

use crate::config::Config;
use crate::errors::ServeError;
use crate::limits::{MEMBERSHIP_CHECK_INTERVAL, SURPLUS_DOWN_FOR};
use crate::node::bootstrap_ids::{added_member_id, initial_members};
use crate::store::Store;
use crate::{log_info, log_warn};

impl Store {
    /// Adds a member without data as a learner, in place of its old self if it names one. Executed by the leader; it
    /// continues an earlier attempt.
    ///
    /// # Errors
    /// This is not possible now.
    pub(crate) async fn admit_member(
        &self,
        request: &wire::ReplaceRequest,
    ) -> Result<(MemberId, Vec<Member>), ServeError> {
        self.still_leading().await?;
        let system = self.as_system();
        let urls = request.peer_urls.join(",");

        loop {
            let members = self.all_members();
            let (command, change) = match self.next_join_step(&members, request)? {
                Step::Done(learner) => return Ok((learner, members)),
                Step::Propose(command, change) => (command, change),
            };
            let is_removal = matches!(command, Command::MemberRemove { .. });
            let id = format!("{:x}", change.as_ref().map_or(0, |change| change.member));
            match change {
                Some(change) => system.propose_change(command, change).await?,
                None => system.propose_without_quota(command).await?,
            };

            if is_removal {
                log_warn!("removed a member that has lost its data", "member-id" = &id, "peer-urls" = &urls);
            } else {
                log_info!("added a member without data as a learner", "member-id" = &id, "peer-urls" = &urls);
            }
        }
    }

    fn next_join_step(&self, members: &[Member], request: &wire::ReplaceRequest) -> Result<Step, ServeError> {
        let seconds = UnixMillis::now().seconds();
        let ids = || members.iter().map(|member| member.id);
        let request = JoinRequest {
            replaces: (request.replaces != 0).then_some(MemberId(request.replaces)),
            peer_urls: &request.peer_urls,
            new_id: added_member_id(&request.peer_urls, seconds),
            connected: &ids().filter(|id| self.is_connected(*id)).collect::<Vec<_>>(),
            healthy: &ids().filter(|id| self.is_healthy(*id)).collect::<Vec<_>>(),
            learners_max: self.learners_max(),
        };
        changes::next_join_step(members, &request).map_err(refused)
    }

    /// Until dropped: requests this member's promotion while it is a learner, and removes surplus members that are down.
    pub(crate) async fn follow_member_list(&self, config: &Config) {
        if !config.auto_membership {
            return;
        }
        let own = self.identity().member;
        let listed = initial_members(&config.initial_cluster, &config.initial_cluster_token);
        let surplus = changes::surplus(own, &self.all_members(), &listed);
        let mut last_seen: BTreeMap<MemberId, Instant> = surplus.into_iter().map(|id| (id, Instant::now())).collect();

        loop {
            tokio::time::sleep(MEMBERSHIP_CHECK_INTERVAL).await;
            // Rejected until it has caught up.
            if self.is_learner() && self.as_system().promote_anywhere(own).await.is_ok() {
                log_info!("this member has caught up, and is a voting member");
            }

            last_seen.retain(|id, _| self.read(|state| state.member(*id).is_some()));
            for (id, seen) in &mut last_seen {
                if self.is_connected(*id) {
                    *seen = Instant::now();
                } else if seen.elapsed() > SURPLUS_DOWN_FOR && self.as_system().remove_member(*id).await.is_ok() {
                    let id = format!("{:x}", id.0);
                    log_warn!("removed a member that is down and not in --initial-cluster", "member-id" = &id);
                }
            }
        }
    }

    fn is_connected(&self, member: MemberId) -> bool {
        self.shared().peers.connected_for(member.0).is_some()
    }
}

fn refused(refusal: JoinRefusal) -> ServeError {
    let why = match refusal {
        JoinRefusal::StillConnected => "a member with the same name or peer URL is running",
        JoinRefusal::NoQuorum => {
            "the other members have no quorum without this member, or have not been connected long enough"
        }
        JoinRefusal::UrlsTaken => "another member has the same peer URLs",
        JoinRefusal::TooManyLearners => "another learner has to be promoted or removed first",
    };
    ServeError::other(Code::FailedPrecondition, why)
}
