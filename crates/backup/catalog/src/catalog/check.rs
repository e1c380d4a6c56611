//! Rules for the next record: writers are rejected by them, and readers report violations.

use super::{Catalog, Timeline};
use crate::{
    ids::{Revision, Seq, StoredPath, TimelineId, WriterId},
    limits::{FORMAT, NAMED_MAX},
    names,
    record::{
        Expired, FullTaken, HoleClosed, HoleFound, Record, RecordBody, Segment, Stored, TailCut, TailRange,
        TimelineBegan, Verified, WriterTookOver,
    },
};

/// A contradiction between a record and earlier ones.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The first record does not create the archive, or a later one does.
    #[error("the first record must create the archive, and no later record can")]
    NotTheFirst,
    /// Written by a writer that had been replaced.
    #[error("the record was written by {found}, but the active writer was {writer}")]
    NotTheWriter {
        /// The writer of the record.
        found: WriterId,
        /// The active writer at that time.
        writer: WriterId,
    },
    /// The fencing number of a takeover does not follow the previous one.
    #[error("the takeover has fencing number {found}, expected {expected}")]
    WrongFence {
        /// The fencing number in the record.
        found: u64,
        /// The previous one plus 1.
        expected: u64,
    },
    /// The record is not for the current timeline.
    #[error("the record is for timeline {found}, but the current timeline is {current}")]
    WrongTimeline {
        /// The timeline in the record.
        found: TimelineId,
        current: TimelineId,
    },
    /// The reference to the newest checkpoint is wrong.
    #[error("the record does not reference the newest checkpoint")]
    WrongCheckpoint,
    /// The change log continues after its end: revisions are missing.
    #[error("revisions {expected} to {} are missing before this record", .found.before())]
    Skips {
        /// The expected first revision.
        expected: Revision,
        /// The actual first revision.
        found: Revision,
    },
    /// The change log continues before its end.
    #[error(
        "the change-log segment begins at revision {found}, but all revisions before {expected} are already archived"
    )]
    Overlaps {
        /// The expected first revision.
        expected: Revision,
        /// The actual first revision.
        found: Revision,
    },
    /// The change log has no full snapshot to begin with.
    #[error("the change log has no full snapshot to begin with")]
    NoBase,
    /// The revision is older than an earlier one.
    #[error(
        "revision {found} is older than revision {newest} in an earlier record: after a restore, a new timeline must begin"
    )]
    WentBack {
        /// The revision in the record.
        found: Revision,
        /// The newest earlier revision.
        newest: Revision,
    },
    /// Invalid numbers, such as a range that ends before it begins.
    #[error("invalid values: {0}")]
    InvalidValues(&'static str),
    /// Two members of the source have different content.
    #[error(
        "members {one} and {other} of the source have different data at revision {revision}: do not trust the snapshot"
    )]
    MembersDiffer {
        /// A member.
        one: String,
        /// Another member.
        other: String,
        /// The revision of the comparison.
        revision: Revision,
    },
    /// An earlier record names the same file.
    #[error("{0} is already referenced by an earlier record")]
    NamedTwice(StoredPath),
    /// A merged segment does not cover existing segments exactly.
    #[error("the merged segment {first} to {last} does not exactly cover existing segments")]
    NotACover { first: Revision, last: Revision },
    /// A referenced record does not exist or has another type.
    #[error("the record references record {0}, which does not exist or has a different type")]
    Unknown(Seq),
    /// The claimed progress exceeds the archived revisions.
    #[error("the record claims revision {claimed}, but the newest archived revision is {held}")]
    BeyondTheEnd {
        claimed: Revision,
        /// The newest archived revision.
        held: Revision,
    },
    /// The expiry would delete the last verified or the newest full snapshot.
    #[error(
        "the expiry would delete the full snapshot of record {full}, which the last verified or the newest snapshot chain needs"
    )]
    LastChain {
        /// Record of the full snapshot.
        full: Seq,
    },
    /// The expiry would delete change log of the last verified or the newest chain.
    #[error(
        "the expiry would delete revisions {first} to {last}, which the last verified or the newest snapshot chain needs"
    )]
    LastChainTail {
        /// First revision of the segment.
        first: Revision,
        /// Last revision of the segment.
        last: Revision,
    },
    /// The expiry would delete records that no checkpoint covers.
    #[error("the expiry would delete records before {0}, which no checkpoint covers")]
    Unfolded(Seq),
    /// A list exceeds [`NAMED_MAX`] entries; longer lists are stored in files.
    #[error("the record lists {0} items, more than the limit")]
    TooMany(usize),
}

