//! The changes that a restore makes to metadata.
//!
//! ```text
//! key, value ─▶ drop?          ─▶ edit the value?  ─▶ move the key?         ─▶ keep, change or drop
//!               sessions          queue positions     new etcd.rootPath
//!               open tasks        object paths
//!               missing logs      dropped segments
//!               replication
//! ```
//!
//! A restored Milvus must start on an empty queue without waiting for messages that no longer exist, and without stale
//! sessions and interrupted jobs. Data lost this way is listed in the [`TransformReport`] with its time range.
//!
//! Values are edited in place, so that unknown fields are preserved. Channel watches of dead nodes are kept: Milvus 2.3
//! reads the list of channels only from them at startup, and without them no collection loads until the next insert.

mod imports;
mod one_node;
mod queue;
mod report;

use std::collections::BTreeSet;

pub use report::{ChangeReason, LostWindow, TransformReport};

use self::imports::RestoredImports;
use crate::Error;
use crate::data::documents::moved_manifest;
use crate::data::object::{ObjectRoot, is_full_stats_path};
use crate::ids::{CollectionId, SegmentId, SegmentPath, TaskId};
use crate::metadata::catalog::{Catalog, is_import_task_open};
use crate::metadata::consistency::KeysToRemove;
use crate::metadata::imports::{ImportCommit, JOB_OF_TASK};
use crate::metadata::key::{Key, WalKey};
use crate::metadata::layout::Layout;
use crate::metadata::queue::QueueKind;
use crate::metadata::rebuild::Rebuild;
use crate::metadata::roots::Roots;
use crate::metadata::snapshot_jobs::JobCleanup;
use crate::metadata::value::{
    BadValue, FILE_RESOURCE, SNAPSHOT_COMMITTED, STATE_OF_SEGMENT, SegmentState, TOMBSTONE, bad, message,
};
use crate::metadata::wire::{edit_all, edit_bytes, read_id, remove_fields, set_number};
use crate::proto;

/// Options of the transform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The new `etcd.rootPath`, if it changes.
    pub to_root: Option<String>,
    /// The old and new location of the objects, if it changes. Only values that store paths as text are edited; most
    /// store IDs.
    pub objects: Option<(ObjectRoot, ObjectRoot)>,
    /// State of the message queue.
    pub queue: Queue,
    /// Keys whose objects are missing.
    pub strip: KeysToRemove,
    /// Snapshots whose files are not restored, or still contain the old location.
    pub snapshots: BTreeSet<Key>,
    /// Whether an older Milvus release will use the metadata, as checked by [`crate::metadata::downgrade`].
    pub downgrade: bool,
    /// Whether Milvus will run beside the source, and must not use its storage, queue or ports.
    pub beside_source: bool,
    /// Whether Milvus will have a single query node.
    pub one_node: bool,
    /// With an empty queue, Woodpecker's new logs get IDs above this one, and above those in the keys.
    pub used_log_id: u64,
    /// Segments that get rows from a rebuilt queue, although the original one is lost.
    pub replayed: BTreeSet<SegmentPath>,
    /// L0 segments that are dropped, since the new queue has all their deletes.
    pub superseded: BTreeSet<SegmentPath>,
    /// Segments that are dropped, since the replay follows a truncate or the drop of their partition.
    pub removed: BTreeSet<SegmentPath>,
    /// The commits of imports that only the queue has.
    pub committed: Vec<ImportCommit>,
}

impl Options {
    /// Options for a restore to the same location. The state of the queue must always be given.
    pub fn new(queue: Queue) -> Options {
        Options {
            to_root: None,
            objects: None,
            queue,
            strip: KeysToRemove::default(),
            snapshots: BTreeSet::new(),
            downgrade: false,
            beside_source: false,
            one_node: false,
            used_log_id: 0,
            replayed: BTreeSet::new(),
            superseded: BTreeSet::new(),
            removed: BTreeSet::new(),
            committed: Vec::new(),
        }
    }
}

/// State of the message queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Queue {
    /// The queue is intact and was not written to since the restored point in time. Positions are kept.
    ///
    /// A queue with later messages must not be kept: Milvus 2.3.5 replays their rows into segments that the older
    /// metadata does not contain. Queries find these rows until the next restart, which loses them.
    Kept,
    /// The queue is empty; positions are reset to its start.
    Lost(QueueKind),
}

