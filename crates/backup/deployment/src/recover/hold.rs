//! Holds the point in time of a recovery against retention while no worker runs: during the question, between the steps,
//! and between two commands.

use super::task::Task;
use super::{Access, Journal, Recovery};
use crate::Result;

impl Recovery<'_> {
    /// Holds the planned point for a day. An archive that cannot be written is no error.
    ///
    /// # Errors
    /// The point is gone already, or the worker has failed.
    pub fn hold_point(&mut self, journal: &Journal) -> Result<()> {
        let Some((timeline, revision)) = journal.held else { return Ok(()) };
        self.ask(Access::Archive, journal.archive_folder.as_deref(), Task::Hold { timeline, revision })
    }

    /// Ends that hold. If this fails, the hold ends by itself.
    pub fn release_point(&mut self, journal: &Journal) {
        let Some((timeline, revision)) = journal.held else { return };
        let task = Task::Release { timeline, revision };
        if let Err(error) = self.ask::<()>(Access::Archive, journal.archive_folder.as_deref(), task) {
            self.announce(format!("retention keeps this point in time for another day: {}", error.what()));
        }
    }
}
