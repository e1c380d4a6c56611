//! `export`: writes a point in time as a backup in the format of milvus-backup.

use std::path::PathBuf;

use eyrie_archive::Result;
use eyrie_archive::wording::plural;
use eyrie_object_storage::progress::Reporter;
use eyrie_restore::collection::{ExportPlan, ExportRequest, PreparedExport, RestorePoint, prepare_export};
use eyrie_restore::render::Operation;
use serde_json::json;

use super::collection::SelectionFlags;
use super::settings::{Moment, Settings, target_bucket};
use super::whole::renderer;
use super::{DONE, Exit, FAILED, OrExit, Output};
use crate::progress::Progress;

#[derive(clap::Args)]
#[command(after_help = "\
Common tasks:
  Every collection, as of now:  eyrie backup export --to s3://backups/backup --name monday
  A dropped collection:         … --collection birds --at before-drop

Restore it with `eyrie milvus-backup restore -n NAME`. The backup is not encrypted, so an encrypted archive
needs --allow-unencrypted.

Exit code: 0 all rows are exported, 1 the export is partial or failed (the same command continues it),
2 nothing was written.")]
pub(super) struct Export {
    #[command(flatten)]
    pub(super) settings: Settings,
    #[command(flatten)]
    point: Moment<RestorePoint>,
    #[command(flatten)]
    selection: SelectionFlags,
    /// Where to write the backup: the bucket of milvus-backup with its root path, or a local folder
    #[arg(long, value_name = "ADDRESS")]
    to: String,
    /// Storage settings for --to (YAML) [default: the settings in the section milvus]
    #[arg(long, value_name = "FILE")]
    to_config: Option<PathBuf>,
    /// Name of the backup
    #[arg(long, value_name = "NAME")]
    name: String,
    /// Continue even if binlogs are missing or damaged
    #[arg(long)]
    partial: bool,
    /// Export from an encrypted archive, although the export is not encrypted
    #[arg(long)]
    allow_unencrypted: bool,
    /// Print what would be exported, and write nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    output: Output,
}

impl Export {
    pub(super) async fn run(self) -> Exit {
        let progress = Progress::new("export", self.output);
        let reporter = progress.reporter();
        let prepared = self.prepare(&reporter).await.inspect_err(|_| progress.finish()).or_refuse(self.output)?;
        let plan = prepared.plan();
        if self.dry_run {
            progress.finish();
            self.output.print(&json!({"event": "plan", "plan": plan}), &format!("{plan}\nNothing was written.\n"));
            return Ok(DONE);
        }

        progress.line(&plan.to_string());
        let exported = prepared.run(&reporter).await;
        progress.finish();
        exported
            .map_err(|error| error.context(format!("the backup {} is incomplete", plan.name)))
            .or_fail(self.output)?;

        self.output.print(&json!({"event": "done", "done": plan}), &conclusion(plan));
        Ok(if has_all_rows(plan) { DONE } else { FAILED })
    }

    async fn prepare(&self, reporter: &Reporter) -> Result<PreparedExport> {
        let (config, archive) = self.settings.archive_with(&self.point.identity)?;
        let request = ExportRequest {
            selection: self.selection.selection(),
            at: self.point.at(),
            timeline: self.point.timeline(),
            to: target_bucket(&self.to, self.to_config.as_deref(), &config)?,
            name: self.name.clone(),
            partial: self.partial,
            allows_unencrypted: self.allow_unencrypted || self.dry_run,
            renderer: renderer(Operation::Export, &self.settings),
        };
        prepare_export(&config, &archive, request, reporter).await
    }
}

fn has_all_rows(plan: &ExportPlan) -> bool {
    plan.collections.iter().all(|collection| collection.verdict.has_all_rows())
}

fn conclusion(plan: &ExportPlan) -> String {
    let verb = if has_all_rows(plan) { "Exported" } else { "Exported IN PART:" };
    let collections = plural(plan.collections.len() as u64, "collection");
    let ExportPlan { name, to, .. } = plan;
    format!(
        "{verb} {collections} as the backup {name} in {to}.\nTo restore it, set backup.storage in backup.yaml to \
         that location, and run:\n  eyrie milvus-backup restore -n {name} --rebuild_index\n"
    )
}
