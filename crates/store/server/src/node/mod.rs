//! The node: the raft thread and apply thread of one member, and the state that its threads share.
//!
//! ```text
//! Store::propose ─▶ inbox ─▶ raft loop (log, one sync per iteration) ─▶ apply ─▶ state, watchers, leases
//!       ▲                                                                   │
//!       └─────────────────────────── response ──────────────────────────────┘
//! ```
//!
//! On a busy member, the raft thread writes the log and the apply thread applies it. On an idle one, the thread that received the
//! request does both for puts and small transactions (`raft_thread`, `apply_queue`).
//!
//! | thread | work |
//! |---|---|
//! | `raft` | consensus and log; with several voters, `wal` writes the log |
//! | `peer` | connections to other members |
//! | `apply` | the state machine |
//! | `tables-write` | commits to redb |
//! | `wal-prepare`, `reclaim` | preallocate the next log segment; free the space of deleted files |
//! | `maintenance` | lease expiry, alarms, automatic compaction, free disk space |
//! | `accept`, `client-N` | accept connections; serve clients, one thread per core |
//! | tokio's blocking threads | long reads, large messages, history of watches, password hashes |
//!
//! Bounded queues connect the threads. Long tasks run on threads of their own, at low priority (`background`).

pub(crate) mod adoption;
mod apply;
mod apply_queue;
mod apply_thread;
pub(crate) mod background;
pub(crate) mod bootstrap;
pub mod bootstrap_ids;
mod clock;
mod compaction_hashes;
pub(crate) mod completions;
mod force_new_cluster;
mod inbox;
mod install;
pub(crate) mod peer;
mod pending;
mod pinned_revisions;
mod progress;
mod raft_loop;
mod raft_thread;
pub(crate) mod reclaim;
mod restored_copy;
mod self_repair;
mod start;
mod wal_writer;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread::JoinHandle;
use std::time::Duration;

pub(crate) use clock::Clock;
use eyrie_cluster::alarms::PendingAlarms;
use eyrie_disk::tables::TablesHandle;
use eyrie_raft::{Entry, MembershipChange, SnapshotMark};
use eyrie_state::{Member, MemberId};
pub(crate) use inbox::{ArrivedSnapshot, Inbox, Outcome, Proposal};
use parking_lot::{Mutex, RwLock};
pub(crate) use pinned_revisions::RevisionPin;
pub(crate) use raft_thread::run_iterations;
pub(crate) use start::{Started, start};
use tokio::sync::Notify;

use self::inbox::ReadIndexResult;
use self::pending::PendingProposals;
use self::pinned_revisions::PinnedRevisions;
use self::progress::{DiskFull, Progress, ShutdownReason};
use self::raft_thread::RaftRunner;
use self::reclaim::Reclaim;
use crate::auth::Authenticator;
use crate::errors::{Fatal, ServeError};
use crate::lease::Lessor;
use crate::lifecycle::Lifecycle;
use crate::node::completions::CompletionQueues;
use crate::node::peer::Peers;
use crate::telemetry::metrics::Metrics;
use crate::types::{DurableState, Identity};
use crate::watch::WatchHub;

