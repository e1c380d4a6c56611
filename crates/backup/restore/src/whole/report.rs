//! What a restore did, for people and as JSON, and the next steps for the user.

use std::fmt;
use std::ops::Deref;
use std::path::PathBuf;

use eyrie_text::{byte_size, plural};
use serde::{Serialize, Serializer};

use super::next_steps::NextStep;
use super::plan::RestorePlan;
use super::shards::Shard;
use super::summary::CollectionRows;
use crate::render::write_list;

/// The fields of a plan that its report has in JSON.
const REPORTED_FIELDS: [&str; 13] = [
    "revision", "at_ms", "timeline", "was", "becomes", "serves", "metadata", "rows", "rpo", "warnings", "lost",
    "notes", "settings",
];

/// The result of a verified restore. Formats with all details; see [`RestoreReport::summary`].
///
/// Drop it after reporting the result: until then, the same request counts as unfinished and can be repeated.
#[derive(Debug, Serialize)]
pub struct RestoreReport {
    /// The plan, with what its execution has found.
    #[serde(flatten, serialize_with = "serialize_plan")]
    pub(super) plan: RestorePlan,
    /// The share of the objects that was restored, if it was only one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard: Option<Shard>,
    /// Objects copied in this run.
    pub objects_copied: u64,
    pub bytes_copied: u64,
    /// Verified objects of this and earlier runs.
    #[serde(rename = "objects_whole")]
    pub objects_verified: u64,
    /// The verified objects that this run has not read, because the bucket lists them as unchanged.
    pub objects_unread: u64,
    /// Whether objects are known or suspected to be missing or wrong.
    pub lacks_objects: bool,
    /// The next steps, in order.
    pub next: Vec<NextStep>,
    /// The restored collections.
    pub collections: Vec<CollectionRows>,
    /// Duration in milliseconds.
    pub took_ms: u64,
    /// The restore marker, which stays until this is dropped.
    #[serde(skip)]
    pub(super) marker: Option<PathBuf>,
}

impl Deref for RestoreReport {
    type Target = RestorePlan;

    fn deref(&self) -> &RestorePlan {
        &self.plan
    }
}

impl Drop for RestoreReport {
    fn drop(&mut self) {
        // No sync: an interruption during the sync would come after the deletion anyway.
        if let Some(marker) = &self.marker {
            let _ = std::fs::remove_file(marker);
        }
    }
}

impl fmt::Display for RestoreReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.warnings)?;
        let revision = self.revision;
        let at_ms = self.at_ms;
        match self.shard {
            Some(shard) => writeln!(f, "Shard {shard} of the objects of revision {revision} ({at_ms}) is done.")?,
            None => {
                write!(f, "Restored: revision {revision} ({at_ms}), which had {}.\n{}", self.source_digest, self.rpo)?
            }
        }
        if !self.metadata.is_empty() {
            let digest = &self.restored_digest;
            let revision = self.final_revision;
            writeln!(f, "The written data was read back and verified: {digest}, revision {revision}.")?;
        }
        self.metadata.iter().try_for_each(|target| writeln!(f, "  {target}"))?;
        self.rows.iter().try_for_each(|rows| write!(f, "{rows}"))?;
        if self.objects_verified > 0 {
            let verified = plural(self.objects_verified, "object");
            let copied = self.objects_copied;
            let size = byte_size(self.bytes_copied);
            writeln!(f, "{verified} verified by size and hash; {copied} had to be copied ({size}).")?;
        }
        if self.objects_unread > 0 {
            writeln!(
                f,
                "Of these objects, {} were checked only against the bucket's listing, and not read again.",
                self.objects_unread
            )?;
        }
        writeln!(f, "It took {:.1} s.", self.took_ms as f64 / 1000.0)?;
        write!(f, "{}", self.not_restored)?;
        write_list(f, "Notes:", &self.notes.to_vec())?;
        write_list(f, "Next:", &self.next.iter().map(ToString::to_string).collect::<Vec<_>>())
    }
}

fn serialize_plan<S: Serializer>(plan: &RestorePlan, serializer: S) -> Result<S::Ok, S::Error> {
    let fields = serde_json::to_value(plan).map_err(<S::Error as serde::ser::Error>::custom)?;
    let reported = REPORTED_FIELDS.into_iter().filter_map(|name| Some((name, fields.get(name)?)));
    serializer.collect_map(reported.chain([("has_doubt", &plan.has_doubt().into())]))
}
