//! A member that starts does not serve while another store shares an address with its cluster: clients of one name would
//! get either data by chance. Only the operator knows which store counts.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use eyrie_api::peer::{MembersRequest, MembersResponse};
use eyrie_cluster::roster::Mismatch;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;

use super::{connect, join, roster};
use crate::config::Config;
use crate::log_error;
use crate::node::MemberState;

/// How long a start waits for an address that does not answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);
/// For this time after a start, a store that takes this member for one of its own counts too. Its members call twice a second.
const CALLERS_WATCHED_FOR: Duration = Duration::from_secs(10);
const CALLERS_PAUSE: Duration = Duration::from_millis(50);
const CALLER_URLS_MAX: usize = 16;
/// The part of etcd's answer that has its headers.
const ETCD_HEAD_LEN: u64 = 1024;

/// Whether such a store was seen.
#[derive(Debug, Default)]
pub(crate) struct Rival {
    is_seen: AtomicBool,
    /// The peer URLs of rejected callers that were not looked at yet.
    callers: Mutex<BTreeSet<String>>,
}

impl Rival {
    pub(crate) fn is_seen(&self) -> bool {
        self.is_seen.load(Ordering::Acquire)
    }

    /// A peer with these URLs has called this member, and was rejected.
    pub(crate) fn note_rejected(&self, urls: &[String]) {
        let mut callers = self.callers.lock();
        let room = CALLER_URLS_MAX.saturating_sub(callers.len());
        callers.extend(urls.iter().take(room).cloned());
    }
}

/// Looks at the listed addresses. After a finding the member stays out of service until it is started again: the other
/// store may only be restarting, which is nobody's choice.
pub(crate) async fn look(shared: &MemberState, config: &Config) {
    let listed = config.initial_cluster.iter().filter(|(name, _)| *name != config.name).map(|(_, url)| url.clone());
    let mut urls: BTreeSet<String> = listed.chain(shared.peers.links().iter().flat_map(|link| link.urls())).collect();
    for connected in shared.peers.links().iter().filter(|link| link.connected_for().is_some()) {
        urls.retain(|url| !connected.urls().contains(url));
    }
    look_at(shared, urls, |answer| answer.leader != 0).await;
}

/// Looks at the stores that list this member's address, for a short time. One that holds back itself does not count.
pub(crate) async fn watch_callers(shared: &MemberState) {
    let end = Instant::now() + CALLERS_WATCHED_FOR;
    while Instant::now() < end && !shared.rival.is_seen() {
        let urls = std::mem::take(&mut *shared.rival.callers.lock());
        look_at(shared, urls, |answer| answer.leader != 0 && !answer.holds_back).await;
        tokio::time::sleep(CALLERS_PAUSE).await;
    }
}

async fn look_at(shared: &MemberState, urls: BTreeSet<String>, counts: fn(&MembersResponse) -> bool) {
    let ask = |url: String| async move {
        let cluster = find_other_store(shared, &url, counts).await?;
        Some((url, cluster))
    };
    let Some((url, cluster)) = join::all_of(urls.into_iter().map(ask)).await.into_iter().flatten().next() else {
        return;
    };
    if !shared.rival.is_seen.swap(true, Ordering::AcqRel) {
        log_error!(
            "another store runs at an address of this cluster, so this member does not serve; no data was changed. See \
             which one has your data: etcdctl --endpoints=ONE_MEMBER get --prefix --keys-only --consistency=s \"\". Stop \
             the members of the other one, move their data directories away, and restart those of yours that show this \
             line. If the address is listed, but no longer belongs to this cluster, remove it from --initial-cluster, or correct it with \
             etcdctl member update",
            "peer-url" = &url,
            "its-cluster-id" = &format!("{:x}", cluster),
            "cluster-id" = &format!("{:x}", shared.identity.cluster.0)
        );
    }
}

/// The cluster ID of the store at this peer URL, unless it is this member's store.
async fn find_other_store(shared: &MemberState, url: &str, counts: fn(&MembersResponse) -> bool) -> Option<u64> {
    let own = shared.identity.cluster.0;
    let (urls, request) = ([url.to_owned()], MembersRequest::default());
    let asking = timeout(ANSWER_LIMIT, join::introduce_to(&shared.peers.dialer, &urls, &request));
    let Some(answer) = asking.await.ok().and_then(|(mut answers, _)| answers.pop()) else {
        // an etcd with the same ID is being adopted, member by member
        return timeout(ANSWER_LIMIT, ask_etcd(shared, url)).await.ok()?.filter(|cluster| *cluster != own);
    };

    let compared = answer.roster.as_ref().map(|peer| shared.peers.roster.get().compare(&roster::from_wire(peer)));
    let is_other = answer.cluster != own || compared == Some(Err(Mismatch::OtherFounding));
    (is_other && counts(&answer)).then_some(answer.cluster)
}

/// The cluster ID of an etcd at this peer URL.
async fn ask_etcd(shared: &MemberState, url: &str) -> Option<u64> {
    let mut connection = connect::connect(shared.peers.dialer.tls.as_ref(), url).await.ok()?;
    connection.write_all(b"GET /members HTTP/1.0\r\n\r\n").await.ok()?;
    connection.flush().await.ok()?;

    let mut lines = BufReader::new(connection.take(ETCD_HEAD_LEN)).lines();
    loop {
        if let Some(id) = lines.next_line().await.ok()??.to_ascii_lowercase().strip_prefix("x-etcd-cluster-id:") {
            return u64::from_str_radix(id.trim(), 16).ok();
        }
    }
}
