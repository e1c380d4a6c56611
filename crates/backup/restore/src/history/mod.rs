//! What happened in the source, read from the archive: in terms of Milvus, or as changes of keys.
//!
//! ```text
//! last full snapshot before `since` ─▶ change log up to `until` ─▶ entries
//!                  where the change log breaks: next full snapshot ─▶ the gap, and the net changes within it
//! ```
//! The inserts and deletes of the row log are placed between the revisions by their times.

mod diff;
mod entry;
mod query;
mod rows;
#[cfg(test)]
mod tests;
mod write_runs;

use std::collections::BTreeSet;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use eyrie_archive::change::{Event, RevisionChanges};
use eyrie_archive::without_milvus::WithoutMilvus;
use eyrie_archive::{Archive, Result, prefetch};
use eyrie_catalog::catalog::Full;
use eyrie_catalog::record::Segment;
use eyrie_catalog::{Catalog, Revision, Timeline, UnixMillis};
use eyrie_milvus_formats::history::{Action, Deployments, MilvusEvent, Subject};
use eyrie_milvus_formats::ids::CollectionId;
use futures::{StreamExt, TryStreamExt};

pub use self::diff::{Difference, Differences, KeyDifferences, ObjectDifferences};
pub use self::entry::{EntryContent, HistoryEntry, KeyChange, Position};
use self::query::Bounds;
pub use self::query::{HistoryQuery, KeySelection, KindFilter};
use self::rows::{RowChange, RowHistory};
pub use self::write_runs::{WriteRun, WriteRuns};
use crate::limits::{HISTORY_FETCHES, HISTORY_NOT_UNDERSTOOD_MS};

/// Receives the entries, oldest first.
pub trait Sink: FnMut(HistoryEntry) + Send {}

impl<F: FnMut(HistoryEntry) + Send> Sink for F {}

/// Reads an archive's history, and continues when it has grown.
pub struct History {
    archive: Archive,
    query: HistoryQuery,
    bounds: Bounds,
    /// Everything up to here is reported.
    position: Option<Position>,
    milvus: Deployments,
    rows: RowHistory,
    /// The last report of a message that the agent did not understand.
    not_understood_ms: Option<UnixMillis>,
    has_milvus: bool,
    skippable: Option<WithoutMilvus>,
    /// The value of the one selected key.
    value: Option<Bytes>,
    /// The collections that had the selected name, so that they stay selected when they are renamed.
    selected: BTreeSet<CollectionId>,
}

impl History {
    /// Prepares a query.
    ///
    /// # Errors
    /// Its timeline does not exist, or it ends before it begins.
    pub fn new(archive: Archive, query: HistoryQuery, catalog: &Catalog) -> Result<Self> {
        let bounds = Bounds::of(&query, catalog)?;
        let milvus = Deployments::default();
        let selected = BTreeSet::new();
        Ok(Self {
            archive,
            query,
            bounds,
            position: None,
            milvus,
            rows: RowHistory::default(),
            not_understood_ms: None,
            has_milvus: false,
            skippable: None,
            value: None,
            selected,
        })
    }

    /// Whether the agent has understood every message of the reported time.
    pub fn has_all_writes(&self) -> bool {
        self.not_understood_ms.is_none()
    }

    /// Reports everything in the catalog that was not reported yet. After an error, it continues at the same place.
    ///
    /// # Errors
    /// A file is damaged or can't be decrypted, or the bucket failed.
    #[boxed]
    pub async fn advance(&mut self, catalog: &Catalog, sink: &mut dyn Sink) -> Result<()> {
        loop {
            if let Some(timeline) = self.position.and_then(|position| catalog.timeline(position.timeline))
                && self.replay(catalog, timeline, sink).await?
            {
                return Ok(());
            }
            let Some((timeline, full)) = self.next_full(catalog) else { return Ok(()) };
            self.continue_at(catalog, timeline, full, sink).await?;
        }
    }

    /// Continues at the next full snapshot, after a segment could not be read; `false` if there is none.
    ///
    /// # Errors
    /// As [`History::advance`].
    #[boxed]
    pub async fn skip_damage(&mut self, catalog: &Catalog, sink: &mut dyn Sink) -> Result<bool> {
        let Some((timeline, full)) = self.next_full(catalog) else { return Ok(false) };
        self.continue_at(catalog, timeline, full, sink).await.map(|()| true)
    }

