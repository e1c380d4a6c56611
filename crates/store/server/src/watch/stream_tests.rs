//! Tests requests and exact responses of one stream.

use std::time::Duration;

use bytes::Bytes;
use eyrie_api::{mvccpb, pb};
use eyrie_state::{Op, Revision};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::watch::fake::{Fake, delete, put};
use crate::watch::hub::Bounds;
use crate::watch::stream::{WatchSettings, WatchStream};
use crate::watch::*;

const SETTINGS: WatchSettings = WatchSettings { progress_interval: Duration::from_secs(600), fragment_bytes: 2 << 20 };

type Requests = ReceiverStream<Result<pb::WatchRequest, Status>>;

/// A client: its requests, and the responses that it received.
struct Client {
    sender: Option<mpsc::Sender<Result<pb::WatchRequest, Status>>>,
    stream: WatchStream<Fake, Requests>,
}

impl Client {
    fn new(fake: &Fake) -> Self {
        Self::with(fake, SETTINGS)
    }

    fn with(fake: &Fake, settings: WatchSettings) -> Self {
        let (sender, requests) = mpsc::channel(1000);
        let stream = WatchStream::new(fake.hub.clone(), fake.clone(), settings, Some(ReceiverStream::new(requests)));
        Self { sender: Some(sender), stream }
    }

    async fn send(&self, request: pb::watch_request::RequestUnion) {
        let request = pb::WatchRequest { request_union: Some(request) };
        self.sender.as_ref().unwrap().send(Ok(request)).await.unwrap();
    }

    async fn create(&mut self, request: pb::WatchCreateRequest) -> pb::WatchResponse {
        self.send(pb::watch_request::RequestUnion::CreateRequest(request)).await;
        self.receive().await
    }

    async fn cancel(&self, watch_id: i64) {
        self.send(pb::watch_request::RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id })).await;
    }

    async fn progress(&self) {
        self.send(pb::watch_request::RequestUnion::ProgressRequest(pb::WatchProgressRequest {})).await;
    }

    async fn receive(&mut self) -> pb::WatchResponse {
        let response = tokio::time::timeout(Duration::from_secs(60), self.stream.next()).await;
        response.expect("a response").expect("the stream continues").expect("no error").into_message()
    }

    async fn expect_nothing(&mut self) {
        let response = tokio::time::timeout(Duration::from_millis(30), self.stream.next()).await;
        assert!(response.is_err(), "unexpected: {response:?}");
    }
}

fn key(key: &str) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: Bytes::copy_from_slice(key.as_bytes()), ..Default::default() }
}

fn range(from: &str, to: &'static [u8]) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { range_end: Bytes::from_static(to), ..key(from) }
}

fn revision(response: &pb::WatchResponse) -> i64 {
    response.header.as_ref().unwrap().revision
}

/// Formats events as `P key=value@mod` or `D key@mod`, with `<value` for the previous pair.
fn lines(response: &pb::WatchResponse) -> Vec<String> {
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let line = |event: &mvccpb::Event| {
        let kv = event.kv.as_ref().unwrap();
        let prev = event.prev_kv.as_ref().map_or(String::new(), |prev| format!("<{}", text(&prev.value)));
        match event.r#type {
            0 => format!("P {}={}@{}{prev}", text(&kv.key), text(&kv.value), kv.mod_revision),
            _ => {
                assert_eq!((kv.version, kv.create_revision, kv.value.len()), (0, 0, 0));
                format!("D {}@{}{prev}", text(&kv.key), kv.mod_revision)
            }
        }
    };
    response.events.iter().map(line).collect()
}

#[tokio::test]
async fn a_watch_without_start_revision_receives_later_events() {
    let fake = Fake::new();
    fake.put("a", "0");
    let mut client = Client::new(&fake);
    let created = client.create(key("a")).await;
    assert_eq!((created.created, created.canceled, created.watch_id, revision(&created)), (true, false, 0, 2));
    assert_eq!(created.header.unwrap().cluster_id, 10);
    client.expect_nothing().await;
    fake.put("b", "x");
    fake.put("a", "1");
    let response = client.receive().await;
    assert_eq!((response.watch_id, revision(&response), response.created), (0, 4, false));
    assert_eq!(lines(&response), ["P a=1@4"]);
    fake.delete("a");
    assert_eq!(lines(&client.receive().await), ["D a@5"]);
    client.expect_nothing().await;
}

