//! What an administrator can start: each action is planned first, and one runs at a time.
//!
//! ```text
//! request ─▶ prepare ─▶ plan, kept under an ID ─▶ the administrator confirms the ID
//!                                                 └▶ prepare again ─▶ the same plan? ─▶ run ─▶ result
//! ```
//! The second preparation is the one that runs, so an action never works with what was true only when it was shown.

mod drill;
mod heal;
mod ledger;
mod take_back;
mod undo;

use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use eyrie_archive::config::Config;
use eyrie_archive::leases::finish_releases;
use eyrie_archive::{Result, state_file, threads};
use eyrie_basics::UnixMillis;
use eyrie_catalog::{Revision, Sha256, TimelineId};
use eyrie_object_storage::ids;
use eyrie_object_storage::progress::Reporter;
use eyrie_text::safe_text;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

pub(crate) use self::ledger::Refusal;
use self::ledger::{Ledger, Outcome, RunState, ShownPlan};
pub(crate) use self::take_back::TakeBack;
pub(crate) use self::undo::Undo;
use crate::server::Shared;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ActionKind {
    TakeBack,
    Heal,
    Drill,
    Undo,
}

/// An action with its options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ActionRequest {
    TakeBack(TakeBack),
    Heal,
    /// Without a point in time, the plan chooses one.
    Drill(Option<(TimelineId, Revision)>),
    Undo(Undo),
}

/// What an action will do, in sentences.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ActionPlan {
    action: ActionKind,
    title: String,
    lines: Vec<String>,
    warnings: Vec<String>,
}

/// An action that has changed nothing yet.
struct PreparedAction {
    plan: ActionPlan,
    /// The request with every choice that the plan has made.
    pinned: ActionRequest,
    /// The hash of what the sentences summarize, such as the names of all files.
    details: Sha256,
    /// `None` if there is nothing to do.
    work: Option<LocalBoxFuture<'static, Result<Outcome>>>,
}

/// The plans and runs of one console.
pub(crate) struct Actions {
    pub(crate) ledger: watch::Sender<Ledger>,
    file: Mutex<PathBuf>,
}

impl ActionKind {
    pub(crate) const ALL: [Self; 4] = [Self::TakeBack, Self::Heal, Self::Drill, Self::Undo];

    /// What to set before the action can work.
    pub(crate) fn missing_setting(self, config: &Config) -> Option<&'static str> {
        let needs_key =
            !config.recipients.is_empty() && config.console.identity.is_none() && config.agent.drill_identity.is_none();
        match self {
            Self::Drill if needs_key => Some("set `agent.drill-identity` or `console.identity`"),
            Self::Drill => None,
            _ if config.milvus.is_none() => Some("add the section `milvus` to the configuration"),
            Self::TakeBack | Self::Undo if config.milvus.as_ref().is_some_and(|milvus| milvus.address.is_none()) => {
                Some("set `milvus.address`")
            }
            _ => needs_key.then_some("set `console.identity`, or use `eyrie console --identity FILE`"),
        }
    }
}

impl Actions {
    pub(crate) fn open(file: PathBuf) -> Self {
        Self { ledger: watch::Sender::new(Ledger::after_restart(state_file::read(&file))), file: Mutex::new(file) }
    }

    /// Stops the run of a plan.
    pub(crate) fn cancel(&self, id: &str) -> Result<(), Refusal> {
        self.change(|ledger| ledger.cancel(id))
    }

    fn change<T>(&self, change: impl FnOnce(&mut Ledger) -> T) -> T {
        let mut result = None;
        self.ledger.send_modify(|ledger| {
            ledger.version += 1;
            result = Some(change(ledger));
        });
        result.expect("`send_modify` calls its closure")
    }

    /// Saves the runs, so that an interrupted one is known after a restart.
    fn save(&self, id: &str) {
        let file = self.file.lock();
        let runs = self.ledger.borrow().runs.clone();
        if let Err(why) = state_file::write_durably(&file, &runs) {
            self.change(|ledger| {
                ledger.warn(id, &format!("{why}; after a restart, the console will not list this action"))
            });
        }
    }
}

