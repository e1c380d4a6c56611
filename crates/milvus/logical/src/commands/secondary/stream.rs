//! The replicate stream: sends messages to Milvus in order and keeps them until Milvus confirms them.
//!
//! ```text
//! send ─▶ queue per physical channel ─▶ connection ─▶ Milvus's WAL ─▶ confirmed tick: removes messages up to it
//!           ▲                                  │
//!           └── broken: resume at checkpoint ──┘
//! ```
//!
//! Milvus ignores duplicate messages without confirming them again. After a reconnect, and when no confirmation arrives
//! for a while, the checkpoint is therefore queried: all messages up to it have arrived.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use eyrie_api::milvus as pb;
use eyrie_api::milvus::replicate_request::Request as Content;
use eyrie_api::milvus::replicate_response::Response as Confirmed;
use eyrie_basics::Backoff;
use eyrie_milvus_client::Milvus;
use eyrie_milvus_client::limits::{MILVUS_PAUSE_FIRST, MILVUS_PAUSE_MAX};
use eyrie_milvus_client::milvus::poll_backoff;
use eyrie_object_storage::ids;
use eyrie_object_storage::progress::Reporter;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::message::{Broadcast, LogMessage, Wal};
use crate::limits::{REPLICATE_CHECKPOINT_POLL, REPLICATE_SILENCE_MAX};
use crate::{Error, ErrorKind, Result, locked};

/// An open replicate stream. Dropping it closes all connections.
pub(super) struct ReplicateStream {
    channels: BTreeMap<String, Arc<Channel>>,
    /// The next time tick. Hold the lock while writing to the queues, to keep them in tick order.
    next: Mutex<u64>,
    wal: Wal,
    _connections: JoinSet<()>,
}

/// Identifies sent messages, to check later whether they are confirmed.
#[derive(Debug, Clone)]
pub(super) struct Sent(Vec<(String, u64)>);

impl ReplicateStream {
    /// Opens a stream from `source`; `channels` maps its physical channels to those of the target.
    pub(super) fn open(
        milvus: &Milvus,
        source: &str,
        channels: &BTreeMap<String, String>,
        wal: Wal,
        reporter: &Reporter,
    ) -> ReplicateStream {
        let mut connections = JoinSet::new();
        let mut open = BTreeMap::new();
        for (name, target) in channels {
            let channel = Arc::new(Channel {
                name: name.clone(),
                target: target.clone(),
                source: source.to_owned(),
                queue: Mutex::new(Queue::new()),
                changed: Notify::new(),
            });
            connections.spawn(replicate(channel.clone(), milvus.clone(), reporter.clone()));
            open.insert(name.clone(), channel);
        }
        ReplicateStream { channels: open, next: Mutex::new(1), wal, _connections: connections }
    }

    /// Creates a message with the next time tick and queues it; returns before Milvus has received it.
    ///
    /// # Errors
    /// The message can't be created, or a channel does not belong to the source.
    pub(super) fn send(&self, make: impl FnOnce(u64) -> Result<Broadcast>) -> Result<Sent> {
        let mut next = locked(&self.next);
        let messages = make(*next)?.split(unique_id(), *next, self.wal);
        *next += messages.len() as u64;
        self.queue(messages)
    }

    /// Queues original messages of the source without changes.
    ///
    /// # Errors
    /// A channel does not belong to the source.
    pub(super) fn forward(&self, messages: Vec<LogMessage>) -> Result<Sent> {
        let _next = locked(&self.next);
        self.queue(messages)
    }

    fn queue(&self, messages: Vec<LogMessage>) -> Result<Sent> {
        if let Some(lost) = messages.iter().find(|message| !self.channels.contains_key(&message.channel)) {
            let what = format!("the backup refers to the channel {}, which the source does not have", lost.channel);
            return Err(Error::new(ErrorKind::Damaged, what));
        }
        let sent = messages.iter().map(|message| (message.channel.clone(), message.tick)).collect();
        for message in messages {
            self.channels[&message.channel].push(message);
        }
        Ok(Sent(sent))
    }

