//! Checks and applies the records of a replica.

use serde::{Deserialize, Serialize};

use crate::{
    catalog::{Catalog, Fault, Full, Outage, TailPiece, Timeline},
    encryption::KeyPeriod,
    ids::{ArchiveId, Revision, Seq, TimelineId},
    record::{Commit, Copied, CopiedItem, Position, RecordBody},
    rows::RowLogFile,
};

/// What makes an archive a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// The origin.
    pub of: ArchiveId,
    /// The state of the origin that it has; `None` before the first round is committed.
    pub position: Option<Position>,
    /// The first record of a backup that has continued the replica. From there on, it is an ordinary archive.
    pub promoted: Option<Seq>,
    /// The last round that was begun.
    round: Seq,
    /// The round's items, until it is committed.
    pub(crate) staged: Vec<(Seq, CopiedItem)>,
}

impl Replica {
    /// Whether the replica's last round has no last record: a copy is running or was interrupted, or that record is lost.
    pub fn has_unfinished_round(&self) -> bool {
        !self.staged.is_empty()
    }
}

impl Catalog {
    /// The origin, if the archive is a replica that no backup has continued.
    pub fn replica(&self) -> Option<&Replica> {
        self.replica.as_ref().filter(|replica| replica.promoted.is_none())
    }

    /// Whether the archive is a replica, or was one before a backup continued it.
    pub fn was_replica(&self) -> bool {
        self.replica.is_some()
    }

    /// The ID that an archive shares with its replicas.
    pub fn origin(&self) -> &ArchiveId {
        self.replica.as_ref().map_or(self.archive(), |replica| &replica.of)
    }

    /// Whether the archive has never had a revision.
    pub(crate) fn is_blank(&self) -> bool {
        self.current == TimelineId(1) && self.current().newest_revision().is_none()
    }

    pub(in crate::catalog) fn check_copied(&self, copied: &Copied) -> Result<(), Fault> {
        let (position, staged) = match &self.replica {
            None if self.is_blank() => (None, 0),
            Some(replica) if replica.of == copied.of && replica.promoted.is_none() => {
                (replica.position, if replica.round == copied.round { replica.staged.len() } else { 0 })
            }
            _ => return Err(Fault::InvalidValues("this archive is not a replica of the archive that was copied")),
        };
        let Some(commit) = &copied.commit else { return Ok(()) };

        let is_complete = commit.items == staged + usize::from(copied.item.is_some());
        if is_complete && commit.after == position.map(|position| position.head) {
            Ok(())
        } else {
            Err(Fault::InvalidValues("earlier records of the copy are missing"))
        }
    }

    pub(super) fn fold_copied(&mut self, seq: Seq, copied: &Copied) {
        let replica = self.replica.get_or_insert_with(|| Replica {
            of: copied.of.clone(),
            position: None,
            promoted: None,
            round: copied.round,
            staged: Vec::new(),
        });
        if replica.round != copied.round {
            replica.round = copied.round;
            replica.staged.clear();
        }
        replica.staged.extend(copied.item.clone().map(|item| (seq, item)));

        if let Some(commit) = &copied.commit {
            self.stranded.clear();
            replica.position = Some(commit.position);
            let items = std::mem::take(&mut replica.staged);
            self.commit_round(commit, items);
        }
    }

    /// Keeps the items of the round that was under way when a record was lost.
    pub(in crate::catalog) fn strand_round(&mut self) {
        if !self.stranded.is_empty() {
            return;
        }
        let Some(replica) = &self.replica else { return };
        let as_record = |(seq, item): &(Seq, CopiedItem)| {
            (*seq, Copied { of: replica.of.clone(), round: replica.round, item: Some(item.clone()), commit: None })
        };
        self.stranded = replica.staged.iter().map(as_record).collect();
    }

    /// The state with all that a replica has copied since it lost a record; `None` if there is nothing. It may call a
    /// point complete that is not, so its user must check the objects, as after any lost record.
    pub fn with_stranded_copies(&self) -> Option<Self> {
        if self.stranded.is_empty() || self.replica().is_none() {
            return None;
        }
        let mut state = self.clone();
        let mut items = Vec::new();
        for (seq, copied) in std::mem::take(&mut state.stranded) {
            items.extend(copied.item.map(|item| (seq, item)));
            if let Some(commit) = &copied.commit {
                state.commit_round(commit, std::mem::take(&mut items));
            }
        }
        state.apply_items(items);
        Some(state)
    }

    /// The state in which a backup continues a replica that has lost a record. Without the later copies, retention would
    /// take their files for orphans.
    #[must_use]
    pub fn promoted_with_stranded_copies(self) -> Self {
        let Some(mut state) = self.with_stranded_copies() else { return self };
        let next = state.head.seq.next();
        state.replica.iter_mut().for_each(|replica| (replica.promoted, replica.staged) = (Some(next), Vec::new()));
        state
    }

    /// Ends the role of a replica if the record comes from a backup.
    pub(super) fn note_promotion(&mut self, seq: Seq, what: &RecordBody) {
        use RecordBody::{FullTaken, GapFound, Progress, RowsCut, RowsStopped, TailCut, TimelineBegan};
        let is_capture = matches!(what, FullTaken(_) | GapFound(_) | Progress(_) | TailCut(_) | TimelineBegan(_));
        if (is_capture || matches!(what, RowsCut(_) | RowsStopped(_)))
            && let Some(replica) = &mut self.replica
        {
            self.has_policy_of_replica |= replica.promoted.is_none();
            replica.promoted.get_or_insert(seq);
            replica.staged.clear();
        }
    }

