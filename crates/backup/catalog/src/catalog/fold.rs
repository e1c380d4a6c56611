//! Applies records to the catalog state. Never fails: a faulty but usable record is applied as far as possible.

pub(super) mod copied;
mod damage;

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Catalog, Full, Gap, Hole, Observation, OldRecords, PendingDeletion, Piece, Superseded, TailPiece, Timeline,
};
use crate::{
    encryption::KeyPeriod,
    ids::{LivedMillis, Revision, Seq, StoredPath, TimelineId, UnixMillis},
    keys::{KeyState, KeysChanged},
    merge::MergedRange,
    names::{self, CATALOG, CHECKPOINT, OBJECTS, PACKS},
    record::{DeletionDone, Expired, IndexMerged, Link, ObjectsMirrored, Record, RecordBody, Segment, Source, Stored},
    record::{Repacked, RowsCut, RowsMerged, TailCut},
};

impl Catalog {
    /// The state after the first record.
    pub(super) fn opened(record: &Record, link: Link) -> Option<Self> {
        let RecordBody::Opened(opened) = &record.what else { return None };
        if record.seq != Seq::FIRST || record.timeline != TimelineId(1) || record.prev.is_some() {
            return None;
        }
        let first = Timeline::begun(TimelineId(1), record.at_ms, opened.source.clone());
        Some(Self {
            archive: record.archive.clone(),
            format: record.v,
            head: link,
            head_at_ms: record.at_ms,
            lived: LivedMillis(0),
            checkpoint: None,
            checkpoints: Vec::new(),
            records_from: Seq::FIRST,
            opened_at_ms: record.at_ms,
            writer: record.writer.clone(),
            fence: 1,
            sealed_to: opened.sealed_to.clone(),
            earlier_keys: Vec::new(),
            key_state: KeyState::default(),
            current: first.id,
            timelines: BTreeMap::from([(first.id, first)]),
            pieces: BTreeMap::new(),
            is_index_rebuilt: false,
            last_repack: None,
            superseded: BTreeMap::new(),
            unswept: BTreeMap::new(),
            damaged: BTreeMap::new(),
            damaged_uses: BTreeMap::new(),
            damaged_unnamed: BTreeMap::new(),
            verifications: Vec::new(),
            drills: Vec::new(),
            failed_drills: Vec::new(),
            acknowledged_gaps: Vec::new(),
            accepts_shared_place: false,
            oversight: super::oversight::Oversight::default(),
            holds: BTreeMap::new(),
            acknowledged: None,
            history: super::history::History::default(),
            traffic: None,
            replica: None,
            retention: None,
            has_policy_of_replica: false,
            is_all_held: false,
            names: BTreeSet::new(),
            stranded: Vec::new(),
            first_loss: None,
            skips_row_gaps: false,
        })
    }

    /// Applies the next record.
    pub(super) fn fold(&mut self, record: &Record, link: Link) {
        self.lived = self.lived_at(record.at_ms);
        self.format = self.format.max(record.v);
        self.head = link;
        self.head_at_ms = record.at_ms;
        self.note_promotion(record.seq, &record.what);
        self.retire_history(record.seq, &record.what);
        self.fold_body(record, link);
        self.oversight.note(record);
        self.count_traffic(&record.what);
    }

