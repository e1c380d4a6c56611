//! The [`LeaseClock`] of a running member: shared by its threads, and on the system's time.

use std::time::{Duration, Instant};

use eyrie_cluster::LeaseClock;
use eyrie_state::LeaseId;
use parking_lot::Mutex;

use crate::limits::LEASE_TICK;

/// See the module.
#[derive(Debug)]
pub(crate) struct Lessor {
    clock: Mutex<LeaseClock>,
    begun: Instant,
}

/// Keeps a lease from expiring until it is dropped.
pub(crate) struct LeaseHold<'a> {
    lessor: &'a Lessor,
    id: LeaseId,
}

impl Lessor {
    /// Leases gain `grace` in each term.
    pub(crate) fn new(grace: Duration) -> Self {
        Self { clock: Mutex::new(LeaseClock::new(LEASE_TICK, grace, Duration::ZERO)), begun: Instant::now() }
    }

    /// Runs `act` with the clock and the time. Other threads wait meanwhile, and may hold the lock of the state.
    pub(crate) fn with<R>(&self, act: impl FnOnce(&mut LeaseClock, Duration) -> R) -> R {
        let mut clock = self.clock.lock();
        act(&mut clock, self.begun.elapsed())
    }

    /// Holds a lease for a renewal that has to wait, unless it has expired.
    pub(crate) fn hold(&self, id: LeaseId) -> Option<LeaseHold<'_>> {
        self.with(|clock, now| clock.hold(id, now)).then(|| LeaseHold { lessor: self, id })
    }
}

impl Drop for LeaseHold<'_> {
    fn drop(&mut self) {
        self.lessor.with(|clock, now| clock.end_hold(self.id, now));
    }
}
