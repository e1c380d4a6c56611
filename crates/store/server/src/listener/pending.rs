//! Limits pending connections: those that have not sent their first byte, or not completed the TLS handshake.
//!
//! A silent client costs a file descriptor and a small task, for a limited time. When all slots are taken, the
//! connection that has been pending longest is evicted, but only after `limits::PENDING_IDLE_MIN`, so that a burst of
//! regular clients is served in turn.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The pending connections of one client I/O thread.
#[derive(Debug)]
pub(crate) struct PendingConnections {
    slots: usize,
    idle_min: Duration,
    connections: Mutex<Queue>,
}

/// The pending connections, in order of arrival.
#[derive(Debug, Default)]
struct Queue {
    arrivals: u64,
    pending: BTreeMap<u64, (Instant, Arc<Notify>)>,
}

/// The slot of a pending connection, released when dropped.
#[derive(Debug)]
pub(crate) struct Slot<'a> {
    pending: &'a PendingConnections,
    number: u64,
    evict: Arc<Notify>,
}

impl PendingConnections {
    pub(crate) fn new(slots: usize, idle_min: Duration) -> Self {
        Self { slots: slots.max(1), idle_min, connections: Mutex::default() }
    }

    /// Waits for a slot, and evicts another connection if necessary and possible.
    pub(crate) async fn enter(&self) -> Slot<'_> {
        loop {
            let retry_at = match self.try_enter() {
                Ok(slot) => return slot,
                Err(retry_at) => retry_at,
            };
            tokio::time::sleep_until(retry_at).await;
        }
    }

    /// A slot, or when to try again.
    fn try_enter(&self) -> Result<Slot<'_>, Instant> {
        let now = Instant::now();
        let mut connections = self.connections.lock();
        if connections.pending.len() >= self.slots
            && let Some((&number, (since, evict))) = connections.pending.first_key_value()
        {
            let evictable_at = *since + self.idle_min;
            if now < evictable_at {
                return Err(evictable_at);
            }
            evict.notify_one();
            connections.pending.remove(&number);
        }
        let number = connections.arrivals;
        let evict = Arc::new(Notify::new());
        connections.arrivals += 1;
        connections.pending.insert(number, (now, evict.clone()));
        Ok(Slot { pending: self, number, evict })
    }
}

impl Slot<'_> {
    /// Returns when the slot is needed for another connection.
    pub(crate) async fn evicted(&self) {
        self.evict.notified().await;
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.pending.connections.lock().pending.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_longest_pending_connection_is_evicted_after_a_delay() {
        let idle_min = Duration::from_millis(50);
        let pending = PendingConnections::new(2, idle_min);
        let begun = Instant::now();
        let first = pending.enter().await;
        let second = pending.enter().await;
        let third = pending.enter().await;
        assert!(begun.elapsed() >= idle_min / 2, "no connection is evicted at once");
        first.evicted().await;
        drop(second);
        let _fourth = tokio::select! {
            biased;
            entered = pending.enter() => entered,
            () = std::future::ready(()) => panic!("a released slot is free"),
        };
        drop(third);
        drop(first);
        assert_eq!(pending.connections.lock().pending.len(), 1);
    }
}
