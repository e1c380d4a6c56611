//! The limits and intervals of simulated members: small, so that runs reach them.

use std::time::Duration;

use eyrie_raft::{RetentionLimits, Settings};

use crate::network::Time;

/// Interval between two ticks of a member.
pub(crate) const TICK: Time = 10_000;
/// Ticks without a leader before an election.
pub(crate) const ELECTION_TICKS: usize = 10;
/// The longest round trip for this election timeout: a fifth of it, as etcd's tuning guide says.
pub(crate) const ROUND_TRIP_MAX: Time = 2 * TICK;
/// Bytes of the largest request: more than a batch, a peer's queue, and most of what stays in memory.
pub(crate) const REQUEST_BYTES_MAX: usize = 6_000;
/// Bytes that may wait to be sent to one peer.
pub(crate) const PEER_QUEUE_BYTES_MAX: usize = 4_000;
/// Bytes that are sent to a peer at once.
pub(crate) const PEER_BATCH_BYTES: usize = 1_000;
/// Bytes of entries and proposals that a member may have in memory, and of its log before its tables. The sum of the
/// limits below is a fraction of it, and a flood sends a multiple.
pub(crate) const MEMBER_BYTES_MAX: usize = 400_000;

/// How much longer than the simulation's times the members' clocks show. Everything slows down with the network, as
/// when an operator sets the timing flags for it; only fixed times in the members' code do not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Scale(pub(crate) u64);

impl Scale {
    /// The least scale for this round trip in microseconds.
    pub(crate) fn for_round_trip(round_trip: u64) -> Self {
        Self(round_trip.div_ceil(ROUND_TRIP_MAX).max(1))
    }

    /// What the members' clocks show for this time.
    pub(crate) fn of(self, time: Time) -> Duration {
        Duration::from_micros(time * self.0)
    }

    /// The settings of the driver.
    pub(crate) fn settings(self) -> Settings {
        Settings {
            election_timeout: self.of(TICK * ELECTION_TICKS as u64),
            request_timeout: self.of(1_000_000),
            waiting_max: 40,
            batch_max: 8,
            batch_bytes_max: 1_000,
            in_flight_bytes_max: 4_000,
            in_flight_steps_max: 300,
            backlog_bytes_max: 12_000,
            forward_bytes_max: PEER_BATCH_BYTES,
            retention: RetentionLimits {
                entries: 100,
                entries_during_catch_up: 1_000,
                entries_slack: 20,
                bytes: 8_000,
                bytes_during_catch_up: 40_000,
            },
            log_bytes,
        }
    }
}

/// Bytes that entries take in the log.
pub(crate) fn log_bytes(data_bytes: u64, entries: u64) -> u64 {
    data_bytes + 32 * entries + 16
}
