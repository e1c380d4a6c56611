//! Takes a full snapshot when the settings of Milvus or of the backup change: only its record has them.

use std::time::Instant;

use eyrie_archive::setup::Setup;
use eyrie_catalog::Sha256;

use super::run::Run;
use crate::limits::SETUP_CHECK_EVERY;

/// The state of the periodic check.
#[derive(Debug)]
pub(super) struct SetupWatch {
    checked_at: Instant,
    /// The settings for which this run has last asked for a snapshot. It does so once, also if they cannot be stored.
    requested: Option<Sha256>,
}

impl Default for SetupWatch {
    fn default() -> Self {
        Self { checked_at: Instant::now(), requested: None }
    }
}

impl Run<'_> {
    /// Compares the settings with those of the newest full snapshot.
    pub(super) fn watch_setup(&mut self) {
        if self.is_taking_full() || self.setup.checked_at.elapsed() < SETUP_CHECK_EVERY {
            return;
        }
        self.setup.checked_at = Instant::now();

        let Ok(Some(current)) = Setup::read(&self.backup.config) else { return };
        let newest = self.writer.catalog().current().newest_full();
        let archived = newest.and_then(|full| full.taken.setup.as_ref());
        let archived = archived.map(|stored| stored.settings_sha256.unwrap_or(stored.sha256));
        let current = Some(current.hash());
        if archived == current {
            self.setup.requested = None;
        } else if std::mem::replace(&mut self.setup.requested, current) != current {
            self.full_wanted = true;
        }
    }
}