/// The result for one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The key and value stay unchanged.
    Keep,
    /// The key or the value changes.
    Change {
        /// The new key.
        key: Vec<u8>,
        /// The new value.
        value: Vec<u8>,
    },
    /// The key is removed.
    Drop(ChangeReason),
}

/// A key and its value.
pub type Pair = (Vec<u8>, Vec<u8>);

/// Transforms the metadata of one deployment for a restore.
#[derive(Clone, Debug)]
pub struct Transform {
    roots: Roots,
    moved: Option<Roots>,
    options: Options,
    /// Segments to mark as dropped: their rows are only in the queue, or they belong to an interrupted import.
    ends: BTreeSet<SegmentPath>,
    /// Segments that are not flushed, and of which no streaming node will know.
    orphans: BTreeSet<SegmentPath>,
    imports: RestoredImports,
    compactions: BTreeSet<TaskId>,
    /// The collections that have a replica so far.
    replicated: BTreeSet<CollectionId>,
    snapshot_jobs: JobCleanup,
    report: TransformReport,
}

impl Transform {
    /// Prepares the transform; `catalog` must contain all metadata at the restored point in time.
    pub fn new(layout: &Layout, catalog: &Catalog, options: Options) -> Transform {
        let imports = RestoredImports::new(layout, catalog, &options);
        let imported: BTreeSet<SegmentId> = imports.list_lost_segments();
        let ends = catalog.segments.iter().filter(|(path, segment)| {
            let unfinished = segment.state == SegmentState::Importing || imported.contains(&path.segment);
            let of_queue = queue::is_in_queue_alone(segment) && options.queue != Queue::Kept;
            let is_understood = catalog.doubts.of(path.collection).is_none();
            segment.is_live() && (unfinished || of_queue) && is_understood && !options.replayed.contains(path)
        });
        let ends: BTreeSet<SegmentPath> = ends.map(|(path, _)| path).collect();
        let loses_nodes = options.queue != Queue::Kept && catalog.node_checkpoints.is_empty();
        let orphans = catalog
            .segments
            .iter()
            .filter(|(path, segment)| loses_nodes && segment.state.is_open() && !ends.contains(path));
        let orphans = orphans.map(|(path, _)| path).collect();

        let open = catalog.compactions.iter().filter(|(_, task)| is_compaction_without_result(task.state));
        let report = TransformReport::new(layout, catalog, &options, &imports);
        Transform {
            moved: options.to_root.as_ref().map(|root| layout.roots.moved_to(root.clone())),
            roots: layout.roots.clone(),
            ends,
            orphans,
            imports,
            compactions: open.map(|(plan, _)| *plan).collect(),
            replicated: BTreeSet::new(),
            snapshot_jobs: JobCleanup::new(catalog),
            options,
            report,
        }
    }

    /// Transforms one key. Keys of other programs stay unchanged. Keys of unknown classes keep their value, but move to
    /// the new root.
    ///
    /// # Errors
    /// [`BadValue`] if a value that must be edited does not match its key's class.
    pub fn apply(&mut self, raw: &[u8], value: &[u8]) -> Result<Outcome, BadValue> {
        let Ok(key) = Key::parse(&self.roots, raw) else { return Ok(self.apply_unknown_key(raw, value)) };
        let is_surplus = self.options.one_node
            && (one_node::is_dropped(&key) || matches!(key, Key::Replica(of, _) if !self.replicated.insert(of)));
        if let Some(why) = self.why_dropped(&key, value)?.or(is_surplus.then_some(ChangeReason::OneNode)) {
            self.report.count(why);
            return Ok(Outcome::Drop(why));
        }
        let new_value = self.new_value(&key, value)?;
        let new_key = self.moved.as_ref().map(|moved| key.print(moved).into_bytes());
        let value = new_value.as_deref().unwrap_or(value);
        if new_key.is_some() {
            self.report.count(ChangeReason::MovedRoot);
            self.report.note_root_in_value(&key, value, &self.roots.root);
        }
        if new_key.is_none() && new_value.is_none() {
            return Ok(Outcome::Keep);
        }
        Ok(Outcome::Change { key: new_key.unwrap_or_else(|| raw.to_vec()), value: value.to_vec() })
    }

