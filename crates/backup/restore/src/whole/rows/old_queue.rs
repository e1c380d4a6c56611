//! Examines the queue that Milvus had, and rescues the writes that only it has.

use std::collections::BTreeSet;
use std::sync::Arc;

use eyrie_archive::config::Config;
use eyrie_archive::findings::{QueueWarning, Remedy, Warning};
use eyrie_archive::rows::{last_of, millis_of};
use eyrie_archive::{Error, ErrorKind, Result, WritesEnd};
use eyrie_catalog::{Timeline, UnixMillis};
use eyrie_milvus_formats::census::Census;
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::wal::LogPositions;
use eyrie_milvus_formats::{Catalog, Roots};
use eyrie_milvus_queues::{Queue, QueueConfig};
use eyrie_object_storage::bucket::Bucket;
use eyrie_source::etcd::Source;
use eyrie_source::milvus_bucket::open_queue_bucket;
use eyrie_source::queue::{has_checkpoints, list_used_channels};
use eyrie_text::ArchiveFlags;

use super::choice::{QueueChoice, QueueContent, QueueFacts, RunSince};
use super::{ArchivedRows, OldQueueUse, QueueAction, QueueTarget, RowSource};
use crate::limits::LOST_STORE_LIMIT;
use crate::whole::live_keys::LiveKeys;
use crate::whole::request::{Changes, Request};
use crate::whole::rows::rescue::{Rescue, RescuedRows};

/// The queue of the archived Milvus.
#[derive(Debug, Clone)]
pub struct OldQueue {
    /// Where it is.
    pub config: QueueConfig,
    /// The old Milvus's bucket with its root path, for Woodpecker.
    pub bucket: Option<(Bucket, String)>,
}

/// The decision about the queue, with what was read for it.
#[derive(Debug, Clone, Default)]
pub(in crate::whole) struct QueueSurvey {
    pub(in crate::whole) choice: QueueChoice,
    /// Whether the old queue has the messages at the checkpoints.
    pub(super) is_intact: bool,
    /// The old queue's newest write, if that is neither in the archive nor rescued.
    pub(super) later_write_ms: Option<UnixMillis>,
    pub(in crate::whole) rescued: Option<Arc<RescuedRows>>,
    /// See [`Surveyor::service`].
    pub(in crate::whole) service: Option<Vec<String>>,
}

/// Compares the old queue with the keys of one Milvus.
pub(in crate::whole) struct Surveyor<'a> {
    pub(in crate::whole) source: RowSource<'a>,
    pub(in crate::whole) request: &'a Request,
    pub(in crate::whole) changes: &'a Changes,
    pub(in crate::whole) roots: &'a Roots,
    pub(in crate::whole) keys: &'a LiveKeys,
    /// The servers that the keys and Milvus's settings name, if Woodpecker ran as a service.
    pub(in crate::whole) service: Option<&'a [String]>,
}

impl OldQueue {
    /// The queue of a configuration, if it names one.
    ///
    /// # Errors
    /// The settings of Milvus's bucket are invalid.
    pub fn of(config: &Config) -> Result<Option<Self>> {
        let Some(section) = &config.milvus else { return Ok(None) };
        let Some(queue) = section.queue.clone() else { return Ok(None) };
        Ok(Some(Self { config: queue, bucket: open_queue_bucket(section)? }))
    }
}

impl QueueSurvey {
    /// Whether Milvus will start on its old queue.
    pub(in crate::whole) fn is_kept(&self) -> bool {
        self.choice.action == QueueAction::Keep
    }

    /// The decision where no queue can be examined: what the user has asked for.
    pub(in crate::whole) fn unexamined(wish: OldQueueUse) -> Self {
        let facts = QueueFacts { wish, ..QueueFacts::default() };
        Self { choice: facts.decide(), ..Self::default() }
    }

    /// Whether every channel of the old queue was read to its end.
    pub(in crate::whole) fn has_rescued_all(&self) -> bool {
        self.rescued.as_ref().is_some_and(|rescued| rescued.shortfall.is_none())
    }
}

