//! What a worker is asked to do, and what it replies. Both are one line of JSON.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Part, SignsOfLife};
use crate::init::Locations;
use crate::{Error, ErrorKind, Result};

/// The version of these messages. A worker refuses any other.
pub const PROTOCOL: u32 = 7;
/// The command of a worker. It reads an [`Order`] from its standard input.
pub const WORKER_COMMAND: [&str; 5] = ["eyrie", "backup", "recover-worker", "--config", crate::AGENT_CONFIG];
/// The line that a worker logs when it has its order.
pub const RECEIVED: &str = "the worker has its order";

/// The input of a worker. It has private keys, and is never stored.
#[derive(Serialize, Deserialize)]
pub struct Order {
    /// [`PROTOCOL`].
    pub protocol: u32,
    /// The text of the private keys; empty if there are none.
    pub keys: String,
    /// The flags of the user's command, for advice.
    pub flags: Vec<String>,
    /// Milvus's `etcd.rootPath`.
    pub root: String,
    /// What the agent's configuration must name.
    pub locations: Locations,
    /// Milvus's API, if the agent's configuration does not name it.
    pub address: Option<String>,
    /// The limit of each wait.
    pub timeout_secs: u64,
    /// The parts that must not respond, or else the task is refused.
    pub stopped: Vec<Part>,
    /// What to do.
    pub task: Task,
}

/// The work of one worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Task {
    /// Reads store, bucket, queue and archive. Replies with [`Findings`].
    Examine(StoredPointChoice),
    /// Replies whether a data directory has a store.
    InspectMember {
        /// The directory.
        data_dir: String,
    },
    /// Replies with the name of the agent that is writing to the archive, or with null once none can be.
    WatchArchive,
    /// Holds a point in time against retention, beyond the end of the worker.
    Hold { timeline: u32, revision: i64 },
    /// Ends the hold of a point in time.
    Release { timeline: u32, revision: i64 },
    /// Writes and deletes an object in Milvus's bucket, which is created if it is missing.
    ProbeBucket,
    /// Makes Milvus flush, and waits until the archive has its rows. Replies with null, or with why it does not.
    ArchiveRows,
    /// Copies the objects that the running store needs. Replies with [`Written`].
    Heal {
        /// A part of the names of what is moved aside.
        label: String,
    },
    /// Copies a share of the objects. Replies with [`Written`].
    CopyShare {
        /// The point in time that needs them, with its revision; none for the running store.
        point: Option<StoredPointChoice>,
        /// A part of the names of what is moved aside.
        label: String,
        /// The share, from 1 to `count`.
        number: u32,
        /// The number of shares.
        count: u32,
    },
    /// Copies a share of Milvus's objects into the archive, for its first backup. Replies with [`Taken`].
    TakeShare {
        /// The share, from 1 to `count`.
        number: u32,
        /// The number of shares.
        count: u32,
    },
    /// Deletes Milvus's topics if the archive has all their writes. Replies with null, or with why it has not.
    ClearQueue {
        /// What is restored.
        point: StoredPointChoice,
        /// The beginning of their names.
        topic_prefix: String,
    },
    /// Restores objects and queue. Replies with [`Written`].
    RestoreData {
        /// What is restored.
        point: StoredPointChoice,
        /// A part of the names of what is moved aside.
        label: String,
        /// Whether [`Task::CopyShare`] has left receipts, so that its objects need not be read.
        follows_shares: bool,
    },
    /// Replaces the content of a data directory. Replies with [`Written`].
    RestoreMember {
        /// What is restored.
        point: StoredPointChoice,
        /// A part of the names of what is moved aside, and the cluster's token.
        label: String,
        /// The member, with its directory as the worker sees it.
        member: Member,
        /// All members, as in `--initial-cluster`.
        cluster: String,
        /// The server that will start on it.
        format: StoreFormat,
        /// [`Written::replay`].
        replay: Option<serde_json::Value>,
    },
    /// Writes the metadata as a snapshot of etcd. Replies with [`Snapshot`].
    WriteSnapshot {
        /// What is restored.
        point: StoredPointChoice,
        /// [`Written::replay`].
        replay: Option<serde_json::Value>,
    },
    /// Waits until the store serves this revision or a later one.
    AwaitStore {
        /// The revision of the restored store.
        revision: i64,
        /// The hash of its keys at that revision, after which Milvus must not have changed any.
        digest: Option<String>,
    },
    /// Counts and searches each collection, and waits for the backup. Replies with [`Verified`].
    Verify(Option<StoredPointChoice>),
}

/// The choice of a point in time and of what happens to the queue, as orders and journals store it.
///
/// It only carries that choice between processes. A worker finds the point in the archive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct StoredPointChoice {
    /// `latest`, a revision, an absolute time or a label. None: the last point before the loss.
    pub at: Option<String>,
    pub timeline: Option<u32>,
    /// Accepts that the archive lacks objects.
    pub is_partial: bool,
    /// Milvus replays its present queue.
    pub keeps_queue: bool,
    /// The folder of Milvus's queue, if that is a rocksmq on a volume.
    pub rocksmq: Option<String>,
    /// The archive stays that of another Milvus, which may be running.
    pub is_beside: bool,
    /// The point will not be restored, so Milvus's own files matter.
    #[serde(default)]
    pub is_rehearsal: bool,
    /// Milvus's bucket has all its objects, and the archive does not.
    pub is_in_bucket: bool,
    /// Whether the point has the newest writes of its timeline.
    #[serde(default)]
    pub is_newest: bool,
}

