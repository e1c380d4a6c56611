//! Runs a Job of workers, and hands each its order through its standard input.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::Kubectl;
use super::job::CONTAINER;
use crate::json::{items, text};
use crate::limits::{LOG_TAIL_FLAG, REQUEST_TIMEOUT_FLAG, WAIT_REPORTED_AFTER, WORKER_START_LIMIT};
use crate::recover::task::{Order, RECEIVED, Reply, WORKER_COMMAND};
use crate::recover::{Progress, wait_until};
use crate::{Error, ErrorKind, Result};

/// The annotation with the index of a pod in its Job, from 0.
const INDEX_ANNOTATION: &str = "batch.kubernetes.io/job-completion-index";

/// Runs a Job with one pod for each order to its end, and deletes it. Returns one reply for each order.
pub(super) fn run(kubectl: &Kubectl, job: &Value, orders: &[Order], progress: Progress<'_>) -> Result<Vec<Reply>> {
    let created = kubectl.submit("create", job)?;
    let name = text(&created["metadata"]["name"]);
    let (sender, receiver) = mpsc::sync_channel(orders.len());

    std::thread::scope(|scope| {
        let begin = |index: usize, pod: String| {
            let sender = sender.clone();
            scope.spawn(move || {
                let prefix = if orders.len() > 1 { format!("  worker {}:", index + 1) } else { String::new() };
                let show = |line: &str| progress(&format!("{prefix}{line}"));
                let _ = sender.send((index, converse(kubectl, &pod, &orders[index], &show)));
            });
        };
        let workers = Workers { kubectl, job: name, receiver, begun: BTreeSet::new(), replies: BTreeMap::new() };
        let replies = workers.collect(orders.len(), begin, progress);

        // This ends the other workers after a failure. If it fails, the next command deletes the Job, or it expires.
        let _ = kubectl.tool().run(&["delete", "job", name, "--wait=false", REQUEST_TIMEOUT_FLAG]);
        replies
    })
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

/// The pods of one Job, by their index.
struct Workers<'a> {
    kubectl: &'a Kubectl,
    job: &'a str,
    receiver: mpsc::Receiver<(usize, Result<Reply>)>,
    /// Those that are being given their order, or have it.
    begun: BTreeSet<usize>,
    replies: BTreeMap<usize, Reply>,
}

impl Workers<'_> {
    /// Calls `begin` with the index and the name of each pod once it runs, and waits for all replies.
    fn collect(mut self, count: usize, begin: impl Fn(usize, String), progress: Progress<'_>) -> Result<Vec<Reply>> {
        let mut waiting_since = Instant::now();
        let mut reported = String::new();
        wait_until(Duration::MAX, || {
            for (index, reply) in self.receiver.try_iter() {
                self.replies.insert(index, reply?);
            }
            let Some(cause) = self.begin_started(count, &begin)? else { return Ok(Ok(())) };

            // A full cluster has room for the next pod only when another one ends.
            if self.replies.len() < self.begun.len() {
                waiting_since = Instant::now();
            }
            let missing = format!("the Job {} has not started: {cause}", self.job);
            if waiting_since.elapsed() > WORKER_START_LIMIT {
                return Err(self.not_started(&missing));
            }
            if waiting_since.elapsed() > WAIT_REPORTED_AFTER && missing != reported {
                progress(&format!("  {missing}"));
                reported.clone_from(&missing);
            }
            Ok(Err(missing))
        })?;

        for (index, reply) in self.receiver.iter().take(count - self.replies.len()) {
            self.replies.insert(index, reply?);
        }
        Ok(self.replies.into_values().collect())
    }

    /// Returns why a pod has not started; none if all have.
    fn begin_started(&mut self, count: usize, begin: &impl Fn(usize, String)) -> Result<Option<String>> {
        let mut cause = "it has no pod".to_owned();
        for pod in &self.kubectl.list("pods", &format!("job-name={}", self.job))? {
            let index: usize = text(&pod["metadata"]["annotations"][INDEX_ANNOTATION]).parse().unwrap_or(0);
            let state = state_of(pod);
            if state["running"].is_object() || state["terminated"].is_object() {
                if index < count && self.begun.insert(index) {
                    begin(index, text(&pod["metadata"]["name"]).to_owned());
                }
                continue;
            }

            let conditions =
                items(&pod["status"]["conditions"]).iter().filter(|condition| condition["type"] == "PodScheduled");
            let mut causes = conditions
                .map(|condition| &condition["message"])
                .chain([&state["waiting"]["message"], &state["waiting"]["reason"]]);
            causes.find_map(Value::as_str).unwrap_or("its pod is being created").clone_into(&mut cause);
        }
        Ok((self.begun.len() < count).then_some(cause))
    }

    fn not_started(&self, missing: &str) -> Error {
        let events = self.kubectl.tool().command_line(&["get", "events"]);
        Error::new(ErrorKind::Timeout, format!("after {} s, {missing}", WORKER_START_LIMIT.as_secs())).advise(format!(
            "see why with `{events}`. Delete the claim of a member whose volume is lost. Then run this command again"
        ))
    }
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
    if order.task.has_private_reply() {
        let args = [&["exec", "--stdin", &container, pod, "--"], &WORKER_COMMAND[..]].concat();
        let ended = kubectl.tool().stream(&args, input.as_bytes(), show)?;
        let cause = || format!("the worker {pod} has no result: {}", ended.error_summary());
        return Reply::find(&ended.stdout).ok_or_else(|| Error::new(ErrorKind::Failed, cause()));
    }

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
