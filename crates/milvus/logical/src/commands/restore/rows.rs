//! Imports the rows of a collection, several segments at a time, and verifies the row counts.
//!
//! Milvus reports an import without any rows as completed, for example if it can't see the folder or the path is in
//! another storage. The reported row count must therefore match the rows in the binlogs, minus deleted rows.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use eyrie_milvus_formats::logical::meta::SegmentBackup;
use futures::{StreamExt, TryStreamExt};

use super::Run;
use super::conversion::Conversion;
use super::deletes::L0Deletes;
use super::import::{Import, REST_IMPORTS, advise_after_unknown_import, advise_new_start, named};
use super::plan::Item;
use crate::limits::{IMPORTS_WAITING, RESTORE_LOGS_READ};
use crate::repository::journal::{Journal, SubmittedImport};
use crate::{Error, ErrorKind, Result};

/// Segments of one import.
struct Batch<'i> {
    partition: &'i str,
    segments: Vec<&'i SegmentBackup>,
    /// Journal entry of an earlier run, if any.
    earlier: Option<SubmittedImport>,
}

impl Run<'_> {
    /// Imports all segments with rows; returns the number of imported rows.
    pub(super) async fn import_all(&self, item: &Item, journal: &Journal) -> Result<u64> {
        let l0 = &self.read_l0_deletes(item).await?;
        let conversion = &self.plan_conversion(item, journal).await?;
        let batches = futures::stream::iter(self.batches(item, journal, conversion));
        let imported =
            batches.map(|batch| async move { self.import_batch(item, journal, &batch, l0, conversion).await });
        let imported: Vec<u64> = imported.buffer_unordered(IMPORTS_WAITING).try_collect().await?;
        Ok(imported.into_iter().sum())
    }

    /// Groups segments into imports; those that an earlier run has started keep their grouping.
    fn batches<'i>(&self, item: &'i Item, journal: &Journal, conversion: &Conversion) -> Vec<Batch<'i>> {
        let mut left: BTreeMap<i64, (&'i str, &'i SegmentBackup)> =
            item.segments().map(|(partition, segment)| (segment.segment_id, (partition, segment))).collect();
        let mut batches = Vec::new();
        for (first, handed) in journal.segments() {
            let all = std::iter::once(first).chain(handed.with.iter().copied());
            let taken: Vec<_> = all.filter_map(|id| left.remove(&id)).collect();
            if let Some((partition, _)) = taken.first() {
                let segments = taken.iter().map(|(_, segment)| *segment).collect();
                batches.push(Batch { partition, segments, earlier: Some(handed) });
            }
        }
        // An import has a single partition, storage version and time limit.
        let mut alike: BTreeMap<_, Vec<&'i SegmentBackup>> = BTreeMap::new();
        for (partition, segment) in left.into_values() {
            alike
                .entry((partition, conversion.storage_version_of(segment), find_limit(item, segment, conversion)))
                .or_default()
                .push(segment);
        }
        let at_once = if self.milvus.version() < REST_IMPORTS { 1 } else { self.settings.segments_per_import };
        for ((partition, ..), segments) in alike {
            let some = segments.chunks(at_once);
            batches.extend(some.map(|some| Batch { partition, segments: some.to_vec(), earlier: None }));
        }
        batches
    }

    async fn import_batch(
        &self,
        item: &Item,
        journal: &Journal,
        batch: &Batch<'_>,
        l0: &L0Deletes,
        conversion: &Conversion,
    ) -> Result<u64> {
        let ids: Vec<i64> = batch.segments.iter().map(|segment| segment.segment_id).collect();
        let bytes = batch.segments.iter().map(|segment| u64::try_from(segment.size).unwrap_or_default()).sum();
        if let Some(rows) = batch.earlier.as_ref().and_then(|handed| handed.rows) {
            self.reporter.done(ids.len() as u64, bytes);
            return Ok(rows);
        }

        // The deletes of a selection can be large, so each is staged before more are read.
        let segments = futures::stream::iter(&batch.segments).map(|segment| async move {
            if conversion.is_needed_for(segment) {
                let live = self.select_for_conversion(item, segment, l0, conversion).await?;
                let is_needed = batch.earlier.is_none() && live.alive > 0;
                let paths = if is_needed { Some(self.convert(item, segment, &live, conversion).await?) } else { None };
                return Ok((live.alive..=live.alive, paths));
            }
            let selection = self.select_rows(item, segment, l0).await?;
            let is_needed = batch.earlier.is_none() && !selection.is_empty();
            let paths = if is_needed { Some(self.stage(item, segment, &selection).await?) } else { None };
            Ok::<_, Error>((selection.rows(), paths))
        });
        let (ranges, files): (Vec<_>, Vec<_>) = segments.buffered(RESTORE_LOGS_READ).try_collect().await?;
        // Rows that an earlier run has left out cannot be told from those that it has imported.
        let selected = batch.earlier.as_ref().and_then(|handed| handed.selected);
        let expected = selected.map_or_else(|| sum(ranges.into_iter()), |rows| rows..=rows);
        if expected.start() != expected.end() {
            journal.change(|head| head.is_bounded = true).await?;
        }

        let rows = match &batch.earlier {
            Some(SubmittedImport { task: Some(task), .. }) => self.wait_for(item, journal, task, &ids).await?,
            Some(SubmittedImport { task: None, .. }) => return Err(unknown_import_error(item, journal, &ids)),
            // All rows are deleted: there is nothing to import.
            None if expected == (0..=0) => 0,
            None => {
                let first = batch.segments.first();
                let import = Import {
                    partition: batch.partition,
                    files: files.into_iter().flatten().collect(),
                    segments: ids.clone(),
                    storage_version: first.map(|segment| conversion.storage_version_of(segment)).unwrap_or_default(),
                    until: first.and_then(|segment| find_limit(item, segment, conversion)),
                    rows: (expected.start() == expected.end()).then_some(*expected.end()),
                };
                let _turn = self.imports.acquire().await;
                self.run_import(item, journal, &import).await?
            }
        };

        if !expected.contains(&rows) {
            let what = format!("Milvus imported {rows} rows of {} instead of {}", named(&ids), in_words(&expected));
            journal.change(|head| head.wrong = Some(what.clone())).await?;
            return Err(Error::new(ErrorKind::Damaged, what).advise(format!(
                "check that Milvus can read the backup storage: the same bucket, or for local storage the same folder \
                 under the same path; then {}",
                advise_new_start(item, journal)
            )));
        }
        journal.hand(&ids, None, Some(rows)).await?;
        self.reporter.done(ids.len() as u64, bytes);
        Ok(rows)
    }
}

/// The time limit that Milvus must apply. A conversion has done that already.
fn find_limit(item: &Item, segment: &SegmentBackup, conversion: &Conversion) -> Option<u64> {
    if conversion.is_needed_for(segment) { None } else { item.until(segment) }
}

/// Formats an expected row count for messages.
pub(crate) fn in_words(rows: &RangeInclusive<u64>) -> String {
    let least = rows.start();
    let most = rows.end();
    if least == most { format!("{most}") } else { format!("{least} to {most}") }
}

/// The sum of row count ranges.
pub(crate) fn sum(ranges: impl Iterator<Item = RangeInclusive<u64>>) -> RangeInclusive<u64> {
    let (least, most) = ranges.fold((0, 0), |(least, most), range| (least + range.start(), most + range.end()));
    least..=most
}

/// An earlier run was interrupted while it started this import, so its outcome is unknown.
fn unknown_import_error(item: &Item, journal: &Journal, segments: &[i64]) -> Error {
    let what = format!(
        "an earlier restore of {} was interrupted while it started the import of {}; it is unknown whether the rows \
         were imported",
        item.target,
        named(segments)
    );
    Error::new(ErrorKind::Exists, what).advise(advise_after_unknown_import(item, journal))
}
