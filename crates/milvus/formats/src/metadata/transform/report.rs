//! Report of the changes made by a restore.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use eyrie_text::plural;
use serde::Serialize;

use super::imports::RestoredImports;
use super::{Options, Queue};
use crate::ids::{CollectionId, HybridTs, TaskId};
use crate::limits::FINDINGS_NAMED_MAX;
use crate::metadata::catalog::{Catalog, CollectionState};
use crate::metadata::imports::{Import, ImportStage};
use crate::metadata::key::Key;
use crate::metadata::layout::Layout;
use crate::metadata::snapshot_jobs::UnfinishedRestore;

/// Why a key was dropped or changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeReason {
    /// A session of a stopped process. Without its lease it would never expire.
    Session,
    /// A setting that names the source's storage, queue or ports.
    Connection,
    /// Replication to or from another cluster, which knows nothing of the restore.
    Replication,
    /// The key's objects are missing and not required.
    ObjectsGone,
    /// An index or statistics without files, which Milvus computes again.
    Rebuild,
    /// A segment whose rows a replayed truncate or drop has removed.
    RowsRemoved,
    /// An interrupted import.
    Import,
    /// An import that is committed or waits for that, or whose commit a kept queue may have.
    ImportCommit,
    /// A compaction without a result; Milvus schedules it again.
    Compaction,
    /// An interrupted job: snapshot, snapshot restore, export, or refresh of an external collection.
    SnapshotWork,
    /// A snapshot that a job had pinned, so that it could not be dropped.
    SnapshotPins,
    /// A snapshot whose files are not restored, or still contain the old location of the objects.
    SnapshotFiles,
    /// A snapshot, which the older target release does not support.
    SnapshotUnknown,
    /// The last started release. A much older release refuses to start if this key exists.
    NewerRelease,
    /// State of the streaming service's WAL, which is lost.
    StreamingLog,
    /// A schema change in progress, which was in the lost queue.
    Broadcast,
    /// Load targets with positions in the lost queue; Milvus recomputes them.
    LoadTarget,
    /// A position in the lost queue, reset to the start of the empty one.
    QueueStart,
    /// A segment without data in object storage, marked as dropped.
    SegmentEnds,
    /// A growing segment whose streaming node has lost its state; Milvus flushes it at startup.
    SegmentFlush,
    /// An L0 segment whose deletes the new queue has; it would hide older ones.
    DeletesReplayed,
    /// Woodpecker's counter of logs, raised above the IDs in use.
    LogCounter,
    /// A resource group or a further replica, for which a single query node has no room.
    OneNode,
    /// The key moved to another `etcd.rootPath`.
    MovedRoot,
    /// An object path, changed to the new location.
    MovedObjects,
}

/// The time range in which rows and deletes of one channel were only in the message queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LostWindow {
    /// The virtual channel.
    pub channel: String,
    /// The collection with its database.
    pub collection: String,
    #[serde(skip)]
    pub collection_id: CollectionId,
    /// Everything up to this time is restored, in milliseconds since the Unix epoch.
    pub from_ms: u64,
    /// An upper bound of the last write before the restored point in time, in milliseconds since the Unix epoch; up to
    /// three seconds too late.
    pub until_ms: Option<u64>,
}

/// Changes made to the metadata, and the data lost by them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TransformReport {
    /// The original `etcd.rootPath`.
    pub from_root: String,
    /// The new `etcd.rootPath`, if it changed.
    pub to_root: Option<String>,
    /// Number of dropped and changed keys by reason.
    pub counts: BTreeMap<ChangeReason, u64>,
    /// Whether the queue is kept. It must then match the restored point in time.
    pub queue_kept: bool,
    /// If the queue is not kept: see [`Catalog::node_checkpoints`]. The summaries of these channels must end with the restore.
    #[serde(skip)]
    pub node_checkpoints: BTreeMap<String, HybridTs>,
    /// Data lost with the queue.
    pub lost: Vec<LostWindow>,
    /// Interrupted imports; their data is not restored.
    pub imports: BTreeMap<TaskId, Import>,
    /// Imports whose rows are restored, and stay hidden until the user commits them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub uncommitted_imports: BTreeMap<TaskId, Import>,
    /// Imports whose commit the restore has finished.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub committed_imports: BTreeMap<TaskId, Import>,
    /// Schema changes in progress, lost with the queue.
    pub broadcasts: BTreeSet<String>,
    /// Collections that have only a part of the snapshot from which Milvus was restoring them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub snapshot_restores: Vec<UnfinishedRestore>,
    /// Keys whose values contain the old `etcd.rootPath` and need a manual check.
    pub values_with_root: Vec<String>,
    /// The latest timestamp that Milvus may have allocated. The clock of the new machine must be later.
    pub clock_ms: Option<u64>,
    /// Time to live in seconds of collections whose rows expire, counted from the time of the write.
    pub expiring: BTreeMap<String, u64>,
}