/// What all threads of a member share.
pub(crate) struct MemberState {
    pub(crate) clock: Clock,
    pub(crate) identity: Identity,
    /// The name that this member was started with.
    pub(crate) name: String,
    pub(crate) state: RwLock<DurableState>,
    /// The tables that the state writes: for sizes, defragmentation, flushing. A snapshot replaces them.
    pub(super) tables: RwLock<TablesHandle>,
    /// A snapshot is replacing the tables now.
    pub(crate) replacing_tables: AtomicBool,
    /// The data directory.
    pub(crate) data_dir: PathBuf,
    /// Size of the tables in bytes: the last measured size, plus what was proposed since.
    pub(crate) table_bytes: AtomicU64,
    pub(crate) reclaim: Reclaim,
    pub(crate) inbox: Inbox,
    pub(crate) raft: RaftRunner,
    pub(crate) pending: PendingProposals,
    pub(crate) completions: Arc<CompletionQueues<Outcome>>,
    /// Completions of linearizable reads.
    pub(crate) read_completions: Arc<CompletionQueues<ReadIndexResult>>,
    /// Applied membership changes that Raft has not processed yet: by index, and `None` where the state rejected the
    /// change.
    pub(super) changes: Mutex<Vec<(u64, Option<MembershipChange>)>>,
    pub(crate) peers: Peers,
    pub(crate) rival: peer::rival::Rival,
    pub(crate) progress: Progress,
    /// The log's disk is full.
    pub(crate) disk_full: DiskFull,
    /// The tables' disk is almost full.
    pub(crate) tables_full: DiskFull,
    pub(crate) watch_hub: WatchHub,
    pub(crate) lessor: Lessor,
    /// Verifies tokens and passwords.
    pub(crate) authenticator: Authenticator,
    pub(crate) metrics: Arc<Metrics>,
    /// Corruption was found and logged.
    pub(crate) corruption_reported: AtomicBool,
    pub(crate) pending_alarms: Mutex<PendingAlarms>,
    /// An alarm was added to them.
    pub(crate) alarm_wanted: Notify,
    pub(crate) applied_changed: Notify,
    /// Revisions that compaction has to keep for range streams.
    pub(crate) pinned_revisions: PinnedRevisions,
    pub(crate) compaction_hashes: compaction_hashes::CompactionHashes,
    pub(crate) compaction_done: Notify,
    pub(crate) ending: ShutdownReason,
    pub(crate) lifecycle: Lifecycle,
}

/// What the raft loop sends to the apply thread, in order.
pub(crate) enum ToApply {
    /// Committed entries.
    Entries(Vec<Entry>),
    /// A snapshot that replaces the tables. The log begins after it.
    Install {
        /// The tables.
        snapshot: ArrivedSnapshot,
        /// The tables' log position.
        mark: SnapshotMark,
    },
}

impl MemberState {
    /// The current tables.
    pub(crate) fn tables(&self) -> TablesHandle {
        self.tables.read().clone()
    }

    /// Updates the links to peers from the applied membership.
    pub(crate) fn update_peers(&self) {
        let (members, removed): (Vec<Member>, Vec<MemberId>) = {
            let state = self.state.read();
            (state.members().cloned().collect(), state.removed_members().collect())
        };
        self.peers.follow(&members, removed);
    }

    /// The error for a request that began at `since` and has timed out.
    pub(crate) fn timed_out(&self, since: Duration) -> ServeError {
        if self.progress.leader_lost_since(since) { ServeError::TimeoutLeaderFailed } else { ServeError::Timeout }
    }
}

/// The threads of a running member.
pub(crate) struct Threads {
    raft: JoinHandle<Result<(), Fatal>>,
    apply: JoinHandle<Result<(), Fatal>>,
    shared: Arc<MemberState>,
}

impl Threads {
    /// Stops both threads after they have finished pending work, and flushes everything to the tables.
    ///
    /// # Errors
    /// The first reason for which a thread had to stop.
    pub(crate) fn stop(self) -> Result<(), Fatal> {
        self.shared.inbox.stop();
        let raft = self.raft.join().unwrap_or_else(|_| Err(Fatal::panicked("raft")));
        for waiter in self.shared.inbox.close() {
            waiter.answer(Err(ServeError::Stopped));
        }
        let apply = self.apply.join().unwrap_or_else(|_| Err(Fatal::panicked("apply")));
        self.shared.pending.fail_all(&ServeError::Stopped);
        // Waiting requests fail, since no more entries will be applied.
        self.shared.applied_changed.notify_waiters();
        raft.and(apply)?;
        self.shared.tables().flush().map_err(Fatal::tables)
    }
}
