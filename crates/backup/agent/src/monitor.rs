//! Observes the archive and the source's cluster from outside, as an operator would, on a thread of its own.
//!
//! The writer can't do this: it has the catalog in memory, and does not notice if the bucket loses it.

use eyrie_capture::maintenance::verify::accepted;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use eyrie_archive::config::Config;
use eyrie_archive::damage::FROZEN;
use eyrie_archive::{Archive, Error, ErrorKind, Result, threads};
use eyrie_catalog::assessment::{Check, DamagedFiles, EvidenceDepth, Finding};
use eyrie_catalog::{Catalog, Reading, Seq, names};
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Identities;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use tokio::sync::{Notify, watch};

use crate::alarms::{ArchiveSummary, CriticalFinding, Phase, SourceReport};
use crate::assessment::{Examination, examine_milvus};
use crate::status::Status;

/// Interval at which new records are read for a console.
const REFRESH_EVERY: Duration = Duration::from_secs(2);
/// Interval at which the files that every restore needs are looked up; without a console, also that of new records.
const PROBE_EVERY: Duration = Duration::from_secs(5);
/// Interval at which a sample of the other files is looked up, as by `check`: about 50 requests.
const SAMPLE_EVERY: Duration = Duration::from_secs(60);
/// The records since the checkpoint that are read again with it, at most. The writer has them in memory, but no reader has.
const SAMPLED_RECORDS: u64 = 100;
/// Interval at which a damaged catalog is read again from its start, to see a repair.
const REREAD_EVERY: Duration = Duration::from_secs(60);
/// Time after which an archive that does not respond counts as unreachable.
const RESPONSE_LIMIT: Duration = Duration::from_secs(10);
/// Pause between checks of the cluster, and of Milvus. Each one logs in.
const CHECK_PAUSE: Duration = Duration::from_secs(8);
/// Pause before a new finding is checked again. Findings of an election do not last this long.
const CONFIRM_PAUSE: Duration = Duration::from_secs(2);

/// Runs the checks of `eyrie doctor` on the source.
pub type SourceCheck = Box<dyn Fn() -> BoxFuture<'static, SourceReport> + Send + Sync>;

/// The results of the observation, which continues until the process ends. Clones share them.
#[derive(Debug, Clone)]
pub struct Monitor {
    /// The state of the backup, and its alarms.
    pub status: Arc<Status>,
    archive: watch::Sender<KnownArchive>,
    wake: Arc<Notify>,
    /// Whether a writer has begun, which may have left damage of the catalog behind a checkpoint.
    has_new_writer: Arc<AtomicBool>,
}

/// What is known of the archive. Both are `None` before the first attempt to read it.
#[derive(Debug, Clone, Default)]
pub struct KnownArchive {
    /// The last catalog that could be read.
    pub reading: Option<Arc<Reading>>,
    /// Why the last attempt failed.
    pub failure: Option<Error>,
}

impl Monitor {
    /// Starts the observation in a process without an agent.
    ///
    /// # Errors
    /// The archive's settings are invalid, or no thread can be started.
    pub fn without_agent(config: &Config, file: &Path, check: SourceCheck) -> Result<Self> {
        let mut config = config.clone();
        config.console.enabled = true;
        Self::start(&config, Status::new(&config, file, Phase::Absent), check)
    }

    pub(crate) fn start(config: &Config, status: Status, check: SourceCheck) -> Result<Self> {
        let monitor = Self {
            status: Arc::new(status),
            archive: watch::Sender::default(),
            wake: Arc::default(),
            has_new_writer: Arc::default(),
        };
        let follower = ArchiveFollower {
            monitor: monitor.clone(),
            config: config.clone(),
            archive: Archive::open(config, &Identities::default())?,
            read_at: None,
            probed_at: Instant::now(),
            sampled_at: None,
            samples: 0,
            missing: None,
            unusable: None,
        };

        let no_thread = |cause: std::io::Error| Error::new(ErrorKind::Internal, cause.to_string()).caused_by(cause);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(no_thread)?;
        let status = monitor.status.clone();
        let config = config.clone();
        let observe = move || {
            runtime.block_on(async {
                tokio::join!(follower.run(), check_source(&check, &status), check_milvus(&config, &status))
            })
        };
        threads::configure("monitor").spawn(observe).map_err(no_thread)?;
        Ok(monitor)
    }

