//! What members receive, send and cause.

use std::rc::Rc;

use eyrie_cluster::Roster;
use eyrie_cluster::admission::Answer;
use eyrie_raft::MembershipChange;
use eyrie_raft::driver::{ForwardResult, ForwardedProposal};
use eyrie_state::{Applied, LeaseId, MemTables, Range, RangeOutput};

use crate::network::Time;

/// Identifies a request of a client or of the operator.
pub(crate) type RequestId = u64;

/// A request to a member.
#[derive(Debug, Clone)]
pub(crate) enum Request {
    Propose { command: Vec<u8>, change: Option<MembershipChange> },
    Read { range: Range, serializable: bool },
    Renew(LeaseId),
}

/// The member's response.
#[derive(Debug, Clone)]
pub(crate) enum Reply {
    Applied(Applied),
    Read(i64, RangeOutput),
    /// Whether the lease still existed.
    Renewed(bool),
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
    Introduction,
    Answer(Box<Answer>),
}

impl Packet {
    /// The packet's size in the queue to a peer.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Packet::Raft(bytes) => bytes.len(),
            Packet::Forward(proposals) => proposals.iter().map(|proposal| proposal.data.len()).sum(),
            _ => 0,
        }
    }
}

/// The member that has sent a packet, as its connection shows it.
#[derive(Debug, Clone)]
pub(crate) struct Sender {
    pub(crate) id: u64,
    pub(crate) run: u64,
    pub(crate) roster: Rc<Roster>,
    /// For the invariants only: it runs on a disk that took the place of its own.
    pub(crate) is_replacement: bool,
}

/// What a member receives.
#[derive(Debug)]
pub(crate) enum Received {
    Request(RequestId, Request),
    Packet(Sender, Packet),
    /// The transfer of a snapshot to this member has failed.
    SnapshotFailed(u64),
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
    /// The connection to this peer takes the next batch after this time.
    Sent(u64, Time),
    /// From now on watchers are notified of changes from this revision on.
    Watches(i64),
    /// Watchers are notified of these events.
    Changed(i64, Vec<eyrie_state::Event>),
    /// The member was removed from the cluster.
    Removed,
    /// The member stops and does not start again: its data is corrupt or lost.
    Unfit,
    /// An orderly stop is complete.
    Stopped,
    Note(String),
}