impl Fault {
    /// Whether the record can still be used in spite of the contradiction.
    pub(super) fn is_usable(&self) -> bool {
        matches!(self, Self::Skips { .. } | Self::NoBase | Self::NotTheWriter { .. } | Self::WrongCheckpoint)
    }
}

impl Catalog {
    /// Checks whether `record` may come next. The caller checks its hash of the previous record.
    pub(super) fn check(&self, record: &Record) -> Result<(), Fault> {
        // Long because it is a table.
        self.check_frame(record)?;
        let line = self.current();
        match &record.what {
            RecordBody::Opened(_) => Err(Fault::NotTheFirst),
            RecordBody::TimelineBegan(began) => self.check_parent(began),
            RecordBody::WriterTookOver(took) => self.check_takeover(took),
            RecordBody::FullTaken(full) => self.check_full(line, full),
            RecordBody::TailCut(cut) => self.check_cut(line, cut),
            RecordBody::TailMerged(merged) => {
                self.check_new(&merged.segment.stored)?;
                check_segment(&merged.segment)?;
                line.covered(merged.segment.first, merged.segment.last).map(drop)
            }
            RecordBody::RowsCut(cut) => {
                cut.file.iter().try_for_each(|file| self.check_new(&file.stored))?;
                line.rows.check_cut(cut)
            }
            RecordBody::RowsMerged(merged) => self.check_new(&merged.file.stored).and(line.rows.check_merged(merged)),
            RecordBody::RowsStopped(_) | RecordBody::TailStored(_) => Ok(()),
            RecordBody::HistoryClosed(closed) => self.check_new(closed.file()).and(self.check_closed(closed)),
            RecordBody::Migrated(_) if (self.format + 1..=FORMAT).contains(&record.v) => Ok(()),
            RecordBody::Migrated(_) => Err(Fault::InvalidValues("the archive cannot move to this format")),
            RecordBody::GapFound(gap) => match gap.to {
                Some(to) if to < gap.from => Err(Fault::InvalidValues("the gap ends before it begins")),
                _ => Ok(()),
            },
            RecordBody::Progress(progress) => {
                let held = line.newest_revision();
                check_held(progress.revision, held)?;
                check_mirrored(line, progress.mirrored_to, held)
            }
            RecordBody::ObjectsMirrored(mirrored) => {
                self.check_new(&mirrored.piece)?;
                check_mirrored(line, mirrored.mirrored_to, line.newest_revision())
            }
            RecordBody::IndexMerged(merged) => {
                self.check_new(&merged.piece)?;
                let mut ends = merged.from.into_iter().flat_map(|from| [from, merged.up_to]);
                if let Some(unknown) = ends.find(|seq| !self.pieces.contains_key(seq)) {
                    return Err(Fault::Unknown(unknown));
                }
                if merged.up_to > self.head.seq { Err(Fault::Unknown(merged.up_to)) } else { Ok(()) }
            }
            RecordBody::HoleFound(hole) => check_hole(hole),
            RecordBody::HoleClosed(closed) => check_hole_closed(line, closed),
            RecordBody::HoleHealed(healed) => line.holes.get(&healed.hole).map(drop).ok_or(Fault::Unknown(healed.hole)),
            RecordBody::Copied(copied) => self.check_copied(copied),
            RecordBody::Held(_)
            | RecordBody::Released(_)
            | RecordBody::Unnamed(_)
            | RecordBody::SegmentFault(_)
            | RecordBody::WriteCheck(_)
            | RecordBody::Acknowledged(_)
            | RecordBody::Accepted(_) => Ok(()),
            RecordBody::Reported(reported) if reported.findings.iter().all(|one| one.check().is_some()) => Ok(()),
            RecordBody::Reported(_) => {
                Err(Fault::InvalidValues("a finding that follows from other records is not stored"))
            }
            RecordBody::KeysChanged(changed) => self.check_keys_changed(changed),
            RecordBody::Verified(verified) => self.check_verified(verified),
            RecordBody::Drilled(drilled) => self.full(drilled.full).map(drop).ok_or(Fault::Unknown(drilled.full)),
            RecordBody::Expired(expired) => self.check_expiry(expired),
            RecordBody::Swept(swept) if swept.left.len() > NAMED_MAX => Err(Fault::TooMany(swept.left.len())),
            RecordBody::Swept(swept) => self.unswept.get(&swept.expired).map(drop).ok_or(Fault::Unknown(swept.expired)),
            RecordBody::Repacked(repacked) => {
                repacked.packs.iter().chain([&repacked.piece]).try_for_each(|stored| self.check_new(stored))
            }
            RecordBody::Checkpoint(checkpoint) => {
                let name = names::checkpoint(record.seq);
                if checkpoint.stored.path == name { Ok(()) } else { Err(Fault::Unknown(record.seq)) }
            }
        }
    }

