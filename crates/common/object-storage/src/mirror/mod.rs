//! `mirror`: makes one bucket or folder equal to another.
//!
//! ```text
//!   list both ─▶ check names ─▶ plan (pure, with reasons) ─▶ copy in parallel and verify ─▶ delete, if requested
//! ```
//! Names are compared byte for byte: `/c` and `c` are two objects. Objects whose names the target does not support are
//! reported and skipped, and the run counts as incomplete.
//!
//! The records of a backup are copied after its files, so that the target is a valid backup at any time. There are two
//! exceptions after an interruption, until the next run completes: a large backlog of records is not copied in order,
//! and the source may have expired files that the copied records name.
//!
//! Deletions start after all copies have succeeded. By default, nothing is deleted if the source is empty. After an
//! interruption, the next run continues: objects with the same length and a later time are not copied again.

mod names;
mod plan;
mod records;
mod run;
mod survey;
mod watch;

use std::sync::Arc;

pub use self::plan::{CopyStep, Gap, MirrorPlan, Removal, Side, SkipReason, differs, plan};
pub use self::run::{Failure, Options, Report, mirror};
pub use self::watch::{Round, watch};
use crate::progress;

/// An event of a mirror run.
#[derive(Debug, Clone)]
pub enum Event {
    /// Steps, the work that was found, and the work that is done.
    Progress(progress::Event),
    /// The plan is complete and its execution starts.
    Planned(Arc<MirrorPlan>),
    /// An object could not be copied or removed.
    Failed(Failure),
}

impl From<progress::Event> for Event {
    fn from(event: progress::Event) -> Self {
        Self::Progress(event)
    }
}

#[cfg(test)]
mod backup_tests;
#[cfg(test)]
mod tests;
