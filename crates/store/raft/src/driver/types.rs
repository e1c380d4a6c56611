//! What the driver takes and returns.

use std::time::Duration;

use bytes::Bytes;

use super::forward::{ForwardResult, ForwardedProposal};
use crate::log::{Entry, HardState, LogStart};
use crate::membership::MembershipChange;
use crate::message::{Message, SnapshotMark};
use crate::retention::RetentionLimits;

/// The types of the member that runs the driver.
pub trait Host {
    /// Receives the outcome of a proposal.
    type Proposer;
    /// Receives the index that a read must wait for.
    type Reader;
    /// A snapshot that arrived from the leader.
    type Snapshot;
}

/// Limits and timeouts.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// A leader without a response for this long has been replaced.
    pub election_timeout: Duration,
    /// Proposals wait no longer than this.
    pub request_timeout: Duration,
    /// Proposals that may wait.
    pub waiting_max: usize,
    /// Proposals in one batch: limits the time of one write.
    pub batch_max: usize,
    /// Bytes in one batch, for the same reason.
    pub batch_bytes_max: usize,
    /// Bytes being written at which entries of the leader are dropped; it sends them again.
    pub in_flight_bytes_max: u64,
    /// Steps that may wait for a write which does not complete. Then the member takes no part until it does.
    pub in_flight_steps_max: usize,
    /// Bytes of entries that are not applied yet at which a leader appends no more, and a follower drops the leader's.
    pub backlog_bytes_max: u64,
    /// Bytes of proposals in one message to the leader, unless a single one is larger.
    pub forward_bytes_max: usize,
    /// Applied entries that stay in memory.
    pub retention: RetentionLimits,
    /// Bytes that entries take in the log: of their data, and of how many.
    pub log_bytes: fn(data_bytes: u64, entries: u64) -> u64,
}

/// A command on its way into the log.
#[derive(Debug)]
pub struct Proposal<W> {
    /// The encoded command.
    pub data: Bytes,
    /// The membership change that it makes, if any.
    pub change: Option<MembershipChange>,
    /// Only valid as a decision of the leader of this term: never forwarded, and never appended in another term.
    pub only_in_term: Option<u64>,
    /// Receives the outcome.
    pub waiter: W,
    /// When it was made.
    pub since: Duration,
}

/// Why a proposal has no outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProposalError {
    /// Not appended: there is no leader, or this member is not it.
    NoLeader,
    /// Not appended: too many proposals wait.
    TooMany,
    /// Not appended: this member's disk is full.
    DiskFull,
    /// Not appended: the leader's disk is full.
    LeaderDiskFull,
    /// Unknown: it took too long.
    TimedOut,
    /// Unknown: the leader was replaced meanwhile.
    LeaderReplaced,
    /// Unknown: the connection to the leader was lost.
    ConnectionLost,
    /// Unknown: the member is stopping.
    Stopped,
}

/// What a member receives.
#[derive(Debug)]
pub enum Input<H: Host> {
    /// A command of a client.
    Propose(Proposal<H::Proposer>),
    /// A message of another member, except for snapshots. In a box, because it is much larger than the other inputs.
    Message(Box<Message>),
    /// Proposals that a follower forwards.
    Forwarded(u64, Vec<ForwardedProposal>),
    /// The leader's response to forwarded proposals.
    ForwardResult(ForwardResult),
    /// The connection to a member was lost, and with it what was being sent.
    PeerLost(u64),
    /// The leader sent a snapshot, with its announcement.
    Snapshot(Box<Message>, H::Snapshot),
    /// The snapshot for a member was installed there, or failed.
    SnapshotSent(u64, bool),
    /// Transfer leadership to this member.
    TransferLeader(u64),
}

/// What a member must do. Actions are executed in order.
pub enum Action<H: Host> {
    /// Send messages; report lost ones with [`Driver::unreachable`](super::Driver::unreachable).
    Send(Vec<Message>),
    /// Append to the log and make it durable.
    Write {
        /// To be reported in [`LogStatus::written`].
        number: u64,
        entries: Vec<Entry>,
        /// The hard state, if it changed.
        hard_state: Option<HardState>,
    },
    /// Make sure that this many bytes can be appended, and report it in [`LogStatus::free`].
    ReserveSpace(u64),
    /// Restart the log, without any entry: a snapshot replaces the tables.
    RestartLog {
        /// To be reported in [`LogStatus::written`].
        number: u64,
        /// Where it starts.
        start: LogStart,
        /// The hard state at its start.
        hard_state: HardState,
    },
    /// Replace the tables by this snapshot. The log starts behind it.
    InstallSnapshot(SnapshotMark, H::Snapshot),
    /// This snapshot is not needed.
    DiscardSnapshot(H::Snapshot),
    /// Apply entries to the state machine.
    Apply(Vec<Entry>),
    /// Proposals got consecutive log positions: each waiter gets its outcome when that entry is applied.
    Await {
        /// The index of the first.
        first: u64,
        /// The term of all.
        term: u64,
        /// The waiters, with the times of their proposals; `None` if nobody waits.
        waiters: Vec<(Option<H::Proposer>, Duration)>,
    },
    /// A proposal failed.
    Fail(H::Proposer, ProposalError),
    /// These readers may read once this index is applied.
    Read(Vec<H::Reader>, u64),
    /// Send proposals to the leader. If that is not possible, call [`Driver::forward_failed`](super::Driver::forward_failed).
    Forward(u64, Vec<ForwardedProposal>),
    /// Answer a follower that forwarded proposals.
    ForwardResult(u64, ForwardResult),
    /// For the operator: this leader has asked that member to take over, because of its own disk.
    ReportTransfer(u64, DiskTrouble),
}

/// Why a member cannot write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskTrouble {
    /// The disk of the log or of the tables is full.
    Full,
    /// A write to the log has been in progress for this long.
    Stalled(Duration),
}

/// What the log reports.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogStatus {
    /// All writes up to this number are durable.
    pub written: Option<u64>,
    /// Bytes that can be appended without risk.
    pub free: Option<u64>,
    /// The disk had no room for the requested space.
    pub refused: bool,
    /// A write waits because the disk is full.
    pub is_blocked: bool,
}
