//! A fake etcd that supports only range reads.

use std::collections::BTreeMap;

use eyrie_api::mvccpb::KeyValue;
use eyrie_api::pb;
use eyrie_api::pb::kv_server::{Kv, KvServer};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};

type Answer<T> = Result<Response<T>, Status>;

/// The fake etcd's keys; if empty, it rejects the login.
#[derive(Default)]
pub(crate) struct Etcd(pub(crate) BTreeMap<String, Vec<u8>>);

impl Etcd {
    /// Starts on a free port; returns its address.
    pub(crate) async fn start(self) -> String {
        let listener = super::listener().await;
        let address = listener.local_addr().unwrap().to_string();
        let server = tonic::transport::Server::builder().add_service(KvServer::new(self));
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        address
    }
}

#[tonic::async_trait]
impl Kv for Etcd {
    type RangeStreamStream = tokio_stream::Empty<Result<pb::RangeStreamResponse, Status>>;

    async fn range(&self, request: Request<pb::RangeRequest>) -> Answer<pb::RangeResponse> {
        if self.0.is_empty() {
            return Err(Status::permission_denied("etcdserver: permission denied"));
        }
        let request = request.into_inner();
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let mut found = self.0.range(text(&request.key)..text(&request.range_end));
        // Return a single key per page, to test paging.
        let kvs = found.next().map(|(key, value)| KeyValue {
            key: key.clone().into(),
            value: value.clone().into(),
            ..KeyValue::default()
        });
        let more = found.next().is_some();
        Ok(Response::new(pb::RangeResponse { kvs: kvs.into_iter().collect(), more, ..Default::default() }))
    }

    async fn range_stream(&self, _: Request<pb::RangeRequest>) -> Answer<Self::RangeStreamStream> {
        Err(Status::unimplemented("an older etcd"))
    }

    async fn put(&self, _: Request<pb::PutRequest>) -> Answer<pb::PutResponse> {
        Err(Status::unimplemented("read only"))
    }

    async fn delete_range(&self, _: Request<pb::DeleteRangeRequest>) -> Answer<pb::DeleteRangeResponse> {
        Err(Status::unimplemented("read only"))
    }

    async fn txn(&self, _: Request<pb::TxnRequest>) -> Answer<pb::TxnResponse> {
        Err(Status::unimplemented("read only"))
    }

    async fn compact(&self, _: Request<pb::CompactionRequest>) -> Answer<pb::CompactionResponse> {
        Err(Status::unimplemented("read only"))
    }
}
