//! Finds what the row log has for a point in time.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use eyrie_archive::damage::is_damage;
use eyrie_archive::findings::{ChangeOutcome, RowWarning};
use eyrie_archive::rows::{FetchedRows, last_of, millis_of};
use eyrie_archive::{Error, ErrorKind, HeldFiles, Point, Result, WritesEnd};
use eyrie_catalog::limits::ROWS_CURRENT_MS;
use eyrie_catalog::record::{RowFile, RowMark};
use eyrie_catalog::rows::{RowGap, RowLog, RowReach, RowVerdict};
use eyrie_catalog::{Catalog, Revision, StoredPath, Timeline, UnixMillis};
use eyrie_milvus_formats::broadcast::BroadcastKind;
use eyrie_milvus_formats::ids::{CollectionId, HybridTs};
use eyrie_milvus_formats::wal::{LaterChange, LaterChanges, LogPositions, Replay, Request, Shard};
use eyrie_milvus_formats::{QueueKind, Roots};
use eyrie_milvus_queues::{LOCAL_WOODPECKER, Message, kind_of_type};
use eyrie_source::limits::MILVUS_CLOCK_LEAD_MAX_MS;

use super::files::{LogFile, Origin, Seam, choose_queue_type};
use super::requests::{LeftOut, decode_all};
use crate::whole::rows::rescue::RescuedRows;

/// The end of the row log, wherever that is.
const END: UnixMillis = UnixMillis(i64::MAX);

/// A point in time in its archive.
#[derive(Clone, Copy)]
pub(crate) struct RowSource<'a> {
    pub(crate) archive: &'a HeldFiles,
    /// A folder for temporary files.
    pub(crate) scratch: &'a Path,
    pub(crate) catalog: &'a Catalog,
    pub(crate) line: &'a Timeline,
    pub(crate) point: Point,
    /// When the revision was received.
    pub(crate) at_ms: UnixMillis,
    /// Milvus's clock at the revision.
    pub(crate) clock_ms: Option<u64>,
}

/// The messages that bring the keys and binlogs of a revision to the point in time.
#[derive(Debug, Default)]
pub(crate) struct ArchivedRows {
    pub(crate) positions: LogPositions,
    /// Selects and counts the messages.
    pub(crate) replay: Replay,
    pub(crate) files: Vec<LogFile>,
    /// The files before them that may have deletes to repeat. Nothing is lost without them.
    pub(crate) earlier_files: Vec<LogFile>,
    /// The downloads of all these files.
    pub(super) prefetched: Option<Arc<FetchedRows>>,
    /// What the old queue has beyond the archive.
    pub(super) rescued: Option<Arc<RescuedRows>>,
    /// Where the log ends in each channel, if these files reach that end and have all messages before it.
    pub(super) marks: Option<RowMark>,
    /// The gap in the middle of these files, if there is one.
    pub(super) seam: Option<Seam>,
    /// The periods whose files are damaged or missing, although later ones are used.
    pub(crate) skipped: Vec<(UnixMillis, UnixMillis)>,
    /// The queue at the source.
    pub(crate) kind: QueueKind,
    /// The queues that the messages come from.
    pub(super) read_kinds: BTreeSet<QueueKind>,
    /// Whether the messages come from a Woodpecker on Milvus's volume.
    pub(crate) is_local_woodpecker: bool,
    pub(crate) is_streaming: bool,
    /// When the revision was received.
    pub(super) revision_ms: UnixMillis,
    /// The keys are known to have been current until then.
    pub(super) keys_until_ms: UnixMillis,
    /// Whether the queue may have been read after the store was last seen.
    pub(super) has_outlived_keys: bool,
    /// Later messages are left out.
    pub(crate) cut: HybridTs,
    /// The result has every write that was acknowledged before this time.
    pub(crate) until_ms: UnixMillis,
    /// The collections whose messages were not read.
    pub(crate) unread: BTreeSet<CollectionId>,
    /// The newest revision whose binlogs have nothing that the log lacks, if this one has more by a few seconds.
    pub(crate) consistent_revision: Option<Revision>,
    /// Whether messages are lacking because of a damaged file.
    pub(crate) is_damaged: bool,
    /// Whether binlogs have later writes than the log, so that its messages prove nothing about single rows.
    pub(super) is_overtaken: bool,
    /// The size that a broker must accept for the largest message.
    pub(super) largest_message_bytes: usize,
    /// The changes after the revision of which the user must know, once the messages are counted.
    pub(super) later_changes: Vec<(LaterChange, ChangeOutcome)>,
    /// What the last reading has passed over.
    pub(crate) left_out: LeftOut,
    /// What the user must know before using the result.
    pub(crate) warnings: Vec<RowWarning>,
}