    fn fold_body(&mut self, record: &Record, link: Link) {
        // Long because it is a table.
        let seq = record.seq;
        let at_ms = record.at_ms;
        let lived = self.lived;
        match &record.what {
            RecordBody::Opened(_) | RecordBody::Migrated(_) | RecordBody::Accepted(_) | RecordBody::Reported(_) => {}
            RecordBody::TimelineBegan(began) => {
                let mut line = Timeline::begun(record.timeline, at_ms, began.source.clone());
                line.parent = began.parent;
                line.why = began.why.clone();
                self.current = line.id;
                self.timelines.insert(line.id, line);
            }
            RecordBody::WriterTookOver(took) => {
                let is_other = self.writer != record.writer;
                self.line().is_resumed |= is_other;
                self.writer = record.writer.clone();
                self.fence = took.fence;
                let keeps_as_much =
                    |new: &crate::retention::Policy| self.retention.as_ref().is_some_and(|old| new.covers(old));
                self.has_policy_of_replica &= took.retention.as_ref().is_none_or(keeps_as_much);
                self.retention = took.retention.clone().or(self.retention.take());
                self.change_recipients(seq, &took.sealed_to);
            }
            RecordBody::FullTaken(full) => {
                self.names.insert(full.stored.path.clone());
                self.line().take(Full { seq, taken: full.clone(), lived, verified: None });
            }
            RecordBody::TailCut(cut) => self.cut_tail(seq, at_ms, cut),
            RecordBody::RowsCut(cut) => self.cut_rows(seq, at_ms, cut),
            RecordBody::RowsMerged(merged) => self.merge_rows(seq, merged),
            RecordBody::RowsStopped(stopped) => self.line().rows.stop(stopped),
            RecordBody::TailMerged(merged) => self.merge_tail(seq, &merged.segment),
            RecordBody::HistoryClosed(closed) => self.close_history(closed),
            RecordBody::TailStored(stored) => self.note_stored(stored),
            RecordBody::GapFound(gap) => {
                let line = self.line();
                line.tail_head = None;
                line.gaps.push(Gap { found: gap.clone(), at_ms });
            }
            RecordBody::Progress(progress) => {
                let line = self.line();
                line.confirm(progress.revision, progress.up_to_date_ms.unwrap_or(at_ms), at_ms);
                line.mirrored(progress.mirrored_to);
            }
            RecordBody::ObjectsMirrored(mirrored) => self.add_mirrored(seq, mirrored),
            RecordBody::IndexMerged(merged) => self.merge_index(seq, merged),
            RecordBody::HoleFound(hole) => {
                self.line().holes.insert(seq, Hole { found: hole.clone(), at_ms });
            }
            RecordBody::HoleClosed(closed) => {
                if let Some(hole) = self.line().holes.get_mut(&closed.hole) {
                    hole.found.to = Some(closed.to);
                }
            }
            RecordBody::HoleHealed(healed) => {
                self.line().holes.remove(&healed.hole);
            }
            RecordBody::Copied(copied) => self.fold_copied(seq, copied),
            RecordBody::Held(held) => self.add_hold(*held, at_ms),
            RecordBody::Released(released) => _ = self.holds.remove(&released.label),
            RecordBody::Unnamed(unnamed) => self.line().unnamed.clone_from(&unnamed.collections),
            RecordBody::SegmentFault(fault) => self.line().add_segment_fault(fault),
            RecordBody::WriteCheck(check) => self.line().set_write_check(check),
            RecordBody::Acknowledged(acknowledged) => self.acknowledge(*acknowledged),
            RecordBody::KeysChanged(changed) => self.change_keys(seq, changed),
            RecordBody::Verified(verified) => self.verified(seq, at_ms, verified),
            RecordBody::Drilled(drilled) => self.drilled(seq, at_ms, drilled),
            RecordBody::Expired(expired) => self.expire(seq, expired),
            RecordBody::Swept(swept) => self.swept(swept),
            RecordBody::Repacked(repacked) => self.repack(seq, repacked),
            RecordBody::Checkpoint(_) => {
                self.checkpoint = Some(link);
                self.checkpoints.push((seq, lived));
            }
        }
    }

    /// Continues after lost records: assumes that the record's writer and timeline were the current ones.
    pub(super) fn adopt(&mut self, record: &Record) {
        if let RecordBody::WriterTookOver(took) = &record.what {
            self.fence = took.fence.saturating_sub(1);
            self.writer = took.was.clone();
        } else {
            self.writer = record.writer.clone();
        }
        self.checkpoint = record.checkpoint;
        let began = u32::from(matches!(record.what, RecordBody::TimelineBegan(_)));
        let before = TimelineId(record.timeline.0.saturating_sub(began).max(1));
        if !self.timelines.contains_key(&before) {
            let source = self.current().source.clone();
            let mut line = Timeline::begun(before, record.at_ms, source);
            line.why = "its beginning is lost".into();
            self.timelines.insert(before, line);
        }
        self.current = before;
    }

