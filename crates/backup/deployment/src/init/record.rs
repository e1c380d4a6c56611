//! What `init` remembers of an installation. It is stored with the agent's secrets.

use serde::{Deserialize, Serialize};

use super::{Locations, Secrets};
use crate::compose::Origin;
use eyrie_milvus_settings::{MilvusSettings, Overrides};

/// The last run of `init`. An agent of release 0.2.0 has none, which is the default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// The values of `--set`.
    pub overrides: Overrides,
    /// `eyrie.yaml` as `init` would have written it without the user's changes.
    pub written: String,
    /// Like `written`, for the agent's Compose file.
    pub written_service: String,
    /// Whether `--no-queue` was given.
    pub skips_queue: bool,
    /// Where Milvus had its data, by its settings.
    pub milvus: Locations,
    /// Like `milvus`, but by the agent's `eyrie.yaml`, with which the backup was tested.
    pub agent: Locations,
    /// Whether Milvus's clients had to log in.
    pub requires_login: bool,
    /// How the Compose project was started.
    pub project: Option<Origin>,
}

impl Record {
    /// The name of its secret.
    pub const NAME: &str = "init-record";

    /// The record among these secrets.
    pub fn of(secrets: &Secrets) -> Self {
        secrets.get(Self::NAME).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    /// The content of its secret.
    pub fn to_text(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// What the agent of a Milvus may name: its present locations, and the user's tested substitutes for them.
    pub(crate) fn list_accepted(&self, settings: &MilvusSettings) -> Locations {
        Locations::of(settings).with_substitutes(&self.milvus, &self.agent)
    }
}
