//! The agent's jobs: their state and log, and the routes that control them.

use std::time::Duration;

use axum::extract::Path;
use axum::http::StatusCode;
use eyrie_agent::{AgentHandle, Job, describe_schedule};
use eyrie_archive::config::Config;
use eyrie_basics::UnixMillis;
use serde_json::json;

use super::{Call, Json, Problem, RouteResult};
use crate::actions::Refusal;
use crate::limits::PAUSE_MINUTES;

pub(super) async fn jobs(call: Call) -> RouteResult {
    let agent = agent(&call)?;
    let now = UnixMillis::now();
    let section = &call.shared.config.agent;
    let late_jobs = agent.status.health().late_jobs;
    let status = agent.status.now();
    let control = agent.jobs.now();
    let jobs = Job::ALL.map(|job| {
        let next_ms = control.due_ms.get(&job);
        let running = control.running.as_ref().filter(|run| run.job == job);
        let mut last = status.jobs[job.name()].clone();
        last.detail = last.detail.as_deref().map(eyrie_text::safe_text);
        json!({
            "name": job.name(),
            "schedule": String::from(job.when(section).clone()),
            "description": job.description(),
            "schedule_text": describe_schedule(job.when(section)),
            "last": last,
            "next_ms": next_ms,
            "late": late_jobs.contains(&job),
            "requested": control.requested.contains(&job),
            "paused_until_ms": control.paused_until(job, now),
            "can_run": missing_setting(job, &call.shared.config).is_none(),
            "can_cancel": job.can_be_cancelled(),
            "running": running,
        })
    });
    Ok(Json(json!({
        "following": status.running,
        "objects_waiting": status.objects_open,
        "time_zone": section.time_zone,
        "jobs": jobs,
        "log": control.log.iter().rev().collect::<Vec<_>>(),
    })))
}

pub(super) async fn act(Path((name, action)): Path<(String, String)>, call: Call) -> RouteResult {
    let control = &agent(&call)?.jobs;
    let unknown = |what| Problem::not_found(what, "see /api/v1/openapi.json");
    let job = Job::ALL.into_iter().find(|job| job.name() == name).ok_or_else(|| unknown("there is no such job"))?;
    if (job, action.as_str()) == (Job::Drill, "run")
        && let Some(title) = call.shared.actions.ledger.borrow().running()
    {
        return Err(Refusal::Busy(title.to_owned()).into());
    }

    match action.as_str() {
        "run" => match missing_setting(job, &call.shared.config) {
            Some(next) => return Err(Problem::new(StatusCode::CONFLICT, "this job is not configured", next)),
            None => control.request(job),
        },
        "pause" => match call.get("minutes")?.unwrap_or(PAUSE_MINUTES.0) {
            minutes if (1..=PAUSE_MINUTES.1).contains(&minutes) => {
                control.pause(job, Duration::from_secs(60 * minutes))
            }
            _ => return Err(Problem::invalid(format!("`minutes` must be between 1 and {}", PAUSE_MINUTES.1))),
        },
        "resume" => control.resume(job),
        "cancel" => {
            control.cancel(job).map_err(|why| Problem::new(StatusCode::CONFLICT, why, "see the state of the job"))?
        }
        _ => return Err(unknown("there is no such action")),
    }
    jobs(call).await
}

fn agent(call: &Call) -> Result<&AgentHandle, Problem> {
    let alone = || {
        Problem::not_found("this console runs without an agent, so it has no jobs", "open the console of `eyrie agent`")
    };
    call.shared.agent.as_ref().ok_or_else(alone)
}

/// What to set before a job can succeed. Without it, a run would only leave a failure on record.
fn missing_setting(job: Job, config: &Config) -> Option<&'static str> {
    match job {
        Job::Logical if config.logical.is_none() => Some("add the section `logical` to the configuration"),
        Job::Bucket if config.milvus.is_none() => Some("add the section `milvus` to the configuration"),
        Job::Drill if !config.recipients.is_empty() && config.agent.drill_identity.is_none() => {
            Some("set `agent.drill-identity`")
        }
        _ => None,
    }
}
