//! Asks the listed members whether they have data, for the start with `--auto-membership`.

use eyrie_api::peer::MembersRequest;
use eyrie_api::peer::peer_client::PeerClient;
use eyrie_cluster::auto::start::Probe;
use eyrie_state::{ClusterId, Member};
use futures::future::join_all;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::node::peer::{Dialer, answer_of, join};

/// In the error of a member without data: the ID of the cluster that it is ready to found, in decimal.
const OFFER_HEADER: &str = "eyrie-would-found";

/// The response of a member without data to every call of a peer.
pub(crate) fn no_data_status(offer: Option<ClusterId>) -> Status {
    let Some(cluster) = offer else {
        return Status::unavailable("it has no data, and is not ready to create a cluster");
    };
    let mut status = Status::unavailable("it has no data");
    status.metadata_mut().insert(OFFER_HEADER, MetadataValue::from(cluster.0));
    status
}

/// For each of these members: its response, and the error if it is unavailable.
pub(crate) fn probe(dialer: &Dialer, members: &[Member], request: &MembersRequest) -> Vec<(Probe, String)> {
    let call = |mut client: PeerClient<Channel>| async move {
        match client.members(request.clone()).await {
            Ok(response) => Ok(response.map(|response| Probe::Store {
                answer: Box::new(answer_of(&response)),
                has_leader: response.leader != 0,
            })),
            Err(status) => offer_in(&status).map(|cluster| Response::new(Probe::Empty(cluster))).ok_or(status),
        }
    };
    let ask = |member| async move {
        let Member { peer_urls, .. }: &Member = member;
        let (probes, errors) = join::ask_each(dialer, peer_urls, dialer.timeouts.question, call).await;
        (probes.into_iter().next().unwrap_or(Probe::Unavailable), errors.join("; "))
    };

    let (probes, errors) = join::block_on(async { (join_all(members.iter().map(ask)).await, Vec::new()) });
    if errors.is_empty() { probes } else { vec![(Probe::Unavailable, errors.join("; ")); members.len()] }
}

fn offer_in(status: &Status) -> Option<ClusterId> {
    status.metadata().get(OFFER_HEADER)?.to_str().ok()?.parse().ok().map(ClusterId)
}
