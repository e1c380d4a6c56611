//! Which failed drills are still open. A drill closes a failure only by repeating the test that failed.

use super::{Catalog, Past};
use crate::limits::REMEMBERED_MAX;
use crate::record::Drilled;

impl Catalog {
    /// The drills that have failed, and whose test no later drill has passed, oldest first.
    pub fn open_drills(&self) -> impl Iterator<Item = &Past<Drilled>> {
        // releases up to 0.3.0 keep no list, and take the last drill for the result of all
        let unlisted = self.drills.last().filter(|last| !last.what.ok && last.what.scope.is_none());
        let is_kept = |Past { what, .. }: &&Past<Drilled>| {
            what.is_of_newest() || what.is_copied() || self.full(what.full).is_some()
        };
        self.failed_drills.iter().chain(unlisted).filter(is_kept)
    }

    /// Updates the open failures. Call it before the drill is remembered as the last one.
    pub(super) fn settle_drills(&mut self, drill: &Past<Drilled>) {
        let mut open: Vec<Past<Drilled>> = self.open_drills().cloned().collect();
        open.retain(|failed| !drill.what.repeats(&failed.what));
        if !drill.what.ok && drill.what.scope.is_some() {
            open.push(drill.clone());
        }
        while open.len() > REMEMBERED_MAX
            && let Some(position) = open.iter().position(|failed| !failed.what.is_of_newest())
        {
            open.remove(position);
        }
        self.failed_drills = open;
    }

    /// The state as it would be with this drill, whether or not it gets recorded.
    #[must_use]
    pub fn with_drill(mut self, drilled: &Drilled) -> Self {
        self.drilled(self.head.seq.next(), self.head_at_ms, drilled);
        self
    }
}
