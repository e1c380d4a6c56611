//! What all handles of one bucket share in a process, however often it is opened: rate limits, the state of the
//! store's throttling, and the counts of requests.

use std::collections::BTreeMap;

use parking_lot::{Mutex, MutexGuard};

use super::throttling::Throttling;
use super::traffic::{CountedTraffic, Request};
use super::{BucketConfig, BucketUrl, RateLimiter};

/// By endpoint and address. A process uses few buckets, and their counts must outlive their handles.
static LINKS: Mutex<BTreeMap<(Option<String>, String), &'static Link>> = Mutex::new(BTreeMap::new());

/// The shared state of one bucket.
#[derive(Debug)]
pub(crate) struct Link {
    /// Whether the store has no HTTP client that counts, so that each call counts as a request.
    pub(super) is_local: bool,
    pub(crate) throttling: Throttling,
    limiters: Mutex<BTreeMap<(Unit, u64), RateLimiter>>,
    traffic: Mutex<CountedTraffic>,
}

/// What a rate limit counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Unit {
    Bytes,
    Requests,
}

impl Link {
    pub(crate) fn of(config: &BucketConfig) -> &'static Self {
        let create = || -> &'static Self {
            Box::leak(Box::new(Self {
                is_local: matches!(config.url, BucketUrl::File(_) | BucketUrl::Memory { .. }),
                throttling: Throttling::new(config.url.to_string()),
                limiters: Mutex::default(),
                traffic: Mutex::default(),
            }))
        };
        LINKS.lock().entry((config.endpoint.clone(), config.url.to_string())).or_insert_with(create)
    }

    /// The limit that all handles with this setting share.
    pub(super) fn limiter(&self, unit: Unit, per_sec: u64) -> RateLimiter {
        self.limiters.lock().entry((unit, per_sec)).or_insert_with(|| RateLimiter::new(per_sec)).clone()
    }

    /// Counts a request that got a response, with the length of its body.
    pub(crate) fn count_request(&self, request: Request, sent_bytes: usize) {
        let mut traffic = self.traffic();
        traffic.all.count(request);
        traffic.all.sent_bytes += sent_bytes as u64;
    }

    /// Counts the bytes of a response.
    pub(crate) fn count_received(&self, bytes: usize) {
        self.traffic().all.received_bytes += bytes as u64;
    }

    pub(super) fn traffic(&self) -> MutexGuard<'_, CountedTraffic> {
        self.traffic.lock()
    }
}
