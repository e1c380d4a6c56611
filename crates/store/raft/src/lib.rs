//! Consensus without I/O: raft-rs, and the driver that a member runs it with.
//!
//! ```text
//! inputs: proposals, messages of peers, finished writes, ticks ─▶ Driver ─▶ actions: send, write, apply, reply
//! ```
//! The server executes the actions with threads, disks and sockets; the simulation does so in virtual time. Nothing here knows
//! files, sockets, clocks, or the meaning of an entry.

mod backlog;
mod divergence;
pub mod driver;
mod election;
pub mod in_flight;
pub mod log;
mod lost_quorum;
pub mod membership;
pub mod message;
pub mod node;
pub mod peer_queue;
pub mod pending;
pub mod read_index;
pub mod recovery;
mod retention;
mod storage;

pub use driver::{Action, Driver, Host, Input, Proposal, ProposalError, Settings};
pub use log::{Entry, EntryKind, HardState, LogStart, Membership};
pub use membership::{MembershipChange, VoteChange};
pub use message::{Message, SnapshotMark};
pub use node::{FollowerProgress, ProposeError, RaftError, RaftNode, RaftStatus, RaftTiming, Ready};
pub use peer_queue::PeerQueue;
pub use pending::PendingProposals;
pub use read_index::NextRequest;
pub use retention::RetentionLimits;
