//! Exports collections of a point in time as a backup in the format of milvus-backup. Needs no Milvus.
//!
//! Zilliz's milvus-backup cannot restore segments that are older than an added vector field, or L0 deletes into Milvus
//! 2.3. The plan does not warn of these two cases.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::Config;
use eyrie_archive::findings::{CollectionWarning, Warning};
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_catalog::{HashKind, TimelineId};
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::logical::BackupName;
use eyrie_milvus_formats::logical::manifest::{FailedCollection, Object};
use eyrie_milvus_formats::logical::meta::BackupInfo;
use eyrie_milvus_logical as logical;
use eyrie_milvus_logical::archived::BackupWriter;
use eyrie_object_storage::bucket::BucketConfig;
use eyrie_object_storage::progress::Reporter;
use eyrie_text::plural;
use serde::Serialize;

use super::contents::Contents;
use super::copy::{advise_on_archive, copy_binlogs};
use super::metadata::CollectionAtPoint;
use super::point::{Reader, Wanted};
use super::text::refusal;
use super::{PlannedCollection, RestorePoint, Selection};
use crate::render::{Findings, Renderer};

#[derive(Debug, Clone)]
pub struct ExportRequest {
    /// What to export; `None`: every collection.
    pub selection: Option<Selection>,
    /// The point in time.
    pub at: RestorePoint,
    /// The point's timeline; `None`: the latest, or for a time the one that was current then.
    pub timeline: Option<TimelineId>,
    /// The folder of backups: milvus-backup's bucket with its `backupRootPath`.
    pub to: BucketConfig,
    /// The name of the backup.
    pub name: String,
    /// Exports what exists, even if the archive lacks binlogs.
    pub partial: bool,
    /// Exports the rows of an encrypted archive, although an export is not encrypted.
    pub allows_unencrypted: bool,
    /// Words the findings for the caller's command.
    pub renderer: Renderer,
}

/// What an export will write. Formats as text for a terminal.
#[derive(Debug, Clone, Serialize)]
pub struct ExportPlan {
    /// The address of the archive.
    pub from: String,
    /// The address of the folder of backups.
    pub to: String,
    /// The name of the backup.
    pub name: String,
    /// The collections, by name.
    pub collections: Vec<PlannedCollection>,
    /// What the user must know before using the result.
    pub warnings: Findings<Warning>,
    /// Further notes.
    pub notes: Vec<String>,
}

/// A validated export. Nothing is written yet.
#[derive(Debug)]
pub struct PreparedExport {
    plan: ExportPlan,
    contents: Vec<Contents>,
    archive: Archive,
    name: BackupName,
    request: ExportRequest,
}

/// Reads the metadata of the selection, and checks that the archive has its binlogs. Writes only temporary files.
///
/// # Errors
/// What is missing or conflicting, and how to correct the request.
#[boxed(?Send)]
pub async fn prepare_export(
    config: &Config,
    archive: &Archive,
    request: ExportRequest,
    reporter: &Reporter,
) -> Result<PreparedExport> {
    let renderer = request.renderer.clone();
    plan_export(config, archive, request, reporter).await.map_err(|error| renderer.complete(error))
}

async fn plan_export(
    config: &Config,
    archive: &Archive,
    request: ExportRequest,
    reporter: &Reporter,
) -> Result<PreparedExport> {
    let invalid = |cause: String| Error::new(ErrorKind::Request, cause);
    let name = BackupName::parse(&request.name).map_err(|error| invalid(error.to_string()).caused_by(error))?;
    let wanted = request.selection.as_ref().map(Wanted::of).transpose()?.unwrap_or_default();
    let to = request.to.url.to_string();
    if request.at == RestorePoint::BeforeDrop && request.selection.is_none() {
        return Err(invalid("--at before-drop needs the name of the dropped collection or database".into())
            .advise("pass --collection or --database"));
    }
    if request.to.url.join(name.as_str()).overlaps(&config.archive.url) {
        return Err(invalid(format!("{to} overlaps the archive")).advise("choose another --to"));
    }
    if BackupWriter::exists(&request.to, &name).await.map_err(refusal)? {
        return Err(invalid(format!("the backup {name} already exists in {to}")).advise("choose another --name"));
    }

    reporter.step("reading the catalog");
    let mut reader = Reader::open(config.milvus_root(), archive, wanted, request.partial).await?;
    let found = reader.read(request.at, request.timeline, None, reporter).await?;
    let mut contents = reader.find_binlogs(found, reporter).await?;
    for collection in &mut contents {
        collection.check_convertible(archive, reporter).await?;
        collection.count_live_rows(archive, |_| ()).await;
    }

    if !request.allows_unencrypted && contents.iter().any(Contents::is_encrypted) {
        return Err(invalid(format!(
            "the archive is encrypted, but everybody who can read {to} could read the export"
        ))
        .advise("to export the rows without encryption, add --allow-unencrypted"));
    }
    contents.iter_mut().for_each(|collection| collection.apply_warnings(&reader.warnings, request.at));

    let Reader { mut warnings, notes, .. } = reader;
    for collection in contents.iter().filter(|collection| collection.lacks_term_vectors()) {
        warnings.push(Warning::Collection(collection.at_point.archived.name(), CollectionWarning::LacksTermVectors));
    }
    for collection in contents.iter().filter(|collection| collection.has_manifests()) {
        warnings.push(Warning::Collection(collection.at_point.archived.name(), CollectionWarning::NeedsConversion));
    }
    let warnings = request.renderer.bind(warnings);
    let collections = contents.iter().map(Contents::planned).collect();
    let plan = ExportPlan { from: archive.to_string(), to, name: name.to_string(), collections, warnings, notes };
    Ok(PreparedExport { plan, contents, archive: archive.clone(), name, request })
}

