//! Plans the copy of everything but objects.

use super::{FileChanges, FileCopy, Unusable, describe_unusable, holes, position};
use crate::{
    catalog::{Catalog, Gap, Outage, Timeline},
    holds::Hold,
    ids::{Revision, Seq, StoredPath},
    limits::NAMED_MAX,
    record::{CopiedItem, DamagedFile, GapCause, GapFound, Stored},
    retention::Kept,
    rows::{RowLog, RowLogFile},
};

/// The part of a round that follows from the two catalogs.
#[derive(Debug, Clone, Default)]
pub struct MetadataPlan {
    /// The items, without those of `files`.
    pub items: Vec<CopiedItem>,
    pub files: FileChanges,
    /// Damaged merged files that are left out, because the replica has all their parts.
    pub skipped: Vec<StoredPath>,
    /// The merged files of which it has only the first parts. Every round tries them again.
    pub lacking: Vec<StoredPath>,
    /// The revisions whose objects the replica needs after the round, with all future ones.
    pub kept: Vec<Kept>,
}

/// Plans the copy of the files that the origin has got since the last round, and of those that are damaged in the
/// replica. Call [`check_origin`](super::check_origin) first.
pub fn plan_metadata(origin: &Catalog, replica: &Catalog, unusable: &Unusable) -> MetadataPlan {
    let mut plan = MetadataPlan::default();
    plan.add_new_files(origin, replica, unusable);
    plan.add_repairs(replica, unusable);
    plan.add_holds(origin, replica);
    plan.items.extend(origin.share_oversight(replica).map(|shared| CopiedItem::Oversight(Box::new(shared))));

    let before = replica.ignoring_damage();
    let mut after = Catalog::clone(&before);
    let timelines = origin.timelines().map(|theirs| timeline_item(theirs, replica.timeline(theirs.id)));
    after.apply_items((replica.head.seq.0 + 1..).map(Seq).zip(timelines.chain(plan.items.clone())).collect());

    let catalogs = holes::Catalogs { origin: &origin.ignoring_damage(), before: &before, after: &after };
    for theirs in origin.timelines() {
        let Some(line) = after.timeline(theirs.id) else { continue };
        plan.items.extend(catalogs.plan_holes(theirs, line));
        plan.items.extend(new_interruptions(theirs, before.timeline(theirs.id), line));

        let runs = after.runs(line);
        let mut facts = line.without_lists();
        if runs.last().map(|run| run.to) < catalogs.origin.runs(theirs).last().map(|run| run.to) {
            // a segment was left out, so later times can't be restored, and a backup must begin with a snapshot
            facts.tail_head = None;
        }
        if before.timeline(line.id).map(Timeline::without_lists).as_ref() != Some(&facts) {
            plan.items.push(CopiedItem::Timeline(Box::new(facts)));
        }
        plan.kept.extend(runs.into_iter().map(|run| Kept { timeline: line.id, from: run.from, to: run.to }));
    }
    if let Some(last) = plan.kept.last_mut().filter(|last| last.timeline == origin.current) {
        last.to = Revision(i64::MAX);
    }
    plan
}

impl MetadataPlan {
    /// Adds them in the order of the origin's records, which retention and the periods of keys depend on.
    fn add_new_files(&mut self, origin: &Catalog, replica: &Catalog, unusable: &Unusable) {
        let first = position(replica).map_or(Seq::FIRST, |position| position.next_item);
        let periods = origin.earlier_keys.iter().filter(|period| period.until >= first);
        let mut items: Vec<_> = periods.map(|period| (period.until, CopiedItem::Keys(period.clone()))).collect();

        for line in origin.timelines() {
            let timeline = line.id;
            for full in line.fulls.values().filter(|full| full.seq >= first) {
                self.add_file(&full.taken.stored, unusable);
                items.push((full.seq, CopiedItem::Full { timeline, taken: full.taken.clone(), lived_ms: full.lived }));
            }

            for piece in line.tail.values() {
                let from = piece.segment.first;
                let to = piece.segment.last;
                let last_part = replica.timeline(timeline).and_then(|own| own.overlapping(from, to).next());
                let lacks_parts = last_part.is_some_and(|part| part.segment.last < to);
                if piece.seq < first && !lacks_parts {
                    continue;
                }

                // the replica has a file for each segment
                let segment = crate::record::Segment { inline: None, ..piece.segment.clone() };
                if last_part.is_some() && unusable.contains_key(&segment.stored.path) {
                    let left_out = if lacks_parts { &mut self.lacking } else { &mut self.skipped };
                    left_out.push(segment.stored.path);
                    continue;
                }
                self.add_file(&segment.stored, unusable);
                items.push((piece.seq, CopiedItem::Segment { timeline, segment, lived_ms: piece.lived }));
            }

            for (theirs, own) in line.rows.paired(replica.timeline(timeline).map_or(&[], |own| &own.rows.logs)) {
                if own.is_none_or(|own| own.mark != theirs.mark || own.lost != theirs.lost) {
                    self.items.push(CopiedItem::RowLog { timeline, log: theirs.without_files() });
                }
                let log = theirs.start.began_ms;
                let files = theirs.files.iter().filter(|one| self.add_row_file(one, theirs, own, unusable));
                items.extend(files.map(|one| (one.seq, CopiedItem::RowFile { timeline, log, file: one.clone() })));
            }
        }
        items.sort_by_key(|(seq, _)| *seq);
        self.items.extend(items.into_iter().map(|(_, item)| item));
    }

