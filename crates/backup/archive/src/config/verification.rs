//! Estimates what the agent's verifications read. Pure.

use eyrie_catalog::limits::ROWS_SAMPLED;

use super::{AgentSection, When, Zone};

/// Runs are counted from 1 January 2026 on, so that the result does not depend on the date.
const YEAR_BEGINS_MS: i64 = 1_767_225_600_000;
const YEAR_MS: i64 = 365 * 24 * 3600 * 1000;
const MONTH_MS: f64 = 30.0 * 24.0 * 3600.0 * 1000.0;
/// The rate of a more frequent schedule is taken from this many runs.
const RUNS_COUNTED_MAX: u32 = 1000;

/// A number of files in a bucket, and their size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Volume {
    /// Number of files. A pack is one.
    pub files: u64,
    /// Stored bytes.
    pub bytes: u64,
}

/// The size of an archive, by how often its parts are verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ArchiveVolume {
    /// Objects and packs.
    pub objects: Volume,
    /// The row log.
    pub rows: Volume,
    /// Snapshots, change log and object index.
    pub metadata: Volume,
}

/// What the jobs `verify` and `verify-data` download in 30 days, without listings and the catalog.
pub fn verification_reads_per_month(agent: &AgentSection, archive: &ArchiveVolume) -> Volume {
    let samples = runs_per_month(&agent.verify);
    let passes = runs_per_month(&agent.verify_data);
    let parts = [
        (archive.objects, passes + samples * f64::from(agent.sampled_percent()) / 100.0),
        (archive.rows, passes + samples / f64::from(ROWS_SAMPLED)),
        (archive.metadata, passes + samples),
    ];
    let sum = |of: fn(&Volume) -> u64| {
        parts.iter().map(|(volume, times)| of(volume) as f64 * times).sum::<f64>().round() as u64
    };
    Volume { files: sum(|volume| volume.files), bytes: sum(|volume| volume.bytes) }
}

fn runs_per_month(when: &When) -> f64 {
    let mut runs = 0;
    let mut at = YEAR_BEGINS_MS;
    while let Some(next) = when.next(at, Zone::Utc).filter(|next| *next <= YEAR_BEGINS_MS + YEAR_MS) {
        (runs, at) = (runs + 1, next);
        if runs == RUNS_COUNTED_MAX {
            return f64::from(runs) * MONTH_MS / (at - YEAR_BEGINS_MS) as f64;
        }
    }
    f64::from(runs) * MONTH_MS / YEAR_MS as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn percent_read(settings: &str) -> u64 {
        let archive = ArchiveVolume { objects: Volume { files: 100, bytes: 100 }, ..ArchiveVolume::default() };
        verification_reads_per_month(&yaml_serde::from_str(settings).unwrap(), &archive).bytes
    }

    #[test]
    fn the_default_reads_the_archive_about_once_a_month_and_own_schedules_keep_their_meaning() {
        assert_eq!(percent_read("{}"), 129);
        assert_eq!(percent_read("{sample-percent: 0}"), 99);
        assert_eq!(percent_read("{verify-data: '40 3 * * 0'}"), 577);
        assert_eq!(percent_read("{verify-data: never}"), 150);
        assert_eq!(percent_read("{verify: never, verify-data: '0 * * * *'}"), 72_000);
        assert_eq!(percent_read("{verify: never, verify-data: never}"), 0);
    }
}
