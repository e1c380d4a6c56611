//! How long Object Lock protects the archive, for `show`.

use eyrie_agent::assessment::{advise_on_lock, describe_lock_fault, judge_lock};
use eyrie_archive::wording::plural;
use eyrie_archive::{Archive, Result};
use eyrie_capture::maintenance::locks::{find_lock, read_last_pass};
use eyrie_catalog::assessment::LockFault;
use eyrie_catalog::{Catalog, UnixMillis};
use eyrie_object_storage::bucket::{LockEvidence, ObjectLock};
use eyrie_text::{ArchiveFlags, command};
use serde::Serialize;

/// The setting, and what is known to be locked.
#[derive(Serialize)]
pub(super) struct LockState {
    #[serde(flatten)]
    lock: ObjectLock,
    /// No lock ends before this time; `None` before the locks were extended with this setting, and unless `is_locked`.
    locked_until_ms: Option<UnixMillis>,
    /// Whether the server reports a lock on the newest files; `None` if that cannot be read.
    is_locked: Option<bool>,
    #[serde(skip)]
    fault: Option<LockFault>,
}

impl LockState {
    /// `None` without the setting `object-lock`.
    pub(super) async fn read(archive: &Archive, catalog: &Catalog, lock: Option<ObjectLock>) -> Result<Option<Self>> {
        let Some(lock) = lock else { return Ok(None) };
        let evidence = find_lock(archive, catalog).await.unwrap_or_else(|error| LockEvidence::Unreadable(error.what()));
        let fault = judge_lock(evidence, None);
        let is_locked = fault.as_ref().map_or(Some(true), |fault| fault.unreadable.is_none().then_some(false));
        let locked_until_ms =
            read_last_pass(archive, lock).await?.filter(|_| fault.is_none()).map(|pass| pass.locked_until());
        Ok(Some(Self { lock, locked_until_ms, is_locked, fault }))
    }

    pub(super) fn text(&self, flags: &ArchiveFlags) -> String {
        if let Some(fault) = &self.fault {
            return format!("\nWarning: {}.\n  Next: {}.\n", describe_lock_fault(fault), advise_on_lock(fault));
        }
        let next = format!("Next: run the agent, or `{expire}` every day", expire = command!("expire").on(flags));
        let state = match self.locked_until_ms {
            Some(until) if until > UnixMillis::now() => format!("No lock ends before {until}"),
            Some(until) => {
                format!("Warning: locks were not extended in time, and may have expired since {until}. {next}")
            }
            None => format!("No lock was extended with this setting yet, so older files may be unprotected. {next}"),
        };
        format!("\nObject Lock: new files are locked for {}. {state}.\n", plural(u64::from(self.lock.days), "day"))
    }
}
