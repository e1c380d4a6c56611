//! Turns inserts and deletes into the logs of further segments, as a flush would have done.
//!
//! Rows keep their keys and times. Deletes become L0 segments, which apply by time to all segments of their shard and
//! partition. The same messages always give the same bytes.

use std::collections::BTreeMap;

use super::columns::Column;
use super::{Body, LogMessage};
use crate::Error;
use crate::data::binlog::Descriptor;
use crate::data::logical::layout::{self, Grouping};
use crate::data::logical::meta::{ALL_PARTITIONS, CollectionBackup, FieldLogs, Log, SegmentBackup};
use crate::ids::{CollectionId, FieldId, LogId, PartitionId, SegmentPath};
use crate::limits::{SEGMENT_BUFFER_LEN_MAX, SEGMENT_BUFFERS_LEN_MAX};

/// New IDs are above this one. Milvus's own begin at a hybrid timestamp, so they stay below it for centuries.
const ID_BASE: i64 = 1 << 62;
/// The memory that a value may take beyond its encoding: a list of bytes, or a delete as text.
const VALUE_OVERHEAD_LEN: usize = 64;

/// The segment that Milvus had chosen, the virtual channel, and whether it is for deletes.
type SegmentKey = (SegmentPath, String, bool);

/// A complete log, which the caller stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewLog {
    pub collection: CollectionId,
    /// The log's path below the folder of a backup.
    pub path: String,
    /// The log's content.
    pub bytes: Vec<u8>,
}

/// Collects messages, with a bounded part of them in memory.
#[derive(Debug)]
pub struct SegmentBuilder {
    collections: BTreeMap<CollectionId, Target>,
    segments: BTreeMap<SegmentKey, OpenSegment>,
    buffered_len: usize,
    used_ids: i64,
}

#[derive(Debug)]
struct Target {
    partitions: Vec<i64>,
    /// Empty columns for its rows.
    columns: Result<Vec<Column>, Error>,
    /// Why one of its messages cannot be converted.
    fault: Option<Error>,
}

#[derive(Debug)]
struct OpenSegment {
    /// With the logs so far.
    backup: SegmentBackup,
    columns: Vec<Column>,
    /// The number of entries and the times of the next log.
    next: Log,
    buffered_len: usize,
}