    /// Replaces the access to the same archive, after its secrets have changed.
    pub fn set_archive(&mut self, archive: Archive) {
        self.archive = archive;
    }

    /// Names revisions that need not be read, unless a Milvus has appeared before them or keys are selected.
    pub fn may_skip(&mut self, revisions: Option<WithoutMilvus>) {
        self.skippable = if self.query.keys.is_none() { revisions } else { None };
    }

    /// Whether a Milvus was among the keys so far.
    pub fn has_milvus(&self) -> bool {
        self.has_milvus || !self.milvus.roots().is_empty()
    }

    /// The names of the collections at the last revision that was read, unless the selected collection is known.
    pub fn list_other_collections(&self) -> Vec<String> {
        if !self.selected.is_empty() {
            return Vec::new();
        }
        let Some(wanted) = &self.query.collection else { return Vec::new() };
        let all = self.milvus.collections();
        let is_known = all
            .iter()
            .any(|one| *wanted == one.name || *wanted == one.id || *wanted == format!("{}.{}", one.database, one.name));
        if is_known { Vec::new() } else { all.into_iter().map(|one| one.name).collect() }
    }

    /// Reads the change log that continues at the position. Returns whether nothing further is wanted.
    async fn replay(&mut self, catalog: &Catalog, timeline: &Timeline, sink: &mut dyn Sink) -> Result<bool> {
        let Some(Position { revision: from, .. }) = self.position else { return Ok(false) };
        let at = |revision, at_ms| Position { timeline: timeline.id, revision, at_ms };
        let mut wanted = Vec::<&Segment>::new();
        let mut is_beyond = false;
        let segments = timeline.chain_after(from).map(|piece| &piece.segment);
        for segment in segments.take_while(|segment| !catalog.is_damaged(&segment.stored.path)) {
            let last = at(segment.last, segment.last_at_ms);
            is_beyond = self.bounds.is_after(at(segment.first, segment.first_at_ms));
            let has_no_entries = (!self.needs_state() && self.bounds.is_before(last))
                || self.skippable.is_some_and(|known| known.contains(timeline.id, segment) && !self.has_milvus());
            if is_beyond {
                break;
            } else if wanted.is_empty() && has_no_entries {
                self.position = Some(last);
            } else {
                wanted.push(segment);
            }
        }
        let mut rest = &wanted[..];
        while !rest.is_empty() {
            let count = prefetch::count_prefetchable(rest.iter().map(|segment| &segment.stored));
            let (segments, later) = rest.split_at(count);
            self.replay_segments(timeline, from, segments, sink).await?;
            rest = later;
        }

        // writes after the last revision that was read; later ones may be of a collection that it does not have yet
        if let Some(now) = self.position {
            let next_ms = timeline.chain_after(now.revision).next().map(|piece| piece.segment.first_at_ms);
            let is_known = timeline.rows.logs.last().is_some_and(|log| log.mark.needs <= now.revision);
            let end_ms = next_ms.unwrap_or(if is_known { UnixMillis(i64::MAX) } else { now.at_ms });
            self.read_rows(timeline, end_ms, end_ms).await?;
            self.report_rows(timeline, end_ms, sink);
        }
        Ok(is_beyond || self.position.is_some_and(|now| self.bounds.is_after(now)))
    }

    /// Reports the revisions after `from` of consecutive segments, whose small files are downloaded together.
    async fn replay_segments(
        &mut self,
        timeline: &Timeline,
        from: Revision,
        segments: &[&Segment],
        sink: &mut dyn Sink,
    ) -> Result<()> {
        let files = segments.iter().filter(|one| one.inline.is_none()).map(|one| one.stored.clone()).collect();
        let files = self.archive.hold_as_read().await.prefetch(files).await;
        let ahead_ms = segments.iter().map(|one| one.last_at_ms).max().unwrap_or_default();

        let fetches: Vec<_> = segments.iter().copied().map(|one| files.read_segment(one)).collect();
        let mut fetched = futures::stream::iter(fetches).buffered(HISTORY_FETCHES);
        while let Some(segment) = fetched.try_next().await? {
            let received = segment.revisions.iter().map(|changes| changes.received_at.0);
            self.read_rows(timeline, UnixMillis(received.max().unwrap_or_default()), ahead_ms).await?;
            for changes in segment.revisions.iter().filter(|changes| changes.revision.0 > from.0) {
                let now = Position { timeline: timeline.id, revision: changes.revision, at_ms: changes.received_at };
                self.report_rows(timeline, now.at_ms, sink);
                self.apply(timeline, now, changes, sink);
            }
        }
        Ok(())
    }

