//! Reads the deletes, keys, times and other fields of segments, and fetches each log at most once.

use std::collections::BTreeMap;
use std::path::Path;

use eyrie_archive::{Error, HeldFiles, Result};
use eyrie_milvus_formats::binlog::Values;
use eyrie_milvus_formats::ids::{FieldId, HybridTs};
use eyrie_milvus_formats::logical::meta::{CollectionBackup, SegmentBackup};
use eyrie_milvus_formats::logical::{Grouping, layout};
use eyrie_milvus_formats::salvage::schema::TIME_FIELD;
use eyrie_milvus_formats::salvage::{PrimaryKey, read_deletes};

use super::copy::Binlog;
use super::log_files::{LogFile, invalid, undecodable};

/// Reads the segments of one collection.
pub(super) struct SegmentReader<'a> {
    pub(super) archive: &'a HeldFiles,
    pub(super) backup: &'a CollectionBackup,
    pub(super) key_field: i64,
    /// The folder for fetched logs. Without one, those with keys or times are in memory, and others are dropped.
    pub(super) scratch: Option<&'a Path>,
    /// Gets the size of each log before it is fetched, and may refuse it.
    pub(super) admit: &'a dyn Fn(u64) -> Result<()>,
    pub(super) describe: fn(&SegmentBackup, Fault) -> Error,
}

/// The logs of a segment that have the same rows: one for each field, or for each group of fields.
pub(super) struct Batch<'a> {
    pub(super) segment: &'a SegmentBackup,
    /// By the ID of their field or group.
    pub(super) unread: BTreeMap<i64, Binlog>,
    pub(super) logs: Vec<LogFile>,
}

/// Why the logs of a batch do not give its keys and times.
#[derive(Clone, Copy)]
pub(super) enum Fault {
    MissingField(i64),
    UnknownKeyType,
    UnmatchedTimes,
}

/// The batches of a segment, in the order of their rows. `find` gives the log with a path.
///
/// A field that was added later may have fewer logs, or logs with other rows. It is left out.
pub(super) fn list_batches(segment: &SegmentBackup, find: impl Fn(&str) -> Result<Binlog>) -> Result<Vec<Batch<'_>>> {
    let unaligned = segment.list_unaligned_groups();
    let aligned = segment.binlogs.iter().map(|group| group.field_id).filter(|group| !unaligned.contains(group));
    let mut groups: Vec<_> =
        aligned.map(|group| (group, layout::field_logs(segment, Grouping::Groups, FieldId(group)))).collect();
    let count = groups.iter().map(|(_, paths)| paths.len()).max().unwrap_or(0);
    groups.retain(|(_, paths)| paths.len() == count);

    let mut batches = Vec::new();
    for number in 0..count {
        let unread = groups.iter().map(|(group, paths)| Ok((*group, find(&paths[number])?)));
        batches.push(Batch { segment, unread: unread.collect::<Result<_>>()?, logs: Vec::new() });
    }
    Ok(batches)
}

impl<'a> SegmentReader<'a> {
    /// A reader without a limit, whose errors do not name the segment.
    pub(super) fn new(archive: &'a HeldFiles, backup: &'a CollectionBackup, key_field: i64) -> Self {
        Self { archive, backup, key_field, scratch: None, admit: &|_| Ok(()), describe: describe_fault }
    }

    /// Gives `take` the key and the time of each entry of a delta log.
    pub(super) async fn read_deletes(&self, log: &Binlog, mut take: impl FnMut(PrimaryKey, HybridTs)) -> Result<()> {
        (self.admit)(log.content().0)?;
        for delete in read_deletes(&log.read(self.archive).await?).map_err(undecodable)? {
            let (key, time) = delete.ok_or_else(|| invalid("a delete has an unknown format"))?;
            take(key, HybridTs(time));
        }
        Ok(())
    }

    pub(super) async fn read_keys(&self, batch: &mut Batch<'_>) -> Result<Vec<PrimaryKey>> {
        let keys = self.read_field(batch, self.key_field).await?;
        PrimaryKey::from_values(keys).ok_or_else(|| (self.describe)(batch.segment, Fault::UnknownKeyType))
    }

    /// The times at which the rows count as written. There must be `count` of them.
    pub(super) async fn read_times(&self, batch: &mut Batch<'_>, count: usize) -> Result<Vec<HybridTs>> {
        let times = self.read_field(batch, TIME_FIELD).await?;
        match batch.segment.apply_commit_time(times) {
            Values::Numbers(times) if times.len() == count => {
                Ok(times.into_iter().map(|time| HybridTs(time.cast_unsigned())).collect())
            }
            _ => Err((self.describe)(batch.segment, Fault::UnmatchedTimes)),
        }
    }

    /// The stored values of the key or the time. Fetches logs of the batch until one has them.
    pub(super) async fn read_field(&self, batch: &mut Batch<'_>, field: i64) -> Result<Values> {
        for group in layout::groups_for(self.backup, batch.segment, field) {
            if !batch.logs.iter().any(|log| log.has(field))
                && let Some(binlog) = batch.unread.remove(&group)
            {
                let log = self.fetch(batch.segment, group, &binlog).await?;
                if self.scratch.is_some() || log.has(self.key_field) || log.has(TIME_FIELD) {
                    batch.logs.push(log);
                }
            }
        }

        let log = batch.logs.iter().find(|log| log.has(field));
        log.ok_or_else(|| (self.describe)(batch.segment, Fault::MissingField(field)))?.read_values(field)
    }

    pub(super) async fn fetch(&self, segment: &SegmentBackup, group: i64, binlog: &Binlog) -> Result<LogFile> {
        (self.admit)(binlog.content().0)?;
        LogFile::fetch(self.archive, (segment, group), binlog, self.scratch).await
    }
}

fn describe_fault(_: &SegmentBackup, fault: Fault) -> Error {
    match fault {
        Fault::MissingField(field) => invalid(format!("the field {field} is missing")),
        Fault::UnknownKeyType => invalid("the primary keys have an unknown type"),
        Fault::UnmatchedTimes => invalid("the binlogs of the primary keys and of the timestamps do not match"),
    }
}
