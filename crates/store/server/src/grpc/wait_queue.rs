//! A queue of keys under one prefix, for locks and elections: the owner of the first key has the lock, or is the
//! leader.
//!
//! Locks and elections are built from keys, leases and watches, so they call the same services as clients do,
//! in-process. Like in etcd, their errors have the code `Unknown` and the original text.

use std::sync::Arc;

use bytes::Bytes;
use eyrie_api::pb;
use eyrie_api::pb::lease_server::Lease;
use tokio_stream::StreamExt;
use tonic::{Code, Request, Status};

use crate::grpc::{KvService, LeaseService};
use crate::store::Store;
use crate::watch::{WatchService, WatchStream};

/// TTL of the lease for callers that give none, in seconds (etcd's figure). Only the caller can keep it alive.
const SESSION_TTL_SECS: i64 = 60;

/// The services that a queue needs. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct WaitQueue {
    kv: KvService,
    lease: Arc<LeaseService>,
    watch: WatchService<Store>,
}

/// A watch on one key or prefix, in-process.
pub(crate) type Events = WatchStream<Store, tokio_stream::Empty<Result<pb::WatchRequest, Status>>>;

/// The prefix of all keys in the queue with this name.
pub(crate) fn prefix(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

/// The key of a lease in the queue. Negative ids are formatted as in Go: a minus sign and the magnitude.
pub(crate) fn queue_key(prefix: &Bytes, lease: i64) -> Bytes {
    let sign = if lease < 0 { "-" } else { "" };
    let number = format!("{sign}{:x}", lease.unsigned_abs());
    [prefix, number.as_bytes()].concat().into()
}

/// Converts an error as etcd's in-process client does. `Unavailable` is kept, since clients retry after it.
pub(crate) fn unknown(status: Status) -> Status {
    match status.code() {
        Code::Cancelled | Code::DeadlineExceeded | Code::Unavailable => status,
        _ => Status::unknown(status.message()),
    }
}

impl WaitQueue {
    pub(crate) fn new(kv: KvService, lease: Arc<LeaseService>, watch: WatchService<Store>) -> Self {
        Self { kv, lease, watch }
    }

    /// Returns the given lease, or grants a new one.
    pub(crate) async fn session(&self, lease: i64) -> Result<i64, Status> {
        if lease != 0 {
            return Ok(lease);
        }
        let request = pb::LeaseGrantRequest { ttl: SESSION_TTL_SECS, id: 0 };
        let granted = self.lease.lease_grant(Request::new(request)).await.map_err(unknown)?;
        Ok(granted.into_inner().id)
    }

    /// Runs `then` if the key has this create revision (0: does not exist), otherwise `or`.
    pub(crate) async fn txn_if_created_at(
        &self,
        key: &Bytes,
        revision: i64,
        then: Vec<pb::request_op::Request>,
        or: Vec<pb::request_op::Request>,
    ) -> Result<pb::TxnResponse, Status> {
        let compare = pb::Compare {
            result: pb::compare::CompareResult::Equal.into(),
            target: pb::compare::CompareTarget::Create.into(),
            key: key.clone(),
            target_union: Some(pb::compare::TargetUnion::CreateRevision(revision)),
            ..Default::default()
        };
        let ops = |ops: Vec<_>| ops.into_iter().map(|op| pb::RequestOp { request: Some(op) }).collect();
        let request = pb::TxnRequest { compare: vec![compare], success: ops(then), failure: ops(or) };
        self.kv.txn(request).await.map_err(unknown)
    }

    pub(crate) async fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse, Status> {
        self.kv.range(request).await.map_err(unknown)
    }

    pub(crate) async fn delete(&self, key: Bytes) -> Result<pb::DeleteRangeResponse, Status> {
        let request = pb::DeleteRangeRequest { key, ..Default::default() };
        self.kv.delete_range(request).await.map_err(unknown)
    }

    /// Returns when the queue has no key with this create revision or an older one.
    pub(crate) async fn wait_for_earlier(&self, prefix: &Bytes, revision: i64) -> Result<(), Status> {
        let last_before = pb::RangeRequest {
            sort_order: pb::range_request::SortOrder::Descend.into(),
            max_create_revision: revision,
            ..by_creation(prefix)
        };
        loop {
            let found = self.range(last_before.clone()).await?;
            let Some(kv) = found.kvs.into_iter().next() else { return Ok(()) };
            let now = found.header.unwrap_or_default().revision;
            let mut events = self.watch(pb::WatchCreateRequest {
                filters: vec![pb::watch_create_request::FilterType::Noput.into()],
                start_revision: now,
                key: kv.key,
                ..Default::default()
            });
            // Any delete, or a compaction that overtook this watch: check again.
            next_response(&mut events).await?;
        }
    }

    /// Starts an in-process watch.
    pub(crate) fn watch(&self, request: pb::WatchCreateRequest) -> Events {
        let mut events = self.watch.inside();
        events.create(request);
        events
    }
}

/// The next response with events, or the one that cancels the watch.
pub(crate) async fn next_response(events: &mut Events) -> Result<pb::WatchResponse, Status> {
    while let Some(frame) = events.next().await {
        let response = frame.map_err(unknown)?.into_message();
        if response.canceled || !response.events.is_empty() {
            return Ok(response);
        }
    }
    Err(Status::unknown("lost watcher waiting for delete"))
}

/// A request for the key of the queue with the lowest create revision; with reversed order, the highest.
pub(crate) fn by_creation(prefix: &Bytes) -> pb::RangeRequest {
    pb::RangeRequest {
        key: prefix.clone(),
        range_end: end_of(prefix),
        limit: 1,
        sort_order: pb::range_request::SortOrder::Ascend.into(),
        sort_target: pb::range_request::SortTarget::Create.into(),
        ..Default::default()
    }
}

/// The range end for all keys with this prefix, which ends with a slash.
pub(crate) fn end_of(prefix: &Bytes) -> Bytes {
    let (last, start) = prefix.split_last().expect("a prefix ends with a slash");
    [start, &[last + 1]].concat().into()
}

/// Adds a caller's key to a queue in a task of its own. If the caller disconnects meanwhile, the write still takes effect;
/// the task's result is then dropped, and with it the [`LeaveOnDrop`] in it.
pub(crate) async fn enter<T: Send + 'static>(
    entering: impl Future<Output = Result<T, Status>> + Send + 'static,
) -> Result<T, Status> {
    tokio::spawn(entering).await.map_err(|cause| Status::unknown(cause.to_string()))?
}

/// Leaves the queue when dropped, for callers that disconnect while they wait.
pub(crate) struct LeaveOnDrop<F: FnOnce() + Send>(Option<F>);

impl<F: FnOnce() + Send> LeaveOnDrop<F> {
    pub(crate) fn new(leave: F) -> Self {
        Self(Some(leave))
    }

    /// Keeps the position in the queue.
    pub(crate) fn disarm(mut self) {
        self.0 = None;
    }
}

impl<F: FnOnce() + Send> Drop for LeaveOnDrop<F> {
    fn drop(&mut self) {
        if let Some(leave) = self.0.take() {
            leave();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_keys_are_formatted_as_in_go() {
        let prefix = prefix(b"my");
        assert_eq!(queue_key(&prefix, 0x694d_7fff), "my/694d7fff");
        assert_eq!(queue_key(&prefix, -5), "my/-5");
        assert_eq!(queue_key(&prefix, i64::MIN), "my/-8000000000000000");
        assert_eq!(end_of(&prefix), "my0");
    }
}
