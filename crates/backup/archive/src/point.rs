//! A point in time as a user asks for it, and as it is restored.

use eyrie_catalog::holds::Label;
use eyrie_catalog::{Catalog, PointInTime, RestoreRequest, Revision, Scope, SourceLoss, TimelineId, UnixMillis};
use eyrie_milvus_formats::ids::HybridTs;

use crate::Result;

/// The point in time that a user asks for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RequestedPoint {
    /// What the user has said about it.
    pub when: When,
    /// The point's timeline; `None`: the current one, or for a time the one that was current then.
    pub timeline: Option<TimelineId>,
}

/// How a user has named a point in time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum When {
    /// Not at all.
    #[default]
    Default,
    /// By a time such as `15m ago`, which differs between processes.
    Relative(UnixMillis),
    /// As `latest`, or by a revision, a hold, or a time with its date.
    Named(PointInTime),
}

/// A chosen point in time: the keys of a revision, and the writes up to a time of Milvus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Point {
    pub timeline: TimelineId,
    /// The revision of the keys.
    pub revision: Revision,
    /// The inserts and deletes that belong to it. They go on while one revision lasts.
    pub writes: WritesEnd,
    /// The hold that has named it. Its time may be out of reach without that.
    hold: Option<Label>,
}

/// Where the writes of a point in time end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WritesEnd {
    /// With this time of Milvus.
    At(HybridTs),
    /// When the next revision was made.
    NextRevision,
    /// With the last one that exists.
    Newest,
}

impl RequestedPoint {
    /// A point in time that was named.
    pub fn named(at: PointInTime, timeline: Option<TimelineId>) -> Self {
        Self { when: When::Named(at), timeline }
    }

    /// A revision of a timeline.
    pub fn revision(timeline: TimelineId, revision: Revision) -> Self {
        Self::named(PointInTime::Revision(revision), Some(timeline))
    }

    /// What the catalog is asked for.
    pub fn at(self) -> PointInTime {
        match self.when {
            When::Default => PointInTime::Latest,
            When::Relative(at_ms) => PointInTime::Time(at_ms),
            When::Named(at) => at,
        }
    }

    /// Whether the point means the same whenever and wherever it is asked for.
    pub fn is_fixed(self) -> bool {
        matches!(self.when, When::Named(at) if at != PointInTime::Latest)
    }

    /// The point before a loss.
    pub fn before(loss: &SourceLoss) -> Self {
        // the default also stops where `latest` would lack most collections
        let when = if loss.at() == PointInTime::Latest { When::Default } else { When::Named(loss.at()) };
        Self { when, timeline: Some(loss.timeline) }
    }

    /// The request for the files of a scope.
    pub fn with_scope(self, scope: Scope) -> RestoreRequest {
        RestoreRequest { at: self.at(), timeline: self.timeline, scope }
    }
}

impl Point {
    /// The point that `asked` stands for, whose keys are those of this revision.
    ///
    /// # Errors
    /// The catalog does not have the timeline or the hold.
    pub fn new(catalog: &Catalog, asked: PointInTime, timeline: TimelineId, revision: Revision) -> Result<Self> {
        let is_newest = catalog.required_timeline(timeline)?.newest_revision() == Some(revision)
            || catalog.precedes_deletion(timeline, revision);
        let (until_ms, hold) = match asked {
            PointInTime::Time(at_ms) => (Some(at_ms), None),
            PointInTime::Held(label) => (catalog.required_hold(label)?.until_ms, Some(label)),
            PointInTime::Latest | PointInTime::Revision(_) => (None, None),
        };

        let writes = match until_ms {
            Some(until_ms) => WritesEnd::At(last_of(until_ms)),
            None if is_newest || asked == PointInTime::Latest => WritesEnd::Newest,
            None => WritesEnd::NextRevision,
        };
        Ok(Self { timeline, revision, writes, hold })
    }

    /// The value of `--at` that selects it within its timeline. A time stays a time.
    pub fn at(self) -> PointInTime {
        match (self.hold, self.writes) {
            (Some(label), _) => PointInTime::Held(label),
            (None, WritesEnd::At(until)) => PointInTime::Time(millis_of(until)),
            (None, WritesEnd::NextRevision | WritesEnd::Newest) => PointInTime::Revision(self.revision),
        }
    }
}

/// Asks for the same point again.
impl From<Point> for RequestedPoint {
    fn from(point: Point) -> Self {
        Self::named(point.at(), Some(point.timeline))
    }
}

/// The millisecond of a time of Milvus.
pub fn millis_of(time: HybridTs) -> UnixMillis {
    UnixMillis(time.unix_ms().cast_signed())
}

/// The last time of Milvus in a millisecond.
pub fn last_of(at_ms: UnixMillis) -> HybridTs {
    HybridTs::last_of_unix_ms(at_ms.since(UnixMillis(0)))
}
