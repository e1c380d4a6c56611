//! The plans that were shown, and the runs with their progress and results. No I/O.

use std::collections::VecDeque;
use std::time::Instant;

use eyrie_catalog::Sha256;
use eyrie_object_storage::progress::Event;
use eyrie_text::safe_text;
use serde::{Deserialize, Serialize};

use super::{ActionPlan, ActionRequest};
use crate::limits::{ACTION_LINES_MAX, PLAN_AGE_MAX, PLANS_MAX, RUNS_MAX};

/// All plans and runs.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// Grows with each change.
    pub(crate) version: u64,
    /// The newest first. Only that one can be running.
    pub(crate) runs: VecDeque<ActionRun>,
    plans: VecDeque<ShownPlan>,
}

/// A plan that can be started once.
#[derive(Debug)]
pub(super) struct ShownPlan {
    pub(super) id: String,
    pub(super) plan: ActionPlan,
    pub(super) request: ActionRequest,
    pub(super) details: Sha256,
    pub(super) made_at: Instant,
}

/// A plan that was started.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ActionRun {
    id: String,
    plan: ActionPlan,
    state: RunState,
    began_ms: u64,
    ended_ms: Option<u64>,
    step: String,
    done_bytes: u64,
    /// 0 if it is not known.
    total_bytes: u64,
    warnings: Vec<String>,
    result: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum RunState {
    Running,
    /// The action was asked to stop.
    Stopping,
    Succeeded,
    /// The action did what was planned, but damage remains.
    Incomplete,
    Failed,
    /// The action changed nothing.
    Refused,
    Cancelled,
    /// The process ended meanwhile.
    Interrupted,
}

/// How a run ended.
pub(super) struct Outcome {
    state: RunState,
    lines: Vec<String>,
    warnings: Vec<String>,
}

/// Why a plan is not started or cancelled.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The action with this title runs.
    Busy(String),
    /// The plan is unknown, too old, or was used.
    NoPlan,
    NotRunning,
}

impl Outcome {
    pub(super) fn new(state: RunState, lines: impl IntoIterator<Item = String>) -> Self {
        Self { state, lines: lines.into_iter().map(|line| safe_text(&line)).collect(), warnings: Vec::new() }
    }

    pub(super) fn with_warnings(self, warnings: &[String]) -> Self {
        Self { warnings: warnings.to_vec(), ..self }
    }

    /// The end of a run at an unknown point of its work.
    pub(super) fn unfinished(state: RunState, why: &str) -> Self {
        let what = format!("{why}, so the work may be incomplete. Archived data is safe.");
        Self::new(
            state,
            [what, "Next: plan and start the action again; the new run completes the remaining work.".into()],
        )
    }
}

impl Ledger {
    /// The ledger with the runs of an earlier process.
    pub(super) fn after_restart(mut runs: VecDeque<ActionRun>) -> Self {
        for run in runs.iter_mut().filter(|run| run.is_active()) {
            let outcome = Outcome::unfinished(RunState::Interrupted, "Eyrie was stopped during this action");
            run.state = outcome.state;
            run.result = outcome.lines;
        }
        Self { runs, ..Self::default() }
    }

    /// The title of the action that runs.
    pub(crate) fn running(&self) -> Option<&str> {
        self.runs.front().filter(|run| run.is_active()).map(|run| run.plan.title.as_str())
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.runs.front().is_some_and(|run| run.state == RunState::Stopping)
    }

    pub(super) fn offer(&mut self, shown: ShownPlan) {
        self.plans.push_front(shown);
        self.plans.truncate(PLANS_MAX);
    }

    /// Turns a plan into the running action.
    pub(super) fn begin(&mut self, id: &str, now: Instant, now_ms: u64) -> Result<ShownPlan, Refusal> {
        if let Some(title) = self.running() {
            return Err(Refusal::Busy(title.to_owned()));
        }
        self.plans.retain(|shown| now.duration_since(shown.made_at) <= PLAN_AGE_MAX);
        let place = self.plans.iter().position(|shown| shown.id == id);
        let shown = place.and_then(|place| self.plans.remove(place)).ok_or(Refusal::NoPlan)?;

        self.runs.push_front(ActionRun {
            id: shown.id.clone(),
            plan: shown.plan.clone(),
            state: RunState::Running,
            began_ms: now_ms,
            ended_ms: None,
            step: "checking that the plan is still valid".into(),
            done_bytes: 0,
            total_bytes: 0,
            warnings: Vec::new(),
            result: Vec::new(),
        });
        self.runs.truncate(RUNS_MAX);
        Ok(shown)
    }

