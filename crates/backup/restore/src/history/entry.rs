//! One line of the history.

use bytes::Bytes;
use eyrie_catalog::catalog::Full;
use eyrie_catalog::{Cause, Revision, Timeline, TimelineId, UnixMillis};
use eyrie_milvus_formats::history::MilvusEvent;
use eyrie_milvus_formats::readable::{Format, Readable};
use eyrie_text::printable;
use serde::{Serialize, Serializer};

/// A revision in an archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Position {
    pub timeline: TimelineId,
    pub revision: Revision,
    /// When the backup received it.
    pub at_ms: UnixMillis,
}

/// Something that happened, and when.
#[derive(Debug, Clone, Serialize)]
pub struct HistoryEntry {
    /// The first known revision with this change.
    #[serde(flatten)]
    pub at: Position,
    /// The last known revision without any part of it: the one to open or restore.
    pub before_revision: Option<Revision>,
    /// For inserts and deletes of the row log: the last time without any of them, which is the one to open or restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before_ms: Option<UnixMillis>,
    /// Whether the entry is in the change log. Otherwise it was found in a full snapshot, and happened earlier.
    pub exact: bool,
    /// A description on one line, without control characters.
    pub text: String,
    /// The details.
    #[serde(flatten)]
    pub what: EntryContent,
}

/// The details of an entry. In JSON, each has a `kind` and an `action`.
#[derive(Debug, Clone, Serialize)]
#[serde(untagged)]
pub enum EntryContent {
    /// A change in Milvus.
    Milvus(MilvusEvent),
    /// A change of a key.
    Key(KeyChange),
    /// An interruption of the change log.
    Interruption {
        /// `gap` or `restore`.
        kind: &'static str,
        /// `found`.
        action: &'static str,
        /// The interruption's extent and cause.
        detail: String,
    },
}

/// A key was written or deleted.
#[derive(Debug, Clone)]
pub struct KeyChange {
    pub key: Bytes,
    /// The key's new value.
    pub value: Option<Bytes>,
}

impl Position {
    pub(super) fn of(timeline: &Timeline, full: &Full) -> Self {
        Self { timeline: timeline.id, revision: full.taken.revision, at_ms: full.taken.taken_at_ms }
    }
}

impl HistoryEntry {
    pub(super) fn new(at: Position, before_revision: Option<Revision>, exact: bool, what: EntryContent) -> Self {
        let when = match (exact, before_revision) {
            (true, _) => "",
            (false, Some(_)) => "within that gap: ",
            (false, None) => "earlier: ",
        };
        let text = match &what {
            EntryContent::Milvus(event) => format!("{when}{event}"),
            EntryContent::Key(change) => match change.readable() {
                Some(Readable { format: Format::Hex, text }) => {
                    format!("{when}put {} = 0x{text}", printable(&change.key))
                }
                Some(Readable { text, .. }) => format!("{when}put {} = {text}", printable(&change.key)),
                None => format!("{when}deleted {}", printable(&change.key)),
            },
            // a timeline also begins when the source was lost or replaced, so only its cause may speak of a restore
            EntryContent::Interruption { kind: "restore", detail, .. } => detail.clone(),
            EntryContent::Interruption { kind, detail, .. } => format!("{kind}: {detail}"),
        };
        Self { at, before_revision, before_ms: None, exact, text: printable(text), what }
    }

    /// For a drop that follows a release of its collection: the last time before the drop itself.
    ///
    /// `before_revision` ends at the release, although clients can write until the drop. A row log has these writes.
    /// There is no such time if indexes or segments were dropped first, as Milvus 2.6.0 to 2.6.4 does in every drop.
    pub fn last_time_before_drop(&self) -> Option<UnixMillis> {
        let event = self.what.in_milvus()?;
        let has_earlier_steps = self.before_revision? < self.at.revision.before();
        let follows_release = has_earlier_steps && !event.is_task && !event.has_earlier_removals;
        (event.is_removal() && self.exact && follows_release).then(|| UnixMillis(self.at.at_ms.0 - 1))
    }
}

impl EntryContent {
    pub(super) fn gap(before: Position, after: Position, cause: &Cause) -> Self {
        let first = before.revision.next();
        let last = after.revision;
        let since = before.at_ms;
        let detail = format!("the changes of revisions {first} to {last}, since {since}, are not known: {cause}");
        Self::Interruption { kind: "gap", action: "found", detail }
    }

    pub(super) fn restore(timeline: &Timeline) -> Self {
        let from = timeline.parent.map(|at| format!(" from revision {} of timeline {}", at.revision, at.timeline));
        let detail = format!("timeline {} begins{}: {}", timeline.id, from.unwrap_or_default(), timeline.why);
        Self::Interruption { kind: "restore", action: "found", detail }
    }

    /// The change in Milvus, if it is one.
    pub fn in_milvus(&self) -> Option<&MilvusEvent> {
        match self {
            Self::Milvus(event) => Some(event),
            _ => None,
        }
    }

    /// The names of its kind and its action.
    pub fn names(&self) -> [&'static str; 2] {
        match self {
            Self::Milvus(event) => [event.kind.name(), event.action.name()],
            Self::Key(change) => ["key", change.action()],
            Self::Interruption { kind, action, .. } => [kind, action],
        }
    }
}

impl KeyChange {
    /// Copies both, so that an entry does not keep a complete segment in memory.
    pub(super) fn new(key: &Bytes, value: Option<&Bytes>) -> Self {
        Self { key: Bytes::copy_from_slice(key), value: value.map(|value| Bytes::copy_from_slice(value)) }
    }

    fn action(&self) -> &'static str {
        if self.value.is_some() { "put" } else { "deleted" }
    }

    fn readable(&self) -> Option<Readable> {
        self.value.as_ref().map(|value| Readable::of(&self.key, value))
    }
}

impl Serialize for KeyChange {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let (format, value) = self.readable().map(|value| (value.format, value.text)).unzip();
        let key = std::str::from_utf8(&self.key).map_or_else(|_| printable(&self.key), str::to_owned);
        serde_json::json!({"kind": "key", "action": self.action(), "key": key, "format": format, "value": value})
            .serialize(to)
    }
}
