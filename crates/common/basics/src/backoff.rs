//! Pauses between attempts.

use std::time::Duration;

/// Exponential backoff: each pause is twice as long as the one before, up to a limit.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    /// Pauses since the start or the last reset.
    pauses: u32,
}

impl Backoff {
    /// Starts with the pause `first`. No pause exceeds `longest`.
    pub fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, pauses: 0 }
    }

    /// The pause before the next attempt.
    pub fn next_pause(&mut self) -> Duration {
        self.pauses = self.pauses.saturating_add(1);
        self.after(self.pauses)
    }

    /// The pause after this number of consecutive failures, for callers that keep the number themselves.
    pub fn after(&self, failures: u32) -> Duration {
        let factor = 1_u32.checked_shl(failures.saturating_sub(1)).unwrap_or(u32::MAX);
        self.first.saturating_mul(factor).min(self.longest)
    }

    /// The next pause, of which the second half is scaled by `random`, so that concurrent callers don't retry at the
    /// same time.
    pub fn next_with_jitter(&mut self, random: u64) -> Duration {
        let half = self.next_pause() / 2;
        half + half.mul_f64(random as f64 / u64::MAX as f64)
    }

    /// Starts again with the first pause, after an attempt that made progress.
    pub fn reset(&mut self) {
        self.pauses = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secs(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    #[test]
    fn pauses_double_up_to_the_longest_until_reset() {
        let mut backoff = Backoff::new(secs(2), secs(30));
        let pauses: Vec<u64> = (0..6).map(|_| backoff.next_pause().as_secs()).collect();
        assert_eq!(pauses, [2, 4, 8, 16, 30, 30]);
        backoff.reset();
        assert_eq!(backoff.next_pause(), secs(2));
        assert_eq!(Backoff::new(secs(9), secs(5)).next_pause(), secs(5));
        let backoff = Backoff::new(secs(1), Duration::MAX);
        assert_eq!([0, 1, 2, 11].map(|failures| backoff.after(failures).as_secs()), [1, 1, 2, 1024]);
        assert!(backoff.after(u32::MAX) >= backoff.after(33) && backoff.after(33) > backoff.after(32));
    }

    #[test]
    fn jitter_is_at_most_half_of_the_pause() {
        for (random, pause) in [(0, 4), (u64::MAX, 8)] {
            let mut backoff = Backoff::new(secs(8), secs(8));
            assert_eq!(backoff.next_with_jitter(random), secs(pause));
        }
    }
}
