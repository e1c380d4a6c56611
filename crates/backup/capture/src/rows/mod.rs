//! Follows Milvus's message queue, and stores its messages as the row log.
//!
//! ```text
//! Milvus's clock and checkpoints (etcd) ─▶ round: read each channel to its end ─▶ state ─▶ file ─▶ record, by the tail
//! ```
//! It runs as a task of its own: a slow or failing queue delays neither the change log nor the objects.

mod channels;
mod checkpoints;
mod empty_channels;
mod flushes;
mod idle;
mod keys;
mod readers;
mod reading;
mod retention;
mod switch;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use eyrie_archive::rows::millis_of;
use eyrie_archive::unguarded::row_files;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::record::{ChannelMark, RowMark, RowStop, RowsCut, RowsStopped};
use eyrie_catalog::{Catalog, RecordBody, Revision, TimelineId, UnixMillis};
use eyrie_milvus_formats::ids::SegmentId;
use eyrie_milvus_formats::wal::{FlushedRows, LogPositions, PhysicalChannel};
use eyrie_milvus_formats::{QueueKind, Roots};
use eyrie_milvus_queues::{QueueConfig, QueueReader};
use eyrie_source::etcd::Source;
use eyrie_source::queue::{Followed, LogState, Round};
use eyrie_text::ArchiveFlags;
use tokio::sync::{mpsc, watch};

use self::channels::{EarlierLogs, find_read_id, list_ends};
use self::idle::Activity;
pub(crate) use self::keys::read_positions;
pub use self::retention::QueueRetention;
use crate::limits::{
    ROWS_CHANGES_WAIT, ROWS_CHECKPOINTS_EVERY, ROWS_CLOCK_LIMIT, ROWS_FAILING_MAX, ROWS_IDLE_MARK_EVERY,
    ROWS_READ_EVERY, ROWS_RETRY_PAUSE, ROWS_STALLED_MAX,
};
use crate::snapshot::BackupJob;

/// What the change log has shown since the last round.
#[derive(Debug, Clone, Default)]
pub(crate) struct RecentChanges(Arc<Mutex<Changes>>);

#[derive(Debug, Default)]
struct Changes {
    /// Keys and values of collections.
    created: BTreeMap<Bytes, Bytes>,
    flushed: BTreeMap<SegmentId, FlushedRows>,
}

/// What connects the follower to the tail.
pub(crate) struct Links {
    pub(crate) followed: watch::Receiver<Followed>,
    pub(crate) changes: RecentChanges,
    pub(crate) records: mpsc::Sender<RecordBody>,
    /// The first mark from this time on is recorded at once.
    pub(crate) awaited_ms: watch::Receiver<UnixMillis>,
}

/// Reads the queue of one Milvus for one timeline.
pub(crate) struct Follower {
    backup: BackupJob,
    /// The settings of `milvus.queue`. Milvus may have switched to another.
    config: QueueConfig,
    roots: Roots,
    timeline: TimelineId,
    links: Links,
    /// The pause between two marks without messages.
    idle_mark_every: Duration,
    /// The time between two rounds.
    interval: Duration,
    /// The activity of the last round.
    activity: Activity,
    /// When a round last had no idle channel that was not confirmed.
    confirmed_at: Instant,

    located: BTreeMap<QueueKind, QueueConfig>,
    readers: BTreeMap<(QueueKind, String), Box<dyn QueueReader>>,
    /// For each channel that is switching, the last message of the new queue that is older than the switch.
    searched: BTreeMap<String, Vec<u8>>,
    earlier: EarlierLogs,
    /// For each channel, the ID of the last checkpoint that was found in it.
    checked: BTreeMap<String, Vec<u8>>,
    positions: Option<Positions>,
    /// Whether a switch has made them outdated.
    are_positions_stale: bool,
    /// Flushes from before this round that are not compared with the log yet.
    flushed: BTreeMap<SegmentId, FlushedRows>,
    /// The revision of the last checkpoints that were compared with the flushes.
    flushes_checked_at: Option<Revision>,
    log: Option<LogState>,
    /// The last recorded mark, and when it was cut.
    recorded: Option<(RowMark, Instant)>,
    proven_at: Instant,
    failing_since: Option<Instant>,
    /// The recorded reason why the log does not grow.
    reported: Option<String>,
    warned: BTreeSet<String>,
}

/// The channels, as the source had them recently.
struct Positions {
    keys: LogPositions,
    /// The kind of queue that they name, or else the configured one.
    kind: QueueKind,
    channels: Vec<PhysicalChannel>,
    checkpoint_ms: UnixMillis,
    /// The revisions at which the first and the last of their keys were read.
    revisions: (Revision, Revision),
    read_at: Instant,
}