#[tokio::test]
async fn history_is_sent_before_live_events() {
    let fake = Fake::new();
    for n in 0..5 {
        fake.put("a", &n.to_string());
    }
    let mut client = Client::new(&fake);
    let created = client.create(pb::WatchCreateRequest { start_revision: 4, ..key("a") }).await;
    assert_eq!(revision(&created), 6);
    let response = client.receive().await;
    assert_eq!(revision(&response), 6);
    assert_eq!(lines(&response), ["P a=2@4", "P a=3@5", "P a=4@6"]);
    fake.put("a", "5");
    assert_eq!(lines(&client.receive().await), ["P a=5@7"]);
}

#[tokio::test]
async fn a_response_has_at_most_a_thousand_revisions() {
    let fake = Fake::new();
    for n in 0..2500 {
        fake.txn(vec![Op::Put(put("a", &n.to_string())), Op::Put(put("b", &n.to_string()))]);
    }
    let mut client = Client::new(&fake);
    client.create(pb::WatchCreateRequest { start_revision: 1, ..range("a", b"c") }).await;
    let mut next = 2;
    while next < 2502 {
        let response = client.receive().await;
        assert!(response.events.len() <= 2000 && response.events.len() % 2 == 0, "{}", response.events.len());
        for pair in response.events.chunks(2) {
            assert!(pair.iter().all(|event| event.kv.as_ref().unwrap().mod_revision == next));
            next += 1;
        }
    }
    client.expect_nothing().await;
}

#[tokio::test]
async fn watch_ids_are_assigned_rejected_and_reused() {
    let fake = Fake::new();
    let mut client = Client::new(&fake);
    assert_eq!(client.create(key("a")).await.watch_id, 0);
    assert_eq!(client.create(pb::WatchCreateRequest { watch_id: 1, ..key("a") }).await.watch_id, 1);
    assert_eq!(client.create(key("a")).await.watch_id, 2);
    assert_eq!(client.create(pb::WatchCreateRequest { watch_id: -7, ..key("a") }).await.watch_id, -7);
    let twice = client.create(pb::WatchCreateRequest { watch_id: 1, ..key("b") }).await;
    assert_eq!((twice.watch_id, twice.created, twice.canceled), (-1, true, true));
    assert_eq!(twice.cancel_reason, "mvcc: duplicate watch ID provided on the WatchStream");
    client.cancel(1).await;
    let canceled = client.receive().await;
    assert_eq!((canceled.watch_id, canceled.created, canceled.canceled), (1, false, true));
    assert_eq!((canceled.cancel_reason.as_str(), revision(&canceled)), ("", 1));
    client.cancel(1).await;
    client.cancel(99).await;
    client.expect_nothing().await;
    assert_eq!(client.create(pb::WatchCreateRequest { watch_id: 1, ..key("b") }).await.watch_id, 1);
    fake.put("b", "x");
    assert_eq!(client.receive().await.watch_id, 1);
    client.expect_nothing().await;
}

#[tokio::test]
async fn ranges_are_parsed_as_in_etcd() {
    let fake = Fake::new();
    let mut client = Client::new(&fake);
    for (request, watch_id) in [(range("b", b"a"), -1), (range("b", b"b"), -1), (range("b", b"\0"), 0), (key(""), 1)] {
        let created = client.create(request).await;
        assert_eq!(created.watch_id, watch_id);
        assert_eq!(created.canceled, watch_id == -1);
        let reason = if watch_id == -1 { "mvcc: watcher range is empty" } else { "" };
        assert_eq!(created.cancel_reason, reason);
    }
    assert_eq!(client.create(range("", b"\0")).await.watch_id, 2);
    fake.put("a", "x");
    assert_eq!(client.receive().await.watch_id, 2);
    fake.put("z", "x");
    let mut response = [client.receive().await.watch_id, client.receive().await.watch_id];
    response.sort_unstable();
    assert_eq!(response, [0, 2]);
    client.expect_nothing().await;
}

