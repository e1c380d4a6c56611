//! A rate limit that is shared by all clones, and lets rows and metadata go first.
//!
//! Each lane is a queue in order of arrival. A transfer delays all later lanes by its cost, and waits for none of them.
//! While a later lane waits, it gets a quarter of the rate. No lock is held during a wait, so a future that is not
//! polled blocks nothing.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits::{FIRST_LANE_BYTES_MAX, LANE_SHARE};

const LANES: usize = 4;

/// What a handle of a bucket is used for. Under a rate limit, earlier variants go first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Purpose {
    /// Records, the change log, the row log and snapshots; also all work that has no competitor.
    #[default]
    Metadata,
    /// Copies of Milvus's objects.
    Objects,
    /// Reads for a replica.
    Replica,
    /// Reads of a verification. They rank with those for a replica, and are counted separately.
    Verification,
}

impl Purpose {
    /// A record does not wait for a part of a snapshot.
    fn lane(self, bytes: usize) -> usize {
        match self {
            Self::Metadata => usize::from(bytes > FIRST_LANE_BYTES_MAX),
            Self::Objects => 2,
            Self::Replica | Self::Verification => 3,
        }
    }
}

/// Admits bytes, or calls, at a steady rate.
#[derive(Clone, Debug)]
pub struct RateLimiter {
    bytes_per_sec: u64,
    lanes: Arc<Mutex<[Lane; LANES]>>,
}

#[derive(Clone, Copy, Debug)]
struct Lane {
    /// When the units of this lane and of all earlier ones are used up at the configured rate.
    paid_at: Instant,
    /// When its last transfer may pass.
    waits_until: Instant,
    /// The total time by which earlier lanes have delayed its waiting transfers.
    delayed: Duration,
}

impl RateLimiter {
    /// Creates a limit in bytes per second. 0 counts as 1.
    pub fn new(bytes_per_sec: u64) -> Self {
        let now = Instant::now();
        let lane = Lane { paid_at: now, waits_until: now, delayed: Duration::ZERO };
        Self { bytes_per_sec: bytes_per_sec.max(1), lanes: Arc::new(Mutex::new([lane; LANES])) }
    }

    /// Waits until `bytes` may pass.
    pub async fn pass(&self, purpose: Purpose, bytes: usize) {
        let lane = purpose.lane(bytes);
        let Lane { waits_until: mut until, mut delayed, .. } = self.book(lane, bytes);
        loop {
            tokio::time::sleep_until(until).await;
            let more = self.lanes.lock()[lane].delayed - delayed;
            if more.is_zero() {
                return;
            }
            until += more;
            delayed += more;
        }
    }

    /// Returns the lane with this transfer as its last one.
    fn book(&self, lane: usize, bytes: usize) -> Lane {
        let now = Instant::now();
        let cost = Duration::from_secs_f64(bytes as f64 / self.bytes_per_sec as f64);
        let mut lanes = self.lanes.lock();
        let mut has_competitor = false;
        for later in lanes.iter_mut().skip(lane + 1) {
            later.paid_at = later.paid_at.max(now) + cost;
            if later.waits_until > now {
                has_competitor = true;
                later.waits_until += cost;
                later.delayed += cost;
            }
        }

        let own = &mut lanes[lane];
        own.paid_at = own.paid_at.max(now) + if has_competitor { cost.div_f64(LANE_SHARE) } else { cost };
        own.waits_until = own.paid_at;
        *own
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::PART_BYTES;

    const RATE: usize = 4 << 20;

    /// The bytes that `callers` get through in 1,000 s.
    async fn saturate(pace: &RateLimiter, purpose: Purpose, callers: usize, bytes: usize) -> usize {
        let end = Instant::now() + Duration::from_secs(1_000);
        let caller = |_| async move {
            let mut passed = 0;
            while tokio::time::timeout_at(end, pace.pass(purpose, bytes)).await.is_ok() {
                passed += bytes;
            }
            passed
        };
        futures::future::join_all((0..callers).map(caller)).await.into_iter().sum()
    }

    #[tokio::test(start_paused = true)]
    async fn many_callers_share_one_rate() {
        let pace = RateLimiter::new(1_000);
        let began = Instant::now();
        futures::future::join_all((0..10).map(|_| pace.pass(Purpose::Metadata, 500))).await;
        assert_eq!(began.elapsed().as_secs(), 5);
    }

    #[tokio::test(start_paused = true)]
    async fn rows_wait_neither_for_objects_nor_for_a_snapshot() {
        for parts in [16, 160] {
            let pace = RateLimiter::new(RATE as u64);
            let began = Instant::now();
            let purposes = [Purpose::Verification, Purpose::Objects, Purpose::Metadata];
            let large = purposes.into_iter().cycle().take(parts).map(|purpose| pace.pass(purpose, PART_BYTES));
            let rows = async {
                tokio::time::sleep(Duration::from_secs(1)).await;
                pace.pass(Purpose::Metadata, 5_000).await;
                began.elapsed()
            };
            let (_, rows) = tokio::join!(futures::future::join_all(large), rows);
            assert!(rows < Duration::from_millis(1_010), "{rows:?}");
            assert!(began.elapsed().as_secs() >= (parts * PART_BYTES / RATE) as u64);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_holds_for_all_lanes_together_and_none_starves() {
        let pace = RateLimiter::new(RATE as u64);
        let (rows, objects, verified) = tokio::join!(
            saturate(&pace, Purpose::Metadata, 2, 1 << 20),
            saturate(&pace, Purpose::Objects, 4, PART_BYTES),
            saturate(&pace, Purpose::Verification, 4, 1 << 20),
        );
        let percent = |bytes: usize| bytes / (10 * RATE);
        let shares = [percent(rows), percent(objects), percent(verified), percent(rows + objects + verified)];
        assert!(matches!(shares, [70..=76, 15..=20, 3..=8, 95..=100]), "{shares:?}");
    }
}
