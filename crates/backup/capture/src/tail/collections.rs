//! Follows Milvus's collections for the records of the change log, and notices a Milvus that appears.

use std::collections::{BTreeMap, BTreeSet};

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use eyrie_archive::Result;
use eyrie_archive::change::{Event, RevisionChanges};
use eyrie_archive::config::Config;
use eyrie_catalog::limits::COLLECTIONS_NAMED_MAX;
use eyrie_catalog::record::{CollectionPeak, Decrease, MilvusSummary, SegmentFault, Unnamed};
use eyrie_catalog::{RecordBody, Revision, TimelineId};
use eyrie_milvus_formats::census::{Census, WriteState};
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_milvus_formats::wal::{is_beyond_log, is_collection};
use eyrie_milvus_formats::{Layout, RootFinder, Roots};
use eyrie_source::etcd::Source;

use super::run::Run;
use super::segment_faults::{describe_doubled, describe_shrunk};
use crate::limits::ROWS_CREATED_MAX;

/// The collections at the newest received revision.
#[derive(Debug, Default)]
pub(super) struct Collections {
    pub(super) census: Census,
    pub(super) revision: Revision,
    /// No later revision has changed what the messages of the queue cannot replace.
    pub(super) beyond_log_at: Revision,
    /// Keys and first values of new collections, for the row log.
    pub(super) created: BTreeMap<Bytes, Bytes>,
    /// Decreases of their number that no record has yet.
    peaks: Vec<CollectionPeak>,
    /// The collections whose keys were deleted without a drop, and whether Milvus has written to each since.
    deleted: BTreeMap<CollectionId, bool>,
    /// Faults of segments, and their ends, which no record may have yet.
    pub(super) faults: Vec<SegmentFault>,
    finder: RootFinder,
    /// The last revision at which a Milvus appeared that no full snapshot has yet.
    pub(super) appeared_at: Option<Revision>,
}

/// The collections whose objects are archived, at one revision.
#[derive(Debug)]
pub struct CollectionWrites {
    pub(crate) timeline: TimelineId,
    pub(crate) revision: Revision,
    /// The source has confirmed in this run that it had nothing newer. A busy one never does.
    pub has_caught_up: bool,
    /// The state of each collection.
    pub states: Vec<WriteState>,
}

impl CollectionWrites {
    /// Reads all keys of the source, for a command that does not follow it. `timeline` is the archive's current one.
    ///
    /// # Errors
    /// The source cannot be read.
    #[boxed]
    pub(crate) async fn read(config: &Config, timeline: TimelineId) -> Result<Self> {
        let keys = Source::connect(&config.source()?).await?.read_key_space().await?;
        let mut census = Census::default();
        keys.iter().for_each(|(key, value)| census.put(key, value));

        let is_archived =
            |roots: &Roots| config.milvus.is_some() && config.milvus_root().is_none_or(|root| root == roots.root);
        let instances = Layout::detect(keys.iter()).into_iter().map(|layout| layout.roots).filter(is_archived);
        let states = instances.flat_map(|roots| census.write_states(&roots)).collect();
        Ok(Self { timeline, revision: keys.revision, has_caught_up: true, states })
    }
}

impl Collections {
    pub(super) fn new(census: Census, revision: Revision) -> Self {
        let faults = census.list_doubled_segments().map(|found| describe_doubled(found, None)).collect();
        Self { census, revision, beyond_log_at: revision, faults, ..Self::default() }
    }

    /// Applies the next revision. Returns all Milvus instances that were seen, if this one is the first to show one.
    fn follow(&mut self, changes: &RevisionChanges) -> Vec<Roots> {
        let collections = self.census.count_in_service();
        let instances = self.finder.count();
        let doubled = changes.events.iter().filter_map(|event| match event {
            Event::Put { key, value, version, .. } => self.census.doubled_by(key, value, *version == 1),
            Event::Delete { .. } => None,
        });
        self.faults.extend(doubled.map(|found| describe_doubled(found, Some(changes.revision.before()))));
        let shrunk = changes.events.iter().filter_map(|event| self.census.shrunk_by(event.key(), event.value()?));
        self.faults.extend(shrunk.map(|found| describe_shrunk(found, changes.revision.before())));

        let mut deleted = Vec::new();
        for event in &changes.events {
            if event.value().is_none() {
                deleted.extend(self.census.named_by(event.key()));
            }
            event.apply_to(&mut self.census);
            let Some(value) = event.value() else { continue };
            if !self.deleted.is_empty()
                && let Some(id) = Census::written_by(event.key(), value)
            {
                self.deleted.entry(id).and_modify(|is_written| *is_written = true);
            }
            self.finder.see(event.key());
            if is_collection(event.key()) && self.created.len() < ROWS_CREATED_MAX {
                self.created.entry(event.key().to_vec().into()).or_insert_with(|| value.to_vec().into());
            }
        }

        // a collection that moves to another database has a new key
        deleted.retain(|id| self.census.name(*id).is_none());
        self.deleted.extend(deleted.iter().take(COLLECTIONS_NAMED_MAX).map(|id| (*id, false)));

        self.revision = changes.revision;
        if changes.events.iter().any(|event| is_beyond_log(event.key())) {
            self.beyond_log_at = self.revision;
        }
        if self.census.count_in_service() < collections {
            let cause = Some(if deleted.is_empty() { Decrease::Dropped } else { Decrease::Deleted });
            let ended_at_ms = Some(changes.received_at);
            self.peaks.push(CollectionPeak {
                revision: self.revision.before(),
                collections,
                cause,
                ended_at_ms,
                quiet_since_ms: None,
            });
        }
        if self.finder.count() > instances { self.finder.roots() } else { Vec::new() }
    }

