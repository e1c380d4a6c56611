//! `rebuild`: builds a lost catalog from the archive's other files.

use std::path::PathBuf;

use eyrie_archive::Result;
use eyrie_archive::progress::Reporter;
use eyrie_archive::wording::plural;
use eyrie_capture::maintenance::lost_catalog::{self, CatalogPlan};
use eyrie_catalog::{Catalog, Timeline};
use eyrie_text::command;
use serde_json::json;

use super::settings::Settings;
use super::{DONE, FAILED, Output};

#[derive(clap::Args)]
#[command(after_help = "\
Common tasks:
  Preview the catalog:   eyrie backup rebuild --identity backup.key --dry-run

The command reads every snapshot and the entire change log. No file is replaced or deleted.
If you have a replica, or a copy of catalog/ and checkpoint/, use that instead: it contains more than can be rebuilt.

Exit code: 0 rebuilt, 1 failed (run the command again) or damaged files were left out, 2 nothing was done.")]
pub(super) struct Rebuild {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// File with a private key, if the archive is encrypted; may be repeated
    #[arg(long, value_name = "FILE")]
    identity: Vec<PathBuf>,
    /// Show what the archive's files contain, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(super) output: Output,
}

impl Rebuild {
    pub(super) async fn run(self) -> Result<i32> {
        let (config, archive) = self.settings.archive_with(&self.identity)?;
        let mut plan = lost_catalog::prepare(&archive, &config).await?;
        if !self.dry_run {
            lost_catalog::write(&archive, &plan, &Reporter::none()).await?;
            plan.catalog = archive.read_catalog().await?.catalog;
        }

        let event = json!({
            "event": if self.dry_run { "plan" } else { "rebuilt" }, "timelines": plan.catalog.spans(),
            "objects": (!self.dry_run).then(|| plan.catalog.totals()), "damaged": plan.damaged,
            "unused_row_files": plan.unused_row_files, "objects_for_other_keys": plan.unopened,
        });
        self.output.print(&event, &(self.describe_contents(&plan) + &self.describe_limits(&plan)));
        Ok(if plan.damaged.is_empty() && plan.unopened == 0 { DONE } else { FAILED })
    }

    fn describe_contents(&self, plan: &CatalogPlan) -> String {
        let mut page =
            if self.dry_run { "The archive's files contain:\n" } else { "The catalog is rebuilt. It lists:\n" }
                .to_owned();
        page.extend(plan.catalog.timelines().map(|line| describe_timeline(&plan.catalog, line)));
        if !self.dry_run {
            page += &format!("  {}\n", plural(plan.catalog.totals().objects, "object"));
        }
        page.extend(plan.damaged.iter().map(|damage| format!("  DAMAGE, left out: {damage}\n")));
        if plan.unopened > 0 {
            page += &format!(
                "  WARNING: none of the given private keys opens {}. Keep your earlier private keys: a restore may \
                 need them\n",
                plural(plan.unopened, "object")
            );
        }
        page
    }

    fn describe_limits(&self, plan: &CatalogPlan) -> String {
        let mut page = "This information cannot be rebuilt from the files:\n  the changes of up to ten minutes before \
                        the backup last ran, which may have been only in the catalog\n"
            .to_owned();
        if plan.catalog.timelines().any(|line| line.source.objects) {
            page += "  whether all objects of a revision were copied: restore with --partial, which lists each missing \
                     object\n";
        }
        if plan.catalog.has_earlier_keys() {
            page += "  which of the given private keys each file needs: keep all of them\n";
        }
        if plan.unused_row_files > 0 {
            let files = plural(plan.unused_row_files, "file");
            page += &format!("  how complete the row log is in {files}: no restore uses these files\n");
        }

        if self.dry_run {
            return page + "Nothing was changed. To write the catalog, run the same command without --dry-run.\n";
        }
        page + &format!(
            "Retention deletes the files that the catalog does not list.\nNext: run {}, and \
             start the backup. The backup begins a new timeline.\n",
            command!("verify --read-data").quote(self.settings.typed())
        )
    }
}

fn describe_timeline(catalog: &Catalog, line: &Timeline) -> String {
    let runs: Vec<String> = catalog.runs(line).iter().map(|run| format!("{} to {}", run.from, run.to)).collect();
    let snapshots = plural(line.fulls.len() as u64, "full snapshot");
    format!("  timeline {}: {snapshots}; the metadata of the revisions {}\n", line.id, runs.join(", "))
}