    /// Rebuilds the set of used names after the state was read from a checkpoint.
    pub(super) fn collect_names(&mut self) {
        let mut names: BTreeSet<StoredPath> = self.metadata_files().map(|stored| stored.path.clone()).collect();
        names.extend(self.pieces.values().map(|piece| piece.stored.path.clone()));
        names.extend(self.superseded.values().flat_map(|old| &old.files).map(|stored| stored.path.clone()));
        let unswept = self.unswept.values().flat_map(|rest| rest.files.iter().chain(&rest.objects));
        names.extend(unswept.map(|stored| stored.path.clone()));
        names.extend(self.history_files().map(|stored| stored.path.clone()));
        self.names = names;
    }

    fn line(&mut self) -> &mut Timeline {
        self.timelines.get_mut(&self.current).expect("the current timeline always exists")
    }

    fn change_keys(&mut self, seq: Seq, changed: &KeysChanged) {
        self.key_state = self.key_state.with(&changed.keys);
        if self.key_state.find_exposure(&self.sealed_to).is_some() {
            self.change_recipients(seq, &changed.sealed_to);
        }
    }

    fn change_recipients(&mut self, seq: Seq, recipients: &[String]) {
        let before = std::mem::replace(&mut self.sealed_to, recipients.to_vec());
        if before.iter().any(|key| !recipients.contains(key)) {
            self.oversight.note_lost_recipient();
        }
        if before != recipients {
            let super::Totals { objects, bytes, .. } = self.totals();
            let until = seq;
            let lived = self.lived;
            self.earlier_keys.push(KeyPeriod { until, lived, sealed_to: before, objects, bytes, is_guessed: false });
        }
    }

    fn cut_tail(&mut self, seq: Seq, at_ms: UnixMillis, cut: &TailCut) {
        self.names.insert(cut.segment.stored.path.clone());
        let lived = self.lived;
        let line = self.line();
        line.annotate(cut);
        line.cut(TailPiece { seq, segment: cut.segment.clone(), lived });
        if let Some(up_to_date_ms) = cut.up_to_date_ms {
            line.confirm(cut.segment.last, up_to_date_ms, at_ms);
        }
        line.mirrored(cut.mirrored_to);
        if let Some(rows) = &cut.rows {
            self.cut_rows(seq, at_ms, rows);
        }
    }

    fn cut_rows(&mut self, seq: Seq, at_ms: UnixMillis, cut: &RowsCut) {
        self.names.extend(cut.file.iter().map(|file| file.stored.path.clone()));
        let lived = self.lived;
        let line = self.line();
        line.rows.add_cut(seq, lived, cut);
        if line.tail_head == Some(cut.mark.revision) && cut.mark.until_ms > UnixMillis(0) {
            line.confirm(cut.mark.revision, cut.mark.until_ms, at_ms);
        }
    }

    fn merge_rows(&mut self, seq: Seq, merged: &RowsMerged) {
        self.names.insert(merged.file.stored.path.clone());
        let files = self.line().rows.merge(merged);
        self.supersede(seq, files);
    }

    fn merge_tail(&mut self, seq: Seq, segment: &Segment) {
        let line = self.line();
        let Ok(pieces) = line.covered(segment.first, segment.last) else { return };
        // Use the age of the newest replaced segment, so that merging does not make it expire earlier.
        let lived = pieces.iter().map(|piece| piece.lived).max().unwrap_or_default();
        let replaced = line.tail.extract_if(segment.first..=segment.last, |_, _| true).map(|(_, one)| one).collect();
        line.tail.insert(segment.first, TailPiece { seq, segment: segment.clone(), lived });
        self.names.insert(segment.stored.path.clone());
        let files = self.files_of_replaced(replaced);
        self.supersede(seq, files);
    }

