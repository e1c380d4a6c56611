//! Service `v3electionpb.Election`: candidates wait in a queue, and the first one is the leader.

use bytes::Bytes;
use eyrie_api::mvccpb::event::EventType;
use eyrie_api::mvccpb::{self};
use eyrie_api::pb;
use eyrie_api::pb::request_op::Request as Op;
use eyrie_api::pb::response_op::Response as OpResponse;
use eyrie_api::v3electionpb::election_server::Election;
use eyrie_api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest, ProclaimResponse,
    ResignRequest, ResignResponse,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use crate::grpc::wait_queue::{LeaveOnDrop, WaitQueue, by_creation, end_of, enter, next_response, prefix, queue_key};

/// Leaders that may wait for a slow observer.
const OBSERVED_WAITING_MAX: usize = 16;

/// See the module.
#[derive(Debug, Clone)]
pub(crate) struct ElectionService {
    pub(crate) queue: WaitQueue,
}

/// A candidate's key with its create revision.
#[derive(Debug, Clone)]
struct Candidate {
    key: Bytes,
    created: i64,
    lease: i64,
}

/// A candidate that is in the queue.
struct Entered<F: FnOnce() + Send> {
    candidate: Candidate,
    header: Option<pb::ResponseHeader>,
    /// The key's value, if it was there already.
    earlier_value: Option<Bytes>,
    leave_on_drop: LeaveOnDrop<F>,
}

#[tonic::async_trait]
impl Election for ElectionService {
    /// Returns when the caller is the leader. A caller that disconnects before is removed from the candidates.
    async fn campaign(&self, request: Request<CampaignRequest>) -> Result<Response<CampaignResponse>, Status> {
        let CampaignRequest { name, lease, value } = request.into_inner();
        let lease = self.queue.session(lease).await?;
        let prefix = prefix(&name);
        let key = queue_key(&prefix, lease);
        let entering = self.clone().add_candidate(key, lease, value.clone());
        let Entered { candidate, mut header, earlier_value, leave_on_drop } = enter(entering).await?;

        if earlier_value.is_some_and(|earlier| earlier != value) {
            header = self.proclaim_as(&candidate, value).await?;
        }
        let waited = self.queue.wait_for_earlier(&prefix, candidate.created - 1).await;
        if waited.is_err() {
            // Remove the key before the response: the caller may retry at once with the same lease, and must not find
            // this key.
            let _ = resign(&self.queue, candidate.clone()).await;
        }
        leave_on_drop.disarm();
        waited?;
        let leader = Some(LeaderKey { name, key: candidate.key, rev: candidate.created, lease });
        Ok(Response::new(CampaignResponse { header, leader }))
    }

    async fn proclaim(&self, request: Request<ProclaimRequest>) -> Result<Response<ProclaimResponse>, Status> {
        let ProclaimRequest { leader, value } = request.into_inner();
        let candidate = self.candidate(leader).await?;
        let header = self.proclaim_as(&candidate, value).await?;
        Ok(Response::new(ProclaimResponse { header }))
    }

    async fn leader(&self, request: Request<LeaderRequest>) -> Result<Response<LeaderResponse>, Status> {
        let found = self.queue.range(by_creation(&prefix(&request.into_inner().name))).await?;
        match found.kvs.into_iter().next() {
            Some(kv) => Ok(Response::new(LeaderResponse { header: found.header, kv: Some(kv) })),
            None => Err(Status::unknown("election: no leader")),
        }
    }

    type ObserveStream = ReceiverStream<Result<LeaderResponse, Status>>;

