//! The jobs that restore and export Milvus's own snapshots (3.0).
//!
//! ```text
//! pin the snapshot ─▶ create collection and indexes ─▶ broadcast ─▶ job ─▶ tasks copy segments ─▶ job ends ─▶ unpin
//! ```
//! The new collection can be used from the second step on, and gets its rows and deletes segment by segment. Numbers
//! are those of `data_coord.proto` and `messages.proto` in Milvus.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use eyrie_text::printable;
use prost::Message;
use prost::encoding::encode_varint;
use serde::Serialize;

use super::broadcast::{is_finished_task, read_header};
use super::catalog::{Catalog, CollectionState};
use super::key::{Key, SnapshotWork};
use super::value::{SNAPSHOT_COMMITTED, SegmentState};
use super::wire::{put_bytes, read_bytes, read_id, read_number, read_packed, retain_bytes};
use crate::ids::{CollectionId, SegmentId, TaskId};
use crate::{Error, proto};

/// The property with which Milvus creates the collection for a snapshot. The collection keeps it.
pub const PRESERVE_FIELD_IDS: &str = "preserve_field_ids";

/// The last states of jobs and tasks.
const COMPLETED: u64 = 3;
const FAILED: u64 = 4;

const JOB: RestoreFields = RestoreFields { collection: 3, snapshot: 16, source: 17, pin: 18 };
const STATE_OF_JOB: u32 = 5;
const MAPPINGS_OF_JOB: u32 = 7;
const JOB_OF_TASK: u32 = 2;
const STATE_OF_TASK: u32 = 7;
const MAPPINGS_OF_TASK: u32 = 9;
const TARGET_OF_MAPPING: u32 = 2;
const STATE_OF_EXPORT: u32 = 8;
const PIN_OF_EXPORT: u32 = 21;
const PINS_OF_SNAPSHOT: u32 = 11;
const EXPIRIES_OF_SNAPSHOT: u32 = 12;
const PIN_OF_EXPIRY: u32 = 1;

/// The type of the broadcast that creates a job.
const RESTORE_SNAPSHOT: &str = "39";
const BROADCAST_HEADER: RestoreFields = RestoreFields { collection: 2, snapshot: 1, source: 4, pin: 5 };
const JOB_OF_HEADER: u32 = 3;

/// What the keys say about snapshots and their jobs.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SnapshotJobs {
    /// The names of complete snapshots.
    names: BTreeMap<Key, String>,
    /// The pins on all snapshots. Users can add their own.
    pins: BTreeSet<u64>,
    restores: BTreeMap<TaskId, RestoreJob>,
    tasks: BTreeMap<TaskId, CopyTask>,
    /// The unfinished broadcasts that begin a restore, each with its job.
    broadcasts: BTreeMap<Key, (TaskId, RestoreJob)>,
    /// State and pin of each export.
    exports: BTreeMap<TaskId, (u64, u64)>,
    /// The collections that were created for a snapshot.
    targets: BTreeSet<CollectionId>,
}

/// A collection that has only a part of the snapshot from which it was being restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UnfinishedRestore {
    #[serde(skip)]
    pub collection_id: CollectionId,
    /// The collection's name, with its database.
    pub collection: String,
    /// The name of the snapshot, and that of its collection. `None` for an export, and if the keys do not tell.
    pub snapshot: Option<(String, String)>,
    /// Whether Milvus had given up already.
    pub has_failed: bool,
}

/// What a restore of the metadata does with the jobs.
#[derive(Clone, Debug)]
pub(crate) struct JobCleanup {
    /// The jobs and tasks that have nothing left to copy.
    kept: BTreeSet<Key>,
    broadcasts: BTreeSet<Key>,
    /// The pins of all jobs. Until it expires after a day, a pin prevents the drop of its snapshot.
    pins: BTreeSet<u64>,
}

#[derive(Clone, Debug, PartialEq)]
struct RestoreJob {
    collection: CollectionId,
    snapshot: String,
    source: CollectionId,
    pin: u64,
    state: u64,
    segments: BTreeSet<SegmentId>,
}

#[derive(Clone, Debug, PartialEq)]
struct CopyTask {
    job: TaskId,
    state: u64,
    segments: BTreeSet<SegmentId>,
}

/// The field numbers of what a job and its broadcast have in common.
struct RestoreFields {
    collection: u32,
    snapshot: u32,
    source: u32,
    pin: u32,
}

impl Catalog {
    /// A snapshot's name with that of its collection, for messages.
    #[must_use]
    pub fn name_of_snapshot(&self, key: &Key) -> String {
        match (key, self.snapshot_jobs.names.get(key)) {
            (Key::Snapshot(id, _), Some(name)) => printable(format!("{name} of {}", self.name_of(*id))),
            _ => key.to_string(),
        }
    }

