//! Runs a Job of workers, and hands each its order through its standard input.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::job::CONTAINER;
use super::{Kubectl, Objects, has_ended};
use crate::json::{items, text};
use crate::limits::{API_OUTAGE_LIMIT, WAIT_REPORTED_AFTER, WORKER_START_LIMIT};
use crate::recover::task::{Order, RECEIVED, Reply, WORKER_COMMAND};
use crate::recover::{Counts, Progress, ProgressLine, wait_until};
use crate::{Error, ErrorKind, Result};

/// The annotation with the index of a pod in its Job, from 0.
const INDEX_ANNOTATION: &str = "batch.kubernetes.io/job-completion-index";

/// Runs a Job with one pod for each order to its end, and deletes it. Returns one reply for each order.
pub(super) fn run(kubectl: &Kubectl, job: &Value, orders: &[Order], progress: Progress<'_>) -> Result<Vec<Reply>> {
    let created = kubectl.submit("create", job)?;
    let name = text(&created["metadata"]["name"]);
    let (sender, receiver) = mpsc::sync_channel(orders.len());
    let log = JobLog::new(orders.len(), progress);

    std::thread::scope(|scope| {
        let begin = |index: usize, pod: String| {
            let sender = sender.clone();
            let log = &log;
            scope.spawn(move || {
                let reply = converse(kubectl, &pod, &orders[index], &|line| log.show(index, line));
                if reply.as_ref().is_ok_and(|reply| reply.eyrie_recover.is_ok()) {
                    log.complete(index);
                }
                let _ = sender.send((index, reply));
            });
        };
        let workers = Workers { kubectl, job: name, receiver, begun: BTreeSet::new(), replies: BTreeMap::new() };
        let replies = workers.collect(orders.len(), begin, progress);

        // This ends the other workers after a failure. If it fails, the next command deletes the Job, or it expires.
        let _ = kubectl.request(&["delete", "job", name, "--wait=false"]);
        replies
    })
}

/// Deletes the Jobs with these labels, and waits until their pods are gone.
pub(super) fn end_all(kubectl: &Kubectl, selector: &str, timeout: Duration) -> Result<()> {
    kubectl.request(&["delete", "jobs", &format!("--selector={selector}"), "--wait=false"])?;
    wait_until(timeout, || {
        let pods = kubectl.list("pods", selector)?;
        let left = pods.iter().find(|pod| !has_ended(pod));
        Ok(left.map_or(Ok(()), |pod| {
            Err(format!("the pod {} of an earlier command still exists", text(&pod["metadata"]["name"])))
        }))
    })
}

/// Passes on the lines of a Job's workers, and in place of their [`Counts`] the sum of all.
struct JobLog<'a> {
    counts: Mutex<Vec<Counts>>,
    progress: Progress<'a>,
}

impl<'a> JobLog<'a> {
    fn new(workers: usize, progress: Progress<'a>) -> Self {
        Self { counts: Mutex::new(vec![Counts::default(); workers]), progress }
    }

    fn show(&self, index: usize, line: &str) {
        let mut all = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        let line = match Counts::parse(line) {
            Some(counts) => {
                all[index] = counts;
                ProgressLine::Counts(all.iter().copied().fold(Counts::default(), Counts::plus))
            }
            None if all.len() > 1 => ProgressLine::Detail(format!("worker {}:  {line}", index + 1)),
            None => ProgressLine::Detail(line.to_owned()),
        };
        (self.progress)(line);
    }

    /// A worker ends between two lines of its counts.
    fn complete(&self, index: usize) {
        let mut all = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        all[index] = all[index].completed();
    }
}

/// The pods of one Job, by their index.
struct Workers<'a> {
    kubectl: &'a Kubectl,
    job: &'a str,
    receiver: mpsc::Receiver<(usize, Result<Reply>)>,
    /// The pods that are being given their order, or have it.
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
                progress(ProgressLine::Detail(missing.clone()));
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
        // other workers may copy for hours while one waits for room
        let selector = format!("job-name={}", self.job);
        let limit = if self.begun.is_empty() { Duration::ZERO } else { API_OUTAGE_LIMIT };
        let pods = wait_through_outages(limit, || self.kubectl.list("pods", &selector).map(Some))?;

        let mut cause = "it has no pod".to_owned();
        for pod in &pods {
            let index: usize = text(&pod["metadata"]["annotations"][INDEX_ANNOTATION]).parse().unwrap_or(0);
            let state = state_of(pod);
            if state["running"].is_object() || state["terminated"].is_object() {
                if index < count && self.begun.insert(index) {
                    begin(index, text(&pod["metadata"]["name"]).to_owned());
                }
                continue;
            }

            explain_wait(pod).clone_into(&mut cause);
        }
        Ok((self.begun.len() < count).then_some(cause))
    }

    fn not_started(&self, missing: &str) -> Error {
        let events = self.kubectl.tool.command_line(&["get", "events"]);
        Error::new(ErrorKind::Timeout, format!("after {} s, {missing}", WORKER_START_LIMIT.as_secs())).advise(format!(
            "see why with `{events}`. If a member's volume is lost, delete that member's PVC. Then run this command \
             again"
        ))
    }
}

