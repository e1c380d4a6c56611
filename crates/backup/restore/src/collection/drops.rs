//! Finds in the history when the selection was last dropped or truncated.
//!
//! The search begins at the newest full snapshot and goes back in growing steps, so that its cost depends on the age of
//! the drop, and not on that of the archive.

use std::collections::BTreeSet;

use eyrie_catalog::{PointInTime, Revision, Timeline, TimelineId, UnixMillis};
use eyrie_milvus_formats::history::{Action, MilvusEvent, Subject};
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_formats::wal::is_collection;
use eyrie_milvus_logical::restore::staged::StagedCollection;

use eyrie_archive::Result;

use super::point::{Reader, Wanted};
use crate::history::{History, HistoryEntry, HistoryQuery};
use crate::limits::DROP_SERIES_PAUSE_MS;

/// The drop of a collection or a partition, or a truncate.
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FoundDrop {
    /// The `etcd.rootPath` of its Milvus.
    pub(super) root: String,
    pub(super) id: CollectionId,
    pub(super) name: CollectionName,
    pub(super) timeline: TimelineId,
    /// The last revision without any part of the drop.
    pub(super) before: Revision,
    /// The revision that marks it as dropped, and when that was received. Writes were possible until then.
    pub(super) revision: Revision,
    pub(super) at_ms: UnixMillis,
    /// A later point in time than `before`, if [the row log may have writes](HistoryEntry::last_time_before_drop) between the two.
    pub(super) last_time_before: Option<UnixMillis>,
    /// Whether Milvus has dropped indexes or segments between `before` and `revision`.
    pub(super) has_earlier_removals: bool,
    /// Whether only a partition was dropped.
    pub(super) is_partition: bool,
    /// Whether the collection has lost only its rows.
    pub(super) is_truncate: bool,
    /// Whether Milvus has recorded where it begins.
    pub(super) is_task: bool,
    /// False if it happened in a gap of the change log.
    pub(super) is_exact: bool,
    pub(super) rows: i64,
    /// Aliases that were dropped shortly before. Newer releases of Milvus require that.
    pub(super) aliases: Vec<String>,
}

/// What the history says about the selection.
#[derive(Debug, Default)]
pub(super) struct Drops {
    /// The drops to undo, newest first.
    pub(super) last: Vec<FoundDrop>,
    /// Earlier drops that the search has seen, newest first.
    pub(super) earlier: Vec<FoundDrop>,
    /// Whether the newest point in time may have the selection again.
    pub(super) may_exist_again: bool,
}

