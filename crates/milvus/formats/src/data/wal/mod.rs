//! Milvus's write-ahead log: the messages of its queue, where to read them, and which ones a restore replays.
//!
//! ```text
//! keys ─▶ LogPositions (shards and their checkpoints) ─▶ Replay ◀─ Request ◀─ LogMessage ◀─ payload, properties
//! ```
//! A *physical channel* is one log of the queue. Each shard of a collection writes to one, which it shares with others.

pub(crate) mod columns;
mod delete_order;
mod flushed_rows;
mod later_changes;
mod message;
pub(crate) mod node_state;
mod pending_inserts;
mod positions;
mod replay;
mod replay_proof;
mod sample;
mod schemas;
mod segment_folders;
mod segments;
mod stored_segments;
pub(crate) mod streaming;
pub mod summary;
mod switch;
mod transactions;
mod woodpecker;

pub use self::delete_order::HiddenDeletes;
pub use self::flushed_rows::{FlushedRows, GrowingSegments};
pub use self::later_changes::{LaterChange, LaterChanges};
pub use self::message::{Body, LogMessage, NewSegment, Rows, Transaction};
pub use self::pending_inserts::PendingInserts;
pub use self::positions::{LogPositions, PhysicalChannel, Shard, is_beyond_log, is_collection};
pub use self::replay::{Replay, Replayed};
pub use self::replay_proof::{Presence, ReplayScan, ReplayedSegment, ReplayedShard};
pub use self::sample::KeySample;
pub use self::segments::{NewLog, SegmentBuilder};
pub use self::stored_segments::StoredSegments;
pub(crate) use self::streaming::SHARD;
pub use self::streaming::{Properties, confirm_from, describe_tick, read_split_insert, truncates_shard};
pub use self::switch::{NamedQueue, is_opening_tick};
pub use self::transactions::{Request, Transactions};
pub use self::woodpecker::{
    EMBEDDED_NODE, NewWoodpecker, WoodpeckerFormat, WoodpeckerSegment, WoodpeckerSegments, WoodpeckerState,
};