    /// The peaks that the segment from `first` to `last` ends.
    fn take_peaks(&mut self, first: Revision, last: Revision) -> Vec<CollectionPeak> {
        let mut peaks = Vec::new();
        for peak in self.peaks.extract_if(.., |peak| peak.revision < last).filter(|peak| peak.revision.next() >= first)
        {
            peak.add_to(&mut peaks);
        }
        peaks.truncate(eyrie_catalog::limits::NAMED_MAX);
        peaks
    }

    /// A full snapshot has shown which instances there are: watches for further ones.
    pub(super) fn forget_appeared(&mut self) {
        self.appeared_at = None;
        self.finder = RootFinder::default();
    }
}

impl Run<'_> {
    /// Follows the collections. A Milvus whose objects must be archived, and are not, requests a full snapshot.
    pub(super) fn follow_collections(&mut self, changes: &RevisionChanges) {
        let seen = self.collections.follow(changes);
        self.find_mended_segments(changes);
        self.rows.note_flushes(changes);
        let (Some(mirror), Some(milvus)) = (&mut self.mirror, &self.backup.milvus) else { return };
        let tracked = mirror.tracker().references();
        let Some(new) = seen.iter().find(|roots| milvus.is_untracked(roots, tracked)) else { return };

        let revision = changes.revision;
        mirror.tracker().note_untracked(&new.root, revision);
        self.collections.appeared_at = Some(revision);
        self.full_wanted = true;
    }

    /// Records the collections that Milvus serves without their keys, if they have changed.
    pub(super) async fn record_unnamed(&mut self) -> Result<()> {
        let recorded = &self.writer.catalog().current().unnamed;
        if !self.anchored || self.is_state_unknown || recorded.is_empty() && self.collections.deleted.is_empty() {
            return Ok(());
        }

        let Collections { census, deleted, .. } = &mut self.collections;
        let written = deleted.extract_if(.., |_, is_written| *is_written).map(|(id, _)| id.0);
        let all: BTreeSet<i64> = written.chain(recorded.iter().copied()).collect();
        let unnamed = all.into_iter().filter(|id| census.name(CollectionId(*id)).is_none());
        let collections: Vec<i64> = unnamed.take(COLLECTIONS_NAMED_MAX).collect();
        if collections == *recorded {
            return Ok(());
        }
        self.writer.append(RecordBody::Unnamed(Unnamed { collections })).await
    }

    /// `None` while the source is not followed. For `take`, also until its full snapshot is reached: earlier revisions
    /// may be older than the command.
    pub(super) fn collection_writes(&mut self) -> Option<CollectionWrites> {
        let revision = self.collections.revision;
        let is_recent = self.goal.is_none() || self.done.fulls.last().is_some_and(|full| *full <= revision.0);
        if !is_recent || !self.anchored || self.is_state_unknown || self.unresponsive.is_failing() {
            return None;
        }

        let instances = self.mirror.as_mut()?.tracker().references();
        let states = instances.iter().flat_map(|instance| self.collections.census.write_states(instance.roots()));
        Some(CollectionWrites {
            timeline: self.writer.catalog().current().id,
            revision,
            has_caught_up: self.up_to_date.is_some(),
            states: states.collect(),
        })
    }

    /// What the record of a segment says about collections. They are known only at the newest received revision.
    pub(super) fn describe_collections(
        &mut self,
        first: Revision,
        last: Revision,
    ) -> (Option<MilvusSummary>, Vec<CollectionPeak>) {
        let summary = (self.collections.revision == last).then(|| self.backup.summarize(&self.collections.census));
        (summary, self.collections.take_peaks(first, last))
    }
}