    fn add_mirrored(&mut self, seq: Seq, mirrored: &ObjectsMirrored) {
        let objects = mirrored.objects;
        let bytes = mirrored.bytes;
        let stored_bytes = mirrored.stored_bytes;
        let stored = mirrored.piece.clone();
        self.add_piece(seq, Piece { stored, removes: false, objects, bytes, stored_bytes, merged: None });
        for path in &mirrored.repaired {
            self.found_well(path);
        }
        self.line().mirrored(mirrored.mirrored_to);
    }

    fn merge_index(&mut self, seq: Seq, merged: &IndexMerged) {
        let is_replaced = |of: &Seq| merged.from.is_none_or(|from| *of >= from) && *of <= merged.up_to;
        let before: Vec<(Seq, Piece)> = self.pieces.extract_if(.., |of, _| is_replaced(of)).collect();
        self.is_index_rebuilt = merged.is_rebuilt || self.is_index_rebuilt && merged.from.is_some();
        let range = merged.from.map(|from| MergedRange::of(from, &before));
        self.supersede(seq, before.into_iter().map(|(_, piece)| piece.stored).collect());
        let objects = merged.objects;
        let bytes = merged.bytes;
        let stored_bytes = merged.stored_bytes;
        let piece = Piece { stored: merged.piece.clone(), removes: false, objects, bytes, stored_bytes, merged: range };
        self.add_piece(merged.up_to, piece);

        let covered: Vec<Seq> = self.lost_records().filter(|lost| range.is_none() && *lost <= merged.up_to).collect();
        covered.into_iter().for_each(|lost| self.found_well(&names::record(lost)));
    }

    fn repack(&mut self, seq: Seq, repacked: &Repacked) {
        self.names.extend(repacked.packs.iter().map(|file| file.path.clone()));
        let stored = repacked.piece.clone();
        self.add_piece(seq, Piece { stored, removes: false, objects: 0, bytes: 0, stored_bytes: 0, merged: None });
        self.last_repack = Some(seq);
        self.supersede(seq, repacked.packs.clone());
    }

    fn add_piece(&mut self, seq: Seq, piece: Piece) {
        self.names.insert(piece.stored.path.clone());
        self.pieces.insert(seq, piece);
    }

    fn supersede(&mut self, seq: Seq, files: Vec<Stored>) {
        for file in &files {
            self.found_well(&file.path);
        }
        if !files.is_empty() {
            self.superseded.insert(seq, Superseded { files, lived: self.lived });
        }
    }

    pub(crate) fn expire(&mut self, seq: Seq, expired: &Expired) {
        let mut files: Vec<Stored> = Vec::new();
        for line in self.timelines.values_mut() {
            for full in &expired.fulls {
                files.extend(line.fulls.remove(full).map(|full| full.taken.stored));
            }
            let id = line.id;
            for range in expired.tails.iter().filter(|range| range.timeline == id) {
                files.extend(line.drop_tail(range.first, range.last));
            }
            for range in expired.rows.iter().filter(|range| range.timeline == id) {
                files.extend(line.rows.expire(range));
            }
            line.forget_gaps();
        }
        for old in &expired.superseded {
            files.extend(self.superseded.remove(old).into_iter().flat_map(|old| old.files));
        }
        // a lost index file stays listed as long as it explains why revisions are incomplete
        for file in files.iter().filter(|file| !self.damaged_uses.contains_key(&file.path)) {
            self.damaged.remove(&file.path);
        }
        self.forget_unneeded_objects(expired);
        if let Some(removed) = &expired.objects {
            let objects = removed.objects;
            let bytes = removed.bytes;
            let stored_bytes = removed.stored_bytes;
            let stored = removed.list.clone();
            self.add_piece(seq, Piece { stored, removes: true, objects, bytes, stored_bytes, merged: None });
        }
        let records = expired.records_before.map(|before| {
            let gone = self.checkpoints.iter().map(|(seq, _)| *seq).filter(|seq| *seq < before).collect();
            self.checkpoints.retain(|(seq, _)| *seq >= before);
            files.extend(self.history.expire(before));
            let from = self.records_from;
            self.records_from = from.max(before);
            OldRecords { from, before, checkpoints: gone }
        });
        let objects = expired.objects.as_ref().map(|removed| removed.list.clone());
        self.unswept.insert(seq, PendingDeletion { files, objects, records });
    }

