//! Job history that survives restarts: when each job is due next, and the result of its last run.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use eyrie_archive::config::AgentSection;
use eyrie_archive::state_file;
use eyrie_basics::{Backoff, UnixMillis};
use serde::{Deserialize, Serialize};

use crate::bucket::BucketDamage;
use crate::jobs::Job;
use crate::limits::{DAMAGED_BUCKET_RECHECK_MS, JOB_RETRY_FIRST, JOB_RETRY_MAX};

/// Result of a job's last run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum JobResult {
    /// The job has not run yet.
    #[default]
    Never,
    /// Success.
    Ok,
    /// The job completed and found a problem: damage in the archive or in Milvus's bucket, or a collection missing from
    /// a backup.
    Damaged,
    /// The job failed. For a drill: the restore failed.
    Failed,
    /// The run predates the recording of results.
    Unknown,
}

impl JobResult {
    /// Name used in metrics.
    pub fn word(self) -> &'static str {
        self.into()
    }
}

/// The recorded state of a job.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct JobState {
    /// Result of the last run.
    pub result: JobResult,
    /// End of the last run.
    pub last_run_ms: Option<u64>,
    /// End of the last successful run.
    pub last_success_ms: Option<u64>,
    /// What the last run found, or why it failed; `None` after a success.
    pub detail: Option<String>,
    /// The last run ended before it had a result, so the job is still due.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_retried: bool,
    /// What the job `bucket` has found. It outlasts runs that fail, since they do not show that it is gone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bucket_damage: Option<BucketDamage>,
}

impl JobState {
    /// The state after a run that ended `at` with this result.
    #[must_use]
    pub(crate) fn after(&self, result: JobResult, detail: Option<String>, at: UnixMillis) -> Self {
        let last_success_ms = if result == JobResult::Ok { Some(at.unsigned()) } else { self.last_success_ms };
        Self { result, last_run_ms: Some(at.unsigned()), last_success_ms, detail, is_retried: false, ..self.clone() }
    }
}

/// Last run, result and recent failures of each job.
#[derive(Debug)]
pub(crate) struct JobHistory {
    path: PathBuf,
    written: Written,
    failed: BTreeMap<Job, (u32, u64)>,
    write_error: Option<String>,
}

/// The persistent part, stored as JSON in the state directory.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
struct Written {
    /// Per job: the time from which its next scheduled run is computed, in milliseconds since 1970. This is the start
    /// of the last completed run, or the time at which the agent first saw the job.
    #[serde(default)]
    ran_at_ms: BTreeMap<String, u64>,
    /// Per job: the result of its last run. Absent in files of the first release.
    #[serde(default)]
    jobs: Option<BTreeMap<String, JobState>>,
    /// Files that retention could not delete in the last run.
    #[serde(default)]
    locked_files: u64,
    /// Set while `verify-data` has slices left.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pass: Option<UnfinishedPass>,
    /// The last releases of Milvus that have caused a drill.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    drilled_releases: BTreeSet<String>,
    /// Whether that drill is still to run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    owes_drill: bool,
}

/// A run of `verify-data` that has begun.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct UnfinishedPass {
    began_ms: u64,
    /// Since when its next slice is due.
    due_ms: u64,
}

impl Written {
    /// Job states from a file of the first release. It has a time for every job, also for those that never ran: these
    /// share the agent's first start, which is older than every run.
    fn known_jobs(&self) -> BTreeMap<String, JobState> {
        let first = self.ran_at_ms.values().min();
        let shared = |at: &u64| self.ran_at_ms.values().filter(|other| *other == at).count() > 1;
        let ran = self.ran_at_ms.iter().filter(|(_, at)| first != Some(*at) && !shared(at));
        let state = |at: &u64| JobState { result: JobResult::Unknown, last_run_ms: Some(*at), ..JobState::default() };
        ran.map(|(job, at)| (job.clone(), state(at))).collect()
    }
}

