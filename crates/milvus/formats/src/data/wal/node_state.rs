//! Streaming nodes that recover from their own state, as in the releases after Milvus 3.0.
//!
//! Up to 3.0, a node without keys asks the coordinator for its shards, and flushes what a rebuilt queue has. Later nodes
//! know only their own keys, their [summary](super::summary) in the bucket, and the log from their checkpoint on. A
//! restore gives them all three as a crash would have left them: it keeps the keys, and replays every message unread.

use super::streaming::print_id;
use crate::metadata::wire::{put_bytes, put_number, remove_fields};
use crate::{Error, QueueKind, proto};

/// The first `recovery_magic` of such a node.
const MAGIC_OF_OWN_STATE: i64 = 2;
const ID_OF_CHECKPOINT: u32 = 1;
const TEXT_OF_ID: u32 = 1;
const QUEUE_OF_ID: u32 = 2;

impl proto::WalCheckpoint {
    /// Whether its node recovers from its own state.
    pub(crate) fn has_own_state(&self) -> bool {
        self.recovery_magic >= MAGIC_OF_OWN_STATE
    }
}

/// Points a node's checkpoint to the start of a new queue. Its time stays, so the node skips what it has stored.
pub(crate) fn move_to_start(checkpoint: &[u8], kind: QueueKind) -> Result<Vec<u8>, Error> {
    let mut id = Vec::new();
    put_bytes(&mut id, TEXT_OF_ID, print_id(kind, kind.start()).as_bytes());
    put_number(&mut id, QUEUE_OF_ID, kind.number());

    let mut moved = remove_fields(checkpoint, &[ID_OF_CHECKPOINT])?.unwrap_or_else(|| checkpoint.to_vec());
    put_bytes(&mut moved, ID_OF_CHECKPOINT, &id);
    Ok(moved)
}
