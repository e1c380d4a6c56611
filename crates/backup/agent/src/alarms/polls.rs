//! Tells a monitor, which asks at regular intervals, from a person who asks now and then.

use std::collections::VecDeque;

/// The requests that are remembered. Several monitors may ask in turn.
const POLLS_KEPT: usize = 32;
/// So many equal intervals in a row show a monitor.
const INTERVALS_NEEDED: u64 = 3;
/// A monitor counts for so many of its intervals after its last request, and at least for this time.
const INTERVALS_MISSED_MAX: u64 = INTERVALS_NEEDED + 2;
const VALID_MIN_MS: u64 = 10 * 60_000;

/// The last requests for the verdict. Times are those of the steady clock.
#[derive(Debug, Clone, Default)]
pub(crate) struct Polls {
    times: VecDeque<u64>,
    /// The last request of the monitor that counts longest, and its interval in seconds.
    monitor: Option<(u64, u64)>,
}

impl Polls {
    pub(crate) fn add(&mut self, now_ms: u64) {
        let is_regular = |interval_ms: &u64| {
            let has_poll = |at_ms: u64| self.times.iter().any(|time| time.abs_diff(at_ms) <= interval_ms / 8);
            (2..=INTERVALS_NEEDED).all(|count| now_ms.checked_sub(count * interval_ms).is_some_and(has_poll))
        };
        let interval_ms =
            self.times.iter().map(|time| now_ms.saturating_sub(*time)).filter(|ms| *ms > 0).find(is_regular);
        let seen = interval_ms.map(|interval_ms| (now_ms, interval_ms.div_ceil(1000).next_power_of_two()));
        self.monitor = self.monitor.into_iter().chain(seen).max_by_key(|monitor| find_end(*monitor));

        self.times.push_back(now_ms);
        if self.times.len() > POLLS_KEPT {
            self.times.pop_front();
        }
    }

    /// The interval of a monitor, in seconds. `inherited` is the start of this process, with the interval that the agent before
    /// it has seen: that monitor counts until it could have been recognized again.
    pub(crate) fn find_interval(&self, now_ms: u64, inherited: Option<(u64, u64)>) -> Option<u64> {
        self.monitor.or(inherited).filter(|monitor| find_end(*monitor) > now_ms).map(|(_, secs)| secs)
    }
}

fn find_end((since_ms, interval_secs): (u64, u64)) -> u64 {
    since_ms.saturating_add(interval_secs.saturating_mul(INTERVALS_MISSED_MAX * 1000).max(VALID_MIN_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(seconds: &[u64]) -> Polls {
        let mut polls = Polls::default();
        seconds.iter().for_each(|second| polls.add(second * 1000));
        polls
    }

    #[test]
    fn only_regular_requests_are_a_monitor_and_only_while_they_last() {
        assert_eq!(after(&[100, 103, 140, 900, 960]).find_interval(961_000, None), None);
        assert_eq!(after(&[3600, 7200, 10_800]).find_interval(10_801_000, None), None);

        let hourly_among_others = after(&[3600, 5000, 7201, 7300, 10_800, 14_402]);
        assert_eq!(hourly_among_others.find_interval(20_000_000, None), Some(4096));
        assert_eq!(hourly_among_others.find_interval(40_000_000, Some((0, 86_400))), None);
    }

    #[test]
    fn a_restart_prolongs_a_monitor_only_by_its_own_interval() {
        assert_eq!(Polls::default().find_interval(3_600_000, Some((0, 4096))), Some(4096));
        assert_eq!(Polls::default().find_interval(3_600_000, Some((0, 1))), None);
    }
}