    /// As [`RowHistory::read_until`], if rows are wanted.
    async fn read_rows(&mut self, timeline: &Timeline, until_ms: UnixMillis, ahead_ms: UnixMillis) -> Result<()> {
        let kinds = &self.query.kinds;
        let is_wanted = |action: Action| kinds.is_empty() || kinds.iter().any(|kind| kind.has(["rows", action.name()]));
        let has_wanted = [Action::Inserted, Action::Deleted, Action::Upserted].into_iter().any(is_wanted);
        if self.query.keys.is_some() || !has_wanted {
            return Ok(());
        }
        let files = self.archive.hold_as_read().await;
        self.rows.read_until(&files, timeline, until_ms, ahead_ms).await
    }

    /// Reports the inserts and deletes before a time, with the revision that was the newest then.
    fn report_rows(&mut self, timeline: &Timeline, before_ms: UnixMillis, sink: &mut dyn Sink) {
        let Some(position) = self.position else { return };
        for (at_ms, change) in self.rows.take_before(before_ms) {
            let now = Position { at_ms, ..position };
            if self.bounds.is_before(now) || self.bounds.is_after(now) {
                continue;
            }
            let what = match change {
                RowChange::NotUnderstood => {
                    if self.not_understood_ms.is_some_and(|last| at_ms.since(last) < HISTORY_NOT_UNDERSTOOD_MS) {
                        continue;
                    }
                    self.not_understood_ms = Some(at_ms);
                    let detail = "writes of the next hour may be missing here: the agent has not understood all of \
                                  Milvus's messages";
                    EntryContent::Interruption { kind: "gap", action: "found", detail: detail.into() }
                }
                RowChange::Unknown { cause } => {
                    EntryContent::Interruption { kind: "gap", action: "found", detail: cause }
                }
                RowChange::Rows { collection, action, rows } => {
                    let event =
                        self.milvus.row_event(&timeline.source.milvus_roots, collection, action, rows.cast_signed());
                    let Some(event) = event else { continue };
                    EntryContent::Milvus(event)
                }
            };
            if self.is_selected(&what) {
                sink(HistoryEntry {
                    before_ms: Some(UnixMillis(at_ms.0 - 1)),
                    ..HistoryEntry::new(now, None, true, what)
                });
            }
        }
    }

    fn apply(&mut self, timeline: &Timeline, now: Position, changes: &RevisionChanges, sink: &mut dyn Sink) {
        self.position = Some(now);
        let pairs = changes.events.iter().map(|event| (event.key(), event.value()));
        let found: Vec<EntryContent> = match &self.query.keys {
            Some(keys) => {
                let pairs = pairs.filter(|(key, _)| keys.has(key)).inspect(|(_, value)| self.value = value.cloned());
                pairs.map(|(key, value)| EntryContent::Key(KeyChange::new(key, value))).collect()
            }
            None => {
                let pairs: Vec<_> = pairs.map(|(key, value)| (&**key, value.map(|value| &**value))).collect();
                let events = self.milvus.apply(now.revision.0, now.at_ms.0, &pairs).into_iter();
                events
                    .map(|event| EntryContent::Milvus(relabel_flushed_deletes(event, timeline, now.revision)))
                    .collect()
            }
        };
        for what in found {
            let first = what.in_milvus().and_then(|event| event.first_revision).map_or(now.revision, Revision);
            if self.is_selected(&what) && !self.bounds.is_before(now) && !self.bounds.is_after(now) {
                sink(HistoryEntry::new(now, Some(first.before()), true, what));
            }
        }
    }