impl Reader<'_> {
    /// Searches one timeline, or all from the newest on. The drops of the `ignored` collections do not count, but those
    /// of their partitions do.
    pub(super) async fn search_drops(&self, timeline: Option<TimelineId>, ignored: &[CollectionId]) -> Result<Drops> {
        let lines = self.catalog.timelines().rev().filter(|line| timeline.is_none_or(|id| id == line.id));
        for (age, line) in lines.enumerate() {
            let drops = self.search_timeline(line, ignored).await?;
            if !drops.last.is_empty() {
                return Ok(Drops { may_exist_again: drops.may_exist_again || age > 0, ..drops });
            }
        }
        Ok(Drops { may_exist_again: true, ..Drops::default() })
    }

    /// The drop of the wanted collection for which `history` names this revision. Clients could write until the drop ended,
    /// so the revision stands for the state with those writes.
    pub(super) async fn find_drop_after(
        &self,
        at: PointInTime,
        timeline: Option<TimelineId>,
    ) -> Result<Option<FoundDrop>> {
        let (PointInTime::Revision(revision), Some(_)) = (at, &self.wanted.collection) else { return Ok(None) };
        let line = self.catalog.required_timeline(timeline.unwrap_or(self.catalog.current().id))?;
        let Some(at_ms) = self.catalog.verdict(line, revision).at_ms else { return Ok(None) };

        let next_ms = line.current_until(revision).unwrap_or(at_ms);
        let until = PointInTime::Time(UnixMillis(next_ms.0.saturating_add_unsigned(DROP_SERIES_PAUSE_MS)));
        // The restore itself reports a revision that cannot be read, and needs no later file.
        let Ok(drops) = self.read_drops(line, (Some(revision), Some(until)), &[]).await else { return Ok(None) };
        Ok(drops.last.into_iter().chain(drops.earlier).find(|drop| drop.before == revision && drop.is_exact))
    }

    /// Whether the key of the collection was deleted. Milvus marks a collection as dropped before it does that.
    pub(super) async fn is_deletion(&self, drop: &FoundDrop) -> Result<bool> {
        let Self { archive, catalog, .. } = self;
        let line = catalog.required_timeline(drop.timeline)?;
        if drop.is_partition {
            return Ok(false);
        }
        let Some(piece) = line.chain_after(drop.revision.before()).next() else { return Ok(false) };
        let segment = archive.hold_as_read().await.read_segment(&piece.segment).await?;

        let suffix = format!("/{}", drop.id);
        let changes = segment.revisions.iter().filter(|changes| changes.revision == drop.revision);
        let mut deleted = changes.flat_map(|changes| &changes.events).filter(|event| event.value().is_none());
        Ok(deleted.any(|event| is_collection(event.key()) && event.key().ends_with(suffix.as_bytes())))
    }

    async fn read_drops(
        &self,
        line: &Timeline,
        (after, until): (Option<Revision>, Option<PointInTime>),
        ignored: &[CollectionId],
    ) -> Result<Drops> {
        let query = HistoryQuery {
            since: after.map(|revision| PointInTime::Revision(revision.next())),
            until,
            timeline: Some(line.id),
            root: self.root.map(str::to_owned),
            kinds: ["collection", "partition", "alias"].iter().flat_map(|kind| kind.parse()).collect(),
            ..HistoryQuery::default()
        };
        let mut entries = Vec::new();
        let mut keep = |entry: HistoryEntry| entries.push(entry);
        History::new(self.archive.clone(), query, &self.catalog)?.advance(&self.catalog, &mut keep).await?;
        Ok(select(&entries, &self.wanted, ignored))
    }

    async fn search_timeline(&self, line: &Timeline, ignored: &[CollectionId]) -> Result<Drops> {
        let mut steps_back = 1;
        loop {
            let start =
                if steps_back < line.fulls.len() { line.fulls.values().rev().nth(steps_back - 1) } else { None };
            let drops = self.read_drops(line, (start.map(|full| full.taken.revision), None), ignored).await?;
            let Some(start) = start else { return Ok(drops) };
            let sees_all_steps =
                |oldest: &FoundDrop| oldest.at_ms.since(start.taken.taken_at_ms) > DROP_SERIES_PAUSE_MS;
            // an application may have created an empty collection of that name, which was dropped to make room
            let has_rows = drops.last.iter().chain(&drops.earlier).any(|drop| drop.rows > 0);
            if has_rows && drops.last.last().is_some_and(sees_all_steps) {
                return Ok(drops);
            }
            steps_back *= 2;
        }
    }
}

/// Selects the last drop, or for a database the last series of drops. The entries are in their order of time.
fn select(entries: &[HistoryEntry], wanted: &Wanted, ignored: &[CollectionId]) -> Drops {
    let events = entries.iter().rev().filter_map(|entry| Some((entry, entry.what.in_milvus()?)));
    let mut drops = Drops { may_exist_again: wanted.collection.is_none(), ..Drops::default() };
    let mut names = BTreeSet::new();
    let mut series_since: Option<UnixMillis> = None;

    for (entry, event) in events {
        let Some(name) = name_of(event).filter(|name| wanted.has(name)) else { continue };
        let is_subject = match event.kind {
            Subject::Collection if event.collection_id.is_some_and(|id| ignored.contains(&id)) => false,
            Subject::Collection => !StagedCollection::is_temporary(&name.name),
            Subject::Partition => wanted.partition.as_ref() == Some(&event.name),
            _ => false,
        };
        let (true, Some(id), Some(before)) = (is_subject, event.collection_id, entry.before_revision) else { continue };
        drops.may_exist_again |= event.action != Action::Dropped && drops.last.is_empty();
        if !event.is_removal() {
            continue;
        }

        let at_ms = entry.at.at_ms;
        let drop = FoundDrop {
            root: event.root.clone(),
            id,
            name,
            timeline: entry.at.timeline,
            before,
            revision: entry.at.revision,
            at_ms,
            last_time_before: entry.last_time_before_drop(),
            has_earlier_removals: event.has_earlier_removals,
            is_partition: event.kind == Subject::Partition,
            is_truncate: event.action == Action::Truncated,
            is_task: event.is_task,
            is_exact: entry.exact,
            rows: event.rows.unwrap_or(0),
            aliases: if event.action == Action::Dropped {
                aliases_dropped_before(entries, id, at_ms)
            } else {
                Vec::new()
            },
        };
        let is_in_series = series_since.is_none_or(|later| later.since(at_ms) <= DROP_SERIES_PAUSE_MS);
        if is_in_series {
            series_since = Some(at_ms);
        }
        if is_in_series && names.insert(drop.name.clone()) {
            drops.last.push(drop);
        } else {
            drops.earlier.push(drop);
        }
    }
    drops
}