impl JobHistory {
    /// Opens the history. Jobs that are not in it are scheduled from `now`, so a new agent does not start them all at
    /// once.
    pub(crate) fn open(path: PathBuf, now: UnixMillis) -> Self {
        let mut written: Written = state_file::read(&path);
        if written.jobs.is_none() {
            written.jobs = Some(written.known_jobs());
        }
        for job in Job::ALL {
            written.ran_at_ms.entry(job.name().into()).or_insert(now.unsigned());
        }
        let mut history = Self { path, written, failed: BTreeMap::new(), write_error: None };
        history.correct_future_times(now);
        history.write();
        history
    }

    /// The recorded state of a job.
    pub(crate) fn state(&self, job: Job) -> JobState {
        self.written.jobs.as_ref().and_then(|jobs| jobs.get(job.name())).cloned().unwrap_or_default()
    }

    /// Moves times in the future, which a wrong clock has left, to `now`: no job must wait until they are reached.
    /// Returns whether there were any.
    pub(crate) fn correct_future_times(&mut self, now: UnixMillis) -> bool {
        let results = self.written.jobs.iter_mut().flat_map(BTreeMap::values_mut);
        let times = results.flat_map(|job| job.last_run_ms.iter_mut().chain(&mut job.last_success_ms));
        let times = times.chain(self.written.ran_at_ms.values_mut()).chain(self.failed.values_mut().map(|(_, at)| at));
        let times = times.chain(self.written.pass.iter_mut().flat_map(|pass| [&mut pass.began_ms, &mut pass.due_ms]));

        let mut has_changed = false;
        for time in times.filter(|time| **time > now.unsigned()) {
            *time = now.unsigned();
            has_changed = true;
        }
        if has_changed {
            self.write();
        }
        has_changed
    }

    /// Ends the pauses of failed jobs: what stopped the backup has probably failed them, too.
    pub(crate) fn retry_now(&mut self) {
        self.failed.clear();
    }

    /// Returns the error of the last write, once. Its only consequence is that a job runs once more than scheduled.
    pub(crate) fn take_write_error(&mut self) -> Option<String> {
        self.write_error.take()
    }

    /// When each scheduled job is due, in milliseconds since 1970. A failed one waits for its retry.
    pub(crate) fn schedule(&self, section: &AgentSection, now: UnixMillis) -> BTreeMap<Job, u64> {
        let signed = |millis: u64| i64::try_from(millis).unwrap_or(i64::MAX);
        let due = |job: Job| {
            let last = self.written.ran_at_ms.get(job.name()).copied().unwrap_or_default();
            let scheduled = match self.written.pass.filter(|_| job == Job::VerifyData) {
                Some(pass) => signed(pass.due_ms),
                None if job == Job::Drill && self.written.owes_drill => signed(last),
                None => job.when(section).due(signed(last), now.0, section.time_zone)?,
            };
            let retry = self.failed.get(&job).map_or(0, |(times, at)| at.saturating_add(pause(*times)));
            let recheck = self.state(job).bucket_damage.map_or(u64::MAX, |_| last + DAMAGED_BUCKET_RECHECK_MS);
            Some((job, u64::try_from(scheduled).ok()?.min(recheck).max(retry)))
        };
        Job::ALL.into_iter().filter_map(due).collect()
    }

    /// Records a completed run that started at `began`; the job is next due at its first scheduled time after that.
    pub(crate) fn ended(&mut self, job: Job, began: UnixMillis, state: JobState) {
        self.failed.remove(&job);
        self.written.owes_drill &= job != Job::Drill;
        let pass = self.written.pass.take_if(|_| job == Job::VerifyData);
        self.written.ran_at_ms.insert(job.name().into(), pass.map_or(began.unsigned(), |pass| pass.began_ms));
        self.remember(job, state);
    }

