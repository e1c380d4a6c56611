//! The steps with which the backup continues after a restore.

use eyrie_archive::findings::{RowWarning, Warning};
use eyrie_archive::is_dead;
use eyrie_catalog::WriterId;
use eyrie_deployment::init::AgentFolder;
use eyrie_disk::atomic::parent_of;
use eyrie_object_storage::ids;
use eyrie_text::{command, command_name, printable};

use super::{NextStep, quote};
use crate::render::Operation;
use crate::whole::agent::PlannedAgent;
use crate::whole::plan::PreparedRestore;
use crate::whole::rows::{OldQueueUse, QueueTarget};

impl PreparedRestore {
    pub(super) fn continue_backup(&self) -> NextStep {
        let invocation = &self.request.invocation;
        if invocation.archive.as_ref().is_some_and(|archive| archive.as_of.is_some()) {
            return NextStep::new(concat!(
                "do NOT continue the backup in this archive. Copy the archive's earlier state to a new bucket (`",
                command_name!("copy"),
                "` with --as-of and --to), and set that bucket as the agent's `archive` (docs/buckets.md)"
            ));
        }
        if invocation.is_replica {
            return NextStep::new(
                "continue the backup as before. If the original archive is lost, first make this replica the archive \
                 (docs/replicas.md)",
            );
        }
        let written = self.plan.settings.as_ref().and_then(|settings| settings.backup_file.as_ref());
        let Some(file) = invocation.config_file.as_ref().or(written) else {
            return NextStep::new(
                "continue the backup with the command that you used before. The backup begins a new timeline",
            );
        };

        if let Some(agent) = self.plan.settings.as_ref().and_then(|settings| settings.agent.as_ref()) {
            return start_new_agent(agent);
        }

        let folder = AgentFolder(std::path::absolute(parent_of(file)).unwrap_or_default());
        let text = "continue the backup, unless the agent is still running";
        let mut step = match folder.unit().exists() && folder.config().file_name() == file.file_name() {
            true => enable_unit(text, &folder),
            false => {
                NextStep { commands: vec![format!("eyrie agent --config {}", quote(file))], ..NextStep::new(text) }
            }
        };
        let is_elsewhere =
            self.request.changes.as_ref().is_some_and(|changes| changes.queue_use == OldQueueUse::Untouched);
        let is_running = !is_elsewhere && self.step_context.backup.as_ref().is_some_and(is_alive_here);
        let target =
            if self.plan.rows.is_some() { self.request.changes.as_ref().map(|changes| &changes.queue) } else { None };
        match (&invocation.config_file, target) {
            (Some(_), Some(QueueTarget::Named(queue))) if invocation.queue.as_ref() != Some(queue) => {
                step.text = "restart the backup. If the agent is still running, stop it first".into();
                let setting = serde_json::to_string(queue).unwrap_or_default();
                step.details.push(format!("First set `milvus.queue` in its configuration to the new queue: {setting}"));
            }
            (Some(_), _) if is_running && self.check_replay().is_some() => {
                step = NextStep::new("leave the backup running on this machine");
            }
            (Some(_), _) if is_running => {
                let check = command!("status").on(&self.archive.flags);
                step = NextStep::new(format!(
                    "leave the backup running on this machine. When all steps are done, run `{check}`"
                ));
            }
            (Some(_), _) => {}
            (None, _) => {
                let missing = self.plan.settings.iter().flat_map(|settings| &settings.missing_secrets);
                step.details.extend(missing.map(|secret| printable(format!("First provide the secret in {secret}."))));
                step.details.push(
                    "If you had notifications, add `agent.notify` to this file. For other commands, set EYRIE_CONFIG \
                     to this file."
                        .into(),
                );
            }
        }
        if is_elsewhere {
            step.details.push(
                "Skip this step if the original Milvus is still running: the archive belongs to that Milvus.".into(),
            );
        }
        step
    }

    /// The last step of a recovery with a rebuilt queue: only the backup can confirm that Milvus has the queue's writes.
    pub(super) fn check_replay(&self) -> Option<NextStep> {
        let invocation = &self.request.invocation;
        let is_earlier_state = invocation.archive.as_ref().is_some_and(|archive| archive.as_of.is_some());
        let is_continued = self.request.operation() == Operation::Recover && !is_earlier_state;
        if self.plan.rows.is_none() || !is_continued {
            return None;
        }

        let settings = self.plan.settings.as_ref();
        let installed = settings.and_then(|settings| settings.agent.as_ref()).map(|agent| agent.folder.config());
        let file = installed.or_else(|| invocation.config_file.clone().filter(|_| !invocation.is_replica))?;
        let may_skip_flush =
            self.plan.warnings.iter().any(|one| matches!(one, Warning::Rows(RowWarning::FlushMayBeSkipped)));
        let when = if may_skip_flush { "two minutes after Milvus is ready" } else { "when Milvus is ready" };
        let text = format!("{when}, check the result. Let clients write only if the answer is that Milvus is well");
        let command = format!("{} --config {}", command_name!("status"), quote(&file));
        Some(NextStep { commands: vec![command], ..NextStep::new(text) })
    }
}

/// Only a process of this machine is known to run. One elsewhere may have been lost since its last record.
fn is_alive_here(writer: &WriterId) -> bool {
    ids::is_of_this_system(writer) && !is_dead(writer)
}

fn start_new_agent(agent: &PlannedAgent) -> NextStep {
    let silence =
        if agent.has_receivers { "" } else { ". The agent sends no notifications until you set `agent.notify`" };
    let mut step = enable_unit(&format!("continue the backup{silence}"), &agent.folder);
    if agent.promotes_replica {
        step.details.push(
            "This permanently turns the replica into the archive, which then has no replicas (docs/replicas.md)."
                .into(),
        );
    }
    if !agent.missing_files.is_empty() {
        let files: Vec<String> = agent.missing_files.iter().map(|file| quote(file)).collect();
        step.details.push(format!("FIRST create these files, which are not in the archive: {}", files.join(" ")));
    }
    if !std::path::absolute(AgentFolder::NAME).is_ok_and(|found| found == agent.folder.0) {
        step.details.push(format!("For other commands: export EYRIE_CONFIG={}", quote(&agent.folder.config())));
    }
    step
}

/// Starts an agent now, and after each reboot.
fn enable_unit(text: &str, folder: &AgentFolder) -> NextStep {
    NextStep {
        commands: vec![format!("sudo systemctl enable --now {}", quote(&folder.unit()))],
        details: vec![format!("Without systemd: eyrie agent --config {} --standby", quote(&folder.config()))],
        ..NextStep::new(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_process_of_this_machine_counts_as_a_running_backup() {
        let own = ids::writer_id();
        let nonce = own.as_str().rsplit(':').next().unwrap();
        let parent = std::os::unix::process::parent_id();
        let with_nonce = |nonce: &str| WriterId::new(format!("{}:{parent}:{nonce}", ids::host())).unwrap();

        assert!(is_alive_here(&with_nonce(nonce)));
        assert!(!is_alive_here(&with_nonce("elsewhere")));
        assert!(!is_alive_here(&own));
    }
}