impl Surveyor<'_> {
    /// Decides, and reads what is to be rescued. An old queue that is damaged or gone is a warning.
    pub(in crate::whole) async fn survey(&self, warnings: &mut Vec<Warning>) -> Result<QueueSurvey> {
        let wish = self.changes.queue_use;
        let Some(old) = self.old_queue() else { return Ok(QueueSurvey::unexamined(wish)) };
        let positions = LogPositions::read(self.roots, self.keys.pairs());

        let examined = examine(&old, &positions).await.map_err(Error::from);
        if let Err(error) = &examined {
            self.refuse_unreachable(&old.config, error)?;
        }
        let is_service = self.is_service(&old.config);
        let positions = self.expect_later_segments(positions);
        // the logs of a service stay where they are, so new ones can replace those that cannot be read
        let unreadable = if is_service { QueueContent::Other } else { QueueContent::Nothing };
        let content = examined.as_ref().map_or(unreadable, |content| *content);
        // its servers may have segments that neither the keys nor the bucket show
        let may_have_writes = is_service || content != QueueContent::Nothing;
        let is_newest = self.source.point.writes == WritesEnd::Newest;
        let mut facts = QueueFacts {
            wish,
            content,
            is_replaceable: !old.config.kind().is_broker(),
            is_newest,
            is_store_lost: is_newest && self.is_store_lost(&positions).await,
            since: self.run_since(),
        };

        let mut survey = QueueSurvey { is_intact: content == QueueContent::Intact, ..QueueSurvey::default() };
        if facts.decide().rescues && self.changes.queue != QueueTarget::Empty {
            let found = self.source.find(self.roots, self.keys.pairs()).await?;
            survey.rescued = self.rescue(positions.clone(), found.as_ref(), warnings).await;

            let ends = [found.map(|found| found.cut), survey.rescued.as_ref().map(|rescued| rescued.end)];
            let end = ends.into_iter().flatten().max().unwrap_or(last_of(self.source.at_ms));
            let checked = match examined {
                _ if survey.rescued.as_ref().is_some_and(|rescued| rescued.from == old.config) => {
                    self.warn_of_later_collections(&old, &positions, warnings).await.map(|()| None)
                }
                Ok(_) if !may_have_writes => Ok(None),
                Ok(_) => self.find_later_write(&old, &positions, end).await,
                Err(error) => Err(error),
            };
            match checked {
                Ok(later_ms) => survey.later_write_ms = later_ms,
                Err(error) => warn_of_unreadable(old.config.clone(), error, warnings),
            }
        }

        for warning in warnings.iter() {
            // the read of a queue that is gone fails, too
            if let Some((queue, error)) = find_read_failure(warning)
                && (error.kind == ErrorKind::SourceDenied || *queue == old.config && may_have_writes)
            {
                self.refuse_unreachable(queue, error)?;
            }
        }

        if let Some(until_ms) = survey.later_write_ms {
            warnings.push(Warning::Queue(QueueWarning::HasLaterWrites { queue: old.config, until_ms }));
            facts.since = RunSince::SameCollections;
        }
        Ok(QueueSurvey { choice: facts.decide(), ..survey })
    }

    fn is_service(&self, queue: &QueueConfig) -> bool {
        *queue == QueueConfig::Woodpecker && self.service.is_some()
    }

    /// Milvus has written on after these keys.
    fn expect_later_segments(&self, positions: LogPositions) -> LogPositions {
        positions.with_later_servers(self.service.map(<[String]>::to_vec))
    }

    /// Only damage proves that the writes in a queue are lost.
    fn refuse_unreachable(&self, queue: &QueueConfig, error: &Error) -> Result<()> {
        if !self.request.invocation.needs_proof_of_loss || error.kind == ErrorKind::SourceUnusable {
            return Ok(());
        }

        let cause = format!(
            "the message queue {queue} cannot be read, and may contain writes that are not in the archive: {}",
            error.cause
        );
        let advice = if self.is_service(queue) {
            "start Woodpecker's servers and the server of Milvus's bucket, even if they are empty. Then run this \
             command again. If the servers cannot get their old addresses back, or no longer return these writes, \
             pass --at latest. That restores what can be read, gives up the rest, and leaves the servers' files \
             unchanged"
                .to_owned()
        } else if *queue == QueueConfig::Woodpecker {
            "check that the server of Milvus's bucket is running and accepts the credentials, then run this command \
             again"
                .to_owned()
        } else {
            format!(
                "{}. If the queue is lost permanently, see docs/runbooks/queue-corrupt.md",
                error.next_step(ArchiveFlags::NONE)
            )
        };
        Err(Error::new(ErrorKind::Request, cause).advise(Remedy::EmptyQueue { advice }))
    }

    /// The time of the newest write after `end`, in a queue that does not continue the archive.
    async fn find_later_write(
        &self,
        old: &OldQueue,
        positions: &LogPositions,
        end: HybridTs,
    ) -> Result<Option<UnixMillis>> {
        let newest = self.open(old, positions)?.find_newest_write(millis_of(end)).await?;
        Ok(newest.filter(|newest| *newest > end).map(millis_of))
    }

    /// The rescue reads only the channels of known collections.
    async fn warn_of_later_collections(
        &self,
        old: &OldQueue,
        positions: &LogPositions,
        warnings: &mut Vec<Warning>,
    ) -> Result<()> {
        let since_ms = self.source.at_ms;
        let counted = self.open(old, positions)?.count_rows_of_later_collections(since_ms).await;
        match counted {
            Ok(0) => {}
            Ok(rows) => warnings.push(Warning::Queue(QueueWarning::HasLaterCollections { rows, since_ms })),
            Err(error) if self.is_service(&old.config) => {
                let queue = old.config.clone();
                warnings.push(Warning::Queue(QueueWarning::LaterCollectionsUnchecked { queue, error }));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn open<'r>(&'r self, old: &'r OldQueue, positions: &'r LogPositions) -> Result<Rescue<'r>> {
        let queue = Queue::new(&old.config, old.bucket.clone())?;
        Ok(Rescue { config: &old.config, queue, positions, scratch: &self.request.scratch })
    }

    /// Reads on from the marks of the row log, or else from the checkpoints: in the old queue, or in what earlier restores
    /// have moved aside of it.
    pub(super) async fn rescue(
        &self,
        positions: LogPositions,
        log: Option<&ArchivedRows>,
        warnings: &mut Vec<Warning>,
    ) -> Option<Arc<RescuedRows>> {
        let old = self.old_queue()?;
        let positions = self.expect_later_segments(positions);
        let kind = old.config.kind();
        let marks = log.and_then(|log| log.marks.as_ref());
        // after a restore, the checkpoints are at the start, which every queue has
        let channels = positions.channels(kind);
        let are_unique = channels.iter().flat_map(|one| &one.checkpoints).any(|(_, id)| id != kind.start());

        for config in [old.config.clone()].into_iter().chain(old.config.moved_aside()) {
            let read = async {
                let queue = Queue::new(&config, old.bucket.clone())?;
                let rescue = Rescue { config: &config, queue, positions: &positions, scratch: &self.request.scratch };
                let rest = if let Some(marks) = marks { rescue.read_after(marks).await? } else { None };
                match rest {
                    None if are_unique || log.is_none() && config == old.config => rescue.read_from_checkpoints().await,
                    rest => Ok(rest),
                }
            };
            match read.await {
                // a rescue from the checkpoints takes the place of the row log, so it must not have less
                Ok(Some(RescuedRows { follows_log: false, shortfall: Some(ref shortfall), .. }))
                    if log.is_some_and(|log| shortfall.until_ms < millis_of(log.cut)) =>
                {
                    warn_of_unreadable(config, shortfall.error.clone(), warnings);
                }
                Ok(Some(mut rescued)) => {
                    warnings.extend(self.warn_of_shortfall(&rescued, &positions, log));
                    rescued.end = self.restored_at().map_or(rescued.end, |at_ms| rescued.end.min(last_of(at_ms)));
                    return Some(Arc::new(rescued));
                }
                Ok(None) => {}
                Err(error) => warn_of_unreadable(config, error, warnings),
            }
        }
        None
    }

    /// Names the collections in the channels that were not read to their end.
    fn warn_of_shortfall(
        &self,
        rescued: &RescuedRows,
        positions: &LogPositions,
        log: Option<&ArchivedRows>,
    ) -> Option<Warning> {
        let shortfall = rescued.shortfall.as_ref()?;
        let shards = positions.shards.iter().filter(|shard| shortfall.channels.contains(&shard.physical));
        let ids: BTreeSet<_> = shards.map(|shard| shard.collection).collect();
        let milvus = Catalog::read(self.roots, self.keys.pairs());

        // the last message of an idle channel is older than the end of the row log
        let archived_ms = log.filter(|_| rescued.follows_log).map(|log| log.until_ms).unwrap_or_default();
        Some(Warning::Queue(QueueWarning::PartlyRead {
            queue: rescued.from.clone(),
            collections: ids.into_iter().map(|id| milvus.name_of(id)).collect(),
            until_ms: shortfall.until_ms.max(archived_ms),
            error: shortfall.error.clone(),
        }))
    }

    /// A queue that is named to be moved aside or kept is the old one, whatever the configuration says.
    fn old_queue(&self) -> Option<OldQueue> {
        match &self.changes.queue {
            QueueTarget::Named(config)
                if self.changes.queue_use == OldQueueUse::MoveAside && config.folder().is_some() =>
            {
                Some(OldQueue { config: config.clone(), bucket: None })
            }
            _ => self.changes.old_queue.clone(),
        }
    }

    /// Whether the source does not respond, or has none of the collections.
    async fn is_store_lost(&self, positions: &LogPositions) -> bool {
        let invocation = &self.request.invocation;
        // one whose secrets cannot be read may be intact
        let Some(config) = &invocation.source else { return !invocation.has_source };
        let read = async {
            let source = Source::connect(config).await?;
            let mut census = Census::default();
            for prefix in LogPositions::prefixes(self.roots) {
                source.pairs_now(prefix.as_bytes(), |pair| census.put(&pair.key, &pair.value)).await?;
            }
            Ok::<_, Error>(positions.shards.iter().all(|shard| census.name(shard.collection).is_none()))
        };
        match tokio::time::timeout(LOST_STORE_LIMIT, read).await {
            Ok(Ok(is_lost)) => is_lost,
            // one that rejects the request may be intact
            Ok(Err(error)) => error.kind == eyrie_archive::ErrorKind::SourceUnavailable,
            Err(_) => true,
        }
    }

    fn run_since(&self) -> RunSince {
        let has_collections = |later: &Timeline| later.all_summaries().any(|summary| summary.collections > 0);
        match self.restored_at() {
            Some(_) => RunSince::SameCollections,
            None if self.later_timelines().any(has_collections) => RunSince::OtherCollections,
            None => RunSince::Nothing,
        }
    }

    /// When the first later timeline began that has one of these collections. Later writes to them belong to that one.
    fn restored_at(&self) -> Option<UnixMillis> {
        let ids = self.source.line.summary_at(self.source.point.revision)?.summary.ids;
        let is_restored =
            |later: &&Timeline| later.all_summaries().any(|summary| summary.ids.iter().any(|id| ids.contains(id)));
        self.later_timelines().find(is_restored).map(|later| later.began_at_ms)
    }

    fn later_timelines(&self) -> impl Iterator<Item = &Timeline> {
        self.source.catalog.timelines().filter(|later| later.id > self.source.line.id)
    }
}

