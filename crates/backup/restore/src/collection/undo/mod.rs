//! Takes back the deletes and overwrites of a period in a running Milvus, and keeps all later writes.
//!
//! ```text
//! row_log   the messages from the checkpoints before the period until now, without a gap
//! ledger    the keys of the period, with all their writes; the rows wait in a temporary file (`row_store`)
//! segments  the earlier rows of these keys, from the binlogs that can have them
//! prepare   ─▶ plan, unless `imports` or `other_undos` refuse
//! execute   write ─▶ read the row log ─▶ compare ─▶ write what differs, until nothing does
//! journal   which requests are the undo's own; `copies` and `key_map` have the keys that Milvus has generated
//!           `shared_journals` keeps them in the archive, for undos on other machines
//! requests  the sizes of requests, by which `unusual` tells a mistake from everyday writes
//! ```
//! [`prepare`] changes nothing. [`PreparedUndo::run`] can be interrupted at any point; the same request completes the
//! rest. Neither future is `Send`. docs/dev/design/undo.md has the reasons.

mod copies;
mod dynamic_id;
mod execute;
mod finish;
mod imports;
mod journal;
mod key_map;
mod ledger;
mod other_undos;
mod prepare;
mod requests;
pub(super) mod row_log;
mod row_store;
mod segments;
mod shared_journals;
mod text;
mod unusual;

use std::collections::BTreeMap;
use std::path::PathBuf;

use eyrie_catalog::UnixMillis;
pub(crate) use eyrie_milvus_formats::undo::Fate;
use serde::Serialize;

pub use self::journal::list_written_seconds;
pub use self::prepare::{PreparedUndo, prepare};
pub use self::unusual::UnusualRequests;
use crate::render::Renderer;

/// A request to undo a period in the Milvus at `milvus.address`.
#[derive(Debug, Clone)]
pub struct UndoRequest {
    /// `NAME` or `DATABASE.NAME`, as Milvus has it now.
    pub collection: String,
    /// The first millisecond of the period, by Milvus's clock.
    pub from_ms: UnixMillis,
    /// The period's last millisecond.
    pub to_ms: UnixMillis,
    /// Requests that write fewer rows to a shard stay.
    pub min_rows: u64,
    /// Also removes the rows that the period has added.
    pub removes_inserts: bool,
    /// The period must be that of a finished undo, and all of its own writes are taken back.
    pub is_reversal: bool,
    /// Allows new keys where Milvus generates them, and maps the old ones to them in this file.
    pub key_map: Option<PathBuf>,
    /// Words the findings for the caller's command.
    pub renderer: Renderer,
}

/// What an undo will do. Formats as text for a terminal.
#[derive(Debug, Clone, Default, Serialize)]
pub struct UndoPlan {
    /// `DATABASE.NAME`.
    pub collection: String,
    /// Host and port of Milvus.
    pub milvus: String,
    /// The first millisecond of the period.
    pub from_ms: UnixMillis,
    /// The period's last millisecond.
    pub to_ms: UnixMillis,
    /// Keys whose rows the period has deleted.
    pub deleted: u64,
    /// Keys whose rows it has given other values.
    pub overwritten: u64,
    /// Keys that it has given a new row.
    pub inserted: u64,
    /// The affected keys, by what happens to them.
    pub rows: BTreeMap<Fate, u64>,
    /// The keys that need no write any more, of the fates that restore or remove a row.
    #[serde(skip)]
    pub done: BTreeMap<Fate, u64>,
    /// Whether the undo reverts an earlier undo.
    #[serde(skip)]
    pub is_reversal: bool,
    /// Whether a note proposes `--min-rows`.
    #[serde(skip)]
    pub proposes_min_rows: bool,
    /// Further keys, which the period has deleted or written without a change.
    pub unchanged: u64,
    /// The keys that still need a write.
    pub to_write: u64,
    /// Whether the undo continues an interrupted undo.
    pub is_resumed: bool,
    /// Whether rows come back under new keys.
    pub has_new_keys: bool,
    /// The segments that the collection had before the period.
    pub segments: u64,
    /// The segments whose keys were read.
    pub segments_read: u64,
    /// What the user must know before confirming.
    pub warnings: Vec<String>,
    /// Further notes.
    pub notes: Vec<String>,
}

/// The verified result. Formats as text for a terminal.
#[derive(Debug, Clone, Serialize)]
pub struct UndoReport {
    /// `DATABASE.NAME`.
    pub collection: String,
    /// The keys of the period, by what has happened to them. Writes during the undo move keys out of those of the plan.
    pub rows: BTreeMap<Fate, u64>,
    /// Keys whose write by the application the undo had overtaken, and has repeated.
    pub repaired: u64,
    /// The file that maps old keys to new ones, if there are any.
    pub key_map: Option<PathBuf>,
    /// The times of the undo's first and last write, as the history has them.
    pub written_ms: Option<(UnixMillis, UnixMillis)>,
    /// The command that takes these writes back.
    pub reversal: Option<String>,
    /// Duration in milliseconds, without the plan.
    pub took_ms: u64,
}