    /// Transforms a complete key space and returns the remaining pairs and the report.
    ///
    /// # Errors
    /// See [`Transform::apply`].
    pub fn run<'a>(
        mut self,
        pairs: impl IntoIterator<Item = (&'a [u8], &'a [u8])>,
    ) -> Result<(Vec<Pair>, TransformReport), BadValue> {
        let mut out = Vec::new();
        for (key, value) in pairs {
            match self.apply(key, value)? {
                Outcome::Keep => out.push((key.to_vec(), value.to_vec())),
                Outcome::Change { key, value } => out.push((key, value)),
                Outcome::Drop(_) => {}
            }
        }
        Ok((out, self.report))
    }

    /// The changes so far, and the data lost by them.
    pub fn report(&self) -> &TransformReport {
        &self.report
    }

    fn why_dropped(&self, key: &Key, value: &[u8]) -> Result<Option<ChangeReason>, BadValue> {
        let stripped = match key {
            Key::Segment(path) | Key::Logs(_, path, _) => self.options.strip.segments.contains(path),
            Key::SegmentIndex(path, build) => {
                self.options.strip.segments.contains(path) || self.options.strip.builds.contains(&(*path, *build))
            }
            _ => false,
        };
        if stripped {
            return Ok(Some(ChangeReason::ObjectsGone));
        }
        Ok(match key {
            Key::Session(_) => Some(ChangeReason::Session),
            Key::Release if self.options.downgrade => Some(ChangeReason::NewerRelease),
            Key::Config(_) if queue::is_queue_type(key) => None,
            // These keys override Milvus's files and variables, and would connect it to the source.
            Key::Config(name) if self.options.beside_source && is_connection(name) => Some(ChangeReason::Connection),
            _ if self.snapshot_jobs.removes(key) => Some(ChangeReason::SnapshotWork),
            Key::SnapshotWork(..) | Key::ExportTask(..) if self.options.downgrade => {
                Some(ChangeReason::SnapshotUnknown)
            }
            Key::Snapshot(..) => {
                let snapshot: proto::SnapshotInfo = message(key, value)?;
                // A snapshot's key without its files would block Milvus's garbage collection.
                match snapshot.state == SNAPSHOT_COMMITTED {
                    false => Some(ChangeReason::SnapshotWork),
                    true if self.options.downgrade => Some(ChangeReason::SnapshotUnknown),
                    true => self.options.snapshots.contains(key).then_some(ChangeReason::SnapshotFiles),
                }
            }
            Key::StatsTask(_) => {
                let is_repeated =
                    Rebuild::of_task(value).is_some_and(|task| self.options.strip.rebuilds.contains(&task));
                is_repeated.then_some(ChangeReason::Rebuild)
            }
            Key::OldImportTask(_) => Some(ChangeReason::Import),
            Key::ImportJob(job) if self.imports.omits_job(*job) => Some(ChangeReason::Import),
            Key::ImportTask(_) => {
                // Milvus 2.6.3 can complete a job that still has a task. If that fails, it drops the imported rows.
                let task: proto::ImportTask = message(key, value)?;
                let is_open = is_import_task_open(task.state) && !self.imports.is_doubted(TaskId(task.job_id));
                let is_unfinished = self.imports.omits_tasks(TaskId(task.job_id)) || is_open;
                is_unfinished.then_some(ChangeReason::Import)
            }
            // An older release would keep these keys for good.
            Key::ImportWork(..) if self.options.downgrade => Some(ChangeReason::Import),
            Key::PreImportTask(_) | Key::ImportWork(..) => {
                self.imports.omits_tasks(TaskId(read_id(value, JOB_OF_TASK))).then_some(ChangeReason::Import)
            }
            Key::CompactionTask(_, _, plan) if self.compactions.contains(plan) => Some(ChangeReason::Compaction),
            Key::Woodpecker(rest) if queue::is_woodpecker_lease(rest) => Some(ChangeReason::Session),
            Key::Replication(_) => Some(ChangeReason::Replication),
            Key::Wal(physical, _) if self.report.node_checkpoints.contains_key(physical) => None,
            Key::BroadcastTask(_) if !self.report.node_checkpoints.is_empty() => None,
            _ if self.options.queue != Queue::Kept => queue::why_dropped(key, value),
            _ => None,
        })
    }

    fn new_value(&mut self, key: &Key, value: &[u8]) -> Result<Option<Vec<u8>>, BadValue> {
        if value == TOMBSTONE {
            return Ok(None);
        }
        let wrong = |e: crate::Error| bad(key, value, e.to_string());
        if self.options.queue != Queue::Kept
            && let Some(raised) = queue::raise_log_counter(key, value, self.options.used_log_id)
        {
            self.report.count(ChangeReason::LogCounter);
            return Ok(Some(raised));
        }

        let ended = if let Key::Segment(path) = key { self.why_ended(path) } else { None };
        let mut new: Option<Vec<u8>> = None;
        let mut edit = |reason, step: &dyn Fn(&[u8]) -> Result<Option<Vec<u8>>, Error>| -> Result<(), BadValue> {
            if let Some(edited) = step(new.as_deref().unwrap_or(value)).map_err(wrong)? {
                new = Some(edited);
                self.report.count(reason);
            }
            Ok(())
        };

        if matches!(key, Key::Wal(_, WalKey::Checkpoint)) {
            edit(ChangeReason::Replication, &|current| remove_fields(current, &REPLICATION_OF_CHECKPOINT))?;
        }
        edit(ChangeReason::SnapshotPins, &|current| self.snapshot_jobs.release_pins(key, current))?;
        if matches!(key, Key::Segment(path) if self.orphans.contains(path)) {
            edit(ChangeReason::SegmentFlush, &|current| remove_fields(current, &[CREATED_BY_STREAMING]))?;
        }
        if let Some(reason) = ended {
            // A dropped segment needs no flush, so this replaces the edit above.
            edit(reason, &|_| set_number(value, STATE_OF_SEGMENT, SegmentState::DROPPED as u64).map(Some))?;
        }
        edit(ChangeReason::ImportCommit, &|current| self.imports.edit(key, current))?;
        for rebuild in Rebuild::select(&self.options.strip.rebuilds, key) {
            edit(ChangeReason::Rebuild, &|current| rebuild.edit(current).map(Some))?;
        }
        if let Queue::Lost(kind) = self.options.queue {
            edit(ChangeReason::QueueStart, &|current| queue::reset(key, current, kind))?;
        }
        if self.options.one_node {
            edit(ChangeReason::OneNode, &|current| one_node::adapt(key, current))?;
        }
        if let Some((from, to)) = &self.options.objects {
            edit(ChangeReason::MovedObjects, &|current| move_paths(key, current, from, to))?;
        }
        Ok(new)
    }

    /// Why a segment is marked as dropped, if it is.
    fn why_ended(&self, path: &SegmentPath) -> Option<ChangeReason> {
        let reasons = [
            (&self.options.removed, ChangeReason::RowsRemoved),
            (&self.ends, ChangeReason::SegmentEnds),
            (&self.options.superseded, ChangeReason::DeletesReplayed),
        ];
        reasons.into_iter().find_map(|(segments, reason)| segments.contains(path).then_some(reason))
    }

    /// Handles a key that cannot be parsed: of another program, or of this deployment with an unknown class.
    fn apply_unknown_key(&mut self, raw: &[u8], value: &[u8]) -> Outcome {
        let Some(moved) = &self.moved else { return Outcome::Keep };
        let text = std::str::from_utf8(raw).ok();
        let Some((part, rest)) = text.and_then(|key| self.roots.split(key)) else { return Outcome::Keep };
        self.report.count(ChangeReason::MovedRoot);
        Outcome::Change { key: format!("{}/{rest}", moved.prefix(part)).into_bytes(), value: value.to_vec() }
    }
}