/// The queue and the error, if a warning is about one that was not read completely.
fn find_read_failure(warning: &Warning) -> Option<(&QueueConfig, &Error)> {
    match warning {
        Warning::Queue(
            QueueWarning::Unreadable { queue, error, .. }
            | QueueWarning::PartlyRead { queue, error, .. }
            | QueueWarning::LaterCollectionsUnchecked { queue, error },
        ) => Some((queue, error)),
        _ => None,
    }
}

/// Warns once of each queue.
fn warn_of_unreadable(queue: QueueConfig, error: Error, warnings: &mut Vec<Warning>) {
    let is_absent = matches!(&queue, QueueConfig::RocksMq { path } if path.try_exists().is_ok_and(|exists| !exists));

    let is_known = |warning: &Warning| matches!(warning, Warning::Queue(QueueWarning::Unreadable { queue: known, .. }) if *known == queue);
    if !warnings.iter().any(is_known) {
        warnings.push(Warning::Queue(QueueWarning::Unreadable { queue, error, is_absent }));
    }
}

/// Compares a queue with the checkpoints.
pub(super) async fn examine(old: &OldQueue, positions: &LogPositions) -> eyrie_milvus_queues::Result<QueueContent> {
    let queue = Queue::new(&old.config, old.bucket.clone())?;
    let kind = old.config.kind();
    if queue.is_empty(&list_used_channels(positions, kind)).await? {
        return Ok(QueueContent::Nothing);
    }
    Ok(if has_checkpoints(&queue, kind, positions).await? { QueueContent::Intact } else { QueueContent::Other })
}
