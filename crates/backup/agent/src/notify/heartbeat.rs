//! The heartbeat: a request every minute while all is well. Its receiver raises the alarm when the requests stop, which
//! covers an agent that was killed, and a machine that is gone.

use eyrie_catalog::assessment::Finding;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use eyrie_archive::config::{AgentSection, Target};
use eyrie_archive::progress::Reporter;

use super::{build_client, describe_receiver, find_address, hide_address};
use crate::error::AgentError;
use crate::limits::{HEARTBEAT_EVERY, NOTICE_OVERDUE_MS, NOTICE_RETRY_MAX};
use crate::status::Status;

const VERDICT_POLL: Duration = Duration::from_secs(1);

pub(crate) async fn keep(agent: &AgentSection, status: &Status, reporter: &Reporter) -> Infallible {
    let Some(target) = agent.heartbeat_target() else { return std::future::pending().await };
    let receiver = describe(&target);
    // its own failure does not stop the heartbeat
    let is_well = || {
        let health = status.health();
        health.is_healthy
            || !health.alarms.is_empty() && health.alarms.iter().all(|alarm| alarm.subject.name() == receiver)
    };
    let mut failing_since: Option<Instant> = None;
    loop {
        while !is_well() {
            tokio::time::sleep(VERDICT_POLL).await;
        }
        let failure = beat(&target).await.err();
        if let Some(why) = failure.as_ref().filter(|_| failing_since.is_none()) {
            reporter.warn(format!("cannot send the heartbeat to {}; will retry: {why}", describe_receiver(&target)));
        }
        failing_since = failure.as_ref().map(|_| failing_since.unwrap_or_else(Instant::now));

        // A service that has never had a request raises no alarm.
        let is_overdue = failing_since.is_some_and(|since| since.elapsed() > Duration::from_millis(NOTICE_OVERDUE_MS));
        let finding = failure
            .filter(|_| is_overdue)
            .map(|why| Finding::Undelivered { receiver: receiver.clone(), cause: why.to_string() });
        status.note(|facts| facts.failed_heartbeat = finding);
        tokio::time::sleep(if failing_since.is_some() { NOTICE_RETRY_MAX } else { HEARTBEAT_EVERY }).await;
    }
}

pub(super) fn describe(target: &Target) -> String {
    format!("{} (heartbeat)", describe_receiver(target))
}

/// Healthchecks.io and every release of Uptime Kuma take a `GET`.
pub(super) async fn beat(target: &Target) -> Result<(), AgentError> {
    let url = find_address(target)?.ok_or_else(|| AgentError::Config("no address is set".into()))?;
    let status = build_client(&url)?.get(url).send().await.map_err(hide_address)?.status();
    if status.is_success() { Ok(()) } else { Err(AgentError::Rejected(format!("the server returned {status}"))) }
}
