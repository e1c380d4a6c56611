//! What the checks are asked, and what they find. Both travel as JSON, since the checks run where the agent runs.

use eyrie_deployment::init::Locations;
use eyrie_deployment::settings::RunningSettings;
use eyrie_restore::live::ApiState;
use serde::{Deserialize, Serialize};

/// What the checks include.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Checks {
    /// The checks run beside the running agent, with its configuration.
    pub in_agent: bool,
    /// Each receiver of notices gets a test.
    pub tests_notices: bool,
    /// The checks end early if Milvus's store names another kind of queue than the configuration.
    #[serde(default)]
    pub stops_at_other_queue: bool,
    /// The checks end early if the running Milvus reports another bucket or root path than the configuration.
    #[serde(default)]
    pub stops_at_other_names: bool,
}

/// The result of the checks.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Findings {
    pub collections: u64,
    /// Whether etcd did not respond, so that `collections` says nothing.
    #[serde(default)]
    pub is_etcd_down: bool,
    /// The archive's address and server.
    pub archive: String,
    pub is_created: bool,
    pub has_backups: bool,
    pub is_being_written: bool,
    /// IDs of the collections that the archive had last.
    #[serde(default)]
    pub archived_ids: Vec<i64>,
    /// Whether Milvus has one of them.
    #[serde(default)]
    pub has_archived_collection: bool,
    /// The archive's current recipients.
    pub recipients: Vec<String>,
    /// How long the broker lets the agent be away, unless a warning says that.
    #[serde(default)]
    pub retention: Option<String>,
    /// The `mq.type` in Milvus's store, which overrides its files and variables.
    #[serde(default)]
    pub stored_queue: Option<String>,
    /// Whether the checks have ended early, because the configuration has another one.
    #[serde(default)]
    pub has_other_queue: bool,
    /// The settings, as `NAME=VALUE`, because of which the checks have ended early.
    #[serde(default)]
    pub other_names: Vec<String>,
    /// What Milvus's API has said; `None` if it was not asked.
    #[serde(default)]
    pub api: Option<ApiState>,
    /// The settings with which Milvus has started, if it reports them.
    #[serde(default)]
    pub running: Option<RunningSettings>,
    /// The locations of the checked configuration.
    #[serde(default)]
    pub locations: Locations,
    pub warnings: Vec<String>,
}