    /// Whether any message was queued.
    pub(super) fn has_begun(&self) -> bool {
        *locked(&self.next) > 1
    }

    /// Whether Milvus has confirmed these messages.
    ///
    /// # Errors
    /// Milvus rejects the stream, or has not confirmed anything for too long.
    pub(super) fn has_confirmed(&self, sent: &Sent) -> Result<bool> {
        for channel in self.channels.values() {
            channel.check()?;
        }
        let first_pending = |name: &String| locked(&self.channels[name].queue).first();
        Ok(sent.0.iter().all(|(name, tick)| first_pending(name).is_none_or(|first| first > *tick)))
    }

    /// Waits until Milvus has confirmed these messages.
    ///
    /// # Errors
    /// As [`ReplicateStream::has_confirmed`].
    pub(super) async fn arrived(&self, sent: &Sent) -> Result<()> {
        let mut backoff = poll_backoff();
        while !self.has_confirmed(sent)? {
            tokio::time::sleep(backoff.next_pause()).await;
        }
        Ok(())
    }

    /// Waits until Milvus has confirmed all messages.
    ///
    /// # Errors
    /// As [`ReplicateStream::has_confirmed`].
    pub(super) async fn confirmed(&self) -> Result<()> {
        self.arrived(&Sent(self.channels.keys().map(|name| (name.clone(), u64::MAX)).collect())).await
    }
}

/// One physical channel of the source.
struct Channel {
    name: String,
    /// The target's physical channel.
    target: String,
    /// The cluster id of the source.
    source: String,
    queue: Mutex<Queue>,
    /// Notified after every change of the queue.
    changed: Notify,
}

struct Queue {
    /// Unconfirmed messages in tick order.
    pending: VecDeque<LogMessage>,
    /// How many of them were sent on the current connection.
    sent: usize,
    /// Number of the current connection; older ones get no more messages.
    connection: u64,
    /// Time of the last confirmation, or of the first message queued after everything was confirmed.
    progress: Instant,
    /// Why the last connection broke.
    last_error: Option<Error>,
    /// A permanent error, after which there are no further connections.
    refused: Option<Error>,
}

impl Queue {
    fn new() -> Queue {
        Queue {
            pending: VecDeque::new(),
            sent: 0,
            connection: 0,
            progress: Instant::now(),
            last_error: None,
            refused: None,
        }
    }

    /// The tick of the first unconfirmed message.
    fn first(&self) -> Option<u64> {
        self.pending.front().map(|message| message.tick)
    }

    fn confirm(&mut self, tick: u64) {
        while self.first().is_some_and(|first| first <= tick) {
            self.pending.pop_front();
            self.sent = self.sent.saturating_sub(1);
            (self.progress, self.last_error) = (Instant::now(), None);
        }
    }
}

impl Channel {
    fn change<T>(&self, change: impl FnOnce(&mut Queue) -> T) -> T {
        let changed = change(&mut locked(&self.queue));
        self.changed.notify_waiters();
        changed
    }

    fn push(&self, message: LogMessage) {
        self.change(|queue| {
            if queue.pending.is_empty() {
                queue.progress = Instant::now();
            }
            queue.pending.push_back(message);
        });
    }

    /// Waits until there are unconfirmed messages.
    async fn filled(&self) {
        loop {
            let changed = self.changed.notified();
            if locked(&self.queue).first().is_some() {
                return;
            }
            changed.await;
        }
    }

    /// Registers a new connection: removes messages up to the checkpoint and resends the rest. Returns the connection's
    /// number.
    fn connect(&self, checkpoint: u64) -> u64 {
        self.change(|queue| {
            queue.confirm(checkpoint);
            (queue.sent, queue.connection) = (0, queue.connection + 1);
            queue.connection
        })
    }

    /// The next message for a connection; `None` once there is a newer connection.
    async fn next(&self, connection: u64) -> Option<pb::ImmutableMessage> {
        loop {
            let changed = self.changed.notified();
            {
                let mut queue = locked(&self.queue);
                if queue.connection != connection {
                    return None;
                }
                if let Some(message) = queue.pending.get(queue.sent).map(|next| next.message.clone()) {
                    queue.sent += 1;
                    return Some(message);
                }
            }
            changed.await;
        }
    }

