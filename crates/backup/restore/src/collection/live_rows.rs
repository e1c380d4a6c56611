//! Counts the rows that a collection has after its deletes, from the logs of its primary keys and times.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use async_recursion::async_recursion as boxed;
use eyrie_archive::findings::{ChangeOutcome, ChangeWarning, Warning};
use eyrie_archive::rows::{last_of, millis_of};
use eyrie_archive::{Archive, Result};
use eyrie_catalog::PointInTime;
use eyrie_milvus_formats::binlog::Values;
use eyrie_milvus_formats::ids::{CollectionId, HybridTs};
use eyrie_milvus_formats::logical::meta::SegmentBackup;
use eyrie_milvus_formats::logical::{Deletes, Grouping, LiveRows, layout};
use eyrie_milvus_formats::salvage::PrimaryKey;
use eyrie_milvus_formats::salvage::schema::TIME_FIELD;
use eyrie_object_storage::progress::Reporter;
use futures::{StreamExt, TryStreamExt};

use super::ReplayedWrites;
use super::contents::Contents;
use super::copy::Binlog;
use super::log_files::{invalid, undecodable};
use super::metadata::Instance;
use super::point::{Reader, Wanted};
use super::segment_reader::{SegmentReader, list_batches};
use super::unflushed::Until;
use crate::limits::{PLAN_COUNT_LIMIT, PLAN_COUNTED_ROWS_MAX, SEGMENTS_COUNTED_AT_ONCE};
use crate::whole::RestorePlan;

/// Reads the logs of one collection.
struct Counter<'a> {
    reader: SegmentReader<'a>,
    contents: &'a Contents,
    /// Writes of the row log after this time do not count.
    until: Option<HybridTs>,
}

/// The rows of one collection.
struct Counted {
    rows: u64,
    /// The writes of the row log that `rows` includes.
    replayed: Option<ReplayedWrites>,
}

/// The keys and times of one segment, log by log, with its own deletes.
struct SegmentRows {
    logs: Vec<(Values, Values)>,
    deletes: Deletes,
    until: Option<u64>,
}

/// The exact number of rows that each collection of a restored Milvus must have. Those whose logs cannot be read are
/// left out.
///
/// # Errors
/// The archive cannot be read.
#[boxed(?Send)]
pub async fn count_restored_rows(archive: &Archive, plan: &RestorePlan) -> Result<BTreeMap<CollectionId, u64>> {
    let counts = count_until(archive, plan, plan.rows.as_ref().map(|rows| rows.cut)).await?;
    Ok(counts.into_iter().map(|(id, counted)| (id, counted.rows)).collect())
}

/// The numbers of rows for a plan, where the metadata only gives a range. Those that take long to count are left out.
#[boxed(?Send)]
pub async fn narrow_row_counts(archive: &Archive, plan: &RestorePlan) -> BTreeMap<CollectionId, RangeInclusive<u64>> {
    let collections = plan.list_collections();
    let is_uncertain = collections.iter().any(|one| one.count.start() < one.count.end());
    let total_rows = collections.iter().fold(0, |sum: u64, one| sum.saturating_add(one.rows));
    if !is_uncertain || total_rows > PLAN_COUNTED_ROWS_MAX {
        return BTreeMap::new();
    }

    // The archive has only the beginning of the writes that come from an old queue.
    let rescued = plan.rows.as_ref().filter(|rows| rows.rescued_from.is_some());
    let until = match rescued.and_then(|rows| rows.keys_until_ms) {
        Some(archived_ms) => Some(last_of(archived_ms)),
        None => plan.rows.as_ref().map(|rows| rows.cut),
    };
    let Ok(Ok(counts)) = tokio::time::timeout(PLAN_COUNT_LIMIT, count_until(archive, plan, until)).await else {
        return BTreeMap::new();
    };

    let narrow = |(id, counted): (CollectionId, Counted)| {
        let Some(all) = rescued.and_then(|rows| rows.collections.iter().find(|one| one.id == id)) else {
            return Some((id, counted.rows..=counted.rows));
        };
        let archived = counted.replayed?;
        let later_inserts = all.rows.inserts.checked_sub(archived.inserts)?;
        let later_deletes = all.rows.deletes.checked_sub(archived.deletes)?;
        let most = counted.rows.saturating_add(later_inserts);
        Some((id, most.saturating_sub(later_deletes)..=most))
    };
    counts.into_iter().filter_map(narrow).collect()
}

