//! The action that takes back the deletes and overwrites of a period.

use eyrie_archive::{Archive, Result};
use eyrie_catalog::UnixMillis;
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;
use eyrie_restore::collection::undo::{self, UndoPlan, UndoRequest};
use eyrie_restore::render::{Operation, Renderer};

use super::ledger::{Outcome, RunState};
use super::{ActionKind, ActionPlan, ActionRequest, PreparedAction, hash_of};
use crate::server::Shared;

/// Which writes are taken back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Undo {
    /// `DATABASE.NAME` or `NAME`.
    pub(crate) name: String,
    pub(crate) from_ms: UnixMillis,
    pub(crate) to_ms: UnixMillis,
    pub(crate) removes_inserts: bool,
}

pub(super) async fn prepare(shared: &Shared, wanted: Undo, reporter: &Reporter) -> Result<PreparedAction> {
    let config = &shared.config;
    let archive = Archive::open(config, &Identities::load(config.console.identity.as_ref())?)?.for_view();
    let request = UndoRequest {
        collection: wanted.name.clone(),
        from_ms: wanted.from_ms,
        to_ms: wanted.to_ms,
        removes_inserts: wanted.removes_inserts,
        is_reversal: false,
        min_rows: 0,
        key_map: None,
        renderer: renderer(shared, &wanted),
    };
    let prepared = undo::prepare(config, &archive, request, reporter).await?;
    // the plan may never be started
    archive.release_holds().await;
    prepared.check_keys()?;

    let planned = prepared.plan();
    let plan = ActionPlan {
        action: ActionKind::Undo,
        title: format!("Undo writes in {}", planned.collection),
        lines: explain_flags(
            list_lines(&UndoPlan { warnings: Vec::new(), ..planned.clone() }),
            planned.proposes_min_rows,
        ),
        warnings: planned.warnings.clone(),
    };
    let details = hash_of(&(&planned.collection, planned.deleted, planned.overwritten, planned.inserted));

    let has_work = prepared.has_work();
    let reporter = reporter.clone();
    let work = async move { Ok(Outcome::new(RunState::Succeeded, list_lines(&prepared.run(&reporter).await?))) };
    let work = if has_work { Some(Box::pin(work) as _) } else { None };
    Ok(PreparedAction { plan, pinned: ActionRequest::Undo(wanted), details, work })
}

/// This request for a terminal; advice derives its commands from it.
fn renderer(shared: &Shared, wanted: &Undo) -> Renderer {
    let from = wanted.from_ms.to_rfc3339_millis();
    let to = wanted.to_ms.to_rfc3339_millis();
    let flags = ["--collection", &wanted.name, "--from", &from, "--to", &to];
    let flags = flags.into_iter().chain(wanted.removes_inserts.then_some("--inserts")).map(str::to_owned);
    Renderer::new(Operation::Undo, shared.commands.words.iter().cloned().chain(flags))
}

/// A plan may advise a flag for which the console has no field.
fn explain_flags(mut lines: Vec<String>, proposes_min_rows: bool) -> Vec<String> {
    if proposes_min_rows {
        lines.push("The console does not offer --min-rows. To use it, run the undo in a terminal.".to_owned());
    }
    lines
}

fn list_lines(text: &impl ToString) -> Vec<String> {
    text.to_string().lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_advice_that_needs_a_terminal_is_explained() {
        assert_eq!(explain_flags(vec!["pass --min-rows 700".to_owned()], true).len(), 2);
        assert_eq!(explain_flags(vec!["7 rows".to_owned()], false).len(), 1);
    }
}
