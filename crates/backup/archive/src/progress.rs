//! Events of a backup and its maintenance, as values.

use eyrie_basics::UnixMillis;
use eyrie_object_storage::progress;
use eyrie_state::Revision;

use crate::without_milvus::WithoutMilvus;

/// Reports the events of a backup. Called often from the run's own task, so the callback must not block.
pub type Reporter = progress::Reporter<Event>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A message or warning.
    Progress(progress::Event),
    /// A full snapshot is being downloaded.
    FullReading {
        /// Bytes so far.
        bytes: u64,
        /// Expected bytes.
        of: u64,
    },
    /// A full snapshot is being uploaded.
    FullStoring {
        /// Bytes so far.
        bytes: u64,
        /// Total bytes.
        of: u64,
    },
    /// A full snapshot was recorded.
    FullTaken {
        revision: Revision,
        /// The snapshot's live keys.
        keys: u64,
        /// The snapshot's stored size in bytes.
        stored_len: u64,
        /// Members with the same hash.
        members: usize,
    },
    /// A change-log segment was recorded.
    TailCut {
        first: Revision,
        last: Revision,
        events: u64,
        /// Age of its first change when it was durable, in milliseconds.
        lag_ms: u64,
        /// The segment's stored size in bytes.
        stored_len: u64,
        /// The segment's revisions, if no Milvus appears in them.
        without_milvus: Option<WithoutMilvus>,
    },
    /// The archive has everything up to this revision, the source's latest.
    UpToDate {
        revision: Revision,
        /// Time of the source's response.
        at: UnixMillis,
    },
    /// The object mirror made progress.
    Objects(Count),
    /// The copies of shards are compared with listings of both buckets, or that has ended. Nothing is copied meanwhile.
    CheckingShards(bool),
    /// A verification made progress.
    Verifying {
        /// Files so far.
        files: u64,
        /// Total files.
        of_files: u64,
        /// Bytes so far.
        bytes: u64,
        /// Total bytes.
        of_bytes: u64,
    },
    /// An expiry deletes files.
    Deleting {
        /// Files so far.
        files: u64,
        /// Total files.
        of_files: u64,
    },
    /// A run started: the archive has everything up to this revision.
    Begun { revision: Revision },
    /// A run started or continued on another timeline: the archive has everything up to this revision, but not all of
    /// it is recoverable with its objects yet.
    Behind {
        revision: Revision,
        /// The latest recoverable revision.
        recoverable: Revision,
        /// When the first unrecoverable revision was received; `None` if all are recoverable.
        since: Option<UnixMillis>,
    },
    /// The source does not respond; the request is retried.
    Silent {
        /// The reason.
        why: String,
    },
    /// A deletion, an expiry or a full snapshot failed, or the history has a gap: counted by monitoring.
    Failed {
        /// Machine-readable name.
        what: &'static str,
        /// Human-readable message.
        message: String,
    },
    /// The source is the result of a restore from this archive.
    Restored {
        /// Human-readable message.
        message: String,
    },
    /// The source has a revision that is not archived yet.
    Received { revision: Revision },
    /// The verdict on the present, from the catalog. Reported at the start of a run and after each new record.
    Protection(Box<eyrie_catalog::Protection>),
    /// Everything up to this revision is recoverable, objects included.
    Recoverable { revision: Revision },
}

/// Progress of the mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Count {
    /// Objects copied in this run.
    pub objects: u64,
    /// The bytes of the copied objects at the source.
    pub bytes: u64,
    /// Objects waiting or being copied.
    pub open: u64,
    /// Revision ranges with missing objects found in this run.
    pub holes: u64,
}

impl Event {
    /// Creates [`Event::Failed`].
    pub fn failed(what: &'static str, message: impl Into<String>) -> Self {
        Self::Failed { what, message: message.into() }
    }
}

impl From<progress::Event> for Event {
    fn from(event: progress::Event) -> Self {
        Self::Progress(event)
    }
}