impl ChangeReason {
    /// Description of the reason for users.
    pub fn words(self) -> &'static str {
        match self {
            ChangeReason::Connection => "settings of the source's storage, queue or ports were omitted",
            ChangeReason::Session => "sessions of stopped processes were omitted",
            ChangeReason::Replication => {
                "the replication between clusters was removed. This Milvus does not replicate to a standby or from a \
                 primary, and accepts writes. An earlier standby may have later rows; for a new standby, set up \
                 replication again"
            }
            ChangeReason::ObjectsGone => "replaced segments and deleted indexes were omitted",
            ChangeReason::Rebuild => "indexes and statistics without files were reset; Milvus builds them again",
            ChangeReason::RowsRemoved => "segments are dropped: a later truncate or drop has removed their rows",
            ChangeReason::Import => "import tasks were omitted",
            ChangeReason::ImportCommit => "imports in progress and their segments were adapted",
            ChangeReason::Compaction => "unfinished compactions were omitted; Milvus starts them again",
            ChangeReason::SnapshotWork => "unfinished snapshots, exports and refreshes were omitted; start them again",
            ChangeReason::SnapshotPins => "snapshots are no longer pinned by jobs that restored or exported them",
            ChangeReason::SnapshotFiles => {
                "snapshots were omitted: some of their files are not valid at the new location. The collections are complete; create new snapshots"
            }
            ChangeReason::SnapshotUnknown => "snapshots were omitted: the older Milvus does not support them",
            ChangeReason::NewerRelease => {
                "the record of the newer release was omitted, because the older Milvus may not start with it"
            }
            ChangeReason::StreamingLog => "the state of the lost streaming log was omitted",
            ChangeReason::Broadcast => "unfinished schema changes in the lost queue were omitted",
            ChangeReason::LoadTarget => "load targets were omitted; Milvus computes them again",
            ChangeReason::QueueStart => {
                "values with positions in the lost queue now point to the start of the new queue"
            }
            ChangeReason::SegmentEnds => {
                "segments without data in the object storage, or of unfinished imports, are now marked as dropped"
            }
            ChangeReason::SegmentFlush => "growing segments keep their stored rows; Milvus flushes them when it starts",
            ChangeReason::DeletesReplayed => {
                "segments of deletes are dropped: Milvus reads the deletes from the new queue"
            }
            ChangeReason::LogCounter => "the counter of Woodpecker was raised, so that new logs get new paths in wp/",
            ChangeReason::MovedRoot => "moved to the new root path",
            ChangeReason::OneNode => "keys of resource groups and replicas were adapted to one query node",
            ChangeReason::MovedObjects => "values with object paths now point to the new location",
        }
    }
}

impl TransformReport {
    pub(super) fn new(
        layout: &Layout,
        catalog: &Catalog,
        options: &Options,
        imports: &RestoredImports,
    ) -> TransformReport {
        let lost = if options.queue == Queue::Kept { Vec::new() } else { lost_windows(catalog) };
        let broadcasts = if options.queue == Queue::Kept { BTreeSet::new() } else { catalog.broadcasts.clone() };
        let ttl = catalog.collections.iter().filter_map(|(id, c)| Some((catalog.name_of(*id), c.ttl_secs?)));

        let mut snapshot_restores = catalog.list_unfinished_restores();
        if options.downgrade || !options.snapshots.is_empty() {
            snapshot_restores.iter_mut().for_each(|restore| restore.snapshot = None);
        }
        TransformReport {
            from_root: layout.roots.root.clone(),
            to_root: options.to_root.clone(),
            counts: BTreeMap::new(),
            queue_kept: options.queue == Queue::Kept,
            node_checkpoints: match options.queue {
                Queue::Kept => BTreeMap::new(),
                Queue::Lost(_) => catalog.node_checkpoints.clone(),
            },
            lost,
            imports: imports.select(|stage| *stage == ImportStage::Running),
            uncommitted_imports: imports.select(|stage| *stage == ImportStage::Uncommitted),
            committed_imports: imports.select(|stage| matches!(stage, ImportStage::Committed(_))),
            broadcasts,
            snapshot_restores,
            values_with_root: Vec::new(),
            clock_ms: catalog.clock_ms,
            expiring: ttl.collect(),
        }
    }