    async fn observe(&self, request: Request<LeaderRequest>) -> Result<Response<Self::ObserveStream>, Status> {
        let prefix = prefix(&request.into_inner().name);
        let (sender, receiver) = mpsc::channel(OBSERVED_WAITING_MAX);
        let queue = self.queue.clone();
        tokio::spawn(async move {
            let closed = sender.clone();
            let observed = tokio::select! {
                observed = observe(&queue, &prefix, &sender) => observed,
                () = closed.closed() => return,
            };
            if let Err(status) = observed {
                let _ = sender.send(Err(status)).await;
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn resign(&self, request: Request<ResignRequest>) -> Result<Response<ResignResponse>, Status> {
        let candidate = self.candidate(request.into_inner().leader).await?;
        Ok(Response::new(ResignResponse { header: resign(&self.queue, candidate).await? }))
    }
}

impl ElectionService {
    /// Adds a key to the queue, unless it is there.
    async fn add_candidate(
        self,
        key: Bytes,
        lease: i64,
        value: Bytes,
    ) -> Result<Entered<impl FnOnce() + Send>, Status> {
        let put = Op::RequestPut(pb::PutRequest { key: key.clone(), value, lease, ..Default::default() });
        let get = Op::RequestRange(pb::RangeRequest { key: key.clone(), ..Default::default() });
        let entered = self.queue.txn_if_created_at(&key, 0, vec![put], vec![get]).await?;

        let header = entered.header;
        let earlier = if entered.succeeded { None } else { first_found(entered) };
        let created = earlier.as_ref().map_or(header.unwrap_or_default().revision, |kv| kv.create_revision);
        let candidate = Candidate { key, created, lease };
        let leave_on_drop = self.resign_when_dropped(candidate.clone());
        Ok(Entered { candidate, header, earlier_value: earlier.map(|kv| kv.value), leave_on_drop })
    }

    async fn candidate(&self, leader: Option<LeaderKey>) -> Result<Candidate, Status> {
        let LeaderKey { key, rev, lease, .. } =
            leader.ok_or_else(|| Status::unknown("\"leader\" field must be provided"))?;
        let lease = self.queue.session(lease).await?;
        Ok(Candidate { key, created: rev, lease })
    }

    async fn proclaim_as(&self, candidate: &Candidate, value: Bytes) -> Result<Option<pb::ResponseHeader>, Status> {
        let Candidate { key, created, lease } = candidate;
        let put = pb::PutRequest { key: key.clone(), value, lease: *lease, ..Default::default() };
        let done = self.queue.txn_if_created_at(key, *created, vec![Op::RequestPut(put)], vec![]).await?;
        if done.succeeded { Ok(done.header) } else { Err(Status::unknown("election: not leader")) }
    }

    fn resign_when_dropped(&self, candidate: Candidate) -> LeaveOnDrop<impl FnOnce() + Send + use<>> {
        let queue = self.queue.clone();
        LeaveOnDrop::new(move || {
            tokio::spawn(async move { resign(&queue, candidate).await });
        })
    }
}

async fn resign(queue: &WaitQueue, candidate: Candidate) -> Result<Option<pb::ResponseHeader>, Status> {
    let delete = pb::DeleteRangeRequest { key: candidate.key.clone(), ..Default::default() };
    let then = vec![Op::RequestDeleteRange(delete)];
    Ok(queue.txn_if_created_at(&candidate.key, candidate.created, then, vec![]).await?.header)
}

/// Streams each new leader and each value that a leader proclaims, until the observer disconnects.
async fn observe(
    queue: &WaitQueue,
    prefix: &Bytes,
    sender: &mpsc::Sender<Result<LeaderResponse, Status>>,
) -> Result<(), Status> {
    loop {
        let found = queue.range(by_creation(prefix)).await?;
        let header = found.header.unwrap_or_default();
        let (kv, at) = match found.kvs.into_iter().next() {
            Some(kv) => (kv, header.revision),
            None => {
                let kv = first_candidate(queue, prefix, header.revision).await?;
                let at = kv.mod_revision;
                (kv, at)
            }
        };
        let of = |revision| Some(pb::ResponseHeader { revision, ..header });
        let key = kv.key.clone();
        if sender.send(Ok(LeaderResponse { header: of(at), kv: Some(kv) })).await.is_err() {
            return Ok(());
        }
        let mut events = queue.watch(pb::WatchCreateRequest { start_revision: at + 1, key, ..Default::default() });
        'leader: loop {
            let response = next_response(&mut events).await?;
            if response.canceled {
                return Err(closed_early());
            }
            for event in response.events {
                let Some(kv) = event.kv.filter(|_| event.r#type == i32::from(EventType::Put)) else { break 'leader };
                let response = LeaderResponse { header: of(kv.mod_revision), kv: Some(kv) };
                if sender.send(Ok(response)).await.is_err() {
                    return Ok(());
                }
            }
        }
    }
}

/// Waits for the first candidate of an empty queue.
async fn first_candidate(queue: &WaitQueue, prefix: &Bytes, revision: i64) -> Result<mvccpb::KeyValue, Status> {
    let mut events = queue.watch(pb::WatchCreateRequest {
        filters: vec![pb::watch_create_request::FilterType::Nodelete.into()],
        start_revision: revision,
        range_end: end_of(prefix),
        key: prefix.clone(),
        ..Default::default()
    });
    let response = next_response(&mut events).await?;
    response.events.into_iter().find_map(|event| event.kv).ok_or_else(closed_early)
}

fn closed_early() -> Status {
    Status::unknown("election: observe closed early")
}

fn first_found(txn: pb::TxnResponse) -> Option<mvccpb::KeyValue> {
    match txn.responses.into_iter().next()?.response? {
        OpResponse::ResponseRange(found) => found.kvs.into_iter().next(),
        _ => None,
    }
}