impl RowSource<'_> {
    /// Reads the messages for the keys of the Milvus at `roots` once, to verify and count them. `None` if there are none
    /// to replay. With `is_partial`, damaged and missing files are left out.
    ///
    /// # Errors
    /// A file is damaged or can't be decrypted, or the bucket failed.
    pub(crate) async fn read<B: AsRef<[u8]>>(
        &self,
        roots: &Roots,
        pairs: impl Iterator<Item = (B, B)> + Clone,
        is_partial: bool,
    ) -> Result<Option<ArchivedRows>> {
        let mut with_damage = is_partial.then(|| self.catalog.clone().skipping_row_gaps());
        loop {
            let source = RowSource { catalog: with_damage.as_ref().unwrap_or(self.catalog), ..*self };
            let Some(mut rows) = source.find(roots, pairs.clone()).await? else { return Ok(None) };
            let Some((path, error)) = self.count(&mut rows).await? else { return Ok(Some(rows)) };
            if !is_partial {
                let cause = format!("a file of the row log is damaged: {}. Nothing was changed", error.what());
                return Err(Error::new(ErrorKind::Damaged, cause).caused_by(error));
            }
            with_damage = Some(source.catalog.clone().with_damage(path, error.cause));
        }
    }

    /// Reads the earlier files once, and leaves out those that are damaged.
    ///
    /// # Errors
    /// A file can't be decrypted, or the bucket failed.
    pub(super) async fn verify_earlier_files(&self, rows: &mut ArchivedRows) -> Result<()> {
        for file in std::mem::take(&mut rows.earlier_files) {
            let read = async {
                let mut reader = rows.open(std::slice::from_ref(&file), self.archive);
                while reader.next().await?.is_some() {}
                Ok(())
            };
            match read.await {
                Ok(()) => rows.earlier_files.push(file),
                Err(error) if is_damage(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Selects the files, without reading them.
    pub(crate) async fn find<B: AsRef<[u8]>>(
        &self,
        roots: &Roots,
        pairs: impl Iterator<Item = (B, B)> + Clone,
    ) -> Result<Option<ArchivedRows>> {
        if self.line.rows.logs.is_empty() {
            return Ok(None);
        }
        let positions = LogPositions::read(roots, pairs.clone());
        let Some(checkpoint_ms) = positions.oldest_checkpoint().map(millis_of) else { return Ok(None) };
        let reach_to = |to_ms| self.catalog.row_reach(self.line, self.point.revision, Some(checkpoint_ms), to_ms);
        let wanted_ms = self.wanted_ms().await?;
        let metadata_ms = self.line.current_until(self.point.revision).unwrap_or(self.at_ms);

        let is_recent = |reach: &RowReach<'_>| metadata_ms.since(reach.log.mark.until_ms) <= ROWS_CURRENT_MS;
        let is_useful =
            |reach: &RowReach<'_>| reach.complete_ms >= checkpoint_ms || is_recent(reach) && reach.gap.is_none();
        let Some(mut reach) = reach_to(wanted_ms).filter(is_useful) else { return Ok(None) };

        let unread = list_unread(&positions, reach.log);
        let shards = positions.shards.iter().filter(|shard| !unread.contains(&shard.collection));
        let mut replay = Replay::new(roots, pairs, shards.cloned().collect());

        // Binlogs with later writes than the messages could have one half of an upsert.
        let stored_ms = UnixMillis(replay.newest_stored_ms(self.clock_ms.unwrap_or(0)).cast_signed());
        let skew_ms = if wanted_ms == END { None } else { self.skew_ms() };
        let mut warnings = Vec::from_iter(skew_ms.map(RowWarning::ClockAhead));
        if stored_ms > wanted_ms {
            warnings.push(RowWarning::FlushedLater(stored_ms));
            reach = reach_to(stored_ms).unwrap_or(reach);
        }
        let cut = last_of(reach.complete_ms).max(reach.complete_ts.map(HybridTs).unwrap_or_default());
        replay.end_at(cut);

        let until_ms = Some(reach.until_ms(self.point.revision, metadata_ms)).filter(|until| until.0 > 0);
        let is_complete = is_complete(&reach, wanted_ms);
        let until_ms = if is_complete { wanted_ms } else { until_ms.unwrap_or(checkpoint_ms).min(wanted_ms) };
        let is_overtaken = stored_ms > reach.complete_ms && self.point.revision > reach.log.mark.revision;
        let until_ms = UnixMillis(until_ms.0.saturating_sub_unsigned(skew_ms.unwrap_or(0)));

        let (seam, mut files) = Seam::find(self, &reach, checkpoint_ms);
        let end = self.warn_of_end(&reach, (until_ms, wanted_ms), (is_overtaken, seam.is_some()));
        warnings.extend(end.filter(|_| !is_complete).into_iter().chain(seam.as_ref().map(Seam::to_warning)));
        warnings.extend(warn_of_skipped(&reach.skipped));
        files.extend(LogFile::all_of(&reach, Origin::Archive));
        let is_to_end = wanted_ms == END && reach.gap.is_none() && unread.is_empty() && reach.skipped.is_empty();
        let queue = choose_queue_type(reach.log, &positions);
        Ok(Some(ArchivedRows {
            earlier_files: list_earlier_files(&reach, &replay, checkpoint_ms),
            marks: is_to_end.then(|| reach.log.mark.clone()),
            seam,
            skipped: reach.skipped.clone(),
            files,
            read_kinds: self.line.rows.logs.iter().flat_map(RowLog::queues).filter_map(kind_of_type).collect(),
            is_local_woodpecker: queue == LOCAL_WOODPECKER,
            is_streaming: reach.log.start.is_streaming,
            revision_ms: self.at_ms,
            keys_until_ms: metadata_ms,
            has_outlived_keys: wanted_ms == END
                && self.catalog.head_at_ms().since(metadata_ms) > MILVUS_CLOCK_LEAD_MAX_MS,
            cut,
            until_ms,
            unread,
            consistent_revision: Some(reach.log.mark.revision)
                .filter(|_| is_overtaken && is_recent(&reach) && !self.promises_more()),
            is_damaged: !reach.skipped.is_empty() || !is_complete && matches!(reach.gap, Some(RowGap::Damaged { .. })),
            is_overtaken,
            warnings,
            ..ArchivedRows::new(positions, replay, kind_of(queue)?)
        }))
    }

    /// Why the revision lacks writes although a queue was configured.
    pub(crate) fn gap(&self) -> Option<RowGap> {
        match self.catalog.verdict(self.line, self.point.revision).rows? {
            RowVerdict::Gap { cause } => Some(cause),
            RowVerdict::Archived => None,
        }
    }

    /// The time up to which writes are wanted. A revision lasts until the next one.
    async fn wanted_ms(&self) -> Result<UnixMillis> {
        let next = self.point.revision.next();
        let segment = match self.point.writes {
            WritesEnd::At(until) => return Ok(millis_of(until)),
            WritesEnd::Newest => return Ok(END),
            WritesEnd::NextRevision => self.line.chain_after(self.point.revision).next().map(|piece| &piece.segment),
        };
        let Some(segment) = segment else { return Ok(self.at_ms) };

        let revisions = match self.archive.read_segment(segment).await {
            Ok(segment) => segment.revisions,
            Err(error) if is_damage(&error) => return Ok(self.at_ms),
            Err(error) => return Err(error),
        };
        let received =
            revisions.iter().find(|changes| changes.revision == next).map(|changes| changes.received_at.unsigned());
        // After an outage of the backup, a revision is received late. Milvus saves its clock before it passes it.
        let until_ms = received.into_iter().chain(self.clock_ms).min();
        let until_ms = until_ms.max(self.clock_ms.map(|clock_ms| clock_ms.saturating_sub(MILVUS_CLOCK_LEAD_MAX_MS)));
        Ok(until_ms.map_or(self.at_ms, |until_ms| UnixMillis(until_ms.cast_signed() - 1)))
    }

    /// Whether the verdict counts on flushes that are later than the end of the row log.
    fn promises_more(&self) -> bool {
        self.line.id == self.catalog.current().id && self.catalog.protection().replayed_until_ms().is_none()
    }

    /// How far Milvus's clock is at most ahead of the backup's, if it certainly is. One that is behind looks like a Milvus
    /// that is stopped.
    fn skew_ms(&self) -> Option<u64> {
        let lead_ms = self.clock_ms?.saturating_sub(self.at_ms.0.unsigned_abs());
        Some(lead_ms).filter(|lead_ms| *lead_ms > MILVUS_CLOCK_LEAD_MAX_MS)
    }

    /// The warning about a log that ends before the wanted time; `None` for the end of a log that is current.
    fn warn_of_end(
        &self,
        reach: &RowReach<'_>,
        (until_ms, wanted_ms): (UnixMillis, UnixMillis),
        (is_overtaken, has_seam): (bool, bool),
    ) -> Option<RowWarning> {
        let is_current = wanted_ms == END && self.at_ms.since(reach.log.mark.until_ms) <= ROWS_CURRENT_MS;
        // a gap before the log has a warning of its own
        let cause = reach.gap.clone().or_else(|| self.gap().filter(|_| !has_seam));
        if is_current && !is_overtaken && cause.is_none() {
            return None;
        }
        Some(RowWarning::EndsEarly { until_ms, gap: cause })
    }

    /// Returns the first damaged file, if there is one.
    pub(super) async fn count(&self, rows: &mut ArchivedRows) -> Result<Option<(StoredPath, Error)>> {
        loop {
            let mut uncounted = rows.replay.clone();
            let read = rows.read(self.archive, self.scratch, |rows, channel, request| {
                count_request(rows, channel, request);
                Ok(())
            });
            if let Some(damage) = read.await? {
                return Ok(Some(damage));
            }

            // An earlier point is chosen to precede a change, although its writes may end a moment after that.
            let mut applicable = rows.left_out.changes.list_applicable(&rows.replay);
            applicable.retain(|change| match self.point.writes {
                WritesEnd::Newest => true,
                WritesEnd::At(_) => matches!(change.broadcast.kind, BroadcastKind::CommitImport(_)),
                WritesEnd::NextRevision => false,
            });
            if applicable.is_empty() {
                break;
            }
            for change in applicable {
                uncounted.apply(&change);
                rows.later_changes.push((change.clone(), ChangeOutcome::Applied(millis_of(change.time()))));
            }
            rows.replay = uncounted;
        }
        rows.later_changes.extend(list_left_out(&rows.left_out.changes, self.point.writes));

        let later_rows: u64 = rows.left_out.later_rows.values().sum();
        if later_rows > 0 {
            let revision = self.point.revision;
            let at_ms = self.at_ms;
            rows.warnings.push(RowWarning::LaterSchema { rows: later_rows, revision, at_ms });
        }
        rows.warnings.extend(rows.left_out.list_unusable());
        Ok(None)
    }
}

fn count_request(rows: &mut ArchivedRows, channel: &str, request: &Request<Message>) {
    for (message, stored) in decode_all(request).zip(&request.messages) {
        rows.replay.learn_segment(&message);
        if !rows.is_overtaken && rows.skipped.is_empty() {
            rows.replay.sample(channel, &message);
        }
        if rows.replay.accepts(channel, &message) {
            rows.replay.count(channel, &message);
            // compression is only tried where it can matter
            if stored.payload.len() > rows.largest_message_bytes {
                rows.largest_message_bytes = rows.largest_message_bytes.max(stored.estimate_stored_size());
            }
        }
    }
}

/// Whether these files have every write that was acknowledged before the wanted time.
fn is_complete(reach: &RowReach<'_>, wanted_ms: UnixMillis) -> bool {
    let was_read_later = reach.log.mark.until_ms >= wanted_ms;
    // A later message in one channel of the streaming service says nothing about the others.
    let has_later_messages = reach.complete_ms >= wanted_ms && (was_read_later || !reach.log.start.is_streaming);
    has_later_messages || was_read_later && reach.gap.is_none()
}

/// The changes that a replay up to this end leaves out, and that the user may expect. Nobody expects one that follows a
/// chosen revision.
pub(crate) fn list_left_out(changes: &LaterChanges, end: WritesEnd) -> Vec<(LaterChange, ChangeOutcome)> {
    let expected = changes.list().into_iter().filter(|change| match end {
        _ if matches!(change.broadcast.kind, BroadcastKind::Unknown(_)) => true,
        WritesEnd::Newest => true,
        WritesEnd::At(_) => {
            change.ends_shards()
                || matches!(change.broadcast.kind, BroadcastKind::CommitImport(_) | BroadcastKind::Backfill)
        }
        WritesEnd::NextRevision => false,
    });
    expected
        .map(|change| (change.clone(), ChangeOutcome::LeftOut(millis_of(change.time()), change.later_writes)))
        .collect()
}

pub(super) fn warn_of_skipped(periods: &[(UnixMillis, UnixMillis)]) -> impl Iterator<Item = RowWarning> {
    periods.iter().map(|&(from_ms, to_ms)| RowWarning::Gap { from_ms, to_ms })
}

/// The collections with a shard whose channel the log lacks.
fn list_unread(positions: &LogPositions, log: &RowLog) -> BTreeSet<CollectionId> {
    let is_read = |shard: &Shard| log.has_channel(&shard.physical, millis_of(shard.checkpoint));
    positions.shards.iter().filter(|shard| !is_read(shard)).map(|shard| shard.collection).collect()
}

fn list_earlier_files(reach: &RowReach<'_>, replay: &Replay, checkpoint_ms: UnixMillis) -> Vec<LogFile> {
    let Some(oldest_ms) = replay.oldest_repeated().map(millis_of) else { return Vec::new() };
    let first_part = reach.files.first().map_or(u64::MAX, |one| one.file.first);
    let is_earlier = |file: &&RowFile| file.last < first_part && (oldest_ms..checkpoint_ms).contains(&file.newest_ms);
    reach.log.files.iter().map(|one| &one.file).filter(is_earlier).cloned().map(LogFile::archived).collect()
}

fn kind_of(queue: &str) -> Result<QueueKind> {
    let unknown =
        || Error::new(ErrorKind::ArchiveNewer, format!("the row log is from an unknown type of queue: {queue}"));
    kind_of_type(queue).ok_or_else(unknown)
}