    /// Removes deleted files from the state. The list of deleted objects is kept while any of them remains.
    fn swept(&mut self, swept: &DeletionDone) {
        let Some(mut rest) = self.unswept.remove(&swept.expired) else { return };
        let left: BTreeSet<&StoredPath> = swept.left.iter().map(|left| &left.stored.path).collect();
        let gone = |file: &Stored| !left.contains(&file.path);
        for file in rest.files.iter().filter(|file| gone(file)) {
            self.names.remove(&file.path);
        }
        rest.files.retain(|file| !gone(file));
        // From here on, treat records and checkpoints that could not be deleted like other files.
        let own = |path: &StoredPath| path.as_str().starts_with(CATALOG) || path.as_str().starts_with(CHECKPOINT);
        let own = swept.left.iter().map(|left| &left.stored).filter(|stored| own(&stored.path));
        let own: Vec<Stored> = own.filter(|stored| !rest.files.contains(stored)).cloned().collect();
        rest.files.extend(own);
        rest.records = None;
        if !left.iter().any(|path| path.as_str().starts_with(OBJECTS) || path.as_str().starts_with(PACKS)) {
            rest.objects = None;
        }
        if !rest.files.is_empty() || rest.objects.is_some() {
            self.unswept.insert(swept.expired, rest);
        }
    }
}

impl Timeline {
    pub(super) fn begun(id: TimelineId, at_ms: UnixMillis, source: Source) -> Self {
        Self { id, began_at_ms: at_ms, source, ..Self::default() }
    }

    fn take(&mut self, full: Full) {
        if self.tail_head.is_none() {
            // After a gap, the change log continues after the full snapshot, or after its last segment if that is
            // newer.
            let tail = self.tail.values().next_back().map(|piece| piece.segment.last);
            self.tail_head = tail.max(Some(full.taken.revision));
        }
        self.seen_at(full.taken.revision, full.taken.taken_at_ms);
        self.fulls.insert(full.seq, full);
    }

    fn cut(&mut self, piece: TailPiece) {
        self.tail_head = Some(piece.segment.last);
        self.seen_at(piece.segment.last, piece.segment.last_at_ms);
        self.tail.insert(piece.segment.first, piece);
    }

    /// The source had nothing newer than `revision` at `at_ms`, according to a record of the time `recorded_at_ms`.
    fn confirm(&mut self, revision: Revision, at_ms: UnixMillis, recorded_at_ms: UnixMillis) {
        // the clock was set back since the last observation
        self.seen.take_if(|seen| seen.revision == revision && seen.at_ms > recorded_at_ms);
        self.seen_at(revision, at_ms);
        self.end_outage();
    }

    fn seen_at(&mut self, revision: Revision, at_ms: UnixMillis) {
        if self.seen.is_none_or(|seen| (seen.revision, seen.at_ms) < (revision, at_ms)) {
            self.seen = Some(Observation { revision, at_ms });
        }
    }

    fn mirrored(&mut self, to: Option<Revision>) {
        self.mirrored_to = self.mirrored_to.max(to);
    }

    fn drop_tail(&mut self, first: Revision, last: Revision) -> Vec<Stored> {
        if first > last {
            return Vec::new();
        }
        self.expired_to = self.expired_to.max(Some(last));
        let inside = self.tail.extract_if(first..=last, |_, piece| piece.segment.last <= last);
        inside.map(|(_, piece)| piece.segment.stored).collect()
    }

    /// Removes gaps and ranges of missing objects before the oldest remaining revision.
    fn forget_gaps(&mut self) {
        let full = self.fulls.values().map(|full| full.taken.revision).min();
        let Some(oldest) = full else { return };
        self.gaps.retain(|gap| gap.found.to.is_none_or(|to| to >= oldest));
        self.holes.retain(|_, hole| hole.found.to.is_none_or(|to| to >= oldest));
        self.rows.forget_before(oldest);
        self.forget_annotations(oldest);
    }
}
