//! Chooses the member from which `snapshot save` reads, if `--endpoints` lists several.

use std::collections::BTreeSet;

use eyrie_api::client::{Address, Client, Deadline, Repeat};
use eyrie_api::etcdserverpb::{RangeRequest, StatusResponse};
use tokio::task::JoinSet;

use super::endpoint::{DENIED, ask_status};
use crate::context::Link;

const ADVICE: &str = "Nothing was saved. To save the data of one member anyway, pass only its endpoint";

/// The endpoint of the leader, or else of the healthy member that has applied the most.
///
/// # Errors
/// No member is healthy, or the members belong to different clusters.
pub(super) async fn choose(link: &Link) -> Result<Address, String> {
    let mut requests = JoinSet::new();
    for endpoint in link.client.endpoints().iter().cloned() {
        let client = link.client.to_endpoint(endpoint.clone());
        let deadline = link.deadline();
        requests.spawn(async move { (endpoint, examine(&client, deadline).await) });
    }

    let mut healthy = Vec::new();
    let mut faults = Vec::new();
    for (endpoint, status) in requests.join_all().await {
        match status {
            Ok(status) => healthy.push((endpoint, status)),
            Err(fault) => faults.push(format!("{}: {fault}", endpoint.typed())),
        }
    }

    let clusters: BTreeSet<_> =
        healthy.iter().map(|(_, status)| status.header.map(|header| header.cluster_id)).collect();
    if clusters.len() > 1 {
        return Err(format!("the endpoints belong to {} different clusters. {ADVICE}", clusters.len()));
    }
    let rank =
        |status: &StatusResponse| (status.raft_term, member_of(status) == status.leader, status.raft_applied_index);
    let best = healthy.into_iter().max_by_key(|(_, status)| rank(status));
    best.map(|(endpoint, _)| endpoint).ok_or_else(|| format!("no member is healthy ({}). {ADVICE}", faults.join("; ")))
}

/// The status of a healthy member, or its fault.
async fn examine(client: &Client, deadline: Deadline) -> Result<StatusResponse, String> {
    let status = check_health(ask_status(client, deadline).await.map_err(|error| error.text())?)?;
    // a linearizable read proves that the member has a quorum, and all acknowledged writes
    match client.call(deadline, Repeat::Read, RangeRequest { key: "health".into(), ..RangeRequest::default() }).await {
        Err(error) if error.message() != DENIED => Err(error.text()),
        _ => Ok(status),
    }
}

/// A full quota, and the corruption of another member, leave a member's data intact.
fn check_health(status: StatusResponse) -> Result<StatusResponse, String> {
    let own_corruption = format!("memberID:{} alarm:CORRUPT", member_of(&status));
    let is_fault = |error: &&String| !error.contains("alarm:") || error.contains(&own_corruption);
    match status.errors.iter().find(is_fault) {
        Some(fault) => Err(fault.clone()),
        None if status.is_learner => Err("it is a learner".into()),
        None => Ok(status),
    }
}

fn member_of(status: &StatusResponse) -> u64 {
    status.header.map_or(0, |header| header.member_id)
}
