//! Counts requests and bytes, and passes them through the rate limits.
//!
//! Requests to a server are counted where they are sent, so parts, pages of listings and retries are included.

use std::sync::atomic::Ordering;

use serde::{Deserialize, Serialize};

use super::link::Link;
use super::{Action, Bucket, BucketConfig, Purpose};

/// Requests by the classes in which stores charge for them, and the bytes of their bodies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Traffic {
    /// PUT and POST, with copies and parts.
    pub writes: u64,
    /// Pages of listings.
    pub listings: u64,
    /// GET and HEAD, also of objects that do not exist.
    pub reads: u64,
    /// Requests that delete one object or many.
    pub deletes: u64,
    /// Bytes to the store.
    pub sent_bytes: u64,
    /// Bytes from the store.
    pub received_bytes: u64,
}

/// The traffic of this process with one bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CountedTraffic {
    pub all: Traffic,
    /// The reads among it that were made for [`Purpose::Verification`].
    pub verification: Traffic,
}

/// The class of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Request {
    Write,
    Listing,
    Read,
    Delete,
}

impl Traffic {
    /// Applies `combine` to each pair of counts.
    #[must_use]
    pub fn combined(self, other: Self, combine: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            writes: combine(self.writes, other.writes),
            listings: combine(self.listings, other.listings),
            reads: combine(self.reads, other.reads),
            deletes: combine(self.deletes, other.deletes),
            sent_bytes: combine(self.sent_bytes, other.sent_bytes),
            received_bytes: combine(self.received_bytes, other.received_bytes),
        }
    }

    pub(super) fn count(&mut self, request: Request) {
        match request {
            Request::Write => self.writes += 1,
            Request::Listing => self.listings += 1,
            Request::Read => self.reads += 1,
            Request::Delete => self.deletes += 1,
        }
    }
}

impl BucketConfig {
    /// The traffic of all handles of this process that were opened with this address and endpoint.
    pub fn traffic(&self) -> CountedTraffic {
        *Link::of(self).traffic()
    }
}

impl Bucket {
    /// Returns this bucket for another purpose, which decides its turn under a rate limit.
    #[must_use]
    pub fn with_purpose(&self, purpose: Purpose) -> Self {
        Self { purpose, ..self.clone() }
    }

    /// Waits until the limit on requests admits an attempt, and counts it.
    pub(super) async fn admit(&self, action: Action) {
        if let Some(requests) = &self.shared.requests {
            requests.pass(self.purpose, 1).await;
        }
        let request = match action {
            Action::Open | Action::Read | Action::Stat => Request::Read,
            Action::Write | Action::Create | Action::Copy | Action::Lock => Request::Write,
            Action::List => Request::Listing,
            Action::Delete => Request::Delete,
        };
        if self.shared.link.is_local {
            self.shared.link.count_request(request, 0);
        }
        if self.purpose == Purpose::Verification && request == Request::Read {
            self.shared.link.traffic().verification.count(request);
        }
    }

    /// Waits until the rate limit admits `bytes` bytes that are written.
    pub(super) async fn pay(&self, bytes: usize) {
        if self.shared.link.is_local {
            self.shared.link.traffic().all.sent_bytes += bytes as u64;
        }
        self.await_pace(bytes).await;
    }

    /// Counts bytes of an object that were read, and waits until the rate limit admits them.
    pub(super) async fn receive(&self, bytes: usize) {
        if let Some(meter) = &self.shared.meter {
            meter.fetch_add(bytes as u64, Ordering::Relaxed);
        }
        self.shared.link.count_received(bytes);
        if self.purpose == Purpose::Verification {
            self.shared.link.traffic().verification.received_bytes += bytes as u64;
        }
        self.await_pace(bytes).await;
    }

    async fn await_pace(&self, bytes: usize) {
        if let Some(pace) = &self.shared.pace {
            pace.pass(self.purpose, bytes).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bucket::BucketUrl;

    #[tokio::test(start_paused = true)]
    async fn a_bucket_that_is_opened_twice_has_one_limit_and_one_count() {
        let url = BucketUrl::parse("memory:opened-twice").unwrap();
        let config = BucketConfig { bytes_per_sec: Some(1_000), ..BucketConfig::new(url) };
        let one = Bucket::open(&config).unwrap();
        let other = Bucket::open(&config).unwrap();
        let began = tokio::time::Instant::now();
        tokio::try_join!(one.put("a", vec![0; 5_000]), other.put("b", vec![0; 5_000])).unwrap();
        assert_eq!(began.elapsed().as_secs(), 10);

        other.with_purpose(Purpose::Verification).read("a").await.unwrap();
        let verification = Traffic { reads: 1, received_bytes: 5_000, ..Traffic::default() };
        let all = Traffic { writes: 2, sent_bytes: 10_000, ..verification };
        assert_eq!(config.traffic(), CountedTraffic { all, verification });
    }
}
