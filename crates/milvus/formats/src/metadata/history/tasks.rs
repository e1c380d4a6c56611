//! Joins the steps of a [`Broadcast`] into one event.

use std::collections::{BTreeMap, BTreeSet};

use super::{Action, MilvusEvent, Subject};
use crate::broadcast::{Broadcast, BroadcastKind, is_finished_task};
use crate::ids::CollectionId;

/// The tasks of one Milvus, by their IDs.
#[derive(Clone, Debug, Default)]
pub(super) struct Tasks {
    open: BTreeMap<String, OpenTask>,
    /// The collections of the finished truncates that Milvus still remembers.
    truncated: BTreeMap<String, CollectionId>,
    /// The loaded collections that Milvus loads again, which may outlast the task.
    reloading: BTreeSet<CollectionId>,
}

/// A task between its first step and its last.
#[derive(Clone, Debug)]
pub(super) struct OpenTask {
    pub(super) change: Broadcast,
    /// The revision that created its key.
    pub(super) first_revision: Option<i64>,
    /// The rows of the segments that it has dropped so far.
    pub(super) rows: i64,
    /// The names that its collection has had meanwhile, each with its database.
    names: Vec<String>,
    /// What the keys do not tell about the rows of that collection.
    doubt: CountDoubt,
}

/// Why the number of rows in the keys is not that of a query.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct CountDoubt {
    pub(super) has_unflushed: bool,
    pub(super) has_deletes: bool,
}

impl CountDoubt {
    /// Says so in the detail of an event.
    pub(super) fn explain(self, event: &mut MilvusEvent) {
        let counts_deleted = self.has_deletes && event.rows > Some(0);
        let detail = match (self.has_unflushed, counts_deleted) {
            (false, false) => return,
            (true, false) => "unflushed rows are not counted",
            (false, true) => "deleted rows are counted too",
            (true, true) => "unflushed rows are not counted, but deleted rows are",
        };
        event.detail = detail.to_owned();
        event.is_uncounted = !counts_deleted;
    }
}

impl Tasks {
    /// Takes the new value of a task's key. Returns the task if that value finishes it.
    pub(super) fn set(&mut self, id: &str, value: Option<&[u8]>) -> Option<OpenTask> {
        let Some(value) = value else {
            self.truncated.remove(id);
            self.open.remove(id);
            return None;
        };

        let change = Broadcast::of_task(value);
        if !is_finished_task(value) {
            let task =
                OpenTask { change, first_revision: None, rows: 0, names: Vec::new(), doubt: CountDoubt::default() };
            self.open.entry(id.to_owned()).or_insert(task);
            return None;
        }
        if let (BroadcastKind::Truncate, Some(collection)) = (change.kind, change.collection) {
            self.truncated.insert(id.to_owned(), collection);
        }
        self.open.remove(id)
    }

    /// The tasks that are new began with this revision.
    pub(super) fn date_new(&mut self, revision: i64) {
        for task in self.open.values_mut() {
            task.first_revision.get_or_insert(revision);
        }
    }

    /// Remembers what later steps will remove. `describe` gives the name of a task's collection, and the doubt
    /// about its rows.
    pub(super) fn observe(&mut self, describe: impl Fn(Broadcast) -> Option<(String, CountDoubt)>) {
        for task in self.open.values_mut() {
            let Some((name, doubt)) = describe(task.change) else { continue };
            task.doubt.has_unflushed |= doubt.has_unflushed;
            task.doubt.has_deletes |= doubt.has_deletes;
            if !task.names.contains(&name) {
                task.names.push(name);
            }
        }
    }

    /// Removes the events of a revision that are mere steps, and completes those that stand for a task.
    pub(super) fn join(&mut self, events: &mut Vec<MilvusEvent>) {
        self.join_reloads(events);
        for task in self.open.values_mut() {
            let is_of_field = |event: &MilvusEvent| event.kind == Subject::Field && task.concerns(event);
            let has_field = events.iter().any(is_of_field);
            events.retain_mut(|event| task.keep(event, has_field));
        }
    }

    /// Milvus changes the load of a collection by recording a release and a new load.
    fn join_reloads(&mut self, events: &mut Vec<MilvusEvent>) {
        let has_task =
            |kind, id| self.open.values().any(|task| (task.change.kind, task.change.collection) == (kind, Some(id)));
        self.reloading.retain(|id| !has_task(BroadcastKind::Release, *id));
        events.retain_mut(|event| match (event.action, event.collection_id) {
            (Action::Released, Some(id)) if has_task(BroadcastKind::Load, id) => {
                self.reloading.insert(id);
                event.action = Action::Altered;
                "its load has changed".clone_into(&mut event.detail);
                true
            }
            (Action::Loaded, Some(id)) => !self.reloading.remove(&id),
            _ => true,
        });
    }

    /// The collections that were truncated between this state and a later one.
    pub(super) fn list_truncated_until<'t>(&'t self, later: &'t Self) -> impl Iterator<Item = CollectionId> + 't {
        later.truncated.iter().filter(|(id, _)| !self.truncated.contains_key(*id)).map(|(_, collection)| *collection)
    }
}

impl OpenTask {
    fn concerns(&self, event: &MilvusEvent) -> bool {
        match self.change.kind {
            BroadcastKind::Access => matches!(event.kind, Subject::User | Subject::Role | Subject::Grant),
            BroadcastKind::Naming => matches!(event.kind, Subject::Database | Subject::Alias),
            BroadcastKind::Job | BroadcastKind::Upkeep => false,
            BroadcastKind::CommitImport(_) | BroadcastKind::RollbackImport(_) | BroadcastKind::Backfill => false,
            BroadcastKind::DropCollection | BroadcastKind::AlterCollection if event.kind == Subject::Grant => {
                event.granted_on.as_ref().is_some_and(|object| self.names.contains(object))
            }
            _ => event.collection_id.is_some() && event.collection_id == self.change.collection,
        }
    }

    /// Whether an event is more than a step of this task. `has_field`: the same revision changes a field.
    fn keep(&mut self, event: &mut MilvusEvent, has_field: bool) -> bool {
        use BroadcastKind as Kind;

        if !self.concerns(event) {
            return true;
        }
        match (self.change.kind, event.kind, event.action) {
            (kind, Subject::Rows, Action::Dropped) if kind.removes_rows() => {
                self.rows = self.rows.saturating_add(event.rows.unwrap_or(0));
                return false;
            }
            (Kind::DropCollection, Subject::Collection, Action::Dropped)
            | (Kind::DropPartition(_), Subject::Partition, Action::Dropped) => {
                event.rows = Some(self.rows.saturating_add(event.rows.unwrap_or(0)));
                self.doubt.explain(event);
            }
            (Kind::DropCollection, ..)
            | (Kind::Truncate, _, Action::Altered | Action::Flushed)
            | (Kind::AlterCollection, Subject::Grant, _) => return false,
            (Kind::AlterCollection, Subject::Collection, Action::Altered) if has_field => return false,
            // Flushes, compactions and loads go on beside a task.
            (_, Subject::Rows, _) | (_, _, Action::Loaded) => return true,
            _ => {}
        }

        event.first_revision = self.first_revision;
        event.is_task = true;
        true
    }
}
