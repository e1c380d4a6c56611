//! What the agent's jobs are doing, and an operator's requests to run, pause or cancel them. Nothing here is stored.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Deref, Range};
use std::time::{Duration, Instant};

use eyrie_archive::progress::Event;
use eyrie_basics::UnixMillis;
use eyrie_object_storage::progress;
use eyrie_text::plural;
use serde::Serialize;
use tokio::sync::watch;

use crate::Job;
use crate::limits::{LOG_LINE_CHARS, LOG_LINES};

/// Shared by the agent and its console. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct JobControl(watch::Sender<Jobs>);

/// The jobs at one time.
#[derive(Debug, Default)]
pub struct Jobs {
    /// Grows with each change.
    pub version: u64,
    /// The job that runs.
    pub running: Option<RunningJob>,
    /// Jobs that run next, whatever their schedule.
    pub requested: BTreeSet<Job>,
    /// When each scheduled job is due, in milliseconds since 1970.
    pub due_ms: BTreeMap<Job, u64>,
    /// The agent's last messages, oldest first.
    pub log: VecDeque<LogLine>,
    /// The period of each pause. A clock that is set back leaves the period, too.
    paused: BTreeMap<Job, Range<u64>>,
    /// When any job last started, advanced or ended.
    advanced_at: Option<Instant>,
}

/// The progress of a job.
#[derive(Debug, Serialize)]
pub struct RunningJob {
    #[serde(skip)]
    pub job: Job,
    began_ms: u64,
    step: String,
    step_began_ms: u64,
    done: u64,
    /// 0 if it is not known.
    total: u64,
    unit: &'static str,
    cancelled: bool,
}

/// A message of the agent.
#[derive(Debug, Serialize)]
pub struct LogLine {
    at_ms: u64,
    /// The job that was running.
    job: Option<&'static str>,
    warning: bool,
    text: String,
}

/// Why a job cannot be cancelled.
#[derive(Debug, thiserror::Error)]
pub enum CancelError {
    #[error("this job cannot be cancelled: it must complete the deletions that it has recorded")]
    MustComplete,
    #[error("this job is not running")]
    NotRunning,
}

impl JobControl {
    /// The current state. The agent waits while it is held.
    pub fn now(&self) -> impl Deref<Target = Jobs> {
        self.0.borrow()
    }

    /// Waits until the state has another version.
    pub async fn changed_since(&self, version: u64) {
        let _ = self.0.subscribe().wait_for(|jobs| jobs.version != version).await;
    }

    /// Runs a job as soon as no other one runs.
    pub fn request(&self, job: Job) {
        self.change(|jobs| {
            jobs.requested.insert(job);
            jobs.log(false, &format!("{} was requested", job.name()));
        });
    }

    /// Holds back the scheduled runs of a job.
    pub fn pause(&self, job: Job, time: Duration) {
        self.change(|jobs| {
            let now = UnixMillis::now().unsigned();
            jobs.paused.insert(job, now..now.saturating_add(time.as_millis() as u64));
            jobs.log(false, &format!("{} was paused for {} min", job.name(), time.as_secs() / 60));
        });
    }

    /// Ends a pause.
    pub fn resume(&self, job: Job) {
        self.change(|jobs| {
            jobs.paused.remove(&job);
            jobs.log(false, &format!("{} was resumed", job.name()));
        });
    }

    /// Stops a job that runs or is requested.
    ///
    /// # Errors
    /// Why that is not possible.
    pub fn cancel(&self, job: Job) -> Result<(), CancelError> {
        let mut result = Ok(());
        self.change(|jobs| match (jobs.requested.remove(&job), jobs.running.as_mut().filter(|run| run.job == job)) {
            (_, Some(run)) if job.can_be_cancelled() => run.cancelled = true,
            (true, _) => {}
            (false, Some(_)) => result = Err(CancelError::MustComplete),
            (false, None) => result = Err(CancelError::NotRunning),
        });
        result
    }

    /// Sets the schedule, and returns the job to run now: a requested one, or the one that has waited longest.
    pub(crate) fn next(&self, due_ms: BTreeMap<Job, u64>, now: UnixMillis) -> Option<Job> {
        if self.now().due_ms != due_ms {
            self.change(|jobs| jobs.due_ms = due_ms);
        }
        let jobs = self.now();
        let longest = jobs.due(now).min_by_key(|(_, due_ms)| *due_ms).map(|(job, _)| job);
        jobs.requested.first().copied().or(longest)
    }

    /// Runs the work of a job; `None` if it was cancelled.
    pub(crate) async fn run<T>(&self, job: Job, work: impl Future<Output = T>) -> Option<T> {
        let began_ms = UnixMillis::now().unsigned();
        let step = "starting".to_owned();
        self.change(|jobs| {
            jobs.requested.remove(&job);
            jobs.advanced_at = Some(Instant::now());
            let step_began_ms = began_ms;
            let unit = "bytes";
            jobs.running =
                Some(RunningJob { job, began_ms, step, step_began_ms, done: 0, total: 0, unit, cancelled: false });
            jobs.log(false, &format!("{} started", job.name()));
        });
        let mut state = self.0.subscribe();
        tokio::select! {
            result = work => Some(result),
            _ = state.wait_for(|jobs| jobs.running.as_ref().is_some_and(|run| run.cancelled)) => None,
        }
    }

