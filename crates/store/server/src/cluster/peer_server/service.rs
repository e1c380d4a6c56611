//! The gRPC service for requests of other members.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use eyrie_api::peer as wire;
use eyrie_api::peer::part::What;
use eyrie_raft::{Input, Message};
use eyrie_state::{LeaseId, MemberId};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::cluster::lease_calls::{LeaseCall, LeaseTimes};
use crate::cluster::peer_server::greeting::{check_hello, check_source, other_cluster};
use crate::limits::PEER_ITEMS_WAITING_MAX;
use crate::node::MemberState;
use crate::node::peer::snapshot_receiver::{Name, ReceivedOffset, SnapshotReceiver};
use crate::node::peer::{REMOVED, forwarding, roster, to_wire, update_roster};
use crate::store::Store;
use crate::tls::PeerSource;

/// Ping responses that may wait to be sent.
const PULSES_WAITING_MAX: usize = 8;
/// Pause while the inbox is full.
const BACKLOG_PAUSE: Duration = Duration::from_millis(1);

/// See the module.
#[derive(Clone)]
pub(super) struct PeerService {
    pub(super) shared: Arc<MemberState>,
    pub(super) store: Store,
    pub(super) arrivals: Arc<SnapshotReceiver>,
    /// The connection's certificate has a wildcard that fits no known member.
    pub(super) unchecked_source: Option<PeerSource>,
    /// Members without data may ask to be added.
    pub(super) auto_membership: bool,
}

#[tonic::async_trait]
impl wire::peer_server::Peer for PeerService {
    type TalkStream = ReceiverStream<Result<wire::Pulse, Status>>;

