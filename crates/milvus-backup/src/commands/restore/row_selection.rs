//! Determines which rows of a segment to restore, and the binlogs to import.
//!
//! ```text
//! no deletes                          all rows: original binlogs
//! deletes, no deleted key rewritten   rows without a delete: original binlogs and delta logs
//! deletes, deleted keys rewritten     the same; before 2.4 as rewritten binlogs without delta logs, since these
//!                                     versions skip every row whose key was ever deleted
//! ```
//!
//! The exact row count of each import is therefore known in advance. It is a range only if deletes exist and the
//! binlogs are in a format that Eyrie does not read.

use std::ops::RangeInclusive;

use bytes::Bytes;
use eyrie_milvus::binlog::{self, Parquet};
use eyrie_milvus::ids::FieldId;
use eyrie_milvus::logical::meta::SegmentBackup;
use eyrie_milvus::logical::{Deletes, LiveRows, layout};
use eyrie_milvus::salvage::schema::TIME_FIELD;
use eyrie_object_storage::bucket::{Bucket, CopyCheck};
use futures::{StreamExt, TryStreamExt};

use super::import::REST_IMPORTS;
use super::plan::Item;
use super::{Origin, Run};
use crate::limits::LOG_LEN_MAX;
use crate::repository::sealing;
use crate::{Error, ErrorKind, Result};

/// The rows of a segment to restore.
pub(super) enum RowSelection {
    /// The original binlogs, with this number of live rows.
    AllRows(u64),
    /// Only these rows, as rewritten binlogs.
    Rewritten(LiveRows),
    /// The original binlogs, with deletes that can't be evaluated.
    About(RangeInclusive<u64>),
}

impl RowSelection {
    /// The possible row counts of an import.
    pub(super) fn rows(&self) -> RangeInclusive<u64> {
        match self {
            RowSelection::AllRows(rows) => *rows..=*rows,
            RowSelection::Rewritten(living) => living.alive..=living.alive,
            RowSelection::About(rows) => rows.clone(),
        }
    }
}

