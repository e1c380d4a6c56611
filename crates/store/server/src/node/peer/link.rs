//! The link to one peer: its addresses, and a bounded queue of messages for it.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use eyrie_api::peer::part::What;
use eyrie_api::peer::{Batch, Hello, Part};
use eyrie_disk::storage_version::StorageVersion;
use eyrie_raft::{Message, PeerQueue};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_stream::Stream;

use crate::limits::{PEER_BATCH_BYTES, PEER_QUEUE_BYTES_MAX};
use crate::telemetry::metrics::PeerTraffic;

/// See the module.
pub(crate) struct Link {
    /// The peer's id.
    pub(crate) member: u64,
    pub(crate) traffic: PeerTraffic,
    urls: Mutex<Vec<String>>,
    /// Streams that were not established. Each begins with the next URL: an old one may answer as another member.
    failures: AtomicUsize,
    dial_now: Notify,
    queue: Mutex<Queue>,
    round_trip_nanos: AtomicU64,
    /// How far the peer's clock is ahead of the local one, in nanoseconds.
    clock_ahead_nanos: std::sync::atomic::AtomicI64,
    /// The minor release of etcd that the peer reported last.
    release: Mutex<Option<StorageVersion>>,
    /// For unary calls, apart from the message stream.
    channel: Mutex<Option<tonic::transport::Channel>>,
}

struct Queue {
    parts: PeerQueue<Part>,
    waker: Option<Waker>,
    /// Number of the current stream; older ones end when they are polled.
    stream: u64,
    /// Since when the peer has accepted the stream. Nothing is queued before, since it would be outdated on arrival.
    open_since: Option<Instant>,
    closed: bool,
}

impl Link {
    pub(crate) fn new(member: u64, urls: Vec<String>) -> Self {
        Self {
            member,
            traffic: PeerTraffic::default(),
            urls: Mutex::new(urls),
            failures: AtomicUsize::new(0),
            dial_now: Notify::new(),
            queue: Mutex::new(Queue {
                parts: PeerQueue::new(PEER_QUEUE_BYTES_MAX),
                waker: None,
                stream: 0,
                open_since: None,
                closed: false,
            }),
            round_trip_nanos: AtomicU64::new(0),
            clock_ahead_nanos: Default::default(),
            release: Mutex::default(),
            channel: Mutex::default(),
        }
    }

    /// The peer's URLs.
    pub(crate) fn urls(&self) -> Vec<String> {
        self.urls.lock().clone()
    }

    /// The peer's URLs in the order for the next connection.
    pub(crate) fn urls_to_dial(&self) -> Vec<String> {
        let mut urls = self.urls();
        let first = self.failures.load(Ordering::Relaxed).checked_rem(urls.len()).unwrap_or(0);
        urls.rotate_left(first);
        urls
    }

    /// Waits before the next attempt to connect, unless [`Link::dial_now`] is called.
    pub(crate) async fn pause(&self, time: Duration) {
        let _ = tokio::time::timeout(time, self.dial_now.notified()).await;
    }

    /// The next attempt to connect is likely to succeed.
    pub(crate) fn dial_now(&self) {
        self.dial_now.notify_one();
    }

    /// Updates the peer's URLs.
    pub(crate) fn now_at(&self, urls: &[String]) {
        let mut known = self.urls.lock();
        // A connection stays while its URL does.
        let is_outdated = known.iter().any(|url| !urls.contains(url));
        *known = urls.to_vec();
        drop(known);
        if is_outdated {
            *self.channel.lock() = None;
            self.lost();
        }
    }

    /// Queues a message; `false` if the peer is not connected or the queue is full.
    pub(crate) fn send_message(&self, message: &Message) -> bool {
        let Ok(bytes) = message.encode() else { return false };
        self.push(bytes.len(), What::Raft(bytes.into()))
    }

    /// As [`Link::send_message`], for other content than Raft messages.
    pub(crate) fn push(&self, weight: usize, what: What) -> bool {
        let mut queue = self.queue.lock();
        if queue.open_since.is_none() || queue.closed || !queue.parts.push(weight, Part { what: Some(what) }) {
            self.traffic.count_failure();
            return false;
        }
        let waker = queue.waker.take();
        drop(queue);
        if let Some(waker) = waker {
            waker.wake();
        }
        true
    }

    /// A stream of everything queued from now on; it begins with `hello`.
    pub(crate) fn stream(self: &Arc<Self>, hello: Hello) -> Outgoing {
        let mut queue = self.queue.lock();
        queue.stream += 1;
        queue.parts.clear();
        queue.open_since = None;
        Outgoing { link: self.clone(), number: queue.stream, hello: Some(hello) }
    }

