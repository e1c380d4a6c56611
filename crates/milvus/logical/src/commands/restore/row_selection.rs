//! Computes which rows of a segment are live, and chooses the form in which Milvus gets them.
//!
//! The number of rows of each import is therefore known in advance. It is a range only if there are deletes or a time
//! limit, and Eyrie cannot read the primary keys: Milvus has encrypted them, or their format is unknown.

use std::ops::RangeInclusive;

use eyrie_milvus_client::Version;
use eyrie_milvus_formats::binlog::{self, Parquet, read_values};
use eyrie_milvus_formats::ids::FieldId;
use eyrie_milvus_formats::logical::meta::SegmentBackup;
use eyrie_milvus_formats::logical::{Deletes, LiveRows, layout};
use eyrie_milvus_formats::salvage::schema::TIME_FIELD;

use super::Run;
use super::deletes::{L0Deletes, l0_segments_of};
use super::import::REST_IMPORTS;
use super::plan::Item;
use crate::limits::DELETE_COMPARISONS_MAX;
use crate::{Error, ErrorKind, Result};

/// Advice for a corrupt backup.
pub(super) const VERIFY_BACKUP: &str = "verify the backup; other collections can be restored with --filter";
/// First version whose import finds the delete of a row without comparing the row with every delete.
const LOOKS_UP_DELETES: Version = Version(2, 6, 0);

/// The rows of a segment to restore.
pub(super) enum RowSelection {
    /// The original binlogs and delta logs, with this number of live rows.
    Original(u64),
    /// The original binlogs, with new delta logs that have the deletes of its rows, including L0 deletes.
    WithDeletes(LiveRows),
    /// Only these rows, as rewritten binlogs.
    Rewritten(LiveRows),
    /// The original binlogs with all delta logs that may apply, whose effect is unknown.
    Bounded(RangeInclusive<u64>),
}

/// A result that Eyrie may be unable to compute, with the reason.
type Readable<T> = std::result::Result<T, String>;

impl RowSelection {
    /// The possible row counts of an import.
    pub(super) fn rows(&self) -> RangeInclusive<u64> {
        match self {
            Self::Original(rows) => *rows..=*rows,
            Self::WithDeletes(live) | Self::Rewritten(live) => live.alive..=live.alive,
            Self::Bounded(rows) => rows.clone(),
        }
    }

    /// Whether there is nothing to import.
    pub(super) fn is_empty(&self) -> bool {
        *self.rows().end() == 0
    }
}

