//! Why a restore may write to its targets, although a Milvus could still be using them.

use eyrie_archive::{Error, Result};

/// The answer to the question whether a Milvus still uses the bucket or the queue of a restore. No plan is made without one.
#[derive(Debug, Clone)]
pub enum Clearance {
    /// The targets were made for this restore, as in a drill, so no Milvus can use them.
    PrivateTargets,
    /// A recovery has examined Milvus, and makes sure that Milvus is stopped before anything is written.
    Recovery,
    /// The targets that the user has named were checked, by `check_target` in the crate `agent`.
    Checked,
    /// The check of the targets has found a running Milvus. The plan is still made, because after a mistaken drop it has
    /// better advice than to stop Milvus. But it cannot be run.
    OnlyPlan(Error),
}

impl Clearance {
    pub(super) fn check_writing(&self) -> Result<()> {
        match self {
            Self::PrivateTargets | Self::Recovery | Self::Checked => Ok(()),
            Self::OnlyPlan(refusal) => Err(refusal.clone()),
        }
    }
}
