//! Retention: decides what to keep and what to delete, with reasons. Depends on catalog, policy and time only; deletes
//! nothing.
//!
//! ```text
//! plan(catalog, policy, now) ─▶ ExpirePlan: a decision and its reason for each file
//!      └─▶ plan_objects(plan, index, references) ─▶ objects that no kept revision references
//! Expired record ─▶ files are deleted ─▶ Swept record        after a crash, the next run deletes the rest
//! ```
//! The order of events comes from the records, never from a clock, and a clock that jumps ages nothing.
//!
//! Independent of the policy, the newest restorable point in time, the last verified chain and the newest chain are
//! kept, and nothing is deleted unless a newer chain has been verified. The catalog rejects an expiry that affects one
//! of the two chains.

mod ages;
mod decision;
mod forget;
mod locks;
mod objects;
mod orphans;
mod plan;
mod planner;
mod points;
mod policy;
mod repack;
mod rows;

pub use self::{
    decision::{Decision, DeleteReason, KeepReason},
    forget::{ForgetPlan, check_forget, plan_forget},
    locks::LockPass,
    objects::{ByUse, Kept, ObjectPlan, References, plan_objects},
    orphans::orphans,
    plan::{ExpirePlan, PlannedItem, RetainedItem, plan, plan_superseded},
    policy::{Period, Policy, Rule},
    repack::plan_repack,
};
