//! Recognizes the messages that a queue has twice, because Milvus has sent them again after a lost response.
//!
//! Pulsar stores both by default. The running Milvus serves such rows once, from its memory. Only a Milvus that reads the
//! queue again takes both, since it tells messages apart by their IDs.

use std::collections::BTreeMap;

use eyrie_milvus::ids::HybridTs;
use eyrie_milvus::wal::{Body, LogMessage};

use crate::limits::RESENT_MESSAGES_MAX;

/// The newest messages of one physical channel.
#[derive(Debug, Default)]
pub(crate) struct Resends {
    /// What each message does, and its length, by its time.
    recent: BTreeMap<HybridTs, (Body, usize)>,
}

impl Resends {
    /// Takes the next message of the channel. Only the streaming service gives each message a time of its own.
    pub(crate) fn is_resent(&mut self, message: &LogMessage<'_>) -> bool {
        if !message.is_streaming || matches!(message.body, Body::Tick | Body::Unreadable) {
            return false;
        }
        if self.recent.len() >= RESENT_MESSAGES_MAX {
            self.recent.pop_first();
        }

        let content = (message.body, message.payload.len());
        self.recent.insert(message.time, content) == Some(content)
    }
}
