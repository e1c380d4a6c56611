//! The tail: archives the changes between two full snapshots as immutable change-log segments.

pub mod batcher;
mod begin;
pub mod commands;
mod fulls;
mod merging;
mod pieces;
mod recoverable;
mod requests;
pub mod resume;
pub mod retry_policy;
pub mod run;
mod source_timeout;
