//! Which objects may be compared by their proofs, and which have none.

use eyrie_milvus_formats::object::is_written_again;

use super::{Content, ObjectTracker};
use crate::limits::{PIECE_OBJECTS_MAX, PROVING_BATCH_BYTES};

impl ObjectTracker {
    /// The archived content of a name, unless it is damaged, doubtful, or not what keys with this size mean.
    pub(crate) fn usable_content(&self, path: &str, stated_len: Option<u64>) -> Option<Content> {
        self.content(path).filter(|content| content.fits(path, stated_len))
    }

    /// Whether every listing since the start of this tracker has the write that a pending object needs. Milvus writes
    /// an object before its key.
    pub(crate) fn was_written_before_start(&self, path: &str) -> bool {
        let is_untouched =
            self.open.read(path, |open| open.named_at.max(open.since) <= self.began_at && open.misses == 0);
        is_untouched == Some(true) && !is_written_again(path) && !self.unexplained.contains(path)
    }

    /// The number of paths in the index.
    pub(crate) fn recorded_count(&self) -> usize {
        self.recorded.len()
    }

    /// The objects in use without a proof, among some paths from `from` on; and the path at which to continue.
    pub(crate) fn find_unproven(&self, from: &str) -> (Vec<(String, Content)>, Option<String>) {
        let mut unproven = Vec::new();
        let mut bytes = 0;
        for (seen, (path, known)) in self.recorded.iter_from(from).enumerate() {
            if seen >= PIECE_OBJECTS_MAX || bytes >= PROVING_BATCH_BYTES {
                return (unproven, Some(path));
            }
            if known.is_used
                && let Some(content) = known.content.filter(|content| content.proof.is_none())
            {
                bytes += content.len;
                unproven.push((path, content));
            }
        }
        (unproven, None)
    }
}
