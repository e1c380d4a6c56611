//! Finds out whether another store, Eyrie or etcd, runs at a peer URL, and whether it can serve.

use std::time::Duration;

use eyrie_api::peer::MembersRequest;
use eyrie_cluster::rivals::{Availability, Contact, OtherStore};
use eyrie_cluster::roster::Mismatch;
use eyrie_state::ClusterId;
use futures::future::join_all;
use serde::Deserialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::{connect, join, roster};
use crate::node::MemberState;

/// How long a check waits for an address that does not answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);
/// Room for etcd's list of dozens of members.
const ETCD_PAGE_BYTES_MAX: u64 = 16 << 10;
/// Peer URLs of one etcd cluster that are asked: it has at most seven voters in practice.
const ETCD_URLS_MAX: usize = 16;

/// An entry of etcd's page `/members`.
#[derive(Deserialize)]
struct EtcdMember {
    id: u64,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(rename = "isLearner", default)]
    is_learner: bool,
}

/// The store at this peer URL, unless it is this member's store.
pub(super) async fn find(shared: &MemberState, url: String, contact: Contact) -> Option<OtherStore> {
    let urls = [url.clone()];
    let request = MembersRequest::default();
    let asking = timeout(ANSWER_LIMIT, join::introduce_to(&shared.peers.dialer, &urls, &request));
    let Some(answer) = asking.await.ok().and_then(|(mut answers, _)| answers.pop()) else {
        return find_etcd(shared, url, contact).await;
    };

    let cluster = ClusterId(answer.cluster);
    let compared = answer.roster.as_ref().map(|peer| shared.peers.roster.get().compare(&roster::from_wire(peer)));
    let is_other = cluster != shared.identity.cluster || compared == Some(Err(Mismatch::OtherFounding));
    let availability = match answer.leader {
        0 => Availability::NoQuorum,
        _ if answer.holds_back => Availability::HoldsBack,
        _ => Availability::Serves,
    };
    let unopposed_for = Duration::from_millis(answer.unopposed_ms);
    let yields = answer.stored_rival == shared.identity.cluster.0;
    is_other.then_some(OtherStore { url, cluster, contact, availability, unopposed_for, is_etcd: false, yields })
}

/// What the connected members of this member's own cluster know.
pub(super) struct OwnCluster {
    /// The longest time for which one of them has run without holding back.
    pub(super) unopposed_for: Duration,
    /// The rival that one of them has stored.
    pub(super) rival: Option<ClusterId>,
}

/// `None` if no member has answered.
pub(super) async fn ask_own_cluster(shared: &MemberState) -> Option<OwnCluster> {
    let links = shared.peers.links();
    let urls: Vec<String> =
        links.iter().filter(|link| link.connected_for().is_some()).flat_map(|link| link.urls()).collect();
    let request = MembersRequest::default();
    let asking = timeout(ANSWER_LIMIT, join::introduce_to(&shared.peers.dialer, &urls, &request));

    let mut answers = asking.await.map(|(answers, _)| answers).unwrap_or_default();
    answers.retain(|answer| answer.cluster == shared.identity.cluster.0);
    let serving = answers.iter().filter(|answer| !answer.holds_back);
    (!answers.is_empty()).then(|| OwnCluster {
        unopposed_for: Duration::from_millis(serving.map(|answer| answer.unopposed_ms).max().unwrap_or(0)),
        rival: answers.iter().map(|answer| answer.stored_rival).find(|rival| *rival != 0).map(ClusterId),
    })
}

async fn find_etcd(shared: &MemberState, url: String, contact: Contact) -> Option<OtherStore> {
    // an etcd with the same ID is being adopted, member by member
    let (cluster, members) = ask_etcd(shared, &url).await.filter(|(cluster, _)| *cluster != shared.identity.cluster)?;
    let has_quorum = has_running_majority(shared, cluster, &members).await;
    let availability = if has_quorum { Availability::Serves } else { Availability::NoQuorum };
    Some(OtherStore {
        url,
        cluster,
        contact,
        availability,
        unopposed_for: Duration::ZERO,
        is_etcd: true,
        yields: false,
    })
}

/// Whether a majority of an etcd's voters runs. This works with every release, and also during an election.
async fn has_running_majority(shared: &MemberState, cluster: ClusterId, members: &[EtcdMember]) -> bool {
    // a single member often advertises localhost
    if members.len() == 1 {
        return true;
    }

    let voters = || members.iter().filter(|member| !member.is_learner);
    let urls = voters().flat_map(|voter| voter.peer_urls.iter().map(move |url| (voter.id, url)));
    let requests = urls.take(ETCD_URLS_MAX).map(|(id, url)| async move {
        ask_etcd(shared, url).await.is_some_and(|(answered, _)| answered == cluster).then_some(id)
    });
    let running = join_all(requests).await;
    voters().filter(|voter| running.contains(&Some(voter.id))).count() > voters().count() / 2
}

/// The cluster ID and the members of an etcd at this peer URL.
async fn ask_etcd(shared: &MemberState, url: &str) -> Option<(ClusterId, Vec<EtcdMember>)> {
    let mut page = Vec::new();
    let request = async {
        let mut connection = connect::connect(shared.peers.dialer.tls.as_ref(), url).await?;
        connection.write_all(b"GET /members HTTP/1.0\r\n\r\n").await?;
        connection.flush().await?;
        connection.take(ETCD_PAGE_BYTES_MAX).read_to_end(&mut page).await
    };
    // A complete page counts, however its connection ends.
    let _ = timeout(ANSWER_LIMIT, request).await;

    let (head, body) = std::str::from_utf8(&page).ok()?.split_once("\r\n\r\n")?;
    let head = head.to_ascii_lowercase();
    let cluster = head.lines().find_map(|line| line.strip_prefix("x-etcd-cluster-id:"))?;
    Some((ClusterId(u64::from_str_radix(cluster.trim(), 16).ok()?), serde_json::from_str(body).ok()?))
}
