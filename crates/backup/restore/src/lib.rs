//! Reads a physical backup: restores it, opens it, and shows its history. It does not know how a backup is taken.
//!
//! ```text
//! request:  RequestedPoint; Archive::open
//! plan:     HeldPoint ─▶ snapshot + change log ─▶ live keys ─▶ objects, queue, changes for Milvus ─▶ Warning, Loss, or Remedy
//! execute:  write ─▶ read back ─▶ report
//! render:   findings ─▶ words and commands
//! ```
//! A plan writes only its lease, and a dry run not even that. Start with [`whole::prepare`].
//!
//! Each line uses only those below it:
//!
//! ```text
//! collection    single collections: restore, export, undo of a period, comparison with a running Milvus
//! open  heal    serves a point in time without copying it; repairs Milvus's bucket
//! whole         restores all keys, objects and the queue
//! history       what happened when
//! live          checks a running Milvus and its bucket
//! render        the words of findings, and the commands that they propose
//! ```

pub mod collection;
pub mod heal;
pub mod history;
pub mod limits;
pub mod live;
pub mod open;
pub mod ports;
pub mod render;
pub mod whole;
