//! Calls of every kind that wait on a member, and how each ends.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use eyrie_api::health::HealthCheckRequest;
use eyrie_api::health::health_client::HealthClient;
use eyrie_api::pb::auth_client::AuthClient;
use eyrie_api::pb::cluster_client::ClusterClient;
use eyrie_api::pb::kv_client::KvClient;
use eyrie_api::pb::lease_client::LeaseClient;
use eyrie_api::pb::maintenance_client::MaintenanceClient;
use eyrie_api::pb::watch_client::WatchClient;
use eyrie_api::pb::{self, watch_request::RequestUnion};
use eyrie_api::v3electionpb::election_client::ElectionClient;
use eyrie_api::v3electionpb::{CampaignRequest, LeaderRequest};
use eyrie_api::v3lockpb::LockRequest;
use eyrie_api::v3lockpb::lock_client::LockClient;
use tokio::task::JoinHandle;
use tokio_stream::StreamExt;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status, Streaming};

/// A pause of the reader after each message of a snapshot (128 KiB), so that it lasts.
const SNAPSHOT_PAUSE: Duration = Duration::from_millis(40);

/// How a call ended.
#[derive(Debug)]
pub struct Ended {
    /// Which.
    pub call: &'static str,
    /// With what.
    pub status: Status,
    /// When.
    pub at: Instant,
}

/// Calls under way.
#[derive(Default)]
pub struct OpenCalls(Vec<(&'static str, JoinHandle<(Status, Instant)>)>);

impl OpenCalls {
    fn add(&mut self, call: &'static str, work: impl Future<Output = Status> + Send + 'static) {
        self.0.push((call, tokio::spawn(async move { (work.await, Instant::now()) })));
    }

    /// How many were begun.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Calls that have ended already.
    pub fn ended(&self) -> Vec<&'static str> {
        self.0.iter().filter(|(_, task)| task.is_finished()).map(|(call, _)| *call).collect()
    }

    /// Waits until all have ended.
    pub async fn end(self, limit: Duration) -> Result<Vec<Ended>> {
        let mut all = Vec::new();
        for (call, task) in self.0 {
            let ended = tokio::time::timeout(limit, task).await.with_context(|| format!("{call} does not end"))?;
            let (status, at) = ended?;
            all.push(Ended { call, status, at });
        }
        Ok(all)
    }
}

async fn connect(endpoint: &str) -> Result<Channel> {
    Ok(Endpoint::from_shared(format!("http://{endpoint}"))?.connect().await?)
}

/// The status at the end of a stream.
async fn last<T>(answer: Result<Response<Streaming<T>>, Status>, pause: Duration) -> Status {
    let mut stream = match answer {
        Ok(answer) => answer.into_inner(),
        Err(status) => return status,
    };
    loop {
        match stream.message().await {
            Ok(Some(_)) => tokio::time::sleep(pause).await,
            Ok(None) => return Status::ok("the stream ended"),
            Err(status) => return status,
        }
    }
}

async fn status<T>(answer: impl Future<Output = Result<Response<T>, Status>>) -> Status {
    answer.await.err().unwrap_or_else(|| Status::ok("answered"))
}

/// A request stream that stays open after this.
fn open_after<T: Send + 'static>(first: T) -> impl tokio_stream::Stream<Item = T> + Send {
    tokio_stream::once(first).chain(tokio_stream::pending())
}

async fn watch(channel: Channel, create: pb::WatchCreateRequest, wants_leader: bool) -> Status {
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut request = Request::new(open_after(create));
    if wants_leader {
        request.metadata_mut().insert("hasleader", "true".parse().expect("a header"));
    }
    let mut stream = match WatchClient::new(channel).watch(request).await {
        Ok(answer) => answer.into_inner(),
        Err(status) => return status,
    };
    loop {
        match stream.message().await {
            Ok(Some(answer)) if answer.canceled => return Status::aborted(format!("canceled: {answer:?}")),
            Ok(Some(_)) => {}
            Ok(None) => return Status::ok("the stream ended"),
            Err(status) => return status,
        }
    }
}

