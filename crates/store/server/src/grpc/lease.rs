//! Service `Lease`.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use eyrie_api::pb;
use eyrie_basics::UnixMillis;
use eyrie_state::auth::LeaseAccess;
use eyrie_state::{Command, CommandResponse, LeaseId, RequestError};
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status, Streaming};

use crate::cluster::lease_calls::LeaseCall;
use crate::errors::ServeError;
use crate::limits::LEASE_TTL_SECS_MAX;
use crate::store::Store;

/// See the module.
#[derive(Debug)]
pub(crate) struct LeaseService {
    store: Store,
    ids: Arc<LeaseIdGenerator>,
}

impl LeaseService {
    pub(crate) fn new(store: Store) -> Self {
        let ids = Arc::new(LeaseIdGenerator::new(store.identity().member.0));
        Self { store, ids }
    }

    /// This service for another caller.
    pub(crate) fn with(&self, store: Store) -> Self {
        Self { store, ids: self.ids.clone() }
    }
}

type KeepAlives = Pin<Box<dyn Stream<Item = Result<pb::LeaseKeepAliveResponse, Status>> + Send>>;

#[tonic::async_trait]
impl pb::lease_server::Lease for LeaseService {
    type LeaseKeepAliveStream = KeepAlives;

    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
        let pb::LeaseGrantRequest { ttl, id } = request.into_inner();
        if ttl > LEASE_TTL_SECS_MAX {
            return Err(ServeError::from(RequestError::LeaseTtlTooLarge).into());
        }
        let id = LeaseId(if id == 0 { self.ids.next() } else { id });
        let ttl_secs = ttl.max(self.store.lease_ttl_secs_min());
        let (revision, answer) = self.store.propose(Command::LeaseGrant { id, ttl_secs }).await?;
        let CommandResponse::LeaseGrant { id, ttl_secs } = answer else {
            return Err(Status::internal("etcdserver: a grant returned an unexpected response type"));
        };
        self.store.metrics().lease.granted.inc();
        self.store.metrics().lease.ttl.observe(ttl_secs as f64);
        let header = Some(self.store.header(revision));
        Ok(Response::new(pb::LeaseGrantResponse { header, id: id.0, ttl: ttl_secs, error: String::new() }))
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
        let id = LeaseId(request.into_inner().id);
        let (revision, _) = self.store.propose(Command::LeaseRevoke { id }).await?;
        self.store.metrics().lease.revoked.inc();
        Ok(Response::new(pb::LeaseRevokeResponse { header: Some(self.store.header(revision)) }))
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let store = self.store.clone();
        let answers = request.into_inner().then(move |request| {
            let store = store.clone();
            async move {
                let id = request?.id;
                // Without the lock of the state where possible: a long command must not delay renewals.
                if store.shared().authenticator.is_on() {
                    store.read(|state| store.permit_lease(state, LeaseId(id), LeaseAccess::Change))?;
                }
                let header = store.header(store.shared().progress.revision());
                let times = store.lease_times(LeaseId(id), LeaseCall::Renew).await?;
                let ttl = times.map_or(0, |times| times.remaining.as_secs());
                if ttl > 0 {
                    store.metrics().lease.renewed.inc();
                }
                let ttl = i64::try_from(ttl).unwrap_or(i64::MAX);
                Ok(pb::LeaseKeepAliveResponse { header: Some(header), id, ttl })
            }
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
        let pb::LeaseTimeToLiveRequest { id, keys: with_keys } = request.into_inner();
        let times = self.store.lease_times(LeaseId(id), LeaseCall::TimeToLive).await?;
        let what = if with_keys { LeaseAccess::ListKeys } else { LeaseAccess::ReadTtl };
        let known = self.store.read(|state| {
            self.store.permit_lease(state, LeaseId(id), what)?;
            Ok::<_, ServeError>(state.lease(LeaseId(id)).map(|lease| {
                let keys: Vec<Bytes> =
                    if with_keys { lease.keys().map(Bytes::copy_from_slice).collect() } else { Vec::new() };
                (lease.ttl_secs, keys)
            }))
        })?;
        let header = Some(self.store.header(self.store.revision()));
        let response = match (known, times) {
            (Some((granted_ttl, keys)), Some(times)) => pb::LeaseTimeToLiveResponse {
                header,
                id,
                ttl: i64::try_from(times.remaining.as_secs()).unwrap_or(i64::MAX),
                granted_ttl,
                keys,
            },
            _ => pb::LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() },
        };
        Ok(Response::new(response))
    }

    async fn lease_leases(
        &self,
        _: Request<pb::LeaseLeasesRequest>,
    ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
        let mut ids = self.store.lessor().with(|clock, _| clock.by_expiry());
        // Lists only leases that the caller may see.
        self.store.read(|state| ids.retain(|id| self.store.permit_lease(state, *id, LeaseAccess::ListKeys).is_ok()));
        let leases = ids.into_iter().map(|id| pb::LeaseStatus { id: id.0 }).collect();
        let header = Some(self.store.header(self.store.revision()));
        Ok(Response::new(pb::LeaseLeasesResponse { header, leases }))
    }
}

/// Generates lease ids as etcd does: 2 bytes of the member's id, 40 bits of the clock at start, and a counter;
/// positive.
#[derive(Debug)]
struct LeaseIdGenerator(AtomicU64);

impl LeaseIdGenerator {
    fn new(member: u64) -> Self {
        let millis = UnixMillis::now().unsigned();
        let low_bits = 48;
        let suffix = (millis << 8) & ((1 << low_bits) - 1);
        Self(AtomicU64::new((member << low_bits) | suffix))
    }

    fn next(&self) -> i64 {
        let id = self.0.fetch_add(1, Ordering::Relaxed).wrapping_add(1) & (i64::MAX as u64);
        if id == 0 { self.next() } else { id as i64 }
    }
}
