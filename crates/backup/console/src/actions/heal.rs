//! The action that copies damaged files of Milvus's bucket back from the archive. It never changes metadata.

use std::sync::Arc;

use eyrie_agent::Job;
use eyrie_archive::Result;
use eyrie_archive::wording::plural;
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;
use eyrie_restore::heal::{self, HealRequest};
use eyrie_text::{ArchiveFlags, command};

use super::ledger::{Outcome, RunState};
use super::{ActionKind, ActionPlan, ActionRequest, PreparedAction, hash_of};
use crate::commands::Commands;
use crate::limits::ACTION_LINES_MAX;
use crate::server::Shared;

pub(super) async fn prepare(shared: &Arc<Shared>, reporter: &Reporter) -> Result<PreparedAction> {
    let identities = Identities::load(shared.config.console.identity.as_ref())?;
    let prepared = heal::prepare(&shared.config, &identities, HealRequest::default(), reporter).await?;
    let planned = prepared.plan();

    let mut warnings = Vec::new();
    if !planned.losses.is_empty() {
        warnings.push(warn_of_losses(&shared.commands, !identities.is_empty()));
    }
    let title = match planned.copies.len() + planned.moves.len() {
        0 => "No file can be copied back".into(),
        count => format!("Heal {} in {}", plural(count as u64, "file"), planned.bucket),
    };
    let is_intact = !planned.has_work() && planned.losses.is_empty() && planned.unchecked.is_empty();
    let title = if is_intact { "Nothing to heal".into() } else { title };
    let plan = ActionPlan { action: ActionKind::Heal, title, lines: shorten(planned.lines()), warnings };
    let details = hash_of(&(&planned.copies, &planned.moves, &planned.losses));
    let has_work = planned.has_work();

    let shared = shared.clone();
    let reporter = reporter.clone();
    let work = async move {
        let report = prepared.run(&reporter).await?;
        if let Some(agent) = &shared.agent
            && agent.status.now().failures.contains_key(Job::Bucket.name())
        {
            // only its next check ends the alarm
            agent.jobs.request(Job::Bucket);
        }
        let state = if report.healed { RunState::Succeeded } else { RunState::Incomplete };
        Ok(Outcome::new(state, shorten(report.lines())))
    };
    Ok(PreparedAction { plan, pinned: ActionRequest::Heal, details, work: has_work.then(|| Box::pin(work) as _) })
}

/// The command reads the archive as this plan did, so it needs the same private key.
fn warn_of_losses(commands: &Commands, needs_key: bool) -> String {
    let command = commands.line_with_key("backup heal", needs_key);
    format!(
        "Some damaged files have no copy in the archive, and cannot be repaired. To accept a loss, stop Milvus, \
         and run `{command}` with the flag that this plan shows for that loss."
    )
}

/// A bucket may have thousands of damaged segments. The last lines, which have the conclusion, stay.
fn shorten(mut lines: Vec<String>) -> Vec<String> {
    if lines.len() > ACTION_LINES_MAX {
        let left_out = ACTION_LINES_MAX / 2..lines.len() - ACTION_LINES_MAX / 2;
        let note = format!(
            "… and {}; `{heal}` prints all lines.",
            plural(left_out.len() as u64, "more line"),
            heal = command!("heal --dry-run").on(ArchiveFlags::NONE)
        );
        lines.splice(left_out, [note]);
    }
    lines
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use eyrie_archive::config::Config;
    use eyrie_object_storage::bucket::SecretSource;

    use super::*;

    #[test]
    fn the_command_that_accepts_a_loss_has_the_private_key() {
        let mut config = Config::default();
        config.console.identity = Some(SecretSource::File("/key".into()));
        let commands = Commands::new("eyrie", Path::new("/eyrie.yaml"), &config);

        assert!(warn_of_losses(&commands, true).contains("`eyrie backup heal --config /eyrie.yaml --identity /key`"));
        assert!(!warn_of_losses(&commands, false).contains("--identity"));
    }
}
