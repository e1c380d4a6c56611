//! Adds the writes of the row log to those of the binlogs, and samples the newest ones.

use std::collections::BTreeSet;

use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_catalog::UnixMillis;
use eyrie_milvus_formats::comparison::{ArchivedWrites, ComparedFields, Coverage, SampledRow};
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::logical::meta::CollectionBackup;
use eyrie_milvus_formats::salvage::PrimaryKey;
use eyrie_milvus_formats::wal::{Body, LogMessage, LogPositions, Replay, Shard};

use super::obstacle;
use super::turn::Budget;
use crate::collection::metadata::Instance;
use crate::collection::undo::row_log::RowLogReader;
use crate::limits::COMPARED_ROWS;

/// The row log of one collection.
pub(super) struct MessageReader<'a> {
    log: RowLogReader,
    fields: &'a ComparedFields,
    shards: Vec<Shard>,
    partitions: BTreeSet<i64>,
    /// Selects the messages as a restore does; `None` if no binlogs are read.
    replay: Option<Replay>,
}

/// The last inserts and deletes that were read.
#[derive(Default)]
struct NewestWrites {
    inserts: Vec<SampledRow>,
    deletes: Vec<SampledRow>,
}

impl<'a> MessageReader<'a> {
    pub(super) async fn open(
        archive: &Archive,
        instance: &Instance<'_>,
        backup: &CollectionBackup,
        fields: &'a ComparedFields,
    ) -> Result<Self> {
        let roots = &instance.layout.roots;
        let mut shards = LogPositions::read(roots, instance.keys.iter()).shards;
        shards.retain(|shard| shard.collection.0 == backup.collection_id);
        if shards.len() != backup.virtual_channel_names.len() {
            return Err(obstacle("it is being created or dropped"));
        }
        let mut replay = Replay::new(roots, instance.keys.iter(), shards.clone());
        replay.end_at(HybridTs(u64::MAX));

        let point = (instance.timeline, instance.keys.revision);
        let log = RowLogReader::open(archive, archive.read_catalog().await?, point, shards.clone()).map_err(reword)?;
        let partitions = backup.partition_backups.iter().map(|partition| partition.partition_id).collect();
        Ok(Self { log, fields, shards, partitions, replay: Some(replay) })
    }

    pub(super) fn count_unread_bytes(&self) -> Result<u64> {
        Ok(self.log.list_unread().map_err(reword)?.iter().map(|file| file.stored.len).sum())
    }

    /// Leaves out all but the last files, with at most these bytes.
    pub(super) fn skip_to_last(&mut self, bytes: u64) -> Result<()> {
        let mut share = Budget::new(bytes);
        if let Some(skipped) = self.log.list_unread()?.iter().rfind(|file| !share.try_spend(file.stored.len)) {
            self.log.skip_through(skipped);
        }
        self.replay = None;
        Ok(())
    }

    /// Waits until the row log has every write that Milvus can have served so far.
    pub(super) async fn wait_for_backup(&mut self) -> Result<()> {
        self.log.wait_until(UnixMillis::now()).await.map_err(reword)
    }

    /// Adds the unread messages to `writes`, and returns the newest of them. The keys of `sample` are never forgotten.
    pub(super) async fn read(
        &mut self,
        writes: &mut ArchivedWrites,
        sample: &[SampledRow],
        budget: &mut Budget,
    ) -> Result<Vec<SampledRow>> {
        if !budget.try_spend(self.count_unread_bytes()?) {
            return Err(obstacle("the newest writes exceed `agent.drill-compare-bytes`"));
        }

        let mut newest = NewestWrites::default();
        let Self { log, fields, shards, partitions, replay } = self;
        let mut add = |shard: usize, message: &LogMessage<'_>| {
            let (Body::Insert(rows) | Body::Delete(rows)) = message.body else { return Ok(()) };
            let partition = rows.path.partition;
            let is_replayed = replay.as_ref().is_none_or(|replay| replay.accepts(&shards[shard].physical, message));
            if !is_replayed || partition.0 > 0 && !partitions.contains(&partition.0) {
                return Ok(());
            }

            let keys = fields.key.read_keys(message).map_err(obstacle)?;
            match message.body {
                Body::Insert(_) => keys.iter().for_each(|key| writes.insert(key, partition, message.time)),
                _ => keys.iter().for_each(|key| writes.delete(key, partition, message.time)),
            }
            newest.add(fields, message, keys);
            if writes.count_entries() > budget.writes_max() {
                writes.keep_only(sample.iter().chain(&newest.inserts).map(|row| &row.key));
            }
            Ok(())
        };
        log.follow(&mut add).await.map_err(reword)?;

        // Only all segments together show that a key has no row.
        if writes.coverage == Coverage::All {
            newest.inserts.append(&mut newest.deletes);
        }
        Ok(newest.inserts)
    }
}

impl NewestWrites {
    fn add(&mut self, fields: &ComparedFields, message: &LogMessage<'_>, keys: Vec<PrimaryKey>) {
        let first = keys.len().saturating_sub(COMPARED_ROWS);
        let positions = Vec::from_iter(first as u64..keys.len() as u64);
        let (sample, values) = match message.body {
            Body::Insert(_) => (&mut self.inserts, fields.read_insert(message, &positions)),
            _ => (&mut self.deletes, Vec::new()),
        };

        let mut values = values.into_iter();
        sample.extend(keys.into_iter().skip(first).map(|key| SampledRow {
            key,
            time: message.time,
            values: values.next(),
        }));
        sample.drain(..sample.len().saturating_sub(COMPARED_ROWS));
    }
}

/// The reader explains a gap in the terms of an undo.
fn reword(error: Error) -> Error {
    match error.kind {
        ErrorKind::NotRestorable => obstacle(format!("the row log cannot be used: {}", error.cause)),
        _ => error,
    }
}
