//! Which part of the history is wanted.

use std::cmp::Ordering;
use std::str::FromStr;

use bytes::Bytes;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::{Catalog, PointInTime, Revision, TimelineId, UnixMillis};
use eyrie_milvus_formats::history::{Action, Subject};

use super::Position;

/// Selects entries. The default is everything that happened in Milvus.
#[derive(Debug, Clone, Default)]
pub struct HistoryQuery {
    /// The first point in time; `Latest` selects only what is archived from now on.
    pub since: Option<PointInTime>,
    /// The last point in time.
    pub until: Option<PointInTime>,
    /// Only this timeline. Without it, revisions in `since` and `until` are those of the current one.
    pub timeline: Option<TimelineId>,
    /// Only the Milvus at this `etcd.rootPath`.
    pub root: Option<String>,
    /// Only this collection, and interruptions: `name`, `database.name` or its ID.
    pub collection: Option<String>,
    /// Only entries that match one of these.
    pub kinds: Vec<KindFilter>,
    /// Of the inserts, deletes and flushes, only those with at least so many rows.
    pub min_rows: u64,
    /// Changes of these keys instead of those in Milvus.
    pub keys: Option<KeySelection>,
}

/// Selects keys.
#[derive(Debug, Clone)]
pub enum KeySelection {
    /// One key.
    Key(Bytes),
    /// All keys that begin with these bytes.
    Prefix(Bytes),
}

/// A kind (`index`), an action (`dropped`), or both (`index.dropped`).
#[derive(Debug, Clone)]
pub struct KindFilter(Vec<&'static str>);

/// The first and the last wanted position.
pub(super) struct Bounds {
    since: Option<Bound>,
    until: Option<Bound>,
}

#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Bound {
    Revision(TimelineId, Revision),
    Time(UnixMillis),
}

impl KeySelection {
    pub(super) fn has(&self, key: &[u8]) -> bool {
        match self {
            Self::Key(wanted) => key == wanted,
            Self::Prefix(prefix) => key.starts_with(prefix),
        }
    }
}

impl KindFilter {
    /// Whether an entry with this kind and action matches. A truncate also counts as a drop, as for `before-drop`.
    pub fn has(&self, names: [&str; 2]) -> bool {
        let matches = |names: [&str; 2]| self.0.iter().all(|word| names.contains(word));
        matches(names)
            || names[1] == Action::Truncated.name() && (matches(["rows", "dropped"]) || matches([names[0], "dropped"]))
    }
}

impl FromStr for KindFilter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let kinds = [Subject::NAMES, &["key", "gap", "restore"]].concat();
        let actions = [Action::NAMES, &["put"]].concat();
        let known = |word: &str| kinds.iter().chain(&actions).find(|name| name.eq_ignore_ascii_case(word)).copied();
        text.trim().split(['.', '-', '_']).map(known).collect::<Option<_>>().map(Self).ok_or_else(|| {
            let kinds = kinds.join(", ");
            let actions = actions.join(", ");
            format!("use a kind ({kinds}), an action ({actions}), or both, such as collection.dropped")
        })
    }
}

impl Bounds {
    pub(super) fn of(query: &HistoryQuery, catalog: &Catalog) -> Result<Self> {
        let newest = catalog.current().id;
        let asked = query.timeline.unwrap_or(newest);
        let timeline = catalog.required_timeline(asked)?;
        let bound = |at| match at {
            PointInTime::Latest => Ok(Bound::Revision(asked, timeline.newest_revision().unwrap_or_default().next())),
            PointInTime::Revision(revision) => {
                catalog.refuse_unix_time(revision).map(|()| Bound::Revision(asked, revision))
            }
            PointInTime::Time(at_ms) => Ok(Bound::Time(at_ms)),
            PointInTime::Held(label) => {
                catalog.required_hold(label).map(|held| Bound::Revision(held.timeline, held.revision))
            }
        };
        let since = query.since.map(bound).transpose()?;
        let until = query.until.filter(|at| *at != PointInTime::Latest).map(bound).transpose()?;
        if let (Some(since), Some(until)) = (since, until)
            && std::mem::discriminant(&since) == std::mem::discriminant(&until)
            && since > until
        {
            return Err(Error::new(ErrorKind::Request, "--since is later than --until").advise("swap the two values"));
        }
        Ok(Self { since, until })
    }

    /// The first wanted time, if it was given as a time.
    pub(super) fn since_ms(&self) -> Option<UnixMillis> {
        match self.since? {
            Bound::Time(at_ms) => Some(at_ms),
            Bound::Revision(..) => None,
        }
    }

    pub(super) fn is_before(&self, position: Position) -> bool {
        self.since.is_some_and(|since| since.compare(position).is_gt())
    }

    pub(super) fn is_after(&self, position: Position) -> bool {
        self.until.is_some_and(|until| until.compare(position).is_lt())
    }
}

impl Bound {
    fn compare(self, position: Position) -> Ordering {
        match self {
            Self::Revision(timeline, revision) => (timeline, revision).cmp(&(position.timeline, position.revision)),
            Self::Time(at_ms) => at_ms.cmp(&position.at_ms),
        }
    }
}
