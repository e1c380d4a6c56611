//! The items and segments of one deployment, and the events between two of its states.

use std::collections::{BTreeMap, BTreeSet};

use super::item::{Item, ItemId};
use super::segments::{RowChanges, Segments, Totals};
use super::tasks::{CountDoubt, OpenTask, Tasks};
use super::{Action, KeyChange, MilvusEvent, Subject, grouped};
use crate::broadcast::{Broadcast, BroadcastKind};
use crate::ids::{CollectionId, DatabaseId, PartitionId, SegmentPath};
use crate::limits::DROP_STEPS_MS;
use crate::metadata::catalog::DEFAULT_DATABASE;
use crate::metadata::key::Key;
use crate::metadata::roots::Roots;
use crate::metadata::value::Value;

/// One deployment at one revision.
#[derive(Debug)]
pub(super) struct Inventory {
    pub(super) roots: Roots,
    pub(super) items: BTreeMap<ItemId, Item>,
    pub(super) segments: Segments,
    /// The object of each grantee, and a description with its role. Entries stay: privileges may be deleted after them.
    grantees: BTreeMap<String, (String, String)>,
    drops: BTreeMap<CollectionId, PossibleDrop>,
    pub(super) tasks: Tasks,
}

/// Before 2.6.5, a drop has no task. Milvus 2.6 releases the collection and drops its indexes and segments before it marks
/// the collection as dropped.
#[derive(Clone, Copy, Debug)]
struct PossibleDrop {
    first_revision: i64,
    at_ms: i64,
    /// The rows of the segments that were dropped since then.
    rows: i64,
    /// Whether a step has dropped an index or a segment.
    has_removals: bool,
}

/// The earlier state of everything that a revision changes.
#[derive(Default)]
struct Before {
    items: BTreeMap<ItemId, Option<Item>>,
    segments: BTreeMap<SegmentPath, Totals>,
    /// The tasks that the revision finishes.
    tasks: Vec<OpenTask>,
}

impl Inventory {
    pub(super) fn new(roots: Roots) -> Self {
        Self {
            roots,
            items: Default::default(),
            segments: Default::default(),
            grantees: Default::default(),
            drops: Default::default(),
            tasks: Default::default(),
        }
    }

    pub(super) fn is_at(&self, roots: &Roots) -> bool {
        (&self.roots.root, &self.roots.meta) == (&roots.root, &roots.meta)
    }

    pub(super) fn load(&mut self, change: KeyChange<'_>) {
        self.set(change, &mut Before::default());
    }

