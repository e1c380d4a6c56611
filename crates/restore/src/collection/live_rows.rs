//! Counts the rows that a collection has after its deletes, from the logs of its primary keys and times.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use eyrie_archive::PointInTime;
use eyrie_milvus::binlog::{Values, read_values};
use eyrie_milvus::ids::{CollectionId, FieldId, HybridTs};
use eyrie_milvus::logical::meta::SegmentBackup;
use eyrie_milvus::logical::{Deletes, Grouping, RowCount, layout};
use eyrie_milvus::salvage::schema::TIME_FIELD;
use eyrie_object_storage::progress::Reporter;
use eyrie_repository::archive::relocation::CurrentIndex;
use eyrie_repository::archive::rows::millis_of;
use eyrie_repository::findings::{ChangeOutcome, ChangeWarning, Warning};
use eyrie_repository::{Archive, Error, ErrorKind, HeldFiles, Result};
use futures::{StreamExt, TryStreamExt};

use super::contents::Contents;
use super::copy::Binlog;
use super::metadata::Instance;
use super::point::{Reader, Wanted};
use super::unflushed::Until;
use crate::limits::SEGMENTS_COUNTED_AT_ONCE;
use crate::whole::RestorePlan;

/// Reads the logs of one collection.
struct Counter<'a> {
    archive: &'a HeldFiles,
    contents: &'a Contents,
    /// Writes of the row log after this time do not count.
    until: Option<HybridTs>,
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
    let until = plan.rows.as_ref().map(|rows| rows.cut);
    if let Some(until) = until {
        reader.add_unflushed(&instance, Until::Point(PointInTime::Time(millis_of(until))), &mut collections).await?;
    }

    let mut counts = BTreeMap::new();
    for contents in reader.find_binlogs(collections, &Reporter::none()).await? {
        let has_same_writes = until.is_some() == contents.verdict.replayed.is_some();
        if contents.verdict.is_complete()
            && has_same_writes
            && let Ok(count) = contents.count_rows(archive, until).await
        {
            counts.insert(CollectionId(contents.at_point.archived.backup.collection_id), count.alive);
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
    /// Fails if a log is damaged, or if Milvus has encrypted it.
    pub(super) async fn count_rows(&self, archive: &Archive, until: Option<HybridTs>) -> Result<RowCount> {
        let archive = &self.at_point.hold(archive).await;
        let (counter, backup) = (Counter { archive, contents: self, until }, &self.at_point.archived.backup);
        let mut fields = backup.schema.iter().flat_map(|schema| &schema.fields);
        let key =
            fields.find(|field| field.is_primary_key).ok_or_else(|| unreadable("it has no primary key"))?.field_id;

        let mut count = RowCount::default();
        let of_collection = counter.read_deletes(backup.l0_segments.iter()).await?;
        for partition in &backup.partition_backups {
            let segments = || partition.segment_backups.iter();
            let of_partition = counter.read_deletes(segments().filter(|segment| segment.is_l0)).await?;

            let reads = segments().filter(|segment| !segment.is_l0).map(|segment| counter.read_segment(segment, key));
            let mut reads = futures::stream::iter(reads).buffered(SEGMENTS_COUNTED_AT_ONCE);
            while let Some(SegmentRows { logs, deletes, until }) = reads.try_next().await? {
                for (keys, times) in logs {
                    count
                        .add_log(&[&of_collection, &of_partition, &deletes], until, keys, &times)
                        .map_err(unreadable)?;
                }
            }
        }
        Ok(count)
    }
}

impl Counter<'_> {
    async fn read_segment(&self, segment: &SegmentBackup, key: i64) -> Result<SegmentRows> {
        let (keys, times) = (self.read_field(segment, key).await?, self.read_field(segment, TIME_FIELD).await?);
        if keys.len() != times.len() {
            return Err(unreadable("the logs of its keys and times do not match"));
        }
        let times = times.into_iter().map(|times| segment.apply_commit_time(times));
        let first = layout::field_logs(segment, Grouping::Groups, FieldId(TIME_FIELD)).into_iter().next();
        Ok(SegmentRows {
            logs: keys.into_iter().zip(times).collect(),
            deletes: self.read_deletes([segment].into_iter()).await?,
            until: first.and_then(|path| self.limit_of(&path)),
        })
    }

    async fn read_field(&self, segment: &SegmentBackup, field: i64) -> Result<Vec<Values>> {
        'groups: for group in layout::groups_for(&self.contents.at_point.archived.backup, segment, field) {
            let mut logs = Vec::new();
            for path in layout::field_logs(segment, Grouping::Groups, FieldId(group)) {
                let Ok(values) = read_values(&self.read(&path).await?, field) else { continue 'groups };
                logs.push(values);
            }
            if !logs.is_empty() {
                return Ok(logs);
            }
        }
        Err(unreadable("the values of a field cannot be read"))
    }

    async fn read_deletes(&self, segments: impl Iterator<Item = &SegmentBackup>) -> Result<Deletes> {
        let mut deletes = Deletes::default();
        for path in segments.flat_map(|segment| layout::delta_logs(segment, Grouping::Groups)) {
            deletes.add_log(&self.read(&path).await?, self.limit_of(&path)).map_err(unreadable)?;
        }
        Ok(deletes)
    }

    /// What Milvus has flushed counts whatever its time is.
    fn limit_of(&self, path: &str) -> Option<u64> {
        let is_replayed = matches!(self.contents.binlogs.get(path), Some(Binlog::Replayed(_)));
        if is_replayed { self.until.map(|until| until.0) } else { None }
    }

    async fn read(&self, path: &str) -> Result<Bytes> {
        match self.contents.binlogs.get(path) {
            Some(Binlog::Archived(entry)) => {
                let read = |from: HeldFiles, entry| async move { from.read_object(&entry).await };
                CurrentIndex::new(self.archive).read_anywhere(entry, read).await
            }
            Some(Binlog::Replayed(log)) => Ok(log.read()?.into()),
            None => Err(unreadable("a log is missing")),
        }
    }
}

fn unreadable(cause: impl ToString) -> Error {
    Error::new(ErrorKind::Damaged, cause.to_string()).context("cannot count the rows of a collection")
}