    /// To be called when the peer has accepted the stream.
    pub(crate) fn established(&self) {
        self.queue.lock().open_since.get_or_insert_with(Instant::now);
    }

    /// To be called when the stream has ended. Returns whether it was established.
    pub(crate) fn lost(&self) -> bool {
        let mut queue = self.queue.lock();
        queue.stream += 1;
        queue.parts.clear();
        let was_open = queue.open_since.take().is_some();
        self.failures.fetch_add(usize::from(!was_open), Ordering::Relaxed);
        let waker = queue.waker.take();
        drop(queue);
        if let Some(waker) = waker {
            waker.wake();
        }
        was_open
    }

    /// Closes the link: the peer was removed from the cluster.
    pub(crate) fn close(&self) {
        self.queue.lock().closed = true;
        self.lost();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.queue.lock().closed
    }

    /// How long the peer has been connected.
    pub(crate) fn connected_for(&self) -> Option<Duration> {
        self.queue.lock().open_since.map(|since| since.elapsed())
    }

    /// Records the result of a ping: the round-trip time, and how far the peer's clock is ahead.
    pub(crate) fn pulse(&self, round_trip: Duration, ahead_nanos: i64) {
        self.round_trip_nanos.store(u64::try_from(round_trip.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
        self.clock_ahead_nanos.store(ahead_nanos, Ordering::Relaxed);
    }

    /// The last round-trip time, and how far the peer's clock was ahead, in nanoseconds.
    pub(crate) fn last_pulse(&self) -> (Duration, i64) {
        let round_trip = Duration::from_nanos(self.round_trip_nanos.load(Ordering::Relaxed));
        (round_trip, self.clock_ahead_nanos.load(Ordering::Relaxed))
    }

    /// Records the version in the peer's greeting.
    pub(crate) fn reports(&self, version: &str) {
        *self.release.lock() = version.parse().ok();
    }

    /// The minor release of etcd that the peer reported last; `None` until it has connected to this member.
    pub(crate) fn reported_release(&self) -> Option<StorageVersion> {
        *self.release.lock()
    }

    /// The channel for unary calls; `make` creates it if there is none.
    pub(crate) fn channel(&self, make: impl FnOnce() -> tonic::transport::Channel) -> tonic::transport::Channel {
        self.channel.lock().get_or_insert_with(make).clone()
    }
}

/// See [`Link::stream`].
pub(crate) struct Outgoing {
    link: Arc<Link>,
    number: u64,
    hello: Option<Hello>,
}

impl Stream for Outgoing {
    type Item = Batch;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Batch>> {
        if let Some(hello) = self.hello.take() {
            return Poll::Ready(Some(Batch { hello: Some(hello), parts: vec![] }));
        }
        let mut queue = self.link.queue.lock();
        if queue.stream != self.number || queue.closed {
            return Poll::Ready(None);
        }
        let parts = queue.parts.take_batch(PEER_BATCH_BYTES);
        if parts.is_empty() {
            queue.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        drop(queue);

        let batch = Batch { hello: None, parts };
        self.link.traffic.count_sent(prost::Message::encoded_len(&batch));
        Poll::Ready(Some(batch))
    }
}

#[cfg(test)]
mod tests {
    use tokio_stream::StreamExt;

    use super::*;

    #[tokio::test]
    async fn order_is_kept_and_a_deaf_peer_costs_no_more_than_its_queue() {
        let link = Arc::new(Link::new(7, vec![]));
        assert!(!link.push(1, What::Ping(0)), "nobody listens yet");
        let mut stream = link.stream(Hello::default());
        assert!(stream.next().await.unwrap().hello.is_some());
        link.established();
        let sent = (1..).take_while(|n| link.push(1 << 20, What::Ping(*n))).count();
        assert_eq!(sent, PEER_QUEUE_BYTES_MAX >> 20, "then it is full");
        let mut received = vec![];
        while received.len() < sent {
            for part in stream.next().await.unwrap().parts {
                received.push(part.what.unwrap());
            }
        }
        assert_eq!(received, (1..=sent as u64).map(What::Ping).collect::<Vec<_>>());
        assert!(link.push(1, What::Ping(9)), "there is room again");
        let mut newer = link.stream(Hello::default());
        assert!(stream.next().await.is_none(), "an older stream ends, and what it did not carry is lost");
        newer.next().await;
        link.established();
        link.push(1, What::Ping(10));
        assert_eq!(newer.next().await.unwrap().parts, [Part { what: Some(What::Ping(10)) }]);
    }
}