#[tokio::test]
async fn compacted_negative_and_future_start_revisions() {
    let fake = Fake::new();
    for n in 0..8 {
        fake.put("a", &n.to_string());
    }
    fake.compact(Revision(5));
    let mut client = Client::new(&fake);
    let negative = client.create(pb::WatchCreateRequest { start_revision: -1, ..key("a") }).await;
    assert_eq!((negative.watch_id, negative.created, negative.canceled), (-1, true, true));
    assert_eq!(negative.cancel_reason, "etcdserver: mvcc: required revision has been compacted");

    let created = client.create(pb::WatchCreateRequest { start_revision: 4, ..key("a") }).await;
    assert_eq!((created.created, created.canceled, created.watch_id), (true, false, 0));
    let gone = client.receive().await;
    assert_eq!((gone.created, gone.canceled, gone.watch_id, gone.compact_revision), (false, true, 0, 5));
    assert_eq!((revision(&gone), gone.cancel_reason.as_str(), gone.events.len()), (0, "", 0));

    client.create(pb::WatchCreateRequest { start_revision: 5, ..key("a") }).await;
    assert_eq!(lines(&client.receive().await)[0], "P a=3@5");

    let mut client = Client::new(&fake);
    client.create(pb::WatchCreateRequest { start_revision: 12, ..key("a") }).await;
    fake.put("a", "10");
    fake.put("a", "11");
    client.expect_nothing().await;
    fake.put("a", "12");
    assert_eq!(lines(&client.receive().await), ["P a=12@12"]);
}

#[tokio::test]
async fn previous_pairs_are_sent_on_request_unless_compacted() {
    let fake = Fake::new();
    fake.put("a", "1");
    let mut live = Client::new(&fake);
    live.create(pb::WatchCreateRequest { prev_kv: true, ..key("a") }).await;
    fake.put("a", "2");
    fake.delete("a");
    fake.put("a", "3");
    let mut received = Vec::new();
    while received.len() < 3 {
        received.extend(lines(&live.receive().await));
    }
    assert_eq!(received, ["P a=2@3<1", "D a@4<2", "P a=3@5"]);

    fake.compact(Revision(4));
    fake.put("a", "4");
    let mut late = Client::new(&fake);
    late.create(pb::WatchCreateRequest { prev_kv: true, start_revision: 4, ..key("a") }).await;
    assert_eq!(lines(&late.receive().await), ["D a@4", "P a=3@5", "P a=4@6<3"]);
}

#[tokio::test]
async fn filtered_events_cause_no_response() {
    let fake = Fake::new();
    let mut client = Client::new(&fake);
    client.create(pb::WatchCreateRequest { filters: vec![0, 7], ..key("a") }).await;
    client.create(pb::WatchCreateRequest { filters: vec![1], ..key("a") }).await;
    client.create(pb::WatchCreateRequest { filters: vec![0, 1], ..key("a") }).await;
    fake.put("a", "1");
    let response = client.receive().await;
    assert_eq!((response.watch_id, lines(&response)), (1, vec!["P a=1@2".to_owned()]));
    client.expect_nothing().await;
    fake.delete("a");
    let response = client.receive().await;
    assert_eq!((response.watch_id, lines(&response)), (0, vec!["D a@3".to_owned()]));
    client.expect_nothing().await;
    let mut late = Client::new(&fake);
    late.create(pb::WatchCreateRequest { filters: vec![0], start_revision: 1, ..key("a") }).await;
    assert_eq!(lines(&late.receive().await), ["D a@3"]);
}

