//! Service `v3lockpb.Lock`: each lock has a queue of keys, and the owner of the first key has the lock.

use bytes::Bytes;
use eyrie_api::pb;
use eyrie_api::pb::request_op::Request as Op;
use eyrie_api::pb::response_op::Response as OpResponse;
use eyrie_api::v3lockpb::lock_server::Lock;
use eyrie_api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use tonic::{Request, Response, Status};

use crate::grpc::wait_queue::{LeaveOnDrop, WaitQueue, by_creation, enter, prefix, queue_key};

/// Grants locks in the order of their requests.
#[derive(Debug, Clone)]
pub(crate) struct LockService {
    pub(crate) queue: WaitQueue,
}

#[tonic::async_trait]
impl Lock for LockService {
    /// Returns when the caller has the lock. If the caller disconnects before, its key is deleted.
    async fn lock(&self, request: Request<LockRequest>) -> Result<Response<LockResponse>, Status> {
        let LockRequest { name, lease } = request.into_inner();
        let lease = self.queue.session(lease).await?;
        let prefix = prefix(&name);
        let key = queue_key(&prefix, lease);
        let (entered, leave_on_drop) = enter(add_key(self.queue.clone(), prefix.clone(), key.clone(), lease)).await?;

        // A lease that is already in the queue keeps its position.
        let own_revision = match created_in(&entered, 0) {
            Some(revision) if !entered.succeeded => revision,
            _ => entered.header.unwrap_or_default().revision,
        };
        if created_in(&entered, 1).is_none_or(|owner| owner == own_revision) {
            leave_on_drop.into_iter().for_each(LeaveOnDrop::disarm);
            return Ok(Response::new(LockResponse { header: entered.header, key }));
        }

        let found = async {
            self.queue.wait_for_earlier(&prefix, own_revision - 1).await?;
            self.queue.range(pb::RangeRequest { key: key.clone(), ..Default::default() }).await
        };
        let found = found.await;
        if found.is_err() {
            // Delete the key before the response: the caller may retry at once with the same lease, and must not find
            // this key.
            let _ = self.queue.delete(key.clone()).await;
        }
        leave_on_drop.into_iter().for_each(LeaveOnDrop::disarm);
        let found = found?;
        if found.kvs.is_empty() {
            return Err(Status::unknown("mutex: session is expired"));
        }
        Ok(Response::new(LockResponse { header: found.header, key }))
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> Result<Response<UnlockResponse>, Status> {
        let deleted = self.queue.delete(request.into_inner().key).await?;
        Ok(Response::new(UnlockResponse { header: deleted.header }))
    }
}

/// Adds a key to the queue, unless it is there. An owner that locks again and disconnects keeps the lock.
async fn add_key(
    queue: WaitQueue,
    prefix: Bytes,
    key: Bytes,
    lease: i64,
) -> Result<(pb::TxnResponse, Option<LeaveOnDrop<impl FnOnce() + Send>>), Status> {
    let put = Op::RequestPut(pb::PutRequest { key: key.clone(), lease, ..Default::default() });
    let get = Op::RequestRange(pb::RangeRequest { key: key.clone(), ..Default::default() });
    let owner = Op::RequestRange(by_creation(&prefix));
    let entered = queue.txn_if_created_at(&key, 0, vec![put, owner.clone()], vec![get, owner]).await?;

    let had_lock = !entered.succeeded && created_in(&entered, 0) == created_in(&entered, 1);
    let leave = move || {
        tokio::spawn(async move { queue.delete(key).await });
    };
    Ok((entered, (!had_lock).then(|| LeaveOnDrop::new(leave))))
}

/// The create revision of the first pair that an operation returned.
fn created_in(txn: &pb::TxnResponse, operation: usize) -> Option<i64> {
    match txn.responses.get(operation)?.response.as_ref()? {
        OpResponse::ResponseRange(found) => found.kvs.first().map(|kv| kv.create_revision),
        _ => None,
    }
}
