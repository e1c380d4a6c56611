//! Follows Milvus's message queue, and stores its messages as the row log.
//!
//! ```text
//! Milvus's clock and checkpoints (etcd) ─▶ round: read each channel to its end ─▶ state ─▶ file ─▶ record, by the tail
//! ```
//! It runs as a task of its own: a slow or failing queue delays neither the change log nor the objects.

mod channels;
mod flushes;
mod identity;
mod part;
mod rescue;
mod retention;
mod state;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use eyrie_archive::record::{ChannelMark, RowMark, RowStop, RowsCut, RowsStopped};
use eyrie_archive::{Catalog, RecordBody, Revision, TimelineId, UnixMillis};
use eyrie_message_queue::{Channel, Queue, QueueConfig, QueueReader};
use eyrie_milvus::Roots;
use eyrie_milvus::wal::{LogPositions, PhysicalChannel};
use tokio::sync::{mpsc, watch};

use self::channels::EarlierLogs;
use self::identity::Probe;
pub(crate) use self::identity::{has_checkpoints, list_used_channels};
pub(crate) use self::rescue::{Rescue, RescuedRows};
pub use self::retention::QueueRetention;
use self::state::{LogState, Round};
use crate::capture::snapshot::BackupJob;
use crate::limits::{
    ROWS_BATCH_LEN, ROWS_CHANNELS_AT_ONCE, ROWS_CHECKPOINTS_EVERY, ROWS_CLOCK_LIMIT, ROWS_FAILING_MAX,
    ROWS_IDLE_MARK_EVERY, ROWS_PART_LEN, ROWS_READ_EVERY, ROWS_RETRY_PAUSE, ROWS_STALLED_MAX,
};
use crate::objects::milvus::MilvusBucket;
use crate::repository::rows::{self, millis_of};
use crate::source::Source;
use crate::{Error, ErrorKind, Result};

/// How far the tail has received the source's changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Followed {
    /// The newest revision.
    pub(super) revision: Revision,
    /// As [`RowMark::needs`].
    pub(super) needs: Revision,
}

/// Keys and values of the collections that the change log has shown since the last round.
#[derive(Debug, Clone, Default)]
pub(super) struct Created(Arc<Mutex<BTreeMap<Bytes, Bytes>>>);

/// What connects the follower to the tail.
pub(super) struct Links {
    pub(super) followed: watch::Receiver<Followed>,
    pub(super) created: Created,
    pub(super) records: mpsc::Sender<RecordBody>,
    pub(super) awaited_ms: watch::Receiver<UnixMillis>,
}

/// Reads the queue of one Milvus for one timeline.
pub(super) struct Follower {
    backup: BackupJob,
    config: QueueConfig,
    roots: Roots,
    timeline: TimelineId,
    followed: watch::Receiver<Followed>,
    created: Created,
    records: mpsc::Sender<RecordBody>,
    /// The first mark from this time on is recorded at once.
    awaited_ms: watch::Receiver<UnixMillis>,
    /// The pause between two marks without messages.
    idle_mark_every: Duration,

    readers: BTreeMap<String, Box<dyn QueueReader>>,
    earlier: EarlierLogs,
    /// For each channel, the ID of the last checkpoint that was found in it.
    checked: BTreeMap<String, Vec<u8>>,
    positions: Option<Positions>,
    /// The revision of the last checkpoints that were compared with the flushes.
    flushes_checked_at: Option<Revision>,
    log: Option<LogState>,
    /// The last recorded mark, and when it was cut.
    recorded: Option<(RowMark, Instant)>,
    proven_at: Instant,
    failing_since: Option<Instant>,
    /// The recorded reason why the log does not grow.
    reported: Option<String>,
}

/// The channels, as the source had them recently.
struct Positions {
    keys: LogPositions,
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
    /// The log can't be continued.
    Lost(String),
    /// The log can't be continued, because Milvus has begun or ceased to use the streaming service.
    NewFormat { is_upgrade: bool },
    /// The archive failed, or the tail has ended.
    Fatal(Error),
}

impl Failure {
    fn lost_after(mark: &ChannelMark) -> Self {
        Self::Lost(format!(
            "the queue no longer has the messages of the channel {} after {}, which were not read yet: its retention has \
             dropped them, or it was replaced",
            mark.name, mark.complete_ms
        ))
    }
}

impl From<eyrie_message_queue::Error> for Failure {
    fn from(error: eyrie_message_queue::Error) -> Self {
        Self::Queue(error.into())
    }
}

