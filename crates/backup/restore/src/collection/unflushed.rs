//! Adds the writes that Milvus had not flushed: the messages of the row log become binlogs of further segments.
//!
//! The log is read once for the plan, which therefore knows every row. The binlogs wait in temporary files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use eyrie_archive::findings::{ChangeOutcome, ChangeWarning, CollectionWarning, Remedy, RowWarning, Warning};
use eyrie_archive::key_space::KeySpace;
use eyrie_archive::rows::millis_of;
use eyrie_archive::{Error, ErrorKind, HeldFiles, Point, Result};
use eyrie_catalog::rows::RowGap;
use eyrie_catalog::{Catalog, PointInTime, StoredPath, UnixMillis};
use eyrie_milvus_formats::broadcast::BroadcastKind;
use eyrie_milvus_formats::ids::{CollectionId, HybridTs};
use eyrie_milvus_formats::logical::meta::{CollectionBackup, SegmentBackup};
use eyrie_milvus_formats::wal::{Body, LogMessage, LogPositions, NewLog, Replay, SegmentBuilder};
use eyrie_milvus_formats::{Doubt, Key, Roots};
use eyrie_source::limits::MILVUS_CLOCK_LEAD_MAX_MS;
use eyrie_text::command;

use super::ReplayedWrites;
use super::copy::Binlog;
use super::drops::FoundDrop;
use super::metadata::{CollectionAtPoint, Instance};
use super::point::Reader;
use super::temporary_log::{TemporaryFile, TemporaryLog};
use super::text::abbreviate_names;
use crate::whole::{ArchivedRows, RowSource, decode_all, list_left_out};

/// The end of the writes that are wanted.
#[derive(Clone, Copy)]
pub(super) enum Until<'d> {
    Point(PointInTime),
    Drop(&'d FoundDrop),
}

/// What the row log adds to one collection.
#[derive(Debug)]
pub(super) struct Unflushed {
    pub(super) writes: ReplayedWrites,
    /// The time of the newest of them.
    pub(super) newest: HybridTs,
    /// Whether any of them was encrypted in the archive.
    pub(super) is_encrypted: bool,
    segments: Vec<SegmentBackup>,
    binlogs: BTreeMap<String, Binlog>,
    /// Whether the collection is to become a single partition.
    is_partition: bool,
}

/// The times of a point, by which messages are selected.
#[derive(Clone, Copy)]
struct Cut {
    /// Later messages are left out.
    end: PointInTime,
    /// The log is complete if it reaches this point.
    required: PointInTime,
    /// Deletes in all partitions are left out after this time.
    shared_end_ms: Option<UnixMillis>,
    /// Whether the end of the cut may be some seconds after the drop, which the backup received late.
    is_late: bool,
}

/// The messages for a point, or why there may be none to use.
struct Selected {
    rows: Option<ArchivedRows>,
    gap: Option<RowGap>,
}

/// One reading of the row log.
struct Conversion<'a> {
    archive: &'a HeldFiles,
    cut: Cut,
    /// The virtual channels, by physical channel and collection.
    channels: BTreeMap<(String, CollectionId), String>,
    builder: SegmentBuilder,
    file: Option<Arc<TemporaryFile>>,
    binlogs: BTreeMap<CollectionId, BTreeMap<String, Binlog>>,
    /// Deletes that may have followed the drop of the partition.
    doubtful: u64,
}