/// Why a round has ended early.
enum Failure {
    /// The next round may succeed.
    Queue(Error),
    /// Milvus is between two queues. That is reported only if it lasts.
    Switching(String),
    /// The messages are copied, but may not be all.
    Unproven(String),
    /// The log can't be continued.
    Lost(String),
    /// The log can't be continued, because Milvus has begun or ceased to use the streaming service.
    NewFormat { is_upgrade: bool },
    /// The archive failed, or the tail has ended.
    Fatal(Error),
}

impl Failure {
    fn switching(channel: &PhysicalChannel) -> Self {
        Self::Switching(format!(
            "Milvus has not finished switching the message queue of {}; check Milvus's log for the cause",
            channel.name
        ))
    }

    fn lost_after(mark: &ChannelMark) -> Self {
        Self::Lost(format!(
            "the queue no longer has the messages of the channel {} after {}, which the backup had not read yet: the \
             queue's retention has deleted them, or the queue was replaced",
            mark.name, mark.complete_ms
        ))
    }
}

impl From<eyrie_milvus_queues::Error> for Failure {
    fn from(error: eyrie_milvus_queues::Error) -> Self {
        Self::Queue(error.into())
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Queue(error)
    }
}

impl RecentChanges {
    /// Keeps the first value of each key: a later one may say that the collection is dropped.
    pub(crate) fn add_created(&self, pairs: BTreeMap<Bytes, Bytes>) {
        let mut known = self.lock();
        for (key, value) in pairs {
            known.created.entry(key).or_insert(value);
        }
    }

    pub(crate) fn add_flushed(&self, flushed: FlushedRows) {
        self.lock().flushed.insert(flushed.segment, flushed);
    }

    fn lock(&self) -> MutexGuard<'_, Changes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Follower {
    /// Continues the timeline's log, if it has one. With `is_brief`, a command waits for the next mark.
    pub(crate) fn new(
        backup: &BackupJob,
        (config, roots): (QueueConfig, Roots),
        catalog: &Catalog,
        links: Links,
        is_brief: bool,
    ) -> Self {
        let line = catalog.current();
        Self {
            backup: backup.clone(),
            earlier: EarlierLogs::of(catalog),
            config,
            roots,
            timeline: line.id,
            links,
            idle_mark_every: if is_brief { ROWS_READ_EVERY } else { ROWS_IDLE_MARK_EVERY },
            interval: ROWS_READ_EVERY,
            activity: Activity::default(),
            confirmed_at: Instant::now(),
            located: BTreeMap::new(),
            readers: BTreeMap::new(),
            searched: BTreeMap::new(),
            checked: BTreeMap::new(),
            positions: None,
            are_positions_stale: false,
            flushed: BTreeMap::new(),
            flushes_checked_at: None,
            log: line.rows.open_log().and_then(LogState::resume),
            recorded: None,
            proven_at: Instant::now(),
            failing_since: None,
            reported: None,
            warned: BTreeSet::new(),
        }
    }

    /// Runs until the archive fails.
    pub(crate) async fn run(mut self) -> Error {
        loop {
            let began = tokio::time::Instant::now();
            let outcome = self.read_round().await;
            self.interval = self.choose_interval();
            let pause = if outcome.is_ok() { self.interval } else { self.interval.max(ROWS_RETRY_PAUSE) };
            if let Err(error) = self.record_outcome(outcome).await {
                return error;
            }
            tokio::time::sleep_until(began + pause).await;
        }
    }

    async fn read_round(&mut self) -> Result<(), Failure> {
        let round = self.read_source().await;
        if self.positions.as_ref().is_none_or(|positions| self.links.followed.borrow().revision < positions.revisions.1)
        {
            // the source may have been replaced, which the tail finds out
            return Ok(());
        }
        self.flushed.append(&mut self.links.changes.lock().flushed);
        if self.log.is_none() {
            self.flushed.clear();
        }
        self.follow_new_channels().await?;

        let responding = round.map(|_| self.backup.source.clone());
        let is_confirmed = self.read_channels(responding.as_ref()).await?;
        let round = if is_confirmed { round } else { None };
        if self.follow_switches().await? {
            // the new queue is not read to its end yet
            return Ok(());
        }
        self.note_switched_queue()?;

        let checked = self.compare_with_milvus().await;
        if let Some(round) = round
            && self.interval > ROWS_READ_EVERY
        {
            let caught_up = self.links.followed.wait_for(|followed| followed.revision >= round.revision);
            let _ = tokio::time::timeout(ROWS_CHANGES_WAIT, caught_up).await;
        }
        if let (Some(log), Some(positions)) = (&mut self.log, &self.positions) {
            // a channel without collections is dropped once a record shows that it was read
            let recorded = self.recorded.as_ref().map(|(mark, _)| &mark.channels[..]).unwrap_or_default();
            let is_used = |name: &str| positions.channel(name).is_some() || recorded.iter().all(|one| one.name != name);
            match checked {
                Ok(()) => log.end_round(round, is_used),
                // a restore replays these messages, and warns that others may be lacking
                Err(Failure::Unproven(_)) if log.start.is_streaming => log.end_round(None, |_| true),
                Err(_) => {}
            }
        }
        checked
    }