/// Field number of the mark that leaves a segment to its streaming node. At startup, Milvus flushes those without it.
const CREATED_BY_STREAMING: u32 = 30;
/// Field numbers of a streaming node's copy of the replicate configuration, and of its position in the primary's log.
const REPLICATION_OF_CHECKPOINT: [u32; 2] = [4, 5];

/// Field paths of object paths stored as text. For a segment: its four kinds of logs.
const PATHS_IN_SEGMENT: [&[u32]; 4] = [&[11, 2, 4], &[12, 2, 4], &[13, 2, 4], &[27, 2, 4]];
/// Files of a segment's text and JSON indexes: full paths, or relative ones that may have folders.
const STATS_FILES_OF_SEGMENT: [&[u32]; 2] = [&[26, 2, 3], &[29, 2, 3]];
const PATHS_IN_LOGS: [&[u32]; 1] = [&[2, 4]];
const PATH_OF_FILE: [&[u32]; 1] = [&[2]];
const PATH_OF_SNAPSHOT: [&[u32]; 1] = [&[7]];
/// Field path of the JSON that contains the folder of a segment with storage version 3.
const MANIFEST_OF_SEGMENT: [u32; 1] = [32];
const MANIFEST_OF_ASSIGNMENT: [u32; 2] = [9, 1];