fn aliases_dropped_before(entries: &[HistoryEntry], collection: CollectionId, at_ms: UnixMillis) -> Vec<String> {
    let recent = entries.iter().filter(|entry| at_ms.0.abs_diff(entry.at.at_ms.0) <= DROP_SERIES_PAUSE_MS);
    let events = recent.filter_map(|entry| entry.what.in_milvus());
    let dropped = events.filter(|event| (event.kind, event.action) == (Subject::Alias, Action::Dropped));
    dropped.filter(|event| event.collection_id == Some(collection)).map(|event| event.name.clone()).collect()
}

fn name_of(event: &MilvusEvent) -> Option<CollectionName> {
    Some(CollectionName::new(event.database.as_ref()?, event.collection.as_ref()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collection::Selection;
    use crate::history::{EntryContent, Position};

    /// An event at a minute, which is also its revision.
    fn entry(minute: i64, kind: Subject, action: Action, (id, collection): (i64, &str), name: &str) -> HistoryEntry {
        let event = MilvusEvent {
            root: "by-dev".into(),
            kind,
            action,
            name: name.into(),
            database: Some("zoo".into()),
            collection: Some(collection.into()),
            collection_id: Some(CollectionId(id)),
            rows: Some(1),
            detail: String::new(),
            first_revision: None,
            is_task: false,
            has_earlier_removals: false,
            renamed_from: None,
            granted_on: None,
            is_uncounted: false,
        };
        HistoryEntry {
            at: Position { timeline: TimelineId(1), revision: Revision(minute), at_ms: UnixMillis(minute * 60_000) },
            before_revision: Some(Revision(minute - 1)),
            before_ms: None,
            exact: true,
            text: String::new(),
            what: EntryContent::Milvus(event),
        }
    }

    fn dropped(minute: i64, collection: (i64, &str)) -> HistoryEntry {
        entry(minute, Subject::Collection, Action::Dropped, collection, collection.1)
    }

    fn run(entries: &[HistoryEntry], selection: &Selection) -> (Vec<(i64, i64)>, Drops) {
        let drops = select(entries, &Wanted::of(selection).unwrap(), &[]);
        (drops.last.iter().map(|drop| (drop.id.0, drop.before.0)).collect(), drops)
    }

    #[test]
    fn the_last_drop_of_a_name_counts_and_brings_its_aliases() {
        let mut entries = vec![
            dropped(10, (1, "birds")),
            entry(20, Subject::Alias, Action::Dropped, (2, "birds"), "retired"),
            entry(59, Subject::Alias, Action::Dropped, (2, "birds"), "current"),
            dropped(60, (2, "birds")),
            dropped(61, (3, "fish")),
        ];
        let birds = Selection::Collection("zoo.birds".into());
        let (found, drops) = run(&entries, &birds);
        assert_eq!((found, drops.earlier.len(), drops.may_exist_again), (vec![(2, 59)], 1, false));
        assert_eq!(drops.last[0].aliases, ["current"]);
        assert_eq!(run(&entries, &Selection::Collection("birds".into())).0, []);

        entries.push(entry(70, Subject::Collection, Action::Created, (4, "birds"), "birds"));
        assert!(run(&entries, &birds).1.may_exist_again);
    }

    #[test]
    fn a_database_gets_each_collection_of_the_last_series_before_its_own_drop() {
        let entries = [
            dropped(10, (1, "old")),
            dropped(50, (2, "birds")),
            dropped(58, (3, "fish")),
            dropped(66, (4, "ants")),
            dropped(99, (5, "ants_restoring_0123abcd")),
        ];
        assert_eq!(run(&entries, &Selection::Database("zoo".into())).0, [(4, 65), (3, 57), (2, 49)]);
    }

    #[test]
    fn a_partition_is_dropped_alone_or_with_its_collection() {
        let winter = Selection::Partition { collection: "zoo.birds".into(), partition: "winter".into() };
        let partition = |minute, name| entry(minute, Subject::Partition, Action::Dropped, (1, "birds"), name);
        assert_eq!(run(&[partition(5, "winter"), partition(7, "summer")], &winter).0, [(1, 4)]);
        assert_eq!(run(&[dropped(9, (1, "birds"))], &winter).0, [(1, 8)]);
    }
}