impl Reader<'_> {
    /// Gives collections of one revision their unflushed writes, or warns why the row log cannot.
    ///
    /// Fails if a file of the row log is damaged, unless the request is partial.
    pub(super) async fn add_unflushed(
        &mut self,
        instance: &Instance<'_>,
        until: Until<'_>,
        collections: &mut [CollectionAtPoint],
    ) -> Result<()> {
        if collections.is_empty() || !self.has_row_log(instance)? {
            return Ok(());
        }
        let cut = self.cut_of(instance, until).await?;
        let wanted = collections.iter().map(id_of).collect();

        let mut catalog = if self.partial { self.catalog.clone().skipping_row_gaps() } else { self.catalog.clone() };
        let files = self.archive.hold((instance.timeline, instance.keys.revision)).await;
        let (rows, conversion) = loop {
            let Selected { rows, gap } = self.select(&catalog, instance, cut, &wanted).await?;
            let is_damaged = rows.as_ref().map_or(matches!(gap, Some(RowGap::Damaged { .. })), |rows| rows.is_damaged);
            if is_damaged && !self.partial {
                return Err(refuse_damage(&format!("see {}", command!("list").quote(&self.archive.flags))));
            }
            for collection in collections.iter_mut() {
                collection.verdict.is_row_log_damaged = is_damaged;
                collection.verdict.omits_writes |= rows.is_none() && gap.is_some();
            }
            let Some(mut rows) = rows else {
                let names = names_of(collections.iter());
                self.warnings.extend(gap.map(|gap| Warning::RowsOf(names, RowWarning::NoLog(gap))));
                return Ok(());
            };

            let builder = SegmentBuilder::new(collections.iter().map(|one| &one.archived.backup), self.used_ids);
            let mut conversion = Conversion::new(&files, &rows, cut, builder);
            match conversion.read(&mut rows).await? {
                None => break (rows, conversion),
                Some((path, error)) if self.partial => catalog = catalog.with_damage(path, error.cause),
                Some((_, error)) => return Err(refuse_damage(&error.what())),
            }
        };
        self.archive.row_cache.clear();
        self.used_ids = conversion.builder.used_ids();
        if let Until::Point(at) = until {
            self.warn_of_later_changes(instance, at, &rows, collections)?;
        }
        self.distribute(conversion, &rows, collections);
        Ok(())
    }

    /// Names the changes of the wanted collections before which their writes end.
    fn warn_of_later_changes(
        &mut self,
        instance: &Instance<'_>,
        at: PointInTime,
        rows: &ArchivedRows,
        collections: &mut [CollectionAtPoint],
    ) -> Result<()> {
        let point = Point::new(&self.catalog, at, instance.timeline, instance.keys.revision)?;
        let mut changes = list_left_out(&rows.left_out.changes, point.writes);
        changes.retain(|(change, _)| match change.broadcast.collection {
            Some(id) => collections.iter().any(|collection| id_of(collection) == id),
            None => matches!(change.broadcast.kind, BroadcastKind::Unknown(_)),
        });

        if !changes.is_empty() {
            let milvus = eyrie_milvus_formats::Catalog::read(&instance.layout.roots, instance.keys.iter());
            for (change, outcome) in changes {
                for collection in collections.iter_mut().filter(|one| change.broadcast.collection == Some(id_of(one))) {
                    let has_later_writes = matches!(outcome, ChangeOutcome::LeftOut(_, 1..));
                    collection.verdict.omits_writes |=
                        matches!(change.broadcast.kind, BroadcastKind::CommitImport(_) | BroadcastKind::Backfill);
                    // The writes after a truncate are not wanted in the state before it.
                    collection.verdict.omits_writes |=
                        has_later_writes && !(self.is_before_drop && change.broadcast.kind.removes_rows());
                }
                ChangeWarning::new(change.broadcast, &milvus, outcome).add_to(&mut self.warnings);
            }
        }
        Ok(())
    }

    /// The wanted collections with a drop or a truncate that only the row log has.
    pub(super) async fn list_logged_drops(&self, instance: &Instance<'_>) -> Result<Vec<CollectionId>> {
        let Some(mut rows) = self.select_newest(instance).await?.filter(|rows| rows.positions.is_streaming()) else {
            return Ok(Vec::new());
        };
        let files = self.archive.hold((instance.timeline, instance.keys.revision)).await;
        rows.read(&files, &files.scratch, |_, _, _| Ok(())).await?;

        let changes = rows.left_out.changes.list();
        let wanted = changes.into_iter().filter_map(|change| {
            let id = change.broadcast.collection?;
            let partition = match &self.wanted.partition {
                Some(name) => Some(instance.stored.partition_id(id, name)?),
                None => None,
            };
            match change.broadcast.kind {
                BroadcastKind::DropPartition(dropped) => (partition == Some(dropped.0)).then_some(id),
                kind => kind.removes_rows().then_some(id),
            }
        });
        Ok(wanted.collect())
    }

    /// The messages of the wanted collections for the latest point in time.
    pub(super) async fn select_newest(&self, instance: &Instance<'_>) -> Result<Option<ArchivedRows>> {
        if !self.has_row_log(instance)? {
            return Ok(None);
        }
        let cut = self.cut_of(instance, Until::Point(PointInTime::Latest)).await?;
        let wanted = instance.stored.collections().filter(|(_, name)| self.wanted.has(name)).map(|(id, _)| id);
        Ok(self.select(&self.catalog, instance, cut, &wanted.collect()).await?.rows)
    }

    fn has_row_log(&self, instance: &Instance<'_>) -> Result<bool> {
        let line = self.catalog.required_timeline(instance.timeline)?;
        Ok(!line.rows.is_empty() && crate::whole::is_only_instance(line, &instance.layout))
    }

    async fn cut_of(&self, instance: &Instance<'_>, until: Until<'_>) -> Result<Cut> {
        let drop = match until {
            Until::Point(at) => return Ok(Cut { end: at, required: at, shared_end_ms: None, is_late: false }),
            Until::Drop(drop) => drop,
        };

        // A release, or the drop of an index, counts as a part of the drop, but does not stop writes.
        let roots = &instance.layout.roots;
        let clock_ms = if drop.before.next() == drop.revision {
            clock_of(instance.keys, roots)
        } else {
            let at = PointInTime::Revision(drop.revision);
            let point = self.archive.choose_metadata(&self.catalog, at, Some(drop.timeline)).await?;
            clock_of(&point.hold().await.keys().await?, roots)
        };

        // Milvus saves its clock before it passes it, and nothing is written to what was dropped. So this end has all
        // writes, even if the backup's clock is behind.
        let end_ms = clock_ms.map_or(drop.at_ms, |clock_ms| UnixMillis(clock_ms.cast_signed()));
        let dropped_ms = drop.at_ms.min(end_ms);
        // The message of a task ends the writes exactly.
        let shared_end_ms = (drop.is_partition && !drop.is_task).then_some(dropped_ms);
        Ok(Cut {
            end: PointInTime::Time(end_ms),
            required: PointInTime::Time(dropped_ms),
            shared_end_ms,
            is_late: drop.at_ms > end_ms,
        })
    }

    /// Selects the files and messages.
    async fn select(
        &self,
        catalog: &Catalog,
        instance: &Instance<'_>,
        cut: Cut,
        wanted: &BTreeSet<CollectionId>,
    ) -> Result<Selected> {
        // Other collections may have older checkpoints, and binlogs with later writes.
        let keys = instance.keys;
        let roots = &instance.layout.roots;
        let is_wanted = |(key, _): &(&[u8], &[u8])| match Key::parse(roots, key) {
            Ok(Key::Collection(_, id)) => wanted.contains(&id),
            Ok(Key::Logs(_, path, _) | Key::Segment(path)) => wanted.contains(&path.collection),
            _ => true,
        };
        let pairs: Vec<(&[u8], &[u8])> = keys.iter().filter(is_wanted).collect();

        let point_at = |at| Point::new(catalog, at, instance.timeline, keys.revision);
        let source = RowSource {
            archive: &self.archive.hold((instance.timeline, keys.revision)).await,
            scratch: &self.archive.scratch,
            catalog,
            line: catalog.required_timeline(instance.timeline)?,
            point: point_at(cut.required)?,
            at_ms: keys.at_ms,
            clock_ms: clock_of(keys, roots),
        };
        let Some(mut rows) = source.find(roots, pairs.iter().copied()).await? else {
            return Ok(Selected { rows: None, gap: source.gap() });
        };

        if cut.end != cut.required {
            let longer = RowSource { point: point_at(cut.end)?, ..source };
            if let Some(mut more) = longer.find(roots, pairs.iter().copied()).await?
                && more.cut > rows.cut
            {
                (more.until_ms, more.warnings, more.is_damaged) = (rows.until_ms, rows.warnings, rows.is_damaged);
                rows = more;
            }
        }
        // only a replay repeats deletes
        rows.earlier_files.clear();
        Ok(Selected { rows: Some(rows), gap: None })
    }

    /// Gives each collection its segments, and warns of what it lacks.
    fn distribute(
        &mut self,
        mut conversion: Conversion<'_>,
        rows: &ArchivedRows,
        collections: &mut [CollectionAtPoint],
    ) {
        let is_partition = self.wanted.partition.is_some();
        for collection in collections.iter_mut() {
            let id = id_of(collection);
            let name = collection.archived.name();
            let segments = match conversion.builder.segments(id) {
                _ if rows.unread.contains(&id) => {
                    collection.verdict.omits_writes = true;
                    self.warn(&name, CollectionWarning::Unread);
                    continue;
                }
                Err(fault) => {
                    collection.verdict.omits_writes = true;
                    self.warn(&name, CollectionWarning::Unconvertible(fault.to_string()));
                    continue;
                }
                Ok(segments) => segments,
            };
            if !is_partition && let Some(later) = rows.left_out.later_rows.get(&id) {
                collection.verdict.omits_writes = true;
                self.warn(&name, CollectionWarning::LaterSchema { rows: *later, revision: collection.revision });
            }

            let binlogs = conversion.binlogs.remove(&id).unwrap_or_default();
            collection.unflushed = Some(Unflushed::new(rows, segments, binlogs, is_partition));
            collection.verdict.unflushed_ms = match conversion.cut.required {
                _ if rows.warnings.is_empty() => None,
                PointInTime::Time(at_ms) => Some(at_ms.since(rows.until_ms)),
                _ => Some(collection.at_ms.since(rows.until_ms)),
            }
            .filter(|lacking_ms| *lacking_ms > 0);
        }

        let names = names_of(collections.iter().filter(|collection| collection.unflushed.is_some()));
        let unusable = rows.left_out.list_unusable();
        let has_gap = rows.warnings.iter().any(|warning| matches!(warning, RowWarning::Gap { .. }));
        for collection in collections.iter_mut() {
            let doubt = rows.left_out.doubts.of(id_of(collection));
            let verdict = &mut collection.verdict;
            verdict.omits_writes |= has_gap || !unusable.is_empty();
            verdict.doubt = verdict.doubt.take().or(doubt.map(Doubt::to_sentence));
        }
        let doubtful = (conversion.doubtful > 0).then_some(RowWarning::DeletesNearDrop(conversion.doubtful));
        if !names.is_empty() {
            let all = rows.warnings.iter().chain(&unusable).chain(&doubtful);
            self.warnings.extend(all.map(|warning| Warning::RowsOf(names.clone(), warning.clone())));
        }
    }
}

