//! The wall clock together with one that cannot be set, so that a changed clock neither raises nor hides an alarm.

use std::sync::LazyLock;
use std::time::Instant;

use eyrie_catalog::UnixMillis;

static START: LazyLock<(Instant, UnixMillis)> = LazyLock::new(|| (Instant::now(), UnixMillis::now()));

/// The present by both clocks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Now {
    /// For times that are shown or stored.
    pub(crate) wall: UnixMillis,
    /// For durations: the wall clock at its first use, plus the monotonic time since.
    pub(crate) steady_ms: u64,
}

impl Now {
    pub(crate) fn read() -> Self {
        let (started, started_at) = *START;
        Self {
            wall: UnixMillis::now(),
            steady_ms: started_at.unsigned().saturating_add(started.elapsed().as_millis() as u64),
        }
    }

    /// Milliseconds since an earlier value of `steady_ms`.
    pub(crate) fn since(self, steady_ms: u64) -> u64 {
        self.steady_ms.saturating_sub(steady_ms)
    }
}