/// Plans an action that has no missing setting. Returns the ID that starts it, unless there is nothing to do.
pub(crate) async fn plan(shared: &Arc<Shared>, request: ActionRequest) -> Result<(Option<String>, ActionPlan)> {
    let PreparedAction { plan, pinned, details, work } = prepare(shared, request, &Reporter::none()).await?;
    if work.is_none() {
        return Ok((None, plan));
    }

    let id = ids::random_hex(16);
    let shown = ShownPlan { id: id.clone(), plan: plan.clone(), request: pinned, details, made_at: Instant::now() };
    shared.actions.change(|ledger| ledger.offer(shown));
    Ok((Some(id), plan))
}

/// Starts a plan on a thread of its own. It goes on when its client has gone.
pub(crate) fn start(shared: &Arc<Shared>, id: &str) -> Result<(), Refusal> {
    let shown = shared.actions.change(|ledger| ledger.begin(id, Instant::now(), UnixMillis::now().unsigned()))?;
    let owner = shared.clone();
    let thread = threads::configure("console-action");

    if let Err(error) = thread.spawn(move || run_to_end(&owner, &shown)) {
        let outcome = Outcome::new(RunState::Refused, [format!("Nothing was changed: cannot start a thread: {error}")]);
        shared.actions.change(|ledger| ledger.end(id, outcome, UnixMillis::now().unsigned()));
    }
    Ok(())
}

fn run_to_end(shared: &Arc<Shared>, shown: &ShownPlan) {
    let actions = &shared.actions;
    actions.save(&shown.id);

    let mut ledger = actions.ledger.subscribe();
    let run = async {
        tokio::select! {
            outcome = AssertUnwindSafe(run_if_unchanged(shared, shown)).catch_unwind() => {
                outcome.unwrap_or_else(|_| Outcome::unfinished(RunState::Failed, "The action stopped unexpectedly"))
            }
            _ = ledger.wait_for(Ledger::is_cancelled) => {
                Outcome::unfinished(RunState::Cancelled, "The action was cancelled")
            }
        }
    };
    let outcome = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            let outcome = runtime.block_on(run);
            runtime.block_on(finish_releases());
            outcome
        }
        Err(error) => Outcome::new(RunState::Refused, [format!("Nothing was changed: {error}")]),
    };

    actions.change(|ledger| ledger.end(&shown.id, outcome, UnixMillis::now().unsigned()));
    actions.save(&shown.id);
}

async fn run_if_unchanged(shared: &Arc<Shared>, shown: &ShownPlan) -> Outcome {
    let owner = shared.clone();
    let id = shown.id.clone();
    let reporter = Reporter::new(move |event| owner.actions.change(|ledger| ledger.observe(&id, event)));
    let refuse = |why: String| {
        let lines = ["Nothing was changed, because the plan is no longer valid.".into(), why];
        Outcome::new(RunState::Refused, lines.into_iter().chain(["Next: plan the action again.".into()]))
    };

    let prepared = match prepare(shared, shown.request.clone(), &reporter).await {
        Ok(prepared) => prepared,
        Err(error) => return refuse(format!("The action cannot be planned now: {}.", error.what())),
    };
    // The counts of an undo change with each write of the application, which only takes keys out of it.
    let has_same_words = prepared.plan == shown.plan || prepared.plan.action == ActionKind::Undo;
    match prepared.work {
        Some(work) if has_same_words && prepared.details == shown.details => {
            work.await.unwrap_or_else(|error| Outcome::new(RunState::Failed, [error.to_string()]))
        }
        Some(_) => refuse("The action would now differ from the plan that you confirmed.".into()),
        None => refuse(prepared.plan.lines.join(" ")),
    }
}

/// Opens its own connections, because they are bound to the runtime that created them.
async fn prepare(shared: &Arc<Shared>, request: ActionRequest, reporter: &Reporter) -> Result<PreparedAction> {
    let mut prepared = match request {
        ActionRequest::TakeBack(wanted) => take_back::prepare(shared, wanted, reporter).await,
        ActionRequest::Heal => heal::prepare(shared, reporter).await,
        ActionRequest::Drill(point) => drill::prepare(&shared.config, point, reporter).await,
        ActionRequest::Undo(wanted) => undo::prepare(shared, wanted, reporter).await,
    }?;

    // addresses may have secrets, and readers see the plan of a run
    let ActionPlan { title, lines, warnings, .. } = &mut prepared.plan;
    lines.iter_mut().chain(warnings).chain([title]).for_each(|text| *text = safe_text(text));
    Ok(prepared)
}

fn hash_of(details: &impl Serialize) -> Sha256 {
    Sha256::of(serde_json::json!(details).to_string().as_bytes())
}