    /// Returns whether the file needs an item. A merged file keeps the number of its first part, so parts are compared.
    fn add_row_file(&mut self, one: &RowLogFile, theirs: &RowLog, own: Option<&RowLog>, unusable: &Unusable) -> bool {
        let stored = &one.file.stored;
        let has_new_parts = own.is_none_or(|own| one.file.last >= own.mark.parts);
        match own.map_or(&[][..], |own| &own.files[own.overlapping(&one.file)]) {
            [] if !has_new_parts => return false,
            [same] if same.file.stored.path == stored.path => {
                // the last file follows the mark
                return same.complete_ms != one.complete_ms && one.file.last.saturating_add(1) != theirs.mark.parts;
            }
            [_, ..] if unusable.contains_key(&stored.path) => {
                self.lacking.extend(has_new_parts.then(|| stored.path.clone()));
                return false;
            }
            _ => {}
        }
        self.add_file(stored, unusable);
        true
    }

    /// A damaged file gets its item, too: the replica then says what is lost, and later rounds try it again.
    fn add_file(&mut self, stored: &Stored, unusable: &Unusable) {
        let path = stored.path.clone();
        match unusable.get(&path) {
            None => self.files.copies.push(FileCopy { from: path, to: stored.clone() }),
            Some(what) => {
                self.files.damaged.push(DamagedFile { path, what: describe_unusable(what), uses: Vec::new() })
            }
        }
    }

    /// A hold of the replica's own keeps its label.
    fn add_holds(&mut self, origin: &Catalog, replica: &Catalog) {
        for hold in origin.holds().map(|hold| Hold { is_copied: true, ..*hold }) {
            if replica.holds.get(&hold.held.label).is_none_or(|own| own.is_copied && *own != hold) {
                self.items.push(CopiedItem::Hold(hold));
            }
        }
        let ended = replica.holds().filter(|own| own.is_copied && !origin.holds.contains_key(&own.held.label));
        self.items.extend(ended.map(|own| CopiedItem::Released(own.held.label)));
    }

    fn add_repairs(&mut self, replica: &Catalog, unusable: &Unusable) {
        let damaged = replica.metadata_files().filter(|stored| replica.is_damaged(&stored.path));
        for stored in damaged.filter(|stored| !unusable.contains_key(&stored.path)) {
            self.files.copies.push(FileCopy { from: stored.path.clone(), to: stored.clone() });
            self.files.repaired.push(stored.path.clone());
        }
    }
}

impl Catalog {
    /// The files of all timelines. They have the same names and contents in a replica and in its origin.
    pub fn metadata_files(&self) -> impl Iterator<Item = &Stored> {
        self.timelines().flat_map(|line| {
            let fulls = line.fulls.values().map(|full| &full.taken.stored);
            let rows = line.rows.files().map(|one| &one.file.stored);
            fulls.chain(line.tail.values().map(|piece| &piece.segment.stored)).chain(rows)
        })
    }
}

fn timeline_item(theirs: &Timeline, own: Option<&Timeline>) -> CopiedItem {
    let mut line = theirs.without_lists();
    if let Some(own) = own.filter(|own| own.seen.is_some()) {
        line.expired_to = own.expired_to;
        // an origin that has lost a record may know less than the replica
        line.mirrored_to = line.mirrored_to.max(own.mirrored_to);
    }
    CopiedItem::Timeline(Box::new(line))
}

/// The gaps and outages that the replica lacks, without those that its retention would remove again.
fn new_interruptions(theirs: &Timeline, before: Option<&Timeline>, after: &Timeline) -> Vec<CopiedItem> {
    let Some(oldest) = after.fulls.values().map(|full| full.taken.revision).min() else { return Vec::new() };
    let timeline = after.id;

    let gaps = theirs.gaps.iter().cloned().chain(before.and_then(|before| missed_revisions(theirs, before)));
    let is_new = |gap: &Gap| gap.found.to.is_none_or(|to| to >= oldest) && !after.gaps.contains(gap);
    let gaps: Vec<Gap> = gaps.filter(is_new).collect();

    let is_new = |outage: &Outage| after.is_affected_by(outage, oldest) && !after.outages.contains(outage);
    let outages: Vec<Outage> = theirs.outages.iter().copied().filter(is_new).collect();

    let of_gaps = |gaps: &[Gap]| CopiedItem::Interruptions { timeline, gaps: gaps.to_vec(), outages: Vec::new() };
    let of_outages =
        |outages: &[Outage]| CopiedItem::Interruptions { timeline, gaps: Vec::new(), outages: outages.to_vec() };
    gaps.chunks(NAMED_MAX).map(of_gaps).chain(outages.chunks(NAMED_MAX).map(of_outages)).collect()
}

/// The revisions that the origin has expired since the last round, and that the replica never had.
fn missed_revisions(theirs: &Timeline, before: &Timeline) -> Option<Gap> {
    let seen = before.seen?;
    let to = theirs.expired_to.filter(|to| *to > seen.revision)?;
    let detail = "the origin of this replica expired them before they were copied".into();
    let found = GapFound { from: seen.revision.next(), to: Some(to), cause: GapCause::Other, detail };
    Some(Gap { found, at_ms: seen.at_ms })
}
