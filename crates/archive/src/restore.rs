//! Plans the steps of a restore before anything is changed.
//!
//! ```text
//! recovery point + options + existing objects ─▶ RestoreSteps
//! ```

use std::collections::BTreeMap;

use serde::Serialize;

use crate::{
    Error, ErrorKind,
    ids::{Revision, SourcePath},
    index::{Entry, Index},
    limits::NAMED_MAX,
    record::{Plain, Stored},
    resolve::{EndBound, RecoveryPoint, Scope},
};

/// Options of a restore.
#[derive(Debug, Clone, Copy)]
pub struct RestoreOptions<'a> {
    /// Whether to restore objects, and whether all of them are required.
    pub scope: Scope,
    /// Members whose data directories are written; empty if only objects are restored.
    pub members: &'a [String],
    /// The objects of the target revision; absent if only metadata is restored.
    pub objects: Option<Objects<'a>>,
}

/// The objects that a revision references, and where they exist.
#[derive(Debug, Clone, Copy)]
pub struct Objects<'a> {
    /// Referenced objects, with their size in bytes if the metadata contains it.
    pub wanted: &'a BTreeMap<SourcePath, Option<u64>>,
    /// Objects that exist in the target bucket, with their size in bytes.
    pub present: &'a BTreeMap<SourcePath, u64>,
    /// The index of mirrored objects.
    pub index: &'a Index,
}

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
        /// Its revision.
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
    WriteMember {
        /// The member's name.
        name: String,
    },
    /// Compare counts, hashes and sizes with the recorded values.
    Verify,
}

/// A restore plan. The backup executes its [`Step::CopyObject`]; the other steps describe what it does with the metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RestoreSteps {
    /// The steps in order. Objects are copied before the data directories are written.
    pub steps: Vec<Step>,
    /// Bytes to read from the archive.
    pub read_bytes: u64,
    /// Number of objects to copy.
    pub objects: u64,
    /// Their total size at the source in bytes.
    pub object_bytes: u64,
    /// Number of objects that already exist at the target.
    pub present: u64,
    /// What is not restored, and why: one user-readable line each.
    pub lost: Vec<String>,
    /// Further notes for the user.
    pub notes: Vec<String>,
}

/// Plans the restore of a recovery point.
///
/// # Errors
/// If objects are missing or do not match.
pub fn restore_plan(target: &RecoveryPoint, want: &RestoreOptions<'_>) -> Result<RestoreSteps, Error> {
    let mut plan = RestoreSteps {
        steps: Vec::new(),
        read_bytes: 0,
        objects: 0,
        object_bytes: 0,
        present: 0,
        lost: lost_by_time(target),
        notes: target.notes.clone(),
    };
    plan.metadata(target);
    if let Some(objects) = &want.objects {
        plan.objects(objects, want.scope)?;
    }
    plan.steps.extend(want.members.iter().map(|name| Step::WriteMember { name: name.clone() }));
    plan.steps.push(Step::Verify);
    Ok(plan)
}

impl RestoreSteps {
    fn metadata(&mut self, target: &RecoveryPoint) {
        let full = &target.full.taken;
        let (stored, plain) = (full.stored.clone(), full.plain);
        self.read_bytes = self.read_bytes.saturating_add(stored.len);
        self.steps.push(Step::FetchFull { stored, plain, revision: full.revision });
        let mut after = full.revision;
        for piece in &target.tail {
            self.read_bytes = self.read_bytes.saturating_add(piece.stored.len);
            let (stored, plain) = (piece.stored.clone(), piece.plain);
            self.steps.push(Step::ApplyTail { stored, plain, after, stop: target.stop });
            after = after.max(piece.last);
        }
    }

    fn objects(&mut self, objects: &Objects<'_>, scope: Scope) -> Result<(), Error> {
        let mut missing: Vec<&SourcePath> = Vec::new();
        for (path, len) in objects.wanted {
            let Some(entry) = objects.index.get(path.as_str()) else {
                missing.push(path);
                continue;
            };
            if let Some(expected) = len.filter(|len| *len != entry.len) {
                return Err(other_length(path, entry.len, expected));
            }
            match objects.present.get(path) {
                Some(found) if *found == entry.len => self.present += 1,
                Some(found) => {
                    return Err(occupied(path, *found, entry.len));
                }
                None => {
                    self.read_bytes = self.read_bytes.saturating_add(entry.stored.len);
                    self.objects += 1;
                    self.object_bytes = self.object_bytes.saturating_add(entry.len);
                    self.steps.push(Step::CopyObject { object: entry });
                }
            }
        }
        let count = missing.len() as u64;
        if let Some(example) = missing.first().filter(|_| scope == Scope::Everything) {
            return Err(missing_objects(count, example));
        }
        self.lost.extend(missing.iter().take(NAMED_MAX).map(|path| format!("object {path}: not in the archive")));
        if missing.len() > NAMED_MAX {
            self.lost.push(format!("{} more objects that are not in the archive", missing.len() - NAMED_MAX));
        }
        Ok(())
    }
}

fn lost_by_time(target: &RecoveryPoint) -> Vec<String> {
    let mut lost = Vec::new();
    if let Some(given) = target.gives_up {
        let until = given.to.at_ms.map_or(String::new(), |at| format!(" (until {at})"));
        let why = match target.outage {
            Some(outage) => format!("those up to {} may be older than the requested time", outage.until),
            None => "newer than the selected point in time".into(),
        };
        lost.push(format!("revisions {} to {}{until}: {why}", given.from, given.to.revision));
    }
    if let Some(known) = target.known_until_ms {
        lost.push(format!("changes after {known} are not in the archive"));
    }
    if let Some(lack) = &target.lacks {
        lost.push(lack.to_string());
    }
    lost
}

fn missing_objects(count: u64, example: &SourcePath) -> Error {
    let what = format!("{count} objects that this revision references are not in the archive, for example {example}");
    Error::new(ErrorKind::ObjectsMissing, what + ". Nothing was changed")
        .advise("choose another point in time (eyrie backup list), or restore the available objects with --partial")
}

fn occupied(path: &SourcePath, found: u64, expected: u64) -> Error {
    let sizes = format!("{found} bytes there, {expected} bytes in the archive");
    Error::new(ErrorKind::Occupied, format!("the target bucket already has a different object {path}: {sizes}"))
}

fn other_length(path: &SourcePath, found: u64, expected: u64) -> Error {
    let what = format!("{path} has {found} bytes in the archive, but {expected} bytes according to the metadata");
    Error::new(ErrorKind::Damaged, what + ". Nothing was changed").advise("run `eyrie backup verify --read-data`")
}