impl Run<'_> {
    /// Applies the deletes and the time limit to a segment.
    pub(super) async fn select_rows(
        &self,
        item: &Item,
        segment: &SegmentBackup,
        l0: &L0Deletes,
    ) -> Result<RowSelection> {
        let has_l0 = l0_segments_of(item, segment).next().is_some();
        let has_own = !layout::delta_logs(segment, item.grouping).is_empty();
        if !has_l0 && !has_own && !may_have_later_rows(item, segment) {
            return Ok(RowSelection::Original(self.count_all_rows(item, segment).await?));
        }
        if item.key.is_some() {
            return self.bound_rows(item, segment, u64::MAX, "Milvus has encrypted its binlogs").await;
        }

        let (live, own) = self.read_live_rows(item, segment, l0, 0).await?;
        let live = match live {
            Ok(live) => live,
            Err(why) => {
                let delete_count = l0.of(segment).chain([&own]).map(Deletes::count).sum();
                return self.bound_rows(item, segment, delete_count, &why).await;
            }
        };

        // Milvus 2.3 skips every row whose key was ever deleted, and takes a time limit only in milliseconds.
        let version = self.milvus.version();
        let is_misread = version < REST_IMPORTS && (live.again > 0 || item.until(segment).is_some());
        // An import compares deletes with the stored times, so it must not get those from before a commit.
        let needs_new_deletes = has_l0 || segment.commit_timestamp > 0;
        let delete_count = if needs_new_deletes { live.applied.count() } else { own.count() };
        let is_slow = version < LOOKS_UP_DELETES && delete_count.saturating_mul(live.all()) > DELETE_COMPARISONS_MAX;
        Ok(if is_misread || is_slow {
            RowSelection::Rewritten(live)
        } else if needs_new_deletes {
            RowSelection::WithDeletes(live)
        } else {
            RowSelection::Original(live.alive)
        })
    }

    /// The live rows of a segment, and its own deletes.
    pub(super) async fn read_live_rows(
        &self,
        item: &Item,
        segment: &SegmentBackup,
        l0: &L0Deletes,
        expired_before: u64,
    ) -> Result<(Readable<LiveRows>, Deletes)> {
        let _turn = self.reading.acquire().await;
        let mut own = Deletes::default();
        self.read_delta_logs(item, segment, &mut own).await?;
        let deletes: Vec<&Deletes> = l0.of(segment).chain([&own]).collect();
        let live = self.find_live_rows(item, segment, &deletes, expired_before).await?;

        if let Ok(live) = &live
            && segment.num_of_rows > 0
            && segment.num_of_rows.unsigned_abs() != live.all()
        {
            let what = format!(
                "the binlogs of segment {} have {} rows, but the backup's metadata says {}",
                segment.segment_id,
                live.all(),
                segment.num_of_rows
            );
            return Err(Error::new(ErrorKind::Damaged, what).advise(VERIFY_BACKUP));
        }
        Ok((live, own))
    }

    /// The error for a log that cannot be decoded.
    pub(super) fn damaged(&self, log: &str, cause: &eyrie_milvus_formats::Error) -> Error {
        Error::new(ErrorKind::Damaged, format!("{log} in {}: {cause}", self.source))
            .advise(VERIFY_BACKUP)
            .caused_by(cause.clone())
    }

    /// Warns that the number of live rows is known only within a range, and returns that.
    async fn bound_rows(&self, item: &Item, segment: &SegmentBackup, deletes: u64, why: &str) -> Result<RowSelection> {
        let most = self.count_all_rows(item, segment).await?;
        let least = if may_have_later_rows(item, segment) { 0 } else { most.saturating_sub(deletes) };
        self.reporter.warn(format!(
            "{}: cannot determine exactly how many rows of segment {} are live ({why}); the import may have {least} to \
             {most} rows",
            item.final_name(),
            segment.segment_id
        ));
        Ok(RowSelection::Bounded(least..=most))
    }

    async fn find_live_rows(
        &self,
        item: &Item,
        segment: &SegmentBackup,
        deletes: &[&Deletes],
        expired_before: u64,
    ) -> Result<Readable<LiveRows>> {
        let Some(key) = item.collection.key_field_id() else {
            return Ok(Err("the backup does not say which field is the primary key".to_owned()));
        };
        let key_logs = self.find_logs(item, segment, key).await?;
        let time_logs = self.find_logs(item, segment, TIME_FIELD).await?;
        if key_logs.is_empty() || key_logs.len() != time_logs.len() {
            let keys = key_logs.len();
            let times = time_logs.len();
            return Ok(Err(format!("there are {keys} binlogs of primary keys, but {times} of timestamps")));
        }

        let mut live = LiveRows { expired_before, ..LiveRows::default() };
        for (key_log, time_log) in key_logs.iter().zip(&time_logs) {
            let keys = self.read_log(key_log).await?;
            let times = if time_log == key_log { keys.clone() } else { self.read_log(time_log).await? };
            let added = read_values(&keys, key).and_then(|keys| {
                let times = segment.apply_commit_time(read_values(&times, TIME_FIELD)?);
                live.add_log(deletes, item.until(segment), keys, &times)
            });
            if let Err(cause) = added {
                return Ok(Err(format!("{key_log}: {cause}")));
            }
        }
        Ok(Ok(live))
    }

    /// The logs with the values of a scalar field. A backup does not say which column group has it, but its files do.
    pub(super) async fn find_logs(&self, item: &Item, segment: &SegmentBackup, field: i64) -> Result<Vec<String>> {
        if segment.storage_version < layout::COLUMN_GROUPS {
            return Ok(layout::field_logs(segment, item.grouping, FieldId(field)));
        }

        for group in layout::groups_for(&item.collection, segment, field) {
            let logs = layout::field_logs(segment, item.grouping, FieldId(group));
            let Some(first) = logs.first() else { continue };
            if Parquet::read(&self.read_log(first).await?).is_ok_and(|file| file.position_of(field).is_some()) {
                return Ok(logs);
            }
        }
        Ok(Vec::new())
    }

    /// The number of rows of a segment, including deleted ones. Counts them if the backup has no row count, as with old
    /// versions.
    async fn count_all_rows(&self, item: &Item, segment: &SegmentBackup) -> Result<u64> {
        if segment.num_of_rows > 0 {
            return Ok(segment.num_of_rows.unsigned_abs());
        }

        // The binlogs of any field: all have the same rows.
        let times = layout::field_logs(segment, item.grouping, FieldId(TIME_FIELD));
        let logs = match segment.binlogs.first() {
            Some(first) if times.is_empty() => layout::field_logs(segment, item.grouping, FieldId(first.field_id)),
            _ => times,
        };
        let mut rows = 0;
        for log in logs {
            let bytes = self.read_log(&log).await?;
            let counted = match Parquet::is_start(&bytes) {
                true => Parquet::read(&bytes).map(|parquet| parquet.rows),
                false => binlog::Log::read(&bytes).and_then(|log| log.rows()),
            };
            rows += counted.map_err(|cause| self.damaged(&log, &cause))?;
        }
        Ok(rows)
    }
}

/// Whether a segment may have rows after the time limit.
fn may_have_later_rows(item: &Item, segment: &SegmentBackup) -> bool {
    let Some(until) = item.until(segment) else { return false };
    // Binlogs have time ranges only if they were read during the backup.
    let logs = segment.binlogs.iter().flat_map(|field| &field.binlogs);
    let newest = logs.map(|log| log.timestamp_to).max().unwrap_or_default();
    newest == 0 || newest.max(segment.commit_timestamp) > until
}
