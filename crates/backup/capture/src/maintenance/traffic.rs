//! Measures the requests of a running backup to all its buckets, and keeps the counts in the archive for `show`.
//!
//! The counts are those of the whole process, so they include the agent's jobs, its replicas and its console. Only the
//! reads of verifications are left out: they are too rare for a short period, and follow from their schedule.

use std::collections::BTreeMap;

use eyrie_archive::config::Config;
use eyrie_archive::{Archive, Result, unguarded};
use eyrie_basics::{Backoff, UnixMillis};
use eyrie_catalog::limits::TRAFFIC_PERIOD_MS;
use eyrie_object_storage::bucket::{Bucket, BucketConfig, Traffic};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::limits::{TRAFFIC_STORED_EVERY, TRAFFIC_STORED_FIRST};

const FILE: &str = "traffic/measured.json";
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The name of the archive among the measured buckets.
pub(crate) const ARCHIVE: &str = "archive";
/// The name of Milvus's bucket.
pub const MILVUS: &str = "milvus";

/// The counts of the current period and of the one before.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MeasuredTraffic {
    before: Period,
    current: Period,
    /// When it was last stored.
    pub until_ms: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Period {
    /// The time for which a backup was running.
    ms: u64,
    buckets: BTreeMap<String, Traffic>,
}

/// Adds what this process counts to the archive's measurement.
#[derive(Debug)]
pub struct TrafficMeter {
    archive: Bucket,
    /// Each with its name, and the counts that are stored already or do not belong to the measurement.
    buckets: Vec<(String, BucketConfig, Traffic)>,
    since: Instant,
}

impl MeasuredTraffic {
    /// Reads it. It is empty if the archive has none, or a damaged one.
    ///
    /// # Errors
    /// The bucket failed.
    pub async fn read(archive: &Archive) -> Result<Self> {
        let file = archive.unguarded().bucket().read_updated(FILE, FILE_BYTES_MAX).await?;
        Ok(file.and_then(|file| serde_json::from_slice(&file).ok()).unwrap_or_default())
    }

    /// The time that was measured, in milliseconds.
    pub fn measured_ms(&self) -> u64 {
        self.before.ms.saturating_add(self.current.ms)
    }

    /// The traffic of each bucket in `ms` milliseconds, at the measured rate.
    pub fn scaled_to(&self, ms: u64) -> BTreeMap<String, Traffic> {
        let measured_ms = u128::from(self.measured_ms().max(1));
        let scale = |one: u64, other: u64| {
            let scaled = (u128::from(one) + u128::from(other)).saturating_mul(u128::from(ms)) / measured_ms;
            u64::try_from(scaled).unwrap_or(u64::MAX)
        };
        let of = |period: &Period, name: &str| period.buckets.get(name).copied().unwrap_or_default();
        let names = self.before.buckets.keys().chain(self.current.buckets.keys());
        names.map(|name| (name.clone(), of(&self.before, name).combined(of(&self.current, name), scale))).collect()
    }
}

impl TrafficMeter {
    /// Begins to measure the buckets of a configuration.
    pub fn begin(config: &Config, archive: Bucket) -> Self {
        let start = |(name, bucket): (String, &BucketConfig)| (name, bucket.clone(), count(bucket));
        Self { archive, buckets: name_buckets(config).into_iter().map(start).collect(), since: Instant::now() }
    }

    /// Stores the counts regularly, and never returns.
    pub async fn run(mut self) {
        let mut pauses = Backoff::new(TRAFFIC_STORED_FIRST, TRAFFIC_STORED_EVERY);
        loop {
            tokio::time::sleep(pauses.next_pause()).await;
            // the backup does not depend on it, and `show` says how old the measurement is
            if let Err(error) = self.store().await {
                log::debug!("cannot store the counts of requests: {}", error.what());
            }
        }
    }

    /// Adds the counts since the last success to those in the archive.
    ///
    /// # Errors
    /// The bucket failed.
    pub async fn store(&mut self) -> Result<()> {
        let now = Instant::now();
        let mut buckets = self.buckets.clone();
        let mut added = Vec::new();
        for (name, config, stored) in &mut buckets {
            let before = std::mem::replace(stored, count(config));
            added.push((name.clone(), stored.combined(before, u64::saturating_sub)));
        }

        let mut measured = MeasuredTraffic::read(&unguarded::open(&self.archive)).await?;
        if measured.current.ms >= TRAFFIC_PERIOD_MS {
            measured.before = std::mem::take(&mut measured.current);
        }
        for (name, more) in added {
            let known = measured.current.buckets.entry(name).or_default();
            *known = known.combined(more, u64::saturating_add);
        }
        measured.current.ms += u64::try_from((now - self.since).as_millis()).unwrap_or_default();
        measured.until_ms = UnixMillis::now().0;

        self.archive.update(FILE, serde_json::to_vec(&measured).unwrap_or_default().into()).await?;
        (self.since, self.buckets) = (now, buckets);
        Ok(())
    }
}

/// The buckets of a configuration, each with its name in a measurement.
pub(crate) fn name_buckets(config: &Config) -> Vec<(String, &BucketConfig)> {
    let milvus = config.milvus.iter().map(|milvus| (MILVUS.to_owned(), &milvus.bucket));
    let replicas = config.replicas.iter().map(|replica| (format!("replica {}", replica.name), &replica.archive));
    std::iter::once((ARCHIVE.to_owned(), &config.archive)).chain(milvus).chain(replicas).collect()
}

fn count(bucket: &BucketConfig) -> Traffic {
    let counted = bucket.traffic();
    counted.all.combined(counted.verification, u64::saturating_sub)
}
