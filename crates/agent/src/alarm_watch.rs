//! Evaluates the alarms regularly, and logs and notifies their changes.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use eyrie_repository::archive::state_file;
use eyrie_repository::config::AgentSection;
use eyrie_repository::progress::Reporter;

use crate::alarms::{AlarmKind, JobQueue, NoticeTracker, WaitingJob};
use crate::clock::Now;
use crate::notify::{Notifications, Severity};
use crate::{AgentHandle, Job};

/// Interval of the evaluation: short enough to see a backup that is restarted after two seconds.
const EVALUATE_EVERY: Duration = Duration::from_millis(500);

/// The task that turns alarms into notices.
pub(crate) struct AlarmWatch {
    pub(crate) agent: AgentHandle,
    pub(crate) section: AgentSection,
    /// The configuration file, quoted for a shell.
    pub(crate) config_word: String,
    /// The file with the alarms that were notified.
    pub(crate) path: PathBuf,
    pub(crate) notices: Notifications,
    pub(crate) reporter: Reporter,
}

impl AlarmWatch {
    pub(crate) async fn run(self) -> Infallible {
        let mut tracker: NoticeTracker = state_file::read(&self.path);
        let mut waiting_since = BTreeMap::new();
        loop {
            tokio::time::sleep(EVALUATE_EVERY).await;
            let now = Now::read();
            let queue = self.queue(&mut waiting_since, now);
            self.agent.status.note(|facts| facts.queue = queue);

            let changes = tracker.update(&self.agent.status.health(), &self.config_word, now.steady_ms);
            if changes.is_empty() {
                continue;
            }
            for change in changes {
                if change.severity != Severity::Info {
                    self.reporter.warn(format!("alarm {} began: {}", change.kind.name(), change.text));
                } else {
                    self.reporter.info(format!("alarm {} ended: {}", change.kind.name(), change.text));
                    if change.kind == AlarmKind::ArchiveEmptied {
                        // the catalog is back, but other files may not be
                        self.agent.jobs.request(Job::Reconcile);
                    }
                }
                self.notices.send(change.event, change.severity, change.text, Some((change.kind, change.subject)));
            }
            if let Err(why) = state_file::write(&self.path, &tracker) {
                self.reporter.warn(format!("{why}; notifications may be repeated after a restart"));
            }
        }
    }

    /// The jobs that are due, and how long they have waited while they could have run.
    fn queue(&self, waiting_since: &mut BTreeMap<Job, Instant>, now: Now) -> JobQueue {
        let can_run = self.agent.status.now().is_following();
        let jobs = self.agent.jobs.now();
        let running = jobs.running.as_ref().map(|run| run.job);
        let due: Vec<Job> =
            jobs.due(now.wall).map(|(job, _)| job).filter(|job| can_run && Some(*job) != running).collect();

        waiting_since.retain(|job, _| due.contains(job));
        let waiting = due.into_iter().map(|job| WaitingJob {
            job,
            waited_ms: waiting_since.entry(job).or_insert_with(Instant::now).elapsed().as_millis() as u64,
            period_ms: job.when(&self.section).period_ms(now.wall.0, self.section.time_zone).unwrap_or(u64::MAX),
        });
        JobQueue {
            running,
            idle_ms: u64::try_from(jobs.idle().as_millis()).unwrap_or(u64::MAX),
            waiting: waiting.collect(),
        }
    }
}