    async fn compare_with_milvus(&mut self) -> Result<(), Failure> {
        // the source does not respond, so this round does not count
        if self.are_positions_stale {
            return Ok(());
        }
        self.check_checkpoints().await?;
        self.check_flushed_rows()?;
        self.check_flushes().await
    }

    /// Reads Milvus's clock, and its channels if they may have changed. `None` while the source does not respond, which
    /// the tail reports.
    async fn read_source(&mut self) -> Option<Round> {
        let began_ms = UnixMillis::now();
        let needs = self.links.followed.borrow().needs;
        let is_outdated =
            |known: &Positions| needs > known.revisions.0 || known.read_at.elapsed() > ROWS_CHECKPOINTS_EVERY;
        let mut is_due =
            self.log.is_none() || self.are_positions_stale || self.positions.as_ref().is_none_or(is_outdated);
        if !is_due && let Some(known) = &self.positions {
            let checked = keys::has_new_segment(&self.backup.source, &known.keys);
            is_due = tokio::time::timeout(ROWS_CLOCK_LIMIT, checked).await.ok()?.ok()?;
        }
        if is_due {
            let is_switching = self.log.as_ref().is_some_and(|log| !log.announced.is_empty());
            let read = Positions::read(&self.backup.source, &self.roots, &self.config, is_switching);
            self.positions = Some(read.await.ok()?);
            self.are_positions_stale = false;
        }

        let key = LogPositions::clock_key(&self.roots);
        let mut clock_ms = 0_u64;
        let read = self.backup.source.pairs_now(key.as_bytes(), |pair| {
            clock_ms = LogPositions::read_clock_ms(&pair.value).unwrap_or(0);
        });
        let revision = Revision(tokio::time::timeout(ROWS_CLOCK_LIMIT, read).await.ok()?.ok()?.0);

        let Positions { checkpoint_ms, revisions, .. } = *self.positions.as_ref()?;
        let caught_up = self.links.followed.wait_for(|followed| followed.revision >= revisions.1);
        let _ = tokio::time::timeout(ROWS_CLOCK_LIMIT, caught_up).await;
        let clock_ms = UnixMillis(clock_ms.cast_signed());
        Some(Round { began_ms, revision, clock_ms, channels_at: revisions.0, checkpoint_ms })
    }

    fn warn_once(&mut self, warning: &str) {
        if self.warned.insert(warning.to_owned()) {
            self.backup.reporter.warn(warning);
        }
    }

    /// Stores what is due after a round, and says why the log does not grow.
    async fn record_outcome(&mut self, outcome: Result<(), Failure>) -> Result<()> {
        let followed = *self.links.followed.borrow();
        if self.log.as_mut().is_some_and(|log| log.prove(followed)) {
            self.proven_at = Instant::now();
        }
        match outcome {
            Ok(()) => self.failing_since = None,
            Err(Failure::Fatal(error)) => return Err(error),
            Err(Failure::Lost(cause)) => return self.end_log(cause, false).await,
            Err(Failure::NewFormat { is_upgrade }) => {
                return self.end_log("Milvus has changed the format of its messages".into(), is_upgrade).await;
            }
            Err(Failure::Unproven(cause)) => {
                self.failing_since = None;
                self.report_failure(cause).await?;
            }
            Err(Failure::Switching(cause)) => {
                self.are_positions_stale = true;
                self.report_lasting_failure(cause, ROWS_STALLED_MAX).await?;
            }
            Err(Failure::Queue(error)) => {
                // secrets and Milvus's settings are read again
                self.readers.clear();
                self.located.clear();
                let patience =
                    if error.kind == ErrorKind::SourceUnavailable { ROWS_FAILING_MAX } else { Duration::ZERO };
                self.report_lasting_failure(
                    format!("{}; {}", error.what(), error.next_step(ArchiveFlags::NONE)),
                    patience,
                )
                .await?;
            }
        }

        if self.is_cut_due() {
            self.cut().await?;
        }
        let is_stalled = self.proven_at.elapsed() >= ROWS_STALLED_MAX && self.failing_since.is_none();
        if let Some(log) = self.log.as_ref().filter(|log| is_stalled && log.awaits_ticks()) {
            let cause = format!(
                "the queue {} has no time tick after {}: Milvus is stopped or starting, or uses another queue",
                self.config, log.mark.complete_ms
            );
            self.report_failure(cause).await?;
        }
        Ok(())
    }

