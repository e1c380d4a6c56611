//! Blocking gRPC calls to one member, for tests that stage a fault step by step.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use eyrie_api::pb::{self, kv_client::KvClient, lease_client::LeaseClient, maintenance_client::MaintenanceClient};
use tokio::runtime::Runtime;
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status};

use crate::place::Place;
use crate::store::Setup;

/// Longer than any time limit of the store, so that a failure shows the store's error.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause before a failed call is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A client of one member. It connects again after the member was restarted.
pub struct Caller {
    runtime: Runtime,
    channel: Channel,
}

impl Caller {
    /// Connects when first used, from the member's network.
    pub fn new(member: &Setup) -> Result<Caller> {
        Caller::at(&member.place, &member.endpoint())
    }

    /// A client of the member at `host:port` in this network.
    pub fn at(place: &Place, endpoint: &str) -> Result<Caller> {
        let runtime = place.runtime()?;
        let endpoint = Endpoint::from_shared(format!("http://{endpoint}"))?;
        let channel = runtime.block_on(async { endpoint.connect_lazy() });
        Ok(Caller { runtime, channel })
    }

    /// Makes any call, and returns its response.
    pub fn call<T, F>(&self, call: impl FnOnce(Channel) -> F) -> Result<T>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let call = call(self.channel.clone());
        let response = self.runtime.block_on(async { tokio::time::timeout(CALL_TIMEOUT, call).await });
        Ok(response.context("no response in time")??.into_inner())
    }

    /// Writes one key.
    pub fn put(&self, key: &str, value: &[u8]) -> Result<()> {
        self.txn(pb::TxnRequest { success: vec![put_op(key, value)], ..Default::default() }).map(drop)
    }

    /// Reads one key linearizably.
    pub fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        self.range(pb::RangeRequest { key: key.to_owned().into(), ..Default::default() })
    }

    /// Reads one key as this member has it, which needs no quorum.
    pub fn get_local(&self, key: &str) -> Result<Option<Vec<u8>>> {
        self.range(pb::RangeRequest { key: key.to_owned().into(), serializable: true, ..Default::default() })
    }

    /// Executes a transaction.
    pub fn txn(&self, txn: pb::TxnRequest) -> Result<pb::TxnResponse> {
        self.call(|channel| async { kv_client(channel).txn(txn).await })
    }

    /// The member's status.
    pub fn status(&self) -> Result<pb::StatusResponse> {
        self.call(|channel| async { MaintenanceClient::new(channel).status(pb::StatusRequest {}).await })
    }

    /// Asks this member, which must be the leader, to hand over.
    pub fn move_leader(&self, target_id: u64) -> Result<()> {
        let request = pb::MoveLeaderRequest { target_id };
        self.call(|channel| async move { MaintenanceClient::new(channel).move_leader(request).await }).map(drop)
    }

    /// The remaining TTL of a lease in seconds; -1 if it is gone.
    pub fn remaining_ttl_secs(&self, id: i64) -> Result<i64> {
        let request = pb::LeaseTimeToLiveRequest { id, keys: false };
        Ok(self.call(|channel| async move { LeaseClient::new(channel).lease_time_to_live(request).await })?.ttl)
    }

    fn range(&self, range: pb::RangeRequest) -> Result<Option<Vec<u8>>> {
        let mut response = self.call(|channel| async { kv_client(channel).range(range).await })?;
        Ok(response.kvs.pop().map(|kv| kv.value.into()))
    }
}

/// Repeats a call until it succeeds, as clients do. After `limit` it returns the last error.
pub fn retry<T>(limit: Duration, mut call: impl FnMut() -> Result<T>) -> Result<T> {
    let end = Instant::now() + limit;
    loop {
        match call() {
            Err(_) if Instant::now() < end => std::thread::sleep(RETRY_PAUSE),
            outcome => return outcome,
        }
    }
}

/// A put inside a transaction.
pub fn put_op(key: &str, value: &[u8]) -> pb::RequestOp {
    let put = pb::PutRequest { key: key.to_owned().into(), value: value.to_vec().into(), ..Default::default() };
    pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
}

/// A read of the keys from `key` up to `end` inside a transaction.
pub fn range_op(key: &str, end: &str) -> pb::RequestOp {
    let range = pb::RangeRequest { key: key.to_owned().into(), range_end: end.to_owned().into(), ..Default::default() };
    pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(range)) }
}

/// A deletion of the keys from `key` up to `end` inside a transaction.
pub fn delete_op(key: &str, end: &str) -> pb::RequestOp {
    let delete =
        pb::DeleteRangeRequest { key: key.to_owned().into(), range_end: end.to_owned().into(), ..Default::default() };
    pb::RequestOp { request: Some(pb::request_op::Request::RequestDeleteRange(delete)) }
}

fn kv_client(channel: Channel) -> KvClient<Channel> {
    KvClient::new(channel).max_decoding_message_size(usize::MAX)
}
