//! `migrate`: moves an archive to the newest format.

use eyrie_archive::Result;
use eyrie_capture::maintenance::requests;
use eyrie_catalog::limits::FORMAT;
use eyrie_text::command;
use serde_json::json;

use super::settings::Settings;
use super::{DONE, Output};

#[derive(clap::Args)]
#[command(after_help = "\
Common tasks:
  Preview the migration:   eyrie backup migrate --dry-run

The migration writes one record, copies nothing, and needs no private key.
The migration cannot be undone.

Exit code: 0 the archive has the newest format, 1 failed (run the command again), 2 nothing was done.")]
pub(super) struct Migrate {
    #[command(flatten)]
    pub(super) settings: Settings,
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
            // each writer migrates when it takes over
            requests::record(&archive, Vec::new()).await?;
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
            return format!("The archive in {archive} already has format {from}. Nothing was changed.\n");
        }
        let replicas = match replicas {
            [] => String::new(),
            names => format!("Replicas change their format with their next copy: {}.\n", names.join(", ")),
        };
        if !self.dry_run {
            return format!(
                "The archive in {archive} has format {FORMAT} now. No file was copied or changed.\n\
                 Releases that do not support this format cannot use the archive. Keep this release for \
                 restores.\n{replicas}"
            );
        }

        format!(
            "The archive in {archive} has format {from}. The next command that writes moves it to format {FORMAT} with \
             one record; no file is copied or changed.\n\
             This cannot be undone. Releases that do not support format {FORMAT} then cannot use the archive, not even \
             to restore older points in time. After a downgrade to such a release, you would have to start a new \
             archive.\n\
             First upgrade Eyrie on every host that backs up or restores.\n{replicas}\
             Nothing was changed. To migrate now, run {}\n",
            command!("migrate").quote(self.settings.typed())
        )
    }
}
