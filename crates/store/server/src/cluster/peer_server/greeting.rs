//! Checks the first message of a peer's call: who sends it, to whom, and from which data directory.

use std::sync::Arc;

use eyrie_api::peer as wire;
use eyrie_cluster::Roster;
use eyrie_cluster::roster::{Mismatch, Rejection};
use eyrie_state::MemberId;
use tonic::Status;

use crate::log_warn;
use crate::node::MemberState;
use crate::node::peer::{NOT_ADMITTED, PROTOCOL, REMOVED, hosts_of, roster, update_roster};
use crate::tls::PeerSource;

/// Host names that are looked up for one connection: a member has one or two.
const ANNOUNCED_HOSTS_MAX: usize = 8;

/// Accepts a call that is meant for this member and comes from a member of this cluster, and records that member.
pub(super) async fn check_hello(shared: &Arc<MemberState>, hello: Option<wire::Hello>) -> Result<wire::Hello, Status> {
    let hello = hello.ok_or_else(|| Status::invalid_argument("the first message does not identify its sender"))?;
    if let Err(status) = admit(shared, &hello).await {
        if status.code() != tonic::Code::Unavailable {
            let peer = format!("{:x}", hello.from);
            let why = status.message().to_owned();
            log_warn!("rejected a connection from a peer", "remote-peer-id" = &peer, "error" = &why);
            shared.rival.note_rejected(&hello.peer_urls);
        }
        return Err(status);
    }

    if let Some(link) = shared.peers.link(hello.from) {
        link.reports(&hello.version);
        link.dial_now();
    }
    Ok(hello)
}

/// Checks a certificate with a wildcard against the host names that its sender announces.
pub(super) async fn check_source(source: &PeerSource, hello: Option<&wire::Hello>) -> Result<(), Status> {
    let mut hosts = hello.map(|hello| hosts_of(&hello.peer_urls)).unwrap_or_default();
    hosts.truncate(ANNOUNCED_HOSTS_MAX);
    source.check(&hosts).await.map_err(|error| {
        log_warn!("rejected connection from a peer", "error" = &error.to_string());
        Status::unauthenticated(error.to_string())
    })
}

/// The error for a member of another cluster.
pub(super) fn other_cluster(own: u64, other: u64) -> Status {
    Status::failed_precondition(format!(
        "cluster ID mismatch: this member belongs to cluster {own:x}, the other one to {other:x}. Check \
         --initial-cluster, --initial-cluster-token and the peer URLs of both. If a member created a new cluster by \
         mistake, start it with an empty --data-dir and --initial-cluster-state=existing"
    ))
}

async fn admit(shared: &Arc<MemberState>, hello: &wire::Hello) -> Result<(), Status> {
    check_names(shared, hello)?;
    let peer = hello.roster.as_ref().map(roster::from_wire);
    if peer.as_ref().is_some_and(|peer| peer.own.0 != hello.from) {
        return Err(Status::invalid_argument("the first message names two senders"));
    }

    let standing = shared.peers.standing(hello.from);
    let needs_record =
        peer.as_ref().zip(shared.peers.roster.shown()).is_some_and(|(peer, own)| !own.has_recorded(peer));
    let accept = move |roster: &mut Roster| roster.accept(peer.as_ref(), standing);
    let accepted = match update_roster(shared, accept.clone()).await {
        Ok(accepted) => accepted,
        // A full disk must not cut this member off from the peers that it knows.
        Err(_) if !needs_record => accept(&mut shared.peers.roster.get()),
        Err(error) => return Err(Status::unavailable(error.to_string())),
    };
    if shared.peers.roster.get().notes_address(accepted) {
        shared.peers.announce(MemberId(hello.from), &hello.peer_urls);
    }
    accepted.map_err(|why| rejected(why, hello))
}

fn check_names(shared: &MemberState, hello: &wire::Hello) -> Result<(), Status> {
    let own = shared.identity;
    if hello.protocol != PROTOCOL {
        return Err(Status::failed_precondition(format!(
            "peer protocol mismatch: the other member uses version {}, this one version {PROTOCOL}. Run the same release \
             of Eyrie on all members",
            hello.protocol
        )));
    }
    if hello.cluster != own.cluster.0 {
        return Err(other_cluster(own.cluster.0, hello.cluster));
    }
    if hello.from == own.member.0 {
        return Err(Status::failed_precondition(format!(
            "two processes run as member {:x}, probably because one uses a copy of the data directory. Stop one of \
             them. Each member needs its own directory: eyrie utl snapshot restore SNAPSHOT --name NAME --data-dir \
             NEW",
            hello.from
        )));
    }
    if hello.to != own.member.0 {
        return Err(Status::failed_precondition(format!(
            "the connection was meant for member {:x}, but this is member {:x}. Check the peer URLs (etcdctl member \
             list), and whether two members have the same address",
            hello.to, own.member.0
        )));
    }
    Ok(())
}

/// Both members log this text, so it names them by their IDs.
fn rejected(why: Rejection, hello: &wire::Hello) -> Status {
    let from = hello.from;
    let to = hello.to;
    let lost_data = |lost: u64, witness: u64| {
        Status::failed_precondition(format!(
            "member {witness:x} has recorded a different data directory for member {lost:x}, so {lost:x} may have lost \
             votes and acknowledged writes. If the disk of {lost:x} is only unmounted, mount it. Never use an earlier \
             copy of the data directory. Otherwise replace the member (docs/clusters.md#replace-a-member): etcdctl \
             member remove {lost:x}, then etcdctl member add --learner, start it with an empty --data-dir and \
             --initial-cluster-state=existing, and run etcdctl member promote with the new ID"
        ))
    };
    match why {
        Rejection::Removed => Status::permission_denied(REMOVED),
        Rejection::Unknown => Status::unavailable(format!("member {from:x} is not known to this member (yet)")),
        Rejection::NotAdmitted(member) => Status::unavailable(format!("member {:x} {NOT_ADMITTED}", member.0)),
        Rejection::Mismatch(Mismatch::OwnDataLost) => lost_data(to, from),
        Rejection::Mismatch(Mismatch::PeerDataLost) => lost_data(from, to),
        Rejection::Mismatch(Mismatch::OtherData) => Status::failed_precondition(format!(
            "members {from:x} and {to:x} begin with different data. If a majority already serves your data, replace \
             the other member (docs/clusters.md#replace-a-member). Otherwise restore the same snapshot for every \
             member, or none"
        )),
        Rejection::Mismatch(Mismatch::OtherFounding) => Status::failed_precondition(format!(
            "members {from:x} and {to:x} belong to two foundings of this cluster: the cluster was created twice. One \
             side started with empty or restored data directories, while the other side kept its data. The two sides \
             stay separate, and no data was changed. Stop the clients, and check which side has your data (etcdctl get \
             --prefix --keys-only --consistency=s \"\"). Stop the members of the other side. If the remaining members \
             are not a majority, start one of them with --force-new-cluster. Then add new members (etcdctl member add)"
        )),
    }
}
