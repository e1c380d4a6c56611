//! Restores one collection, database or partition of the archive into a running Milvus, or exports it as a backup in
//! the format of milvus-backup.
//!
//! ```text
//! point      the requested point in time, or the one before the drop (`drops`)
//! metadata   its keys ─▶ schema, indexes, segments
//! unflushed  the row log up to that point ─▶ binlogs of further segments, in temporary files
//! manifests  for storage version 3, which files a segment has, and whether they can be converted
//! contents   their binlogs in the archive, and what is missing
//! live_rows  how many rows they have after their deletes, and whether primary keys are repeated
//! prepare    what Milvus has under these names ─▶ plan
//! execute    binlogs to Milvus's bucket ─▶ import under a temporary name ─▶ count, load, search ─▶ name and aliases
//! export     binlogs and metadata files to a bucket
//! undo       only the rows that a period has changed, through Milvus's API
//! compare    the count and the newest rows, with those that the running Milvus serves
//! ```
//!
//! `live_rows`, `undo` and `compare` read segments through `segment_reader`.
//!
//! [`prepare`] changes nothing. [`PreparedCollections::run`] can be interrupted at any point; the same request
//! completes the rest. Like those of a full restore, both futures are not `Send`.
//!
//! ```text
//! let request = CollectionRequest::new(Selection::Collection("birds".into()), RestorePoint::BeforeDrop);
//! let prepared = prepare(&config, &archive, request, &reporter).await?;
//! show(prepared.plan());
//! let report = prepared.run(&reporter).await?;
//! ```

pub mod compare;
mod contents;
mod copy;
mod drops;
mod execute;
mod expiry;
mod export;
mod later_settings;
mod live_rows;
mod log_files;
mod manifests;
mod metadata;
mod point;
mod prepare;
mod repeated_keys;
mod segment_reader;
mod temporary_log;
mod text;
pub mod undo;
mod unflushed;

use std::path::PathBuf;

use eyrie_archive::findings::Warning;
use eyrie_catalog::{PointInTime, Revision, TimelineId, UnixMillis};
use serde::Serialize;

pub use self::export::{ExportPlan, ExportRequest, PreparedExport, prepare_export};
pub use self::live_rows::{count_restored_rows, narrow_row_counts};
pub use self::prepare::{PreparedCollections, prepare};
use crate::render::{Findings, Renderer};

/// What to restore. A collection is `NAME` or `DATABASE.NAME`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selection {
    /// One collection.
    Collection(String),
    /// The collections of a database.
    Database(String),
    /// One partition.
    Partition {
        collection: String,
        /// The partition's name.
        partition: String,
    },
}

/// The point in time. Parses from `before-drop`, and from everything that `--at` accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestorePoint {
    /// A time, a revision, or the latest one.
    At(PointInTime),
    /// The last revision before the selection was last dropped.
    BeforeDrop,
}

/// A request to restore into the Milvus at `milvus.address`.
#[derive(Debug, Clone)]
pub struct CollectionRequest {
    /// What to restore.
    pub selection: Selection,
    /// The point in time.
    pub at: RestorePoint,
    /// The point's timeline; `None`: the latest, or for a time the one that was current then.
    pub timeline: Option<TimelineId>,
    /// `--as`: another name for the collection or the database. A partition becomes a collection of this name.
    pub new_name: Option<String>,
    /// Replaces existing collections. They are kept under another name.
    pub replace: bool,
    /// Restores what exists, even if the archive lacks binlogs.
    pub partial: bool,
    /// Milvus's `localStorage.path`, if Milvus sees the folder `milvus.bucket` under another path.
    pub local_path: Option<PathBuf>,
    /// Words the findings for the caller's command.
    pub renderer: Renderer,
}

/// What a restore will do. Formats as text for a terminal.
#[derive(Debug, Clone, Serialize)]
pub struct CollectionPlan {
    /// The address of the archive.
    pub from: String,
    /// Host and port of Milvus.
    pub milvus: String,
    /// The collections, by name.
    pub collections: Vec<PlannedCollection>,
    /// What the user must know before using the result, such as rows that the point in time lacks.
    pub warnings: Findings<Warning>,
    /// Further notes.
    pub notes: Vec<String>,
}

/// One collection of a plan.
#[derive(Debug, Clone, Serialize)]
pub struct PlannedCollection {
    /// The collection's name in the archive: `DATABASE.NAME`.
    pub source: String,
    /// The collection's name afterwards: `DATABASE.NAME`.
    pub target: String,
    /// What happens to that name.
    pub action: TargetAction,
    /// The timeline of its point in time.
    pub timeline: TimelineId,
    pub revision: Revision,
    /// When the backup received that revision.
    pub at_ms: UnixMillis,
    /// Rows in its binlogs and in the row log, including deleted ones.
    pub rows: u64,
    /// Deletes that are applied to these rows, including those of L0 segments.
    pub deletes: u64,
    /// The rows after these deletes; `None` if they cannot be counted.
    pub live_rows: Option<u64>,
    /// Segments with rows.
    pub segments: u64,
    /// Objects that are read from the archive, without the row log.
    pub objects: u64,
    pub bytes: u64,
    /// Names of the fields.
    pub fields: Vec<String>,
    /// Names of the partitions.
    pub partitions: Vec<String>,
    /// The indexes, each as `TYPE on FIELD`.
    pub indexes: Vec<String>,
    /// The aliases that it gets.
    pub aliases: Vec<String>,
    /// The grants that it gets again, each as `PRIVILEGE for the role ROLE`.
    pub grants: Vec<String>,
    /// Whether the collection is loaded and searched.
    pub load: bool,
    /// What the point in time has and lacks of it.
    pub verdict: CollectionVerdict,
}

