//! The row log: Milvus's message queue in the archive, and restores to a second.

mod broadcasts;
mod busy_milvus;
mod collections;
mod format;
mod hints;
mod many_collections;
mod mistakes;
mod old_queue;
mod real_milvus;
mod receipts;
mod recorded;
mod refusing_server;
mod released;
mod replay_races;
mod round_trips;
mod scenes;
mod segment_faults;
mod small_queue;
mod spare_machine;
mod sweep;
mod switch;
mod transcripts;
mod undo;
mod unreachable;
mod woodpecker;
mod woodpecker_peer;