impl Run<'_> {
    /// Evaluates the deletes of a segment.
    pub(super) async fn share(&self, item: &Item, segment: &SegmentBackup) -> Result<RowSelection> {
        let more = self.deletes_for(item, segment).into_iter().map(|(log, _)| log);
        let deltas: Vec<String> = layout::delta_logs(segment, item.grouping).into_iter().chain(more).collect();
        let recorded = u64::try_from(segment.num_of_rows).ok().filter(|rows| *rows > 0);
        if self.cuts(item, segment) {
            let all = self.all_rows(item, segment, recorded).await?;
            return Ok(RowSelection::About(0..=all));
        }
        if deltas.is_empty() {
            return Ok(RowSelection::AllRows(self.all_rows(item, segment, recorded).await?));
        }
        let _turn = self.reading.acquire().await;
        let deleted = self.count_logs(&deltas).await?;
        let living = match self.living(item, segment, &deltas).await? {
            Ok(living) => living,
            Err(why) => {
                let all = self.all_rows(item, segment, recorded).await?;
                self.reporter.warn(format!(
                    "{}: cannot determine exactly how many rows of segment {} were deleted ({why}); the import may \
                     have {} to {all} rows",
                    item.target,
                    segment.segment_id,
                    all.saturating_sub(deleted)
                ));
                return Ok(RowSelection::About(all.saturating_sub(deleted)..=all));
            }
        };
        if recorded.is_some_and(|rows| rows != living.all()) {
            let (id, found) = (segment.segment_id, living.all());
            let what = format!(
                "the binlogs of segment {id} have {found} rows, but the backup's metadata says {}",
                segment.num_of_rows
            );
            return Err(Error::new(ErrorKind::Damaged, what).advise(NEXT));
        }
        Ok(match living.again > 0 && self.milvus.version() < REST_IMPORTS {
            true => RowSelection::Rewritten(living),
            false => RowSelection::AllRows(living.alive),
        })
    }

    /// Whether a segment may have rows after the time limit: then the row count is unknown.
    fn cuts(&self, item: &Item, segment: &SegmentBackup) -> bool {
        let Some(until) = item.until(segment) else { return false };
        let mut logs = segment.binlogs.iter().flat_map(|field| &field.binlogs);
        // Binlogs have time ranges only if they were read during the backup.
        let newest = logs.by_ref().map(|log| log.timestamp_to).max().unwrap_or_default();
        newest == 0 || newest > until
    }

    /// Determines the live rows; the inner error is the reason why that is not possible.
    async fn living(
        &self,
        item: &Item,
        segment: &SegmentBackup,
        deltas: &[String],
    ) -> Result<std::result::Result<LiveRows, String>> {
        let key = item.collection.schema.iter().flat_map(|schema| &schema.fields).find(|field| field.is_primary_key);
        let Some(key) = key else {
            return Ok(Err("the backup does not say which field is the primary key".to_owned()));
        };
        let keys = layout::field_logs(segment, item.grouping, FieldId(key.field_id));
        let times = layout::field_logs(segment, item.grouping, FieldId(TIME_FIELD));
        if keys.is_empty() || keys.len() != times.len() {
            return Ok(Err(format!(
                "there are {} binlogs of primary keys, but {} of timestamps",
                keys.len(),
                times.len()
            )));
        }
        let (mut deletes, mut living) = (Deletes::default(), LiveRows::default());
        for log in deltas {
            if let Err(bad) = deletes.add_log(&self.log(log).await?) {
                return Ok(Err(format!("{log}: {bad}")));
            }
        }
        for (key_log, time_log) in keys.iter().zip(&times) {
            let (keys, times) = futures::try_join!(self.log(key_log), self.log(time_log))?;
            let values = |bytes: &Bytes| binlog::Log::read(bytes).and_then(|log| log.values());
            let added = values(&keys)
                .and_then(|keys| values(&times).map(|times| (keys, times)))
                .and_then(|(keys, times)| living.add_log(&deletes, keys, &times));
            if let Err(bad) = added {
                return Ok(Err(format!("{key_log}: {bad}")));
            }
        }
        Ok(Ok(living))
    }

    /// The number of rows of a segment, including deleted ones. Counts them if the backup has no row count, as with old
    /// versions.
    async fn all_rows(&self, item: &Item, segment: &SegmentBackup, recorded: Option<u64>) -> Result<u64> {
        if let Some(rows) = recorded {
            return Ok(rows);
        }
        // The binlogs of any field: all have the same rows.
        let times = layout::field_logs(segment, item.grouping, FieldId(TIME_FIELD));
        let logs = match segment.binlogs.first() {
            Some(first) if times.is_empty() => layout::field_logs(segment, item.grouping, FieldId(first.field_id)),
            _ => times,
        };
        self.count_logs(&logs).await
    }

    /// The total number of rows in these binlogs.
    pub(super) async fn count_logs(&self, logs: &[String]) -> Result<u64> {
        let mut rows = 0;
        for log in logs {
            let bytes = self.log(log).await?;
            let counted = match Parquet::is_start(&bytes) {
                true => Parquet::read(&bytes).map(|parquet| parquet.rows),
                false => binlog::Log::read(&bytes).and_then(|log| log.rows()),
            };
            rows += counted.map_err(|bad| self.damaged(log, &bad))?;
        }
        Ok(rows)
    }

    fn damaged(&self, log: &str, bad: &eyrie_milvus::Error) -> Error {
        Error::new(ErrorKind::Damaged, format!("{log} in {}: {bad}", self.source)).advise(NEXT)
    }

    /// Reads a binlog, decrypted if necessary.
    async fn log(&self, key: &str) -> Result<Bytes> {
        let at = self.place_of(key)?;
        match &self.keys {
            Some(keys) => sealing::read(&at, &sealing::named(key), LOG_LEN_MAX, keys).await,
            None => Ok(at.read_max(key, LOG_LEN_MAX).await?),
        }
    }

    /// The folder of the backup that holds a binlog.
    fn place_of(&self, key: &str) -> Result<Bucket> {
        match self.holder(key) {
            Some(holder) => Ok(self.store.bucket().below(holder)?),
            None => Ok(self.source.clone()),
        }
    }

    /// The backup that holds a binlog, if it is a different one.
    fn holder(&self, key: &str) -> Option<&str> {
        match self.origin {
            Origin::Backup(_, manifest) => manifest?.holder(key),
            Origin::Folders => None,
        }
    }

    /// Provides the original binlogs, copied if Milvus can't read them in place; returns the paths of insert and delta
    /// logs for Milvus.
    pub(super) async fn as_it_is(&self, item: &Item, segment: &SegmentBackup) -> Result<[String; 2]> {
        self.stage(item, segment).await?;
        let first = layout::logs(segment, item.grouping).into_iter().next();
        let holder = first.and_then(|(key, _)| self.holder(&key));
        let inserts = self.path(item, holder, &layout::insert_folder(segment, item.grouping));
        let more = self.deletes_for(item, segment);
        if !more.is_empty() {
            return Ok([inserts, self.merged(item, segment, more).await?]);
        }
        if segment.deltalogs.is_empty() {
            return Ok([inserts, String::new()]);
        }
        Ok([inserts, self.path(item, None, &layout::delta_folder(segment, item.grouping))])
    }

    /// Writes the live rows of a segment as new binlogs, without delta logs.
    pub(super) async fn rewritten(
        &self,
        item: &Item,
        segment: &SegmentBackup,
        living: &LiveRows,
    ) -> Result<[String; 2]> {
        self.reporter.info(format!(
            "{}: {} rows of segment {} were deleted and inserted again; importing its {} live rows from rewritten \
             binlogs",
            item.target, living.again, segment.segment_id, living.alive
        ));
        let temporary = self.temporary(item);
        let mut logs = Vec::new();
        for field in &segment.binlogs {
            let of_field = layout::field_logs(segment, item.grouping, FieldId(field.field_id));
            if of_field.len() != living.logs.len() {
                let what = format!(
                    "field {} of segment {} has {} binlogs, but the timestamps have {}",
                    field.field_id,
                    segment.segment_id,
                    of_field.len(),
                    living.logs.len()
                );
                return Err(Error::new(ErrorKind::Damaged, what).advise(NEXT));
            }
            let mut first = 0;
            for (log, rows) in of_field.into_iter().zip(&living.logs) {
                logs.push((log, first));
                first += rows;
            }
        }
        let written = futures::stream::iter(logs).map(|(log, first)| {
            let to = format!("{temporary}/{log}");
            async move {
                let _turn = self.reading.acquire().await;
                let bytes = self.log(&log).await?;
                let keep = |place: usize| living.rows.has(first + place as u64);
                let rewritten = binlog::only(&bytes, &keep).map_err(|bad| self.damaged(&log, &bad))?;
                if let Some(rewritten) = rewritten {
                    self.storage.put(&to, rewritten).await?;
                }
                Ok::<_, Error>(())
            }
        });
        written.buffer_unordered(self.settings.concurrency.copies).try_collect::<()>().await?;
        let folder = format!("{temporary}/{}", layout::insert_folder(segment, item.grouping));
        Ok([self.settings.storage.for_milvus(&folder), String::new()])
    }

    /// The path for Milvus of a folder in the backup, or in the backup that holds it.
    pub(super) fn path(&self, item: &Item, holder: Option<&str>, folder: &str) -> String {
        let Origin::Backup(name, _) = self.origin else { return folder.to_owned() };
        match self.in_place {
            true => self.settings.backup.for_milvus(&format!("{}/{folder}", holder.unwrap_or(name.as_str()))),
            false => self.settings.storage.for_milvus(&format!("{}/{folder}", self.temporary(item))),
        }
    }

    /// The folder for temporary copies in Milvus's storage.
    pub(super) fn temporary(&self, item: &Item) -> String {
        let journal = self.journals.get(&item.target).and_then(super::Journal::head);
        journal.map(|head| head.temporary).unwrap_or_default()
    }

    /// Copies a segment's binlogs to Milvus's storage, unless Milvus can read them in place.
    pub(super) async fn stage(&self, item: &Item, segment: &SegmentBackup) -> Result<()> {
        if self.in_place {
            return Ok(());
        }
        let temporary = self.temporary(item);
        let copies = futures::stream::iter(layout::logs(segment, item.grouping)).map(|(key, len)| {
            let to = format!("{temporary}/{key}");
            async move { self.copy_log(&key, len, &to).await }
        });
        copies.buffer_unordered(self.settings.concurrency.copies).try_collect().await
    }

    /// Copies one binlog to Milvus's storage, decrypted if necessary.
    pub(super) async fn copy_log(&self, key: &str, len: u64, to: &str) -> Result<()> {
        let source = self.place_of(key)?;
        match &self.keys {
            Some(keys) => {
                sealing::copy_out(&source, &sealing::named(key), &self.storage, to, len, keys).await?;
            }
            None => drop(self.storage.copy_from(&source, key, to, CopyCheck::Length).await?),
        }
        Ok(())
    }

    /// Deletes the temporary files in Milvus's storage.
    pub(super) async fn unstage(&self, item: &Item) -> Result<()> {
        let temporary = self.temporary(item);
        let old = self.milvus.version() < REST_IMPORTS;
        let rewritten = old && item.segments().any(|(_, segment)| !segment.deltalogs.is_empty());
        let merged = self.merges_deletes() && item.l0_segments().next().is_some();
        let any = (!self.in_place || rewritten || merged) && !temporary.is_empty();
        if !any || self.settings.keep_temp_files {
            return Ok(());
        }
        let copies: Vec<_> = self.storage.list(&format!("{temporary}/")).try_collect().await?;
        for entry in copies {
            self.storage.delete(&entry.key).await?;
        }
        Ok(())
    }
}

/// Advice for a corrupt backup.
const NEXT: &str = "verify the backup; other collections can be restored with --filter";
