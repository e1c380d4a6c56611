//! Restores one collection: creates, fills, counts and loads it.

use eyrie_milvus_client::{request, schema};
use eyrie_milvus_formats::logical::is_load_wanted;
use eyrie_object_storage::ids;

use super::left_to_do::LeftToDo;
use super::load::{LoadSettings, list_loaded_partitions};
use super::plan::{Action, Item};
use super::{Run, TEMPORARY};
use crate::repository::journal::{Head, Journal};
use crate::{Error, ErrorKind, Result};

impl Run<'_> {
    /// Restores one collection; returns its number of rows, and what Milvus has rejected beside them.
    pub(super) async fn collection(&self, item: &Item) -> Result<(u64, LeftToDo)> {
        let target = &item.target;
        let Some(journal) = self.journals.get(target) else {
            let what = format!("{target} is not in the restore plan");
            return Err(Error::new(ErrorKind::Refused, what).advise("run the same command again"));
        };

        if let (Action::Keep, Some(rows)) = (item.action, journal.head().and_then(|head| head.rows)) {
            self.reporter.info(format!("{target} was restored by an earlier run; skipping it"));
            self.unstage(item).await?;
            item.segments()
                .for_each(|(_, segment)| self.reporter.done(1, u64::try_from(segment.size).unwrap_or_default()));
            return Ok((rows, self.repeat_rejected_steps(item, journal).await?));
        }
        let claim = journal.claim(target, self.reporter).await?;
        let done = match item.action {
            Action::DropAndCreate => {
                self.replace_collection(item, journal).await.map(|rows| (rows, LeftToDo::default()))
            }
            _ => self.create_and_import(item, journal).await,
        };
        drop(claim);
        // Nothing was started, so remove the journal. Errors are ignored: deleting the backup deletes the rest.
        if done.is_err() && journal.head().is_none() {
            let _ = journal.forget().await;
        }
        done
    }

    /// Creates the collection, or what it lacks, and imports its rows; returns their number.
    pub(super) async fn create_and_import(&self, item: &Item, journal: &Journal) -> Result<(u64, LeftToDo)> {
        if item.as_exported.is_some() {
            let rows = self.restored_by_milvus(item, journal).await?;
            // Not every release puts the properties into its snapshots.
            let mut left = LeftToDo::default();
            self.complete_properties(item, &mut left).await?;
            return self.finish_restore(item, journal, rows, left).await;
        }
        self.ensure_collection(item, journal).await?;
        self.partitions(item).await?;
        if self.options.drop_exist_index {
            self.drop_indexes(&item.target).await?;
        }
        let left = self.complete_settings(item).await?;

        let rows = if self.options.meta_only { 0 } else { self.import_rows(item, journal).await? };
        self.finish_restore(item, journal, rows, left).await
    }

    /// Repeats the steps beside the import, if Milvus has rejected any in an earlier run.
    pub(super) async fn repeat_rejected_steps(&self, item: &Item, journal: &Journal) -> Result<LeftToDo> {
        if !journal.head().is_some_and(|head| head.has_rejected_steps) {
            return Ok(LeftToDo::default());
        }
        let mut left = self.complete_settings(item).await?;
        // Any other collection is in service, and may have other rows by now.
        match journal.head().and_then(|head| head.rows).filter(|_| item.replaces.is_some()) {
            Some(rows) => self.load_and_count(item, journal, rows, &mut left).await?,
            None => drop(self.load_as_before(item, &mut left).await?),
        }
        Ok(left)
    }

    /// Gives the collection the properties and indexes that it lacks.
    async fn complete_settings(&self, item: &Item) -> Result<LeftToDo> {
        let mut left = LeftToDo::default();
        if item.action != Action::Fill && !self.options.skip_create_collection {
            self.complete_properties(item, &mut left).await?;
        }
        if self.options.rebuild_index {
            self.create_indexes(item, &mut left).await?;
        }
        Ok(left)
    }

    /// Final steps after the import.
    async fn finish_restore(
        &self,
        item: &Item,
        journal: &Journal,
        rows: u64,
        mut left: LeftToDo,
    ) -> Result<(u64, LeftToDo)> {
        // Applications use the aliases at once: they must neither change the count nor reach wrong rows.
        let loaded = self.load_and_count(item, journal, rows, &mut left).await;
        if !loaded.as_ref().is_err_and(|failure| failure.kind == ErrorKind::Damaged) {
            self.assign_aliases(item, journal).await?;
        }
        loaded?;

        let complete = |head: &mut Head| {
            head.rows = Some(rows);
            head.wanted = self.options.wanted();
            head.has_rejected_steps = !left.0.is_empty();
        };
        journal.change(complete).await?;
        self.unstage(item).await?;
        Ok((rows, left))
    }

    /// Creates the collection if necessary, and records it in the journal.
    async fn ensure_collection(&self, item: &Item, journal: &Journal) -> Result<()> {
        let target = &item.target;
        let temporary = || format!("{TEMPORARY}{}", ids::random_hex(6));
        let head = || Head::new(self.milvus.place(), target, temporary(), self.options.wanted());
        let goes_on = journal.head().is_some_and(|head| head.wrong.is_none());
        match item.action {
            Action::GoOn | Action::Keep => {
                self.reporter.info(format!("{target}: resuming the restore of an earlier run"));
                let id = self.same_schema(item).await?;
                return journal.change(|head| (head.collection_id, head.rows) = (id, None)).await;
            }
            Action::Fill if goes_on => {
                let id = self.same_schema(item).await?;
                if journal.head().is_some_and(|head| head.collection_id == id) {
                    self.reporter.info(format!("{target}: resuming the import of an earlier run"));
                    return Ok(());
                }
            }
            Action::Fill | Action::DropAndCreate | Action::Create => {}
        }
        // The journal belongs to a collection of this name that was dropped.
        if journal.head().is_some() {
            self.unstage(item).await?;
            journal.clear().await?;
        }
        if item.action == Action::Fill {
            let collection_id = self.same_schema(item).await?;
            let before = self.milvus.count_stored(target).await?;
            return journal.begin(self.choose_new_time(item, Head { collection_id, before, ..head() }).await?).await;
        }
        journal.begin(head()).await?;
        let id = self.create(item).await?;
        journal.change(|head| head.collection_id = id).await
    }

    /// Checks that the existing collection can take the backup's rows; returns its id.
    pub(super) async fn same_schema(&self, item: &Item) -> Result<i64> {
        let target = &item.target;
        let described = self.milvus.collection(target).await?;
        let found = schema::read(&described)?;
        match schema::difference(item.schema()?, &found) {
            None => Ok(described.collection_id),
            Some(difference) => Err(Error::new(
                ErrorKind::Refused,
                format!("{target} has a different schema in Milvus than in the backup: {difference}"),
            )
            .advise("restore the collection under another name with -s or --rename")),
        }
    }

    pub(super) async fn partitions(&self, item: &Item) -> Result<()> {
        let target = &item.target;
        let there = self.milvus.list_partitions(target).await?.partition_names;
        for partition in &item.collection.partition_backups {
            if !there.contains(&partition.partition_name) {
                let partition_name = partition.partition_name.clone();
                self.milvus.create_partition(request!(target, CreatePartitionRequest { partition_name })).await?;
            }
        }
        Ok(())
    }

    /// Imports all segments and compares Milvus's row count with the binlogs.
    async fn import_rows(&self, item: &Item, journal: &Journal) -> Result<u64> {
        self.reporter.step(format!("{}: importing", item.target));
        let rows = self.import_all(item, journal).await?;
        self.check_imported_rows(item, journal, rows).await?;
        Ok(rows)
    }

    /// Loads the collection, and compares it with the number of imported rows.
    async fn load_and_count(&self, item: &Item, journal: &Journal, imported: u64, left: &mut LeftToDo) -> Result<()> {
        if self.load_as_before(item, left).await? {
            left.record("count the rows with a query", self.check_loaded_rows(item, journal, imported).await)?;
        }
        Ok(())
    }

    /// Loads what was loaded, if it gets an index. Returns whether it has done so.
    async fn load_as_before(&self, item: &Item, left: &mut LeftToDo) -> Result<bool> {
        let is_wanted = is_load_wanted(&item.collection.load_state) && self.options.rebuild_index;
        if !is_wanted || self.options.no_load || self.options.skip_create_collection {
            return Ok(false);
        }
        let loaded = self.load(&item.target, &list_loaded_partitions(&item.collection), &LoadSettings::default()).await;
        Ok(left.record("load the collection", loaded)?.is_some())
    }
}
