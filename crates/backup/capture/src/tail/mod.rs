//! The tail: archives the changes between two full snapshots as immutable change-log segments.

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