fn refuse_damage(what: &str) -> Error {
    let cause = format!("a file of the row log is damaged: {what}. Nothing was changed");
    Error::new(ErrorKind::ObjectsMissing, cause).advise(Remedy::SkipDamagedWrites)
}

impl<'a> Conversion<'a> {
    fn new(archive: &'a HeldFiles, rows: &ArchivedRows, cut: Cut, builder: SegmentBuilder) -> Self {
        let shards = rows.positions.shards.iter();
        let channels =
            shards.map(|shard| ((shard.physical.clone(), shard.collection), shard.channel.clone())).collect();
        Self { archive, cut, channels, builder, file: None, binlogs: BTreeMap::new(), doubtful: 0 }
    }

    /// Converts all messages. Returns the first damaged file, if there is one; the result is useless then.
    async fn read(&mut self, rows: &mut ArchivedRows) -> Result<Option<(StoredPath, Error)>> {
        let archive = self.archive;
        let read = rows.read(archive, &archive.scratch, |rows, physical, request| {
            for message in decode_all(request) {
                let logs = self.convert(&rows.replay, physical, &message);
                self.store(logs)?;
            }
            Ok(())
        });
        if let Some(damage) = read.await? {
            return Ok(Some(damage));
        }

        while let Some(logs) = self.builder.flush_largest() {
            self.store(logs)?;
        }
        Ok(None)
    }

