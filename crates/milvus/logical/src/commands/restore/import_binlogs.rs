//! Imports binlogs that are not part of a backup, at paths known to the caller.

use eyrie_api::milvus as pb;
use eyrie_milvus_client::schema;
use eyrie_milvus_formats::logical::meta::FieldSchema;
use eyrie_object_storage::progress::Reporter;

use super::import::{Import, segment_path};
use super::left_to_do::LeftToDo;
use super::{Item, Options, Origin, Run};
use crate::Result;
use crate::clients::Clients;
use crate::config::Settings;
use crate::repository::journal::Journal;

/// A collection that is created and filled from folders of binlogs.
pub(crate) struct Filling<'r> {
    run: Run<'r>,
    item: &'r Item,
    journal: Journal,
}

impl<'r> Filling<'r> {
    pub(crate) fn new(
        clients: &'r Clients,
        settings: &'r Settings,
        options: &'r Options,
        item: &'r Item,
        reporter: &'r Reporter,
    ) -> Filling<'r> {
        let run = Run::new(clients, settings, options, Origin::Folders, clients.storage.clone(), reporter);
        Filling { run, item, journal: Journal::of_nothing(&clients.storage) }
    }

    /// Creates the collection and, if missing, its database and partitions. Returns the fields of the collection.
    ///
    /// # Errors
    /// Milvus rejected the request, or created a different schema.
    pub(crate) async fn create(&self) -> Result<Vec<FieldSchema>> {
        let database = &self.item.target.database;
        if !self.run.milvus.databases().await?.contains(database) {
            let request = pb::CreateDatabaseRequest { db_name: database.clone(), ..Default::default() };
            self.run.milvus.create_database(request).await?;
        }
        self.run.create(self.item).await?;
        self.run.partitions(self.item).await?;

        let mut left = LeftToDo::default();
        self.run.complete_properties(self.item, &mut left).await?;
        left.0.iter().for_each(|step| self.run.reporter.warn(format!("left to do: {step}")));
        let created = self.run.milvus.collection(&self.item.target).await?;
        Ok(schema::read(&created)?.list_stored_fields())
    }

    /// Imports one folder of insert logs, given as Milvus addresses it; returns the number of imported rows.
    ///
    /// # Errors
    /// Milvus can't read or import the folder.
    pub(crate) async fn import(&self, partition: &str, folder: &str, segment: i64) -> Result<u64> {
        let _turn = self.run.imports.acquire().await;
        let files = vec![vec![segment_path(self.run.milvus.version(), folder)]];
        let import = Import { partition, files, segments: vec![segment], ..Import::default() };
        self.run.run_import(self.item, &self.journal, &import).await
    }
}
