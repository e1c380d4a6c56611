//! Records missing objects: revision ranges that lack them are opened, closed when nothing needs them, and explained.

use eyrie_archive::limits::NAMED_MAX;
use eyrie_archive::record::{HoleClosed, HoleFound};
use eyrie_archive::{Catalog, RecordBody, Seq, SourcePath};

use super::tracker::NewHole;
use super::{Mirror, misplaced};
use crate::repository::catalog::Writer;
use crate::{Error, ErrorKind, Result};

impl Mirror {
    /// If no object was ever found, a wrong setting is more likely than an empty bucket, so the records mention it.
    async fn explain_holes(&mut self) {
        let missing = self.holes.iter().any(|hole| !hole.objects.is_empty());
        if !missing || self.count.objects > 0 || self.tracker.has_any_in_use() {
            return;
        }
        if self.why_none.is_none() {
            self.why_none = misplaced::explain(&self.from, self.tracker.references()).await;
            self.last_failure = self.why_none.as_ref().map(|why| {
                Error::new(ErrorKind::ObjectsMissing, why).advise("correct the settings, or restore these objects")
            });
        }
        let Some(why) = &self.why_none else { return };
        for hole in self.holes.iter_mut().filter(|hole| !hole.objects.is_empty()) {
            hole.cause = format!("{}; {why}", hole.cause);
        }
    }

    pub(super) async fn settle_holes(&mut self, writer: &mut Writer) -> Result<()> {
        self.explain_holes().await;
        for hole in grouped(std::mem::take(&mut self.holes)) {
            self.count.holes += 1;
            let named = hole.objects.iter().take(NAMED_MAX).filter_map(|path| SourcePath::new(path.as_str()).ok());
            let found = HoleFound {
                from: hole.from,
                to: hole.to,
                cause: hole.cause.clone(),
                objects: named.collect(),
                count: (hole.objects.len() as u64).max(1),
                details: Vec::new(),
            };
            let revisions = match hole.to {
                Some(to) if to == hole.from => format!("revision {to}"),
                Some(to) => format!("revisions {} to {to}", hole.from),
                None => format!("revisions from {} on", hole.from),
            };
            self.messages.push((
                "objects",
                format!(
                    "{revisions} cannot be restored with all objects: {}. To list restorable revisions: eyrie backup \
                     list",
                    hole.cause
                ),
            ));
            writer.append(RecordBody::HoleFound(found)).await?;
            let seq = hole_seq(writer.catalog());
            match (hole.to, hole.objects.is_empty()) {
                (None, false) => self.tracker.watch_hole(seq, &hole.objects),
                (None, true) => self.tracker.watch_parse_error(seq),
                _ => {}
            }
        }
        for (hole, to) in self.tracker.closed_holes() {
            let from = writer.catalog().current().holes.get(&hole).map(|hole| hole.found.from);
            let Some(from) = from else { continue };
            writer.append(RecordBody::HoleClosed(HoleClosed { hole, to: to.max(from) })).await?;
        }
        Ok(())
    }
}

/// Combines entries with the same revisions and cause.
fn grouped(holes: Vec<NewHole>) -> Vec<NewHole> {
    let mut groups: Vec<NewHole> = Vec::new();
    for hole in holes {
        let same = |other: &&mut NewHole| (other.from, other.to, &other.cause) == (hole.from, hole.to, &hole.cause);
        match groups.iter_mut().find(same) {
            Some(group) => group.objects.extend(hole.objects),
            None => groups.push(hole),
        }
    }
    groups
}

/// Sequence number of the record just written, which a checkpoint may follow.
fn hole_seq(catalog: &Catalog) -> Seq {
    catalog.current().holes.keys().next_back().copied().unwrap_or(catalog.head().seq)
}
