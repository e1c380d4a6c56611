//! Remembers how far a row log has claimed to be complete, so that it can withdraw what Milvus contradicts. Pure.

use eyrie_catalog::record::RowMark;
use eyrie_catalog::{Revision, UnixMillis};

/// Beyond this number, every second claim of the older half is forgotten.
const CLAIMS_MAX: usize = 4096;

/// Times with the source's revision at each, oldest first.
#[derive(Debug)]
pub(super) struct Claims(Vec<(UnixMillis, Revision)>);

impl Claims {
    /// For a log that serves the revisions from this one on.
    pub(super) fn new(from: Revision) -> Self {
        Self(vec![(UnixMillis(0), from.before())])
    }

    pub(super) fn add(&mut self, until_ms: UnixMillis, revision: Revision) {
        if self.0.last().is_none_or(|(_, last)| *last < revision) {
            self.0.push((until_ms, revision));
        }
        if self.0.len() > CLAIMS_MAX {
            let newer = self.0.split_off(CLAIMS_MAX / 2);
            self.0 = self.0.iter().copied().step_by(2).chain(newer).collect();
        }
    }

    /// Sets a mark back, so that it promises no write after this time.
    pub(super) fn withdraw(&mut self, mark: &mut RowMark, after_ms: UnixMillis) {
        self.0.retain(|(until_ms, _)| *until_ms <= after_ms);
        mark.until_ms = mark.until_ms.min(after_ms);
        mark.revision = self.0.last().map_or(mark.revision, |(_, revision)| mark.revision.min(*revision));
    }
}
