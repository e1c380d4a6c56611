//! Estimates how long a copy will still take. Times are milliseconds of any steady clock.

use eyrie_archive::wording::duration;
use eyrie_object_storage::progress::Event;
use eyrie_text::byte_size;

use crate::limits::{COPY_LOGGED_EVERY_MS, ESTIMATE_AFTER_MS, ESTIMATE_WINDOW_MS};

/// The objects that wait for the mirror. Their sizes are not all known, so the estimate follows their number.
#[derive(Debug, Clone, Copy, Default)]
pub struct Backlog {
    /// Two earlier times, each with the number that was waiting. The older one gives the rate.
    samples: Option<[(u64, u64); 2]>,
}

/// Turns the events of one copy into a line for a log, once a minute.
#[derive(Debug, Default)]
pub(crate) struct CopyLog {
    /// When the present work was found, and when the last line was due.
    began_ms: u64,
    logged_ms: u64,
    /// Each as files and bytes.
    total: (u64, u64),
    done: (u64, u64),
}

impl Backlog {
    /// Takes the number of waiting objects. Returns the time left, if that number has been falling for a while.
    pub fn update(&mut self, open: u64, now_ms: u64) -> Option<u64> {
        let now = (now_ms, open);
        let [older, newer] = match self.samples {
            Some([older, _]) if open >= older.1 => [now, now],
            Some([_, newer]) if now_ms.saturating_sub(newer.0) >= ESTIMATE_WINDOW_MS => [newer, now],
            Some(samples) => samples,
            None => [now, now],
        };
        self.samples = (open > 0).then_some([older, newer]);

        let elapsed_ms = now_ms.saturating_sub(older.0);
        let left_ms = extrapolate(elapsed_ms, older.1.saturating_sub(open), open);
        if open > 0 && elapsed_ms >= ESTIMATE_AFTER_MS { left_ms } else { None }
    }
}

impl CopyLog {
    /// Returns a line if one is due.
    pub(crate) fn note(&mut self, event: &Event, now_ms: u64) -> Option<String> {
        match *event {
            Event::Found { objects, bytes } => {
                if self.done.0 >= self.total.0 && self.done.1 >= self.total.1 {
                    *self = Self { began_ms: now_ms, logged_ms: now_ms, ..Self::default() };
                }
                self.total = (self.total.0 + objects, self.total.1 + bytes);
                None
            }
            Event::Done { objects, bytes } => {
                self.done = (self.done.0 + objects, self.done.1 + bytes);
                if now_ms.saturating_sub(self.logged_ms) < COPY_LOGGED_EVERY_MS {
                    return None;
                }
                self.logged_ms = now_ms;
                Some(self.describe(now_ms))
            }
            _ => None,
        }
    }

    fn describe(&self, now_ms: u64) -> String {
        let (files, bytes) = self.done;
        let (of_files, of_bytes) = self.total;
        let left_ms = extrapolate(now_ms.saturating_sub(self.began_ms), bytes, of_bytes.saturating_sub(bytes));
        let left = left_ms.map(|ms| format!(", about {} left", duration(ms))).unwrap_or_default();
        format!("{files} of {of_files} files, {} of {}{left}", byte_size(bytes), byte_size(of_bytes))
    }
}

/// The milliseconds for `left`, if `done` has taken `elapsed_ms`. `None` if nothing is done.
pub fn extrapolate(elapsed_ms: u64, done: u64, left: u64) -> Option<u64> {
    u64::try_from((u128::from(elapsed_ms) * u128::from(left)).checked_div(u128::from(done))?).ok()
}

#[cfg(test)]
mod tests {
    use eyrie_test_support::{assert_says, phrase};

    use super::*;

    const MINUTE: u64 = 60_000;

    #[test]
    fn the_time_left_follows_the_rate_and_never_divides_by_nothing() {
        assert_eq!(extrapolate(10_000, 0, 100), None);
        assert_eq!(extrapolate(10_000, 25, 75), Some(30_000));
        assert_eq!(extrapolate(10_000, 100, 0), Some(0));
    }

    #[test]
    fn the_estimate_follows_the_recent_rate_and_needs_a_falling_backlog() {
        let mut backlog = Backlog::default();
        assert_eq!(backlog.update(1_000_000, 0), None);
        // most objects are adopted from shards at once
        assert_eq!(backlog.update(1000, 1000), None);
        let estimates: Vec<_> = (1..=40).map(|minute| backlog.update(1000 - 10 * minute, minute * MINUTE)).collect();
        assert_eq!(estimates[39], Some(60 * MINUTE));

        assert_eq!(backlog.update(5000, 41 * MINUTE), None);
        assert_eq!(backlog.update(4000, 42 * MINUTE), Some(4 * MINUTE));
        assert_eq!(backlog.update(0, 43 * MINUTE), None);
    }

    #[test]
    fn a_long_copy_is_logged_once_a_minute_and_a_short_one_never() {
        let mut log = CopyLog::default();
        let done = Event::Done { objects: 1, bytes: 100 };
        assert_eq!(log.note(&Event::Found { objects: 1, bytes: 100 }, 10 * MINUTE), None);
        assert_eq!(log.note(&done, 10 * MINUTE + 1), None);

        assert_eq!(log.note(&Event::Found { objects: 10, bytes: 1000 }, 20 * MINUTE), None);
        let line = log.note(&done, 21 * MINUTE).unwrap();
        assert_says!(line, "progress", 1, 10, "100 B", "1000 B", "9 minutes");
        assert_eq!(line, phrase!("progress", 1, 10, "100 B", "1000 B", "9 minutes"));
        assert_eq!(log.note(&done, 21 * MINUTE + 1), None);
    }
}