    async fn talk(&self, request: Request<Streaming<wire::Batch>>) -> Result<Response<Self::TalkStream>, Status> {
        let mut batches = request.into_inner();
        let first = tokio::time::timeout(self.shared.peers.dialer.timeouts.connection, batches.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no message received"))??;
        let first = first.ok_or_else(|| Status::invalid_argument("no message received"))?;
        if let Some(source) = &self.unchecked_source {
            check_source(source, first.hello.as_ref()).await?;
        }
        let hello = check_hello(&self.shared, first.hello).await?;
        let (pulses, answer) = mpsc::channel(PULSES_WAITING_MAX);
        let shared = self.shared.clone();
        tokio::spawn(async move {
            receive(&shared, hello.from, first.parts, &pulses).await;
            while let Ok(Some(batch)) = batches.message().await {
                if shared.peers.is_removed(hello.from) {
                    let _ = pulses.send(Err(Status::permission_denied(REMOVED))).await;
                    return;
                }
                if let Some(link) = shared.peers.link(hello.from) {
                    link.traffic.count_received(prost::Message::encoded_len(&batch));
                }
                if !receive(&shared, hello.from, batch.parts, &pulses).await {
                    return;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(answer)))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<wire::SnapshotPiece>>,
    ) -> Result<Response<wire::SnapshotTaken>, Status> {
        let mut stream = request.into_inner();
        let first = stream.message().await?.ok_or_else(|| Status::invalid_argument("no message received"))?;
        let hello = check_hello(&self.shared, first.hello).await?;
        let message = Message::decode(&first.raft).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let name = Name { from: hello.from, instance: hello.instance, number: first.number };
        let mut arrival = self.arrivals.begin(&self.shared, name, first.first, message)?;
        arrival.receive(stream).await;
        arrival.outcome.await.map_err(|_| Status::unavailable("the member is stopping"))??;
        Ok(Response::new(wire::SnapshotTaken {}))
    }

    async fn snapshot_place(
        &self,
        request: Request<wire::SnapshotPlaceRequest>,
    ) -> Result<Response<wire::SnapshotPlaceResponse>, Status> {
        let wire::SnapshotPlaceRequest { hello, number } = request.into_inner();
        let hello = check_hello(&self.shared, hello).await?;
        let name = Name { from: hello.from, instance: hello.instance, number };
        let (whole, pieces) = match self.arrivals.place(name).await? {
            ReceivedOffset::Whole => (true, 0),
            ReceivedOffset::Pieces(pieces) => (false, pieces),
        };
        Ok(Response::new(wire::SnapshotPlaceResponse { whole, pieces }))
    }

    async fn members(&self, request: Request<wire::MembersRequest>) -> Result<Response<wire::MembersResponse>, Status> {
        let identity = self.shared.identity;
        let wire::MembersRequest { cluster, roster: caller } = request.into_inner();
        let caller = caller.as_ref().map(roster::from_wire);
        let caller = caller.filter(|caller| cluster == identity.cluster.0 && caller.own != identity.member);
        let has_removed_caller = caller.as_ref().is_some_and(|caller| self.shared.peers.is_removed(caller.own.0));

        // A caller that is admitted only asks whether it was removed. Its greeting decides whether it is recorded.
        let roster = match caller.filter(|caller| !has_removed_caller && !caller.is_admitted()) {
            None => self.shared.peers.roster.get(),
            Some(caller) => {
                let met = update_roster(&self.shared, move |own| own.answer(&caller)).await;
                met.map_err(|error| Status::unavailable(error.to_string()))?
            }
        };

        let raft_status = self.store.raft_status();
        let credentials = crate::node::peer::rival::present_credentials(&self.shared);
        let to_millis = |time: std::time::Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let (revision, members) = self.store.read(|state| (state.revision().0, state.members().map(to_wire).collect()));
        Ok(Response::new(wire::MembersResponse {
            cluster: identity.cluster.0,
            members,
            version: self.store.release().version().into(),
            from: identity.member.0,
            leader: raft_status.leader,
            revision,
            roster: Some(roster::to_wire(&roster)),
            applied: self.store.applied(),
            has_removed_caller,
            holds_back: self.shared.lifecycle.phase() != crate::lifecycle::Phase::Serving
                || self.shared.rival.is_seen(),
            quorum_age_ms: credentials.quorum_age.map_or(0, to_millis),
            yields_to: credentials.yields_to.map_or(0, |cluster| cluster.0),
            new_for_ms: credentials.new_for.map(to_millis),
            age_ms: credentials.age.map(to_millis),
            created_ms: credentials.created_ms,
            replaces: credentials.replaces.iter().map(|member| member.0).collect(),
        }))
    }

    async fn renew_lease(&self, request: Request<wire::LeaseRequest>) -> Result<Response<wire::LeaseResponse>, Status> {
        let wire::LeaseRequest { cluster, id } = request.into_inner();
        self.same_cluster(cluster)?;
        let times = self.store.lease_times_here(LeaseId(id), LeaseCall::Renew).await?;
        Ok(Response::new(self.lease_response(times)))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<wire::LeaseRequest>,
    ) -> Result<Response<wire::LeaseResponse>, Status> {
        let wire::LeaseRequest { cluster, id } = request.into_inner();
        self.same_cluster(cluster)?;
        let times = self.store.lease_times_here(LeaseId(id), LeaseCall::TimeToLive).await?;
        Ok(Response::new(self.lease_response(times)))
    }

    async fn promote(&self, request: Request<wire::PromoteRequest>) -> Result<Response<wire::PromoteResponse>, Status> {
        let wire::PromoteRequest { cluster, member } = request.into_inner();
        self.same_cluster(cluster)?;
        if !self.store.raft_status().is_leader {
            return Err(crate::errors::ServeError::NoLeader.into());
        }
        self.store.promote(MemberId(member)).await?;
        Ok(Response::new(wire::PromoteResponse {}))
    }

    async fn replace(&self, request: Request<wire::ReplaceRequest>) -> Result<Response<wire::ReplaceResponse>, Status> {
        let request = request.into_inner();
        self.same_cluster(request.cluster)?;
        if !self.store.raft_status().is_leader {
            return Err(crate::errors::ServeError::NoLeader.into());
        }
        if let Some(caller) = request.roster.as_ref().map(roster::from_wire)
            && self.shared.peers.roster.get().check(&caller, self.shared.peers.standing(request.member)).is_err()
        {
            return Err(Status::failed_precondition(
                "the cluster was created twice (two foundings), and the member's data belongs to the other side",
            ));
        }
        let (member, members) = match (request.joins, self.auto_membership) {
            (false, _) => self.store.replace_member(&request).await?,
            (true, false) => return Err(Status::failed_precondition("the leader runs without --auto-membership")),
            (true, true) if request.peer_urls.is_empty() => {
                return Err(Status::invalid_argument("no peer URL is given"));
            }
            (true, true) => self.store.admit_member(&request).await?,
        };
        let members = members.iter().map(to_wire).collect();
        Ok(Response::new(wire::ReplaceResponse { member: member.0, members }))
    }

    async fn digest(&self, request: Request<wire::DigestRequest>) -> Result<Response<wire::DigestResponse>, Status> {
        let wire::DigestRequest { cluster, revision } = request.into_inner();
        self.same_cluster(cluster)?;
        Ok(Response::new(self.store.digest(revision).await?))
    }
}

impl PeerService {
    fn lease_response(&self, times: Option<LeaseTimes>) -> wire::LeaseResponse {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        wire::LeaseResponse {
            exists: times.is_some(),
            left: times.map_or(0, |times| millis(times.remaining)),
            granted: times.map_or(0, |times| millis(times.granted)),
            applied: self.store.applied(),
        }
    }

    fn same_cluster(&self, cluster: u64) -> Result<(), Status> {
        let own = self.shared.identity.cluster.0;
        if cluster == own { Ok(()) } else { Err(other_cluster(own, cluster)) }
    }
}

/// Passes a batch of messages on, in order. Returns `false` when the stream or this member has ended.
async fn receive(
    shared: &MemberState,
    from: u64,
    parts: Vec<wire::Part>,
    pulses: &mpsc::Sender<Result<wire::Pulse, Status>>,
) -> bool {
    let mut inputs = Vec::with_capacity(parts.len());
    for part in parts {
        match part.what {
            Some(What::Raft(bytes)) => {
                // Messages with another sender than the stream's are dropped.
                if let Ok(message) = Message::decode(&bytes)
                    && message.from() == from
                    && !message.is_snapshot()
                {
                    inputs.push(Input::Message(Box::new(message)));
                }
            }
            Some(What::Proposals(some)) => {
                inputs.push(Input::Forwarded(from, forwarding::forwarded(some.proposals)));
            }
            Some(What::Placed(placed)) => {
                inputs.push(Input::ForwardResult(forwarding::result(placed)));
            }
            Some(What::Ping(ping)) => {
                let clock = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
                let clock = u64::try_from(clock.as_nanos()).unwrap_or_default();
                if pulses.is_closed() {
                    return false;
                }
                // A peer that does not read its responses may miss some.
                let _ = pulses.try_send(Ok(wire::Pulse { ping, clock }));
            }
            None => {}
        }
    }
    while shared.inbox.peer_backlog() > PEER_ITEMS_WAITING_MAX {
        tokio::time::sleep(BACKLOG_PAUSE).await;
    }
    shared.inbox.put_from_peer(inputs)
}