/// Opens everything that a healthy member would never end: streams, and calls that wait for their turn. The store must be large
/// enough that a slow reader of a snapshot is not done soon.
pub async fn endless(endpoint: &str) -> Result<OpenCalls> {
    let mut calls = OpenCalls::default();
    let channel = connect(endpoint).await?;
    let grant = |id| pb::LeaseGrantRequest { ttl: 60, id };
    for id in [1, 2] {
        LeaseClient::new(channel.clone()).lease_grant(grant(id)).await?;
    }
    let lock = |lease| LockRequest { name: "lock".into(), lease };
    let campaign = |lease| CampaignRequest { name: "office".into(), lease, value: "me".into() };
    LockClient::new(channel.clone()).lock(lock(1)).await?;
    ElectionClient::new(channel.clone()).campaign(campaign(1)).await?;

    let key = |key: &'static str| pb::WatchCreateRequest { key: key.into(), ..Default::default() };
    calls.add("watch", watch(channel.clone(), key("a"), false));
    calls.add("watch that wants a leader", watch(connect(endpoint).await?, key("a"), true));
    let all = pb::WatchCreateRequest { progress_notify: true, fragment: true, range_end: "z".into(), ..key("a") };
    calls.add("watch with progress and fragments", watch(connect(endpoint).await?, all, false));
    let at = channel.clone();
    let keep_alive = pb::LeaseKeepAliveRequest { id: 1 };
    calls.add("lease keep-alive", async move {
        last(LeaseClient::new(at).lease_keep_alive(open_after(keep_alive)).await, Duration::ZERO).await
    });
    let at = channel.clone();
    calls.add("lock", async move { status(LockClient::new(at).lock(lock(2))).await });
    let at = channel.clone();
    calls.add("campaign", async move { status(ElectionClient::new(at).campaign(campaign(2))).await });
    let at = channel.clone();
    calls.add("observe", async move {
        let request = LeaderRequest { name: "office".into() };
        last(ElectionClient::new(at).observe(request).await, Duration::ZERO).await
    });
    let at = channel.clone();
    calls.add("health", async move {
        last(HealthClient::new(at).watch(HealthCheckRequest::default()).await, Duration::ZERO).await
    });
    let at = connect(endpoint).await?;
    calls.add("snapshot", async move {
        last(MaintenanceClient::new(at).snapshot(pb::SnapshotRequest {}).await, SNAPSHOT_PAUSE).await
    });
    Ok(calls)
}

/// Makes all kinds of calls that need a quorum, of a member that has none.
pub async fn without_quorum(endpoint: &str) -> Result<OpenCalls> {
    let mut calls = OpenCalls::default();
    let channel = connect(endpoint).await?;
    macro_rules! call {
        ($name:literal, $client:ident . $method:ident ( $request:expr )) => {
            let mut client = $client::new(channel.clone());
            let request = $request;
            calls.add($name, async move { status(client.$method(request)).await });
        };
    }
    let put = pb::PutRequest { key: "a".into(), ..Default::default() };
    let range = pb::RangeRequest { key: "a".into(), ..Default::default() };
    let op = pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put.clone())) };
    call!("put", KvClient.put(put));
    call!("range", KvClient.range(range));
    call!("delete", KvClient.delete_range(pb::DeleteRangeRequest { key: "a".into(), ..Default::default() }));
    call!("txn", KvClient.txn(pb::TxnRequest { success: vec![op], ..Default::default() }));
    call!("compact", KvClient.compact(pb::CompactionRequest { revision: 1, physical: true }));
    call!("grant", LeaseClient.lease_grant(pb::LeaseGrantRequest { ttl: 60, id: 0 }));
    call!("revoke", LeaseClient.lease_revoke(pb::LeaseRevokeRequest { id: 1 }));
    call!("time to live", LeaseClient.lease_time_to_live(pb::LeaseTimeToLiveRequest { id: 1, keys: true }));
    call!(
        "user add",
        AuthClient.user_add(pb::AuthUserAddRequest { name: "a".into(), password: "a".into(), ..Default::default() })
    );
    call!("auth enable", AuthClient.auth_enable(pb::AuthEnableRequest {}));
    call!(
        "member add",
        ClusterClient
            .member_add(pb::MemberAddRequest { peer_ur_ls: vec!["http://127.0.0.1:1".into()], is_learner: true })
    );
    call!(
        "member update",
        ClusterClient.member_update(pb::MemberUpdateRequest { id: 1, peer_ur_ls: vec!["http://127.0.0.1:1".into()] })
    );
    call!("lock", LockClient.lock(LockRequest { name: "lock".into(), lease: 0 }));
    call!("campaign", ElectionClient.campaign(CampaignRequest { name: "x".into(), lease: 0, value: "me".into() }));
    let mut client = LeaseClient::new(channel);
    let keep_alive = open_after(pb::LeaseKeepAliveRequest { id: 1 });
    calls.add("lease keep-alive", async move { last(client.lease_keep_alive(keep_alive).await, Duration::ZERO).await });
    Ok(calls)
}