/// Sends the order, and returns the reply. The worker goes on if the connection breaks; its log then has the reply.
fn converse(kubectl: &Kubectl, pod: &str, order: &Order, log: &(dyn Fn(&str) + Sync)) -> Result<Reply> {
    let container = format!("--container={CONTAINER}");
    let show = |line: &str| {
        if line != RECEIVED {
            log(line);
        }
    };
    let input = format!("{}\n", json!(order));
    if order.task.has_private_reply() {
        let args = [&["exec", "--stdin", &container, pod, "--"], &WORKER_COMMAND[..]].concat();
        let ended = kubectl.tool.stream(&args, input.as_bytes(), show)?;
        let cause = || format!("the worker {pod} returned no result: {}", ended.error_summary());
        return Reply::find(&ended.stdout).ok_or_else(|| Error::new(ErrorKind::Failed, cause()));
    }

    let attached = kubectl.tool.stream(&["attach", "--stdin", "--quiet", &container, pod], input.as_bytes(), show)?;
    if let Some(reply) = Reply::find(&attached.stdout) {
        return Ok(reply);
    }

    let read_log = |lines: &str| kubectl.request(&["logs", lines, &container, pod]);
    let ended = wait_through_outages(API_OUTAGE_LIMIT, || {
        let found = kubectl.get("pod", pod)?.unwrap_or_default();
        let state = state_of(&found);
        if state["running"].is_null() {
            return Ok(Some(state["terminated"]["reason"].as_str().unwrap_or("its pod was deleted").to_owned()));
        }
        let last = read_log("--tail=1")?;
        if let Some(counts) = Counts::parse(&last) {
            show(&counts.to_string());
        }
        let has_order = attached.stderr.contains(RECEIVED) || !last.is_empty();
        Ok((!has_order).then(|| format!("cannot attach to it: {}", attached.error_summary())))
    })?;

    // The node splits a long reply into lines of 16 KiB, and `--tail` counts those.
    let logged = read_log("--tail=-1").unwrap_or_default();
    Reply::find(&logged).ok_or_else(|| {
        let last = crate::Output { stderr: logged, ..crate::Output::default() }.error_summary();
        Error::new(ErrorKind::Failed, format!("the worker {pod} returned no result ({ended}): {last}")).advise(
            "check that the agent's image has this release of eyrie, and enough memory; then run this command again",
        )
    })
}

/// Polls until `check` returns a value. Its errors count only once it has not succeeded for `limit`.
fn wait_through_outages<T>(limit: Duration, mut check: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let mut responded_at = Instant::now();
    wait_until(Duration::MAX, || match check() {
        Ok(value) => {
            responded_at = Instant::now();
            Ok(value.ok_or_else(String::new))
        }
        Err(error) if responded_at.elapsed() >= limit => Err(error),
        Err(_) => Ok(Err(String::new())),
    })
}

/// Why a pod has not started yet.
pub(super) fn explain_wait(pod: &Value) -> &str {
    let waiting = &state_of(pod)["waiting"];
    let conditions = items(&pod["status"]["conditions"]).iter().filter(|condition| condition["type"] == "PodScheduled");
    let mut causes = conditions.map(|condition| &condition["message"]).chain([&waiting["message"], &waiting["reason"]]);
    causes.find_map(Value::as_str).unwrap_or("its pod is being created")
}

fn state_of(pod: &Value) -> &Value {
    let status = items(&pod["status"]["containerStatuses"]).iter().find(|status| status["name"] == CONTAINER);
    status.map_or(&Value::Null, |status| &status["state"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counts_of_all_workers_are_shown_as_their_sum() {
        let shown = Mutex::new(Vec::new());
        let progress = |line: ProgressLine| shown.lock().unwrap().push(line);
        let counts = |objects| Counts { objects, objects_total: 10, bytes: objects * 100, bytes_total: 1000 };

        let log = JobLog::new(2, &progress);
        log.show(0, &counts(1).to_string());
        log.show(1, &counts(2).to_string());
        log.complete(0);
        log.show(1, &counts(5).to_string());
        log.show(1, "copied 10 objects");
        assert_eq!(
            shown.lock().unwrap()[1..],
            [
                ProgressLine::Counts(Counts { objects: 3, objects_total: 20, bytes: 300, bytes_total: 2000 }),
                ProgressLine::Counts(Counts { objects: 15, objects_total: 20, bytes: 1500, bytes_total: 2000 }),
                ProgressLine::Detail("worker 2:  copied 10 objects".into()),
            ]
        );
    }

    #[test]
    fn only_a_lasting_failure_of_the_api_server_ends_the_wait_for_a_worker() {
        let wait = |limit| {
            let mut responses = [Err(Error::new(ErrorKind::Tool, "no route")), Ok(Some(7))].into_iter();
            wait_through_outages(limit, || responses.next().unwrap()).ok()
        };
        assert_eq!((wait(API_OUTAGE_LIMIT), wait(Duration::ZERO)), (Some(7), None));
    }
}