impl Created {
    /// Keeps the first value of each key: a later one may say that the collection is dropped.
    pub(super) fn extend(&self, pairs: BTreeMap<Bytes, Bytes>) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for (key, value) in pairs {
            known.entry(key).or_insert(value);
        }
    }

    fn take(&self) -> BTreeMap<Bytes, Bytes> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Follower {
    /// Continues the timeline's log, if it has one of this queue. With `is_brief`, a command waits for the next mark.
    pub(super) fn new(
        backup: &BackupJob,
        (config, roots): (QueueConfig, Roots),
        catalog: &Catalog,
        Links { followed, created, records, awaited_ms }: Links,
        is_brief: bool,
    ) -> Self {
        let (kind, line) = (config.kind(), catalog.current());
        let log = line.rows.open_log().filter(|log| log.start.queue == config.type_name());
        Self {
            backup: backup.clone(),
            earlier: EarlierLogs::of(catalog, config.type_name()),
            config,
            roots,
            timeline: line.id,
            followed,
            created,
            records,
            awaited_ms,
            idle_mark_every: if is_brief { ROWS_READ_EVERY } else { ROWS_IDLE_MARK_EVERY },
            readers: BTreeMap::new(),
            checked: BTreeMap::new(),
            positions: None,
            flushes_checked_at: None,
            log: log.map(|log| LogState::new(log.start.clone(), log.mark.clone(), kind)),
            recorded: None,
            proven_at: Instant::now(),
            failing_since: None,
            reported: None,
        }
    }

    /// Runs until the archive fails.
    pub(super) async fn run(mut self) -> Error {
        loop {
            let began = tokio::time::Instant::now();
            let outcome = self.read_round().await;
            let pause = if outcome.is_ok() { ROWS_READ_EVERY } else { ROWS_RETRY_PAUSE };
            if let Err(error) = self.record_outcome(outcome).await {
                return error;
            }
            tokio::time::sleep_until(began + pause).await;
        }
    }

    async fn read_round(&mut self) -> Result<(), Failure> {
        let round = self.read_source().await;
        if self.positions.as_ref().is_none_or(|positions| self.followed.borrow().revision < positions.revisions.1) {
            // the source may have been replaced, which the tail finds out
            return Ok(());
        }
        self.check_readable()?;
        self.follow_new_channels().await?;

        let mut unread: Vec<usize> = (0..self.log.as_ref().map_or(0, |log| log.mark.channels.len())).collect();
        let at_once = if self.config.kind().shares_files() { 1 } else { ROWS_CHANNELS_AT_ONCE };
        while !unread.is_empty() {
            for indexes in std::mem::take(&mut unread).chunks(at_once) {
                unread.extend(self.read_batches(indexes).await?);
            }
        }

        self.check_checkpoints().await?;
        self.check_flushes().await?;
        if let (Some(log), Some(positions)) = (&mut self.log, &self.positions) {
            // a channel without collections is dropped once a record shows that it was read
            let recorded = self.recorded.as_ref().map(|(mark, _)| &mark.channels[..]).unwrap_or_default();
            let is_used = |name: &str| positions.channel(name).is_some() || recorded.iter().all(|one| one.name != name);
            log.end_round(round, is_used);
        }
        Ok(())
    }

    /// Reads Milvus's clock, and its channels if they may have changed. `None` while the source does not respond, which
    /// the tail reports.
    async fn read_source(&mut self) -> Option<Round> {
        let began_ms = UnixMillis::now();
        let needs = self.followed.borrow().needs;
        let is_outdated =
            |known: &Positions| needs > known.revisions.0 || known.read_at.elapsed() > ROWS_CHECKPOINTS_EVERY;
        if self.log.is_none() || self.positions.as_ref().is_none_or(is_outdated) {
            self.positions = Some(Positions::read(&self.backup.source, &self.roots, &self.config).await.ok()?);
        }

        let (key, mut clock_ns) = (LogPositions::clock_key(&self.roots), 0);
        let read = self.backup.source.pairs_now(key.as_bytes(), |pair| {
            clock_ns = pair.value[..].try_into().map_or(0, u64::from_be_bytes);
        });
        let revision = Revision(tokio::time::timeout(ROWS_CLOCK_LIMIT, read).await.ok()?.ok()?.0);

        let Positions { checkpoint_ms, revisions, .. } = *self.positions.as_ref()?;
        let caught_up = self.followed.wait_for(|followed| followed.revision >= revisions.1);
        let _ = tokio::time::timeout(ROWS_CLOCK_LIMIT, caught_up).await;
        let clock_ms = UnixMillis((clock_ns / 1_000_000).cast_signed());
        Some(Round { began_ms, revision, clock_ms, channels_at: revisions.0, checkpoint_ms })
    }

    /// Reads on in these channels. Returns those that are not at their end.
    async fn read_batches(&mut self, indexes: &[usize]) -> Result<Vec<usize>, Failure> {
        let Some(log) = &self.log else { return Ok(Vec::new()) };
        let marks: Vec<ChannelMark> = indexes.iter().map(|index| log.mark.channels[*index].clone()).collect();
        let mut reads = Vec::new();
        for mark in &marks {
            let (channel, mut reader) = (self.channel(&mark.name), self.take_reader(&mark.name)?);
            reads.push(async move { (reader.read(&channel, &mark.id, ROWS_BATCH_LEN).await, reader) });
        }

        let mut unread = Vec::new();
        for ((index, mark), (batch, reader)) in indexes.iter().zip(&marks).zip(futures::future::join_all(reads).await) {
            self.readers.insert(self.reader_name(&mark.name), reader);
            let (batch, Some(log)) = (batch?, &mut self.log) else { break };
            if batch.lacks_beginning || log.take(*index, batch.messages).is_err() {
                return Err(Failure::lost_after(mark));
            }
            if log.pending_len() >= ROWS_PART_LEN {
                self.cut().await.map_err(Failure::Fatal)?;
            }
            unread.extend((!batch.is_at_end).then_some(*index));
        }
        Ok(unread)
    }

    fn probe(&mut self, name: &str) -> Result<Probe<'_>, Failure> {
        let (kind, channel, reader) = (self.config.kind(), self.channel(name), self.take_reader(name)?);
        Ok(Probe { reader: &mut **self.readers.entry(self.reader_name(name)).or_insert(reader), kind, channel })
    }

    fn take_reader(&mut self, channel: &str) -> Result<Box<dyn QueueReader>, Failure> {
        if let Some(reader) = self.readers.remove(&self.reader_name(channel)) {
            return Ok(reader);
        }
        let bucket = self.backup.milvus.as_ref().map(MilvusBucket::with_root);
        Ok(Queue::new(&self.config, bucket)?.reader())
    }

    /// All channels of rocksmq are in the same files. Those of other queues have a reader each, and are read at once.
    fn reader_name(&self, channel: &str) -> String {
        if self.config.kind().shares_files() { String::new() } else { channel.to_owned() }
    }

    fn channel(&self, name: &str) -> Channel {
        let log_id = self.positions.as_ref().and_then(|positions| positions.keys.log_id(name));
        Channel { name: name.to_owned(), log_id }
    }

    /// Stores what is due after a round, and says why the log does not grow.
    async fn record_outcome(&mut self, outcome: Result<(), Failure>) -> Result<()> {
        let followed = *self.followed.borrow();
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
            Err(Failure::Queue(error)) => {
                // secrets are read again
                self.readers.clear();
                let since = *self.failing_since.get_or_insert_with(Instant::now);
                if error.kind != ErrorKind::SourceUnavailable || since.elapsed() >= ROWS_FAILING_MAX {
                    self.report_failure(format!("{}; {}", error.what(), error.next_step())).await?;
                }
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
        let awaited_ms = *self.awaited_ms.borrow();
        if recorded.until_ms < awaited_ms && awaited_ms <= log.mark.until_ms {
            return true;
        }

        let is_later = log.mark.until_ms != recorded.until_ms;
        let is_awaited =
            recorded.newest_ms > recorded.complete_ms || recorded.until_ms == UnixMillis(0) || self.reported.is_some();

        // a round that ends a little early must not wait for the next one
        let age = at.elapsed() + ROWS_READ_EVERY / 2;
        let has_news = log.has_news() || is_later && (is_awaited || log.mark.needs != recorded.needs);
        has_news && age >= self.backup.config.tail.segment_age() || is_later && age >= self.idle_mark_every
    }

    /// Stores the pending messages, and has them recorded with the mark.
    async fn cut(&mut self) -> Result<()> {
        let Some(log) = &mut self.log else { return Ok(()) };
        let began = Instant::now();
        let file = match log.cut() {
            Some(part) => Some(rows::write(&self.backup.archive, &self.backup.seal_to, self.timeline, part).await?),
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
        self.earlier.last = self.log.take().map(|log| log.mark.channels).unwrap_or_default();
        self.reported = None;
        self.send(RecordBody::RowsStopped(RowsStopped { kind: RowStop::Lost, cause, is_upgrade })).await
    }

    /// Has the first failure recorded.
    async fn report_failure(&mut self, cause: String) -> Result<()> {
        if self.reported.is_some() {
            return Ok(());
        }
        self.reported = Some(cause.clone());
        self.send(RecordBody::RowsStopped(RowsStopped::new(RowStop::Failing, cause))).await
    }

    async fn send(&mut self, record: RecordBody) -> Result<()> {
        self.records.send(record).await.map_err(|_| Error::new(ErrorKind::Internal, "the backup has ended"))
    }
}

impl Positions {
    async fn read(source: &Source, roots: &Roots, config: &QueueConfig) -> Result<Self> {
        let (mut pairs, mut revisions) = (Vec::new(), Vec::new());
        for prefix in LogPositions::prefixes(roots) {
            let read = source.pairs_now(prefix.as_bytes(), |pair| pairs.push((pair.key, pair.value)));
            revisions.push(Revision(read.await?.0));
        }

        let read = LogPositions::read(roots, pairs.iter().map(|(key, value)| (&key[..], &value[..])));
        let at = |revision: Option<&Revision>| revision.copied().unwrap_or_default();
        Ok(Self {
            channels: read.channels(config.kind()),
            checkpoint_ms: read.oldest_checkpoint().map(millis_of).unwrap_or_default(),
            revisions: (at(revisions.first()), at(revisions.last())),
            read_at: Instant::now(),
            keys: read,
        })
    }

    fn channel(&self, name: &str) -> Option<&PhysicalChannel> {
        self.channels.iter().find(|channel| channel.name == name)
    }
}