/// Counts the rows of each collection, with the writes of the row log up to `until`.
async fn count_until(
    archive: &Archive,
    plan: &RestorePlan,
    until: Option<HybridTs>,
) -> Result<BTreeMap<CollectionId, Counted>> {
    let root = plan.milvus.first().map(|milvus| milvus.root.as_str());
    let mut reader = Reader::open(root, archive, Wanted::default(), true).await?;
    let point =
        archive.choose_metadata(&reader.catalog, PointInTime::Revision(plan.revision), Some(plan.timeline)).await?;
    let (keys, _) = point.hold().await.read_settled_keys(&reader.catalog, |_| true).await?;
    let Some(instance) = Instance::find(&keys, plan.timeline, root, &reader.wanted)? else {
        return Ok(BTreeMap::new());
    };

    let described = instance.stored.collections().filter_map(|(id, _)| instance.describe(id, &reader.wanted).ok());
    let mut collections: Vec<_> = described.collect();
    if let Some(until) = until {
        reader.add_unflushed(&instance, Until::Point(PointInTime::Time(millis_of(until))), &mut collections).await?;
    }

    let mut counts = BTreeMap::new();
    for contents in reader.find_binlogs(collections, &Reporter::none()).await? {
        let has_same_writes = until.is_some() == contents.at_point.verdict.replayed.is_some();
        if contents.at_point.verdict.is_complete()
            && has_same_writes
            && let Ok(rows) = contents.count_rows(archive, until, |_, _, _| ()).await
        {
            let counted = Counted { rows, replayed: contents.at_point.verdict.replayed };
            counts.insert(CollectionId(contents.at_point.archived.backup.collection_id), counted);
        }
    }

    // These logs end before a truncate that the restore has replayed.
    for warning in plan.warnings.iter() {
        if let Warning::Change(ChangeWarning { change, outcome: ChangeOutcome::Applied(_), .. }) = warning {
            counts.retain(|id, _| Some(*id) != change.collection);
        }
    }
    Ok(counts)
}

impl Contents {
    /// Shows each live row to `visit`, with its key and its time. Fails if a log is damaged, or if Milvus has encrypted it.
    pub(super) async fn count_rows(
        &self,
        archive: &Archive,
        until: Option<HybridTs>,
        mut visit: impl FnMut(&SegmentBackup, &PrimaryKey, u64),
    ) -> Result<u64> {
        let archive = &self.at_point.hold(archive).await;
        let backup = &self.at_point.archived.backup;
        let key = backup.key_field_id().ok_or_else(|| invalid("the collection has no primary key"))?;
        let counter = Counter { reader: SegmentReader::new(archive, backup, key), contents: self, until };

        let mut count = 0;
        let of_collection = counter.read_deletes(backup.l0_segments.iter()).await?;
        for partition in &backup.partition_backups {
            let segments = || partition.segment_backups.iter();
            let of_partition = counter.read_deletes(segments().filter(|segment| segment.is_l0)).await?;

            let mut with_rows = segments().filter(|segment| !segment.is_l0);
            let reads = with_rows.clone().map(|segment| counter.read_segment(segment));
            let mut reads = futures::stream::iter(reads).buffered(SEGMENTS_COUNTED_AT_ONCE);
            while let Some((SegmentRows { logs, deletes, until }, segment)) =
                reads.try_next().await?.zip(with_rows.next())
            {
                let mut live = LiveRows::default();
                for (keys, times) in logs {
                    let all = [&of_collection, &of_partition, &deletes];
                    live.add_log_and_visit(&all, until, (keys, &times), |key, time| visit(segment, key, time))
                        .map_err(undecodable)?;
                }
                count += live.alive;
            }
        }
        Ok(count)
    }
}

impl Counter<'_> {
    async fn read_segment(&self, segment: &SegmentBackup) -> Result<SegmentRows> {
        let batches = list_batches(segment, |path| self.contents.find_binlog(path))?;
        let first = batches.first().and_then(|batch| batch.unread.values().next());
        let until = self.limit_of(first.ok_or_else(|| invalid("a segment has no binlogs"))?);

        let mut logs = Vec::new();
        for mut batch in batches {
            let keys = self.reader.read_field(&mut batch, self.reader.key_field).await?;
            let times = self.reader.read_field(&mut batch, TIME_FIELD).await?;
            logs.push((keys, segment.apply_commit_time(times)));
        }
        Ok(SegmentRows { logs, deletes: self.read_deletes([segment].into_iter()).await?, until })
    }

    async fn read_deletes(&self, segments: impl Iterator<Item = &SegmentBackup>) -> Result<Deletes> {
        let mut deletes = Deletes::default();
        for path in segments.flat_map(|segment| layout::delta_logs(segment, Grouping::Groups)) {
            let log = self.contents.find_binlog(&path)?;
            deletes.add_log(&log.read(self.reader.archive).await?, self.limit_of(&log)).map_err(undecodable)?;
        }
        Ok(deletes)
    }

    /// What Milvus has flushed counts whatever its time is.
    fn limit_of(&self, log: &Binlog) -> Option<u64> {
        self.until.filter(|_| matches!(log, Binlog::Replayed(_))).map(|until| until.0)
    }
}
