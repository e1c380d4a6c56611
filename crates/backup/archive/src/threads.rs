//! Creates the threads that run parts of the backup.

use std::thread::Builder;

use crate::limits::THREAD_STACK_LEN;

/// A thread with enough stack for whatever a command runs on the main thread.
pub fn configure(name: &str) -> Builder {
    Builder::new().name(name.into()).stack_size(THREAD_STACK_LEN)
}
