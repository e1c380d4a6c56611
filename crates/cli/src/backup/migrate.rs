//! `migrate`: moves an archive to the newest format.

use eyrie_archive::limits::FORMAT;
use eyrie_capture::maintenance::migrate::migrate;
use eyrie_repository::Result;
use eyrie_text::command;
use serde_json::json;

use super::protection::quote;
use super::settings::Settings;
use super::{DONE, Output};

#[derive(clap::Args)]
#[command(after_help = "\
Common tasks:
  See what it means:   eyrie backup migrate --config eyrie.yaml --dry-run

It writes one record, copies nothing, needs no private key, and works beside a running backup. It cannot be undone.

Exit code: 0 the archive has the newest format, 1 failed (run the command again), 2 nothing was done.")]
pub(super) struct Migrate {
    #[command(flatten)]
    settings: Settings,
    /// Show what would happen, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(super) output: Output,
}

impl Migrate {
    pub(super) async fn run(self) -> Result<i32> {
        let (config, archive) = self.settings.archive()?;
        let from = archive.read_catalog().await?.whole_but_checkpoints()?.format();
        if from < FORMAT && !self.dry_run {
            migrate(&archive).await?;
        }

        let replicas: Vec<&str> = config.replicas.iter().map(|replica| replica.name.as_str()).collect();
        let event = json!({
            "event": if self.dry_run { "plan" } else { "migrated" }, "archive": archive.to_string(),
            "from": from, "to": FORMAT, "replicas": replicas,
        });
        self.output.print(&event, &self.describe(&archive.to_string(), from, &replicas));
        Ok(DONE)
    }

    fn describe(&self, archive: &str, from: u32, replicas: &[&str]) -> String {
        if from >= FORMAT {
            return format!("The archive in {archive} has format {from} already. Nothing was changed.\n");
        }
        let replicas = match replicas {
            [] => String::new(),
            names => format!("Replicas change their format with their next copy: {}.\n", names.join(", ")),
        };
        if !self.dry_run {
            return format!(
                "The archive in {archive} has format {FORMAT} now. No file was copied or changed.\n\
                 Releases that do not know that format refuse it: keep this release for restores.\n{replicas}"
            );
        }

        format!(
            "The archive in {archive} has format {from}. One record moves it to format {FORMAT}; no file is copied or \
             changed.\n\
             This cannot be undone. Releases that do not know format {FORMAT} then refuse the archive, also to restore \
             its older points in time. After going back to such a release, you would have to start a new archive.\n\
             Upgrade every host that backs up or restores first.\n{replicas}\
             Nothing was changed. To migrate, run {}\n",
            quote(command!("migrate"))
        )
    }
}
