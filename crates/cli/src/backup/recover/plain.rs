//! `recover` for a Milvus that runs as plain processes, and for an empty machine. It ends with the commands that start
//! what it has restored.

use eyrie_agent::recovery::refuse;
use eyrie_agent::recovery::{self, NeededRestore, PlainRecovery};
use eyrie_archive::config::Config;
use eyrie_archive::{Archive, Result};
use eyrie_catalog::{TimelineId, UnixMillis};
use eyrie_object_storage::progress::{Event, Reporter};
use eyrie_restore::whole::{Clearance, RestorePlan};
use eyrie_source::queue::apply_queue_switch;
use eyrie_text::{advice, command};
use serde_json::json;

use super::Recover;
use crate::backup::settings::{identities, open_archive, or_found};
use crate::backup::{DONE, FAILED, Output, invalid, whole};
use crate::progress::Progress;

/// The files that Compose finds by itself.
const COMPOSE_FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"];

impl Recover {
    /// An error means that this command has changed nothing.
    pub(super) async fn recover_plain(&self) -> Result<i32> {
        let options = self.options().map_err(refuse)?;
        if self.settings.archive_flags().next().is_none() && self.settings.config_file().is_none() {
            self.refuse_beside_project("ADDRESS")?;
        }
        let config = self.settings.config()?;
        let keys = or_found(identities(&self.identity)?, &config);
        recovery::check_secrets(&config, &keys, self.at.is_some()).await?;

        let archive = self.settings.open_with_copies(&config, &keys)?;
        let timeline = self.timeline.map(TimelineId);
        if self.dry_run && config.milvus.is_none() {
            self.print_needed_programs(&archive, timeline).await;
        }
        let named = self.settings.archive_flags().find(|(flag, _)| *flag == "--archive");
        if let Some((_, address)) = named
            && config.milvus.is_none()
        {
            self.refuse_beside_project(&address)?;
        }
        let mut config = recovery::complete_config(config, &archive, timeline, &|title| self.ask_secret(title)).await?;
        apply_queue_switch(&mut config, &archive, timeline).await;
        let archive = open_archive(&config, &archive.identities)?;

        let progress = Progress::status_if_slow(self.output);
        let shown = progress.reporter();
        shown.step("checking etcd, the bucket, the queue and the archive");
        // the restore shows its steps and warnings itself
        let reporter = Reporter::new(move |event| {
            if let Event::Info(line) = event {
                shown.info(line);
            }
        });
        let examined = recovery::examine_plain(&config, &archive, &options, &reporter).await;
        progress.finish();

        match examined? {
            PlainRecovery::Intact(count) => Ok(self.report_intact(count)),
            PlainRecovery::Heal(lines) => self.heal(&config, &archive, &lines).await,
            PlainRecovery::Restore(needed) => self.restore(&config, &archive, *needed).await,
        }
    }

    /// Containers mount none of the paths to which this recovery would write.
    fn refuse_beside_project(&self, archive: &str) -> Result<()> {
        let runs_milvus =
            |file: &&str| std::fs::read_to_string(file).is_ok_and(|text| text.contains("milvusdb/milvus"));
        if self.data_dir.is_some() {
            return Ok(());
        }
        let Some(file) = COMPOSE_FILES.into_iter().find(runs_milvus) else { return Ok(()) };

        let cause = format!("{file} runs Milvus in containers, and these have no backup agent yet");
        Err(invalid(cause).advise(advice!(
            "install the agent with `{}`, and then run `{}`. To restore a Milvus without containers instead, add \
             --data-dir DIR",
            command!("init --compose {} --archive {}", file, archive),
            command!("recover")
        )))
    }

    /// This list comes first, since the rest of a dry run needs these programs. That rest also reports an unreadable archive.
    async fn print_needed_programs(&self, archive: &Archive, timeline: Option<TimelineId>) {
        let programs = recovery::list_needed_programs(archive, timeline).await.unwrap_or_default();
        if !programs.is_empty() {
            self.output.print_text(&format!("The recovery needs:\n  {}\n\n", programs.join("\n  ")));
        }
    }

