//! Restores a snapshot export with Milvus's own restore, including indexes.

use std::collections::BTreeMap;

use eyrie_api::milvus as pb;
use eyrie_milvus_client::limits::MILVUS_POLL;
use eyrie_milvus_client::{Milvus, request};
use eyrie_milvus_formats::ReleaseFault;
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_formats::logical::meta::{BackupInfo, FORMAT_SNAPSHOT};
use eyrie_object_storage::bucket::Bucket;
use tokio::time::Instant;

use super::changes::unwanted;
use super::counts::rows_expire;
use super::plan::{Action, Item, Options};
use super::{Begun, Origin, Run};
use crate::commands::create::EXPORTS;
use crate::config::Settings;
use crate::limits::EXPORT_SILENCE_MAX;
use crate::repository::exported::Exported;
use crate::repository::external::{External, is_reachable};
use crate::repository::journal::{Head, Journal};
use crate::{Error, ErrorKind, Result};

/// States of a restore job in Milvus.
const COMPLETED: i32 = 3;
const FAILED: i32 = 4;
/// Journal key of the complete collection, in place of a segment id.
const ALL: i64 = 0;

/// The rows of an exported collection.
#[derive(Debug, Clone)]
pub(super) struct ExportedRows {
    /// The number of exported rows, including deleted ones; `None` if a segment's file cannot be read.
    count: Option<u64>,
    /// Why no count can show that the restored rows are right.
    pub(super) doubt: Option<String>,
    /// Whether a compaction can remove some: deleted or expired ones.
    may_shrink: bool,
}

/// Rejects options that a snapshot export does not support.
///
/// # Errors
/// An option, or this Milvus, is not supported. Nothing was changed.
pub(super) fn check(milvus: &Milvus, settings: &Settings, info: &BackupInfo, options: &Options) -> Result<()> {
    if info.format != FORMAT_SNAPSHOT {
        return Ok(());
    }
    let not = |why: String, next: &'static str| {
        let what =
            format!("the backup {} was exported by Milvus (format snapshot): {why}; nothing was changed", info.name);
        Err(Error::new(ErrorKind::Unsupported, what).advise(next))
    };
    if milvus.version() < EXPORTS {
        let why = format!("Milvus {} cannot restore it, {EXPORTS} or newer is required", milvus.version_text());
        return not(why, "upgrade Milvus, or take a backup for older versions with create --format binlog");
    }
    if !is_reachable(&settings.storage, &settings.backup) {
        let why =
            "Milvus reads such a backup directly, but cannot reach the backup storage from its own storage".to_owned();
        return not(why, "copy the backup to Milvus's object store (eyrie mirror), and set backup.storage to the copy");
    }
    let unknown = [
        ("--skip_create_collection", options.skip_create_collection),
        ("--meta_only", options.meta_only),
        ("truncateBinlogByTs", options.changes.cut),
        ("ezkMapping", !options.changes.keys.is_empty()),
    ];
    if let Some((name, _)) = unknown.into_iter().find(|(_, given)| *given) {
        return not(format!("{name} is not supported for this format"), "omit this option");
    }
    Ok(())
}

/// Checks that all files of the exports exist; returns what is known of their rows, by their targets.
///
/// # Errors
/// Files are missing, or a different number of shards was requested.
pub(super) async fn complete(
    milvus: &Milvus,
    folder: &Bucket,
    items: &[Item],
) -> Result<BTreeMap<CollectionName, ExportedRows>> {
    let mut rows = BTreeMap::new();
    for item in items {
        let Some(as_exported) = &item.as_exported else { continue };
        let shards = as_exported.shards_num;
        if shards != item.collection.shards_num {
            let what = format!("{} was exported with {shards} shards, which cannot be changed", item.source);
            return Err(
                Error::new(ErrorKind::Unsupported, what).advise("omit the number of shards; nothing was changed")
            );
        }
        let none = || {
            let what =
                format!("the backup does not contain the export location of {}; nothing was changed", item.source);
            Error::new(ErrorKind::Damaged, what).advise("exclude it with --filter, or take another backup")
        };
        let export = as_exported.snapshot_backup.as_ref().ok_or_else(none)?;
        let found = Exported::read(folder, export).await?.whole(&item.source)?;
        let may_shrink = found.has_deletes() || rows_expire(item);
        let may_lose_deletes =
            found.has_level_zero && ReleaseFault::LosesSnapshotDeletes.may_affect_version(milvus.version_text());
        let of_release = may_lose_deletes.then(|| {
            format!(
                "Milvus {} can bring deleted rows back while it restores this format, which is corrected in 3.0.8",
                milvus.version_text()
            )
        });
        let doubt = found.unread.into_iter().next().or(of_release);
        rows.insert(item.target.clone(), ExportedRows { count: found.rows, may_shrink, doubt });
    }
    Ok(rows)
}