    fn check_frame(&self, record: &Record) -> Result<(), Fault> {
        if !matches!(record.what, RecordBody::WriterTookOver(_)) && record.writer != self.writer {
            return Err(Fault::NotTheWriter { found: record.writer.clone(), writer: self.writer.clone() });
        }
        let began = matches!(record.what, RecordBody::TimelineBegan(_));
        let expected = if began { TimelineId(self.current.0.saturating_add(1)) } else { self.current };
        if record.timeline != expected {
            return Err(Fault::WrongTimeline { found: record.timeline, current: self.current });
        }
        if record.checkpoint != self.checkpoint { Err(Fault::WrongCheckpoint) } else { Ok(()) }
    }

    fn check_takeover(&self, took: &WriterTookOver) -> Result<(), Fault> {
        match self.fence.saturating_add(1) {
            expected if took.fence != expected => Err(Fault::WrongFence { found: took.fence, expected }),
            _ if took.was != self.writer => {
                Err(Fault::NotTheWriter { found: took.was.clone(), writer: self.writer.clone() })
            }
            _ if self.key_state.find_exposure(&took.sealed_to).is_some() => {
                Err(Fault::InvalidValues("a removed key could read the files for these recipients"))
            }
            _ => Ok(()),
        }
    }

    fn check_parent(&self, began: &TimelineBegan) -> Result<(), Fault> {
        match began.parent {
            Some(parent) if !self.timelines.contains_key(&parent.timeline) => {
                Err(Fault::WrongTimeline { found: parent.timeline, current: self.current })
            }
            _ => Ok(()),
        }
    }

    fn check_cut(&self, line: &Timeline, cut: &TailCut) -> Result<(), Fault> {
        self.check_new(&cut.segment.stored)?;
        check_segment(&cut.segment)?;
        self.check_carried(cut)?;
        check_follows(line.tail_head, cut.segment.first)?;
        check_mirrored(line, cut.mirrored_to, line.newest_revision().max(Some(cut.segment.last)))
    }

    fn check_full(&self, line: &Timeline, full: &FullTaken) -> Result<(), Fault> {
        self.check_new(&full.stored)?;
        if full.revision.0 < 1 || full.compact_revision > full.revision {
            return Err(Fault::InvalidValues("the revision is less than 1 or less than the compaction revision"));
        }
        if let Some(newest) = line.newest_full().map(|newest| newest.taken.revision)
            && full.revision < newest
        {
            return Err(Fault::WentBack { found: full.revision, newest });
        }
        for (at, one) in full.members.iter().enumerate() {
            let same = |other: &&crate::record::MemberDigest| {
                (other.revision, other.compact_revision) == (one.revision, one.compact_revision)
            };
            if let Some(other) = full.members[at + 1..].iter().filter(same).find(|other| other.hash != one.hash) {
                let one = one.member.clone();
                let other = other.member.clone();
                return Err(Fault::MembersDiffer { one, other, revision: full.members[at].revision });
            }
        }
        Ok(())
    }

    fn check_verified(&self, verified: &Verified) -> Result<(), Fault> {
        if verified.damaged.len() > NAMED_MAX {
            return Err(Fault::TooMany(verified.damaged.len()));
        }
        if verified.ok && !verified.damaged.is_empty() {
            return Err(Fault::InvalidValues("the verification passed, but damaged files are listed"));
        }
        self.full(verified.full).map(drop).ok_or(Fault::Unknown(verified.full))
    }

    /// Checks that no earlier record names the file.
    fn check_new(&self, stored: &Stored) -> Result<(), Fault> {
        if self.names.contains(&stored.path) { Err(Fault::NamedTwice(stored.path.clone())) } else { Ok(()) }
    }

    fn check_expiry(&self, expired: &Expired) -> Result<(), Fault> {
        for seq in &expired.fulls {
            self.full(*seq).ok_or(Fault::Unknown(*seq))?;
        }
        for seq in &expired.superseded {
            self.superseded.get(seq).ok_or(Fault::Unknown(*seq))?;
        }
        for range in &expired.tails {
            let unknown = Fault::WrongTimeline { found: range.timeline, current: self.current };
            self.timelines.get(&range.timeline).ok_or(unknown)?.covered(range.first, range.last)?;
        }
        if let Some(list) = &expired.objects {
            self.check_new(&list.list)?;
        }
        if let Some(before) = expired.records_before
            && !self.checkpoints.iter().any(|(seq, _)| *seq == before)
        {
            return Err(Fault::Unfolded(before));
        }
        self.check_last_chains(expired)
    }

