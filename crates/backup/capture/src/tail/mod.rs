//! The tail: archives the changes between two full snapshots as immutable change-log segments.
//!
//! ```text
//! begin     where to continue, and whether a new timeline begins
//! run       the main loop, which owns the catalog's writer
//!           revisions ─▶ batcher ─▶ pieces: store, record ─▶ merging of short segments
//! fulls     full snapshots meanwhile; `logins` and `setup` say when an extra one is due
//! commands  records of the agent's jobs; `requests` has those of other processes
//! resume    the next run after an outage
//! ```
//! The commands `take` and `tail` and the agent all use `run`.

#[doc(hidden)]
pub mod batcher;
pub(crate) mod begin;
pub(crate) mod collections;
pub mod commands;
pub mod continuity;
mod fulls;
mod idle;
mod inline;
mod logins;
mod merging;
mod pieces;
mod recoverable;
mod requests;
pub mod resume;
mod resume_point;
pub mod retry_policy;
mod rows;
pub mod run;
mod segment_faults;
mod setup;
mod source_timeout;
mod write_checks;
