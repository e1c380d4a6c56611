//! Reads blocks into reusable buffers.
//!
//! A new large allocation consists of fresh pages, which the kernel zeroes on first access: a tenth of the cost of a
//! copy between folders.

use std::io;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::limits::{BUFFER_BYTES, POOLED_BUFFERS};

/// Reads that bypass the page cache need memory that is aligned to the blocks of the disk.
const ALIGNMENT: usize = 4096;

/// Free buffers, at most [`POOLED_BUFFERS`].
static FREE: Mutex<Vec<Box<[u8]>>> = Mutex::new(Vec::new());

/// Reads `len` bytes, at most [`BUFFER_BYTES`], or fewer if the input ends. `read` also gets the number of bytes that
/// it has returned so far.
pub(crate) fn read(len: usize, mut read: impl FnMut(&mut [u8], usize) -> io::Result<usize>) -> io::Result<Bytes> {
    let reused = FREE.lock().pop();
    let bytes = reused.unwrap_or_else(|| vec![0; BUFFER_BYTES + ALIGNMENT].into());
    let mut buffer = PooledBuffer { start: bytes.as_ptr().addr().wrapping_neg() % ALIGNMENT, bytes, filled: 0 };
    while buffer.filled < len {
        match read(&mut buffer.bytes[buffer.start..][buffer.filled..len], buffer.filled) {
            Ok(0) => break,
            Ok(more) => buffer.filled += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    // A short block is copied, so that it does not keep the buffer in use.
    let is_short = buffer.filled < BUFFER_BYTES / 2;
    Ok(if is_short { Bytes::copy_from_slice(buffer.as_ref()) } else { Bytes::from_owner(buffer) })
}

/// Returns to the pool on drop.
struct PooledBuffer {
    bytes: Box<[u8]>,
    /// The first aligned byte.
    start: usize,
    filled: usize,
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[self.start..][..self.filled]
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        let mut free = FREE.lock();
        if free.len() < POOLED_BUFFERS {
            free.push(std::mem::take(&mut self.bytes));
        }
    }
}