    pub(crate) fn deletes_last_chain(&self, expired: &Expired) -> bool {
        self.check_last_chains(expired).is_err()
    }

    /// Rejects an expiry that affects the last verified chain or the newest one.
    fn check_last_chains(&self, expired: &Expired) -> Result<(), Fault> {
        for (line, full) in self.protected() {
            if expired.fulls.contains(&full.seq) {
                return Err(Fault::LastChain { full: full.seq });
            }
            for piece in line.chain(full) {
                let first = piece.segment.first;
                let last = piece.segment.last;
                let goes = |range: &TailRange| range.timeline == line.id && range.first <= last && range.last >= first;
                if expired.tails.iter().any(goes) {
                    return Err(Fault::LastChainTail { first, last });
                }
            }
        }
        Ok(())
    }

    /// The full snapshots whose chains are never deleted: the last verified and the newest one.
    pub(crate) fn protected(&self) -> Vec<(&Timeline, &super::Full)> {
        let newest = self.fulls().pop();
        let verified = self.last_verified();
        let mut all: Vec<_> = newest.into_iter().chain(verified).collect();
        all.dedup_by_key(|(_, full)| full.seq);
        all
    }
}

impl Timeline {
    /// Returns the segments that cover a range exactly.
    pub(super) fn covered(&self, first: Revision, last: Revision) -> Result<Vec<&super::TailPiece>, Fault> {
        let fault = Fault::NotACover { first, last };
        if first > last {
            return Err(fault);
        }
        let pieces: Vec<_> = self.tail.range(first..=last).map(|(_, piece)| piece).collect();
        let begins = pieces.first().is_some_and(|piece| piece.segment.first == first);
        let ends = pieces.last().is_some_and(|piece| piece.segment.last == last);
        let fills = pieces.windows(2).all(|two| two[0].segment.last.next() == two[1].segment.first);
        if begins && ends && fills { Ok(pieces) } else { Err(fault) }
    }
}

fn check_segment(segment: &Segment) -> Result<(), Fault> {
    if segment.first.0 < 1 || segment.last < segment.first {
        return Err(Fault::InvalidValues("a change-log segment ends before it begins"));
    }
    // Every revision has at least one event.
    if i128::from(segment.events) <= i128::from(segment.last.0) - i128::from(segment.first.0) {
        return Err(Fault::InvalidValues("a change-log segment has fewer events than revisions"));
    }
    Ok(())
}

fn check_follows(head: Option<Revision>, first: Revision) -> Result<(), Fault> {
    let expected = head.ok_or(Fault::NoBase)?.next();
    match first.cmp(&expected) {
        std::cmp::Ordering::Equal => Ok(()),
        std::cmp::Ordering::Greater => Err(Fault::Skips { expected, found: first }),
        std::cmp::Ordering::Less => Err(Fault::Overlaps { expected, found: first }),
    }
}

fn check_held(claimed: Revision, held: Option<Revision>) -> Result<(), Fault> {
    let held = held.unwrap_or_default();
    if claimed > held { Err(Fault::BeyondTheEnd { claimed, held }) } else { Ok(()) }
}

fn check_mirrored(line: &Timeline, mirrored: Option<Revision>, held: Option<Revision>) -> Result<(), Fault> {
    let Some(mirrored) = mirrored else { return Ok(()) };
    match line.mirrored_to {
        Some(before) if mirrored < before => Err(Fault::WentBack { found: mirrored, newest: before }),
        _ => check_held(mirrored, held),
    }
}

fn check_hole(hole: &HoleFound) -> Result<(), Fault> {
    if hole.objects.len() > NAMED_MAX {
        return Err(Fault::TooMany(hole.objects.len()));
    }
    if hole.to.is_some_and(|to| to < hole.from) {
        return Err(Fault::InvalidValues("the range of missing objects ends before it begins"));
    }
    if hole.count < hole.objects.len() as u64 || hole.count == 0 {
        return Err(Fault::InvalidValues("the range lists more missing objects than it counts, or counts none"));
    }
    Ok(())
}

fn check_hole_closed(line: &Timeline, closed: &HoleClosed) -> Result<(), Fault> {
    match line.holes.get(&closed.hole) {
        Some(hole) if closed.to < hole.found.from => {
            Err(Fault::InvalidValues("the range of missing objects ends before it begins"))
        }
        Some(_) => Ok(()),
        None => Err(Fault::Unknown(closed.hole)),
    }
}