    /// Receives each new state of the archive.
    pub fn archive(&self) -> watch::Receiver<KnownArchive> {
        self.archive.subscribe()
    }

    /// Reads the archive now instead of at the next interval.
    pub(crate) fn refresh(&self) {
        self.wake.notify_one();
    }

    /// Like `refresh`, but after a writer has begun.
    pub(crate) fn refresh_for_new_writer(&self) {
        self.has_new_writer.store(true, Ordering::Relaxed);
        self.refresh();
    }
}

/// Reads the new records of the catalog, and checks that the archive still has its files.
struct ArchiveFollower {
    monitor: Monitor,
    config: Config,
    archive: Archive,
    /// When the catalog was last read from its start; `None` if that is necessary.
    read_at: Option<Instant>,
    probed_at: Instant,
    /// The newest full snapshot, if it does not exist.
    missing: Option<DamagedFiles>,
    sampled_at: Option<Instant>,
    samples: u64,
    /// What the last sample has found.
    unusable: Option<DamagedFiles>,
}

impl ArchiveFollower {
    async fn run(mut self) {
        let pause = if self.config.console.enabled { REFRESH_EVERY } else { PROBE_EVERY };
        let monitor = self.monitor.clone();
        loop {
            let last = monitor.archive.borrow().reading.clone();
            let result = {
                let mut refresh = std::pin::pin!(self.refresh(last.as_deref()));
                match tokio::time::timeout(RESPONSE_LIMIT, &mut refresh).await {
                    Ok(result) => result,
                    Err(_) => {
                        report_no_response(&monitor);
                        refresh.await
                    }
                }
            };

            self.publish(result, last.is_some());
            let _ = tokio::time::timeout(pause, monitor.wake.notified()).await;
        }
    }

    /// The catalog, if it has changed.
    async fn refresh(&mut self, last: Option<&Reading>) -> Result<Option<Reading>> {
        let (Some(last), Some(read_at)) = (last, self.read_at) else { return self.read().await.map(Some) };
        let has_new_writer = self.monitor.has_new_writer.swap(false, Ordering::Relaxed);
        if !last.damage.is_empty() && (has_new_writer || read_at.elapsed() >= REREAD_EVERY) {
            return self.read().await.map(Some);
        }
        let written = self.monitor.status.written_head();
        let newer = self.archive.read_newer_catalog(last).await?;
        if self.has_lost_its_end(last, newer.as_ref(), written).await? {
            return self.read().await.map(Some);
        }
        if self.probed_at.elapsed() < PROBE_EVERY {
            return Ok(newer);
        }

        // A writer goes on appending to a bucket that was emptied, so new records prove nothing.
        let reading = newer.as_ref().unwrap_or(last);
        let first = names::record(reading.catalog.checkpoint().map_or(Seq::FIRST, |link| link.seq));
        if reading.damage.is_empty() && self.archive.stat(&first).await?.is_none() {
            return self.read().await.map(Some);
        }
        self.probe_snapshot(&reading.catalog).await?;

        // after a finding, a repair is to be seen soon
        let pause = SAMPLE_EVERY / if self.unusable.is_some() { 4 } else { 1 };
        if self.sampled_at.is_none_or(|at| at.elapsed() >= pause) {
            self.probe_sample(&reading.catalog).await?;
            if reading.damage.is_empty() && self.lacks_records(&reading.catalog).await? {
                return self.read().await.map(Some);
            }
        }
        Ok(newer)
    }

    /// Whether the archive has lost its newest records since the last reading. They either include the last record that
    /// was read, or they keep the new reading from reaching the record that was `written` before it.
    async fn has_lost_its_end(&self, last: &Reading, newer: Option<&Reading>, written: Option<Seq>) -> Result<bool> {
        if Some(newer.unwrap_or(last).catalog.head().seq) < written {
            return Ok(true);
        }
        // without a newer record, the reading has looked for the last one
        Ok(newer.is_some() && self.archive.stat(&names::record(last.catalog.head().seq)).await?.is_none())
    }

    async fn probe_sample(&mut self, catalog: &Catalog) -> Result<()> {
        self.unusable = self.archive.probe(catalog).await?;
        self.sampled_at = Some(Instant::now());
        Ok(())
    }

