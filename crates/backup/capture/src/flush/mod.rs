//! Makes Milvus flush, so that inserts and deletes reach its bucket, and from there the archive.
//!
//! ```text
//! tail ─▶ state of each collection ─▶ schedule (the agent), once (`take --flush`) ─▶ client ─▶ Milvus
//! ```
//! `schedule.rs` and `once.rs` decide, without I/O. No response of Milvus counts as proof that a write is safe: only a
//! checkpoint in the source's keys does, as for the verdict. So the reported loss can exceed the true one by a minute.
//!
//! Milvus's own `dataNode.segment.syncPeriod: 30` is cheaper than these flushes, which seal segments. It writes files
//! for each field every 30 s, but a segment only every 16 minutes. With that setting and a limit of three minutes, the
//! agent flushes only when a checkpoint falls behind.

mod client;
mod failure;
mod once;
mod schedule;
mod take;

use eyrie_milvus_formats::census::WriteState;
use eyrie_milvus_formats::ids::CollectionId;

pub use self::client::FlushClient;
pub use self::failure::{Failure, FailureKind, Trouble};
pub(crate) use self::schedule::CallKind;
pub use self::schedule::{Call, FlushSchedule, Outcome};
pub(crate) use self::take::flush_beside_backup;
pub use self::take::{FlushProblem, FlushReport, take};

/// Identifies a collection. A restored copy under another root path has the same ID.
type CollectionKey = (CollectionId, String);

fn key_of(state: &WriteState) -> CollectionKey {
    (state.id, state.root.clone())
}
