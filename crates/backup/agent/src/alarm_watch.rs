//! Evaluates the alarms regularly, and logs and notifies their changes.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use eyrie_archive::config::{AgentSection, Config};
use eyrie_archive::progress::Reporter;
use eyrie_catalog::assessment::AlarmKind;

use crate::alarms::{JobQueue, WaitingJob};
use crate::clock::Now;
use crate::notify::{Notifications, Severity};
use crate::{AgentHandle, Job};

/// Interval of the evaluation: short enough to see a backup that is restarted after two seconds.
const EVALUATE_EVERY: Duration = Duration::from_millis(500);

/// Turns alarms into notices.
pub(crate) async fn watch(
    config: &Config,
    agent: &AgentHandle,
    notices: &Notifications,
    reporter: &Reporter,
) -> Infallible {
    let mut waiting_since = BTreeMap::new();
    let mut has_inherited = false;
    loop {
        tokio::time::sleep(EVALUATE_EVERY).await;
        let now = Now::read();
        let queue = describe_queue(agent, &config.agent, &mut waiting_since, now);
        if !has_inherited && let Some(notified) = agent.status.list_inherited() {
            notices.inherit(&notified);
            has_inherited = true;
        }
        let undelivered = notices.find_undelivered(now.wall);
        let notified = has_inherited.then(|| notices.list_notified());
        agent.status.note(|facts| (facts.queue, facts.undelivered, facts.notified) = (queue, undelivered, notified));

        for change in notices.follow(&agent.status.health(), now.steady_ms) {
            if change.severity != Severity::Info {
                reporter.warn(format!("alarm {} began: {}", change.kind.name(), change.text));
            } else {
                reporter.info(format!("alarm {} ended: {}", change.kind.name(), change.text));
                if change.kind == AlarmKind::ArchiveEmptied {
                    // the catalog is back, but other files may not be
                    agent.jobs.request(Job::Reconcile);
                }
            }
        }
    }
}

/// The jobs that are due, and how long they have waited while they could have run.
fn describe_queue(
    agent: &AgentHandle,
    section: &AgentSection,
    waiting_since: &mut BTreeMap<Job, Instant>,
    now: Now,
) -> JobQueue {
    let can_run = agent.status.now().is_following();
    let jobs = agent.jobs.now();
    let running = jobs.running.as_ref().map(|run| run.job);
    let due: Vec<Job> = jobs.due(now.wall).map(|(job, _)| job).filter(|job| can_run && Some(*job) != running).collect();

    waiting_since.retain(|job, _| due.contains(job));
    let waiting = due.into_iter().map(|job| WaitingJob {
        job,
        waited_ms: waiting_since.entry(job).or_insert_with(Instant::now).elapsed().as_millis() as u64,
        period_ms: job.when(section).period_ms(now.wall.0, section.time_zone).unwrap_or(u64::MAX),
    });
    JobQueue {
        running,
        idle_ms: u64::try_from(jobs.idle().as_millis()).unwrap_or(u64::MAX),
        waiting: waiting.collect(),
    }
}
