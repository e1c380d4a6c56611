//! A member that starts does not serve while another store has a leader at one of its cluster's addresses: clients of one
//! name would get either data by chance. Only the operator knows which store counts.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use eyrie_api::peer::{MembersRequest, MembersResponse};
use eyrie_cluster::roster::Mismatch;

use super::{join, roster};
use crate::config::Config;
use crate::log_error;
use crate::node::MemberState;

/// How long a start waits for an address that does not answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);

/// Whether such a store was seen.
#[derive(Debug, Default)]
pub(crate) struct Rival(AtomicBool);

impl Rival {
    pub(crate) fn is_seen(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

/// Looks at the listed addresses. After a finding the member stays out of service until it is started again: the other
/// store may only be restarting, which is nobody's choice.
pub(crate) async fn look(shared: &MemberState, config: &Config) {
    let Some((url, other)) = find(shared, config).await else { return };
    if !shared.rival.0.swap(true, Ordering::AcqRel) {
        log_error!(
            "another store runs at an address of this cluster, so this member does not serve; no data was changed. See \
             which one has your data: etcdctl --endpoints=ONE_MEMBER get --prefix --keys-only --consistency=s \"\". Stop \
             the members of the other one, move their data directories away, and restart those of yours that show this \
             line. If the address no longer belongs to this cluster, remove it from --initial-cluster, or correct it with \
             etcdctl member update",
            "peer-url" = &url,
            "its-cluster-id" = &format!("{:x}", other.cluster),
            "cluster-id" = &format!("{:x}", shared.identity.cluster.0)
        );
    }
}

async fn find(shared: &MemberState, config: &Config) -> Option<(String, MembersResponse)> {
    let listed = config.initial_cluster.iter().filter(|(name, _)| *name != config.name).map(|(_, url)| url.clone());
    let mut urls: BTreeSet<String> = listed.chain(shared.peers.links().iter().flat_map(|link| link.urls())).collect();
    for connected in shared.peers.links().iter().filter(|link| link.connected_for().is_some()) {
        urls.retain(|url| !connected.urls().contains(url));
    }

    let request = &MembersRequest::default();
    let ask = |url: String| async move {
        let asking = join::introduce_to(&shared.peers.dialer, std::slice::from_ref(&url), request);
        let answer = tokio::time::timeout(ANSWER_LIMIT, asking).await.ok()?.0.pop()?;
        Some((url, answer))
    };
    let own = shared.peers.roster.get();
    let is_other_store = |answer: &MembersResponse| {
        let compared = answer.roster.as_ref().map(|peer| own.compare(&roster::from_wire(peer)));
        answer.cluster != shared.identity.cluster.0 || compared == Some(Err(Mismatch::OtherFounding))
    };
    let answers = join::all_of(urls.into_iter().map(ask)).await;
    answers.into_iter().flatten().find(|(_, answer)| answer.leader != 0 && is_other_store(answer))
}