impl SegmentBuilder {
    /// Takes the messages of these collections, and of the partitions that they have. `used_ids` is what
    /// [`SegmentBuilder::used_ids`] of the last builder for the same backup has returned, or 0.
    pub fn new<'c>(collections: impl Iterator<Item = &'c CollectionBackup>, used_ids: i64) -> Self {
        let targets = collections.map(|backup| {
            let partitions = backup.partition_backups.iter().map(|partition| partition.partition_id).collect();
            let columns = Column::of_inserts(&backup.schema.clone().unwrap_or_default());
            (CollectionId(backup.collection_id), Target { partitions, columns, fault: None })
        });
        Self { collections: targets.collect(), segments: BTreeMap::new(), buffered_len: 0, used_ids }
    }

    /// Adds a message of a virtual channel, and returns the logs that are full.
    pub fn add(&mut self, channel: &str, message: &LogMessage<'_>) -> Vec<NewLog> {
        let (Body::Insert(rows) | Body::Delete(rows)) = message.body else { return Vec::new() };
        let mut path = rows.path;
        if matches!(message.body, Body::Delete(_)) && path.partition.0 <= 0 {
            path.partition = PartitionId(ALL_PARTITIONS);
        }
        let is_wanted = self.collections.get(&path.collection).is_some_and(|target| {
            target.fault.is_none()
                && (path.partition.0 == ALL_PARTITIONS || target.partitions.contains(&path.partition.0))
        });
        if !is_wanted || rows.count == 0 {
            return Vec::new();
        }

        let key = (path, channel.to_owned(), matches!(message.body, Body::Delete(_)));
        let count = usize::try_from(rows.count).unwrap_or(usize::MAX);
        let mut logs = match message.check_understood().and_then(|()| self.append(&key, message, count)) {
            Ok(buffered_len) if buffered_len >= SEGMENT_BUFFER_LEN_MAX => self.flush(&key),
            Ok(_) => Vec::new(),
            Err(fault) => self.fail(path.collection, fault),
        };
        while self.buffered_len > SEGMENT_BUFFERS_LEN_MAX {
            logs.extend(self.flush_largest().unwrap_or_default());
        }
        logs
    }

    /// The logs of the segment with the most in memory; `None` once all messages are in logs.
    pub fn flush_largest(&mut self) -> Option<Vec<NewLog>> {
        let filled = self.segments.iter().filter(|(_, segment)| segment.buffered_len > 0);
        let key = filled.max_by_key(|(_, segment)| segment.buffered_len)?.0.clone();
        Some(self.flush(&key))
    }

    /// The segments of a collection, with the logs that were returned.
    ///
    /// # Errors
    /// One of its messages cannot be converted. None of its logs may be used then: they could have half of an upsert.
    pub fn segments(&self, collection: CollectionId) -> Result<Vec<SegmentBackup>, Error> {
        if let Some(fault) = self.collections.get(&collection).and_then(|target| target.fault.clone()) {
            return Err(fault);
        }
        let own = self.segments.iter().filter(|((path, ..), _)| path.collection == collection);
        Ok(own.map(|(_, segment)| segment.backup.clone()).collect())
    }

    /// The number of IDs that segments and logs have got.
    pub fn used_ids(&self) -> i64 {
        self.used_ids
    }

    /// Returns how much the segment has in memory.
    fn append(&mut self, key: &SegmentKey, message: &LogMessage<'_>, rows: usize) -> Result<usize, Error> {
        let mut segment = match self.segments.remove(key) {
            Some(segment) => segment,
            None => self.open(key)?,
        };
        self.buffered_len -= segment.buffered_len;
        segment.columns.iter_mut().try_for_each(|column| column.append(message, rows))?;

        let next = &mut segment.next;
        let time = message.time.0;
        next.timestamp_from = if next.entries_num == 0 { time } else { next.timestamp_from.min(time) };
        next.timestamp_to = next.timestamp_to.max(time);
        next.entries_num += rows as i64;
        segment.buffered_len += message.payload.len() + rows * segment.columns.len() * VALUE_OVERHEAD_LEN;

        let buffered_len = segment.buffered_len;
        self.buffered_len += buffered_len;
        self.segments.insert(key.clone(), segment);
        Ok(buffered_len)
    }

    fn open(&mut self, &(path, ref channel, is_l0): &SegmentKey) -> Result<OpenSegment, Error> {
        let columns = match self.collections.get(&path.collection) {
            Some(target) if !is_l0 => target.columns.clone()?,
            _ => vec![Column::of_deletes()],
        };
        let logged = columns.iter().filter(|column| column.has_logs());
        let logs = logged.map(|column| FieldLogs { field_id: column.field(), binlogs: Vec::new() }).collect();
        let (binlogs, deltalogs) = if is_l0 { (Vec::new(), logs) } else { (logs, Vec::new()) };

        self.used_ids += 1;
        let segment_id = ID_BASE + self.used_ids;
        let backup = SegmentBackup {
            segment_id,
            collection_id: path.collection.0,
            partition_id: path.partition.0,
            binlogs,
            deltalogs,
            group_id: if is_l0 { 0 } else { segment_id },
            is_l0,
            v_channel: channel.clone(),
            ..SegmentBackup::default()
        };
        Ok(OpenSegment { backup, columns, next: Log::default(), buffered_len: 0 })
    }

    fn flush(&mut self, key: &SegmentKey) -> Vec<NewLog> {
        let Some(segment) = self.segments.get_mut(key) else { return Vec::new() };
        self.buffered_len -= std::mem::take(&mut segment.buffered_len);
        segment.take_logs(&mut self.used_ids).unwrap_or_else(|fault| self.fail(key.0.collection, fault))
    }

    /// Gives up a collection. Returns no logs.
    fn fail(&mut self, collection: CollectionId, fault: Error) -> Vec<NewLog> {
        self.segments.retain(|(path, ..), _| path.collection != collection);
        self.buffered_len = self.segments.values().map(|segment| segment.buffered_len).sum();
        if let Some(target) = self.collections.get_mut(&collection) {
            target.fault = Some(fault);
        }
        Vec::new()
    }
}

impl OpenSegment {
    /// One log of each column.
    fn take_logs(&mut self, used_ids: &mut i64) -> Result<Vec<NewLog>, Error> {
        let next = std::mem::take(&mut self.next);
        let backup = &mut self.backup;
        let at = Descriptor {
            collection: backup.collection_id,
            partition: backup.partition_id,
            segment: backup.segment_id,
            field: 0,
            from: next.timestamp_from,
            to: next.timestamp_to,
            data_type: 0,
        };

        let mut logs = Vec::new();
        for (index, column) in self.columns.iter_mut().filter(|column| column.has_logs()).enumerate() {
            *used_ids += 1;
            let id = LogId(ID_BASE + *used_ids);
            let bytes = column.take_log(at)?;
            let (path, field) = if backup.is_l0 {
                (layout::delta_log(backup, Grouping::Groups, id), &mut backup.deltalogs[index])
            } else {
                (layout::insert_log(backup, Grouping::Groups, FieldId(column.field()), id), &mut backup.binlogs[index])
            };
            field.binlogs.push(Log {
                log_id: id.0,
                log_path: path.clone(),
                log_size: bytes.len() as i64,
                ..next.clone()
            });
            logs.push(NewLog { collection: CollectionId(at.collection), path, bytes });
        }
        backup.num_of_rows += if backup.is_l0 { 0 } else { next.entries_num };
        backup.size = backup.logs_len();
        Ok(logs)
    }
}
