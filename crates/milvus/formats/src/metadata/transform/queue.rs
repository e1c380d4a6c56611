//! Adapts metadata to an empty message queue: removes queue state and resets positions.
//!
//! A consumer starts at the channel's checkpoint, else at the segments' positions, else at the collection's start
//! position. All three are reset, but keep their timestamps: data up to the checkpoint still counts as persisted, and
//! consumption starts with new messages.

use super::{ChangeReason, normalize_setting};
use crate::Error;
use crate::ids::HybridTs;
use crate::metadata::broadcast::is_finished_task;
use crate::metadata::key::{Key, LogKind, WalKey};
use crate::metadata::queue::QueueKind;
use crate::metadata::segment::Segment;
use crate::metadata::value::SegmentLevel;
use crate::metadata::wire::{edit_all, edit_bytes, fields, has_field, read_number, set_number};
use crate::wal::node_state::move_to_start;

/// Field paths of positions.
const POSITIONS_OF_SEGMENT: [&[u32]; 2] = [&[9], &[10]];
const STARTS_OF_COLLECTION: [u32; 1] = [11];
const POSITION_OF_WATCH: [u32; 2] = [1, 3];
/// Field numbers in a position. A collection's start has its ID in the same field.
const ID_OF_POSITION: u32 = 2;
const TIME_OF_POSITION: u32 = 4;
const QUEUE_OF_POSITION: u32 = 5;

/// Woodpecker's key with the last log ID, in decimal.
const LOG_COUNTER: &str = "logidgen";
/// Woodpecker's keys that stay without its logs. It starts only with all four or none, and with none it gives new logs
/// the IDs of the old ones.
const WOODPECKER_IDENTITY: [&str; 4] = ["instance", "version", LOG_COUNTER, "quorumidgen"];

/// The reason to drop a key when the queue is empty, if any.
pub(super) fn why_dropped(key: &Key, value: &[u8]) -> Option<ChangeReason> {
    match key {
        Key::Woodpecker(rest) if WOODPECKER_IDENTITY.contains(&rest.as_str()) => None,
        Key::BroadcastTask(_) if !is_finished_task(value) => Some(ChangeReason::Broadcast),
        Key::BroadcastTask(_) | Key::Wal(..) | Key::Woodpecker(_) => Some(ChangeReason::StreamingLog),
        Key::LoadTarget(_) => Some(ChangeReason::LoadTarget),
        _ => None,
    }
}

/// Whether a key is Milvus's own copy of `mq.type`. It overrides the files, which do not follow a switch of the queue.
pub(super) fn is_queue_type(key: &Key) -> bool {
    matches!(key, Key::Config(name) if normalize_setting(name) == "mqtype")
}

/// Points a value to the start of an empty queue. `None` if it does not refer to the queue.
pub(super) fn reset(key: &Key, value: &[u8], kind: QueueKind) -> Result<Option<Vec<u8>>, Error> {
    let mut of_position = |position: &[u8]| reset_position(position, kind);
    let mut of_start = |start: &[u8]| reset_id(start, kind, true);
    match key {
        _ if is_queue_type(key) => Ok((value != kind.setting().as_bytes()).then(|| kind.setting().into())),
        Key::ChannelCheckpoint(_) => fields(value).try_for_each(|field| field.map(drop)).map(|()| of_position(value)),
        Key::Wal(_, WalKey::Checkpoint) => move_to_start(value, kind).map(Some),
        Key::ChannelWatch(..) => edit_bytes(value, &POSITION_OF_WATCH, &mut of_position),
        Key::Collection(..) => edit_bytes(value, &STARTS_OF_COLLECTION, &mut of_start),
        Key::History(of, _) if matches!(**of, Key::Collection(..)) => {
            edit_bytes(value, &STARTS_OF_COLLECTION, &mut of_start)
        }
        Key::Segment(_) => edit_all(value, &POSITIONS_OF_SEGMENT, &mut of_position),
        _ => Ok(None),
    }
}

/// Also corrects the type of the queue, which newer releases store in a position.
fn reset_position(position: &[u8], kind: QueueKind) -> Option<Vec<u8>> {
    let time = HybridTs(read_number(position, TIME_OF_POSITION));
    let new = reset_id(position, kind, time.0 != 0 && !time.is_end());

    let named = read_number(position, QUEUE_OF_POSITION);
    if named == 0 || named == kind.number() {
        return new;
    }
    set_number(new.as_deref().unwrap_or(position), QUEUE_OF_POSITION, kind.number()).ok()
}

/// The first ID of a log of Woodpecker is empty. So a position that `is_in_use` has one, although the field is absent.
/// Milvus panics if it finds such a position in another queue.
fn reset_id(position: &[u8], kind: QueueKind, is_in_use: bool) -> Option<Vec<u8>> {
    let mut to_start = |id: &[u8]| (id != kind.start()).then(|| kind.start().to_vec());
    if has_field(position, ID_OF_POSITION) {
        return edit_bytes(position, &[ID_OF_POSITION], &mut to_start).ok()?;
    }

    let mut new = position.to_vec();
    prost::encoding::bytes::encode(ID_OF_POSITION, &kind.start().to_vec(), &mut new);
    is_in_use.then_some(new)
}

/// Raises Woodpecker's counter of logs to `least`. `None` for other keys, and if it is high enough.
///
/// A log's ID is its folder in the bucket. Woodpecker takes a block that exists there as written, so a new log in the
/// folder of an old one loses acknowledged writes.
pub(super) fn raise_log_counter(key: &Key, value: &[u8], least: u64) -> Option<Vec<u8>> {
    if !matches!(key, Key::Woodpecker(rest) if rest == LOG_COUNTER) {
        return None;
    }
    let last: u64 = std::str::from_utf8(value).ok()?.parse().ok()?;
    (last < least).then(|| least.to_string().into_bytes())
}

/// Whether all rows of a segment are only in the queue: it is growing and has no logs in object storage.
pub(super) fn is_in_queue_alone(segment: &Segment) -> bool {
    let logs = segment.logs.get(&LogKind::Insert);
    let stored = logs.is_some_and(|fields| fields.values().any(|sum| sum.files > 0));
    segment.state.is_open() && segment.level != SegmentLevel::L0 && segment.storage_version < 3 && !stored
}

/// Whether a Woodpecker key is bound to a running process and must not be restored.
pub(super) fn is_woodpecker_lease(below: &str) -> bool {
    // A lock is `logs/<name>/lock/<lease>`.
    let lock = below.strip_prefix("logs/").is_some_and(|log| log.split('/').nth(1) == Some("lock"));
    lock || below.starts_with("logstores/") || below.starts_with("readers/")
}