/// A member of the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub name: String,
    /// The member's peer URLs, separated by commas.
    pub peer_urls: String,
    /// The member's data directory.
    pub data_dir: String,
}

/// The server of the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreFormat {
    Eyrie,
    /// etcd, also the one inside Milvus.
    Etcd,
}

/// The state of a Milvus and of its archive.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Findings {
    /// What the store has, or why it cannot be read.
    pub live: Result<Live, String>,
    /// What the archive has.
    pub archive: Archive,
    /// What a restore would give; none if nothing suggests one.
    pub preview: Option<Result<Preview, Failure>>,
    /// Whether Milvus's bucket has rows; examined only for [`StoredPointChoice::is_beside`].
    pub is_bucket_used: bool,
    /// Looked for if the store does not serve the archived collections.
    pub signs_of_life: SignsOfLife,
}

/// What the plan of a recovery has found out about the running Milvus.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rehearsed {
    /// Why its rows cannot be checked.
    pub unchecked_rows: Option<String>,
    /// One sentence for each collection that has lost files.
    pub damage: Vec<String>,
}

impl From<Findings> for Rehearsed {
    fn from(findings: Findings) -> Self {
        let live = findings.live.unwrap_or_default();
        Self { unchecked_rows: live.problem.filter(|_| live.is_running), damage: live.damage.unwrap_or_default().lines }
    }
}

/// Milvus according to its running store.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Live {
    pub collections: Vec<Collection>,
    /// The root paths of this Milvus, if the store has it, and of the others that are running.
    pub roots: Vec<String>,
    /// The number of keys of other programs, by the first part of their names.
    #[serde(default)]
    pub other_keys: BTreeMap<String, u64>,
    /// Whether the archive lacks the present values of those keys.
    pub would_lose_other_keys: bool,
    /// Whether a process of this Milvus has a session.
    pub is_running: bool,
    /// Whether the archive has this state.
    pub is_archived: bool,
    /// Whether the backup also gets the writes that Milvus has not flushed.
    pub has_row_log: bool,
    /// The store has collections, and none of those in the archive.
    pub has_other_collections: bool,
    /// Why Milvus does not serve all collections.
    pub problem: Option<String>,
    /// The damage of the bucket, if there is any.
    pub damage: Option<Damage>,
    /// The queue lacks the messages at Milvus's checkpoints.
    pub lacks_queue: bool,
    /// The damage of the queue's files, if there is any.
    #[serde(default)]
    pub queue_damage: Option<String>,
    /// The rows that Milvus has stored twice or not at all, if the backup has seen any.
    #[serde(default)]
    pub wrong_rows: Option<Failure>,
    /// The checks that were not possible, each with its cause.
    pub unchecked: Vec<String>,
}

/// Files that the metadata needs, and the bucket lacks.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Damage {
    /// One sentence for each collection.
    pub lines: Vec<String>,
    /// Whether the archive lacks some of them, too.
    pub lacks_copies: bool,
}

/// A collection with its rows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Collection {
    /// The collection's ID in Milvus.
    pub id: i64,
    /// `database.name`.
    pub name: String,
    /// The collection's rows, before `deletes`.
    pub rows: u64,
    /// Deletes that `rows` does not reflect.
    pub deletes: u64,
    /// The collection's rows after `deletes`, if they were counted in the archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub counted: Option<std::ops::RangeInclusive<u64>>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Archive {
    /// The current timeline.
    pub timeline: u32,
    /// The collections at the end of the newest timeline that has had any.
    pub collection_count: u64,
    /// The archive's folder, if it is not in a bucket.
    pub folder: Option<String>,
    /// Whether an agent has written to it within the last minute.
    pub was_just_written: bool,
    /// A large loss of collections.
    pub loss: Option<Loss>,
    /// Whether clients have dropped these collections.
    #[serde(default)]
    pub is_dropped: bool,
    /// The store has recently got older or other data, without a restore.
    pub setback: Option<Loss>,
    /// A recent loss of messages in the queue.
    pub queue_loss: Option<Loss>,
}

/// A loss that the archive has recorded.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Loss {
    /// What was lost.
    pub what: String,
    /// The timeline before it.
    pub timeline: u32,
    /// The value of `--at` for the last point before it.
    pub at: String,
}

