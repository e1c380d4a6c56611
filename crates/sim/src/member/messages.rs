//! What members receive, send and cause.

use eyrie_raft::MembershipChange;
use eyrie_raft::driver::{ForwardResult, ForwardedProposal};
use eyrie_state::{Applied, MemTables, Range, RangeOutput};

use crate::network::Time;

/// Identifies a request of a client or of the operator.
pub(crate) type RequestId = u64;

/// A request to a member.
#[derive(Debug, Clone)]
pub(crate) enum Request {
    Propose { command: Vec<u8>, change: Option<MembershipChange> },
    Read { range: Range, serializable: bool },
}

/// Its response.
#[derive(Debug, Clone)]
pub(crate) enum Reply {
    Applied(Applied),
    Read(i64, RangeOutput),
    /// Certainly nothing happened.
    Refused(String),
    /// The outcome is unknown.
    Unknown,
}

/// What members send to each other.
#[derive(Debug, Clone)]
pub(crate) enum Packet {
    Raft(Vec<u8>),
    Snapshot { message: Vec<u8>, tables: MemTables },
    SnapshotTaken { installed: bool },
    Forward(Vec<ForwardedProposal>),
    ForwardResult(ForwardResult),
}

/// What a member receives.
#[derive(Debug)]
pub(crate) enum Received {
    Request(RequestId, Request),
    Packet(u64, Packet),
    PeerLost(u64),
    TransferLeader(u64),
}

/// An effect of a member's step.
#[derive(Debug)]
pub(crate) enum Effect {
    Send {
        to: u64,
        packet: Packet,
    },
    /// Respond to a client.
    Respond(RequestId, Reply),
    /// The driver runs after this time.
    Run(Time),
    /// A write is durable after this time.
    Written(Time),
    Apply(Time),
    /// From now on watchers are notified of changes from this revision on.
    Watches(i64),
    /// Watchers are notified of these events.
    Changed(i64, Vec<eyrie_state::Event>),
    /// The member was removed from the cluster.
    Removed,
    /// An orderly stop is complete.
    Stopped,
    Note(String),
}