    fn convert(&mut self, replay: &Replay, physical: &str, message: &LogMessage<'_>) -> Vec<NewLog> {
        if !replay.accepts(physical, message) {
            return Vec::new();
        }
        let (Body::Insert(written) | Body::Delete(written)) = message.body else {
            return Vec::new();
        };
        let Some(channel) = self.channels.get(&(physical.to_owned(), written.path.collection)) else {
            return Vec::new();
        };

        let time_ms = millis_of(message.time);
        if let Some(end_ms) = self.cut.shared_end_ms
            && written.path.partition.0 <= 0
        {
            if time_ms > end_ms {
                return Vec::new();
            }
            if self.cut.is_late && end_ms.since(time_ms) <= MILVUS_CLOCK_LEAD_MAX_MS {
                self.doubtful += written.count;
            }
        }
        self.builder.add(channel, message)
    }

    fn store(&mut self, logs: Vec<NewLog>) -> Result<()> {
        let advice = "free disk space in that directory for the unflushed rows, or set TMPDIR or `source.temp-dir` \
                      to another directory";
        for NewLog { collection, path: name, bytes } in logs {
            let file = match self.file.take() {
                Some(file) => file,
                None => TemporaryFile::create(&self.archive.scratch).map_err(|error| error.advise(advice))?,
            };
            let log = TemporaryLog::write(&file, &bytes).map_err(|error| error.advise(advice))?;
            self.binlogs.entry(collection).or_default().insert(name, Binlog::Replayed(log));
            self.file = Some(file);
        }
        Ok(())
    }
}