/// What a restore would give.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Preview {
    pub timeline: u32,
    pub revision: i64,
    /// The value of `--at` that the other workers need for this point, if the user's does not select it.
    pub fixed_at: Option<String>,
    pub time: String,
    /// The time up to which all writes are restored, if the archive has a row log.
    pub rows_until: Option<String>,
    /// Whether later writes may be restored, too.
    #[serde(default)]
    pub is_rows_end_open: bool,
    pub collections: Vec<Collection>,
    /// The root paths of all instances in it.
    pub roots: Vec<String>,
    /// The objects that it needs.
    pub object_count: u64,
    /// The size of the needed objects.
    pub object_bytes: u64,
    /// Whether the bucket has all of them.
    pub has_objects: bool,
    /// Whether only the bucket does; their number and size are then unknown.
    pub is_in_bucket: bool,
    /// Whether the restore writes objects or a queue to a bucket on a server.
    #[serde(default)]
    pub writes_to_bucket: bool,
    /// Whether the point has the newest writes of its timeline.
    #[serde(default)]
    pub is_newest: bool,
    /// Whether the workers can give Milvus a new queue without a deletion.
    pub can_replace_queue: bool,
    /// Whether the workers can reach a broker whose topics would have to be deleted.
    pub has_broker: bool,
    /// The beginning of the names of the topics, if the keys name any.
    pub topic_prefix: Option<String>,
    /// The `woodpecker.meta.prefix` that Milvus needs to find its queue, if it needs a certain one.
    #[serde(default)]
    pub woodpecker_prefix: Option<String>,
    /// The release of Milvus that has written it; without a running one, the oldest that may have.
    pub version: Option<String>,
    /// Whether the workers cannot replace it, but the present queue is intact and belongs to this point in time.
    pub keeps_queue: bool,
    /// What is not restored.
    pub lost: Vec<String>,
    /// What the user must know.
    pub warnings: Vec<String>,
}

/// What a worker has written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// What was restored; none after [`Task::Heal`].
    pub metadata: Option<Restored>,
    /// What the members need to know of the queue. Only workers read it.
    pub replay: Option<serde_json::Value>,
    /// Objects that were copied.
    pub objects_copied: u64,
    /// Where the previous files are now.
    pub moved: Vec<String>,
    /// The folder in Milvus's bucket with the previous content of replaced objects, if there are any.
    pub kept_objects: Option<String>,
    /// What is not restored.
    pub lost: Vec<String>,
    /// What the user must know.
    pub warnings: Vec<String>,
}

/// What workers have copied for a first backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Taken {
    pub objects: u64,
    /// The size of the copied objects.
    pub bytes: u64,
    /// The objects that earlier runs have copied.
    pub copied_before: u64,
    /// Why the archive takes no shares, so that the agent copies the objects itself.
    pub skipped_because: Option<String>,
}

/// A snapshot of etcd.
#[derive(Serialize, Deserialize)]
pub struct Snapshot {
    /// What it has.
    pub metadata: Restored,
    /// The file, in base64.
    pub content: String,
}

/// Identifies restored metadata. It must be equal for all members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    pub revision: i64,
    pub time: String,
    /// The time up to which all writes are restored, if the archive has a row log.
    pub rows_until: Option<String>,
    /// Whether later writes may be restored, too.
    #[serde(default)]
    pub is_rows_end_open: bool,
    /// The revision at which the store begins.
    pub final_revision: i64,
    /// The hash of its keys.
    pub digest: String,
}

/// The result of the checks after the start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verified {
    /// One line for each check that has passed.
    pub passed: Vec<String>,
    /// One line for each that has not.
    pub failed: Vec<String>,
    /// One line for each whose request Milvus has rejected as invalid.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_done: Vec<String>,
}

/// Why a task has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The cause.
    pub what: String,
    /// The next step.
    pub next: String,
}

/// The last line of a worker's output.
#[derive(Debug, Serialize, Deserialize)]
pub struct Reply {
    /// The result of the task.
    pub eyrie_recover: Result<serde_json::Value, Failure>,
}

impl Task {
    /// Whether the task's reply has decrypted data, which must go to no log.
    pub(crate) fn has_private_reply(&self) -> bool {
        matches!(self, Self::WriteSnapshot { .. })
    }
}

impl Snapshot {
    /// Encodes the content of a file.
    pub fn new(metadata: Restored, file: &[u8]) -> Self {
        Self { metadata, content: base64::Engine::encode(&base64::engine::general_purpose::STANDARD, file) }
    }
}

impl Restored {
    /// Whether a member has got the same keys.
    pub(super) fn has_keys_of(&self, other: &Self) -> bool {
        (self.revision, self.final_revision, &self.digest) == (other.revision, other.final_revision, &other.digest)
    }
}

impl Reply {
    /// Finds the reply in a worker's output.
    pub fn find(output: &str) -> Option<Self> {
        output.lines().rev().find_map(|line| serde_json::from_str(line).ok())
    }

    pub(super) fn parse<T: DeserializeOwned>(self) -> Result<T> {
        serde_json::from_value(self.eyrie_recover?).map_err(|error| {
            Error::caused(ErrorKind::Unsupported, "cannot read the reply of a worker", error)
                .advise("use the same release of eyrie here and in the agent's image")
        })
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Self::new(ErrorKind::Failed, failure.what).advise(failure.next)
    }
}

impl std::fmt::Display for StoreFormat {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Eyrie => "Eyrie",
            Self::Etcd => "etcd",
        })
    }
}
