//! The events of the history in memory, ordered by time.

use std::collections::HashSet;
use std::sync::Arc;

use eyrie_archive::{Error, Result};
use eyrie_catalog::{TimelineId, UnixMillis};
use eyrie_restore::history::{HistoryEntry, KindFilter, Position};
use eyrie_text::printable;
use serde::Serialize;

use crate::limits::{EVENTS_MAX, LARGE_DELETE_ROWS, ROW_EVENTS_MAX};

/// An entry of the history, without what its text has.
#[derive(Clone, Serialize)]
pub(crate) struct Event {
    #[serde(flatten)]
    pub(crate) at: Position,
    before_revision: Option<i64>,
    /// For inserts and deletes: the time to go back to, as `--at` accepts it.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_text")]
    before_time: Option<UnixMillis>,
    /// Whether the event deleted so many rows that it is marked and kept like a drop.
    #[serde(skip)]
    is_large_delete: bool,
    kind: &'static str,
    action: &'static str,
    text: Box<str>,
    #[serde(serialize_with = "shared")]
    collection: Option<Arc<CollectionName>>,
}

#[derive(PartialEq, Eq, Hash, Serialize)]
struct CollectionName {
    id: String,
    name: String,
}

/// All events.
#[derive(Default)]
pub(crate) struct Events {
    all: Vec<Event>,
    row_events: usize,
    names: HashSet<Arc<CollectionName>>,
    /// Events since the start, including those that were dropped.
    pub(crate) added: u64,
    /// Whether everything that is archived has been read.
    pub(crate) is_complete: bool,
    pub(crate) failure: Option<Error>,
}

/// Selects events.
#[derive(Default)]
pub(crate) struct Filter {
    /// A part of the text, in lower case.
    pub(crate) find: String,
    pub(crate) kind: Option<KindFilter>,
    pub(crate) collection_id: Option<String>,
}

impl Events {
    pub(crate) fn push(&mut self, entry: HistoryEntry) {
        let collection = entry.what.in_milvus().and_then(|event| {
            let name = printable(format!("{}.{}", event.database.as_ref()?, event.collection.as_ref()?));
            let name = Arc::new(CollectionName { id: event.collection_id?.to_string(), name });
            self.names.insert(name.clone());
            self.names.get(&name).cloned()
        });
        let [kind, action] = entry.what.names();
        let before_revision = entry.before_revision.map(|revision| revision.0);
        let is_large_delete = entry.before_ms.is_some()
            && action == "deleted"
            && entry.what.in_milvus().is_some_and(|event| event.rows >= Some(LARGE_DELETE_ROWS));
        let before_time = entry.before_ms;
        let text = entry.text.into();
        let event =
            Event { at: entry.at, before_revision, before_time, is_large_delete, kind, action, text, collection };
        (self.added, self.row_events) = (self.added + 1, self.row_events + usize::from(event.is_of_rows()));
        // at the end, unless the clock went back
        self.all.insert(self.all.partition_point(|other| other.at.at_ms <= event.at.at_ms), event);
        if self.row_events > ROW_EVENTS_MAX {
            self.forget(ROW_EVENTS_MAX / 10, Event::is_of_rows);
        } else if self.all.len() > EVENTS_MAX {
            self.forget(EVENTS_MAX / 10, |_| true);
        }
    }

    pub(crate) fn set_result(&mut self, read: Result<()>) {
        (self.is_complete, self.failure) = (read.is_ok(), read.err());
    }

    /// Drops the events of a time that retention has deleted.
    pub(crate) fn forget_before(&mut self, at_ms: i64) {
        self.forget(self.between(i64::MIN, at_ms).len(), |_| true);
    }

    /// The newest event that is not a flush, a delete or a compaction.
    pub(crate) fn latest(&self) -> Option<&Event> {
        self.all.iter().rfind(|event| !event.is_of_rows())
    }

