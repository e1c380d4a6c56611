//! The evidence and the subjects of findings.

use std::fmt;

use eyrie_text::plural;
use serde::{Deserialize, Serialize};

use crate::ids::{Revision, UnixMillis};

/// Damaged or missing files of an archive.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DamagedFiles {
    /// Whether the newest point in time, the catalog or the object index may be affected. Such damage sorts last.
    pub affects_newest: bool,
    /// The number of damaged files. After a lookup, there may be many more.
    pub count: u64,
    /// One of them, and what is wrong with it.
    pub example: String,
    /// How they were found.
    pub depth: EvidenceDepth,
    /// Whether some are in a storage tier from which they cannot be read at once.
    pub is_frozen: bool,
}

impl fmt::Display for DamagedFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { count, example, .. } = self;
        if self.depth == EvidenceDepth::Lookup {
            return write!(f, "at least {} in the archive cannot be used, such as {example}", plural(*count, "file"));
        }
        let effect = if self.affects_newest { "" } else { "; the newest point in time is not affected" };
        write!(f, "the archive has {}, such as {example}{effect}", plural(*count, "damaged file"))
    }
}

/// What is wrong with a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaFault {
    /// The replica cannot be read, for this cause.
    Unreadable(String),
    /// The replica has no complete point in time, or one that is this much older than the archive's.
    Behind(Option<u64>),
    /// The replica has damaged or missing files, such as this one.
    Damaged(String),
    /// The copies to the replica have failed for too long, for this cause.
    Failing(String),
    /// The replica could not be given this data of the archive.
    Incomplete(String),
    /// The replica's address has an archive that is not a copy of this one.
    OtherArchive,
}

/// A copy without a known lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockFault {
    /// The replica's name in the configuration; `None` for the archive.
    pub replica: Option<String>,
    /// Why the locks cannot be read; `None` if the server reports that there are none.
    pub unreadable: Option<String>,
}

/// What is wrong with the metadata store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreFault {
    /// No configuration names it.
    NotConfigured,
    /// There is no catalog to compare it with.
    NotCompared,
    /// The store cannot be read, for this cause.
    Unreadable(String),
    /// The store was restored, and the archive knows nothing of the result yet.
    RestoreNotFollowed,
    /// Milvus was restored, but this store is not the restored one.
    NotTheRestored,
    /// The store has an earlier revision than the archive.
    Older,
    /// The store has another history than the archive, as this text says.
    Replaced(String),
}

/// Why the backup is not known to be running.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stop {
    /// This process has not read the archive yet.
    Unread,
    /// The agent has not caught up with the source since its start.
    Starting,
    /// The agent runs, but its backup has failed for this cause.
    Failed(String),
    /// The agent has ended.
    Ended,
    /// No agent has written to the archive since this time. It may have ended, or be unable to write.
    Silent(UnixMillis),
    /// The running backup is of a release that stores no findings.
    NoReport,
}

/// Why no drill stands for a real restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Untested {
    /// No drill of the newest point in time has passed.
    Never,
    /// The last drill was by a release that did not record its keys, and passed without Milvus's login.
    ByEarlierRelease,
    /// The archive has got other recipients since.
    KeysChanged,
    /// Milvus has not answered the last drill, or has rejected it, so no rows were compared.
    NotCompared,
    /// Milvus has another release since: the tested one, and the running one.
    Release(String, String),
}

/// What a finding is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum Subject {
    /// The archive as a whole, or its catalog.
    Archive,
    /// Files of the archive.
    Files,
    /// The private keys.
    Keys,
    /// The newest point in time, whichever that is.
    NewestPoint,
    /// An earlier point in time.
    Point { revision: Revision },
    Replica {
        /// The replica's name in the configuration.
        name: String,
    },
    /// Milvus's metadata store.
    Store,
    /// Milvus's bucket.
    Bucket,
    /// Milvus's message queue.
    Queue,
    /// Milvus's collections.
    Milvus,
    /// The writes that Milvus's queue has lost, by the point in time that has them.
    LostWrites { name: String },
    /// The store's cluster, by a rule of `doctor`.
    Cluster { name: String },
    /// The agent itself.
    Agent,
    /// A job of the agent.
    Job { name: String },
    /// A receiver of notifications.
    Receiver { name: String },
    /// A standing risk.
    Risk { name: String },
}

impl Subject {
    /// What tells it from the other subjects of an alarm; empty if that alarm has only one.
    pub fn name(&self) -> &str {
        match self {
            Self::Replica { name }
            | Self::LostWrites { name }
            | Self::Cluster { name }
            | Self::Job { name }
            | Self::Receiver { name }
            | Self::Risk { name } => name,
            Self::Point { .. } => "drill",
            _ => "",
        }
    }
}

/// How the evidence for a finding was gathered, from the cheapest to the most thorough.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EvidenceDepth {
    /// The catalog was read.
    Catalog,
    /// Files, the store or a replica were looked up.
    Lookup,
    /// Files were verified.
    Verification,
    /// A restore was tested.
    Drill,
}