    /// The collections that lack a part of their snapshot.
    #[must_use]
    pub fn list_unfinished_restores(&self) -> Vec<UnfinishedRestore> {
        let jobs = &self.snapshot_jobs;
        let begun = jobs.broadcasts.values().filter(|(id, _)| !jobs.restores.contains_key(id)).map(|(_, job)| job);
        let open = jobs.restores.iter().filter(|(id, job)| !jobs.has_copied_all(self, **id, job)).map(|(_, job)| job);
        let known = begun.chain(open).map(|job| (job.collection, Some(job)));
        let all = known.chain(jobs.list_awaiting_broadcast(self).into_iter().map(|id| (id, None)));

        let exists = |id: &CollectionId| {
            self.collections.get(id).is_some_and(|one| one.state == CollectionState::Created && !one.name.is_empty())
        };
        let describe = |(id, job): (CollectionId, Option<&RestoreJob>)| UnfinishedRestore {
            collection_id: id,
            collection: self.name_of(id),
            snapshot: job
                .filter(|job| exists(&job.source) && jobs.has_snapshot(job.source, &job.snapshot))
                .map(|job| (job.snapshot.clone(), self.name_of(job.source))),
            has_failed: job.is_some_and(|job| job.state == FAILED),
        };
        all.filter(|(id, _)| exists(id)).map(describe).collect()
    }
}

impl SnapshotJobs {
    /// Takes the value of any key.
    pub(crate) fn observe(&mut self, key: &Key, value: &[u8]) {
        match key {
            Key::Snapshot(..) => {
                let snapshot = proto::SnapshotInfo::decode(value).unwrap_or_default();
                if snapshot.state == SNAPSHOT_COMMITTED {
                    self.names.insert(key.clone(), snapshot.name);
                    self.pins.extend(read_packed(value, PINS_OF_SNAPSHOT));
                }
            }
            Key::SnapshotWork(SnapshotWork::CopyJob, id) => {
                let state = read_number(value, STATE_OF_JOB);
                let segments = read_targets(value, MAPPINGS_OF_JOB);
                self.restores.insert(*id, RestoreJob { state, segments, ..JOB.read(value) });
            }
            Key::SnapshotWork(SnapshotWork::CopyTask, id) => {
                let job = TaskId(read_id(value, JOB_OF_TASK));
                let state = read_number(value, STATE_OF_TASK);
                self.tasks.insert(*id, CopyTask { job, state, segments: read_targets(value, MAPPINGS_OF_TASK) });
            }
            Key::SnapshotWork(SnapshotWork::ExportJob, id) => {
                self.exports.insert(*id, (read_number(value, STATE_OF_EXPORT), read_number(value, PIN_OF_EXPORT)));
            }
            Key::BroadcastTask(_) if !is_finished_task(value) => {
                if let Some(header) = read_header(value, RESTORE_SNAPSHOT) {
                    let job = TaskId(read_id(&header, JOB_OF_HEADER));
                    self.broadcasts.insert(key.clone(), (job, BROADCAST_HEADER.read(&header)));
                }
            }
            Key::Collection(_, id) if is_created_for_snapshot(value) => {
                self.targets.insert(*id);
            }
            _ => {}
        }
    }

    fn has_snapshot(&self, collection: CollectionId, name: &str) -> bool {
        self.names.iter().any(|(key, other)| matches!(key, Key::Snapshot(of, _) if *of == collection) && other == name)
    }

    fn list_jobs(&self) -> impl Iterator<Item = &RestoreJob> {
        self.restores.values().chain(self.broadcasts.values().map(|(_, job)| job))
    }

    fn list_pins_of_jobs(&self) -> BTreeSet<u64> {
        self.list_jobs().map(|job| job.pin).chain(self.exports.values().map(|(_, pin)| *pin)).collect()
    }

    /// Milvus marks a job as completed some seconds after its last task, and removes tasks before their job.
    fn has_copied_all(&self, catalog: &Catalog, id: TaskId, job: &RestoreJob) -> bool {
        let tasks = || self.tasks.values().filter(|task| task.job == id);
        let is_done = match job.state {
            COMPLETED => true,
            FAILED => false,
            _ => {
                let copied: BTreeSet<SegmentId> = tasks().flat_map(|task| task.segments.iter().copied()).collect();
                tasks().all(|task| task.state == COMPLETED) && job.segments.is_subset(&copied)
            }
        };

        let mut own = catalog.segments.of(job.collection).filter(|(path, _)| job.segments.contains(&path.segment));
        is_done && own.all(|(_, segment)| segment.state != SegmentState::Importing)
    }

    /// Before its broadcast, a restore shows only in a pin without a job, and an empty collection without one.
    fn list_awaiting_broadcast(&self, catalog: &Catalog) -> Vec<CollectionId> {
        if self.pins.is_subset(&self.list_pins_of_jobs()) {
            return Vec::new();
        }
        let has_job = |id: CollectionId| self.list_jobs().any(|job| job.collection == id);
        self.targets.iter().copied().filter(|id| !has_job(*id) && catalog.segments.of(*id).next().is_none()).collect()
    }
}