    /// Makes a drill due whatever its schedule, but only once for the same releases. Returns whether it has done so.
    pub(crate) fn drill_once_for(&mut self, releases: &BTreeSet<String>) -> bool {
        if releases.is_empty() || *releases == self.written.drilled_releases {
            return false;
        }
        self.written.drilled_releases.clone_from(releases);
        self.written.owes_drill = true;
        self.write();
        true
    }

    /// Whether `verify-data` has slices left.
    pub(crate) fn has_pass(&self) -> bool {
        self.written.pass.is_some()
    }

    /// Keeps `verify-data` due, after the jobs that are due by `now`.
    pub(crate) fn continue_pass(&mut self, now: UnixMillis) {
        let began_ms = self.written.pass.map_or(now.unsigned(), |pass| pass.began_ms);
        self.written.pass = Some(UnfinishedPass { began_ms, due_ms: now.unsigned() });
        self.write();
    }

    /// Records a slice that was not the last.
    pub(crate) fn slice_ended(&mut self, now: UnixMillis, state: JobState) {
        self.failed.remove(&Job::VerifyData);
        self.continue_pass(now);
        self.remember(Job::VerifyData, state);
    }

    /// Leaves `verify-data` to its schedule.
    pub(crate) fn abandon_pass(&mut self) {
        if self.written.pass.take().is_some() {
            self.write();
        }
    }

    /// Records a failed run; the job stays due and is retried after a pause.
    pub(crate) fn failed(&mut self, job: Job, now: UnixMillis, state: JobState) {
        let times = self.failed.get(&job).map_or(0, |(times, _)| *times);
        self.failed.insert(job, (times + 1, now.unsigned()));
        self.remember(job, state);
    }

    /// Files that retention could not delete in the last run.
    pub(crate) fn locked_files(&self) -> u64 {
        self.written.locked_files
    }

    /// Sets the number of files that could not be deleted; persisted when the job ends.
    pub(crate) fn locked(&mut self, files: u64) {
        self.written.locked_files = files;
    }

    fn remember(&mut self, job: Job, state: JobState) {
        self.written.jobs.get_or_insert_default().insert(job.name().into(), state);
        self.write();
    }

    fn write(&mut self) {
        self.write_error = state_file::write(&self.path, &self.written).err().map(|error| error.to_string());
    }
}

