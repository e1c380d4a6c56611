//! `check`: the verdict on the newest point in time and its age, as an exit code for monitoring.

use eyrie_agent::alarms::{CheckLimits, MOVED_ADVICE, Problem, UNNAMED_ADVICE, WrongRows, find_problems};
use eyrie_archive::{Catalog, Period, Protection, UnixMillis};
use eyrie_object_storage::crypto::Identities;
use eyrie_repository::Archive;
use eyrie_repository::config::Config;
use eyrie_repository::receipt::{UnfollowedRestore, find_unfollowed_restore};
use eyrie_restore::live::names::CollectionNames;
use eyrie_text::{add_typed_flags, command};
use serde_json::json;

use super::protection::quote;
use super::settings::Settings;
use super::{DONE, Exit, FAILED, OrExit, Output, protection};
use crate::output::out;

/// The first word of the output if the backup works, and only waits for a restored Milvus.
const WAITING: &str = "WAITING";
/// The first words if the store may have a receipt that this command cannot see.
const ARCHIVE_ONLY: &str = "OK for the archive only";

#[derive(clap::Args)]
pub(super) struct Check {
    #[command(flatten)]
    settings: Settings,
    /// Fail if the newest restorable point in time is older than this period, such as 90s or 26h [default:
    /// agent.healthy-lag-secs]
    #[arg(long, value_name = "PERIOD")]
    max_age: Option<Period>,
    /// Also fail if a restore may lose inserts or deletes that are older than this period. On an idle Milvus,
    /// confirming that they are safe takes 80s
    #[arg(long, value_name = "PERIOD")]
    max_row_age: Option<Period>,
    #[command(flatten)]
    output: Output,
    /// For `init`: succeed while the backup only waits for a restored Milvus, and omit a plain OK
    #[arg(long, hide = true)]
    for_init: bool,
}

impl Check {
    pub(super) async fn run(self) -> Exit {
        let (config, archive) = self.settings.archive().or_refuse(self.output)?;
        let reading = archive.read_recent_catalog().await.or_refuse(self.output)?;

        let now = UnixMillis::now();
        let unusable = archive.probe(&reading.catalog).await.or_refuse(self.output)?;
        let verdict = protection::read(&archive, &reading.catalog).await;
        let limits = CheckLimits { max_age: self.max_age, max_row_age: self.max_row_age };
        let mut found = find_problems(&config, (&reading, &verdict), limits, now);
        found.extend(unusable.clone().map(Problem::FilesUnusable));
        found.iter_mut().for_each(complete_commands);
        // a recovery usually takes longer than the limit of the age
        let is_only_old =
            found.iter().all(|problem| matches!(problem, Problem::Behind { .. } | Problem::RowsBehind(_)));
        let is_archive_only = is_only_old && !look_for_restore(&config, &archive, &reading.catalog, &mut found).await;
        let problems: Vec<String> = found.iter().map(ToString::to_string).collect();

        let (catalog, advisor) = (&reading.catalog, self.settings.advisor(Some(&reading.catalog)));
        // the verdict is only that of the catalog
        let mut text =
            if unusable.is_some() { String::new() } else { protection::text(&verdict, catalog, now, &advisor) };
        text.extend(explain_delay(&config, &found, now));
        text.extend(found.iter().filter_map(advise).map(|next| format!("Next: {next}.\n")));
        let mut lost_writes = WrongRows::list(&verdict);
        lost_writes.retain(|wrong| matches!(wrong, WrongRows::Queue(_)));
        for lost in &lost_writes {
            text += &format!("WARNING: {lost}.\n  Next: {}.\n", lost.advise(quote));
        }
        let queue_loss = eyrie_agent::recovery::find_queue_loss(&reading.catalog);
        if let Some((until, cause)) = &queue_loss {
            text += &format!(
                "Warning: the message queue lost messages after {until}: {cause}.\n  Next: check that Milvus has the \
                 rows written around that time. A restore with --at {until} has all writes up to then, and none \
                 after.\n"
            );
        }
        let headline = match &found[..] {
            [] if !lost_writes.is_empty() => "WARNING: the backup works, but Milvus's queue has lost writes".to_owned(),
            [] if is_archive_only && reading.catalog.replica().is_some() => {
                format!("{ARCHIVE_ONLY}: a replica does not show whether Milvus was restored")
            }
            [] if is_archive_only => format!("{ARCHIVE_ONLY}: the metadata store cannot be read"),
            [] if queue_loss.is_some() => "OK, but the row log has a gap; Milvus may have lost writes".to_owned(),
            [] => "OK".to_owned(),
            [Problem::WrongRows(wrong)] if wrong.is_waiting() => format!("{WAITING}: {wrong}"),
            _ => format!("FAILED: {}", problems.join("; ")),
        };
        let is_waiting = matches!(&found[..], [Problem::WrongRows(wrong)] if wrong.is_waiting());
        let is_plain = found.is_empty() && lost_writes.is_empty() && !is_archive_only && queue_loss.is_none();
        let page = if self.for_init && is_plain { text } else { format!("{headline}\n{text}") };
        let names = read_names(&config, &reading.catalog, &page).await.unwrap_or_default();
        match self.output {
            Output::Json => {
                let mut value = protection::machine(&verdict, now);
                value["ok"] = problems.is_empty().into();
                value["problems"] = json!(problems);
                value["archive_only"] = is_archive_only.into();
                value["lost_writes"] = lost_writes.iter().map(ToString::to_string).collect();
                if let Some((until, cause)) = queue_loss {
                    value["queue_loss"] = json!({"after_ms": until, "cause": cause});
                }
                names.fill_in_json(&mut value);
                out(&format!("{value}\n"));
            }
            Output::Text => out(&fill_in_names(&page, &verdict, &names)),
        }
        Ok(if problems.is_empty() || (self.for_init && is_waiting) { DONE } else { FAILED })
    }
}