/// What happens to the target name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TargetAction {
    /// The collection is created.
    Create,
    /// The existing collection gets another name, after its replacement is verified.
    Replace,
    /// The partition is added to the existing collection.
    AddPartition,
    /// An interrupted run of this restore is completed.
    Resume,
}

/// What a point in time has and lacks of one collection. The warnings and notes of the plan say the same in words.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct CollectionVerdict {
    /// Binlogs that the archive lacks, or has only damaged.
    pub missing_objects: u64,
    /// Rows of the segments that are left out for that reason.
    pub missing_rows: u64,
    /// Deletes that are lost for that reason, so that their rows come back.
    pub missing_deletes: u64,
    /// The period before the point in time whose writes were only in the message queue, and may be missing; `None` if it
    /// was idle, or if the row log has them.
    pub unflushed_ms: Option<u64>,
    /// Whether writes are missing because a file of the row log is damaged.
    pub is_row_log_damaged: bool,
    /// Whether writes of the point in time are left out, or may be. A warning says why.
    pub omits_writes: bool,
    /// What the row log adds; `None` if it is not used.
    pub replayed: Option<ReplayedWrites>,
    /// Deletes in L0 segments.
    pub l0_deletes: u64,
    /// Segments that are left out because a compaction has their rows in other segments, too.
    pub compacted_segments: u64,
    /// Why it is unknown whether the archive's rows, as this release reads them, are those of the collection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub doubt: Option<String>,
}

/// The writes that come from the row log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct ReplayedWrites {
    /// The collection has every write that was acknowledged before this time.
    pub until_ms: UnixMillis,
    /// Rows that are inserted.
    pub inserts: u64,
    /// Primary keys that are deleted. Milvus may have flushed some of these deletes, too.
    pub deletes: u64,
}

/// The verified result. Formats as text for a terminal.
#[derive(Debug, Clone, Serialize)]
pub struct CollectionReport {
    pub collections: Vec<RestoredCollection>,
    /// The warnings of the plan, and those that arose since.
    pub warnings: Findings<Warning>,
    /// Duration in milliseconds, including the plan.
    pub took_ms: u64,
}

/// One restored collection.
#[derive(Debug, Clone, Serialize)]
pub struct RestoredCollection {
    /// The collection's name: `DATABASE.NAME`.
    pub target: String,
    /// The partition, if only one was restored.
    pub partition: Option<String>,
    pub revision: Revision,
    /// The rows that Milvus has counted.
    pub rows: u64,
    pub loaded: bool,
    /// The results of a search for ten neighbours; `None` if it is not loaded, or has no dense vectors.
    pub search_results: Option<usize>,
    /// The aliases that lead to it.
    pub aliases: Vec<String>,
    /// The name that the replaced collection has now.
    pub replaced: Option<String>,
    /// False if rows or deletes of the point in time are missing, or may be.
    pub complete: bool,
    /// As in [`CollectionVerdict`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub doubt: Option<String>,
    /// The steps that Milvus has rejected, each with its reason.
    pub left_to_do: Vec<String>,
}

impl CollectionRequest {
    /// A request that replaces nothing and accepts no missing objects.
    pub fn new(selection: Selection, at: RestorePoint) -> Self {
        let renderer = text::default_renderer(&selection, at);
        Self {
            selection,
            at,
            timeline: None,
            new_name: None,
            replace: false,
            partial: false,
            local_path: None,
            renderer,
        }
    }
}

impl CollectionReport {
    /// Whether every collection has all its rows, and nothing is left to do.
    pub fn is_complete(&self) -> bool {
        self.collections.iter().all(|collection| collection.complete && collection.left_to_do.is_empty())
    }
}

impl CollectionVerdict {
    /// Whether the result has every write of the point in time, also those that Milvus had not flushed.
    pub fn has_all_rows(&self) -> bool {
        self.is_complete() && self.unflushed_ms.is_none() && !self.omits_writes
    }

    /// Whether the archive is known to have every binlog, and no needed file of the row log is damaged.
    pub fn is_complete(&self) -> bool {
        let has_all_binlogs = (self.missing_objects, self.missing_rows, self.missing_deletes) == (0, 0, 0);
        has_all_binlogs && !self.is_row_log_damaged && self.doubt.is_none()
    }
}

/// The points in time from which these collections are read.
fn list_points(collections: &[PlannedCollection]) -> Vec<(TimelineId, Revision)> {
    collections.iter().map(|collection| (collection.timeline, collection.revision)).collect()
}
