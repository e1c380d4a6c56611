//! What a restore will do. Writes only temporary files and, except in a dry run, the lease of its point.
//!
//! ```text
//! prepare    checks the target of the metadata, and reads the catalog
//! point      which point in time the request means; `gap` refuses a default that takes intact collections back
//! metadata   full snapshot + change log ─▶ live keys; `login` adds the users
//! planner    instances ─▶ queue and rows ─▶ objects to copy or to check ─▶ changes of the keys ─▶ revision
//! fallback   plans again where files are damaged; `replica_plan` decides whether a replica gives more
//! ```
//! Each step takes arguments and returns its findings. The result is a [`RestorePlan`] for the user, and a [`PreparedRestore`]
//! for `execute`.

mod bucket_check;
mod bucket_prefix;
mod copies;
mod documents;
mod downgrade;
mod fallback;
mod gap;
mod inputs;
mod instances;
mod last_checks;
mod login;
mod metadata;
mod milvus;
mod milvus_snapshots;
mod neighbors;
mod notes;
mod object_choice;
mod objects;
mod open_tasks;
mod placement;
mod planner;
mod point;
mod prepare;
mod private_keys;
mod queue_move;
mod receipt;
mod replica_plan;
mod revisions;
mod rows;
mod rpo;
mod sameness;
mod selection;
mod statistics;
mod unchecked;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;

use eyrie_archive::Point;
use eyrie_archive::findings::{Loss, Warning};
use eyrie_archive::wording::duration;
use eyrie_catalog::restore::RestoreSteps;
use eyrie_catalog::{Revision, TimelineId, UnixMillis};
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_milvus_formats::{Description, TransformReport};
use eyrie_text::byte_size;
use serde::Serialize;

pub(super) use self::bucket_check::{StoreCheck, check_store};
pub(super) use self::copies::{ObjectAction, PlannedObject, PlannedObjects};
pub use self::instances::LeftOut;
pub(crate) use self::instances::is_only_instance;
pub(super) use self::milvus_snapshots::{MovedFile, MovedFiles};
pub use self::neighbors::KeyOwners;
pub use self::notes::Notes;
pub(super) use self::objects::{Listing, ObjectTarget, list_existing};
pub use self::prepare::{PreparedRestore, prepare};
pub use self::rpo::{Rpo, UnflushedCollection};
use super::live_keys::Digest;
use super::rows::RowsPlan;
use super::settings::RestoredSettings;
use super::shards::Shard;
use crate::render::{Findings, write_list};

/// A restore plan. Formats with all details; see [`RestorePlan::summary`].
#[derive(Debug, Clone, Serialize)]
pub struct RestorePlan {
    /// The numbers of rows that are known better than from the metadata.
    #[serde(skip)]
    pub counted_rows: BTreeMap<CollectionId, RangeInclusive<u64>>,
    /// The id of the archive.
    pub archive: String,
    /// The archive's address.
    pub from: String,
    /// The point in time. The next three fields describe it in JSON.
    #[serde(skip)]
    pub point: Point,
    pub timeline: TimelineId,
    pub revision: Revision,
    /// The point's time by the backup's clock.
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
    /// What is written, in sentences.
    #[serde(skip)]
    pub(super) metadata_actions: Vec<String>,
    /// The objects, if requested.
    pub objects: Option<ObjectsPlan>,
    /// The writes that Milvus replays from a rebuilt queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows: Option<RowsPlan>,
    /// Description of each Milvus instance.
    pub milvus: Vec<Description>,
    /// Milvus instances in the keys that are not restored.
    pub left_out: Vec<LeftOut>,
    /// Changes to the keys of each Milvus instance, and what is lost by them.
    pub changes: Vec<TransformReport>,
    /// The age of its rows and metadata.
    pub rpo: Rpo,
    /// What the user must know before using the result.
    pub warnings: Findings<Warning>,
    /// What is not restored, and why.
    #[serde(rename = "lost")]
    pub not_restored: Findings<Loss>,
    /// Further notes.
    pub notes: Notes,
    /// The settings that are written for Milvus and its backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<RestoredSettings>,
    /// Bytes read from the archive for this plan: all of the metadata.
    pub read_bytes: u64,
    /// Estimated time to copy the objects in seconds, based on the rate at which the metadata was read; `None` if there
    /// is too little data.
    pub objects_secs: Option<u64>,
    /// All steps.
    pub steps: RestoreSteps,
}

/// How objects are handled.
#[derive(Debug, Clone, Default, Serialize)]
pub struct ObjectsPlan {
    /// The bucket.
    pub to: String,
    /// The endpoint of its server; empty for a folder.
    #[serde(skip)]
    pub server: String,
    /// Prefix of all names in it.
    pub prefix: String,
    /// Milvus's `localStorage.path`, if Milvus must see the folder under another path.
    #[serde(skip)]
    pub local_path: Option<String>,
    /// The share of the objects that the other fields describe, if it is only one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard: Option<Shard>,
    /// Objects that the revision needs.
    pub wanted: u64,
    pub copy: u64,
    pub copy_bytes: u64,
    /// Objects that exist already with the same content.
    pub present: u64,
    /// The existing objects that were not read, because the bucket lists them as unchanged.
    pub unread: u64,
    /// Objects of replaced segments and deleted indexes, which are left out. Each shard states the number for all shards.
    pub replaced: u64,
    /// Whether the bucket does not exist, and is created.
    pub creates_bucket: bool,
}

impl RestorePlan {
    fn write_objects(&self, f: &mut fmt::Formatter<'_>, objects: &ObjectsPlan) -> fmt::Result {
        if objects.creates_bucket {
            writeln!(f, "  creates the bucket {}, which does not exist", objects.to)?;
        }
        if let Some(shard) = objects.shard {
            writeln!(f, "  only shard {shard} of the objects, and no metadata")?;
        }
        let below = match objects.prefix.as_str() {
            "" => String::new(),
            prefix => format!(" under `{prefix}`"),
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
        if !objects.server.is_empty() {
            writeln!(f, "    on the server {}", objects.server)?;
        }
        if objects.replaced > 0 {
            let count = objects.replaced;
            writeln!(f, "    left out: {count} of replaced segments and deleted indexes, which Milvus does not need")?;
        }
        if let Some(secs) = self.objects_secs
            && objects.copy > 0
        {
            writeln!(
                f,
                "  copying takes about {}, estimated from how fast the metadata was read",
                duration(secs * 1000)
            )?;
        }
        Ok(())
    }
}

impl fmt::Display for RestorePlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.warnings)?;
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
        write!(f, "{}", self.rpo)?;
        for action in &self.metadata_actions {
            writeln!(f, "  {action}")?;
        }
        if !self.metadata.is_empty() {
            let revision = self.final_revision;
            writeln!(f, "  the restored etcd starts at revision {revision}; earlier revisions count as compacted")?;
        }
        if let Some(objects) = &self.objects {
            self.write_objects(f, objects)?;
        }
        self.rows.iter().try_for_each(|rows| write!(f, "{rows}"))?;
        for milvus in &self.milvus {
            write!(f, "\n{milvus}")?;
        }
        for changes in &self.changes {
            // losses are listed separately below
            let text = TransformReport { lost: Vec::new(), ..changes.clone() }.to_string();
            let lines: Vec<String> = text.lines().map(str::to_owned).collect();
            write_list(f, &format!("Changed in Milvus `{}`:", changes.from_root), &lines)?;
        }
        write!(f, "{}", self.not_restored)?;
        write_list(f, "Notes:", &self.notes.to_vec())
    }
}
