//! Sizes and time limits.

use std::time::Duration;

/// Time after which a source that does not respond is shown as such.
pub(crate) const RESPONSE_LIMIT: Duration = Duration::from_secs(10);
/// Pause before the second sample of the cluster, so that a new console has figures soon.
pub(crate) const SECOND_SAMPLE_AFTER: Duration = Duration::from_secs(10);
/// Pause before the history is read again after a failure.
pub(crate) const HISTORY_RETRY_PAUSE: Duration = Duration::from_secs(30);
/// Events in memory, each about 150 bytes. Beyond that, the oldest are dropped.
pub(crate) const EVENTS_MAX: usize = 1_200_000;
/// Flushes, deletes and compactions among them, so that these never displace a drop.
pub(crate) const ROW_EVENTS_MAX: usize = 100_000;
/// Columns of the timeline: about one per pixel.
pub(crate) const BINS_MAX: usize = 1200;
/// Entries in one page of a list.
pub(crate) const PAGE_LEN: usize = 100;
/// Segments and differences in one response.
pub(crate) const DETAILS_MAX: usize = 1000;
/// Names of keys that one request holds in memory.
pub(crate) const KEYS_MAX: usize = 500_000;
/// Bytes of a value that are shown.
pub(crate) const VALUE_LEN_MAX: usize = 64 << 10;
/// Requests that read keys at once.
pub(crate) const READS_MAX: usize = 2;
/// Interval between samples of the cluster.
pub(crate) const SAMPLE_EVERY: Duration = Duration::from_secs(30);
/// Samples that are kept: one hour.
pub(crate) const SAMPLES_MAX: usize = 120;
/// Age up to which a diagnosis is used again. It reads Milvus's keys.
pub(crate) const DIAGNOSIS_AGE_MAX: Duration = Duration::from_secs(20);
/// Interval of live updates while a job runs, and the shortest one.
pub(crate) const LIVE_BUSY: Duration = Duration::from_secs(1);
/// Interval of live updates otherwise. It adds to the time until the banner shows an alarm.
pub(crate) const LIVE_IDLE: Duration = Duration::from_secs(3);
/// Minutes of a pause: the default, and the most.
pub(crate) const PAUSE_MINUTES: (u64, u64) = (60, 24 * 60);
/// Characters of a token.
pub(crate) const TOKEN_LEN_MIN: usize = 12;
/// Delay of the response to a wrong token.
pub(crate) const WRONG_TOKEN_DELAY: Duration = Duration::from_millis(500);
/// Interval between samples of the RPO and the stored size.
pub(crate) const TREND_SAMPLE_EVERY: Duration = Duration::from_secs(5);
/// Time between two samples beyond which it counts as not measured.
pub(crate) const TREND_GAP_MS: i64 = 30_000;
/// Length and number of the intervals of an hour, a day, a month and a year. Together they take about 100 kB.
pub(crate) const TREND_INTERVALS: [(i64, usize); 4] =
    [(60_000, 60), (600_000, 144), (14_400_000, 180), (86_400_000, 365)];
/// Time for which a plan can be started. Later, its reader may no longer know what it says.
pub(crate) const PLAN_AGE_MAX: Duration = Duration::from_secs(15 * 60);
/// Plans that wait to be started: enough for several administrators.
pub(crate) const PLANS_MAX: usize = 16;
/// Runs of actions that are kept.
pub(crate) const RUNS_MAX: usize = 10;
/// Lines that are kept of a plan, of a result, and of its warnings.
pub(crate) const ACTION_LINES_MAX: usize = 100;
/// Deletes of so many rows of a collection within a second are marked in the chart.
pub(crate) const LARGE_DELETE_ROWS: i64 = 1000;

/// How long the names of collections are shown before they are read again.
pub(crate) const NAMES_VALID_FOR: Duration = Duration::from_secs(15);