    /// The full snapshot to begin with, or the first one after the position.
    fn next_full<'c>(&self, catalog: &'c Catalog) -> Option<(&'c Timeline, &'c Full)> {
        let timelines = catalog.timelines().filter(|timeline| self.query.timeline.is_none_or(|id| id == timeline.id));
        let all = timelines.flat_map(|timeline| timeline.fulls.values().map(move |full| (timeline, full)));
        let all: Vec<_> = all.filter(|(_, full)| !catalog.is_damaged(&full.taken.stored.path)).collect();
        let found = match self.position {
            Some(now) => all.iter().find(|(of, full)| (of.id, full.taken.revision) > (now.timeline, now.revision)),
            None => all.iter().rfind(|(of, full)| self.bounds.is_before(Position::of(of, full))).or(all.first()),
        };
        found.copied()
    }

    /// Reads a full snapshot, and reports how the history got there.
    async fn continue_at(
        &mut self,
        catalog: &Catalog,
        timeline: &Timeline,
        full: &Full,
        sink: &mut dyn Sink,
    ) -> Result<()> {
        let now = Position::of(timeline, full);
        let mut found = if self.needs_state() { self.load(full).await? } else { Vec::new() };
        self.rows.begin(timeline.id, self.bounds.since_ms().map_or(now.at_ms, |since_ms| since_ms.max(now.at_ms)));
        let last = self.position.replace(now);
        let before = last.filter(|last| last.timeline == timeline.id);
        match before {
            Some(before) => {
                let cause = catalog.cause_of(timeline, before.revision.next(), Some(now.revision));
                found.insert(0, EntryContent::gap(before, now, &cause));
            }
            None if self.bounds.is_after(now) => return Ok(()),
            None => {
                found.retain(|what| what.in_milvus().is_none());
                found.splice(..0, last.map(|_| EntryContent::restore(timeline)));
            }
        }
        for what in found {
            if self.is_selected(&what) && !self.bounds.is_before(now) {
                sink(HistoryEntry::new(now, before.map(|before| before.revision), false, what));
            }
        }
        Ok(())
    }

    /// Replaces the state by that of a full snapshot, and returns the differences.
    async fn load(&mut self, full: &Full) -> Result<Vec<EntryContent>> {
        let files = self.archive.hold_as_read().await;
        if let Some(KeySelection::Key(key)) = &self.query.keys {
            let mut value = None;
            files.read_snapshot(&full.taken).await?.visit(|event| {
                if event.key() == key {
                    value = event.value().cloned();
                }
            })?;
            let change = (value != self.value).then(|| EntryContent::Key(KeyChange::new(key, value.as_ref())));
            self.value = value;
            return Ok(change.into_iter().collect());
        }
        let mut milvus = Deployments::default();
        if !full.taken.is_without_milvus() {
            let snapshot = files.read_snapshot(&full.taken).await?;
            snapshot.visit(|event| match event {
                Event::Put { key, value, create_revision, .. } => {
                    milvus.load_created((key, Some(value)), create_revision.0)
                }
                Event::Delete { key } => milvus.load((key, None)),
            })?;
        }
        let differences = self.milvus.differences(&milvus);
        (self.has_milvus, self.milvus) = (self.has_milvus(), milvus);
        Ok(differences.into_iter().map(EntryContent::Milvus).collect())
    }

    /// Whether entries depend on earlier revisions, so that reading must begin with a full snapshot.
    fn needs_state(&self) -> bool {
        !matches!(self.query.keys, Some(KeySelection::Prefix(_)))
    }

    fn is_selected(&mut self, what: &EntryContent) -> bool {
        let is_small = |event: &MilvusEvent| {
            event.kind == Subject::Rows && event.rows.unwrap_or(0).unsigned_abs() < self.query.min_rows
        };
        !what.in_milvus().is_some_and(is_small)
            && what.in_milvus().is_none_or(|event| self.is_of_selection(event))
            && (self.query.kinds.is_empty() || self.query.kinds.iter().any(|kind| kind.has(what.names())))
    }

    fn is_of_selection(&mut self, event: &MilvusEvent) -> bool {
        if self.query.root.as_ref().is_some_and(|root| eyrie_milvus_formats::find_root([&*event.root], root).is_none())
        {
            return false;
        }
        let Some(name) = &self.query.collection else { return true };
        if event.is_of(name) || event.renamed_from.as_ref() == Some(name) {
            self.selected.extend(event.collection_id);
        }
        event.collection_id.is_some_and(|id| self.selected.contains(&id))
    }
}

/// The keys show deletes when Milvus flushes them. Where the row log has shown them already, they count as a flush.
fn relabel_flushed_deletes(event: MilvusEvent, timeline: &Timeline, revision: Revision) -> MilvusEvent {
    let is_logged = timeline.rows.logs.iter().any(|log| (log.start.from..=log.mark.revision).contains(&revision));
    match (event.kind, event.action) {
        (Subject::Rows, Action::Deleted) if is_logged => {
            MilvusEvent { action: Action::Flushed, detail: "earlier deletes".into(), ..event }
        }
        _ => event,
    }
}
