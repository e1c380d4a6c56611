//! What another process can know of the agent: from the archive, and on the agent's machine from its page.

use std::net::Ipv4Addr;

use eyrie_archive::config::Config;
use eyrie_archive::is_dead;
use eyrie_archive::running_backup::is_writing;
use eyrie_catalog::assessment::{Check, Finding, Stop};
use eyrie_catalog::catalog::AgentReport;
use eyrie_catalog::{Catalog, UnixMillis, WriterId};
use serde::{Deserialize, Serialize};

use crate::identify_backup;
use crate::limits::AGENT_PAGE_LIMIT;

/// Whether an agent or a `tail` writes the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AgentState {
    /// One does.
    Running,
    /// None does.
    Stopped,
    /// The archive cannot be read, is a replica, or has had no record from an agent that may still run.
    Unknown,
}

/// What a catalog says about its agent.
#[derive(Debug, Clone)]
pub struct AgentTrace {
    writer: WriterId,
    written_at: UnixMillis,
    pub(crate) report: Option<AgentReport>,
    is_replica: bool,
    has_earlier_format: bool,
}

/// The part of the page `/status` that the archive cannot have.
#[derive(Debug, Deserialize)]
pub(super) struct AgentPage {
    backup_id: String,
    pub(super) running: bool,
    /// Why the backup has failed.
    #[serde(default)]
    pub(super) failure: Option<String>,
}

impl AgentTrace {
    pub fn of(catalog: &Catalog) -> Self {
        Self {
            writer: catalog.writer().clone(),
            written_at: catalog.head_at_ms(),
            report: catalog.agent_report().cloned(),
            is_replica: catalog.replica().is_some(),
            has_earlier_format: catalog.needs_migration(),
        }
    }

    pub fn state(&self) -> AgentState {
        match self.find_stop() {
            _ if self.is_replica => AgentState::Unknown,
            Some(Stop::Silent(_)) => AgentState::Unknown,
            Some(Stop::Ended) => AgentState::Stopped,
            _ if self.is_writing() => AgentState::Running,
            _ => AgentState::Stopped,
        }
    }

    /// Whether an agent's findings are those of the present, or, in a replica, of its newest point in time.
    pub(crate) fn has_current_report(&self) -> bool {
        self.report.as_ref().is_some_and(|report| !report.is_succeeded) && self.find_stop().is_none()
    }

    /// The stored findings that still count. After a change from an agent to `take`, only lost files stay lost.
    /// `is_next_agent` if the caller has succeeded that agent.
    pub fn list_stored(&self, is_next_agent: bool) -> Vec<Finding> {
        let Some(report) = &self.report else { return Vec::new() };
        let counts_all = !report.is_succeeded || is_next_agent || self.is_writing();
        let stored = report.reported.findings.iter().filter(|finding| !matches!(finding, Finding::Stopped(_)));
        stored.filter(|finding| counts_all || finding.check() == Some(Check::Bucket)).cloned().collect()
    }

    /// Why the agent of this archive is not known to be at work. The age of a replica tells that.
    pub(crate) fn find_stop(&self) -> Option<Stop> {
        let Some(report) = self.report.as_ref().filter(|report| !report.is_succeeded) else {
            return (self.has_earlier_format && self.is_writing()).then_some(Stop::NoReport);
        };
        let has_said_so = report.reported.findings.contains(&Finding::Stopped(Stop::Ended));
        if self.is_replica {
            has_said_so.then_some(Stop::Ended)
        } else if self.writer != report.agent && self.is_writing() {
            None
        } else if has_said_so || is_dead(&report.agent) {
            Some(Stop::Ended)
        } else {
            (!self.is_writing()).then_some(Stop::Silent(self.written_at))
        }
    }

    fn is_writing(&self) -> bool {
        !self.is_replica && is_writing(&self.writer, self.written_at)
    }
}

impl AgentPage {
    /// `None` if the agent of this configuration does not respond on this machine. A caller that may be a monitor says so.
    pub(super) async fn read(config: &Config, may_be_monitor: bool) -> Option<Self> {
        let mut address = config.agent.listen;
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        let backup_id = identify_backup(config);
        let query = if may_be_monitor { format!("?monitor={backup_id}") } else { String::new() };

        let client =
            crate::notify::begin_client().no_proxy().tls_certs_only([]).timeout(AGENT_PAGE_LIMIT).build().ok()?;
        let response = client.get(format!("http://{address}/status{query}")).send().await.ok()?;
        serde_json::from_slice(&response.bytes().await.ok()?).ok().filter(|page: &Self| page.backup_id == backup_id)
    }
}
