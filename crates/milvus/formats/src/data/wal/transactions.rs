//! Groups the messages of one physical channel into requests, as Milvus's own consumers do.
//!
//! The streaming service writes a request with several messages for one shard, such as an upsert, as a transaction. It
//! counts only with its commit, and all its messages take the time of that commit.

use std::collections::{BTreeMap, VecDeque};

use super::{Body, LogMessage, Transaction};
use crate::ids::HybridTs;
use crate::limits::{HELD_TICKS_MAX, RESENT_MESSAGES_MAX};

/// Messages that take effect together: a single one, or a transaction from its beginning to its commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request<M> {
    /// When they take effect.
    pub time: HybridTs,
    /// In the order of the queue.
    pub messages: Vec<M>,
    /// False for a message of a transaction whose beginning was not seen.
    pub is_whole: bool,
}

/// The open transactions of one physical channel. `M` is what the caller keeps of a message.
#[derive(Debug)]
pub struct Transactions<M> {
    open: BTreeMap<u64, OpenTransaction<M>>,
    /// Ticks that are later than the beginning of an open transaction, oldest first. Milvus discards a message that
    /// follows a later tick, so these wait for the commit.
    held_ticks: VecDeque<(HybridTs, M)>,
    /// What each of the newest messages does, and its length, by its time.
    recent: BTreeMap<HybridTs, (Body, usize)>,
}

#[derive(Debug)]
struct OpenTransaction<M> {
    began: HybridTs,
    /// Milvus gives it up at this time, in milliseconds.
    expires_ms: u64,
    messages: Vec<M>,
}

impl<M> Default for Transactions<M> {
    fn default() -> Self {
        Self { open: BTreeMap::new(), held_ticks: VecDeque::new(), recent: BTreeMap::new() }
    }
}

impl<M> Transactions<M> {
    /// Whether the queue has its next message twice, because Milvus has sent it again after a lost response. A reader
    /// that wants each write once asks this before [`Transactions::push`].
    ///
    /// Pulsar stores both by default. The running Milvus serves such rows once, from its memory. Only a Milvus that reads
    /// the queue again takes both, since it tells messages apart by their IDs.
    pub fn is_resent(&mut self, message: &LogMessage<'_>) -> bool {
        // Only the streaming service gives each message a time of its own, and the chunks of one share it.
        if !message.is_streaming || matches!(message.body, Body::Tick | Body::Unknown | Body::Unreadable) {
            return false;
        }
        if self.recent.len() >= RESENT_MESSAGES_MAX {
            self.recent.pop_first();
        }

        let content = (message.body, message.payload.len());
        self.recent.insert(message.time, content) == Some(content)
    }

    /// Takes the next message of the channel, and returns the request that it completes. Requests in this order are a
    /// valid channel themselves.
    pub fn push(&mut self, message: &LogMessage<'_>, kept: M) -> Option<Request<M>> {
        match message.transaction {
            Some(transaction) => self.push_to_transaction(transaction, message, kept),
            None if message.body == Body::Tick => self.push_tick(message.time, kept),
            None => Some(Request { time: message.time, messages: vec![kept], is_whole: true }),
        }
    }

    fn push_to_transaction(&mut self, of: Transaction, message: &LogMessage<'_>, kept: M) -> Option<Request<M>> {
        let time = message.time;
        let expires_ms = of.keepalive_ms.map_or(u64::MAX, |keepalive_ms| time.unix_ms().saturating_add(keepalive_ms));
        match (message.body, self.open.get_mut(&of.id)) {
            (Body::Begin, None) => {
                self.open.insert(of.id, OpenTransaction { began: time, expires_ms, messages: vec![kept] });
            }
            (Body::Begin, Some(_)) => {}
            (Body::Rollback, _) => drop(self.open.remove(&of.id)),
            (_, None) => return Some(Request { time, messages: vec![kept], is_whole: false }),
            (Body::Commit, Some(_)) => {
                let mut messages = self.open.remove(&of.id)?.messages;
                messages.push(kept);
                return Some(Request { time, messages, is_whole: true });
            }
            (_, Some(open)) => {
                open.expires_ms = open.expires_ms.max(expires_ms);
                open.messages.push(kept);
            }
        }
        None
    }

    fn push_tick(&mut self, time: HybridTs, kept: M) -> Option<Request<M>> {
        self.open.retain(|_, open| open.expires_ms >= time.unix_ms());
        if self.held_ticks.len() >= HELD_TICKS_MAX {
            self.held_ticks.pop_front();
        }
        self.held_ticks.push_back((time, kept));

        let oldest_open = self.open.values().map(|open| open.began).min();
        let free = self.held_ticks.iter().take_while(|(time, _)| oldest_open.is_none_or(|began| *time < began)).count();
        let (time, tick) = self.held_ticks.drain(..free).next_back()?;
        Some(Request { time, messages: vec![tick], is_whole: true })
    }
}