fn pause(times: u32) -> u64 {
    let pause = Backoff::new(JOB_RETRY_FIRST, JOB_RETRY_MAX).after(times);
    u64::try_from(pause.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::JobControl;

    impl JobHistory {
        fn due(&self, section: &AgentSection, now: UnixMillis) -> Option<Job> {
            JobControl::default().next(self.schedule(section, now), now)
        }
    }
    use eyrie_archive::config::When;

    const HOUR: u64 = 3_600_000;
    const BEGIN: UnixMillis = UnixMillis(1_795_305_600_000);

    fn only(text: &str) -> AgentSection {
        let when = || When::parse(text).unwrap();
        AgentSection {
            full: when(),
            reconcile: when(),
            verify: when(),
            verify_data: when(),
            expire: when(),
            drill: when(),
            logical: when(),
            bucket: when(),
            ..AgentSection::default()
        }
    }

    #[test]
    fn a_new_release_gets_one_drill_also_across_failures_and_restarts() {
        let folder = tempfile::tempdir().unwrap();
        let open = || JobHistory::open(folder.path().join("diary.json"), BEGIN);
        let (section, releases) = (only("never"), BTreeSet::from(["3.0.8".to_owned()]));
        let mut history = open();
        assert!(history.drill_once_for(&releases));
        history.failed(Job::Drill, BEGIN, JobState::default());
        assert_eq!(history.due(&section, BEGIN), None);
        assert_eq!(history.due(&section, UnixMillis::from_unsigned(BEGIN.unsigned() + HOUR)), Some(Job::Drill));

        let mut history = open();
        assert_eq!(history.due(&section, BEGIN), Some(Job::Drill));
        history.ended(Job::Drill, BEGIN, JobState::default());

        let mut history = open();
        assert!(!history.drill_once_for(&releases));
        assert_eq!(history.due(&section, BEGIN), None);
    }

    #[test]
    fn a_missed_job_runs_once_and_a_failed_one_again_after_a_pause() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("agent/diary.json");
        let section = AgentSection { full: When::parse("0 * * * *").unwrap(), ..only("never") };
        let history = JobHistory::open(path.clone(), BEGIN);
        assert_eq!(history.due(&section, BEGIN), None, "nothing is due at once");
        // the agent was down for five hours
        let back = UnixMillis::from_unsigned(BEGIN.unsigned() + 5 * HOUR + 1);
        let mut history = JobHistory::open(path.clone(), back);
        assert_eq!(history.due(&section, back), Some(Job::Full));
        history.failed(Job::Full, back, JobState::default());
        assert_eq!(history.due(&section, UnixMillis(back.0 + 59_000)), None);
        assert_eq!(history.due(&section, UnixMillis(back.0 + 60_000)), Some(Job::Full));
        history.ended(Job::Full, back, JobState::default());
        assert_eq!(JobHistory::open(path, back).due(&section, UnixMillis(back.0 + 60_000)), None, "caught up once");
    }

    #[test]
    fn jobs_run_on_schedule_after_the_clock_was_set_back() {
        let folder = tempfile::tempdir().unwrap();
        let section = AgentSection { full: When::parse("0 * * * *").unwrap(), ..only("never") };
        let ahead = UnixMillis::from_unsigned(BEGIN.unsigned() + 720 * HOUR);
        let mut history = JobHistory::open(folder.path().join("diary.json"), ahead);
        history.failed(Job::Full, ahead, JobState::default());

        assert!(history.correct_future_times(BEGIN));
        assert_eq!(history.due(&section, UnixMillis::from_unsigned(BEGIN.unsigned() + HOUR - 1)), None);
        assert_eq!(history.due(&section, UnixMillis::from_unsigned(BEGIN.unsigned() + HOUR)), Some(Job::Full));
    }

    #[test]
    fn a_damaged_bucket_is_checked_again_soon_and_stays_damaged_while_checks_fail() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("diary.json");
        let section = AgentSection { bucket: When::parse("0 0 1 1 *").unwrap(), ..only("never") };
        let mut history = JobHistory::open(path.clone(), BEGIN);
        let damaged = JobState { bucket_damage: Some(BucketDamage::default()), ..JobState::default() };
        history.ended(Job::Bucket, BEGIN, damaged.clone());

        let later = UnixMillis::from_unsigned(BEGIN.unsigned() + DAMAGED_BUCKET_RECHECK_MS);
        assert_eq!(history.due(&section, UnixMillis(later.0 - 1)), None);
        assert_eq!(history.due(&section, later), Some(Job::Bucket));
        history.failed(Job::Bucket, later, damaged.after(JobResult::Failed, None, later));
        assert!(JobHistory::open(path, later).state(Job::Bucket).bucket_damage.is_some());
    }

    #[test]
    fn a_pass_lets_due_jobs_go_first_and_continues_after_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("diary.json");
        let section = AgentSection { full: When::parse("0 * * * *").unwrap(), ..only("0 0 1 1 *") };
        let mut history = JobHistory::open(path.clone(), BEGIN);
        history.continue_pass(BEGIN);
        assert_eq!(history.due(&section, BEGIN), Some(Job::VerifyData));

        let later = UnixMillis::from_unsigned(BEGIN.unsigned() + HOUR + 1);
        history.slice_ended(later, JobState::default());
        assert_eq!(history.due(&section, later), Some(Job::Full));
        history.ended(Job::Full, later, JobState::default());

        let mut history = JobHistory::open(path, later);
        assert_eq!(history.due(&section, later), Some(Job::VerifyData));
        history.ended(Job::VerifyData, later, JobState::default());
        assert_eq!(history.due(&section, later), None);
    }

    #[test]
    fn no_job_starves_if_all_are_always_due() {
        let folder = tempfile::tempdir().unwrap();
        let section = only("* * * * *");
        let mut history = JobHistory::open(folder.path().join("diary.json"), BEGIN);
        let mut ran = Vec::new();
        for hour in 1..=2 * Job::ALL.len() as u64 {
            let now = UnixMillis::from_unsigned(BEGIN.unsigned() + hour * HOUR);
            let job = history.due(&section, now).unwrap();
            history.ended(job, now, JobState::default());
            ran.push(job);
        }
        assert_eq!(ran, [Job::ALL, Job::ALL].concat());
    }

    #[test]
    fn a_job_that_never_ran_has_not_after_any_number_of_restarts() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("diary.json");
        for restart in 0..5 {
            let mut history =
                JobHistory::open(path.clone(), UnixMillis::from_unsigned(BEGIN.unsigned() + restart * HOUR));
            assert_eq!(history.state(Job::Drill), JobState::default(), "restart {restart}");
            let at = UnixMillis::from_unsigned(BEGIN.unsigned() + restart * HOUR + 1);
            let state = history.state(Job::Verify).after(JobResult::Ok, None, at);
            history.ended(Job::Verify, at, state);
        }
    }

    #[test]
    fn results_and_reasons_outlive_a_restart_and_only_success_moves_its_time() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("diary.json");
        let mut history = JobHistory::open(path.clone(), BEGIN);
        let at = |hour| UnixMillis::from_unsigned(BEGIN.unsigned() + hour * HOUR);
        let well = history.state(Job::Verify).after(JobResult::Ok, None, at(1));
        history.ended(Job::Verify, at(1), well.clone());
        let damaged = well.after(JobResult::Damaged, Some("one file is damaged".into()), at(2));
        history.ended(Job::Verify, at(2), damaged);
        let failed = JobState::default().after(JobResult::Failed, Some("AccessDenied".into()), at(3));
        history.failed(Job::Expire, at(3), failed);
        let history = JobHistory::open(path, at(4));
        let verify = history.state(Job::Verify);
        assert_eq!((verify.result, verify.last_success_ms), (JobResult::Damaged, Some(at(1).unsigned())));
        assert_eq!(
            (verify.last_run_ms, verify.detail.as_deref()),
            (Some(at(2).unsigned()), Some("one file is damaged"))
        );
        let expire = history.state(Job::Expire);
        assert_eq!((expire.last_success_ms, expire.detail.as_deref()), (None, Some("AccessDenied")));
    }

    /// The first release wrote the fixture: the agent started at 12:00; full and verify ran later, the other jobs never
    /// did.
    #[test]
    fn a_file_of_the_first_release_opens() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("diary.json");
        std::fs::write(&path, include_str!("fixtures/diary-0.1.0.json")).unwrap();
        let began = 1_795_305_600_000;
        let now = UnixMillis::from_unsigned(began + 48 * HOUR);
        let history = JobHistory::open(path.clone(), now);
        for job in [Job::Reconcile, Job::VerifyData, Job::Expire, Job::Drill, Job::Logical] {
            assert_eq!(history.state(job), JobState::default(), "{job:?}");
        }
        let verify = history.state(Job::Verify);
        assert_eq!((verify.result, verify.last_success_ms), (JobResult::Unknown, None), "it may have found damage");
        assert_eq!(verify.last_run_ms, Some(began + 10 * HOUR + 7));
        // schedules continue from the recorded times
        let section = AgentSection { verify_data: When::parse("0 0 * * *").unwrap(), ..only("never") };
        assert_eq!(history.due(&section, now), Some(Job::VerifyData));
        assert_eq!(JobHistory::open(path, now).state(Job::Verify), verify);
    }
}
