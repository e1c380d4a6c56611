//! The imports in progress, and how far each has come.
//!
//! ```text
//! running ─▶ uncommitted ─▶ a broadcast, the commit ─▶ committing ─▶ each shard shows its segments ─▶ completed
//! ```
//! Before Milvus 3.0, an import runs until it is completed. Since then, Milvus acknowledges a commit while the job is
//! committing, so such a job counts as complete. Its rows count as written when the commit reached their shard.
//! Numbers are those of `data_coord.proto` and `internal.proto` in Milvus 3.0.8.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use serde::{Deserialize, Serialize};

use super::broadcast::{Broadcast, BroadcastKind, list_deliveries};
use super::key::ImportWork;
use super::wire::{put_bytes, remove_fields, set_number};
use crate::ids::{CollectionId, HybridTs, SegmentId, TaskId, physical_of};
use crate::limits::FAILED_IMPORT_KEPT_MS;
use crate::wal::LogPositions;
use crate::{Error, Key, proto};

/// Protobuf numbers of the states of a job.
const FAILED: i32 = 4;
const COMPLETED: i32 = 5;
pub(crate) const UNCOMMITTED: i32 = 8;
pub(crate) const COMMITTING: i32 = 9;

const CLEANUP_OF_JOB: u32 = 9;
const RESERVED_BYTES_OF_JOB: u32 = 10;
pub(crate) const STATE_OF_JOB: u32 = 11;
const REASON_OF_JOB: u32 = 12;

/// The field of every kind of task that has the ID of its job.
pub(crate) const JOB_OF_TASK: u32 = 1;

/// An import in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Import {
    /// The name of the target collection.
    pub collection: String,
    #[serde(skip)]
    pub collection_id: CollectionId,
    /// The source files.
    pub files: Vec<String>,
    /// The target segments.
    pub segments: BTreeSet<SegmentId>,
    /// How far it has come.
    #[serde(skip)]
    pub stage: ImportStage,
}

/// How far an import has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImportStage {
    /// Milvus reads its files, or sorts or indexes its segments.
    Running,
    /// The import's segments are complete, and hidden until its commit.
    Uncommitted,
    /// The import's rows belong to the collection, although the keys of some shards may still hide them.
    Committed(ImportCommit),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportCommit {
    pub job: TaskId,
    /// When it took effect, by physical channel.
    times: BTreeMap<String, HybridTs>,
    /// The time for the shards that it has not reached.
    latest: HybridTs,
}

/// Collects the imports from the keys of one Milvus, in any order.
#[derive(Debug, Default)]
pub struct ImportKeys {
    jobs: Vec<proto::ImportJob>,
    segments: BTreeMap<TaskId, BTreeSet<SegmentId>>,
    /// When the commit of each job reached each physical channel.
    deliveries: BTreeMap<TaskId, BTreeMap<String, HybridTs>>,
    clock: HybridTs,
}

impl Import {
    /// The import's commit, if it has one.
    #[must_use]
    pub fn commit(&self) -> Option<&ImportCommit> {
        match &self.stage {
            ImportStage::Committed(commit) => Some(commit),
            ImportStage::Running | ImportStage::Uncommitted => None,
        }
    }
}

impl ImportCommit {
    /// `times` are those of its messages, by physical channel. Without any, it takes effect at `otherwise`.
    #[must_use]
    pub fn new(job: TaskId, times: BTreeMap<String, HybridTs>, otherwise: HybridTs) -> Self {
        let latest = times.values().copied().max().unwrap_or(otherwise);
        Self { job, times, latest }
    }

    /// The time of the rows in a virtual channel.
    #[must_use]
    pub fn time_in(&self, channel: &str) -> HybridTs {
        self.times.get(physical_of(channel)).copied().unwrap_or(self.latest)
    }
}

impl ImportKeys {
    /// Takes any key. Ignores values that cannot be decoded.
    pub fn add(&mut self, key: &Key, value: &[u8]) {
        match key {
            Key::ImportJob(_) => {
                let job = proto::ImportJob::decode(value).ok();
                self.jobs.extend(job.filter(|job| !matches!(job.state, FAILED | COMPLETED)));
            }
            Key::ImportTask(_) => {
                let Ok(task) = proto::ImportTask::decode(value) else { return };
                let segments = task.segment_ids.into_iter().chain(task.sorted_segment_ids).map(SegmentId);
                self.segments.entry(TaskId(task.job_id)).or_default().extend(segments);
            }
            Key::ImportWork(ImportWork::Segment, _) => {
                // The segments of earlier attempts stay hidden, and Milvus drops them at its start.
                let Ok(task) = proto::ImportTaskV3::decode(value) else { return };
                let segment = (task.segment_id != 0).then_some(SegmentId(task.segment_id));
                self.segments.entry(TaskId(task.job_id)).or_default().extend(segment);
            }
            Key::BroadcastTask(_) => {
                let BroadcastKind::CommitImport(job) = Broadcast::of_task(value).kind else { return };
                let times = self.deliveries.entry(job).or_default();
                // Of several commits, Milvus takes the first.
                for (channel, time) in list_deliveries(value) {
                    let first = times.entry(physical_of(&channel).to_owned()).or_insert(time);
                    *first = time.min(*first);
                }
            }
            Key::Clock(name) if name == "gid/timestamp" => {
                self.clock = HybridTs::from_unix_ms(LogPositions::read_clock_ms(value).unwrap_or(0));
            }
            _ => {}
        }
    }

    /// The imports that are neither failed nor completed, by the IDs of their jobs.
    #[must_use]
    pub fn into_imports(self) -> BTreeMap<TaskId, Import> {
        let Self { jobs, mut segments, mut deliveries, clock } = self;
        let mut imports = BTreeMap::new();
        for job in jobs {
            let id = TaskId(job.job_id);
            let times = deliveries.remove(&id).unwrap_or_default();
            let stage = match job.state {
                UNCOMMITTED => ImportStage::Uncommitted,
                COMMITTING => ImportStage::Committed(ImportCommit::new(id, times, clock)),
                _ => ImportStage::Running,
            };

            let import = Import {
                collection: job.collection_name,
                collection_id: CollectionId(job.collection_id),
                files: job.files.into_iter().flat_map(|file| file.paths).collect(),
                segments: segments.remove(&id).unwrap_or_default(),
                stage,
            };
            imports.insert(id, import);
        }
        imports
    }
}

/// Whether neither a commit nor a rollback changes the outcome of a job in this state.
pub(crate) fn is_decided(state: i32) -> bool {
    matches!(state, FAILED | COMPLETED | COMMITTING)
}

/// Makes the value of a job that of a failed one, which Milvus remembers for some days after `at`.
///
/// Milvus stops flushing a physical channel at the commit of a job that it does not know, but passes over that of a
/// failed one. So a queue that may have the commit needs the key.
pub(crate) fn fail_job(value: &[u8], at: HybridTs) -> Result<Vec<u8>, Error> {
    let cleanup = HybridTs::from_unix_ms(at.unix_ms().saturating_add(FAILED_IMPORT_KEPT_MS));
    let rest = remove_fields(value, &[RESERVED_BYTES_OF_JOB, REASON_OF_JOB])?;
    let failed = set_number(rest.as_deref().unwrap_or(value), STATE_OF_JOB, FAILED as u64)?;

    let mut failed = set_number(&failed, CLEANUP_OF_JOB, cleanup.0)?;
    put_bytes(&mut failed, REASON_OF_JOB, b"the metadata was restored to a time before the end of this import");
    Ok(failed)
}
