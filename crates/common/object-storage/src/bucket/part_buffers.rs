//! The memory of parts is used again for as long as any streamed write is under way. The kernel would clear each page of
//! new memory, which takes about as long as the cipher. Each encryption and decryption does the same with its blocks.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::limits::{BUFFER_BYTES, FREE_PARTS_MAX, SEAL_BLOCK_BYTES, SPARE_PARTS};

type FreeList = Mutex<Vec<Vec<u8>>>;

/// The free buffers of the writes that are under way.
static CURRENT: Mutex<Weak<FreeList>> = Mutex::new(Weak::new());

/// The number of spare parts that are taken.
static SPARES: AtomicUsize = AtomicUsize::new(0);

/// A share in the free buffers, which are released with the last share.
pub(crate) struct PartBuffers {
    free: Arc<FreeList>,
    /// Smaller buffers are not kept.
    capacity_min: usize,
}

impl PartBuffers {
    pub(super) fn join() -> Self {
        let mut current = CURRENT.lock();
        let free = current.upgrade().unwrap_or_default();
        *current = Arc::downgrade(&free);
        Self { free, capacity_min: 2 * BUFFER_BYTES + 1 }
    }

    /// Buffers for the blocks of one stream that is encrypted or decrypted.
    pub(crate) fn for_blocks() -> Self {
        Self { free: Arc::default(), capacity_min: SEAL_BLOCK_BYTES }
    }

    /// An empty buffer with room for `len` bytes.
    pub(crate) fn take(&self, len: usize) -> Vec<u8> {
        let reused = self.free.lock().pop().filter(|buffer| buffer.capacity() >= len);
        reused.unwrap_or_else(|| Vec::with_capacity(len))
    }

    /// The content of a buffer. A large one is free again when nobody uses the result any more.
    pub(crate) fn lend(&self, buffer: Vec<u8>) -> Bytes {
        if buffer.capacity() < self.capacity_min {
            return buffer.into();
        }
        Bytes::from_owner(Lent { buffer, free: Arc::downgrade(&self.free) })
    }
}

/// Permits a write to read its next part while one is being sent. No write waits for one, so none delays another.
pub(crate) struct SparePart(());

impl SparePart {
    pub(crate) fn try_take() -> Option<Self> {
        let writes = CURRENT.lock().strong_count();
        let allowed = FREE_PARTS_MAX.saturating_sub(writes).clamp(*SPARE_PARTS.start(), *SPARE_PARTS.end());
        let taken = SPARES.fetch_update(Relaxed, Relaxed, |taken| (taken < allowed).then_some(taken + 1));
        taken.is_ok().then(|| Self(()))
    }
}

impl Drop for SparePart {
    fn drop(&mut self) {
        SPARES.fetch_sub(1, Relaxed);
    }
}

struct Lent {
    buffer: Vec<u8>,
    free: Weak<FreeList>,
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        let Some(free) = self.free.upgrade() else { return };
        let mut free = free.lock();
        if free.len() < FREE_PARTS_MAX {
            self.buffer.clear();
            free.push(std::mem::take(&mut self.buffer));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::PART_BYTES;

    #[test]
    fn a_buffer_is_used_again_only_after_its_last_reader_and_is_empty_then() {
        let buffers = PartBuffers::for_blocks();
        let mut first = buffers.take(PART_BYTES);
        first.extend_from_slice(b"part");
        let address = first.as_ptr();
        let part = buffers.lend(first);
        let retried = part.clone();

        drop(part);
        let other = buffers.take(PART_BYTES);
        assert_ne!(other.as_ptr(), address);
        assert_eq!(retried, "part");

        drop(retried);
        let again = buffers.take(PART_BYTES);
        assert!(again.as_ptr() == address && again.is_empty());
    }
}
