//! The steps of a restore, as its plan lists them before anything is changed.

use eyrie_text::{ArchiveFlags, command};
use serde::Serialize;

use crate::{
    ids::Revision,
    index::Entry,
    limits::PLANNED_COPIES_LISTED_MAX,
    record::{Plain, Stored},
    resolve::{EndBound, PointNote, RecoveryPoint},
};

/// A step of a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "do")]
pub enum Step {
    /// Fetch the full snapshot and check both hashes.
    FetchFull {
        /// The stored file.
        stored: Stored,
        /// Expected content.
        plain: Plain,
        revision: Revision,
    },
    /// Fetch a change-log segment, check both hashes, and apply its revisions after `after`.
    ApplyTail {
        /// The stored file.
        stored: Stored,
        /// Expected content.
        plain: Plain,
        /// Revisions up to this one are already applied.
        after: Revision,
        /// Where to stop applying.
        stop: EndBound,
    },
    /// Copy an object into the target bucket.
    CopyObject {
        /// The index entry, with source path and stored file.
        object: Entry,
    },
    /// Write the data directory of a member.
    WriteMember { name: String },
    /// Compare counts, hashes and sizes with the recorded values.
    Verify,
}

/// Describes what a restore does.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct RestoreSteps {
    /// The steps in order. Objects are copied before the data directories are written.
    pub steps: Vec<Step>,
    /// Bytes to read from the archive.
    pub read_bytes: u64,
    /// Number of objects to copy.
    pub objects: u64,
    /// Number of those that `steps` leaves out, because they are many.
    pub unlisted_objects: u64,
    /// Total size of the objects to copy, at the source in bytes.
    pub object_bytes: u64,
    /// Number of objects that already exist at the target.
    pub present: u64,
    /// What is not restored, and why: one user-readable line each.
    pub lost: Vec<String>,
    /// These losses without revisions and timelines.
    #[serde(skip)]
    pub lost_in_short: Vec<String>,
    /// Further notes for the user.
    pub notes: Vec<PointNote>,
}

impl RestoreSteps {
    /// The steps for the metadata of a recovery point, and for the data directories of these members.
    pub fn new(target: &RecoveryPoint, members: &[String], flags: &ArchiveFlags) -> Self {
        let mut plan = Self {
            lost: lost_by_time(target, flags),
            lost_in_short: summarize_lost_by_time(target, flags),
            notes: target.notes.clone(),
            ..Self::default()
        };
        plan.metadata(target);
        plan.steps.extend(members.iter().map(|name| Step::WriteMember { name: name.clone() }));
        plan.steps.push(Step::Verify);
        plan
    }

    /// Adds the copy of an object.
    pub fn add_copy(&mut self, entry: &Entry) {
        self.read_bytes = self.read_bytes.saturating_add(entry.stored.len);
        self.object_bytes = self.object_bytes.saturating_add(entry.len);
        self.objects += 1;
        if self.objects > PLANNED_COPIES_LISTED_MAX as u64 {
            self.unlisted_objects += 1;
            return;
        }

        let later = self.steps.iter().rev().take_while(|step| matches!(step, Step::WriteMember { .. } | Step::Verify));
        let at = self.steps.len() - later.count();
        self.steps.insert(at, Step::CopyObject { object: entry.clone() });
    }

    fn metadata(&mut self, target: &RecoveryPoint) {
        let full = &target.full.taken;
        let stored = full.stored.clone();
        let plain = full.plain;
        self.read_bytes = self.read_bytes.saturating_add(stored.len);
        self.steps.push(Step::FetchFull { stored, plain, revision: full.revision });
        let mut after = full.revision;
        for piece in &target.tail {
            self.read_bytes = self.read_bytes.saturating_add(piece.stored.len);
            let stored = piece.stored.clone();
            let plain = piece.plain;
            self.steps.push(Step::ApplyTail { stored, plain, after, stop: target.stop });
            after = after.max(piece.last);
        }
    }
}

fn summarize_lost_by_time(target: &RecoveryPoint, flags: &ArchiveFlags) -> Vec<String> {
    let end = if target.gives_up.is_none() { target.known_until_ms } else { None };
    let has_later_changes = target.gives_up.is_some() || target.later_timeline.is_some();
    let archived = format!("`{}` shows the changes that stay in the archive", command!("history").on(flags));
    let later = match (end, has_later_changes) {
        (Some(end), false) => Some(format!("changes after {end}: the backup ends at that time")),
        (Some(end), true) => Some(format!("changes after {end}; {archived}")),
        (None, true) => Some(format!("changes after this point in time; {archived}")),
        (None, false) => None,
    };
    later.into_iter().chain(target.lacks.as_ref().map(ToString::to_string)).collect()
}

fn lost_by_time(target: &RecoveryPoint, flags: &ArchiveFlags) -> Vec<String> {
    let mut lost = Vec::new();
    if let Some(given) = target.gives_up {
        let until = given.to.at_ms.map_or(String::new(), |at| format!(" (until {at})"));
        let why = match target.outage {
            Some(outage) => format!("the revisions up to {} may be older than the requested time", outage.until),
            None => "newer than the selected point in time".into(),
        };
        lost.push(format!("revisions {} to {}{until}: {why}", given.from, given.to.revision));
    }
    if let Some(known) = target.known_until_ms {
        let why = match target.later_timeline {
            Some(_) => format!("the backup of timeline {} ends at that time", target.timeline),
            None => "the backup ends at that time".into(),
        };
        lost.push(format!("changes after {known}: {why}"));
    }
    if let Some(newest) = target.later_timeline {
        lost.push(format!(
            "all changes on later timelines, up to timeline {newest}: they stay in the archive, and `{}` shows them",
            command!("list").on(flags)
        ));
    }
    if let Some(lack) = &target.lacks {
        lost.push(lack.to_string());
    }
    lost
}
