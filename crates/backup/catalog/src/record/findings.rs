//! The records with which every reader of an archive comes to the agent's verdict.

use std::collections::BTreeSet;

use serde::{Deserialize, Deserializer, Serialize};

use crate::assessment::{Finding, Risk};

/// See [`RecordBody::Reported`](super::RecordBody::Reported). It replaces the earlier report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reported {
    /// The open findings that have a [check](Finding::check).
    #[serde(deserialize_with = "read_findings")]
    pub findings: Vec<Finding>,
    #[serde(flatten)]
    pub notified: Notified,
    /// The interval, rounded up, at which a monitor asks the agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub poll_secs: Option<u64>,
}

/// What an agent on another machine needs to go on with the notifications.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Notified {
    /// The ID of the agent's file of pending notifications.
    pub outbox: String,
    /// The names and subjects of the alarms whose ends the receivers still expect.
    #[serde(rename = "notified", skip_serializing_if = "BTreeSet::is_empty")]
    pub alarms: BTreeSet<(String, String)>,
}

/// See [`RecordBody::Accepted`](super::RecordBody::Accepted).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accepted {
    /// The standing risks that the user accepts from now on.
    pub risks: BTreeSet<Risk>,
    /// Whether the findings of an agent that no longer writes this archive are closed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ends_report: bool,
}

/// A later release may store further kinds. Such a finding still fails the verdict.
fn read_findings<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Finding>, D::Error> {
    let values = Vec::<serde_json::Value>::deserialize(from)?;
    Ok(values.iter().map(|value| Finding::deserialize(value).unwrap_or(Finding::OfLaterRelease)).collect())
}
