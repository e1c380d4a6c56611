//! Takes back the writes of a period, key by key.
//!
//! ```text
//! binlogs, messages ─▶ RowLayout ─▶ rows ─▶ KeyHistory ─▶ Step ─▶ RowLayout ─▶ the columns of a request
//! ```
//! docs/dev/design/undo.md has the reasons.

mod change_list;
mod history;
mod key_range;
mod layout;
mod request;

pub use self::history::{Change, Effect, Fate, KeyHistory, Rules, Step, StoredRow, Undone};
pub use self::key_range::read_key_range;
pub use self::layout::RowLayout;
pub(crate) use self::layout::decode_floats;
pub use self::request::{quote, select_keys};
pub use super::wal::columns::decode_keys;
use crate::broadcast::{Broadcast, BroadcastKind};
use crate::ids::CollectionId;
use crate::metadata::wire::read_id;
use crate::{Key, Roots};

/// Field numbers of the collection in `ImportJob` (since 2.4) and in `ImportTaskInfo` (2.3).
const COLLECTION_OF_JOB: u32 = 3;
const COLLECTION_OF_OLD_TASK: u32 = 4;

/// The collection that an import fills, if this is the key of an import. Its rows do not pass the message queue.
pub fn find_import_target(roots: &Roots, key: &[u8], value: &[u8]) -> Option<CollectionId> {
    let field = match Key::parse(roots, key).ok()? {
        Key::ImportJob(_) => COLLECTION_OF_JOB,
        Key::OldImportTask(_) => COLLECTION_OF_OLD_TASK,
        _ => return None,
    };
    Some(CollectionId(read_id(value, field)))
}

/// The collection whose rows a backfill changes, if this is the key of its task. No message has the new values.
pub fn find_backfill_target(roots: &Roots, key: &[u8], value: &[u8]) -> Option<CollectionId> {
    let Key::BroadcastTask(_) = Key::parse(roots, key).ok()? else { return None };
    let change = Broadcast::of_task(value);
    if change.kind == BroadcastKind::Backfill { change.collection } else { None }
}
