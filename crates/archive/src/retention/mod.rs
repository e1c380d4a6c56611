//! Retention: decides what to keep and what to delete, with reasons. Depends on catalog, policy and time only; deletes
//! nothing.
//!
//! ```text
//! plan(catalog, policy, now) ─▶ ExpirePlan: a decision and its reason for each file
//!      └─▶ plan_objects(plan, index, references) ─▶ objects that no kept revision references
//! Expired record ─▶ files are deleted ─▶ Swept record        after a crash, the next run deletes the rest
//! ```
//! The order of events comes from the records, never from a clock. Ages are based on the age of the archive
//! ([`LivedMillis`](crate::LivedMillis)), so a clock that jumps forward ages files by two days at most, and one that
//! jumps back does not age them.
//!
//! Independent of the policy, the last verified chain and the newest chain are kept, and nothing is deleted unless a
//! newer chain has been verified. The catalog rejects an expiry that breaks the first two rules.

mod decision;
mod objects;
mod orphans;
mod plan;
mod policy;

pub use self::{
    decision::{Decision, DeleteReason, KeepReason},
    objects::{ByUse, Kept, Listed, ObjectPlan, References, plan_objects},
    orphans::orphans,
    plan::{ExpirePlan, PlannedItem, RetainedItem, plan},
    policy::{Period, Policy, Rule},
};