    fn is_cut_due(&self) -> bool {
        let Some(log) = &self.log else { return false };
        let Some((recorded, at)) = &self.recorded else { return self.failing_since.is_none() };
        let awaited_ms = *self.links.awaited_ms.borrow();
        if recorded.until_ms < awaited_ms && awaited_ms <= log.mark.until_ms {
            return true;
        }

        let is_later = log.mark.until_ms != recorded.until_ms;
        let is_awaited =
            recorded.newest_ms > recorded.complete_ms || recorded.until_ms == UnixMillis(0) || self.reported.is_some();

        // a round that ends a little early must not wait for the next one
        let age = at.elapsed() + self.interval / 2;
        let has_news = log.has_news() || is_later && (is_awaited || log.mark.needs != recorded.needs);
        has_news && age >= self.backup.config.tail.segment_age() || is_later && age >= self.idle_mark_every
    }

    /// Stores the pending messages, and has them recorded with the mark.
    async fn cut(&mut self) -> Result<()> {
        let Some(log) = &mut self.log else { return Ok(()) };
        let began = Instant::now();
        let file = match log.cut() {
            Some(part) => {
                Some(row_files::write(self.backup.bucket(), &self.backup.seal_to, self.timeline, part).await?)
            }
            None => None,
        };
        let cut = RowsCut { log: log.start.clone(), file, mark: log.mark.clone() };

        let earlier = self.recorded.replace((cut.mark.clone(), began));
        if earlier.map(|(mark, _)| mark.until_ms).unwrap_or_default() != cut.mark.until_ms {
            self.reported = None;
        }
        self.send(RecordBody::RowsCut(cut)).await
    }

    /// Has the end of the log recorded. The next round begins a new one.
    async fn end_log(&mut self, cause: String, is_upgrade: bool) -> Result<()> {
        self.cut().await?;
        self.earlier.last = self.log.take().map(|log| list_ends(&log.start, &log.mark)).unwrap_or_default();
        self.earlier.lost_ids.extend(self.earlier.last.iter().filter_map(find_read_id));
        self.readers.clear();
        self.searched.clear();
        self.checked.clear();
        self.reported = None;
        self.send(RecordBody::RowsStopped(RowsStopped { is_upgrade, ..RowsStopped::new(RowStop::Lost, cause) })).await
    }

    /// Reports a failure once it has lasted so long. A queue that Milvus has left is given up.
    async fn report_lasting_failure(&mut self, cause: String, patience: Duration) -> Result<()> {
        let age = self.failing_since.get_or_insert_with(Instant::now).elapsed();
        if age >= ROWS_FAILING_MAX
            && let Some(cause) = self.describe_abandoned_queue()
        {
            return self.end_log(cause, false).await;
        }
        if age >= patience { self.report_failure(cause).await } else { Ok(()) }
    }

    /// Has the first failure recorded, after the mark if that was set back.
    async fn report_failure(&mut self, cause: String) -> Result<()> {
        if self.log.as_mut().is_some_and(|log| std::mem::take(&mut log.is_withdrawn)) {
            self.cut().await?;
        }
        if self.reported.is_some() {
            return Ok(());
        }
        self.reported = Some(cause.clone());
        self.send(RecordBody::RowsStopped(RowsStopped::new(RowStop::Failing, cause))).await
    }

    async fn send(&mut self, record: RecordBody) -> Result<()> {
        self.links.records.send(record).await.map_err(|_| Error::new(ErrorKind::Internal, "the backup has ended"))
    }
}

impl Positions {
    async fn read(source: &Source, roots: &Roots, config: &QueueConfig, is_switching: bool) -> Result<Self> {
        let expects_woodpecker = is_switching || config.kind() == QueueKind::Woodpecker;
        let (read, revisions) = read_positions(source, roots, expects_woodpecker).await?;
        let kind = read.newest_kind().unwrap_or(config.kind());
        Ok(Self {
            kind,
            channels: read.channels(kind),
            checkpoint_ms: read.oldest_checkpoint().map(millis_of).unwrap_or_default(),
            revisions,
            read_at: Instant::now(),
            keys: read,
        })
    }

    /// Whether Milvus writes to a Woodpecker service. The logs of one that it has left remain.
    fn is_in_service(&self) -> bool {
        self.kind == QueueKind::Woodpecker && self.keys.is_woodpecker_service()
    }

    fn channel(&self, name: &str) -> Option<&PhysicalChannel> {
        self.channels.iter().find(|channel| channel.name == name)
    }
}
