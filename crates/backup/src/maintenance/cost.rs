//! The requests and the traffic of a month, for each bucket: measured where a backup has done so, else estimated.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_archive::Catalog;
use eyrie_basics::UnixMillis;
use eyrie_object_storage::bucket::Traffic;
use serde::Serialize;

use super::requests::is_backup_running;
use super::traffic::{ARCHIVE, MILVUS, MeasuredTraffic, name_buckets};
use crate::config::{AgentSection, Config, QueueConfig, When};
use crate::limits::{REQUESTS_POLL_EVERY, SCHEDULE_SAMPLE_RUNS};

const MONTH_SECS: u64 = 30 * 24 * 3600;
const MONTH_MS: u64 = MONTH_SECS * 1000;

/// What 30 days cost in one bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BucketCost {
    /// `archive`, `milvus`, or `replica` and its name.
    pub name: String,
    /// Whether `backup` was measured. Otherwise it is estimated from the catalog, and omits most reads.
    pub is_measured: bool,
    /// Everything except the reads of verifications; `None` if the archive is too new for an estimate.
    pub backup: Option<Traffic>,
    /// The reads of verifications, computed from their schedule; `None` for Milvus's bucket.
    pub verification: Option<Traffic>,
    /// The sum of both.
    pub total: Traffic,
}

/// The cost of each bucket that is configured or was measured, the archive first.
pub fn monthly_costs(
    config: &Config,
    catalog: &Catalog,
    measured: &MeasuredTraffic,
    now: UnixMillis,
) -> Vec<BucketCost> {
    let measured: BTreeMap<String, Traffic> = measured.scaled_to(MONTH_MS);
    let configured = name_buckets(config).into_iter().map(|(name, _)| name);
    let names: BTreeSet<String> = configured.chain(measured.keys().cloned()).collect();
    let verified = verification_per_month(&config.agent, catalog, now);

    let cost = |name: String| {
        let backup = measured.get(&name).copied().or_else(|| estimate(&name, config, catalog));
        let verification = (name != MILVUS).then_some(verified);
        let total = backup.unwrap_or_default().combined(verification.unwrap_or_default(), u64::saturating_add);
        BucketCost { is_measured: measured.contains_key(&name), name, backup, verification, total }
    };
    names.into_iter().map(cost).collect()
}

/// The listings with which a running backup looks for requests of other commands.
pub fn polls_per_month(catalog: &Catalog) -> u64 {
    if is_backup_running(catalog) { MONTH_SECS / REQUESTS_POLL_EVERY.as_secs() } else { 0 }
}

/// The files and bytes that the scheduled verifications of one archive read in a month. Objects in a pack count as one
/// file each.
fn verification_per_month(agent: &AgentSection, catalog: &Catalog, now: UnixMillis) -> Traffic {
    let (samples, complete) =
        (runs_per_month(&agent.verify, agent, now), runs_per_month(&agent.verify_data, agent, now));
    let of_objects = complete + samples * f64::from(agent.sample_percent) / 100.0;
    let sum =
        |objects: u64, metadata: u64| (objects as f64 * of_objects + metadata as f64 * (complete + samples)) as u64;

    let totals = catalog.totals();
    Traffic {
        reads: sum(totals.objects, catalog.metadata_files().count() as u64),
        received_bytes: sum(totals.stored_bytes, catalog.stored_bytes().saturating_sub(totals.stored_bytes)),
        ..Traffic::default()
    }
}

fn runs_per_month(when: &When, agent: &AgentSection, now: UnixMillis) -> f64 {
    let next = |after: &i64| when.next(*after, agent.time_zone);
    let runs: Vec<i64> = std::iter::successors(next(&now.0), next).take(SCHEDULE_SAMPLE_RUNS + 1).collect();
    match runs[..] {
        [first, .., last] if last > first => (runs.len() - 1) as f64 * MONTH_MS as f64 / (last - first) as f64,
        _ => 0.0,
    }
}

/// What the catalog tells of a bucket that was not measured.
fn estimate(name: &str, config: &Config, catalog: &Catalog) -> Option<Traffic> {
    let added = catalog.monthly_traffic()?;
    let written = Traffic { writes: added.writes, sent_bytes: added.added_bytes, ..Traffic::default() };
    Some(match name {
        ARCHIVE => {
            let received_bytes = added.added_bytes.saturating_mul(config.replicas.len() as u64);
            Traffic { listings: polls_per_month(catalog), received_bytes, ..written }
        }
        MILVUS => {
            // an idle channel of Woodpecker is read once a second
            let queue = config.milvus.as_ref().and_then(|milvus| milvus.queue.as_ref());
            let log = catalog.current().rows.open_log().filter(|_| matches!(queue, Some(QueueConfig::Woodpecker)));
            let reads = log.map_or(0, |log| log.mark.channels.len() as u64 * MONTH_SECS);
            Traffic { reads, received_bytes: added.added_bytes, ..Traffic::default() }
        }
        _ => written,
    })
}
