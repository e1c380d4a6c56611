//! A large range is read completely, from servers with and without streams.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use eyrie_api::client::{Address, Client, Config};
use eyrie_api::mvccpb::KeyValue;
use eyrie_api::pb::kv_server::{Kv, KvServer};
use eyrie_api::pb::{self, RangeRequest, RangeResponse, RangeStreamResponse};
use eyrie_tls::{Tls, TlsFiles};
use tokio_stream::Stream;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};

const REVISION: i64 = 7;
const KEYS: usize = 1000;
/// Pairs in a message of a stream.
const MESSAGE: usize = 90;

/// How the server's streams end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Streams {
    Unknown,
    Complete,
    /// After three messages.
    Broken,
}

#[derive(Clone)]
struct Server {
    keys: Arc<BTreeMap<Vec<u8>, Vec<u8>>>,
    streams: Streams,
    pages: Arc<AtomicUsize>,
    opened: Arc<AtomicUsize>,
}

impl Server {
    /// Everything in the range, at the only revision.
    fn found(&self, request: &RangeRequest) -> Result<Vec<KeyValue>, Status> {
        if ![0, REVISION].contains(&request.revision) {
            return Err(Status::out_of_range("etcdserver: mvcc: required revision has been compacted"));
        }
        let range = self.keys.range(request.key.to_vec()..request.range_end.to_vec());
        let pair = |(key, value): (&Vec<u8>, &Vec<u8>)| KeyValue {
            key: key.clone().into(),
            value: value.clone().into(),
            ..KeyValue::default()
        };
        Ok(range.map(pair).collect())
    }
}

#[tonic::async_trait]
impl Kv for Server {
    type RangeStreamStream = Pin<Box<dyn Stream<Item = Result<RangeStreamResponse, Status>> + Send>>;

    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        self.pages.fetch_add(1, Ordering::Relaxed);
        let request = request.into_inner();
        let mut kvs = self.found(&request)?;
        let count = kvs.len();
        let limit = request.limit as usize;
        kvs.truncate(limit);
        let header = Some(pb::ResponseHeader { revision: REVISION, ..Default::default() });
        Ok(Response::new(RangeResponse { header, more: count > limit, count: count as i64, kvs }))
    }

    async fn range_stream(&self, request: Request<RangeRequest>) -> Result<Response<Self::RangeStreamStream>, Status> {
        if self.streams == Streams::Unknown {
            return Err(Status::unimplemented("unknown method RangeStream for service etcdserverpb.KV"));
        }
        self.opened.fetch_add(1, Ordering::Relaxed);
        let request = request.into_inner();
        assert_eq!(request.revision, REVISION, "the first page has fixed it");
        let kvs = self.found(&request)?;
        let parts = kvs.chunks(MESSAGE).map(|kvs| RangeResponse { kvs: kvs.to_vec(), ..Default::default() });
        let mut messages: Vec<_> = parts.map(|part| Ok(RangeStreamResponse { range_response: Some(part) })).collect();
        if self.streams == Streams::Broken && messages.len() > 3 {
            messages.truncate(3);
            messages.push(Err(Status::unavailable("etcdserver: server stopped")));
        } else if let Some(Ok(RangeStreamResponse { range_response: Some(last) })) = messages.last_mut() {
            last.header = Some(pb::ResponseHeader { revision: REVISION, ..Default::default() });
        }
        Ok(Response::new(Box::pin(tokio_stream::iter(messages))))
    }

    async fn put(&self, _: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn delete_range(
        &self,
        _: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn txn(&self, _: Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn compact(&self, _: Request<pb::CompactionRequest>) -> Result<Response<pb::CompactionResponse>, Status> {
        Err(Status::unimplemented(""))
    }
}

/// Reads a range from such a server. Returns its keys, and the numbers of pages and streams that it took.
async fn read(
    streams: Streams,
    value_len: usize,
    request: RangeRequest,
) -> Result<(Vec<Vec<u8>>, usize, usize), String> {
    let keys = (0..KEYS).map(|n| (format!("{n:04}").into_bytes(), vec![b'v'; value_len]));
    let keys = Arc::new(keys.collect());
    let server = Server { keys, streams, pages: Arc::default(), opened: Arc::default() };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = Address::new(listener.local_addr().unwrap().to_string());
    let serving = tonic::transport::Server::builder().add_service(KvServer::new(server.clone()));
    tokio::spawn(serving.serve_with_incoming(TcpListenerStream::new(listener)));
    let tls = Tls::read(&TlsFiles { insecure_transport: true, ..TlsFiles::default() }).unwrap();
    let client = Client::new(Config::new(vec![address], tls)).await.unwrap();
    let mut reader = client.read_range(None, request);
    let mut found = Vec::new();
    while let Some(kvs) = reader.next().await.map_err(|error| error.text())? {
        assert!(!kvs.is_empty());
        found.extend(kvs.into_iter().map(|kv| kv.key.to_vec()));
    }
    assert_eq!((reader.revision(), reader.count()), (REVISION, found.len() as i64));
    Ok((found, server.pages.load(Ordering::Relaxed), server.opened.load(Ordering::Relaxed)))
}

fn range(from: &'static str, to: &'static str) -> RangeRequest {
    RangeRequest { key: from.into(), range_end: to.into(), ..RangeRequest::default() }
}

fn keys(numbers: std::ops::Range<usize>) -> Vec<Vec<u8>> {
    numbers.map(|n| format!("{n:04}").into_bytes()).collect()
}

#[tokio::test]
async fn a_large_range_is_one_page_and_one_stream() {
    let (found, pages, streams) = read(Streams::Complete, 9, range("0", "1")).await.unwrap();
    assert_eq!((found, pages, streams), (keys(0..KEYS), 1, 1));
}

#[tokio::test]
async fn a_small_range_is_one_page() {
    let (found, pages, streams) = read(Streams::Complete, 9, range("0005", "0015")).await.unwrap();
    assert_eq!((found, pages, streams), (keys(5..15), 1, 0));
    assert_eq!(read(Streams::Complete, 9, range("5", "6")).await.unwrap().0, keys(0..0));
}

#[tokio::test]
async fn a_server_without_streams_returns_pages_adapted_to_the_values() {
    let (found, pages, streams) = read(Streams::Unknown, 9, range("0", "1")).await.unwrap();
    assert_eq!((found, pages, streams), (keys(0..KEYS), 2, 0));
    let (found, pages, _) = read(Streams::Unknown, 100_000, range("0", "1")).await.unwrap();
    assert_eq!((found, pages), (keys(0..KEYS), 91), "after a hundred, ten at a time");
}

#[tokio::test]
async fn reading_continues_after_a_broken_stream() {
    let (found, pages, streams) = read(Streams::Broken, 9, range("0", "1")).await.unwrap();
    assert_eq!(found, keys(0..KEYS));
    assert!(pages <= 4 && streams <= 4, "{pages} pages, {streams} streams");
}

#[tokio::test]
async fn a_compacted_revision_is_an_error() {
    let error = read(Streams::Complete, 9, RangeRequest { revision: 3, ..range("0", "1") }).await.unwrap_err();
    assert_eq!(error, "etcdserver: mvcc: required revision has been compacted");
}
