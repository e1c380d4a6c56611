//! Stores the agent's findings in the archive whenever they change, and repeats the checks that would close old ones.

use crate::alarms::WHOLE_AGENT;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use eyrie_archive::config::Config;
use eyrie_capture::tail::commands::TailHandle;
use eyrie_catalog::assessment::{AlarmKind, Answer, Check, Finding, Stop};
use eyrie_catalog::record::Reported;

use crate::limits::{LAST_REPORT_LIMIT, UNTESTED_RETRY_AFTER, UNTESTED_WAIT};
use crate::{AgentHandle, Job};

/// Pause between two comparisons with the last report.
const COMPARE_EVERY: Duration = Duration::from_millis(500);
/// If only the details of findings change, such as a delay, they are stored this often.
const DETAILS_EVERY: Duration = Duration::from_mins(10);
/// What the archive says in place of a text that may name collections.
const HIDDEN: &str = "the agent's log has the details, since the archive's catalog is not encrypted";

/// Runs beside one tail. Its first report tells readers that this agent has succeeded the last one.
pub(crate) async fn keep(config: &Config, agent: &AgentHandle, tail: &TailHandle) -> Infallible {
    let mut last: Option<(Reported, Instant)> = None;
    let mut drill_at = None;
    loop {
        tokio::time::sleep(COMPARE_EVERY).await;
        let Some(report) = make_report(config, agent) else { continue };
        if last.is_none() {
            repeat_checks(&report, agent);
        }
        let is_due =
            |(old, at): &(Reported, Instant)| !is_alike(old, &report) || *old != report && at.elapsed() > DETAILS_EVERY;
        if last.as_ref().is_none_or(is_due) && tail.report(report.clone()).await.is_ok() {
            agent.status.note_reported();
            last = Some((report, Instant::now()));
        }
        drill_if_untested(config, agent, &mut drill_at);
    }
}

/// Tells readers that the agent ends. Without that record, another machine notices its silence a minute later.
pub(crate) async fn report_end(config: &Config, agent: &AgentHandle, tail: &TailHandle) {
    let Some(mut report) = make_report(config, agent) else { return };
    report.findings.push(Finding::Stopped(Stop::Ended));
    report.notified.alarms.insert((AlarmKind::Stopped.name().into(), WHOLE_AGENT.into()));
    let _ = tokio::time::timeout(LAST_REPORT_LIMIT, tail.report(report)).await;
}

/// The report without secrets, and, for an encrypted archive, without names of collections.
fn make_report(config: &Config, agent: &AgentHandle) -> Option<Reported> {
    let mut report = agent.status.to_report()?;
    for finding in report.findings.iter_mut().filter(|_| !config.recipients.is_empty()) {
        match finding {
            Finding::NotUnderstood(text) => {
                *text = format!("this release of Eyrie does not understand a collection: {HIDDEN}")
            }
            Finding::LogicalIncomplete(cause) => *cause = HIDDEN.into(),
            Finding::JobFailed { job, cause, .. } if job == Job::Logical.name() => *cause = HIDDEN.into(),
            _ => {}
        }
    }
    serde_json::from_str(&eyrie_text::safe_json(&serde_json::to_string(&report).ok()?)).ok()
}

fn is_alike(one: &Reported, other: &Reported) -> bool {
    let identify = |finding: &Finding| (finding.kind(), finding.subject(), finding.effects());
    (one.poll_secs.is_some(), &one.notified) == (other.poll_secs.is_some(), &other.notified)
        && one.findings.iter().map(identify).eq(other.findings.iter().map(identify))
}

/// A restart often follows a repair, so the jobs of open findings do not wait for their schedules.
fn repeat_checks(report: &Reported, agent: &AgentHandle) {
    for job in Job::ALL {
        let is_of_job =
            |check: Check| check == Check::Job(job.name().into(), None) || check == Check::Bucket && job == Job::Bucket;
        if report.findings.iter().filter_map(Finding::check).any(is_of_job) {
            agent.jobs.request(job);
        }
    }
}

/// `drill_at` is when the next such drill is due.
fn drill_if_untested(config: &Config, agent: &AgentHandle, drill_at: &mut Option<Instant>) {
    let health = agent.status.health();
    if health.alarms.iter().all(|alarm| alarm.kind != AlarmKind::Untested) {
        *drill_at = None;
        return;
    }
    let has_key = config.agent.drill_identity.is_some() || config.recipients.is_empty();
    let can_pass = has_key && [health.answers.restore, health.answers.milvus] == [Answer::Yes; 2];
    if *drill_at.get_or_insert_with(|| Instant::now() + UNTESTED_WAIT) <= Instant::now() && can_pass {
        agent.jobs.request(Job::Drill);
        *drill_at = Some(Instant::now() + UNTESTED_RETRY_AFTER);
    }
}
