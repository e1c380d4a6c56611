//! Time limits between members. They grow with the election timeout, which operators set for their network.

use std::time::Duration;

use crate::limits::{PEER_ASK_TIMEOUT_MIN, PEER_TIMEOUT_MIN};

/// See the module.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PeerTimeouts {
    /// For connecting, and for a connection without a sign of life.
    pub(crate) connection: Duration,
    /// For a simple question on a new connection. A member that starts waits this long for a host that is down.
    pub(crate) question: Duration,
    /// For a request that the leader answers after a few entries are committed.
    pub(crate) change: Duration,
}

impl PeerTimeouts {
    pub(crate) fn of(election_timeout: Duration) -> Self {
        // An election timeout is at least five round trips; a question over TLS takes four.
        let connection = PEER_TIMEOUT_MIN.max(2 * election_timeout);
        Self { connection, question: PEER_ASK_TIMEOUT_MIN.max(2 * election_timeout), change: 2 * connection }
    }
}