/// The progress of an earlier run. A collection counts as created by it only if Milvus confirms that, since it may have
/// to be dropped.
pub(super) async fn begun(
    milvus: &Milvus,
    target: &CollectionName,
    journal: &Journal,
    options: &Options,
) -> Result<Begun> {
    let Some(head) = journal.head().filter(|head| head.is_resumable_in(target)) else { return Ok(Begun::Nothing) };
    let is_own = milvus.collection(target).await?.collection_id == head.collection_id;
    if is_own {
        let is_whole = head.rows.is_some() && head.wanted == options.wanted();
        return Ok(if is_whole { Begun::Whole } else { Begun::Part });
    }
    let Some(job_id) = find_job(journal) else { return Ok(Begun::Nothing) };
    if head.collection_id != 0 {
        return Ok(Begun::Nothing);
    }
    let state = milvus.get_restore_snapshot_state(pb::GetRestoreSnapshotStateRequest { job_id }).await;
    let goes_on = state.is_ok_and(|state| state.info.is_some_and(|info| info.state != FAILED));
    Ok(if goes_on { Begun::Part } else { Begun::Nothing })
}

/// The restore job that an earlier run has started in Milvus.
fn find_job(journal: &Journal) -> Option<i64> {
    journal.segments().remove(&ALL)?.task?.parse().ok()
}

