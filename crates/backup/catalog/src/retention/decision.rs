//! The decision to keep or delete an item, with its reason.

use std::fmt;

use eyrie_text::{ProposedCommand, command};
use serde::{Deserialize, Serialize};

use super::Period;
use crate::ids::UnixMillis;

/// A decision and its reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "is", content = "because")]
pub enum Decision {
    /// The item is kept.
    Kept(KeepReason),
    /// The item is deleted.
    Removed(DeleteReason),
}

impl Decision {
    /// Whether the item is deleted.
    pub fn goes(self) -> bool {
        matches!(self, Self::Removed(_))
    }
}

/// Why an item is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeepReason {
    /// The file belongs to the last verified chain.
    LastVerified,
    /// The file belongs to the newest chain.
    Newest,
    /// The newest restorable point in time needs it, or the newest verified one.
    NewestRestorable,
    /// A hold or a running command needs it.
    Held,
    /// No chain is verified yet, so nothing is deleted.
    NothingVerified,
    /// No newer chain is verified.
    NoneVerifiedSince,
    /// The source has lost most of its collections or keys since then.
    BeforeLoss,
    /// The file is one of the last `keep-last` verified full snapshots.
    KeepLast,
    /// The file is the newest of its slot.
    Rule {
        /// Length of the slot.
        every: Period,
        /// How long the snapshot is kept.
        keep: Period,
    },
    /// The kept change log begins with it.
    TailBase,
    /// The kept change log will begin with it, when earlier revisions have expired.
    LaterTailBase,
    /// The file is within the period in which every revision is kept.
    TailWindow,
    /// The file connects a kept full snapshot with the kept change log.
    LeadsToTail,
    /// The file is younger than the minimum age.
    Young,
    /// The store does not allow its deletion yet.
    Locked {
        /// End of the object lock.
        until_ms: UnixMillis,
    },
    /// The merged file that replaces it is damaged.
    StandInDamaged,
    /// An unfinished expiry still reads it.
    InUse,
    /// One record can't name more items.
    NextRun,
    /// The file has writes that Milvus had not flushed at a kept point in time.
    RowsOfKeptPoint,
}

/// Why an item is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeleteReason {
    /// No rule keeps a full snapshot of that age and slot.
    NoRule,
    /// The file is older than the kept change log.
    BeforeTail,
    /// No full snapshot precedes it, so it can't be restored.
    NoBase,
    /// A merged file replaces it.
    Superseded,
    /// A checkpoint covers the records.
    Folded,
    /// No kept point in time needs these messages.
    RowsFlushed,
}

impl KeepReason {
    /// The command after which this reason no longer holds.
    pub fn command(self) -> Option<ProposedCommand> {
        matches!(self, Self::NothingVerified | Self::NoneVerifiedSince).then(|| command!("verify --sample 5%"))
    }
}

impl fmt::Display for KeepReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LastVerified => f.write_str("part of the last verified snapshot chain"),
            Self::NewestRestorable => {
                f.write_str("needed for the newest point in time that can be restored completely")
            }
            Self::Held => f.write_str("needed for a hold, or by a running command"),
            Self::Newest => f.write_str("part of the newest snapshot chain"),
            Self::NothingVerified => f.write_str("no snapshot chain is verified yet"),
            Self::NoneVerifiedSince => f.write_str("no newer snapshot chain is verified"),
            Self::BeforeLoss => f.write_str(
                "the source has lost most of its data since then; if that was intended, set keep-before-loss: false",
            ),
            Self::KeepLast => f.write_str("one of the newest snapshots (keep-last)"),
            Self::Rule { every, keep } => write!(f, "one every {every} is kept for {keep}"),
            Self::TailBase => f.write_str("the kept change log begins with this snapshot"),
            Self::LaterTailBase => f.write_str("the kept change log will later begin with this snapshot"),
            Self::TailWindow => f.write_str("every revision of this period is kept"),
            Self::LeadsToTail => f.write_str("connects a kept snapshot to the kept change log"),
            Self::Young => f.write_str("younger than the minimum age"),
            Self::Locked { until_ms } => write!(f, "object lock until {until_ms}"),
            Self::StandInDamaged => f.write_str("a newer file that replaces these files is damaged"),
            Self::NextRun => f.write_str("too many items for one run; the next run deletes this item"),
            Self::RowsOfKeptPoint => f.write_str("Milvus had not flushed these rows at a kept point in time"),
            Self::InUse => f.write_str("still in use by an unfinished expiry"),
        }
    }
}

impl fmt::Display for DeleteReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoRule => "no rule keeps a snapshot of this age",
            Self::BeforeTail => "older than the kept change log",
            Self::NoBase => "cannot be restored: no full snapshot precedes it",
            Self::Superseded => "the data was merged or repacked into newer files",
            Self::RowsFlushed => "no kept point in time needs these messages",
            Self::Folded => "covered by a checkpoint",
        })
    }
}