impl JobCleanup {
    /// A job with work left is not continued: it may be past its deadline, or use another bucket.
    pub(crate) fn new(catalog: &Catalog) -> Self {
        let jobs = &catalog.snapshot_jobs;
        let is_kept = |id: &TaskId| {
            jobs.restores.get(id).is_some_and(|job| job.state == FAILED || jobs.has_copied_all(catalog, *id, job))
        };
        let has_ended = |state: u64| matches!(state, COMPLETED | FAILED);

        let mut kept = BTreeSet::new();
        let restores = jobs.restores.keys().copied().filter(is_kept);
        kept.extend(restores.map(|id| Key::SnapshotWork(SnapshotWork::CopyJob, id)));
        let tasks = jobs.tasks.iter().filter(|(_, task)| has_ended(task.state) && is_kept(&task.job));
        kept.extend(tasks.map(|(id, _)| Key::SnapshotWork(SnapshotWork::CopyTask, *id)));
        let exports = jobs.exports.iter().filter(|(_, (state, _))| has_ended(*state));
        kept.extend(exports.map(|(id, _)| Key::SnapshotWork(SnapshotWork::ExportJob, *id)));

        Self { kept, broadcasts: jobs.broadcasts.keys().cloned().collect(), pins: jobs.list_pins_of_jobs() }
    }

    /// Whether this is the key of unfinished work. A broadcast is removed also if the queue is kept: it would create
    /// its job again, which would copy finished segments a second time.
    pub(crate) fn removes(&self, key: &Key) -> bool {
        match key {
            Key::SnapshotWork(..) => !self.kept.contains(key),
            Key::ExportTask(job, _) => !self.kept.contains(&Key::SnapshotWork(SnapshotWork::ExportJob, *job)),
            _ => self.broadcasts.contains(key),
        }
    }

    /// The value of a snapshot's key without the pins of jobs; `None` if it has none, and for other keys.
    pub(crate) fn release_pins(&self, key: &Key, value: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let pins = || read_packed(value, PINS_OF_SNAPSHOT);
        if !matches!(key, Key::Snapshot(..)) || !pins().any(|pin| self.pins.contains(&pin)) {
            return Ok(None);
        }

        let is_of_user = |expiry: &[u8]| !self.pins.contains(&read_number(expiry, PIN_OF_EXPIRY));
        let unpinned = retain_bytes(value, PINS_OF_SNAPSHOT, &|_| false)?;
        let mut new = retain_bytes(&unpinned, EXPIRIES_OF_SNAPSHOT, &is_of_user)?;

        let mut of_users = Vec::new();
        pins().filter(|pin| !self.pins.contains(pin)).for_each(|pin| encode_varint(pin, &mut of_users));
        if !of_users.is_empty() {
            put_bytes(&mut new, PINS_OF_SNAPSHOT, &of_users);
        }
        Ok(Some(new))
    }
}

impl RestoreFields {
    fn read(&self, message: &[u8]) -> RestoreJob {
        let snapshot = read_bytes(message, self.snapshot).last().unwrap_or_default();
        RestoreJob {
            collection: CollectionId(read_id(message, self.collection)),
            snapshot: String::from_utf8_lossy(snapshot).into_owned(),
            source: CollectionId(read_id(message, self.source)),
            pin: read_number(message, self.pin),
            state: 0,
            segments: BTreeSet::new(),
        }
    }
}

/// Says what is wrong, and what to type.
impl fmt::Display for UnfinishedRestore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let collection = printable(&self.collection);
        let cause = if self.has_failed { "had failed to restore" } else { "was still restoring" };
        write!(f, "{collection} is incomplete: Milvus {cause} a snapshot into it, so rows or deletes are missing. ")?;

        let Some((snapshot, source)) = &self.snapshot else {
            return f.write_str("Drop it, and restore that snapshot or export again");
        };
        let (database, name) = split_name(&self.collection);
        let (source_database, source) = split_name(source);
        write!(
            f,
            "The snapshot is kept. To replace the collection, run this with pymilvus: \
             `client.use_database({database:?}); client.drop_collection({name:?}); \
             client.restore_snapshot({snapshot:?}, {source:?}, {name:?}, source_db_name={source_database:?}, \
             target_db_name={database:?})`"
        )
    }
}

fn split_name(full: &str) -> (&str, &str) {
    full.split_once('.').unwrap_or(("default", full))
}

/// The new segments in a list of mappings.
fn read_targets(message: &[u8], field: u32) -> BTreeSet<SegmentId> {
    read_bytes(message, field).map(|mapping| SegmentId(read_id(mapping, TARGET_OF_MAPPING))).collect()
}

/// External collections can have the same property.
fn is_created_for_snapshot(collection: &[u8]) -> bool {
    proto::CollectionInfo::decode(collection).is_ok_and(|info| {
        let is_external = info.schema.is_some_and(|schema| !schema.external_source.is_empty());
        !is_external && info.properties.iter().any(|property| property.key == PRESERVE_FIELD_IDS)
    })
}