/// The archive stores commands without the user's flags.
fn complete_commands(problem: &mut Problem) {
    if let Problem::DrillFailed { detail, .. } = problem {
        *detail = add_typed_flags(detail);
    }
}

/// A line on the agent's progress, if a long copy is why the archive is not current.
fn explain_delay(config: &Config, found: &[Problem], now: UnixMillis) -> Option<String> {
    found.iter().find(|problem| matches!(problem, Problem::NeverBackedUp | Problem::Behind { .. }))?;
    eyrie_agent::describe_backlog(config, now).map(|sentence| format!("{sentence}\n"))
}

/// Adds the problem of a restore, or a loss, that no backup has followed. Returns whether such a restore would have shown.
async fn look_for_restore(config: &Config, archive: &Archive, catalog: &Catalog, found: &mut Vec<Problem>) -> bool {
    match find_unfollowed_restore(config, archive, catalog).await {
        UnfollowedRestore::Found => found.push(Problem::RestoreNotFollowed),
        UnfollowedRestore::BesideOtherStore => found.push(Problem::StoreNotRestored),
        UnfollowedRestore::StoreIsOlder => found.push(Problem::StoreIsOlder),
        UnfollowedRestore::None => {}
        UnfollowedRestore::Unknown => return false,
    }
    true
}

/// The next step, unless the verdict has it.
fn advise(problem: &Problem) -> Option<String> {
    Some(match problem {
        Problem::Unnamed(_) => format!("{UNNAMED_ADVICE} {}", quote(command!("acknowledge"))),
        Problem::FilesUnusable(files) => files.advise(quote),
        Problem::MilvusMoved(_) => MOVED_ADVICE.to_owned(),
        Problem::WrongRows(wrong) => wrong.advise(quote),
        Problem::RestoreNotFollowed => format!(
            "start the metadata store and the agent, or run {} if you use no agent. If etcd runs inside Milvus, start \
             Milvus",
            quote(command!("take").on_named_archive())
        ),
        Problem::StoreNotRestored => {
            "do not start Milvus yet. Stop this metadata store, and start it on the data directory that the restore \
             has written"
                .to_owned()
        }
        Problem::StoreIsOlder => format!(
            "do not start Milvus on this store, and check its data directory and its address. If the data is lost, run \
             {}. If you have restored an earlier state on purpose, start the agent, or run {}",
            quote(command!("recover")),
            quote(command!("take").on_named_archive())
        ),
        Problem::DrillFailed { .. } => {
            format!("fix the cause of the failed drill, then run {}", quote(command!("drill")))
        }
        _ => return None,
    })
}

/// Keeps the note on encrypted names only if an ID remains.
fn fill_in_names(page: &str, verdict: &Protection, names: &CollectionNames) -> String {
    let page = names.fill_in(page);
    let has_ids = verdict.unflushed.iter().any(|one| one.collection.name.is_none() && !names.has(one.collection.id));
    if has_ids { page } else { page.replace(protection::ENCRYPTED_NAMES, "") }
}

/// The names for the IDs in a text. They are as secret as the archive, so only a user who can read the agent's key gets them.
async fn read_names(config: &Config, catalog: &Catalog, text: &str) -> Option<CollectionNames> {
    let key = config.console.identity.as_ref().or(config.agent.drill_identity.as_ref());
    let key = key.filter(|_| CollectionNames::are_wanted_in(text))?;
    let archive = Archive::open(config, &Identities::load([key]).ok()?).ok()?;
    Some(CollectionNames::read(config, &archive, catalog).await)
}
