//! Reports up to which revision the archive can be restored, objects included, and since when the rest is waiting.

use eyrie_archive::progress::Event;
use eyrie_catalog::{Catalog, Cause, Protection, Revision, UnixMillis};

use super::run::Run;

impl Run<'_> {
    /// Reports the state at the start of a run, after a gap, or on another timeline; the lag is computed from it.
    pub(super) fn report_state(&mut self) {
        let catalog = self.writer.catalog();
        let Some(newest) = catalog.current().newest_revision() else { return };
        let to = recoverable_to(catalog);
        let since = waiting_since(catalog, to);
        self.reported_recoverable = to;
        self.backup.reporter.report(Event::Behind { revision: newest, recoverable: to, since });
        if to > Revision(0) {
            self.backup.reporter.report(Event::Recoverable { revision: to });
        }
    }

    /// Reports the verdict if there are new records.
    pub(super) fn report_protection(&mut self) {
        let head = Some(self.writer.catalog().head().seq);
        if std::mem::replace(&mut self.reported_head, head) != head {
            let protection = self.writer.catalog().protection();
            self.writer.note_protection(&protection);
            self.replace_damaged_chain(&protection);
            self.backup.reporter.report(Event::Protection(Box::new(protection)));
            self.report_recoverable();
        }
    }

    /// Requests a full snapshot if damage cuts off the newest revision: no later one could be restored without it.
    fn replace_damaged_chain(&mut self, protection: &Protection) {
        let lost = protection.newest.as_ref().and_then(|newest| newest.lost.as_ref());
        let Some(cause @ (Cause::Damaged { .. } | Cause::RecordsLost)) = lost else { return };
        let is_under_way = self.full_wanted || self.is_taking_full() || self.full_failed_at.is_some();
        if !is_under_way && self.goal.is_none() {
            self.backup.reporter.warn(format!("{cause}; taking a new full snapshot"));
            self.full_wanted = true;
        }
    }

    /// Reports changes of the recoverable revision after each record.
    pub(super) fn report_recoverable(&mut self) {
        let to = recoverable_to(self.writer.catalog());
        if to != self.reported_recoverable {
            self.reported_recoverable = to;
            self.backup.reporter.report(Event::Recoverable { revision: to });
        }
    }
}

/// The latest revision of the current timeline that can be restored, with all objects if they are backed up.
fn recoverable_to(catalog: &Catalog) -> Revision {
    catalog.newest_restorable(catalog.current()).unwrap_or_default()
}

/// When the first archived but not yet recoverable revision was received; `None` if all are recoverable.
fn waiting_since(catalog: &Catalog, recoverable: Revision) -> Option<UnixMillis> {
    let timeline = catalog.current();
    let pieces =
        timeline.tail.values().filter(|piece| piece.segment.last > recoverable).map(|piece| piece.segment.first_at_ms);
    let fulls =
        timeline.fulls.values().filter(|full| full.taken.revision > recoverable).map(|full| full.taken.taken_at_ms);
    pieces.chain(fulls).min()
}
