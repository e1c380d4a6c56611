//! Runs the Job of a worker, and hands it its order through its standard input.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::Kubectl;
use super::job::CONTAINER;
use crate::json::{items, text};
use crate::limits::{LOG_TAIL_FLAG, REQUEST_TIMEOUT_FLAG, WAIT_REPORTED_AFTER, WORKER_START_LIMIT};
use crate::recover::task::{Order, RECEIVED, Reply};
use crate::recover::{Progress, wait_until};
use crate::{Error, ErrorKind, Result};

/// Runs a Job to its end, and deletes it.
pub(super) fn run(kubectl: &Kubectl, job: &Value, order: &Order, progress: Progress<'_>) -> Result<Reply> {
    let created = kubectl.submit("create", job)?;
    let name = text(&created["metadata"]["name"]);
    let reply = await_pod(kubectl, name, progress).and_then(|pod| converse(kubectl, &pod, order, progress));

    // If this fails, the Job is deleted by the next command, or when it has expired.
    let _ = kubectl.tool().run(&["delete", "job", name, "--wait=false", REQUEST_TIMEOUT_FLAG]);
    reply
}

/// Deletes the Jobs with these labels, and waits until their pods are gone.
pub(super) fn end_all(kubectl: &Kubectl, selector: &str, timeout: Duration) -> Result<()> {
    kubectl.tool().run(&["delete", "jobs", &format!("--selector={selector}"), "--wait=false", REQUEST_TIMEOUT_FLAG])?;
    wait_until(timeout, || {
        let pods = kubectl.list("pods", selector)?;
        let left = pods.iter().find(|pod| !matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed"));
        Ok(left.map_or(Ok(()), |pod| {
            Err(format!("the pod {} of an earlier command still exists", text(&pod["metadata"]["name"])))
        }))
    })
}

/// Waits until the worker's container has started, and returns the name of its pod.
fn await_pod(kubectl: &Kubectl, job: &str, progress: Progress<'_>) -> Result<String> {
    let began = Instant::now();
    let mut reported = String::new();
    let started = wait_until(WORKER_START_LIMIT, || {
        let pods = kubectl.list("pods", &format!("job-name={job}"))?;
        let pod = pods.first().unwrap_or(&Value::Null);
        let state = state_of(pod);
        if state["running"].is_object() || state["terminated"].is_object() {
            return Ok(Ok(text(&pod["metadata"]["name"]).to_owned()));
        }

        let conditions =
            items(&pod["status"]["conditions"]).iter().filter(|condition| condition["type"] == "PodScheduled");
        let mut causes = conditions
            .map(|condition| &condition["message"])
            .chain([&state["waiting"]["message"], &state["waiting"]["reason"]]);
        let cause = causes.find_map(Value::as_str).unwrap_or("it has no pod");
        let missing = format!("the Job {job} has not started: {cause}");
        if began.elapsed() > WAIT_REPORTED_AFTER && missing != reported {
            progress(&format!("  {missing}"));
            reported.clone_from(&missing);
        }
        Ok(Err(missing))
    });
    started.map_err(|error| {
        let events = kubectl.tool().command_line(&["get", "events"]);
        error.advise(format!(
            "see why with `{events}`. Delete the claim of a member whose volume is lost. Then run this command again"
        ))
    })
}

/// Sends the order, and returns the reply. The worker goes on if the connection breaks; its log then has the reply.
fn converse(kubectl: &Kubectl, pod: &str, order: &Order, progress: Progress<'_>) -> Result<Reply> {
    let container = format!("--container={CONTAINER}");
    let show = |line: &str| {
        if line != RECEIVED {
            progress(&format!("  {line}"));
        }
    };
    let input = format!("{}\n", json!(order));
    let attached = kubectl.tool().stream(&["attach", "--stdin", "--quiet", &container, pod], input.as_bytes(), show)?;
    if let Some(reply) = Reply::find(&attached.stdout) {
        return Ok(reply);
    }

    let read_log = || kubectl.tool().run(&["logs", LOG_TAIL_FLAG, &container, pod, REQUEST_TIMEOUT_FLAG]);
    let ended = wait_until(Duration::MAX, || {
        let found = kubectl.get("pod", pod)?.unwrap_or_default();
        let state = state_of(&found);
        if state["running"].is_null() {
            return Ok(Ok(state["terminated"]["reason"].as_str().unwrap_or("its pod was deleted").to_owned()));
        }
        let has_order = attached.stderr.contains(RECEIVED) || !read_log()?.is_empty();
        Ok(if has_order {
            Err(String::new())
        } else {
            Ok(format!("cannot attach to it: {}", attached.error_summary()))
        })
    })?;

    let log = read_log().unwrap_or_default();
    Reply::find(&log).ok_or_else(|| {
        let last = crate::Output { stderr: log, ..crate::Output::default() }.error_summary();
        Error::new(ErrorKind::Failed, format!("the worker {pod} has no result ({ended}): {last}")).advise(
            "check that the agent's image has this release of eyrie, and enough memory; then run this command again",
        )
    })
}

fn state_of(pod: &Value) -> &Value {
    let status = items(&pod["status"]["containerStatuses"]).iter().find(|status| status["name"] == CONTAINER);
    status.map_or(&Value::Null, |status| &status["state"])
}