    fn check(&self) -> Result<()> {
        let queue = locked(&self.queue);
        if let Some(refused) = &queue.refused {
            return Err(refused.clone());
        }
        if queue.pending.is_empty() || queue.progress.elapsed() < REPLICATE_SILENCE_MAX {
            return Ok(());
        }
        let why = queue.last_error.as_ref().map(|why| format!("; the last error was: {}", why.line()));
        let what = format!(
            "Milvus has not confirmed any of {} messages on channel {} for {} s{}",
            queue.pending.len(),
            self.target,
            REPLICATE_SILENCE_MAX.as_secs(),
            why.unwrap_or_default()
        );
        Err(Error::new(ErrorKind::Unavailable, what).advise("check the log of Milvus's streaming nodes"))
    }

    /// The tick up to which Milvus has received this channel's messages.
    async fn checkpoint(&self, milvus: &Milvus) -> Result<u64> {
        Ok(milvus.read_checkpoint(&self.source, &self.target).await?.map_or(0, |checkpoint| checkpoint.time_tick))
    }
}

/// Keeps a channel connected while it has messages to send.
async fn replicate(channel: Arc<Channel>, milvus: Milvus, reporter: Reporter) {
    let mut backoff = Backoff::new(MILVUS_PAUSE_FIRST, MILVUS_PAUSE_MAX);
    let mut warned = false;
    loop {
        channel.filled().await;
        let before = locked(&channel.queue).progress;
        let Err(broken) = connection(&channel, &milvus).await;
        let why = broken.line();
        let refused = matches!(broken.kind, ErrorKind::Denied | ErrorKind::Unsupported);
        let progress = channel.change(|queue| {
            let place = if refused { &mut queue.refused } else { &mut queue.last_error };
            *place = Some(broken);
            queue.progress != before
        });
        if refused {
            return;
        }
        if !progress && !warned {
            reporter.warn(format!("cannot send messages to channel {}, will retry: {why}", channel.target));
        }
        warned = !progress;
        if progress {
            backoff.reset();
        }
        tokio::time::sleep(backoff.next_pause()).await;
    }
}

/// Sends messages and processes confirmations until the connection breaks; returns the reason.
async fn connection(channel: &Arc<Channel>, milvus: &Milvus) -> Result<Infallible> {
    let number = channel.connect(channel.checkpoint(milvus).await?);
    let requests = futures::stream::unfold(channel.clone(), move |channel| async move {
        let message = Some(channel.next(number).await?);
        let content = pb::ReplicateMessage { source_cluster_id: channel.source.clone(), message };
        Some((pb::ReplicateRequest { request: Some(Content::ReplicateMessage(content)) }, channel))
    });
    let mut responses = milvus.replicate(&channel.source, requests).await?;
    loop {
        match tokio::time::timeout(REPLICATE_CHECKPOINT_POLL, responses.message()).await {
            Ok(Ok(Some(response))) => {
                if let Some(Confirmed::ReplicateConfirmedMessageInfo(info)) = response.response {
                    channel.change(|queue| queue.confirm(info.confirmed_time_tick));
                }
            }
            Ok(Ok(None)) => {
                let what = format!("Milvus closed the replicate stream of channel {}", channel.name);
                return Err(Error::new(ErrorKind::Unavailable, what));
            }
            Ok(Err(status)) => return Err(milvus.broken("create_replicate_stream", &status)),
            Err(_silent) if locked(&channel.queue).first().is_none() => {}
            Err(_silent) => {
                let checkpoint = channel.checkpoint(milvus).await?;
                channel.change(|queue| queue.confirm(checkpoint));
            }
        }
    }
}

/// A unique id for a broadcast or import: positive and within the range of `i64`.
pub(super) fn unique_id() -> u64 {
    (u64::from_str_radix(&ids::random_hex(8), 16).unwrap_or_default() >> 2).max(1)
}