    fn commit_round(&mut self, commit: &Commit, items: Vec<(Seq, CopiedItem)>) {
        // the ages of the items are those of the origin
        self.lived = self.lived.max(commit.position.lived_ms);
        self.sealed_to.clone_from(&commit.sealed_to);
        self.apply_items(items);
        if self.timelines.contains_key(&commit.position.timeline) {
            self.current = commit.position.timeline;
        }
    }

    /// Applies timelines first, then the other items in their order.
    pub(crate) fn apply_items(&mut self, mut items: Vec<(Seq, CopiedItem)>) {
        items.sort_by_key(|(_, item)| !matches!(item, CopiedItem::Timeline(_)));
        for (seq, item) in items {
            self.apply_item(seq, item);
        }
    }

    /// `None` if the item's timeline does not exist.
    fn apply_item(&mut self, seq: Seq, item: CopiedItem) -> Option<()> {
        match item {
            CopiedItem::Timeline(mut line) => {
                if let Some(known) = self.timelines.get_mut(&line.id) {
                    line.swap_lists(known);
                }
                self.timelines.insert(line.id, *line);
            }
            CopiedItem::Full { timeline, taken, lived_ms } => {
                self.names.insert(taken.stored.path.clone());
                let full = Full { seq, taken, lived: lived_ms, verified: None };
                self.timelines.get_mut(&timeline)?.fulls.insert(seq, full);
            }
            CopiedItem::Segment { timeline, segment, lived_ms } => {
                self.names.insert(segment.stored.path.clone());
                let line = self.timelines.get_mut(&timeline)?;
                let contained: Vec<Revision> =
                    line.overlapping(segment.first, segment.last).map(|piece| piece.segment.first).collect();
                let replaced = contained.iter().filter_map(|first| line.tail.remove(first));
                let replaced = replaced.map(|piece| piece.segment.stored).collect();
                line.tail.insert(segment.first, TailPiece { seq, segment, lived: lived_ms });
                self.supersede(seq, replaced);
            }
            CopiedItem::RowLog { timeline, log } => self.timelines.get_mut(&timeline)?.rows.set_copied_log(log),
            CopiedItem::RowFile { timeline, log, file } => {
                self.names.insert(file.file.stored.path.clone());
                let replaced = self.timelines.get_mut(&timeline)?.rows.add_copied_file(log, RowLogFile { seq, ..file });
                self.supersede(seq, replaced);
            }
            CopiedItem::Hole { timeline, hole } => {
                self.timelines.get_mut(&timeline)?.holes.insert(seq, hole);
            }
            CopiedItem::HolesWithdrawn { timeline, holes } => {
                self.timelines.get_mut(&timeline)?.holes.retain(|seq, _| !holes.contains(seq));
            }
            CopiedItem::Interruptions { timeline, gaps, outages } => {
                let line = self.timelines.get_mut(&timeline)?;
                line.gaps.extend(gaps);
                outages.into_iter().for_each(|outage| line.set_outage(outage));
            }
            CopiedItem::Keys(period) => self.earlier_keys.push(KeyPeriod { until: seq, ..period }),
            CopiedItem::KeyState(keys) => self.key_state = self.key_state.with(&keys),
            CopiedItem::Hold(hold) => _ = self.holds.insert(hold.held.label, hold),
            CopiedItem::Released(label) => _ = self.holds.remove(&label),
            CopiedItem::Oversight(shared) => self.adopt_oversight(seq, *shared),
            CopiedItem::Index(piece) => self.add_piece(seq, piece),
            CopiedItem::Damaged(files) => files.iter().for_each(|file| self.note_damaged(file)),
            CopiedItem::Repaired(paths) => paths.iter().for_each(|path| self.found_well(path)),
        }
        Some(())
    }
}

impl Timeline {
    /// The timeline as [`CopiedItem::Timeline`] has it.
    pub(crate) fn without_lists(&self) -> Self {
        let mut line = self.clone();
        line.swap_lists(&mut Self::begun(self.id, self.began_at_ms, self.source.clone()));
        line
    }

    /// The segments that have any of these revisions, newest first.
    pub(crate) fn overlapping(&self, first: Revision, last: Revision) -> impl Iterator<Item = &TailPiece> {
        self.tail.range(..=last).rev().map(|(_, piece)| piece).take_while(move |piece| piece.segment.last >= first)
    }

    /// Exchanges everything that a replica keeps for as long as its own retention says.
    fn swap_lists(&mut self, other: &mut Self) {
        std::mem::swap(&mut self.fulls, &mut other.fulls);
        std::mem::swap(&mut self.tail, &mut other.tail);
        std::mem::swap(&mut self.gaps, &mut other.gaps);
        std::mem::swap(&mut self.holes, &mut other.holes);
        std::mem::swap(&mut self.outages, &mut other.outages);
        std::mem::swap(&mut self.rows.logs, &mut other.rows.logs);
    }

    fn set_outage(&mut self, outage: Outage) {
        match self.outages.iter_mut().find(|known| known.after == outage.after) {
            Some(known) => *known = outage,
            None => self.outages.push(outage),
        }
    }
}