    async fn restore(&self, config: &Config, archive: &Archive, needed: NeededRestore) -> Result<i32> {
        let need = format!("A restore is needed, because {}.", needed.reason);
        if !self.yes || self.dry_run {
            let hint = advise_before_restore(needed.does_store_respond, self.at.is_some());
            self.output.print_text(&format!("{need}\n{hint}\n\n"));
        } else if self.output == Output::Text {
            // Nothing is left to decide, so the result comes first. Its steps say what must be stopped.
            eprintln!("{need}");
        }

        let old_topics = needed.old_topics.clone();
        if let Some(topics) = &old_topics {
            self.output.print(&json!({"event": "topics", "topics": topics.to_string()}), &format!("{topics}\n\n"));
        }

        // The examination may have waited for the last records, and retention may delete the point during a question.
        let archive = &if self.yes || self.dry_run { archive.clone().sharing_catalog() } else { archive.clone() };
        let (cluster, invocation) = self.choose_installation(config, archive).await?;
        let request = needed.into_request(config, cluster, invocation)?;

        let confirm = |plan: &RestorePlan| {
            if self.yes {
                return Ok(());
            }
            self.output.print_text(&format!("{}\n", whole::describe(plan).trim_end()));
            self.confirm().map_err(refuse)
        };
        let delete_topics = async {
            let Some(topics) = &old_topics else { return Ok(()) };
            topics.delete(config, &Progress::new("recover", self.output).reporter()).await
        };
        let ended = whole::run(
            archive,
            request,
            Clearance::Recovery,
            (!self.dry_run).then_some(&confirm),
            delete_topics,
            self.output,
        )
        .await;
        Ok(ended.unwrap_or_else(i32::from))
    }

    async fn heal(&self, config: &Config, archive: &Archive, lines: &[String]) -> Result<i32> {
        let text = format!(
            "Objects in Milvus's bucket are lost. Only these objects will be restored; the metadata and the message \
             queue stay unchanged.\n  {}\n\n",
            lines.join("\n  ")
        );
        self.output.print(&json!({"event": "plan", "plan": {"summary": lines, "steps": ["heal"]}}), &text);
        if self.dry_run {
            self.output.print_text("Nothing was changed.\n");
            return Ok(DONE);
        }
        self.confirm().map_err(refuse)?;

        let label = format!("before-recover-{}", UnixMillis::now().seconds());
        let keys = &archive.identities;
        let healed = recovery::heal_bucket(config, keys, &label, &Progress::new("recover", self.output).scoped()).await;
        let (report, _) = match healed {
            Ok(healed) => healed,
            Err(error) => return Ok(crate::backup::Stop::new(self.output, error, FAILED).into()),
        };
        let next = match eyrie_milvus_formats::damage::advise_on_snapshots(report.after.files()) {
            _ if report.healed => "1. Restart Milvus, so that it loads the files again.".into(),
            Some(advice) => {
                format!(
                    "1. Restart Milvus, so that it loads the files again.\n2. {advice}.\n3. Run this command again."
                )
            }
            None => "1. To roll back to the newest complete point in time, stop Milvus and run this command with \
                --at latest."
                .into(),
        };
        self.output.print(
            &json!({"event": "done", "done": report}),
            &format!("{}\n\nNext:\n{next}\n", report.lines().join("\n")),
        );
        Ok(if report.healed { DONE } else { FAILED })
    }
}

/// What the user must know before confirming a restore.
fn advise_before_restore(does_store_respond: bool, is_rollback: bool) -> &'static str {
    match (does_store_respond, is_rollback) {
        (true, _) => "Milvus must be stopped now. Stop the running etcd before you start the restored etcd.",
        (false, true) => "Do not restore while Milvus is still running on another machine.",
        (false, false) => {
            "If etcd has only stopped, start it and run this command again: you may need no restore.\n\
             Do not restore while Milvus is still running on another machine."
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stopped_store_without_a_rollback_may_need_no_restore() {
        let cases = [(false, false), (false, true), (true, false), (true, true)];
        let doubts =
            cases.map(|(responds, is_rollback)| advise_before_restore(responds, is_rollback).contains("no restore"));
        assert_eq!(doubts, [true, false, false, false]);
    }
}