    /// Ends the running job, if there is one.
    pub(crate) fn ended(&self, result: &str) {
        self.change(|jobs| {
            if let Some(run) = &jobs.running {
                let secs = UnixMillis::now().unsigned().saturating_sub(run.began_ms) as f64 / 1000.0;
                jobs.log(false, &format!("{} ended after {secs:.1} s: {result}", run.job.name()));
            }
            jobs.running = None;
            jobs.advanced_at = Some(Instant::now());
        });
    }

    /// Takes messages and progress from the agent's events.
    pub(crate) fn observe(&self, event: &Event) {
        let (step, done, total, unit) = match *event {
            Event::Progress(progress::Event::Info(ref text)) => return self.change(|jobs| jobs.log(false, text)),
            Event::Progress(progress::Event::Warning(ref message)) | Event::Failed { ref message, .. } => {
                return self.change(|jobs| jobs.log(true, message));
            }
            Event::FullTaken { revision, keys, .. } => {
                return self.change(|jobs| {
                    jobs.log(false, &format!("full snapshot of revision {revision}: {}", plural(keys, "key")))
                });
            }
            Event::FullReading { bytes, of } => ("reading the full snapshot", bytes, of, "bytes"),
            Event::FullStoring { bytes, of } => ("storing the full snapshot", bytes, of, "bytes"),
            Event::Verifying { files, of_files, of_bytes: 0, .. } => ("checking files", files, of_files, "files"),
            Event::Verifying { bytes, of_bytes, .. } => ("reading files", bytes, of_bytes, "bytes"),
            Event::Deleting { files, of_files } => ("deleting files", files, of_files, "files"),
            _ => return,
        };
        self.advance(|run| {
            if run.step != step {
                (run.step, run.step_began_ms) = (step.to_owned(), UnixMillis::now().unsigned());
            }
            (run.done, run.total, run.unit) = (done, total, unit);
        });
    }

    /// A reporter for a job with its own steps. Its messages go to `messages`.
    pub(crate) fn reporter(&self, messages: eyrie_archive::progress::Reporter) -> progress::Reporter {
        let control = self.clone();
        progress::Reporter::new(move |event| match event {
            progress::Event::Step(step) => control.advance(|run| {
                run.step = step;
                if run.done >= run.total {
                    (run.done, run.total, run.step_began_ms) = (0, 0, UnixMillis::now().unsigned());
                }
            }),
            progress::Event::Found { bytes, .. } => control.advance(|run| run.total += bytes),
            progress::Event::Done { bytes, .. } => control.advance(|run| run.done += bytes),
            progress::Event::Info(_) | progress::Event::Warning(_) => messages.report(event),
        })
    }

    fn advance(&self, change: impl FnOnce(&mut RunningJob)) {
        self.change(|jobs| {
            if let Some(run) = &mut jobs.running {
                change(run);
                jobs.advanced_at = Some(Instant::now());
            }
        });
    }

    fn change(&self, change: impl FnOnce(&mut Jobs)) {
        self.0.send_modify(|jobs| {
            jobs.version += 1;
            change(jobs);
        });
    }
}

impl Jobs {
    /// The end of a job's pause, in milliseconds since 1970.
    pub fn paused_until(&self, job: Job, now: UnixMillis) -> Option<u64> {
        self.paused.get(&job).filter(|period| period.contains(&now.unsigned())).map(|period| period.end)
    }

    /// The jobs that are due and not paused, with the time since which they are due.
    pub(crate) fn due(&self, now: UnixMillis) -> impl Iterator<Item = (Job, u64)> {
        let all = self.due_ms.iter().map(|(job, due_ms)| (*job, *due_ms));
        all.filter(move |(job, due_ms)| *due_ms <= now.unsigned() && self.paused_until(*job, now).is_none())
    }

    /// The time since any job started, advanced or ended.
    pub(crate) fn idle(&self) -> Duration {
        self.advanced_at.map_or(Duration::MAX, |at| at.elapsed())
    }

    fn log(&mut self, warning: bool, text: &str) {
        let job = self.running.as_ref().map(|run| run.job.name());
        let text = eyrie_text::safe_text(text).chars().take(LOG_LINE_CHARS).collect();
        self.log.push_back(LogLine { at_ms: UnixMillis::now().unsigned(), job, warning, text });
        if self.log.len() > LOG_LINES {
            self.log.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_holds_back_the_schedule_but_no_request_and_ends_by_itself() {
        let control = JobControl::default();
        let next = |later_ms| control.next([(Job::Expire, 0)].into(), UnixMillis(UnixMillis::now().0 + later_ms));
        assert_eq!(next(0), Some(Job::Expire));
        control.pause(Job::Expire, Duration::from_secs(3600));
        assert_eq!((next(0), next(3_600_000)), (None, Some(Job::Expire)));
        assert_eq!(control.next([(Job::Expire, 0)].into(), UnixMillis(1)), Some(Job::Expire), "the clock was set back");
        control.request(Job::Expire);
        assert_eq!(next(0), Some(Job::Expire));
    }
}
