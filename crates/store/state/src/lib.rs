//! The replicated state machine: applies committed commands.
//!
//! Deterministic and free of I/O, clocks, randomness and threads: the same commands in the same order produce the same
//! responses and the same tables on every member.
//!
//! Rejected requests and fatal errors have different types, so that `?` cannot turn one into the other.

mod apply;
mod cluster;
mod compaction;
mod deferred;
mod fatal;
mod hash;
mod index;
pub mod key_sort;
mod lease;
mod open;
mod range;
mod range_long;
mod range_part;
mod range_set;
mod state;
mod txn;
mod write;

pub mod auth;
pub mod codec;
pub mod command;
mod command_kind;
pub mod ids;
pub mod limits;
pub mod record;
pub mod response;
pub mod tables;
pub mod validate;
pub mod watch;

pub use auth::{Access, Auth, AuthChange, Author, Permission};
pub use cluster::{MemberError, member_json, member_key, parse_member_json, parse_member_key};
pub use codec::DecodeError;
pub use command::{
    AlarmKind, AuthoredCommand, Command, Compare, CompareResult, CompareTarget, DeleteRange, KeyRange, Member, Op, Put,
    Range, SortOrder, SortTarget, Txn,
};
pub use command_kind::CommandKind;
pub use compaction::Progress;
pub use deferred::DeferredRange;
pub use fatal::{FatalError, ReadError};
pub use hash::{HashOutput, HashPlan, HistoryHasher};
pub use ids::{AuthRevision, ClusterId, LeaseId, LogIndex, MemberId, Position, Revision, Term};
pub use lease::Lease;
pub use open::damaged_record;
pub use range::RangePlan;
pub use range_long::RangeSelection;
pub use range_part::{PartPlan, RangePart};
pub use response::{Alarm, Applied, CommandResponse, Event, KeyValue, OpOutput, RangeOutput, RequestError, TxnOutput};
pub use state::State;
pub use tables::{Bucket, Change, MemTables, Records, TableFault, TableOp, Tables, VisitRecord};
pub use txn::TxnPlan;