impl Run<'_> {
    /// Restores the export with Milvus; returns the number of rows.
    pub(super) async fn restored_by_milvus(&self, item: &Item, journal: &Journal) -> Result<u64> {
        let target = &item.target;
        let job = match find_job(journal).filter(|_| item.action == Action::GoOn) {
            Some(job) => {
                self.reporter.info(format!("{target}: waiting for the restore that an earlier run started in Milvus"));
                job
            }
            None => self.begin(item, journal).await?,
        };
        self.reporter.step(format!("{target}: waiting for the restore by Milvus"));
        self.until_restored(item, journal, job).await?;
        self.without(item).await?;
        let found = match self.milvus.count_stored(target).await {
            Ok(found) => found,
            Err(failure) if matches!(failure.kind, ErrorKind::Unsupported | ErrorKind::Refused) => {
                self.reporter.warn(format!("{target}: cannot count the rows: {}", failure.line()));
                journal.change(|head| head.is_bounded = true).await?;
                return Ok(self.exported_rows.get(item.final_name()).and_then(|rows| rows.count).unwrap_or(0));
            }
            Err(failure) => return Err(failure),
        };
        match self.exported_rows.get(item.final_name()) {
            Some(ExportedRows { count: Some(rows), may_shrink: true, .. }) if (1..*rows).contains(&found) => {
                self.reporter.warn(format!(
                    "Milvus counts {found} rows in {target}, but {rows} were exported, including deleted and expired \
                     rows; a compaction may have removed the deleted and expired rows"
                ));
                journal.change(|head| head.is_bounded = true).await?;
                Ok(found)
            }
            Some(ExportedRows { count: Some(rows), .. }) if *rows != found => {
                let what = format!("Milvus counts {found} rows in {target}, but {rows} were exported");
                journal.change(|head| head.wrong = Some(what.clone())).await?;
                let next = "do not use this collection: restore again with --drop_exist_collection; if the error \
                            persists, verify the backup";
                Err(Error::new(ErrorKind::Damaged, what).advise(next))
            }
            _ => Ok(found),
        }
    }

    async fn begin(&self, item: &Item, journal: &Journal) -> Result<i64> {
        let target = &item.target;
        let Origin::Backup(name, _) = self.origin else { return Err(self.no_backup()) };
        if journal.head().is_some() {
            journal.clear().await?;
        }
        // Milvus creates the collection, so an incomplete one of an earlier run must be dropped.
        if item.action == Action::GoOn {
            self.drop_if_exists(target).await?;
        }
        journal.begin(Head::new(self.milvus.place(), target, String::new(), self.options.wanted())).await?;
        journal.hand(&[ALL], None, None).await?;
        let source = External::of(&self.settings.storage, &self.settings.backup, name)?;
        let source = source.copying_from(&self.settings.backup);
        let export = item.collection.snapshot_backup.as_ref().ok_or_else(|| self.no_backup())?;
        let request = pb::RestoreExternalSnapshotRequest {
            db_name: target.database.clone(),
            target_collection_name: target.name.clone(),
            snapshot_metadata_uri: source.at(export.metadata_path.trim_start_matches('/')),
            external_spec: source.spec.clone(),
        };
        let job = self.milvus.restore_external_snapshot(request).await?.job_id;
        journal.hand(&[ALL], Some(&job.to_string()), None).await?;
        Ok(job)
    }

    fn no_backup(&self) -> Error {
        Error::new(ErrorKind::Damaged, "the backup does not contain the export location").advise("verify the backup")
    }

    async fn until_restored(&self, item: &Item, journal: &Journal, job: i64) -> Result<()> {
        let target = &item.target;
        let mut progress = -1;
        let mut since = Instant::now();
        loop {
            let request = pb::GetRestoreSnapshotStateRequest { job_id: job };
            let info = self.milvus.get_restore_snapshot_state(request).await?.info.unwrap_or_default();
            if journal.head().is_some_and(|head| head.collection_id == 0)
                && let Ok(made) = self.milvus.collection(target).await
            {
                journal.change(|head| head.collection_id = made.collection_id).await?;
            }
            if info.progress != progress {
                (progress, since) = (info.progress, Instant::now());
            }
            match info.state {
                COMPLETED => return Ok(()),
                FAILED => {
                    let what = format!("Milvus failed to restore {target}: {}", info.reason);
                    journal.change(|head| head.wrong = Some(what.clone())).await?;
                    let next = "fix the reported cause, then restore again with --drop_exist_collection";
                    return Err(Error::new(ErrorKind::Refused, what).advise(next));
                }
                _ if since.elapsed() > EXPORT_SILENCE_MAX => {
                    let what = format!("the restore of {target} by Milvus is not making progress ({progress} %)");
                    return Err(Error::new(ErrorKind::Unavailable, what).advise(self.then("check Milvus's data nodes")));
                }
                _ => tokio::time::sleep(MILVUS_POLL).await,
            }
        }
    }

    /// Removes omitted settings that the export contains, and sets the collection's description.
    async fn without(&self, item: &Item) -> Result<()> {
        let target = &item.target;
        let without = &self.options.changes.without;
        let Some(as_it_was) = &item.as_exported else { return Ok(()) };
        let schema = as_it_was.schema.as_ref();
        let properties = as_it_was.properties.iter().chain(schema.iter().flat_map(|schema| &schema.properties));
        let delete_keys = unwanted(properties, &without.properties);
        let description =
            self.options.changes.single.get(item.final_name()).and_then(|single| single.description.clone());
        let properties = description.map(|value| pb::KeyValuePair { key: DESCRIPTION.to_owned(), value });
        // A call can either set or delete properties.
        for (properties, delete_keys) in [(properties.into_iter().collect(), Vec::new()), (Vec::new(), delete_keys)] {
            if !properties.is_empty() || !delete_keys.is_empty() {
                self.milvus
                    .alter_collection(request!(target, AlterCollectionRequest { properties, delete_keys }))
                    .await?;
            }
        }
        for field in schema.iter().flat_map(|schema| &schema.fields) {
            let delete_keys = unwanted(&field.type_params, &without.type_params);
            if !delete_keys.is_empty() {
                let field_name = field.name.clone();
                let request = request!(target, AlterCollectionFieldRequest { field_name, delete_keys });
                self.milvus.alter_collection_field(request).await?;
            }
        }
        for index in &as_it_was.index_infos {
            let named = without.index_params.iter().chain(&without.field_index_params);
            let delete_keys: Vec<String> = named.filter(|key| index.params.contains_key(*key)).cloned().collect();
            if !delete_keys.is_empty() {
                let request = request!(target, AlterIndexRequest { index_name: index.index_name.clone(), delete_keys });
                self.milvus.alter_index(request).await?;
            }
        }
        Ok(())
    }
}

/// Property with the description of a collection.
const DESCRIPTION: &str = "collection.description";