    /// Whether any record of a sample is missing or damaged. Successive samples cover all that a reader needs.
    async fn lacks_records(&mut self, catalog: &Catalog) -> Result<bool> {
        let first = catalog.checkpoint().map_or(Seq::FIRST, |link| link.seq).0;
        let head = catalog.head().seq.0;
        let step = (head - first + 1).div_ceil(SAMPLED_RECORDS);
        self.samples += 1;

        let archive = &self.archive;
        let sample = (first + self.samples % step..=head).step_by(step as usize);
        let reads =
            futures::stream::iter(sample).map(|seq| archive.has_record(Seq(seq))).buffer_unordered(archive.parallel());
        reads.try_any(|is_intact| std::future::ready(!is_intact)).await
    }

    async fn read(&mut self) -> Result<Reading> {
        // the console shows the history
        let mut reading = match self.config.console.enabled {
            true => self.archive.read_catalog().await?,
            false => self.archive.read_recent_catalog().await?,
        };
        reading.damage = accepted::leave_out(&self.archive, &reading.catalog, reading.damage).await?;
        self.probe_snapshot(&reading.catalog).await?;
        self.read_at = Some(Instant::now());
        Ok(reading)
    }

    async fn probe_snapshot(&mut self, catalog: &Catalog) -> Result<()> {
        self.probed_at = Instant::now();
        let newest = catalog.current().newest_full().map(|full| &full.taken.stored.path);
        let Some(path) = newest.filter(|path| !catalog.is_damaged(path)) else {
            self.missing = None;
            return Ok(());
        };
        let fault = match self.archive.stat(path).await? {
            None => Some("the newest full snapshot is missing"),
            Some(stat) => stat.is_frozen.then_some(FROZEN),
        };
        self.missing = fault.map(|what| DamagedFiles {
            affects_newest: true,
            count: 1,
            example: format!("{path}: {what}"),
            depth: EvidenceDepth::Lookup,
            is_frozen: what == FROZEN,
        });
        Ok(())
    }

    fn publish(&mut self, result: Result<Option<Reading>>, was_read: bool) {
        let (newer, error) = match result {
            Ok(newer) => (newer, None),
            Err(error) => (None, Some(error)),
        };
        let failure =
            error.as_ref().filter(|error| was_read || error.kind != ErrorKind::NoArchive).map(Examination::classify);
        if error.is_some() {
            self.read_at = None;
            // secrets may have been replaced
            if let Ok(bucket) = Bucket::open(&self.config.archive) {
                self.archive.reconnect(bucket);
            }
        }

        let summary = newer.as_ref().map(ArchiveSummary::of);
        let missing = self.missing.clone().or(self.unusable.clone());
        self.monitor.status.set_archive(summary, failure, missing);
        self.monitor.status.note(|facts| facts.has_sampled = self.sampled_at.is_some());
        self.monitor.archive.send_if_modified(|known| {
            let has_changed =
                newer.is_some() || known.failure.as_ref().map(Error::what) != error.as_ref().map(Error::what);
            known.reading = newer.map(Arc::new).or(known.reading.take());
            known.failure = error;
            has_changed
        });
    }
}

fn report_no_response(monitor: &Monitor) {
    let error = Error::from(storage::Error::new(storage::ErrorKind::Unavailable, "no response yet"));
    monitor.status.set_archive_slow(error.what());
    monitor.archive.send_modify(|known| known.failure = Some(error));
}

/// Reports the findings that two checks in a row have.
async fn check_source(check: &SourceCheck, status: &Status) {
    let mut earlier: Option<Vec<CriticalFinding>> = None;
    loop {
        let mut report = check().await;
        let found = report.findings.clone();
        report
            .findings
            .retain(|new| earlier.iter().flatten().any(|old| old.kind == new.kind && old.about == new.about));

        let is_settled = report.findings.len() == found.len() && report.unreachable.is_none();
        report.is_settled = is_settled || earlier.is_some();
        earlier = Some(found);
        status.note(|facts| facts.source = Some(report));
        tokio::time::sleep(if is_settled { CHECK_PAUSE } else { CONFIRM_PAUSE }).await;
    }
}

/// Reports what two requests to Milvus in a row have found.
async fn check_milvus(config: &Config, status: &Status) {
    let mut earlier = None;
    loop {
        let found = examine_milvus(config).await;
        let kind = found.as_ref().map(Finding::kind);
        let is_settled = kind.is_none() || kind == earlier;
        earlier = kind;
        if is_settled {
            status.observe(Check::Milvus, found);
        }
        tokio::time::sleep(if is_settled { CHECK_PAUSE } else { CONFIRM_PAUSE }).await;
    }
}
