//! Reads Milvus's message queue: for the row log, and for a restore that takes the last writes from the old queue.

mod claims;
mod identity;
mod locate;
mod part;
mod seen_rows;
mod state;

use eyrie_catalog::UnixMillis;
use eyrie_catalog::record::{ChannelMark, QueueWindow};
use eyrie_milvus_formats::census::Census;
use eyrie_milvus_queues::{Batch, Channel, QueueReader};

pub use self::identity::{MessageTime, Probe, has_checkpoints, list_used_channels};
pub use self::locate::{apply_queue_switch, locate_queue};
pub use self::state::{Followed, LogState, Round, begin_channel, check_first, earliest_id, last_read_ms};
use crate::limits::ROWS_BATCH_LEN;

/// Reads from a mark on. `None` if the queue withholds the last message that was read, but shows that none follows.
///
/// # Errors
/// The queue can't be read.
pub async fn read_on(
    reader: &mut dyn QueueReader,
    channel: &Channel,
    mark: &ChannelMark,
) -> eyrie_milvus_queues::Result<Option<Batch>> {
    let read = reader.read(channel, &mark.id, ROWS_BATCH_LEN).await;
    if read.is_err() && mark.time.is_some() && reader.ends_with(channel, &mark.id) {
        return Ok(None);
    }
    read.map(Some)
}

/// The period whose deletes no checkpoint proves to be in Milvus's bucket.
pub fn queue_window(census: &Census) -> Option<QueueWindow> {
    let (at_ms, length_ms) = census.oldest_checkpoint()?;
    Some(QueueWindow { after_ms: UnixMillis(i64::try_from(at_ms).unwrap_or(i64::MAX)), length_ms })
}
