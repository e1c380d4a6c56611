//! Limits the memory of large responses that the client of a connection has not read yet.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use tokio::sync::{Mutex, MutexGuard, Notify};

use crate::limits::UNSENT_BYTES_MAX;

/// The unsent large responses of one connection.
#[derive(Debug, Default)]
pub(crate) struct ResponseBudget {
    used_bytes: AtomicUsize,
    released: Notify,
    /// Reads that wait for room run one at a time, since their size is unknown.
    turn: Mutex<()>,
}

/// A part of the budget, released when dropped.
pub(super) struct Reservation {
    budget: Arc<ResponseBudget>,
    bytes: usize,
}

struct ReservedBytes {
    data: Bytes,
    _reservation: Reservation,
}

impl ResponseBudget {
    /// Whether there is room for another response, of any size.
    pub(super) fn has_room(&self) -> bool {
        self.used_bytes.load(Ordering::Relaxed) < UNSENT_BYTES_MAX
    }

    /// Waits for room. Other callers wait until the guard is dropped.
    pub(super) async fn wait_for_room(&self) -> MutexGuard<'_, ()> {
        let turn = self.turn.lock().await;
        while !self.has_room() {
            self.released.notified().await;
        }
        turn
    }

    pub(super) fn reserve(self: &Arc<Self>, bytes: usize) -> Reservation {
        self.used_bytes.fetch_add(bytes, Ordering::Relaxed);
        Reservation { budget: self.clone(), bytes }
    }
}

impl Reservation {
    /// Keeps the reservation until the connection has sent or dropped this data.
    pub(super) fn attach(self, data: Bytes) -> Bytes {
        Bytes::from_owner(ReservedBytes { data, _reservation: self })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.used_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.budget.released.notify_one();
    }
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}
