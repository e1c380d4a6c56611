//! What a restore does if the user names no point in time. The planner of a restore and the assessment both ask here.

use crate::{
    catalog::{Catalog, Timeline},
    ids::Revision,
    loss::{LostData, SourceLoss},
    spans::MissingData,
    verdict::Completeness,
};

/// The choice of a restore without `--at`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DefaultRestore {
    /// The newest revision that has everything that the restore needs.
    Revision(Revision),
    /// The last point in time before the store lost all collections.
    BeforeLoss {
        loss: SourceLoss,
        /// Whether the last point before the loss has all its objects.
        is_complete: bool,
    },
    /// The user must choose.
    Refused(Refusal),
}

/// Why a restore has no default.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// No revision of the timeline has everything that the restore needs.
    NoPoint,
    /// The newest point in time follows a large loss, which may be intended.
    Loss(SourceLoss),
    /// The newest complete revision has less than half of the collections of the newest one.
    FewCollections {
        /// The newest complete revision.
        complete: Revision,
        /// The store's number of collections.
        has: u64,
        /// The number at the newest revision.
        newest_has: u64,
    },
}

/// What a restore without `--at` asks for.
#[derive(Debug, Clone, Copy)]
pub struct DefaultRequest<'a> {
    /// The timeline, if the user has named one.
    pub timeline: Option<&'a Timeline>,
    /// Whether all objects are needed.
    pub needs_objects: bool,
    /// Whether a large loss at the source is accepted in advance.
    pub accepts_loss: bool,
}

impl Catalog {
    /// The choice of a restore without `--at`.
    pub fn default_restore(&self, request: DefaultRequest<'_>) -> DefaultRestore {
        let line = request.timeline.unwrap_or_else(|| self.current());
        let loss = if request.accepts_loss { None } else { self.source_loss() };
        self.choose_default(request, loss.as_ref(), self.newest_restorable(line))
    }

    /// Like `default_restore`, given the loss that counts, and the timeline's newest complete revision.
    pub(crate) fn choose_default(
        &self,
        request: DefaultRequest<'_>,
        loss: Option<&SourceLoss>,
        complete: Option<Revision>,
    ) -> DefaultRestore {
        if let (None, Some(loss)) = (request.timeline, loss)
            && loss.is_lost_store()
        {
            return DefaultRestore::BeforeLoss { loss: loss.clone(), is_complete: self.is_complete_before(loss) };
        }

        let line = request.timeline.unwrap_or_else(|| self.current());
        let Some(with_metadata) = self.runs(line).last().map(|run| run.to) else {
            return DefaultRestore::Refused(Refusal::NoPoint);
        };
        if let Some(loss) = loss.filter(|loss| !loss.is_clean_up() && loss.affects(line, with_metadata)) {
            return DefaultRestore::Refused(Refusal::Loss(loss.clone()));
        }
        if !request.needs_objects || self.lacks_only_index(line, with_metadata) {
            return DefaultRestore::Revision(with_metadata);
        }
        let Some(complete) = complete else { return DefaultRestore::Refused(Refusal::NoPoint) };

        let newest = line.newest_revision().unwrap_or(complete);
        if newest > complete
            && let (Some(has), Some(newest_has)) = (line.collections_at(complete), line.collections_at(newest))
            && newest_has > has.saturating_mul(2)
            && self.verdict(line, newest).state == Completeness::ObjectsMissing
        {
            return DefaultRestore::Refused(Refusal::FewCollections { complete, has, newest_has });
        }
        DefaultRestore::Revision(complete)
    }

    /// Whether the point in time before a loss has all its objects.
    pub fn is_complete_before(&self, loss: &SourceLoss) -> bool {
        self.timeline(loss.timeline).is_some_and(|line| self.verdict(line, loss.revision).is_restorable())
    }

    /// Whether a revision's objects were all copied, but their index is damaged. A restore then rebuilds the index from
    /// the stored files, and checks that no object is missing.
    pub fn lacks_only_index(&self, line: &Timeline, revision: Revision) -> bool {
        line.mirrored_to >= Some(revision)
            && matches!(self.lack(line, revision), Some(MissingData::DamagedIndex { .. }))
    }
}

impl SourceLoss {
    /// Whether a revision has suffered this loss.
    pub fn affects(&self, line: &Timeline, revision: Revision) -> bool {
        if (line.id, revision) <= (self.timeline, self.revision) {
            return false;
        }
        match self.what {
            LostData::Collections { had, .. } => line.collections_at(revision).is_none_or(|has| has * 2 < had),
            LostData::OtherCollections | LostData::Milvus | LostData::Keys { .. } => line.id != self.timeline,
        }
    }
}

impl Timeline {
    fn collections_at(&self, revision: Revision) -> Option<u64> {
        self.summary_at(revision).map(|known| known.summary.collections)
    }
}
