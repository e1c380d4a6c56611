//! The simulated network between members.

use std::collections::BTreeSet;

use eyrie_tests::load::Rng;

/// Virtual time since the start of the run: microseconds, before the run's `Scale` is applied.
pub(crate) type Time = u64;

/// Network conditions and partitions.
#[derive(Debug, Default)]
pub(crate) struct Network {
    /// The delay of every packet, also without faults.
    pub(crate) latency: Time,
    /// Percentage of lost packets.
    pub(crate) loss_percent: u64,
    /// Percentage of duplicated packets.
    pub(crate) duplicate_percent: u64,
    /// Maximum delay in addition to the latency. Packets may be reordered within it.
    pub(crate) jitter: Time,
    /// Blocked connections as (from, to).
    blocked: BTreeSet<(u64, u64)>,
}

/// Minimum delay.
const DELAY_MIN: Time = 60;

impl Network {
    /// Returns the delays of all copies of a packet: none, one or two.
    pub(crate) fn delays(&self, from: u64, to: u64, rng: &mut Rng) -> Vec<Time> {
        let mut delays = Vec::new();
        if self.blocked.contains(&(from, to)) {
            return delays;
        }
        for _ in 0..1 + u64::from(rng.below(100) < self.duplicate_percent) {
            if rng.below(100) >= self.loss_percent {
                delays.push(DELAY_MIN + self.latency + rng.below(self.jitter + 1));
            }
        }
        delays
    }

    /// Blocks packets in one direction.
    pub(crate) fn block(&mut self, from: u64, to: u64) {
        self.blocked.insert((from, to));
    }

    /// Removes all faults and partitions.
    pub(crate) fn heal(&mut self) {
        *self = Network { latency: self.latency, jitter: 200, ..Network::default() };
    }
}
