//! Service `KV`.

use std::time::Instant;

use eyrie_api::pb;
use eyrie_state::{Command, CommandResponse, RequestError, Revision, validate};
use tonic::{Request, Response, Status};

use crate::convert;
use crate::errors::ServeError;
use crate::grpc::range_stream::RangeMessages;
use crate::store::Store;
use crate::telemetry::metrics::RequestKind;

/// See the module.
#[derive(Debug, Clone)]
pub(crate) struct KvService {
    pub(crate) store: Store,
}

impl KvService {
    pub(crate) fn range(
        &self,
        request: pb::RangeRequest,
    ) -> impl Future<Output = Result<pb::RangeResponse, Status>> + Send + use<'_> {
        // Converted here, so that the future does not contain the request.
        let serializable = request.serializable;
        let range = convert::range(request);
        async move {
            let range = range.as_ref().map_err(Clone::clone)?;
            if !serializable {
                self.store.refuse_if_learner()?;
            }
            let begun = Instant::now();
            let read = async {
                if !serializable {
                    self.store.linearize().await?;
                }
                self.store.serve_range(range).await
            };
            let answered = read.await;
            self.completed(RequestKind::Range, answered.is_ok(), begun);
            let (revision, answer) = answered?;
            Ok(convert::range_response(self.store.header(revision), answer))
        }
    }

    pub(crate) fn put(
        &self,
        request: pb::PutRequest,
    ) -> impl Future<Output = Result<pb::PutResponse, Status>> + Send + use<'_> {
        // Proposed here, so that the future does not contain the request.
        let proposed = convert::put(request).map(|put| self.store.propose(Command::Put(put)));
        async move {
            let (revision, answer) = proposed?.await?;
            let CommandResponse::Put { prev } = answer else { return Err(mismatch("put")) };
            let header = Some(self.store.header(revision));
            Ok(pb::PutResponse { header, prev_kv: prev.map(convert::key_value) })
        }
    }

    pub(crate) async fn delete_range(
        &self,
        request: pb::DeleteRangeRequest,
    ) -> Result<pb::DeleteRangeResponse, Status> {
        let delete = convert::delete_range(request)?;
        let (revision, answer) = self.store.propose(Command::DeleteRange(delete)).await?;
        let CommandResponse::DeleteRange { deleted, prev } = answer else { return Err(mismatch("delete")) };
        let header = Some(self.store.header(revision));
        let prev_kvs = prev.into_iter().map(convert::key_value).collect();
        Ok(pb::DeleteRangeResponse { header, deleted, prev_kvs })
    }

    pub(crate) async fn txn(&self, request: pb::TxnRequest) -> Result<pb::TxnResponse, Status> {
        let serializable = only_serializable(&request);
        let txn = convert::txn(request, self.store.txn_ops_max())?;
        validate::txn(&txn, self.store.txn_ops_max()).map_err(ServeError::from)?;
        let (revision, answer) = if txn.is_read_only() {
            let begun = Instant::now();
            let current = if serializable { Ok(()) } else { self.store.linearize().await };
            let answered = match current {
                Ok(()) => self.store.serve_read_txn(&txn).await,
                Err(error) => Err(error),
            };
            self.completed(RequestKind::ReadonlyTxn, answered.is_ok(), begun);
            answered?
        } else {
            let (revision, answer) = self.store.propose(Command::Txn(txn)).await?;
            let CommandResponse::Txn(answer) = answer else { return Err(mismatch("transaction")) };
            (revision, answer)
        };
        Ok(convert::txn_response(self.store.header(revision), answer))
    }

    fn completed(&self, kind: RequestKind, success: bool, begun: Instant) {
        self.store.metrics().requests.completed(kind, success, begun.elapsed());
    }

    async fn compact(&self, request: pb::CompactionRequest) -> Result<pb::CompactionResponse, Status> {
        let pb::CompactionRequest { revision, physical } = request;
        if revision < 0 {
            return Err(ServeError::from(RequestError::Compacted).into());
        }
        let (at, _) = self.store.propose(Command::Compact { revision: Revision(revision) }).await?;
        if physical {
            self.store.compaction_finished().await;
        }
        Ok(pb::CompactionResponse { header: Some(self.store.header(at)) })
    }
}

#[tonic::async_trait]
impl pb::kv_server::Kv for KvService {
    type RangeStreamStream = RangeMessages;

    async fn range(&self, request: Request<pb::RangeRequest>) -> Result<Response<pb::RangeResponse>, Status> {
        Ok(Response::new(self.range(request.into_inner()).await?))
    }

    async fn range_stream(&self, request: Request<pb::RangeRequest>) -> Result<Response<RangeMessages>, Status> {
        Ok(Response::new(self.stream(request.into_inner()).await?))
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        Ok(Response::new(self.put(request.into_inner()).await?))
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        Ok(Response::new(self.delete_range(request.into_inner()).await?))
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
        Ok(Response::new(self.txn(request.into_inner()).await?))
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        Ok(Response::new(self.compact(request.into_inner()).await?))
    }
}

/// Whether all operations are serializable ranges, which need no other member.
fn only_serializable(request: &pb::TxnRequest) -> bool {
    let op = |op: &pb::RequestOp| match &op.request {
        Some(pb::request_op::Request::RequestRange(range)) => range.serializable,
        _ => false,
    };
    request.success.iter().chain(&request.failure).all(op)
}

/// The store returned a response of another type: a bug, reported as an internal error.
fn mismatch(what: &str) -> Status {
    Status::internal(format!("etcdserver: a {what} returned an unexpected response type"))
}
