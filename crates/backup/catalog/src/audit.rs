//! What an auditor asks of the past: when restores were tested, and how much one would have lost at worst.

use serde::{Deserialize, Serialize};

use crate::ids::{Revision, UnixMillis};
use crate::limits::{AUDITED_DAYS_MAX, AUDITED_DRILLS_MAX};
use crate::record::Drilled;

const DAY_MS: i64 = 86_400_000;

/// The last drills and losses, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audit {
    pub drills: Vec<AuditedDrill>,
    /// The longest of each day on which the backup ran, by UTC.
    pub losses: Vec<PossibleLoss>,
    /// Since when `losses` covers every day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began_ms: Option<UnixMillis>,
}

/// A drill, without its details.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AuditedDrill {
    pub at_ms: UnixMillis,
    /// The restored revision.
    pub revision: Revision,
    pub result: DrillResult,
    /// The estimated time of a restore, if the drill has passed.
    pub restore_ms: Option<u64>,
}

/// How a drill has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrillResult {
    Succeeded,
    /// The restore has worked, but its rows were not understood, or Milvus has not let the drill compare them.
    Unknown,
    Failed,
}

/// The period of writes that a restore would have lost at one time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PossibleLoss {
    pub at_ms: UnixMillis,
    pub secs: u64,
}

impl Audit {
    /// The part from this time on. A day of which only the end is asked for counts with its longest loss, as an upper bound.
    #[must_use]
    pub fn since(&self, since_ms: UnixMillis) -> Self {
        Self {
            drills: self.drills.iter().filter(|drill| drill.at_ms >= since_ms).copied().collect(),
            losses: self.losses.iter().filter(|loss| day_of(loss.at_ms) >= day_of(since_ms)).copied().collect(),
            began_ms: self.began_ms.map(|began_ms| began_ms.max(since_ms)),
        }
    }

    /// Whether a loss is the longest of its day so far.
    pub fn is_new(&self, loss: PossibleLoss) -> bool {
        !self.losses.iter().any(|known| day_of(known.at_ms) == day_of(loss.at_ms) && known.secs >= loss.secs)
    }

    /// Days are forgotten by their number and not by their age, so that a clock that jumps ahead erases none.
    pub(crate) fn add_loss(&mut self, loss: PossibleLoss) {
        if self.is_new(loss) {
            self.losses.retain(|known| day_of(known.at_ms) != day_of(loss.at_ms));
            self.losses.insert(self.losses.partition_point(|known| known.at_ms < loss.at_ms), loss);
            self.began_ms.get_or_insert(loss.at_ms);
            if self.losses.len() > AUDITED_DAYS_MAX {
                self.losses.remove(0);
                self.began_ms = self.losses.first().map(|first| first.at_ms);
            }
        }
    }

    pub(crate) fn add_drill(&mut self, drill: AuditedDrill) {
        if let Err(at) = self.drills.binary_search(&drill) {
            self.drills.insert(at, drill);
        }
        self.drills.drain(..self.drills.len().saturating_sub(AUDITED_DRILLS_MAX));
    }
}

impl AuditedDrill {
    pub(crate) fn of(at_ms: UnixMillis, drilled: &Drilled) -> Self {
        let is_open = drilled.scope.as_ref().is_some_and(|scope| scope.has_doubt || scope.is_uncompared);
        let result = match (drilled.ok, is_open) {
            (false, _) => DrillResult::Failed,
            (true, true) => DrillResult::Unknown,
            (true, false) => DrillResult::Succeeded,
        };
        Self { at_ms, revision: drilled.revision, result, restore_ms: drilled.restore_time_ms() }
    }
}

fn day_of(at_ms: UnixMillis) -> i64 {
    at_ms.0.div_euclid(DAY_MS)
}
