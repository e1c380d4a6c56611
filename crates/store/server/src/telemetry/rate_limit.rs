//! Limits how often something is logged, so that no client can fill the disk.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Allows a number of messages in each interval.
pub(crate) struct LogRateLimiter {
    max: u32,
    interval: Duration,
    /// The start of the interval, and the messages since.
    current: Mutex<(Instant, u32)>,
}

impl LogRateLimiter {
    pub(crate) fn new(max: u32, interval: Duration) -> Self {
        Self { max, interval, current: Mutex::new((Instant::now(), 0)) }
    }

    /// Whether one more message may be logged.
    pub(crate) fn allow(&self) -> bool {
        let mut current = self.current.lock();
        if current.0.elapsed() >= self.interval {
            *current = (Instant::now(), 0);
        }
        current.1 += 1;
        current.1 <= self.max
    }
}
