//! Plans, starts and cancels actions. Access control admits these requests only from an administrator.

use axum::extract::Path;
use axum::http::StatusCode;
use eyrie_agent::Job;
use eyrie_archive::typed_time::{parse_end, parse_start};
use eyrie_catalog::{PointInTime, Revision};
use eyrie_restore::collection::RestorePoint;
use serde_json::json;

use super::{Call, Json, Problem, RouteResult};
use crate::actions::{self, ActionKind, ActionRequest, Refusal, TakeBack, Undo};

pub(super) async fn list(call: Call) -> Json {
    let describe = |kind: ActionKind| json!({"name": kind, "needs": kind.missing_setting(&call.shared.config)});
    let ledger = call.shared.actions.ledger.borrow();
    Json(json!({"actions": ActionKind::ALL.map(describe).as_slice(), "runs": ledger.runs}))
}

pub(super) async fn plan(call: Call) -> RouteResult {
    let kind: ActionKind = call.choice("action")?.ok_or_else(|| missing("action"))?;
    let request = match kind {
        ActionKind::TakeBack => ActionRequest::TakeBack(take_back(&call)?),
        ActionKind::Heal => ActionRequest::Heal,
        ActionKind::Drill => ActionRequest::Drill(None),
        ActionKind::Undo => ActionRequest::Undo(undo(&call)?),
    };
    if let Some(next) = kind.missing_setting(&call.shared.config) {
        return Err(Problem::new(StatusCode::BAD_REQUEST, "this action is not configured", next));
    }

    let (id, plan) = actions::plan(&call.shared, request).await.map_err(Problem::with_own_advice)?;
    Ok(Json(json!({"id": id, "plan": plan})))
}

pub(super) async fn act(Path(verb): Path<String>, call: Call) -> RouteResult {
    let has_drill_job = call.shared.agent.as_ref().is_some_and(|agent| {
        let jobs = agent.jobs.now();
        jobs.requested.contains(&Job::Drill) || jobs.running.as_ref().is_some_and(|run| run.job == Job::Drill)
    });
    match verb.as_str() {
        "run" if has_drill_job => Err(Refusal::Busy("the agent's drill job".into())),
        "run" => actions::start(&call.shared, call.text("plan")),
        "cancel" => call.shared.actions.cancel(call.text("plan")),
        _ => return Err(Problem::not_found("there is no such verb", "see /api/v1/openapi.json")),
    }?;
    Ok(list(call).await)
}

fn take_back(call: &Call) -> Result<TakeBack, Problem> {
    let name: String = call.get("name")?.ok_or_else(|| missing("name"))?;
    let timeline = call.timeline()?;
    let at = call.at()?.or(call.get("revision")?.map(|revision| PointInTime::Revision(Revision(revision))));

    // the restore then also finds the aliases that had to be dropped first, and the writes up to the drop
    let last_drop = call.shared.archive.events.read().before_last_drop(&name);
    let before_drop =
        last_drop.map(|(timeline, revision)| (Some(timeline), Some(PointInTime::Revision(Revision(revision)))));
    let is_before_drop = before_drop == Some((timeline, at));
    Ok(TakeBack {
        name,
        at: if is_before_drop { None } else { at }.map_or(RestorePoint::BeforeDrop, RestorePoint::At),
        timeline,
        new_name: call.get("as")?,
        replace: call.get("replace")?.unwrap_or(false),
    })
}

fn undo(call: &Call) -> Result<Undo, Problem> {
    Ok(Undo {
        name: call.get("name")?.ok_or_else(|| missing("name"))?,
        from_ms: call.parse("from", parse_start)?.ok_or_else(|| missing("from"))?,
        to_ms: call.parse("to", parse_end)?.ok_or_else(|| missing("to"))?,
        removes_inserts: call.get("inserts")?.unwrap_or(false),
    })
}

fn missing(name: &str) -> Problem {
    Problem::invalid(format!("`{name}` is missing"))
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        let (error, next) = match refusal {
            Refusal::Busy(title) => (
                format!("nothing was started, because another action is running: {title}"),
                "wait for that action, or cancel it",
            ),
            Refusal::NoPlan => {
                ("nothing was started: this plan has expired, or was already used".into(), "plan the action again")
            }
            Refusal::NotRunning => ("this action is not running".into(), "see its result"),
        };
        Self::new(StatusCode::CONFLICT, error, next)
    }
}