impl PreparedExport {
    pub fn plan(&self) -> &ExportPlan {
        &self.plan
    }

    /// Copies and verifies the binlogs, then writes the metadata. The same request completes an interrupted export.
    ///
    /// # Errors
    /// A file of the archive is damaged, or a bucket failed. The backup is then incomplete, and no tool restores it.
    #[boxed(?Send)]
    pub async fn run(&self, reporter: &Reporter) -> Result<()> {
        let points = super::list_points(&self.plan.collections);
        let written = self.archive.holding(&points, reporter, self.write_backup(reporter)).await;
        written.map_err(|error| self.request.renderer.complete(error))
    }

    async fn write_backup(&self, reporter: &Reporter) -> Result<()> {
        let failed = |error: logical::Error| Error::new(ErrorKind::LocalFile, error.line()).caused_by(error);
        let writer = BackupWriter::begin(&self.request.to, &self.name).await.map_err(failed)?;

        reporter.step("copying binlogs");
        let binlogs: BTreeMap<_, _> = self.contents.iter().flat_map(|collection| collection.binlogs.clone()).collect();
        // `run` holds the points of the other collections
        if let Some(first) = self.contents.first() {
            let files = first.at_point.hold(&self.archive).await;
            copy_binlogs(&files, &binlogs, writer.folder(), reporter).await.map_err(advise_on_archive)?;
        }

        let objects = binlogs.into_iter().map(|(path, binlog)| {
            let (len, hash) = binlog.content();
            let sha256 = hash.hex_if(HashKind::Sha256);
            let blake3 = hash.hex_if(HashKind::Blake3);
            (path, Object { len, sha256, blake3, ..Object::default() })
        });
        writer.finish(self.info(), objects.collect(), self.incomplete()).await.map_err(failed)
    }

    fn info(&self) -> BackupInfo {
        let mut info = BackupInfo::default();
        for Contents { at_point, .. } in &self.contents {
            let mut collection = at_point.archived.backup.clone();
            // milvus-backup may leave out the rows after this time
            let after_writes = at_point.unflushed.as_ref().map_or(0, |unflushed| unflushed.newest.unix_ms() + 1);
            let at_ms = at_point.at_ms.0.unsigned_abs().max(after_writes);
            collection.backup_timestamp = HybridTs::from_unix_ms(at_ms).0;
            collection.backup_physical_timestamp = at_ms / 1000;

            info.backup_timestamp = info.backup_timestamp.max(collection.backup_timestamp);
            info.milvus_version.clone_from(&at_point.version);
            info.collection_backups.push(collection);
            if info.database_backups.iter().all(|known| known.db_name != at_point.archived.database.db_name) {
                info.database_backups.push(at_point.archived.database.clone());
            }
        }
        info
    }

    fn incomplete(&self) -> Vec<FailedCollection> {
        let incomplete = self.contents.iter().map(|one| &one.at_point).filter(|one| !one.verdict.is_complete());
        let described = incomplete.map(|CollectionAtPoint { archived, verdict, .. }| {
            let name = archived.name();
            let unflushed = if verdict.is_row_log_damaged { ", and the writes in a damaged row log" } else { "" };
            let rows = plural(verdict.missing_rows, "row");
            let deletes = plural(verdict.missing_deletes, "delete");
            let why = verdict.doubt.clone().unwrap_or_else(|| format!("it is missing {rows} and {deletes}{unflushed}"));
            FailedCollection { database: name.database, name: name.name, why }
        });
        described.collect()
    }
}
