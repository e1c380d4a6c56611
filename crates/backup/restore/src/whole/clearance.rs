//! Why a restore may write to its targets, although a Milvus could still be using them.

use async_recursion::async_recursion as boxed;
use eyrie_archive::{Archive, Error, Result};
use eyrie_object_storage::progress::Reporter;

/// The answer to the question whether a Milvus still uses the bucket or the queue of a restore. No plan is made without one.
#[derive(Debug, Clone)]
pub enum Clearance {
    /// The targets were made for this restore, as in a drill, so no Milvus can use them.
    PrivateTargets,
    /// A recovery has examined Milvus, and makes sure that Milvus is stopped before anything is written.
    Recovery,
    /// The targets that the user has named were checked, by `check_target` in the crate `agent`.
    Checked,
    /// The targets are not those of the archived Milvus, whose store still runs. So the restored Milvus is a copy.
    BesideOriginal,
    /// The targets were not checked: only the archive's newest settings say where Milvus is, and they could not be read. An
    /// earlier point in time may still be readable, for example with an earlier key.
    SettingsUnread(Error),
    /// The check of the targets has found a running Milvus. The plan is still made, because after a mistaken drop it has
    /// better advice than to stop Milvus. But it cannot be run.
    OnlyPlan(Error),
}

impl Clearance {
    /// Warns if the targets were not checked. Is called once the plan is made, since most causes fail the plan too.
    ///
    /// # Errors
    /// The settings can be read now, so that another attempt can check the targets; or the archive does not respond.
    #[boxed(?Send)]
    pub async fn warn_if_unchecked(&self, archive: &Archive, reporter: &Reporter) -> Result<()> {
        let Self::SettingsUnread(cause) = self else { return Ok(()) };
        let catalog = archive.read_recent_catalog().await?.catalog;
        match archive.read_newest_config(&catalog).await {
            Ok(_) => return Err(cause.clone().advise("run the same command again")),
            Err(error) if error.kind.is_passing_storage_failure() => return Err(error),
            Err(_) => {}
        }

        reporter.warn(format!(
            "cannot check whether a running Milvus uses the target bucket, because the archive's newest settings \
             cannot be read: {}. If one may, interrupt this command now, and stop that Milvus",
            cause.what()
        ));
        Ok(())
    }

    pub(super) fn check_writing(&self) -> Result<()> {
        match self {
            Self::PrivateTargets | Self::Recovery | Self::Checked | Self::BesideOriginal | Self::SettingsUnread(_) => {
                Ok(())
            }
            Self::OnlyPlan(refusal) => Err(refusal.clone()),
        }
    }
}