    pub(super) fn apply(&mut self, revision: i64, at_ms: i64, changes: &[KeyChange<'_>]) -> Vec<MilvusEvent> {
        let mut before = Before::default();
        changes.iter().for_each(|change| self.set(*change, &mut before));
        let is_new = |id| matches!(before.items.get(&ItemId::Collection(id)), Some(None));
        let mut events = Vec::new();
        for (id, old) in &before.items {
            if id.parent().is_none_or(|parent| self.collection(parent).is_some() && !is_new(parent)) {
                events.extend(self.compare(id, old.as_ref(), self));
            }
        }
        for (collection, changes) in self.segments.changes(&before.segments) {
            events.extend(self.row_events(collection, &changes));
        }

        let mut tasks = std::mem::take(&mut self.tasks);
        tasks.date_new(revision);
        tasks.observe(|change| self.describe_subject(change));
        tasks.join(&mut events);
        self.tasks = tasks;

        events.extend(before.tasks.iter().filter_map(|task| self.task_event(task)));
        events.iter_mut().for_each(|event| self.follow_drop(event, revision, at_ms));
        events
    }

    pub(super) fn differences(&self, new: &Self) -> Vec<MilvusEvent> {
        let is_in_both = |id| self.collection(id).is_some() && new.collection(id).is_some();
        let mut events = Vec::new();
        for id in self.items.keys().chain(new.items.keys()).collect::<BTreeSet<_>>() {
            if id.parent().is_none_or(is_in_both) {
                events.extend(self.compare(id, self.items.get(id), new));
            }
            if let ItemId::Collection(id) = *id
                && is_in_both(id)
            {
                if self.tasks.list_truncated_until(&new.tasks).any(|truncated| truncated == id) {
                    let rows = Some(self.segments.totals(id, None).rows);
                    events.push(MilvusEvent {
                        rows,
                        ..self.event(Subject::Collection, Action::Truncated, self.collection(id))
                    });
                }
                events.extend(self.row_difference(id, new));
            }
        }
        events
    }

    pub(super) fn collection(&self, id: CollectionId) -> Option<&Item> {
        self.items.get(&ItemId::Collection(id))
    }

    pub(super) fn database_name(&self, id: DatabaseId) -> String {
        match self.items.get(&ItemId::Database(id)) {
            Some(database) => database.name.clone(),
            None if id == DEFAULT_DATABASE => "default".into(),
            None => id.to_string(),
        }
    }

    /// Describes a field or an index.
    pub(super) fn describe(&self, item: &Item) -> String {
        match item.collection.zip(item.field).and_then(|(of, field)| self.items.get(&ItemId::Field(of, field))) {
            Some(field) => format!("on `{}`: {}", field.name, item.description()),
            None => item.description(),
        }
    }

    /// Ignores keys of other programs, and values that can't be decoded.
    fn set(&mut self, (key, raw): KeyChange<'_>, before: &mut Before) {
        let Ok(key) = Key::parse(&self.roots, key) else { return };
        let decode = || raw.map(|raw| Value::decode(&key, raw)).transpose();
        if let Key::Segment(path) | Key::Logs(_, path, _) = key {
            let Ok(value) = decode() else { return };
            before.segments.entry(path).or_insert_with(|| self.segments.totals_of(&path));
            self.segments.set(path, &key, value);
        } else if let Key::BroadcastTask(id) = &key {
            before.tasks.extend(self.tasks.set(id, raw));
        } else if let (Key::Grantee(role, kind, object), Some(id)) = (&key, raw) {
            let text = format!(" on {kind} `{object}` for role `{role}`");
            self.grantees.insert(String::from_utf8_lossy(id).into_owned(), (object.clone(), text));
        } else if let Some(id) = ItemId::of(&key) {
            let Ok(value) = decode() else { return };
            let old = self.items.get(&id).cloned();
            match value.zip(raw).and_then(|(value, raw)| Item::read(&id, &key, value, raw)) {
                Some(item) => drop(self.items.insert(id.clone(), item)),
                // a collection that moves to another database gets its new key before it loses the old one
                None if old.as_ref().is_some_and(|old| old.key != key) => {}
                None => drop(self.items.remove(&id)),
            }
            before.items.entry(id).or_insert(old);
        }
    }

    /// The event between an item as it was, and as it is in `new`.
    fn compare(&self, id: &ItemId, old: Option<&Item>, new: &Self) -> Option<MilvusEvent> {
        let is_load = matches!(id, ItemId::Load(_));
        match (old, new.items.get(id)) {
            (None, None) => None,
            (None, Some(item)) => {
                Some(new.item_event(id, item, if is_load { Action::Loaded } else { Action::Created }))
            }
            (Some(item), None) => {
                Some(self.item_event(id, item, if is_load { Action::Released } else { Action::Dropped }))
            }
            (Some(old), Some(item)) => {
                let mut details = old.alterations(item);
                if old.database() != item.database() {
                    details.push(format!("moved from database `{}`", self.database_name(old.database())));
                }
                if let Some(was) = old.collection
                    && old.collection != item.collection
                {
                    let name = self.collection(was).map_or_else(|| was.to_string(), |was| was.name.clone());
                    details.push(format!("was an alias of `{name}`"));
                }
                let detail = Some(details.join("; ")).filter(|detail| !detail.is_empty())?;
                let renamed_from = (old.name != item.name).then(|| old.name.clone());
                Some(MilvusEvent { detail, renamed_from, rows: None, ..new.item_event(id, item, Action::Altered) })
            }
        }
    }

    fn item_event(&self, id: &ItemId, item: &Item, action: Action) -> MilvusEvent {
        let collection = match id {
            ItemId::Collection(_) => Some(item),
            _ => item.collection.and_then(|id| self.collection(id)),
        };
        let mut event = self.event(id.subject(), action, collection);
        if id.subject() != Subject::Collection {
            event.name.clone_from(&item.name);
        }
        match id {
            ItemId::Collection(id) => self.count_rows(&mut event, *id, None),
            ItemId::Partition(collection, id) => self.count_rows(&mut event, *collection, Some(*id)),
            ItemId::Field(..) | ItemId::Index(..) => event.detail = self.describe(item),
            ItemId::Privilege(grantee, _) => {
                if let Some((object, text)) = self.grantees.get(grantee) {
                    event.name.push_str(text);
                    event.granted_on = Some(object.clone());
                }
            }
            _ => {}
        }
        event
    }

    /// Adds the number of rows to the event of a collection or a partition.
    fn count_rows(&self, event: &mut MilvusEvent, collection: CollectionId, partition: Option<PartitionId>) {
        let is_drop = event.action == Action::Dropped;
        event.rows = Some(self.segments.totals(collection, partition).rows).filter(|rows| *rows > 0 || is_drop);
        if is_drop {
            self.find_doubt(collection, partition).explain(event);
        }
    }

    fn find_doubt(&self, collection: CollectionId, partition: Option<PartitionId>) -> CountDoubt {
        // A delete may be stored for all partitions.
        let has_deletes = self.segments.totals(collection, None).deletes > 0;
        CountDoubt { has_unflushed: self.segments.has_unflushed(collection, partition), has_deletes }
    }

    fn row_events(&self, id: CollectionId, changes: &RowChanges) -> Vec<MilvusEvent> {
        let Some(collection) = self.collection(id) else { return Vec::new() };
        // the event of a dropped partition has its rows already
        let has_partition = |path: &SegmentPath| self.items.contains_key(&ItemId::Partition(id, path.partition));
        let dropped = changes.dropped.iter().filter(|(path, _)| has_partition(path)).map(|(_, rows)| *rows);
        let inputs = match changes.inputs.len() {
            1 => "from 1 segment".to_owned(),
            count => format!("from {count} segments"),
        };
        let all = [
            (Action::Flushed, changes.flushed, String::new()),
            (Action::Restored, changes.restored, "a dropped segment is live again".to_owned()),
            (Action::Deleted, changes.deleted, String::new()),
            (Action::Compacted, changes.compacted, inputs),
            (Action::Dropped, dropped.fold(0, i64::saturating_add), String::new()),
        ];
        let event = |(action, rows, detail)| MilvusEvent {
            rows: Some(rows),
            detail,
            ..self.event(Subject::Rows, action, Some(collection))
        };
        all.into_iter().filter(|(_, rows, _)| *rows > 0).map(event).collect()
    }

    fn row_difference(&self, id: CollectionId, other: &Self) -> Option<MilvusEvent> {
        let old = self.segments.totals(id, None);
        let new = other.segments.totals(id, None);
        let counts = [("rows", old.rows, new.rows), ("deletes", old.deletes, new.deletes)];
        let changed = counts.into_iter().filter(|(_, old, new)| old != new);
        let mut details: Vec<_> =
            changed.map(|(what, old, new)| format!("from {} to {} {what}", grouped(old), grouped(new))).collect();
        let with_rows = |of: &Self| -> Vec<SegmentPath> {
            of.segments.of(id).filter(|(_, segment)| segment.visible_rows() > 0).map(|(path, _)| path).collect()
        };
        if details.is_empty() && with_rows(self) != with_rows(other) {
            details.push(format!("still {} rows, but in other segments", grouped(new.rows)));
        }
        (!details.is_empty()).then(|| MilvusEvent {
            rows: Some(new.rows.saturating_sub(old.rows)),
            detail: details.join(", "),
            ..other.event(Subject::Rows, Action::Changed, other.collection(id))
        })
    }

    pub(super) fn event(&self, kind: Subject, action: Action, collection: Option<&Item>) -> MilvusEvent {
        MilvusEvent {
            root: self.roots.root.clone(),
            kind,
            action,
            name: collection.map(|item| item.name.clone()).unwrap_or_default(),
            database: collection.map(|item| self.database_name(item.database())),
            collection: collection.map(|item| item.name.clone()),
            collection_id: collection.and_then(|item| item.collection),
            rows: None,
            detail: String::new(),
            first_revision: None,
            is_task: false,
            has_earlier_removals: false,
            renamed_from: None,
            granted_on: None,
            is_uncounted: false,
        }
    }

    /// The name of a task's collection with its database, and the doubt about the number of rows that it drops.
    fn describe_subject(&self, change: Broadcast) -> Option<(String, CountDoubt)> {
        let id = change.collection?;
        let collection = self.collection(id)?;
        let doubt = match change.kind {
            BroadcastKind::DropCollection => self.find_doubt(id, None),
            BroadcastKind::DropPartition(partition) => self.find_doubt(id, Some(partition)),
            _ => CountDoubt::default(),
        };
        Some((format!("{}.{}", self.database_name(collection.database()), collection.name), doubt))
    }

    /// The event of a finished task that decides an import, or changes rows without a message for each.
    fn task_event(&self, task: &OpenTask) -> Option<MilvusEvent> {
        let (action, detail) = match task.change.kind {
            BroadcastKind::Truncate => {
                // Milvus finishes seconds later, so writes that it keeps can precede this event.
                let began = task.first_revision.map(|first| format!("began at revision {first}"));
                (Action::Truncated, began.unwrap_or_default())
            }
            BroadcastKind::CommitImport(job) => (Action::Altered, format!("import {job} committed")),
            BroadcastKind::RollbackImport(job) => (Action::Altered, format!("import {job} aborted")),
            BroadcastKind::Backfill => (Action::Altered, "values of its rows backfilled".to_owned()),
            _ => return None,
        };

        let collection = self.collection(task.change.collection?)?;
        Some(MilvusEvent {
            rows: (action == Action::Truncated).then_some(task.rows),
            detail,
            first_revision: task.first_revision,
            is_task: true,
            ..self.event(Subject::Collection, action, Some(collection))
        })
    }

    /// Remembers the steps that may lead to the drop of a collection, and adds them to the drop's event.
    fn follow_drop(&mut self, event: &mut MilvusEvent, revision: i64, at_ms: i64) {
        let Some(id) = event.collection_id else { return };
        let begun = self.drops.remove(&id).filter(|begun| at_ms.saturating_sub(begun.at_ms) <= DROP_STEPS_MS);
        // Up to 2.6.7, a shard can be dropped before the task has its key. Other earlier steps are changes of their own.
        let has_dropped_rows = begun.as_ref().is_some_and(|begun| begun.rows > 0);
        if event.is_task && !(event.is_removal() && has_dropped_rows) {
            return;
        }

        let mut steps = begun.unwrap_or(PossibleDrop { first_revision: revision, at_ms, rows: 0, has_removals: false });
        steps.rows = steps.rows.saturating_add(event.rows.unwrap_or(0));
        match (event.kind, event.action) {
            (kind, Action::Dropped) if kind == Subject::Collection || event.is_task => {
                (event.first_revision, event.rows) = (Some(steps.first_revision), Some(steps.rows));
                event.has_earlier_removals = steps.has_removals;
            }
            (_, Action::Released) | (Subject::Index | Subject::Rows, Action::Dropped) => {
                steps.has_removals |= event.action == Action::Dropped;
                self.drops.insert(id, steps);
            }
            _ => {}
        }
    }
}
