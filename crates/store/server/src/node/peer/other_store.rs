//! Finds out whether another store, Eyrie or etcd, runs at a peer URL, and whether it can serve.

use std::time::Duration;

use eyrie_api::peer::MembersRequest;
use eyrie_cluster::rivals::{Contact, Credentials, OtherStore};
use eyrie_cluster::roster::Mismatch;
use eyrie_state::{ClusterId, MemberId};
use futures::future::join_all;
use serde::Deserialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::{connect, join, roster};
use crate::node::MemberState;

/// The revision of a store in which no key was ever written.
pub(super) const FIRST_REVISION: i64 = 1;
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
    let credentials = Credentials {
        quorum_age: (answer.leader != 0).then(|| Duration::from_millis(answer.quorum_age_ms)),
        new_for: answer.new_for_ms.map(Duration::from_millis),
        is_empty: answer.revision <= FIRST_REVISION,
        yields_to: (answer.yields_to != 0).then_some(ClusterId(answer.yields_to)),
        created_ms: answer.created_ms,
        age: answer.age_ms.map(Duration::from_millis),
        replaces: answer.replaces.into_iter().map(MemberId).collect(),
    };
    is_other.then_some(OtherStore { url, cluster, contact, credentials })
}

async fn find_etcd(shared: &MemberState, url: String, contact: Contact) -> Option<OtherStore> {
    // an etcd with the same ID is being adopted, member by member
    let (cluster, members) = ask_etcd(shared, &url).await.filter(|(cluster, _)| *cluster != shared.identity.cluster)?;
    let has_quorum = has_running_majority(shared, cluster, &members).await;
    Some(OtherStore { url, cluster, contact, credentials: Credentials::of_etcd(has_quorum) })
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