    /// The timeline and the revision before the newest drop or truncate of a collection, which is named `DATABASE.NAME`.
    pub(crate) fn before_last_drop(&self, name: &str) -> Option<(TimelineId, i64)> {
        let is_drop = |event: &&Event| {
            matches!((event.kind, event.action), ("collection", "dropped" | "truncated"))
                && event.collection.as_ref().is_some_and(|collection| collection.name == name)
        };
        let drop = self.all.iter().rfind(is_drop)?;
        Some((drop.at.timeline, drop.before_revision?))
    }

    /// The events from `from_ms` until before `to_ms`.
    pub(crate) fn between(&self, from_ms: i64, to_ms: i64) -> &[Event] {
        let rest = &self.all[self.all.partition_point(|event| event.at.at_ms.0 < from_ms)..];
        &rest[..rest.partition_point(|event| event.at.at_ms.0 < to_ms)]
    }

    /// Drops the oldest such events.
    fn forget(&mut self, count: usize, is_such: impl Fn(&Event) -> bool) {
        if count > 0 {
            self.row_events -=
                self.all.extract_if(.., |event| is_such(event)).take(count).filter(Event::is_of_rows).count();
            self.names.retain(|name| Arc::strong_count(name) > 1);
        }
    }
}

impl Event {
    /// Whether data was dropped, or many rows were deleted.
    pub(crate) fn is_loss(&self) -> bool {
        self.is_large_delete
            || self.action == "truncated"
            || self.action == "dropped" && matches!(self.kind, "collection" | "partition" | "rows" | "database")
    }

    fn is_of_rows(&self) -> bool {
        self.kind == "rows" && !self.is_loss()
    }
}

impl Filter {
    pub(crate) fn has(&self, event: &Event) -> bool {
        let is_of = |id: &String| event.collection.as_ref().is_some_and(|collection| collection.id == *id);
        self.kind.as_ref().is_none_or(|kind| kind.has([event.kind, event.action]))
            && self.collection_id.as_ref().is_none_or(is_of)
            && (self.find.is_empty() || event.text.to_lowercase().contains(&self.find))
    }
}

fn as_text<S: serde::Serializer>(at: &Option<UnixMillis>, to: S) -> Result<S::Ok, S::Error> {
    at.map(UnixMillis::to_rfc3339_millis).serialize(to)
}

fn shared<S: serde::Serializer>(name: &Option<Arc<CollectionName>>, to: S) -> Result<S::Ok, S::Error> {
    name.as_deref().serialize(to)
}

#[cfg(test)]
mod tests {
    use eyrie_catalog::Revision;
    use eyrie_restore::history::EntryContent;

    use super::*;

    fn entry(at_ms: i64, kind: &'static str, action: &'static str) -> HistoryEntry {
        let at = Position { timeline: TimelineId(1), revision: Revision(at_ms), at_ms: UnixMillis(at_ms) };
        let what = EntryContent::Interruption { kind, action, detail: String::new() };
        HistoryEntry { at, before_revision: None, before_ms: None, exact: true, text: String::new(), what }
    }

    #[test]
    fn flushes_are_limited_and_displace_no_drop() {
        let mut events = Events::default();
        events.push(entry(1, "collection", "dropped"));
        (2..3 * ROW_EVENTS_MAX as i64).for_each(|at_ms| events.push(entry(at_ms, "rows", "flushed")));
        assert!(events.all.len() <= ROW_EVENTS_MAX + 1 && events.latest().is_some_and(Event::is_loss));
        events.forget_before(2);
        assert!(events.latest().is_none());
    }

    #[test]
    fn events_are_found_by_time_after_the_clock_went_back() {
        let mut events = Events::default();
        [10, 30, 20, 5].into_iter().for_each(|at_ms| events.push(entry(at_ms, "role", "created")));
        assert_eq!(events.between(10, 30).iter().map(|event| event.at.at_ms.0).collect::<Vec<_>>(), [10, 20]);
    }
}
