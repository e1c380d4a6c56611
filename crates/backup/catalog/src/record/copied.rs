//! The records of a replica.
//!
//! A *round* brings a replica up to one state of its origin. Each item of the round has a record, which gives it a
//! number of the replica's own. Readers see none of them until the last record commits all.

use serde::{Deserialize, Serialize};

use super::{DamagedFile, FullTaken, Link, Segment};
use crate::{
    catalog::{Gap, Hole, Outage, Piece, SharedOversight, Timeline},
    encryption::KeyPeriod,
    holds::{Hold, Label},
    ids::{ArchiveId, LivedMillis, Seq, StoredPath, TimelineId, UnixMillis},
    keys::KeyState,
    rows::{RowLog, RowLogFile},
};

/// See [`RecordBody::Copied`](super::RecordBody::Copied).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copied {
    /// The origin: the archive that is copied.
    pub of: ArchiveId,
    /// The replica's newest record before the round. Items of other rounds are discarded.
    pub round: Seq,
    /// The next item.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub item: Option<CopiedItem>,
    /// Set in the last record of the round.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<Commit>,
}

/// The end of a round.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    /// Number of the round's items. If a record of one is lost, the round is not applied.
    pub items: usize,
    /// The origin's newest record in the previous round. If that round is lost, this one is not applied.
    pub after: Option<Link>,
    /// The state of the origin that the replica has now.
    pub position: Position,
    /// The origin's recipients.
    pub sealed_to: Vec<String>,
}

/// A state of the origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The origin's newest record.
    pub head: Link,
    /// The time of that record.
    pub at_ms: UnixMillis,
    /// The origin's age.
    pub lived_ms: LivedMillis,
    /// The origin's current timeline.
    pub timeline: TimelineId,
    /// Files that it gets later have this number or a higher one.
    pub next_item: Seq,
}

/// One change of a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CopiedItem {
    /// A timeline without its lists, which the other items fill.
    Timeline(Box<Timeline>),
    /// A full snapshot.
    Full {
        timeline: TimelineId,
        /// The origin's record.
        taken: FullTaken,
        /// The origin's age at that record.
        lived_ms: LivedMillis,
    },
    /// A change-log segment. It replaces those that it contains.
    Segment {
        timeline: TimelineId,
        /// The origin's record.
        segment: Segment,
        /// The origin's age at that record.
        lived_ms: LivedMillis,
    },
    /// A row log without its files.
    RowLog {
        timeline: TimelineId,
        /// The origin's state of it.
        log: RowLog,
    },
    /// A file of a row log. It replaces those whose parts it has.
    RowFile {
        timeline: TimelineId,
        /// The file's log, by its beginning.
        log: UnixMillis,
        /// The origin's entry.
        file: RowLogFile,
    },
    /// Revisions with missing objects.
    Hole {
        timeline: TimelineId,
        /// The range, and what it lacks.
        hole: Hole,
    },
    /// The recorded ranges with missing objects no longer apply.
    HolesWithdrawn {
        timeline: TimelineId,
        /// The replica's records of them.
        holes: Vec<Seq>,
    },
    /// New gaps, and new or changed outages.
    Interruptions { timeline: TimelineId, gaps: Vec<Gap>, outages: Vec<Outage> },
    /// The recipients of the files before this item.
    Keys(KeyPeriod),
    /// Key rings and removed keys of the origin.
    KeyState(KeyState),
    /// A hold of the origin.
    Hold(Hold),
    /// The end of one.
    Released(Label),
    /// What the origin knows of drills, findings and the user's decisions. It replaces the earlier such item.
    Oversight(Box<SharedOversight>),
    /// An index file of the replica's own.
    Index(Piece),
    /// Files that could not be copied, because the origin has no intact one.
    Damaged(Vec<DamagedFile>),
    /// Damaged files that were copied again, or replaced.
    Repaired(Vec<StoredPath>),
}
