//! The agent's pages and the console's overview must agree with `list`; its jobs must run.

use crate::backup::value;
use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::Value;

use super::listing::{Claim, Point};
use super::program::{http, poll};
use super::violation::{require, violate};
use super::world::{AgentPorts, World};

/// Pause between two readings of the pages, which follow the archive with a delay.
const PAGES_PAUSE: Duration = Duration::from_millis(500);
/// Time for the agent to read a clock that has just changed: it checks its schedules every second.
const SCHEDULE_TICKS: Duration = Duration::from_secs(3);

/// What the pages say at one moment.
pub(super) struct Pages {
    is_healthy: bool,
    health: String,
    pub(super) status: Value,
    metrics: String,
    overview: Value,
}

impl Pages {
    pub(super) fn read(ports: AgentPorts) -> Self {
        let (code, health) = http("GET", ports.agent, "/healthz").unwrap_or_default();
        let status = read_json(ports.agent, "/status");
        let (_, metrics) = http("GET", ports.agent, "/metrics").unwrap_or_default();
        Self {
            is_healthy: code == 200,
            health,
            status,
            metrics,
            overview: read_json(ports.console, "/api/v1/overview"),
        }
    }

    /// Whether `/healthz`, the console and the metrics each say that all is well.
    pub(super) fn list_verdicts(&self) -> [bool; 3] {
        [self.is_healthy, self.is_protected(), value(&self.metrics, "eyrie_backup_healthy") == Some(1.0)]
    }

    /// Whether all is well, apart from the standing risks and the test of a restore.
    fn is_free_of_alarms(&self) -> bool {
        self.is_healthy
            || ["restore", "history", "milvus", "agent"].iter().all(|name| self.status["answers"][name] == "yes")
    }

    fn is_protected(&self) -> bool {
        self.overview["protection"]["level"] == "ok"
    }

    pub(super) fn describe(&self) -> String {
        format!("/healthz: {}\n/status: {}\noverview: {}\n", self.health.trim(), self.status, self.overview)
    }
}

impl World {
    /// The ports of the running agent.
    pub(super) fn agent(&self) -> Option<AgentPorts> {
        self.writer.as_ref()?.agent
    }

    pub(super) fn is_agent_free_of_alarms(&self) -> bool {
        self.agent().is_some_and(|ports| Pages::read(ports).is_free_of_alarms())
    }

    pub(super) fn is_agent_writing(&self) -> bool {
        self.agent().is_some_and(|ports| read_json(ports.agent, "/status")["running"] == true)
    }

    /// Waits until the pages agree with `list`.
    pub(super) fn check_pages(&mut self) -> Result<()> {
        let start = Instant::now();
        while let Some(ports) = self.agent() {
            let pages = Pages::read(ports);
            let Some(kind) = self.find_disagreement(&pages) else { break };
            require!(start.elapsed() < self.shell.timeout, kind, "\n{}{}", pages.describe(), self.oracle.listing);

            std::thread::sleep(PAGES_PAUSE);
            self.check_writer_runs()?;
            self.refresh_listing()?;
        }
        Ok(())
    }

    /// The agent was healthy, and its source has just died.
    pub(super) fn require_alarm_about_dead_source(&self, earlier_notices: usize) -> Result<()> {
        let Some(ports) = self.agent() else { return Ok(()) };
        let alarm = poll(self.shell.timeout, || {
            std::thread::sleep(PAGES_PAUSE);
            let pages = Pages::read(ports);
            Ok((!pages.is_free_of_alarms() && !pages.is_protected()).then_some(()))
        })?;
        require!(alarm.is_some(), "a dead source is called healthy", "\n{}", Pages::read(ports).describe());

        let notice = poll(self.shell.timeout, || Ok((self.read_notices().len() > earlier_notices).then_some(())))?;
        require!(notice.is_some(), "no notice about a dead source", "\n{}", Pages::read(ports).describe());
        Ok(())
    }

