//! Backup of one collection: metadata and segments.

use eyrie_api::milvus as pb;
use eyrie_milvus_client::limits::MILVUS_POLL;
use eyrie_milvus_client::{dynamic_field, request, schema};
use eyrie_milvus_formats::logical::meta::{
    ALL_PARTITIONS, CollectionBackup, IndexInfo, PartitionBackup, SegmentBackup,
};
use eyrie_milvus_formats::logical::{CollectionName, find_max_field_id};

use super::segment_list::keep_flushed;
use super::segments::Copied;
use super::{Run, Strategy};
use crate::limits::SEGMENT_ATTEMPTS;
use crate::{Error, ErrorKind, Result};

/// A collection that was backed up.
pub(super) struct CopiedCollection {
    pub(super) backup: CollectionBackup,
    pub(super) files: Copied,
}

impl Run<'_> {
    /// Backs up one collection.
    pub(super) async fn collection(&self, name: &CollectionName) -> Result<CopiedCollection> {
        self.reporter.step(format!("{name}: reading metadata"));
        let mut backup = self.describe(name).await?;
        if self.options.strategy == Strategy::MetaOnly {
            backup.partition_backups.iter_mut().for_each(|partition| partition.collection_id = backup.collection_id);
            return Ok(CopiedCollection { backup, files: Copied::default() });
        }
        if self.options.strategy != Strategy::SkipFlush {
            self.reporter.step(format!("{name}: flushing"));
            let before = backup.clone();
            let (flushed, ()) = tokio::join!(self.flush(name, &mut backup), self.head_start(name, &before));
            flushed?;
        }
        if self.is_export {
            return self.export(name, backup).await;
        }
        if self.options.strategy != Strategy::SkipFlush {
            self.await_commits(name).await?;
        }
        let mut attempt = 1;
        loop {
            self.reporter.step(format!("{name}: copying"));
            match self.data(name, &mut backup).await {
                // Compaction and garbage collection removed a segment: its replacement has the same rows.
                Err(failure) if failure.kind == ErrorKind::NotFound && attempt < SEGMENT_ATTEMPTS => {
                    self.reporter.info(format!("{name}: {}; listing its segments again", failure.line()));
                    tokio::time::sleep(MILVUS_POLL * attempt).await;
                    attempt += 1;
                }
                Err(failure) => return Err(failure),
                Ok(files) => {
                    self.report_unknown_commits(name, &backup).await;
                    return Ok(CopiedCollection { backup, files });
                }
            }
        }
    }

    /// Reads everything except the rows.
    async fn describe(&self, name: &CollectionName) -> Result<CollectionBackup> {
        let described = self.milvus.collection(name).await?;
        let mut schema = schema::read(&described)?;
        if described.schema.is_empty() {
            let what = format!("Milvus returned no schema for {name}");
            return Err(Error::new(ErrorKind::Refused, what).advise("run the same command again"));
        }
        if !schema.external_source.is_empty() {
            let what = format!("{name} is an external collection: its rows are not stored in Milvus");
            return Err(Error::new(ErrorKind::Unsupported, what).advise("exclude it with --filter"));
        }
        if schema.enable_namespace && !self.is_export {
            let what = format!("{name} has namespaces, which a backup of binlogs would lose");
            let next = "use --format snapshot (Milvus 3.0.1 or newer), or back up everything with eyrie backup";
            return Err(Error::new(ErrorKind::Unsupported, what).advise(next));
        }

        let indexes = self.milvus.indexes(name).await?;
        let properties = schema::pairs(described.properties);
        // A backup for a standby reads the field from etcd.
        let needs_dynamic_id = !self.is_export && !self.options.for_standby;
        if needs_dynamic_id && schema.is_dynamic_id_ambiguous(find_max_field_id(&properties)) {
            let id = dynamic_field::read_id(&self.settings.milvus, name, described.collection_id).await?;
            schema.set_dynamic_field(id);
        }

        let index_infos: Vec<IndexInfo> = indexes.into_iter().map(|index| self.index(index, &schema)).collect();
        Ok(CollectionBackup {
            collection_id: described.collection_id,
            db_name: name.database.clone(),
            collection_name: name.name.clone(),
            schema: Some(schema),
            shards_num: described.shards_num,
            consistency_level: described.consistency_level,
            has_index: !index_infos.is_empty(),
            index_infos,
            load_state: self.load_state(name, &[]).await?,
            partition_backups: self.partitions(name).await?,
            properties,
            db_id: described.db_id,
            created_timestamp: described.created_timestamp,
            virtual_channel_names: described.virtual_channel_names,
            physical_channel_names: described.physical_channel_names,
            aliases: self.milvus.aliases(name, self.reporter).await?,
            ..CollectionBackup::default()
        })
    }

    fn index(
        &self,
        index: pb::IndexDescription,
        schema: &eyrie_milvus_formats::logical::meta::CollectionSchema,
    ) -> IndexInfo {
        let field_id = schema.fields.iter().find(|field| field.name == index.field_name).map(|field| field.field_id);
        let mut info = schema::index(index.field_name, index.index_name, index.params);
        if self.options.index_extra {
            info.index_id = index.index_id;
            info.field_id = field_id.unwrap_or_default();
            (info.min_index_version, info.max_index_version) = (index.min_index_version, index.max_index_version);
        }
        info
    }

    async fn load_state(&self, name: &CollectionName, partitions: &[String]) -> Result<String> {
        let request = request!(name, GetLoadStateRequest { partition_names: partitions.to_vec() });
        Ok(match self.milvus.get_load_state(request).await?.state {
            3 => "Loaded",
            2 => "Loading",
            _ => "NotLoad",
        }
        .to_owned())
    }

    async fn partitions(&self, name: &CollectionName) -> Result<Vec<PartitionBackup>> {
        let shown = self.milvus.list_partitions(name).await?;
        let mut partitions = Vec::new();
        for (partition_name, partition_id) in shown.partition_names.into_iter().zip(shown.partition_ids) {
            let load_state = self.load_state(name, std::slice::from_ref(&partition_name)).await?;
            partitions.push(PartitionBackup { partition_id, partition_name, load_state, ..PartitionBackup::default() });
        }
        Ok(partitions)
    }

    /// Copies existing binlogs while Milvus flushes. Errors are ignored: the listing after the flush covers what is
    /// missing.
    async fn head_start(&self, name: &CollectionName, before: &CollectionBackup) {
        if self.is_export {
            return;
        }
        if let Ok(listed) = self.milvus.list_segments(name).await {
            let _ = self.segments(name, before, &keep_flushed(listed)).await;
        }
    }

    /// Lists the segments, copies their binlogs and adds them to the metadata.
    async fn data(&self, name: &CollectionName, backup: &mut CollectionBackup) -> Result<Copied> {
        let mut flushed = self.list_all_flushed(name).await?;
        self.leave_out_uncommitted(name, &mut flushed).await;
        // List partitions after segments: a segment whose partition is missing was dropped with it.
        backup.partition_backups = self.partitions(name).await?;
        let (segments, copied) = self.segments(name, backup, &flushed).await?;
        place_segments(backup, segments);
        for partition in &mut backup.partition_backups {
            partition.collection_id = backup.collection_id;
            partition.segment_backups.sort_by_key(|segment| segment.segment_id);
            partition.size = partition.segment_backups.iter().map(|segment| segment.size).sum();
        }
        backup.size = backup.segments().map(|segment| segment.size).sum();
        Ok(copied)
    }
}

/// Gives the segments to their partitions, or to the collection. Those of a dropped partition are left out.
pub(crate) fn place_segments(backup: &mut CollectionBackup, segments: Vec<SegmentBackup>) {
    backup.l0_segments.clear();
    for segment in segments {
        match backup.partition_backups.iter_mut().find(|one| one.partition_id == segment.partition_id) {
            Some(partition) => partition.segment_backups.push(segment),
            None if segment.partition_id == ALL_PARTITIONS => backup.l0_segments.push(segment),
            None => {}
        }
    }
}
