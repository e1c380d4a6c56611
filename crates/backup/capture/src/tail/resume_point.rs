//! Reads the state of the source at which a run continues an earlier one.

use eyrie_archive::Result;
use eyrie_archive::change::Event;
use eyrie_catalog::{Revision, Timeline};
use eyrie_milvus_formats::census::Census;
use eyrie_milvus_formats::object::is_written_again;
use eyrie_milvus_formats::{References, RootFinder, Roots};
use eyrie_paged::PagedMap;

use crate::objects::milvus::apply;
use crate::objects::tracker::History;
use crate::snapshot::BackupJob;

/// What the source had at the revision from which a run follows it.
#[derive(Default)]
pub(super) struct SourceState {
    /// The revision. Later ones up to the end of the change log are read again, for their objects.
    pub(super) revision: Revision,
    /// Whether all earlier revisions were tracked.
    pub(super) history: History,
    /// The references of the Milvus instances whose objects the timeline archives.
    pub(super) references: Vec<References>,
    /// For names that Milvus writes again: the last revision at which a key that references them was written.
    pub(super) written_at: PagedMap<String, Revision>,
    pub(super) census: Census,
    /// The Milvus instances that have keys.
    pub(super) roots: Vec<Roots>,
}

impl SourceState {
    /// Reads the state at the last revision whose objects are all copied, or else at `head`, the end of the change log.
    /// `None` if the source has neither: it was compacted, restored or replaced.
    pub(super) async fn read(backup: &BackupJob, timeline: &Timeline, head: Revision) -> Result<Option<Self>> {
        if backup.milvus.is_none() {
            // without a Milvus, no key matters
            let has_no_milvus = timeline.summary_at(head).is_some_and(|known| known.summary.collections == 0);
            if has_no_milvus {
                return Ok(Some(Self::empty(head, Vec::new())));
            }
            return Self::read_at(backup, timeline, head).await;
        }

        let oldest_full = timeline.fulls.values().map(|full| full.taken.revision).min();
        let copied_to = timeline.mirrored_to.or(oldest_full).unwrap_or(head).min(head);
        let state = Self::read_at(backup, timeline, copied_to).await?;
        if state.is_some() || copied_to == head {
            return Ok(state);
        }
        let state = Self::read_at(backup, timeline, head).await?;
        Ok(state.map(|state| Self { history: History::AfterGap, ..state }))
    }

    fn empty(revision: Revision, references: Vec<References>) -> Self {
        Self { revision, references, ..Self::default() }
    }

    async fn read_at(backup: &BackupJob, timeline: &Timeline, revision: Revision) -> Result<Option<Self>> {
        let expected = backup.milvus.as_ref().map(|milvus| milvus.empty(&timeline.source.milvus_roots));
        let Some(state) = Self::empty(revision, expected.unwrap_or_default()).load(backup).await? else {
            return Ok(None);
        };

        // the catalog has the root path only, and Milvus may be set to use another folder below it
        let found = |references: &References| {
            let roots = state.roots.iter().find(|roots| roots.root == references.roots().root);
            References::new(roots.unwrap_or(references.roots()).clone(), references.objects_at().clone())
        };
        let corrected: Vec<References> = state.references.iter().map(found).collect();
        if corrected.iter().zip(&state.references).all(|(one, other)| one.roots().meta == other.roots().meta) {
            return Ok(Some(state));
        }
        Self::empty(revision, corrected).load(backup).await
    }

    async fn load(mut self, backup: &BackupJob) -> Result<Option<Self>> {
        let mut finder = RootFinder::default();
        let revision = self.revision;
        let visit = |event: Event, modified: eyrie_state::Revision| {
            finder.see(event.key());
            event.apply_to(&mut self.census);
            let added = self.references.iter_mut().flat_map(|references| apply(references, &event).added);
            for object in added.filter(|object| is_written_again(&object.path)) {
                self.written_at.insert(object.path, modified);
            }
        };
        let exists = backup.source.keys_at(revision, visit).await?;
        self.roots = finder.roots();
        Ok(exists.then_some(self))
    }
}