#[tokio::test]
async fn a_revision_is_sent_in_one_response_in_order() {
    let fake = Fake::new();
    fake.put("c", "0");
    let mut client = Client::new(&fake);
    client.create(range("a", b"z")).await;
    let ops = vec![Op::Put(put("b", "1")), Op::DeleteRange(delete("c")), Op::Put(put("a", "2"))];
    fake.txn(ops);
    assert_eq!(lines(&client.receive().await), ["P b=1@3", "D c@3", "P a=2@3"]);
    let mut late = Client::new(&fake);
    late.create(pb::WatchCreateRequest { start_revision: 3, ..range("a", b"z") }).await;
    assert_eq!(lines(&late.receive().await), ["P b=1@3", "D c@3", "P a=2@3"]);
}

#[tokio::test]
async fn responses_are_fragmented_only_on_request() {
    let fake = Fake::new();
    let settings = WatchSettings { fragment_bytes: 1000, ..SETTINGS };
    let mut client = Client::with(&fake, settings);
    client.create(pb::WatchCreateRequest { fragment: true, ..range("a", b"b") }).await;
    client.create(range("a", b"b")).await;
    let value = "v".repeat(400);
    fake.txn((0..5).map(|n| Op::Put(put(&format!("a{n}"), &value))).collect());
    let mut parts = Vec::new();
    let mut whole = 0;
    for _ in 0..4 {
        let response = client.receive().await;
        match response.watch_id {
            0 => parts.push((response.events.len(), response.fragment)),
            _ => whole = response.events.len(),
        }
    }
    assert_eq!(parts, [(2, true), (2, true), (1, false)]);
    assert_eq!(whole, 5);
}

#[tokio::test]
async fn a_progress_request_is_answered_once_all_watchers_are_synced() {
    let fake = Fake::new();
    fake.put("a", "1");
    let mut client = Client::new(&fake);
    client.progress().await;
    client.expect_nothing().await;
    client.create(key("a")).await;
    client.create(key("b")).await;
    fake.put("x", "1");
    client.progress().await;
    let response = client.receive().await;
    assert_eq!((response.watch_id, revision(&response), response.events.len()), (-1, 3, 0));

    // Events that are already there are sent first.
    fake.put("a", "2");
    fake.put("b", "2");
    client.progress().await;
    let response = [client.receive().await, client.receive().await, client.receive().await];
    assert_eq!((response[2].watch_id, revision(&response[2])), (-1, 5));
    assert!(response[..2].iter().all(|response| response.events.len() == 1));

    client.create(pb::WatchCreateRequest { start_revision: 50, ..key("a") }).await;
    client.progress().await;
    client.expect_nothing().await;
}

#[tokio::test]
async fn idle_watchers_get_progress_notifications() {
    let fake = Fake::new();
    let settings = WatchSettings { progress_interval: Duration::from_millis(100), ..SETTINGS };
    let mut client = Client::with(&fake, settings);
    client.create(pb::WatchCreateRequest { progress_notify: true, ..key("a") }).await;
    client.create(pb::WatchCreateRequest { progress_notify: true, ..key("b") }).await;
    client.create(key("c")).await;
    fake.put("a", "1");
    assert_eq!(lines(&client.receive().await), ["P a=1@2"]);
    let first = client.receive().await;
    assert_eq!((first.watch_id, revision(&first), first.events.len()), (1, 2, 0));
    let mut then =
        [client.receive().await, client.receive().await].map(|response| (response.watch_id, revision(&response)));
    then.sort_unstable();
    assert_eq!(then, [(0, 2), (1, 2)]);
}

#[tokio::test]
async fn a_stream_continues_after_the_last_request() {
    let fake = Fake::new();
    let mut client = Client::new(&fake);
    client.create(key("a")).await;
    client.sender = None;
    client.expect_nothing().await;
    fake.put("a", "1");
    assert_eq!(lines(&client.receive().await), ["P a=1@2"]);
}

