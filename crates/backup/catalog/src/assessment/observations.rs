//! The findings that the catalog's other records do not show, by the check that makes them.
//!
//! The agent stores its observations in the archive. Every reader, and the next agent, begins with them. A finding ends
//! only when its own check has run again, so neither a restart nor another machine closes it.

use std::collections::BTreeMap;

use super::{Finding, Risk, Stop, StoreFault};

/// A source of findings.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    /// The agent's own state, its schedule and its notifications.
    Agent,
    /// The configuration.
    Setup,
    /// Lookups of the archive's files.
    Files,
    /// The Object Lock of the archive, or of the replica with this name.
    Lock(Option<String>),
    /// The copies to the replica with this name.
    Replica(String),
    /// Whether the store responds, and continues the archive.
    Store,
    /// The rules of `doctor` about the store.
    Cluster,
    /// A request to Milvus.
    Milvus,
    /// Where Milvus keeps its data.
    Locations,
    /// Whether all keys of Milvus are understood.
    Keys,
    /// Whether a drill has tested the running release of Milvus.
    Release,
    /// The agent's flushes.
    Flushes,
    /// The comparison of Milvus's bucket with its keys.
    Bucket,
    /// The job with this name, on the archive or on a replica.
    Job(String, Option<String>),
}

/// The results of the checks that have run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observations(BTreeMap<Check, Vec<Finding>>);

impl Observations {
    /// Replaces the result of a check.
    pub fn set(&mut self, check: Check, findings: impl IntoIterator<Item = Finding>) {
        self.0.insert(check, findings.into_iter().collect());
    }

    /// Whether the check has run.
    pub fn has_run(&self, check: &Check) -> bool {
        self.0.contains_key(check)
    }

    /// The findings of the checks that have run, and the `stored` ones of all others.
    pub fn after(&self, stored: &[Finding]) -> Vec<Finding> {
        let earlier = stored.iter().filter(|finding| finding.check().is_none_or(|check| !self.has_run(&check)));
        earlier.chain(self.0.values().flatten()).cloned().collect()
    }
}

impl Finding {
    /// The check that closes it; `None` if it follows from the catalog's records, or from the failure to read them.
    pub fn check(&self) -> Option<Check> {
        Some(match self {
            Self::Stopped(Stop::Ended) | Self::JobsLate { .. } | Self::Unverified | Self::Undelivered { .. } => {
                Check::Agent
            }
            Self::FlushesOverdue(_) | Self::Risk(Risk::NoReceiver, _) | Self::OfLaterRelease => Check::Agent,
            Self::Risk(..) => Check::Setup,
            Self::FilesDamaged(_) => Check::Files,
            Self::NotLocked(fault) => Check::Lock(fault.replica.clone()),
            Self::Replica { name, .. } => Check::Replica(name.clone()),
            Self::Store(StoreFault::Unreadable(_)) => Check::Store,
            Self::ClusterCritical { .. } => Check::Cluster,
            Self::MilvusSilent(_) | Self::LoginRejected(_) => Check::Milvus,
            Self::MilvusMoved(_) => Check::Locations,
            Self::NotUnderstood(_) => Check::Keys,
            Self::Untested(_) => Check::Release,
            Self::FlushFailed { .. } => Check::Flushes,
            Self::BucketDamaged(_) => Check::Bucket,
            Self::JobFailed { job, replica, .. } => Check::Job(job.clone(), replica.clone()),
            Self::LogicalIncomplete(_) => Check::Job("logical".into(), None),
            _ => return None,
        })
    }
}
