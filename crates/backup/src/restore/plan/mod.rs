//! What a restore will do. Changes nothing.
//!
//! ```text
//! point_in_time ─▶ metadata ─▶ planner: instances ─▶ milvus, documents ─▶ objects ─▶ Plan
//! recovery point   live keys   choose keys            choose objects      compare with the target
//! ```
//! The result is a [`RestorePlan`] for the user, and a [`PreparedRestore`] for the next step, `execute`.

mod documents;
mod downgrade;
mod instances;
mod metadata;
mod milvus;
mod milvus_snapshots;
mod objects;
mod planner;
mod prepare;

use std::fmt;

use eyrie_archive::restore::RestoreSteps;
use eyrie_archive::{Revision, TimelineId, UnixMillis};
use eyrie_milvus::{Description, TransformReport};
use eyrie_text::byte_size;
use serde::Serialize;

pub use self::instances::LeftOut;
pub(super) use self::milvus_snapshots::{MovedFile, MovedFiles};
pub use self::prepare::{PreparedRestore, prepare};
use super::live_keys::Digest;
use super::report::write_list;

/// A printable restore plan.
#[derive(Debug, Clone, Serialize)]
pub struct RestorePlan {
    /// The id of the archive.
    pub archive: String,
    /// Its address.
    pub from: String,
    /// The timeline.
    pub timeline: TimelineId,
    /// The revision to restore.
    pub revision: Revision,
    /// Its time by the backup's clock.
    pub at_ms: UnixMillis,
    /// The revision of the full snapshot.
    pub full: Revision,
    /// Number of change-log segments to apply.
    #[serde(rename = "tail_pieces")]
    pub segments: usize,
    /// Digest of the source's keys.
    #[serde(rename = "was")]
    pub source_digest: Digest,
    /// Digest of the restored keys, which are changed so that Milvus can start.
    #[serde(rename = "becomes")]
    pub restored_digest: Digest,
    /// The latest revision of the restored store.
    #[serde(rename = "serves")]
    pub final_revision: Revision,
    /// Directories or files to write.
    pub metadata: Vec<String>,
    /// The objects, if requested.
    pub objects: Option<ObjectsPlan>,
    /// Description of each Milvus instance.
    pub milvus: Vec<Description>,
    /// Milvus instances in the keys that are not restored.
    pub left_out: Vec<LeftOut>,
    /// Changes to the keys of each Milvus instance, and what is lost by them.
    pub changes: Vec<TransformReport>,
    /// What is not restored, and why.
    #[serde(rename = "lost")]
    pub not_restored: Vec<String>,
    /// Further notes.
    pub notes: Vec<String>,
    /// Bytes read from the archive for this plan: all of the metadata.
    pub read_bytes: u64,
    /// Estimated time to copy the objects in seconds, based on the rate at which the metadata was read; `None` if there
    /// is too little data.
    pub objects_secs: Option<u64>,
    /// All steps.
    pub steps: RestoreSteps,
}

/// How objects are handled.
#[derive(Debug, Clone, Serialize)]
pub struct ObjectsPlan {
    /// The bucket.
    pub to: String,
    /// Prefix of all names in it.
    pub prefix: String,
    /// Objects that the revision needs.
    pub wanted: u64,
    /// Objects to copy.
    pub copy: u64,
    /// Their bytes.
    pub copy_bytes: u64,
    /// Objects that exist already with the same content.
    pub present: u64,
}

impl fmt::Display for RestorePlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Restore of revision {} ({}), timeline {}", self.revision, self.at_ms, self.timeline)?;
        writeln!(f, "  from archive {} in {}", self.archive, self.from)?;
        let tail = match self.segments {
            0 => String::new(),
            1 => " and 1 change-log segment".into(),
            segments => format!(" and {segments} change-log segments"),
        };
        writeln!(
            f,
            "  full snapshot of revision {}{tail}, {} read: {}",
            self.full,
            byte_size(self.read_bytes),
            self.source_digest
        )?;
        for target in &self.metadata {
            writeln!(f, "  writes {target}")?;
        }
        if !self.metadata.is_empty() {
            let revision = self.final_revision;
            writeln!(f, "  the store will be at revision {revision}; earlier revisions count as compacted")?;
        }
        if let Some(objects) = &self.objects {
            let below = match objects.prefix.as_str() {
                "" => String::new(),
                prefix => format!(" below `{prefix}`"),
            };
            writeln!(
                f,
                "  objects: {} to copy ({}) to {}{below}; {} of {} already exist",
                objects.copy,
                byte_size(objects.copy_bytes),
                objects.to,
                objects.present,
                objects.wanted
            )?;
            if let Some(secs) = self.objects_secs.filter(|_| objects.copy > 0) {
                writeln!(f, "  about {} at the rate of the metadata", time(secs))?;
            }
        }
        for milvus in &self.milvus {
            write!(f, "\n{milvus}")?;
        }
        for changes in &self.changes {
            writeln!(f, "\nChanged in Milvus `{}`:", changes.from_root)?;
            // losses are listed separately below
            let text = changes.to_string();
            text.lines()
                .filter(|line| !self.not_restored.iter().any(|lost| lost == line))
                .try_for_each(|line| writeln!(f, "  {line}"))?;
        }
        write_list(f, "Not restored:", &self.not_restored)?;
        write_list(f, "Notes:", &self.notes)
    }
}

fn time(secs: u64) -> String {
    match secs {
        0..120 => format!("{} s", secs.max(1)),
        120..7200 => format!("{} min", secs / 60),
        _ => format!("{} h {} min", secs / 3600, secs / 60 % 60),
    }
}
