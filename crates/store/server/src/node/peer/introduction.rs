//! A member with a new data directory introduces itself until it is admitted: see `eyrie_cluster::admission`.

use std::path::Path;
use std::sync::Arc;

use eyrie_api::peer::{MembersRequest, MembersResponse};
use eyrie_basics::Backoff;
use eyrie_cluster::admission::{self, Admission, Answer, Obstacle};
use eyrie_state::{ClusterId, Member, MemberId};

use crate::limits::{INTRODUCTION_PAUSE_MAX, PEER_DIAL_PAUSE_MIN};
use crate::node::MemberState;
use crate::node::peer::{from_wire, join, removal_message, roster, update_roster};
use crate::{log_error, log_info, log_warn};

/// Runs until this member is admitted, or has to stop.
pub(super) async fn introduce(shared: Arc<MemberState>) {
    let own = shared.identity.member;
    let listed: Arc<[Member]> = shared.state.read().members().cloned().collect();
    let mut current = listed.to_vec();
    let mut backoff = Backoff::new(PEER_DIAL_PAUSE_MIN, INTRODUCTION_PAUSE_MAX);
    let mut last_logged = String::new();

    while !shared.peers.roster.is_admitted() {
        let why = match ask_once(&shared, &listed, &mut current).await {
            Ok(Admission::Admitted) => break,
            Ok(Admission::Wait(obstacle)) => describe(&obstacle),
            Ok(Admission::Removed) => return shared.ending.end(removal_message()),
            Ok(Admission::RanBefore(witness)) => {
                log_error!(
                    "another member has recorded a different data directory for this member's ID",
                    "told-by" = &format!("{:x}", witness.0)
                );
                let member = listed.iter().find(|member| member.id == own);
                let urls = member.map(|member| member.peer_urls.join(",")).unwrap_or_default();
                return shared.ending.end(lost_data_message(own, &shared.name, &urls, &shared.data_dir));
            }
            Err(error) => error.to_string(),
        };
        if why != last_logged {
            log_warn!("this member has a new data directory and does not vote yet", "waiting-for" = &why);
            last_logged = why;
        }
        tokio::time::sleep(backoff.next_pause()).await;
    }

    let is_learner = current.iter().any(|member| member.id == own && member.learner);
    let role = if is_learner { "it is a learner, and votes only after `member promote`" } else { "it votes" };
    log_info!(&format!("the other members have accepted this member; {role}"));
    shared.peers.links().iter().for_each(|link| link.dial_now());
}

/// Why a member must not start whose ID has run with other data.
pub(crate) fn lost_data_message(id: MemberId, name: &str, peer_urls: &str, dir: &Path) -> String {
    let id = id.0;
    let dir = dir.display();
    format!(
        "member {id:x} has already been bootstrapped: {name} has run in this cluster, but its data is not in {dir}. \
         The member has not started, because its vote could lose acknowledged writes. Never use an earlier copy of \
         the data directory. (1) If the disk is only unmounted or --data-dir is wrong, correct that and start again. \
         (2) If the data is lost and a majority of the members works, replace the member \
         (docs/clusters.md#replace-a-member): etcdctl member remove {id:x}, then etcdctl member add {name} --learner \
         --peer-urls={peer_urls}, start the member with an empty --data-dir and --initial-cluster-state=existing, and \
         run etcdctl member promote with the new ID. (3) If the majority is lost, see docs/clusters.md, \"Without a \
         majority\" (--force-new-cluster). (4) If you are restoring the whole cluster from a snapshot, stop all old \
         members, and restore with a new --initial-cluster-token"
    )
}

/// Decodes a peer's answer.
pub(crate) fn answer_of(response: &MembersResponse) -> Answer {
    Answer {
        cluster: ClusterId(response.cluster),
        from: MemberId(response.from),
        roster: response.roster.as_ref().map(roster::from_wire),
        members: response.members.iter().cloned().map(from_wire).collect(),
        applied: response.applied,
        has_removed_caller: response.has_removed_caller,
    }
}

/// One round. `current` are the members according to the newest answer so far.
async fn ask_once(
    shared: &Arc<MemberState>,
    listed: &Arc<[Member]>,
    current: &mut Vec<Member>,
) -> Result<Admission, eyrie_disk::Error> {
    let own = shared.identity.member;
    let cluster = shared.identity.cluster;
    let roster = update_roster(shared, |roster| roster::to_wire(roster)).await?;
    let request = MembersRequest { cluster: cluster.0, roster: Some(roster) };

    let mut urls: Vec<String> = shared.peers.links().iter().flat_map(|link| link.urls()).collect();
    urls.extend(current.iter().filter(|member| member.id != own).flat_map(|member| member.peer_urls.clone()));
    urls.sort_unstable();
    urls.dedup();
    let (responses, _) = join::introduce_to(&shared.peers.dialer, &urls, &request).await;

    let answers: Vec<Answer> = responses.iter().map(answer_of).collect();
    let same_cluster = answers.iter().filter(|answer| answer.cluster == cluster);
    *current = admission::current_members(own, current, same_cluster).to_vec();
    let listed = listed.clone();
    update_roster(shared, move |roster| admission::consider(roster, cluster, &listed, &answers)).await
}

fn describe(obstacle: &Obstacle) -> String {
    match obstacle {
        Obstacle::TooFewFounders => "a majority of the members in --initial-cluster; start them".into(),
        Obstacle::TooFewVoters { answered, needed } => format!(
            "{needed} of the other voting members, of which {answered} respond. With fewer, Eyrie cannot rule out that \
             this member has run before and lost its data. Start the other members. If they are permanently lost, use \
             --force-new-cluster on a member that has the data"
        ),
        Obstacle::OtherCluster(member, cluster) => format!(
            "member {:x} to leave cluster {:x} (cluster ID mismatch): this member does not start while a listed \
             peer belongs to another cluster. If that cluster has your data, leave it running and stop THIS member; \
             after the loss of a disk, see docs/clusters.md#replace-a-member. If you have restored this member from a \
             snapshot to replace that cluster, stop the old members. Otherwise correct --initial-cluster and \
             --initial-cluster-token",
            member.0, cluster.0
        ),
        Obstacle::OtherData(member) => format!(
            "member {:x} and this member to have the same data: they begin with different data. If the other members \
             already serve your data, leave them running, and replace THIS member (docs/clusters.md#replace-a-member). \
             Otherwise restore the same snapshot for every member, or none",
            member.0
        ),
        Obstacle::TwoFoundings => {
            "one side of this cluster to be stopped: the cluster was created twice (two foundings). The logs of the \
             other members show the two sides"
                .into()
        }
    }
}
