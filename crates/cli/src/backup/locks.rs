//! How long Object Lock protects the archive, for `show`.

use eyrie_archive::wording::plural;
use eyrie_archive::{Archive, Result};
use eyrie_capture::maintenance::locks::read_last_pass;
use eyrie_catalog::UnixMillis;
use eyrie_object_storage::bucket::ObjectLock;
use eyrie_text::command;
use serde::Serialize;

/// The setting, and what is known to be locked.
#[derive(Serialize)]
pub(super) struct LockState {
    #[serde(flatten)]
    lock: ObjectLock,
    /// No lock ends before this time; `None` before the locks were extended with this setting.
    locked_until_ms: Option<UnixMillis>,
}

impl LockState {
    /// `None` without the setting `object-lock`.
    pub(super) async fn read(archive: &Archive, lock: Option<ObjectLock>) -> Result<Option<Self>> {
        let Some(lock) = lock else { return Ok(None) };
        let locked_until_ms = read_last_pass(archive, lock).await?.map(|pass| pass.locked_until());
        Ok(Some(Self { lock, locked_until_ms }))
    }

    pub(super) fn text(&self) -> String {
        let next = format!("Next: run the agent, or `{expire}` every day", expire = command!("expire"));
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
