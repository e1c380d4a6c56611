//! The action that restores one collection into the running Milvus.

use eyrie_archive::{Archive, Result};
use eyrie_catalog::TimelineId;
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;
use eyrie_restore::collection::{
    self, CollectionPlan, CollectionReport, CollectionRequest, PlannedCollection, RestorePoint, Selection, TargetAction,
};
use eyrie_restore::render::{Operation, Renderer};

use super::ledger::{Outcome, RunState};
use super::{ActionKind, ActionPlan, ActionRequest, PreparedAction, hash_of};
use crate::server::Shared;

/// Which collection comes back, and under which name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TakeBack {
    /// `DATABASE.NAME` or `NAME`.
    pub(crate) name: String,
    pub(crate) at: RestorePoint,
    pub(crate) timeline: Option<TimelineId>,
    pub(crate) new_name: Option<String>,
    pub(crate) replace: bool,
}

pub(super) async fn prepare(shared: &Shared, wanted: TakeBack, reporter: &Reporter) -> Result<PreparedAction> {
    let config = &shared.config;
    let archive = Archive::open(config, &Identities::load(config.console.identity.as_ref())?)?.for_view();
    let request = CollectionRequest {
        timeline: wanted.timeline,
        new_name: wanted.new_name.clone(),
        replace: wanted.replace,
        renderer: renderer(shared, &wanted),
        ..CollectionRequest::new(Selection::Collection(wanted.name.clone()), wanted.at)
    };
    let prepared = collection::prepare(config, &archive, request, reporter).await?;
    // the plan may never be started
    archive.release_holds().await;

    let planned = prepared.plan();
    let plan = ActionPlan {
        action: ActionKind::TakeBack,
        title: format!("Restore {}", wanted.name),
        lines: describe(planned),
        warnings: planned.warnings.lines(),
    };
    let details = hash_of(planned);

    let reporter = reporter.clone();
    let work = async move { Ok(summarize(&prepared.run(&reporter).await?)) };
    Ok(PreparedAction { plan, pinned: ActionRequest::TakeBack(wanted), details, work: Some(Box::pin(work)) })
}

/// This request for a terminal; advice derives its commands from it.
fn renderer(shared: &Shared, wanted: &TakeBack) -> Renderer {
    let flags = [
        ("--collection", Some(wanted.name.clone())),
        ("--at", Some(wanted.at.to_string())),
        ("--timeline", wanted.timeline.map(|timeline| timeline.to_string())),
        ("--as", wanted.new_name.clone()),
    ];
    let flags = flags.into_iter().filter_map(|(flag, value)| Some([flag.to_owned(), value?])).flatten();
    let replace = wanted.replace.then(|| "--replace".to_owned());
    Renderer::new(Operation::Restore, shared.commands.words.iter().cloned().chain(flags).chain(replace))
}

fn describe(plan: &CollectionPlan) -> Vec<String> {
    let of_collection = |collection: &PlannedCollection| {
        let PlannedCollection { target, action, load, .. } = collection;
        let change = match action {
            TargetAction::Create => format!("Creates {target}"),
            TargetAction::Replace => format!("Verifies a new collection, and then replaces {target}"),
            TargetAction::AddPartition => format!("Adds a partition to {target}"),
            TargetAction::Resume => format!("Completes an interrupted restore of {target}"),
        };
        let check = if *load {
            "Loads the collection, counts its rows and runs a search."
        } else {
            "Counts the rows. The collection is not loaded."
        };

        let contents = collection.to_string();
        let contents = contents.lines().map(|line| line.trim().to_owned());
        [format!("{change} in the Milvus at {}, from:", plan.milvus)]
            .into_iter()
            .chain(contents)
            .chain([check.into()])
            .collect::<Vec<_>>()
    };
    plan.collections
        .iter()
        .flat_map(of_collection)
        .chain(plan.notes.iter().map(|note| format!("Note: {note}")))
        .collect()
}

fn summarize(report: &CollectionReport) -> Outcome {
    let is_complete = report.is_complete();
    let lines = report.collections.iter().map(|collection| collection.to_string().trim_end().to_owned());
    let outcome = Outcome::new(if is_complete { RunState::Succeeded } else { RunState::Incomplete }, lines);
    outcome.with_warnings(&report.warnings.lines())
}