fn move_paths(key: &Key, value: &[u8], from: &ObjectRoot, to: &ObjectRoot) -> Result<Option<Vec<u8>>, Error> {
    let mut manifest = |json: &[u8]| moved_manifest(std::str::from_utf8(json).ok()?, from, to).map(String::into_bytes);
    let paths: &[&[u32]] = match key {
        Key::Segment(_) => &PATHS_IN_SEGMENT,
        Key::Logs(..) => &PATHS_IN_LOGS,
        Key::FileResource(rest) if rest.starts_with(FILE_RESOURCE) => &PATH_OF_FILE,
        Key::Snapshot(..) => &PATH_OF_SNAPSHOT,
        Key::Wal(_, WalKey::Other(rest)) if rest.starts_with("segment-assign/") => {
            return edit_bytes(value, &MANIFEST_OF_ASSIGNMENT, &mut manifest);
        }
        _ => return Ok(None),
    };
    let mut moved_path = |path: &[u8]| {
        let path = std::str::from_utf8(path).ok()?;
        // File names without a folder are already relative.
        let below = path.contains('/').then(|| from.strip(path)).flatten()?;
        Some(to.written(below)).filter(|moved| moved != path).map(String::into_bytes)
    };
    let mut new = edit_all(value, paths, &mut moved_path)?;
    if matches!(key, Key::Segment(_)) {
        let mut moved_file = |file: &[u8]| {
            let is_full = std::str::from_utf8(file).is_ok_and(is_full_stats_path);
            if is_full { moved_path(file) } else { None }
        };
        new = edit_all(new.as_deref().unwrap_or(value), &STATS_FILES_OF_SEGMENT, &mut moved_file)?.or(new);
        new = edit_bytes(new.as_deref().unwrap_or(value), &MANIFEST_OF_SEGMENT, &mut manifest)?.or(new);
    }
    Ok(new)
}

/// Whether a compaction has no result in the metadata yet: it is executing, pipelining or analyzing. Milvus finishes
/// the others itself.
fn is_compaction_without_result(state: i32) -> bool {
    const EXECUTING: i32 = 1;
    const PIPELINING: i32 = 2;
    const ANALYZING: i32 = 6;
    matches!(state, EXECUTING | PIPELINING | ANALYZING)
}

/// Whether a setting names storage, a queue or a port. Settings in etcd take precedence over files and variables.
fn is_connection(setting: &str) -> bool {
    const SECTIONS: [&str; 10] = [
        "etcd",
        "minio",
        "localstorage",
        "commonstoragetype",
        "mq",
        "kafka",
        "pulsar",
        "rocksmq",
        "natsmq",
        "woodpecker",
    ];
    let name = normalize_setting(setting);
    SECTIONS.iter().any(|section| name.starts_with(section))
        || ["coordport", "nodeport", "proxyport", "internalport"].iter().any(|port| name.ends_with(port))
}

/// Milvus ignores case and separators in the name of a setting.
fn normalize_setting(name: &str) -> String {
    name.to_ascii_lowercase().replace(['.', '/', '_'], "")
}