    pub(super) fn observe(&mut self, id: &str, event: Event) {
        let Some(run) = self.active(id) else { return };
        match event {
            Event::Step(step) => {
                run.step = safe_text(&step);
                if run.done_bytes >= run.total_bytes {
                    run.done_bytes = 0;
                    run.total_bytes = 0;
                }
            }
            Event::Found { bytes, .. } => run.total_bytes = run.total_bytes.saturating_add(bytes),
            Event::Done { bytes, .. } => run.done_bytes = run.done_bytes.saturating_add(bytes),
            Event::Warning(text) => self.warn(id, &text),
            Event::Info(_) => {}
        }
    }

    pub(super) fn warn(&mut self, id: &str, text: &str) {
        let Some(run) = self.runs.iter_mut().find(|run| run.id == id) else { return };
        let text = safe_text(text);
        if run.warnings.len() < ACTION_LINES_MAX && !run.warnings.contains(&text) {
            run.warnings.push(text);
        }
    }

    pub(super) fn cancel(&mut self, id: &str) -> Result<(), Refusal> {
        self.active(id).ok_or(Refusal::NotRunning)?.state = RunState::Stopping;
        Ok(())
    }

    pub(super) fn end(&mut self, id: &str, outcome: Outcome, now_ms: u64) {
        let Some(run) = self.active(id) else { return };
        run.state = outcome.state;
        run.result = outcome.lines;
        run.ended_ms = Some(now_ms);
        outcome.warnings.iter().for_each(|warning| self.warn(id, warning));
    }

    fn active(&mut self, id: &str) -> Option<&mut ActionRun> {
        self.runs.front_mut().filter(|run| run.id == id && run.is_active())
    }
}

impl ActionRun {
    fn is_active(&self) -> bool {
        matches!(self.state, RunState::Running | RunState::Stopping)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actions::ActionKind;

    fn ledger_with(ids: &[&str], made_at: Instant) -> Ledger {
        let mut ledger = Ledger::default();
        for id in ids {
            let plan = ActionPlan { action: ActionKind::Drill, title: (*id).into(), lines: vec![], warnings: vec![] };
            let request = ActionRequest::Drill(None);
            ledger.offer(ShownPlan { id: (*id).into(), plan, request, details: Sha256::of(b""), made_at });
        }
        ledger
    }

    #[test]
    fn plan_runs_once_alone_and_only_while_it_is_recent() {
        let now = Instant::now();
        let mut ledger = ledger_with(&["a", "b"], now);
        assert_eq!(ledger.begin("", now, 0).err(), Some(Refusal::NoPlan));
        ledger.begin("a", now, 0).unwrap();
        assert_eq!(ledger.cancel("b"), Err(Refusal::NotRunning));
        ledger.cancel("a").unwrap();
        assert_eq!(ledger.begin("b", now, 0).err(), Some(Refusal::Busy("a".into())), "it has not stopped yet");

        ledger.end("a", Outcome::new(RunState::Cancelled, []), 1);
        assert_eq!(ledger.begin("a", now, 0).err(), Some(Refusal::NoPlan));
        assert_eq!(ledger.begin("b", now + 2 * PLAN_AGE_MAX, 0).err(), Some(Refusal::NoPlan));
    }

    #[test]
    fn run_of_an_earlier_process_was_interrupted() {
        let now = Instant::now();
        let mut ledger = ledger_with(&["a"], now);
        ledger.begin("a", now, 0).unwrap();
        let restarted = Ledger::after_restart(ledger.runs);
        assert_eq!((restarted.running(), restarted.runs[0].state), (None, RunState::Interrupted));
    }
}
