//! Revisions that have no keys of a Milvus, so that the history of a plain etcd need not read them.

use eyrie_catalog::record::Segment;
use eyrie_catalog::{Revision, TimelineId};
use eyrie_milvus_formats::RootFinder;

use crate::change::RevisionChanges;

/// Consecutive revisions in which no Milvus appears.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WithoutMilvus {
    timeline: TimelineId,
    first: Revision,
    last: Revision,
}

impl WithoutMilvus {
    /// `None` if a Milvus appears in these revisions.
    pub fn of(timeline: TimelineId, revisions: &[RevisionChanges]) -> Option<Self> {
        let mut finder = RootFinder::default();
        revisions.iter().flat_map(|changes| &changes.events).for_each(|event| finder.see(event.key()));
        let [first, last] = [revisions.first()?, revisions.last()?].map(|changes| changes.revision);
        (finder.count() == 0).then_some(Self { timeline, first, last })
    }

    /// Includes the earlier revisions, if these continue them.
    pub fn after(self, earlier: Option<Self>) -> Self {
        let earlier = earlier.filter(|earlier| (earlier.timeline, earlier.last.next()) == (self.timeline, self.first));
        Self { first: earlier.unwrap_or(self).first, ..self }
    }

    /// Whether the revisions include all revisions of a segment.
    pub fn contains(self, timeline: TimelineId, segment: &Segment) -> bool {
        self.timeline == timeline && self.first <= segment.first && segment.last <= self.last
    }
}
