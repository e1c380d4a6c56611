//! JSON representation of an archive for `list` and `show`. Fields may be added, but never change their meaning.

use serde::Serialize;

use crate::{
    catalog::{Catalog, Past, Totals, VerifiedMark},
    ids::{ArchiveId, Revision, Seq, StoredPath, TimelineId, UnixMillis, WriterId},
    record::{Branch, Drilled, Source, Verified},
    rows::RowSpan,
    spans::RevisionRange,
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ArchiveView {
    pub archive: ArchiveId,
    /// Time of creation.
    pub opened_at_ms: UnixMillis,
    /// The newest record.
    pub head: Seq,
    /// Time of the newest record.
    pub head_at_ms: UnixMillis,
    /// The active writer.
    pub writer: WriterId,
    /// Fingerprints of the recipients that can decrypt files.
    pub sealed_to: Vec<String>,
    /// All timelines, oldest first.
    pub timelines: Vec<TimelineView>,
    /// Totals of the mirrored objects.
    pub objects: Totals,
    /// Stored size of the metadata in bytes.
    pub metadata_bytes: u64,
    /// The newest verification.
    pub last_verified: Option<Past<Verified>>,
    /// The newest restore drill.
    pub last_drill: Option<Past<Drilled>>,
    /// Files known to be damaged.
    pub damaged: Vec<DamagedView>,
    /// Expiries whose files are not all deleted yet.
    pub unswept: Vec<Seq>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TimelineView {
    /// The timeline's id.
    pub timeline: TimelineId,
    /// Whether the timeline is the current one.
    pub current: bool,
    /// When it began.
    pub began_at_ms: UnixMillis,
    /// The point where it branched off.
    pub parent: Option<Branch>,
    /// Why it began, as text.
    pub why: String,
    pub source: Source,
    /// All objects that revisions up to this one reference are mirrored.
    pub mirrored_to: Option<Revision>,
    /// The archive contained all revisions up to this one at `seen_at_ms`.
    pub seen: Option<Revision>,
    /// See `seen`.
    pub seen_at_ms: Option<UnixMillis>,
    /// Recoverable and unrecoverable ranges, with the reasons.
    pub stretches: Vec<RevisionRange>,
    /// The timeline's full snapshots.
    pub fulls: Vec<FullView>,
    /// Number of change-log segments.
    pub tail_pieces: usize,
    /// The stored size of the segments in bytes.
    pub tail_bytes: u64,
    /// The periods with and without all writes that Milvus had not flushed; empty if no queue was configured.
    pub rows: Vec<RowSpan>,
    /// The stored size of the row log in bytes.
    pub row_bytes: u64,
}

/// A full snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FullView {
    /// The snapshot's record.
    pub seq: Seq,
    pub revision: Revision,
    /// Time of the snapshot.
    pub taken_at_ms: UnixMillis,
    /// Number of live keys.
    pub keys: u64,
    /// Uncompressed size in bytes.
    pub bytes: u64,
    /// Stored size in bytes.
    pub stored_bytes: u64,
    /// The snapshot's path in the archive.
    pub path: StoredPath,
    /// Number of source members whose hashes were compared.
    pub members_compared: usize,
    /// The newest successful verification of its chain.
    pub verified: Option<VerifiedMark>,
}

/// A damaged file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DamagedView {
    /// The file's path in the archive.
    pub path: StoredPath,
    /// The damage, as text.
    pub what: String,
}

impl Catalog {
    /// Returns the JSON representation of the archive.
    pub fn view(&self) -> ArchiveView {
        let timelines: Vec<TimelineView> = self.spans().into_iter().filter_map(|spans| self.view_of(spans)).collect();
        let fulls = timelines.iter().flat_map(|line| &line.fulls).map(|full| full.stored_bytes);
        let tails = timelines.iter().map(|line| line.tail_bytes);
        ArchiveView {
            archive: self.archive.clone(),
            opened_at_ms: self.opened_at_ms,
            head: self.head.seq,
            head_at_ms: self.head_at_ms,
            writer: self.writer.clone(),
            sealed_to: self.sealed_to.clone(),
            metadata_bytes: fulls.chain(tails).fold(0, u64::saturating_add),
            timelines,
            objects: self.totals(),
            last_verified: self.verifications.last().cloned(),
            last_drill: self.drills.last().cloned(),
            damaged: self
                .damaged
                .iter()
                .map(|(path, what)| DamagedView { path: path.clone(), what: what.clone() })
                .collect(),
            unswept: self.unswept.keys().copied().collect(),
        }
    }

    fn view_of(&self, spans: crate::spans::RecoverableRanges) -> Option<TimelineView> {
        let line = self.timeline(spans.timeline)?;
        let fulls = line.fulls.values().map(|full| FullView {
            seq: full.seq,
            revision: full.taken.revision,
            taken_at_ms: full.taken.taken_at_ms,
            keys: full.taken.keys,
            bytes: full.taken.plain.len,
            stored_bytes: full.taken.stored.len,
            path: full.taken.stored.path.clone(),
            members_compared: full.taken.members.len(),
            verified: full.verified.clone(),
        });
        Some(TimelineView {
            timeline: line.id,
            current: line.id == self.current,
            began_at_ms: line.began_at_ms,
            parent: line.parent,
            why: line.why.clone(),
            source: line.source.clone(),
            mirrored_to: line.mirrored_to,
            seen: line.seen.map(|seen| seen.revision),
            seen_at_ms: line.seen.map(|seen| seen.at_ms),
            stretches: spans.stretches,
            fulls: fulls.collect(),
            rows: self.row_spans(line),
            row_bytes: line.rows.stored_bytes(),
            tail_pieces: line.tail.len(),
            tail_bytes: line.tail.values().map(|piece| piece.segment.stored.len).fold(0, u64::saturating_add),
        })
    }
}
