//! A member that reports its progress before it sends its history has not been restored.

use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use eyrie_api::pb::watch_server::{Watch, WatchServer};
use eyrie_api::pb::{PutRequest, ResponseHeader, WatchRequest, WatchResponse};
use eyrie_archive::ErrorKind;
use eyrie_archive::change::RevisionChanges;
use eyrie_archive::config::SourceConfig;
use eyrie_capture::watch::{ChangeStream, ResumePoint, SourceEvent, digest};
use eyrie_source::etcd::Source;
use eyrie_state::{ClusterId, Revision};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpListener;
use tonic::codegen::Service;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use crate::common::Etcd;

/// Responds to a watch only with progress notifications of this revision.
struct OnlyProgress(i64);

#[tonic::async_trait]
impl Watch for OnlyProgress {
    type WatchStream = BoxStream<'static, Result<WatchResponse, Status>>;

    async fn watch(&self, _: Request<Streaming<WatchRequest>>) -> Result<Response<Self::WatchStream>, Status> {
        let header = Some(ResponseHeader { revision: self.0, ..ResponseHeader::default() });
        let progress = WatchResponse { header, ..WatchResponse::default() };
        Ok(Response::new(stream::iter(vec![progress; 5]).map(Ok).chain(stream::pending()).boxed()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_stalled_or_behind_is_asked_again() {
    let mut etcd = Etcd::start().await;
    let known = write_known_revision(&mut etcd).await;
    let next = put(&mut etcd).await.revision;

    for (revision, watches) in [(next, 2), (known.revision.0 - 1, 5)] {
        let mut changes = follow(&start_proxy(&etcd, revision, watches).await, &known).await;
        assert_eq!(receive(&mut changes).await.unwrap().revision, Revision(next));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_never_sends_the_known_revision_has_another_history() {
    let mut etcd = Etcd::start().await;
    let known = write_known_revision(&mut etcd).await;

    let mut changes = follow(&start_proxy(&etcd, known.revision.0, u32::MAX).await, &known).await;
    assert_eq!(receive(&mut changes).await.unwrap_err().kind, ErrorKind::HistoryReplaced);
}

async fn put(etcd: &mut Etcd) -> ResponseHeader {
    etcd.kv.put(PutRequest { key: "key".into(), ..PutRequest::default() }).await.unwrap().into_inner().header.unwrap()
}

async fn write_known_revision(etcd: &mut Etcd) -> ResumePoint {
    let first = put(etcd).await;
    let start = ResumePoint { cluster: ClusterId(first.cluster_id), revision: Revision(first.revision), digest: None };
    put(etcd).await;

    let second = receive(&mut follow(&etcd.endpoint, &start).await).await.unwrap();
    ResumePoint { revision: second.revision, digest: Some(digest(&second)), ..start }
}

async fn follow(endpoint: &str, from: &ResumePoint) -> ChangeStream {
    let config = SourceConfig { endpoints: vec![endpoint.to_owned()], ..SourceConfig::default() };
    ChangeStream::follow(&Source::connect(&config).await.unwrap(), from.clone(), None)
}

async fn receive(changes: &mut ChangeStream) -> eyrie_archive::Result<RevisionChanges> {
    loop {
        if let SourceEvent::Revisions(mut revisions) = changes.next().await? {
            return Ok(revisions.remove(0));
        }
    }
}

/// Passes all calls to etcd, except the first `watches` watches, which get only the progress to `revision`.
async fn start_proxy(etcd: &Etcd, revision: i64, watches: u32) -> String {
    let upstream = Channel::from_shared(etcd.endpoint.clone()).unwrap().connect_lazy();
    let watch_count = Arc::new(AtomicU32::new(0));
    let service = hyper::service::service_fn(move |request: hyper::Request<Incoming>| {
        let is_stalled =
            request.uri().path().ends_with("/Watch") && watch_count.fetch_add(1, Ordering::Relaxed) < watches;
        let mut upstream = upstream.clone();
        async move {
            if is_stalled {
                return WatchServer::new(OnlyProgress(revision)).call(request).await;
            }
            poll_fn(|context| upstream.poll_ready(context)).await.unwrap();
            Ok::<_, Infallible>(upstream.call(request.map(tonic::body::Body::new)).await.unwrap())
        }
    });

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(server.serve_connection(TokioIo::new(socket), service.clone()));
        }
    });
    endpoint
}
