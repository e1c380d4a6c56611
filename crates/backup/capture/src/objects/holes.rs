//! Keeps the catalog's ranges of missing objects equal to what the tracker knows, and explains new ones.

use eyrie_archive::unguarded::catalog::Writer;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::record::{HoleCause, HoleFound, HoleHealed};
use eyrie_catalog::{Catalog, MissingData, RecordBody, Seq};
use eyrie_text::{Advice, advice, command};

use super::{Mirror, misplaced};

impl Mirror {
    /// Records the ranges that the catalog lacks. Returns its outdated ones, for [`Mirror::withdraw_holes`].
    pub(super) async fn record_holes(&mut self, writer: &mut Writer) -> Result<Vec<Seq>> {
        if !self.tracker.has_unrecorded_absences() {
            return Ok(Vec::new());
        }
        let snapshots = writer.catalog().current().fulls.values();
        let oldest = snapshots.map(|full| full.taken.revision).min().unwrap_or_default();
        let changes = self.tracker.absences().changes(oldest);

        for mut hole in changes.found {
            if !hole.objects.is_empty() && !HoleCause::is_explained(&hole.cause) {
                hole.cause.extend(self.explain_absence().await.map(|why| format!("; {why}")));
            }
            if !self.tracker.absences().is_reported(&hole) {
                self.count.holes += 1;
                self.messages.push(("objects", describe(&hole)));
            }

            if !self.copier.seal_to.is_empty() {
                let collections = hole.details.iter_mut().filter_map(|object| object.collection.as_mut());
                collections.for_each(|collection| collection.name = None);
            }
            writer.append(RecordBody::HoleFound(hole.clone())).await?;
            self.tracker.absences().note_written(hole_seq(writer.catalog()), hole);
        }
        Ok(changes.outdated)
    }

    /// Withdraws ranges. Call it when the objects that have arrived are recorded.
    pub(super) async fn withdraw_holes(&mut self, writer: &mut Writer, outdated: &[Seq]) -> Result<()> {
        for hole in outdated.iter().copied() {
            if writer.catalog().current().holes.contains_key(&hole) {
                let how = "its objects were copied, or a later record says what is still missing".into();
                writer.append(RecordBody::HoleHealed(HoleHealed { hole, how })).await?;
            }
        }
        self.tracker.absences().note_settled(outdated);
        Ok(())
    }

    /// If no object was ever found, a wrong setting is more likely than an empty bucket, so the records mention it.
    async fn explain_absence(&mut self) -> Option<String> {
        if self.count.objects > 0 || self.tracker.has_any_in_use() {
            return None;
        }
        if self.why_none.is_none() {
            self.why_none = misplaced::explain(&self.copier.from, self.tracker.references()).await;
            self.last_failure = self.why_none.as_ref().map(|why| {
                Error::new(ErrorKind::ObjectsMissing, why).advise("correct the settings, or restore these objects")
            });
        }
        self.why_none.clone()
    }
}

fn describe(hole: &HoleFound) -> Advice {
    let revisions = match hole.to {
        Some(to) if to == hole.from => format!("revision {to}"),
        Some(to) => format!("revisions {} to {to}", hole.from),
        None => format!("revisions {} and later", hole.from),
    };
    let missing = MissingData::of_holes(&[(Seq::FIRST, hole)]).map(|missing| missing.to_string()).unwrap_or_default();
    advice!(
        "{} cannot be restored with all objects: {}. To list restorable revisions: {}",
        revisions,
        missing,
        command!("list")
    )
}

/// Sequence number of the record just written, which a checkpoint may follow.
fn hole_seq(catalog: &Catalog) -> Seq {
    catalog.current().holes.keys().next_back().copied().unwrap_or(catalog.head().seq)
}
