//! `heal`: repairs Milvus's bucket from the archive, accepts a loss, or undoes that.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use eyrie_archive::Result;
use eyrie_restore::heal::{self, HealReport, HealRequest, PlannedLoss};
use eyrie_text::{command, shell_word};
use serde::Serialize;

use super::settings::{Settings, identities, or_found};
use super::{DONE, FAILED, Output};
use crate::progress::Progress;

#[derive(clap::Args)]
#[allow(clippy::struct_excessive_bools, reason = "they are flags")]
pub(super) struct Heal {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// File with a private key, if the archive is encrypted; may be repeated
    #[arg(long, value_name = "FILE")]
    identity: Vec<PathBuf>,
    /// Only this collection
    #[arg(long, value_name = "[DATABASE.]NAME")]
    collection: Option<String>,
    /// Also read Milvus's files, and replace those that differ from the archived copy
    #[arg(long)]
    read_data: bool,
    /// Have Milvus rebuild indexes whose files have no copy; Milvus must be stopped
    #[arg(long)]
    rebuild_indexes: bool,
    /// Stop using lost statistics files that merged statistics replace; Milvus must be stopped
    #[arg(long)]
    forget_statistics: bool,
    /// Drop this segment and its rows, if its files have no copy; may be repeated; Milvus must be stopped
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    give_up_segment: Vec<i64>,
    /// New file in which to save the metadata keys before they are changed [default: in the state directory]
    #[arg(long, value_name = "FILE")]
    undo_file: Option<PathBuf>,
    /// Restore the metadata keys that were saved in this file; Milvus must be stopped
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with_all = ["collection", "read_data", "rebuild_indexes", "forget_statistics", "give_up_segment"],
        conflicts_with = "undo_file"
    )]
    undo: Option<PathBuf>,
    /// Show the plan, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) output: Output,
}

impl Heal {
    pub(super) async fn run(self) -> Result<i32> {
        let progress = Progress::new("healing", self.output);
        let result = match &self.undo {
            Some(file) => self.undo(file).await,
            None => self.heal(&progress).await,
        };
        progress.finish();
        result
    }

    async fn heal(&self, progress: &std::sync::Arc<Progress>) -> Result<i32> {
        let request = HealRequest {
            collection: self.collection.clone(),
            read_data: self.read_data,
            rebuild_indexes: self.rebuild_indexes,
            forget_statistics: self.forget_statistics,
            give_up_segments: self.give_up_segment.clone(),
            undo_file: self.undo_file.clone(),
        };
        let config = self.settings.with_optional_archive()?;
        let reporter = progress.reporter();
        let identities = or_found(identities(&self.identity)?, &config);
        let prepared = heal::prepare(&config, &identities, request, &reporter).await?;

        let plan = prepared.plan();
        let is_last = self.dry_run || !plan.has_work();
        if is_last {
            progress.finish();
            self.print(
                "plan",
                plan,
                [plan.lines(), vec!["Nothing was changed.".into()], self.offer(&plan.losses)].concat(),
            );
            return Ok(if plan.heals_all() { DONE } else { FAILED });
        }
        self.print("plan", plan, plan.lines());

        let report = prepared.run(&reporter).await?;
        progress.finish();
        self.print("healed", &report, [report.lines(), self.next_steps(&report)].concat());
        Ok(if report.healed { DONE } else { FAILED })
    }

    async fn undo(&self, file: &Path) -> Result<i32> {
        let prepared = heal::prepare_undo(&self.settings.with_optional_archive()?, file).await?;
        let plan = prepared.plan();
        self.print("plan", plan, plan.lines());

        if self.dry_run || plan.keys.is_empty() {
            self.output.print_text("Nothing was changed.\n");
        } else {
            prepared.run().await?;
            let next = format!("  {} --dry-run", self.command());
            let result = "Undone. Milvus needs the damaged files again. To see which are missing:";
            self.print("undone", plan, vec![result.into(), next]);
        }
        Ok(if plan.superseded.is_empty() { DONE } else { FAILED })
    }

    fn next_steps(&self, report: &HealReport) -> Vec<String> {
        let mut lines = self.offer(&report.left);
        if let Some(file) = &report.undo_file {
            let file = shell_word(file.as_os_str().as_encoded_bytes());
            lines.push(format!("To undo, while Milvus is stopped: {} --undo {file}", self.command()));
        }
        if report.healed {
            lines.push(match report.undo_file {
                Some(_) => "Next: start Milvus.".into(),
                None => "Next: load the collections that failed to load.".into(),
            });
        } else if report.left.is_empty() && report.warnings.is_empty() {
            lines.push(format!("Next: {} --dry-run", self.command()));
        }
        lines
    }

    /// The command that accepts all losses, unless this one does.
    fn offer(&self, losses: &[PlannedLoss]) -> Vec<String> {
        if losses.iter().all(|loss| loss.accepted || loss.flag().is_none()) {
            return Vec::new();
        }
        let flags: BTreeSet<String> = losses.iter().filter_map(PlannedLoss::flag).collect();
        let collection = self.collection.iter().map(|name| format!("--collection {}", shell_word(name)));
        let flags: Vec<String> = collection.chain(self.read_data.then(|| "--read-data".into())).chain(flags).collect();
        vec![format!("Next: if no other copy exists, stop Milvus, then run: {} {}", self.command(), flags.join(" "))]
    }

    fn command(&self) -> String {
        let files = self.identity.iter().map(|file| shell_word(file.as_os_str().as_encoded_bytes()));
        let keys: String = files.map(|file| format!(" --identity {file}")).collect();
        format!("{}{keys}", command!("heal").on(self.settings.typed()))
    }

    fn print(&self, event: &str, value: &impl Serialize, lines: Vec<String>) {
        let text = lines.join("\n") + "\n";
        let mut value = serde_json::to_value(value).unwrap_or_default();
        value["event"] = event.into();
        value["lines"] = lines.into();
        self.output.print(&value, &text);
    }
}
