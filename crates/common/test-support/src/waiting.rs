//! Waits for a condition by polling it.

use std::time::{Duration, Instant};

const POLL_PAUSE_MIN: Duration = Duration::from_millis(20);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(200);

/// Waits until the condition is met. Returns false if the time is over.
pub fn wait_until(limit: Duration, is_met: impl FnMut() -> bool) -> bool {
    poll_until(limit, POLL_PAUSE_MAX, is_met)
}

/// Like [`wait_until`], with at most `pause_max` between two polls.
pub(crate) fn poll_until(limit: Duration, pause_max: Duration, mut is_met: impl FnMut() -> bool) -> bool {
    let began = Instant::now();
    loop {
        let asked = Instant::now();
        if is_met() {
            return true;
        }
        if began.elapsed() >= limit {
            return false;
        }
        // Many conditions start a program. Asking without rest would take the processor from what is awaited.
        std::thread::sleep(asked.elapsed().saturating_mul(3).max(POLL_PAUSE_MIN).min(pause_max));
    }
}