#[tokio::test]
async fn streams_end_with_unavailable_when_the_hub_stops() {
    let fake = Fake::new();
    let mut client = Client::new(&fake);
    client.create(key("a")).await;
    client.create(pb::WatchCreateRequest { start_revision: 1, ..key("b") }).await;
    client.expect_nothing().await;
    let stats = fake.hub.stats().clone();
    let count = |gauge: &std::sync::atomic::AtomicU64| gauge.load(std::sync::atomic::Ordering::Relaxed);
    assert_eq!((count(&stats.watchers), count(&stats.streams)), (2, 1));
    let stopped = tokio::spawn(async move { (client.stream.next().await, client.stream.next().await) });
    crate::watch::fake::run_other_tasks().await;
    fake.hub.stop();
    let (last, end) = stopped.await.unwrap();
    let status = last.unwrap().unwrap_err();
    assert_eq!((status.code(), status.message()), (tonic::Code::Unavailable, "etcdserver: server stopped"));
    assert!(end.is_none());
    assert_eq!((count(&stats.watchers), count(&stats.streams), count(&stats.slow_watchers)), (0, 0, 0));
}

#[tokio::test]
async fn a_watcher_older_than_its_buffer_misses_nothing() {
    let fake = Fake::with_bounds(Bounds { bytes: 2000, revisions: 10 });
    let mut client = Client::new(&fake);
    client.create(range("a", b"b")).await;
    for n in 0..300 {
        fake.put("a", &n.to_string());
    }
    let held = fake.hub.stats().pending_revisions.load(std::sync::atomic::Ordering::Relaxed);
    assert!(held <= 10, "{held}");
    let mut received = Vec::new();
    while received.len() < 300 {
        received.extend(lines(&client.receive().await));
    }
    assert!(received.iter().enumerate().all(|(n, line)| *line == format!("P a={n}@{}", n + 2)));
    client.expect_nothing().await;
    let held = fake.hub.stats().pending_revisions.load(std::sync::atomic::Ordering::Relaxed);
    assert_eq!(held, 0, "events that all watchers have received are dropped");
}

/// A watcher that was idle during a million other revisions has missed nothing, even if they are compacted.
#[tokio::test]
async fn a_long_idle_watcher_misses_nothing() {
    let fake = Fake::with_bounds(Bounds { bytes: 1 << 20, revisions: 2 });
    let mut client = Client::new(&fake);
    client.create(key("a")).await;
    client.expect_nothing().await;
    for n in 0..50 {
        fake.put("other", &n.to_string());
    }
    fake.compact(fake.revision_now());
    // Woken, but its events were dropped from the buffer before it could pull them.
    for n in 0..10 {
        fake.put("a", &n.to_string());
    }
    let mut received = Vec::new();
    while received.len() < 10 {
        let response = client.receive().await;
        assert!(!response.canceled, "{response:?}");
        received.extend(lines(&response));
    }
    assert_eq!(received[0], "P a=0@52");
}

/// Over a network connection.
#[tokio::test]
async fn a_watch_works_over_the_network() {
    let fake = Fake::new();
    let service = WatchService::new(fake.hub.clone(), fake.clone(), SETTINGS);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let incoming = tokio_stream::wrappers::TcpListenerStream::new(listener);
    let server = tokio::spawn(tonic::transport::Server::builder().add_service(service).serve_with_incoming(incoming));
    let channel = tonic::transport::Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy();
    let mut client = pb::watch_client::WatchClient::new(channel);
    let (sender, requests) = mpsc::channel(10);
    let request = pb::watch_request::RequestUnion::CreateRequest(range("a", b"b"));
    sender.send(pb::WatchRequest { request_union: Some(request) }).await.unwrap();
    let mut responses = client.watch(ReceiverStream::new(requests)).await.unwrap().into_inner();
    assert!(responses.message().await.unwrap().unwrap().created);
    drop(sender);
    let mut received = Vec::new();
    for n in 0..100 {
        fake.put("a", &n.to_string());
    }
    while received.len() < 100 {
        received.extend(lines(&responses.message().await.unwrap().unwrap()));
    }
    assert!(received.iter().enumerate().all(|(n, line)| *line == format!("P a={n}@{}", n + 2)));
    drop(responses);
    let watchers = &fake.hub.stats().watchers;
    for _ in 0..6000 {
        if watchers.load(std::sync::atomic::Ordering::Relaxed) == 0 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(
        watchers.load(std::sync::atomic::Ordering::Relaxed),
        0,
        "the watchers of a disconnected client are removed"
    );
    server.abort();
}
