//! Provides a backup's segments to a caller that runs the imports itself: paths for Milvus and expected row counts.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use eyrie_milvus_formats::logical::BackupName;
use eyrie_milvus_formats::logical::meta::SegmentBackup;
use eyrie_object_storage::ids;
use eyrie_object_storage::progress::Reporter;

use super::counts::rows_expire;
use super::integrity::Folders;
use super::{Item, L0Deletes, Options, Origin, Run, TEMPORARY, integrity, known};
use crate::clients::Clients;
use crate::config::Settings;
use crate::repository::journal::{Head, Journal};
use crate::repository::store::Backup;
use crate::{Error, ErrorKind, Result};

impl<'r> Run<'r> {
    /// Prepares a run that stages segments, and checks that all binlogs exist.
    ///
    /// # Errors
    /// Binlogs are missing or have the wrong length, or this Milvus can't import them.
    pub(crate) async fn for_staging(
        clients: &'r Clients,
        settings: &'r Settings,
        name: &'r BackupName,
        backup: &'r Backup,
        items: &[Item],
        reporter: &'r Reporter,
    ) -> Result<Run<'r>> {
        static OPTIONS: std::sync::LazyLock<Options> = std::sync::LazyLock::new(Options::default);
        let Clients { milvus, storage, store } = clients;
        let manifest = backup.manifest.as_ref();
        let folders = integrity::check_binlogs(store, name, backup, items, reporter).await?;
        known::check(milvus, items)?;
        if let Some(item) = items.iter().find(|item| item.collection.segments().any(|one| one.folder.is_some())) {
            let what = format!("{} has segments of storage version 3; nothing was changed", item.source);
            return Err(Error::new(ErrorKind::Unsupported, what).advise("use `restore`, which converts them"));
        }
        let mut journals = BTreeMap::new();
        for item in items {
            let journal = Journal::of_nothing(storage);
            let temporary = format!("{TEMPORARY}{}", ids::random_hex(6));
            journal.begin(Head::new(milvus.place(), &item.target, temporary, String::new())).await?;
            journals.insert(item.target.clone(), journal);
        }
        let origin = Origin::Backup(name, manifest);
        let mut run = Run { journals, ..Run::new(clients, settings, &OPTIONS, origin, store.folder(name)?, reporter) };
        run.in_place &= folders == Folders::OnlyBinlogs;
        Ok(run)
    }

    /// Provides a segment with its deletes to Milvus. Returns the number of rows that its import adds, and its paths
    /// unless it adds none.
    ///
    /// # Errors
    /// A binlog can't be read or copied.
    pub(crate) async fn select_and_stage(
        &self,
        item: &Item,
        segment: &SegmentBackup,
        l0: &L0Deletes,
    ) -> Result<(RangeInclusive<u64>, Option<Vec<String>>)> {
        let selection = self.select_rows(item, segment, l0).await?;
        let paths = if selection.is_empty() { None } else { Some(self.stage(item, segment, &selection).await?) };
        Ok((selection.rows(), paths))
    }

    /// Milvus's row count of a collection, or `None` if it does not match the imported rows. It may be lower if rows
    /// expire.
    ///
    /// # Errors
    /// Milvus is unreachable.
    pub(crate) async fn counted(&self, item: &Item, imported: u64) -> Result<Option<u64>> {
        let rows = self.milvus.count_stored(&item.target).await?;
        Ok((rows == imported || rows_expire(item) && rows < imported).then_some(rows))
    }

    /// Deletes the copies in Milvus's storage.
    ///
    /// # Errors
    /// The storage failed.
    pub(crate) async fn clean(&self, items: &[Item]) -> Result<()> {
        for item in items {
            self.unstage(item).await?;
        }
        Ok(())
    }
}
