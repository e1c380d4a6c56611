//! Requests to the members of a cluster before this member has joined it.

use std::collections::BTreeSet;
use std::time::Duration;

use eyrie_api::client::root_cause;
use eyrie_api::peer::peer_client::PeerClient;
use eyrie_api::peer::{MembersRequest, MembersResponse, ReplaceRequest, ReplaceResponse};
use eyrie_state::{Member, MemberId};
use futures::future::join_all;
use tonic::Status;
use tonic::transport::Channel;

use crate::errors::Fatal;
use crate::node::peer::Dialer;
use crate::node::peer::member::from_wire;

/// All responses, and the errors of the other URLs.
pub(super) type Responses<T> = (Vec<T>, Vec<String>);

/// Requests the list of members from these peer URLs.
pub(crate) fn ask_members(dialer: &Dialer, urls: &[String]) -> Responses<MembersResponse> {
    block_on(introduce_to(dialer, urls, &MembersRequest::default()))
}

/// As [`ask_members`], for a running member.
pub(super) async fn introduce_to(
    dialer: &Dialer,
    urls: &[String],
    request: &MembersRequest,
) -> Responses<MembersResponse> {
    let call = |mut client: PeerClient<Channel>| async move { client.members(request.clone()).await };
    ask_each(dialer, urls, dialer.timeouts.question, call).await
}

/// Requests from these peer URLs to replace a corrupt member by a new one.
pub(crate) fn ask_to_replace(dialer: &Dialer, urls: &[String], request: &ReplaceRequest) -> Responses<ReplaceResponse> {
    let call = |mut client: PeerClient<Channel>| async move { client.replace(request.clone()).await };
    block_on(ask_each(dialer, urls, dialer.timeouts.change, call))
}

/// Uses a separate runtime, since the member has none yet.
pub(super) fn block_on<T>(asking: impl Future<Output = Responses<T>>) -> Responses<T> {
    match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(asking),
        Err(error) => (Vec::new(), vec![error.to_string()]),
    }
}

/// Sends a request to all URLs concurrently.
pub(super) async fn ask_each<T, F: Future<Output = Result<tonic::Response<T>, Status>>>(
    dialer: &Dialer,
    urls: &[String],
    limit: Duration,
    call: impl Fn(PeerClient<Channel>) -> F,
) -> Responses<T> {
    let mut answers = Vec::new();
    let mut failures = Vec::new();
    let mut asking = Vec::with_capacity(urls.len());
    for url in urls {
        asking.push(tokio::time::timeout(limit, ask(dialer, url, &call)));
    }

    for (url, answer) in urls.iter().zip(join_all(asking).await) {
        match answer.unwrap_or_else(|_| Err("no response in time".into())) {
            Ok(answer) => answers.push(answer),
            Err(why) => failures.push(format!("{url}: {why}")),
        }
    }
    (answers, failures)
}

async fn ask<T, F: Future<Output = Result<tonic::Response<T>, Status>>>(
    dialer: &Dialer,
    url: &str,
    call: &impl Fn(PeerClient<Channel>) -> F,
) -> Result<T, String> {
    let channel = dialer.connect_to(url).await.map_err(|error| root_cause(&error).to_string())?;
    call(PeerClient::new(channel)).await.map(tonic::Response::into_inner).map_err(|status| match status.code() {
        tonic::Code::Unimplemented | tonic::Code::Unknown | tonic::Code::Internal => {
            "the server at this URL does not use Eyrie's peer protocol (it may be an etcd member, or a client port)"
                .into()
        }
        _ => status.message().to_owned(),
    })
}

/// Finds this member in a running cluster by its peer URLs. Returns it with the other members.
///
/// # Errors
/// No member matches. The texts are etcd's where it has one.
pub(crate) fn joined_as(
    answer: &MembersResponse,
    wanted: &[Member],
    name: &str,
) -> Result<(MemberId, Vec<Member>), Fatal> {
    let members: Vec<Member> = answer.members.iter().cloned().map(from_wire).collect();
    if members.len() != wanted.len() {
        return Err(Fatal::Other(format!(
            "error validating peerURLs: member count is unequal: the cluster has {} members, --initial-cluster lists \
             {}. List all members that `etcdctl member list` shows, including this one",
            members.len(),
            wanted.len()
        )));
    }
    let urls = |urls: &[String]| urls.iter().cloned().collect::<BTreeSet<_>>();
    for one in wanted {
        if !members.iter().any(|member| urls(&member.peer_urls) == urls(&one.peer_urls)) {
            return Err(Fatal::Other(format!(
                "error validating peerURLs: unmatched member while checking PeerURLs: {}={} is not a member of the \
                 cluster; add it first: etcdctl member add {} --peer-urls={}",
                one.name,
                one.peer_urls.join(","),
                one.name,
                one.peer_urls.join(",")
            )));
        }
    }
    let own = wanted.iter().find(|one| one.name == name);
    let own = own.ok_or_else(|| {
        Fatal::Other(format!("couldn't find local name \"{name}\" in the initial cluster configuration"))
    })?;
    let own = members.iter().find(|member| urls(&member.peer_urls) == urls(&own.peer_urls));
    let own = own.ok_or_else(|| Fatal::Other("no member of the cluster has this member's peer URLs".into()))?;
    if !own.client_urls.is_empty() {
        return Err(Fatal::Other(format!(
            "member {:x} ({name}) has already run in this cluster, but its data is missing. Starting it without its \
             data could lose acknowledged writes. If the disk is only unmounted or --data-dir is wrong, correct that \
             and start again. Never use an earlier copy of the data directory. If the data is lost, replace the member \
             (docs/clusters.md#replace-a-member): etcdctl member remove {:x}, then etcdctl member add {name} --learner \
             --peer-urls={}, start the member again, and run etcdctl member promote with the new ID",
            own.id.0,
            own.id.0,
            own.peer_urls.join(",")
        )));
    }
    Ok((own.id, members))
}

#[cfg(test)]
mod tests {
    use eyrie_api::peer as wire;

    use super::*;

    fn known(id: u64, url: &str, started: bool) -> wire::Member {
        let client_urls = if started { vec!["http://c".into()] } else { vec![] };
        wire::Member { id, name: String::new(), peer_urls: vec![url.into()], client_urls, learner: false }
    }

    fn wanted(name: &str, url: &str) -> Member {
        let peer_urls = vec![url.to_owned()];
        Member { id: MemberId(0), name: name.into(), peer_urls, client_urls: vec![], learner: false }
    }

    #[test]
    fn a_joining_member_is_identified_by_its_urls_and_reuses_no_id() {
        let members = vec![known(1, "http://a:1", true), known(2, "http://b:1", false)];
        let answer = MembersResponse { cluster: 5, members, ..Default::default() };
        let list = [wanted("a", "http://a:1"), wanted("b", "http://b:1")];
        assert_eq!(joined_as(&answer, &list, "b").unwrap().0, MemberId(2));
        assert!(joined_as(&answer, &list, "a").unwrap_err().to_string().contains("already run"));
        assert!(joined_as(&answer, &list[..1], "a").unwrap_err().to_string().contains("member count is unequal"));
        let other = [wanted("a", "http://a:1"), wanted("c", "http://c:1")];
        assert!(joined_as(&answer, &other, "c").unwrap_err().to_string().contains("unmatched member"));
    }
}
