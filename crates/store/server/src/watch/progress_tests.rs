//! Tests that streams wake up by themselves. Each runs in a task of its own, since any other poll would hide a lost wake-up.

use std::time::Duration;

use eyrie_api::pb;
use eyrie_api::pb::watch_request::RequestUnion;
use eyrie_state::Op;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::watch::fake::{Fake, put, run_other_tasks};
use crate::watch::stream::{WatchSettings, WatchStream};

const TIMEOUT: Duration = Duration::from_secs(20);
const NEVER: Duration = Duration::from_secs(600);

struct Client {
    requests: mpsc::Sender<Result<pb::WatchRequest, Status>>,
    responses: mpsc::Receiver<pb::WatchResponse>,
}

impl Client {
    fn start(fake: &Fake, progress_interval: Duration) -> Self {
        let (requests, received) = mpsc::channel(16);
        let (sender, responses) = mpsc::channel(1000);
        let settings = WatchSettings { progress_interval, fragment_bytes: 1 << 20 };
        let mut stream =
            WatchStream::new(fake.hub.clone(), fake.clone(), settings, Some(ReceiverStream::new(received)));
        tokio::spawn(async move {
            while let Some(frame) = stream.next().await {
                let _ = sender.send(frame.unwrap().into_message()).await;
            }
        });
        Self { requests, responses }
    }

    fn send(&self, request: RequestUnion) {
        self.requests.try_send(Ok(pb::WatchRequest { request_union: Some(request) })).unwrap();
    }

    async fn create(&mut self, request: pb::WatchCreateRequest) {
        self.send(RequestUnion::CreateRequest(request));
        assert!(self.receive().await.created);
    }

    async fn receive(&mut self) -> pb::WatchResponse {
        tokio::time::timeout(TIMEOUT, self.responses.recv()).await.expect("a response").unwrap()
    }

    /// The watch ID, the revision and the number of events of the next response.
    async fn summary(&mut self) -> (i64, i64, usize) {
        let response = self.receive().await;
        (response.watch_id, response.header.unwrap().revision, response.events.len())
    }
}

fn key(key: &'static str) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: key.into(), progress_notify: true, ..Default::default() }
}

#[tokio::test]
async fn notifications_go_on_after_a_snapshot() {
    let fake = Fake::new();
    let mut client = Client::start(&fake, Duration::from_millis(100));
    client.create(key("a")).await;

    fake.put_unpublished("a", "1");
    fake.hub.skip_to(fake.put_unpublished("b", "1"));

    while client.receive().await.events.is_empty() {}
    assert_eq!([client.summary().await, client.summary().await], [(0, 3, 0); 2]);
}

#[tokio::test]
async fn progress_is_not_older_than_events_from_history() {
    let fake = Fake::new();
    fake.put("a", "1");
    let mut client = Client::start(&fake, NEVER);
    client.create(key("b")).await;
    let newest = fake.put_unpublished("a", "2");
    client.create(pb::WatchCreateRequest { start_revision: 1, ..key("a") }).await;
    assert_eq!(client.summary().await, (1, 3, 2));

    client.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
    run_other_tasks().await;
    fake.hub.publish(newest, Vec::new());

    assert_eq!(client.summary().await, (-1, 3, 0));
}

#[tokio::test]
async fn events_arrive_after_a_wakeup_for_a_canceled_watcher() {
    let fake = Fake::new();
    let mut client = Client::start(&fake, NEVER);
    client.create(key("a")).await;
    client.create(key("b")).await;
    run_other_tasks().await;

    client.send(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 0 }));
    fake.put("a", "1");
    assert!(client.receive().await.canceled);
    run_other_tasks().await;
    fake.put("b", "1");

    assert_eq!(client.summary().await, (1, 3, 1));
}

#[tokio::test]
async fn many_previous_pairs_are_sent_in_order() {
    let fake = Fake::new();
    let put_all = |value| fake.txn((0..100).map(|n| Op::Put(put(&format!("a{n}"), value))).collect());
    put_all("old");
    let mut client = Client::start(&fake, NEVER);
    client.create(pb::WatchCreateRequest { range_end: "b".into(), prev_kv: true, ..key("a") }).await;

    put_all("new");
    client.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));

    let events = client.receive().await.events;
    assert_eq!(events.iter().filter(|event| event.prev_kv.as_ref().unwrap().value == "old").count(), 100);
    assert_eq!(client.summary().await, (-1, 3, 0));
}