impl Unflushed {
    fn new(
        rows: &ArchivedRows,
        segments: Vec<SegmentBackup>,
        binlogs: BTreeMap<String, Binlog>,
        is_partition: bool,
    ) -> Self {
        let deltas = segments.iter().flat_map(|segment| &segment.deltalogs).flat_map(|field| &field.binlogs);
        let logs = segments.iter().flat_map(|segment| &segment.binlogs).flat_map(|field| &field.binlogs);
        let newest = HybridTs(logs.chain(deltas.clone()).map(|log| log.timestamp_to).max().unwrap_or(0));
        let writes = ReplayedWrites {
            until_ms: rows.until_ms,
            inserts: segments.iter().map(|segment| segment.num_of_rows.unsigned_abs()).sum(),
            deletes: deltas.map(|log| log.entries_num.unsigned_abs()).sum(),
        };
        let is_encrypted = !segments.is_empty() && rows.files.iter().any(|one| one.file.is_encrypted);
        Self { writes, newest, is_encrypted, segments, binlogs, is_partition }
    }

    /// Moves the segments into their collection, and returns their binlogs.
    pub(super) fn move_into(&mut self, backup: &mut CollectionBackup) -> BTreeMap<String, Binlog> {
        for segment in self.segments.drain(..) {
            backup.size += segment.size;
            // In an existing collection, deletes must not reach the other partitions.
            let mut partitions = backup.partition_backups.iter_mut();
            match partitions.find(|one| self.is_partition || one.partition_id == segment.partition_id) {
                Some(partition) => {
                    partition.size += segment.size;
                    partition.segment_backups.push(segment);
                }
                None => backup.l0_segments.push(segment),
            }
        }
        std::mem::take(&mut self.binlogs)
    }
}

/// The time that Milvus's clock has not reached at this revision.
pub(super) fn clock_of(keys: &KeySpace, roots: &Roots) -> Option<u64> {
    let value = keys.pairs.get(LogPositions::clock_key(roots).as_bytes())?;
    LogPositions::read_clock_ms(value)
}

fn id_of(collection: &CollectionAtPoint) -> CollectionId {
    CollectionId(collection.archived.backup.collection_id)
}

fn names_of<'c>(collections: impl Iterator<Item = &'c CollectionAtPoint>) -> String {
    let mut names: Vec<String> = collections.map(|collection| collection.archived.name().to_string()).collect();
    names.sort();
    abbreviate_names(&names)
}