    /// Runs a job through the console, and returns its result; `None` if the agent is not able to.
    pub(super) fn run_job(&mut self, job: &str) -> Result<Option<String>> {
        let Some(ports) = self.agent().filter(|_| self.is_agent_writing()) else {
            return Ok(None);
        };
        let before = job_status(ports, job);
        let path = format!("/api/v1/jobs/{job}/run");
        self.shell.record(format!(
            "curl -X POST -H \"Authorization: Bearer $(cat token)\" 127.0.0.1:{}{path}",
            ports.console
        ));
        let response = http("POST", ports.console, &path);

        let after = self.wait_for_job(ports, job, &before)?;
        self.check_writer_runs()?;
        if after.is_none() && self.writer.is_some() {
            violate!("a requested job does not run", "{job}: {response:?}\n{}", Pages::read(ports).describe());
        }
        Ok(after.and_then(|status| status["result"].as_str().map(str::to_owned)))
    }

    /// The status of the job `full`, if an agent runs and nothing keeps it from taking the next scheduled snapshot.
    pub(super) fn idle_full_job(&mut self) -> Result<Option<Value>> {
        self.check_writer_runs()?;
        let Some(ports) = self.agent() else { return Ok(None) };
        std::thread::sleep(SCHEDULE_TICKS);
        let status = job_status(ports, "full");
        Ok((self.can_be_archived() && self.damage.is_empty() && status["result"] != "failed").then_some(status))
    }

    /// The clock has passed a scheduled time of the job `full`.
    pub(super) fn require_scheduled_full_job(&mut self, before: &Value) -> Result<()> {
        let Some(ports) = self.agent() else { return Ok(()) };
        let after = self.wait_for_job(ports, "full", before)?;
        require!(after.is_some(), "a scheduled job does not run", "full\n{}", Pages::read(ports).describe());
        Ok(())
    }

    fn wait_for_job(&mut self, ports: AgentPorts, job: &str, before: &Value) -> Result<Option<Value>> {
        let after = poll(self.shell.timeout, || {
            std::thread::sleep(PAGES_PAUSE);
            self.check_writer_runs()?;
            let status = job_status(ports, job);
            let has_run = status["last_run_ms"].is_number() && status["last_run_ms"] != before["last_run_ms"];
            Ok((has_run || self.writer.is_none()).then_some(status))
        })?;
        Ok(after.filter(|_| self.writer.is_some()))
    }

    fn find_disagreement(&self, pages: &Pages) -> Option<&'static str> {
        let listing = &self.oracle.listing;
        let (newest, claim) = listing.newest()?;
        let says_all_is_well = pages.is_free_of_alarms() || pages.is_protected();
        if says_all_is_well && matches!(claim, Claim::ObjectsMissing | Claim::Doubtful) {
            return Some("an incomplete point is called healthy or protected");
        }
        if says_all_is_well && self.model.current().collections.is_empty() && self.oracle.has_point_before_loss(newest)
        {
            return Some("an emptied source is called healthy or protected");
        }

        let named = [&pages.status, &pages.overview]
            .map(|page| page["recoverable_revision"].as_i64().filter(|revision| *revision > 0));
        let is_complete = |revision: i64| {
            (1..=newest.timeline)
                .any(|timeline| listing.claim_at(Point { timeline, revision }) == Some(Claim::Complete))
        };
        if self.damage.is_all_seen() && !named.into_iter().flatten().all(is_complete) {
            return Some("a page calls an incomplete point recoverable");
        }

        let is_present = claim == Claim::Complete && self.oracle.is_known_as(newest, self.model.current());
        if !is_present || !self.damage.is_empty() || self.damage.has_lost_record {
            return None;
        }
        if named != [Some(newest.revision); 2] {
            return Some("a page does not call the newest complete point recoverable");
        }
        let mut alarms = pages.status["alarms"].as_array().into_iter().flatten();
        let is_explained = alarms.all(|alarm| alarm["code"].as_str().is_none_or(|code| self.has_cause_for(code)));
        (!is_explained).then_some("a complete backup has an alarm without a cause")
    }
}

fn job_status(ports: AgentPorts, job: &str) -> Value {
    read_json(ports.agent, "/status")["jobs"][job].take()
}

/// Null without a response.
fn read_json(port: u16, path: &str) -> Value {
    http("GET", port, path).and_then(|(_, body)| serde_json::from_str(&body).ok()).unwrap_or_default()
}