    /// What the user must repeat, check or expect, one line each.
    pub fn list_tasks(&self) -> Vec<String> {
        let imports = self.imports.iter().map(|(job, import)| {
            let files = import.files.join(", ");
            format!("import {job} into {} was interrupted; import these files again: {files}", import.collection)
        });
        let uncommitted = self.uncommitted_imports.iter().map(|(job, import)| {
            format!(
                "import {job} into {} was not committed, and its rows stay hidden. To show the rows, commit the import \
                 once Milvus runs: POST {{\"jobId\":\"{job}\"}} to /v2/vectordb/jobs/import/commit; to discard the \
                 rows, send the same request to /v2/vectordb/jobs/import/abort",
                import.collection
            )
        });
        let committed = self.committed_imports.iter().map(|(job, import)| {
            format!("import {job} into {} was being committed, and is complete: do not repeat it", import.collection)
        });
        let imports = imports.chain(uncommitted).chain(committed);
        let values = self
            .values_with_root
            .iter()
            .map(|key| format!("the value of {key} contains the old root path: check this value"));
        let expiring = self.expiring.iter().map(|(collection, secs)| {
            format!("rows of {collection} expire {secs} s after they were written: older rows are deleted soon after the start")
        });
        imports.chain(values).chain(expiring).collect()
    }

    /// The longest window of each collection.
    pub fn lost_by_collection(&self) -> impl Iterator<Item = &LostWindow> {
        let collections = self.lost.chunk_by(|one, next| one.collection_id == next.collection_id);
        collections.filter_map(|windows| windows.iter().min_by_key(|window| window.from_ms))
    }

    pub(super) fn count(&mut self, why: ChangeReason) {
        *self.counts.entry(why).or_default() += 1;
    }

    /// Records a value that contains the old root as a folder. No known class of values does.
    pub(super) fn note_root_in_value(&mut self, key: &Key, value: &[u8], root: &str) {
        let folder = format!("{root}/");
        let holds = !root.is_empty() && value.windows(folder.len()).any(|part| part == folder.as_bytes());
        if holds && self.values_with_root.len() < FINDINGS_NAMED_MAX {
            self.values_with_root.push(key.to_string());
        }
    }
}

/// The data that each channel had only in the queue.
fn lost_windows(catalog: &Catalog) -> Vec<LostWindow> {
    let there = |state| !matches!(state, CollectionState::Dropping | CollectionState::Dropped);
    let mut lost = Vec::new();
    for (id, collection) in catalog.collections.iter().filter(|(_, c)| there(c.state)) {
        for channel in &collection.channels {
            // Without a checkpoint, no data was persisted since the collection was created.
            let from = catalog.checkpoints.get(channel).unwrap_or(&collection.created);
            lost.push(LostWindow {
                channel: channel.clone(),
                collection: catalog.name_of(*id),
                collection_id: *id,
                from_ms: from.unix_ms(),
                until_ms: catalog.clock_ms,
            });
        }
    }
    lost
}

impl fmt::Display for TransformReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(to) = &self.to_root {
            writeln!(f, "moved from `{}` to `{to}`", self.from_root)?;
        }
        for (why, count) in &self.counts {
            writeln!(f, "{}: {}", plural(*count, "key"), why.words())?;
        }
        self.list_tasks().iter().try_for_each(|task| writeln!(f, "{task}"))?;
        self.lost_by_collection().try_for_each(|window| writeln!(f, "{window}"))?;
        if self.queue_kept {
            writeln!(
                f,
                "the message queue is kept: it must be from the same point in time as the metadata. Data that a newer queue replays is lost at the next restart"
            )?;
        }
        match self.clock_ms {
            Some(ms) => writeln!(f, "the clock of Milvus's machine must be later than {}", format_time(ms)),
            None => Ok(()),
        }
    }
}

impl fmt::Display for LostWindow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: data written after {}", self.collection, format_time(self.from_ms))?;
        if let Some(until) = self.until_ms {
            write!(f, " and before {}", format_time(until))?;
        }
        f.write_str(" was only in the message queue")
    }
}

fn format_time(unix_ms: u64) -> String {
    eyrie_basics::UnixMillis::from_unsigned(unix_ms).to_local_millis()
}
