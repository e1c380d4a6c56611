//! Gathers the evidence for [`assess`], and puts the result into words. No rule about the backup's health is here.
//!
//! ```text
//! archive, store, replicas, agent ─▶ Examination ─▶ assess ─▶ words ─▶ Summary
//! ```

mod agent;
mod examination;
mod locks;
mod obstacles;
mod place;
mod releases;
mod replicas;
mod risks;
mod shown;
mod store;
mod summary;
mod words;

use eyrie_archive::config::Config;
use eyrie_catalog::UnixMillis;
use eyrie_catalog::assessment::{Assessment, Evidence, Limits, assess};

pub use self::agent::{AgentState, AgentTrace};
pub use self::examination::Examination;
pub use self::locks::{advise_on_lock, describe_lock_fault, judge_lock};
pub(crate) use self::obstacles::find_obstacles;
pub use self::place::{SharedPlace, is_same_server};
pub use self::releases::MilvusReleases;
pub(crate) use self::releases::{find_last_drill, name_releases};
pub(crate) use self::risks::find_risks;
pub use self::risks::{advise_on_risk, describe_risk, propose_acceptance};
pub use self::shown::{ShownFinding, ShownWarning};
pub(crate) use self::store::{examine_milvus, find_store_fault};
pub use self::summary::{ReplicaCopy, Situation, Summary};
pub use self::words::{Advisor, advise_on_loss, describe, propose_recovery};

/// The limits of a configuration, for a command that judges what the archive has, however old that is.
pub fn limits_without_age(config: &Config) -> Limits {
    Limits { accepts_loss: !config.keeps_before_loss(), needs_objects: config.milvus.is_some(), ..Limits::default() }
}

/// The limits of a configuration, with `agent.healthy-lag-secs`.
pub fn limits_with_age(config: &Config) -> Limits {
    Limits { max_age_ms: Some(config.agent.healthy_lag_secs.saturating_mul(1000)), ..limits_without_age(config) }
}

/// Assesses what the archive has, however old that is.
pub fn assess_without_age(config: &Config, evidence: &Evidence) -> Assessment {
    assess(evidence, &limits_without_age(config), UnixMillis::now())
}
