//! The requests and the traffic of a month, for each bucket: measured where a backup has done so, else estimated.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_archive::config::{AgentSection, ArchiveVolume, Config, QueueConfig, Volume, verification_reads_per_month};
use eyrie_archive::running_backup::is_backup_running;
use eyrie_catalog::Catalog;
use eyrie_catalog::record::Stored;
use eyrie_object_storage::bucket::Traffic;
use serde::Serialize;

use super::traffic::{ARCHIVE, MILVUS, MeasuredTraffic, name_buckets};
use crate::limits::REQUESTS_POLL_EVERY;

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
pub fn monthly_costs(config: &Config, catalog: &Catalog, measured: &MeasuredTraffic) -> Vec<BucketCost> {
    let measured: BTreeMap<String, Traffic> = measured.scaled_to(MONTH_MS);
    let configured = name_buckets(config).into_iter().map(|(name, _)| name);
    let names: BTreeSet<String> = configured.chain(measured.keys().cloned()).collect();
    let verified = verification_per_month(&config.agent, catalog);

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
fn verification_per_month(agent: &AgentSection, catalog: &Catalog) -> Traffic {
    let totals = catalog.totals();
    let objects = Volume { files: totals.objects, bytes: totals.stored_bytes };
    let rows = add_up(catalog.timelines().flat_map(|line| line.rows.files()).map(|one| &one.file.stored));
    let with_rows = add_up(catalog.metadata_files());
    let metadata = Volume { files: with_rows.files - rows.files, bytes: with_rows.bytes - rows.bytes };

    let read = verification_reads_per_month(agent, &ArchiveVolume { objects, rows, metadata });
    Traffic { reads: read.files, received_bytes: read.bytes, ..Traffic::default() }
}

fn add_up<'a>(files: impl Iterator<Item = &'a Stored>) -> Volume {
    files
        .fold(Volume::default(), |sum, file| Volume { files: sum.files + 1, bytes: sum.bytes.saturating_add(file.len) })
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
            let log =
                if matches!(queue, Some(QueueConfig::Woodpecker)) { catalog.current().rows.open_log() } else { None };
            let reads = log.map_or(0, |log| log.mark.channels.len() as u64 * MONTH_SECS);
            Traffic { reads, received_bytes: added.added_bytes, ..Traffic::default() }
        }
        _ => written,
    })
}
