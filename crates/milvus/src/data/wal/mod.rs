//! Milvus's write-ahead log: the messages of its queue, where to read them, and which ones a restore replays.
//!
//! ```text
//! keys ─▶ LogPositions (shards and their checkpoints) ─▶ Replay ◀─ LogMessage ◀─ payload and properties
//! ```
//! A *physical channel* is one log of the queue. Each shard of a collection writes to one, which it shares with others.

mod columns;
mod message;
mod positions;
mod replay;
mod sample;
mod segments;

pub use self::message::{Body, LogMessage, Rows};
pub use self::positions::{LogPositions, PhysicalChannel, Shard, is_beyond_log, is_collection};
pub use self::replay::{Replay, Replayed};
pub use self::sample::KeySample;
pub use self::segments::{NewLog, SegmentBuilder};
