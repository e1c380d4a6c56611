//! `recover` for a Milvus that runs as plain processes, and for an empty machine. It ends with the commands that start
//! what it has restored.

use std::path::{Path, PathBuf};

use eyrie_archive::{TimelineId, UnixMillis};
use eyrie_backup::Result;
use eyrie_backup::capture::apply_queue_switch;
use eyrie_backup::config::Config;
use eyrie_backup::recovery::{self, NeededRestore, PlainRecovery};
use eyrie_backup::render::Operation;
use eyrie_backup::repository::Archive;
use eyrie_backup::restore::{ClusterTarget, MetadataTarget, RestorePlan};
use eyrie_disk::datadir::DataDirFormat;
use serde_json::json;

use super::Recover;
use crate::backup::restore::{new_token, single_member};
use crate::backup::settings::{identities, open_archive};
use crate::backup::{DONE, FAILED, Output, whole};
use crate::progress::Progress;

/// The new data directory, unless the user names one.
const DATA_DIR: &str = "restored-etcd";

impl Recover {
    /// An error means that this command has changed nothing.
    pub(super) async fn recover_plain(&self) -> Result<i32> {
        let options = self.options()?;
        let (config, archive) = self.settings.archive_with(&identities(&self.identity)?)?;
        let timeline = self.timeline.map(TimelineId);
        let mut config = recovery::complete_config(config, &archive, timeline).await?;
        apply_queue_switch(&mut config, &archive, timeline).await;
        let archive = open_archive(&config, &archive.identities)?;

        if self.output == Output::Text {
            eprintln!("examining the store, the bucket, the queue and the archive");
        }
        match recovery::examine_plain(&config, &archive, &options).await? {
            PlainRecovery::Intact(count) => Ok(self.report_intact(count)),
            PlainRecovery::Heal(lines) => self.heal(&config, &archive, &lines).await,
            PlainRecovery::Restore(needed) => self.restore(&config, &archive, *needed).await,
        }
    }

    async fn restore(&self, config: &Config, archive: &Archive, needed: NeededRestore) -> Result<i32> {
        let hint = match needed.does_store_respond {
            true => "Stop that store before you start the restored one.",
            false => "If it only needs to be started, do that instead.",
        };
        self.print_text(&format!("A restore is needed, because {}.\n{hint}\n\n", needed.reason));

        let old_topics = needed.old_topics.clone();
        if let Some(topics) = &old_topics {
            self.print(&json!({"event": "topics", "topics": topics.to_string()}), &format!("{topics}\n\n"));
        }

        // Eyrie can adopt a directory of etcd, so that one serves both.
        let format = if self.store.as_deref() == Some("eyrie") { DataDirFormat::Eyrie } else { DataDirFormat::Etcd };
        let data_dir = self.data_dir.clone().unwrap_or_else(unused_data_dir);
        let cluster = ClusterTarget { format, ..single_member(&data_dir, &new_token(archive).await?)? };
        let request = needed.into_request(
            config,
            cluster,
            whole::invocation(&self.settings, config, &self.identity, Operation::Recover),
        )?;

        let confirm = |plan: &RestorePlan| {
            if self.yes {
                return Ok(());
            }
            self.print_text(&format!("{}\n", whole::describe(plan)));
            Ok(self.confirm()?)
        };
        let delete_topics = async {
            let Some(topics) = &old_topics else { return Ok(()) };
            topics.delete(config, &Progress::new("recover", self.output).reporter()).await
        };
        Ok(whole::run(archive, request, (!self.dry_run).then_some(&confirm), delete_topics, self.output).await)
    }

    async fn heal(&self, config: &Config, archive: &Archive, lines: &[String]) -> Result<i32> {
        let text = format!(
            "Lost: objects. The metadata and the message queue stay as they are.\n  {}\n\n",
            lines.join("\n  ")
        );
        self.print(&json!({"event": "plan", "plan": {"summary": lines, "steps": ["heal"]}}), &text);
        if self.dry_run {
            self.print_text("Nothing was changed.\n");
            return Ok(DONE);
        }
        self.confirm()?;

        let (progress, label) =
            (Progress::new("recover", self.output), format!("before-recover-{}", UnixMillis::now().seconds()));
        let healed = recovery::heal_bucket(config, &archive.identities, &label, &progress.reporter()).await;
        progress.finish();
        let (report, _) = match healed {
            Ok(healed) => healed,
            Err(error) => return Ok(crate::backup::print_error(self.output, &error, FAILED)),
        };
        let next = match report.healed {
            true => "1. Restart Milvus, so that it loads the files again.",
            false => "1. To go back to the newest complete point in time, stop Milvus and run this with --at latest.",
        };
        self.print(
            &json!({"event": "done", "done": report}),
            &format!("{}\n\nNext:\n{next}\n", report.lines().join("\n")),
        );
        Ok(if report.healed { DONE } else { FAILED })
    }
}

/// The first name that no finished restore has used.
fn unused_data_dir() -> PathBuf {
    let names = (1..).map(|number| if number == 1 { DATA_DIR.to_owned() } else { format!("{DATA_DIR}-{number}") });
    let is_free = |name: &String| !Path::new(name).exists() || MetadataTarget::is_begun_at(Path::new(name));
    let name = names.into_iter().find(is_free).unwrap_or_default();
    std::path::absolute(&name).unwrap_or_else(|_| name.into())
}
