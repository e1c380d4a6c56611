//! Decides whether the answers of a running Milvus agree with the archived writes of a collection.
//!
//! ```text
//! binlogs, messages ─▶ ArchivedWrites ─┐
//!                   └▶ SampledRow ─────┼─▶ judge ─▶ Judgement
//! queries ─▶ MilvusAnswer ─────────────┘
//! ```
//! A query sees all writes from before it began, and none from after it ended. Only what no write in between can explain
//! is a difference.

mod fields;
mod judgement;
#[cfg(test)]
mod tests;
mod writes;

pub use self::fields::{ComparedField, ComparedFields, FieldValues};
pub use self::judgement::{Judgement, MilvusAnswer, SampledRow, judge};
pub use self::writes::{ArchivedWrites, Coverage, Expiry, QueryPeriod};
