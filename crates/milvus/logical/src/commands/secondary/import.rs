//! Imports segments with their deletes: started by WAL messages, monitored over REST, then committed.
//!
//! ```text
//! import message ─▶ Milvus: Pending … Uncommitted ─▶ commit message ─▶ Committing ─▶ Completed
//! ```

use std::collections::BTreeMap;

use eyrie_milvus_client::limits::MILVUS_POLL;
use eyrie_milvus_client::reason::Reason;
use eyrie_milvus_client::rest::ImportState;
use eyrie_milvus_formats::logical::meta::{CollectionBackup, SegmentBackup};
use tokio::time::Instant;

use super::Run;
use super::backup::Flushed;
use super::ddl::{Import, Source};
use super::stream::{Sent, unique_id};
use crate::commands::restore::{Item, L0Deletes, in_words, sum};
use crate::limits::{IMPORT_SILENCE_MAX, SECONDARY_SEGMENTS_PER_IMPORT};
use crate::{Error, ErrorKind, Result};

/// Segments of one import.
pub(super) struct Batch<'b> {
    partition: i64,
    /// Time limit for rows and deletes.
    until: u64,
    storage_version: i64,
    pub(super) segments: Vec<&'b SegmentBackup>,
}

/// The imports of a collection.
///
/// # Errors
/// As [`Flushed::time`].
pub(super) fn batches<'b>(collection: &'b CollectionBackup, flushed: &Flushed) -> Result<Vec<Batch<'b>>> {
    let segments = collection.partition_backups.iter().flat_map(|partition| &partition.segment_backups);
    let mut alike: BTreeMap<(i64, u64, i64), Vec<&SegmentBackup>> = BTreeMap::new();
    for segment in segments.filter(|segment| !segment.is_l0) {
        let key = (segment.partition_id, flushed.time(collection, segment)?, segment.storage_version);
        alike.entry(key).or_default().push(segment);
    }
    let batches = alike.iter().flat_map(|((partition, until, storage_version), segments)| {
        segments.chunks(SECONDARY_SEGMENTS_PER_IMPORT).map(|segments| Batch {
            partition: *partition,
            until: *until,
            storage_version: *storage_version,
            segments: segments.to_vec(),
        })
    });
    Ok(batches.collect())
}

impl Batch<'_> {
    fn options(&self) -> BTreeMap<String, String> {
        let options = [
            ("backup", "true".to_owned()),
            ("auto_commit", "false".to_owned()),
            ("skip_disk_quota_check", "true".to_owned()),
            ("end_ts", self.until.to_string()),
            ("storage_version", self.storage_version.to_string()),
        ];
        options.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
    }

    fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| u64::try_from(segment.size).unwrap_or_default()).sum()
    }
}

impl Run<'_> {
    /// Imports a batch; returns the number of imported rows.
    pub(super) async fn import(
        &self,
        source: &Source<'_>,
        item: &Item,
        batch: &Batch<'_>,
        l0: &L0Deletes,
    ) -> Result<u64> {
        let _turn = self.imports.acquire().await;
        let mut ranges = Vec::new();
        let mut files = Vec::new();
        for segment in &batch.segments {
            let (rows, paths) = self.segments.select_and_stage(item, segment, l0).await?;
            ranges.push(rows);
            files.extend(paths);
        }
        if files.is_empty() {
            self.reporter.done(batch.segments.len() as u64, batch.bytes());
            return Ok(0);
        }

        let job = unique_id() as i64;
        let import = Import { job, partition: batch.partition, options: batch.options(), files };
        let sent = self.stream.send(|tick| source.import(tick, &import))?;
        let rows = self.finish(source, item, job, &sent).await?;

        let expected = sum(ranges.into_iter());
        if !expected.contains(&rows) {
            let wanted = in_words(&expected);
            let what = format!("Milvus imported {rows} rows instead of {wanted} in import {job} of {}", item.target);
            let next = "check that Milvus can read the backup storage, and verify the backup";
            return Err(Error::new(ErrorKind::Damaged, what).advise(next));
        }
        self.reporter.done(batch.segments.len() as u64, batch.bytes());
        Ok(rows)
    }

    /// Waits for an import, commits it and waits for the commit; returns the number of imported rows.
    async fn finish(&self, source: &Source<'_>, item: &Item, job: i64, sent: &Sent) -> Result<u64> {
        let mut last = String::new();
        let mut since = Instant::now();
        let mut unknown_since = None;
        let mut committed = None;
        loop {
            let confirmed = self.stream.has_confirmed(committed.as_ref().unwrap_or(sent))?;
            let (state, progress) = match self.segments.describe_import(item, &job.to_string()).await {
                Ok((ImportState::Failed(_, Some(Reason::NoImport)), progress)) => (ImportState::Unknown, progress),
                Err(failure) if failure.details.reason == Some(Reason::NoImport) => {
                    (ImportState::Unknown, String::new())
                }
                // Milvus may be restarting: the import continues afterwards.
                Err(failure) if failure.kind == ErrorKind::Unavailable => (ImportState::Working, failure.line()),
                described => described?,
            };
            if !matches!(state, ImportState::Unknown) {
                unknown_since = None;
            }

            let progress = match state {
                ImportState::Completed(rows) => return Ok(rows),
                ImportState::Failed(why, _) => {
                    let what = format!("Milvus failed to import into {}: {why}", item.target);
                    return Err(Error::new(ErrorKind::Refused, what));
                }
                ImportState::Uncommitted if committed.is_none() => {
                    committed = Some(self.stream.send(|_| Ok(source.commit_import(job)))?);
                    "committed".to_owned()
                }
                ImportState::Uncommitted => "waiting for the commit".to_owned(),
                ImportState::Working => progress,
                ImportState::Unknown => {
                    // Milvus knows the import once it has applied the message, so time without a confirmation does not
                    // count.
                    let unknown = unknown_since.filter(|_| confirmed).unwrap_or_else(Instant::now);
                    unknown_since = Some(unknown);
                    if unknown.elapsed() >= self.options.applied() {
                        return Err(self.lost(item, job));
                    }
                    "unknown".to_owned()
                }
            };
            if progress != last {
                (last, since) = (progress, Instant::now());
            }
            if since.elapsed() > IMPORT_SILENCE_MAX {
                let what = format!("import {job} of {} is not making progress ({last})", item.target);
                return Err(Error::new(ErrorKind::Unavailable, what).advise("check Milvus's data nodes"));
            }
            tokio::time::sleep(MILVUS_POLL).await;
        }
    }

    fn lost(&self, item: &Item, job: i64) -> Error {
        let what = format!(
            "Milvus confirmed import {job} of {}, but has no record of it: either it never started, or its record \
             expired",
            item.target
        );
        let next = "search Milvus's log for the import's number, and raise dataCoord.import.taskRetention if it is \
                    below 10800";
        Error::new(ErrorKind::Refused, what).advise(next)
    }
}
