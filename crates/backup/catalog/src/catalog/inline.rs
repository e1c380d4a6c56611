//! The inline segments of a catalog. Its checkpoints contain them, so no reader needs their records.

use super::{Catalog, Fault, TailPiece};
use crate::{
    ids::StoredPath,
    record::{Inline, Segment, Stored, TailCut, TailStored},
};

impl Catalog {
    /// The bytes of a file that is an inline segment.
    pub fn inline_bytes(&self, path: &StoredPath) -> Option<&[u8]> {
        let (timeline, first, _) = super::parse_segment_name(path)?;
        let segment = &self.timeline(timeline)?.tail.get(&first)?.segment;
        segment.inline.as_ref().filter(|_| segment.stored.path == *path).map(Inline::bytes)
    }

    /// Checks the content and the mark that the record of a segment carries.
    pub(super) fn check_carried(&self, cut: &TailCut) -> Result<(), Fault> {
        let Segment { inline, stored, .. } = &cut.segment;
        let differs = |bytes: &[u8]| bytes.len() as u64 != stored.len || !stored.hash.matches(bytes);
        if inline.as_ref().is_some_and(|inline| differs(inline.bytes())) {
            return Err(Fault::InvalidValues("an inline segment does not match its size and hash"));
        }
        match &cut.rows {
            Some(rows) if rows.file.is_some() => {
                Err(Fault::InvalidValues("the row-log mark of a segment references a file"))
            }
            Some(rows) => self.current().rows.check_cut(rows),
            None => Ok(()),
        }
    }

    /// Segments that have expired meanwhile are skipped.
    pub(super) fn note_stored(&mut self, stored: &TailStored) {
        let Some(line) = self.timelines.get_mut(&stored.timeline) else { return };
        for first in &stored.segments {
            if let Some(piece) = line.tail.get_mut(first) {
                piece.segment.inline = None;
            }
        }
    }

    /// The files of segments that a merge has replaced. Inline ones have none to delete.
    pub(super) fn files_of_replaced(&mut self, replaced: Vec<TailPiece>) -> Vec<Stored> {
        let mut files = Vec::new();
        for Segment { inline, stored, .. } in replaced.into_iter().map(|piece| piece.segment) {
            match inline {
                Some(_) => _ = self.names.remove(&stored.path),
                None => files.push(stored),
            }
        }
        files
    }
}
