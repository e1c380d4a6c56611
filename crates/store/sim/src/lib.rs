//! Deterministic cluster simulation: virtual time, network and disks with the real consensus, state machine and decisions.
//!
//! ```text
//!            ┌──────────────────────── simulation: a queue of events in the order of time ────────────────────────┐
//! clients ──▶│ member: Driver ─▶ Disk (log: unsynced records may be lost) ─▶ State, leases, watch ─▶ Disk (tables) │
//! holders    │    ▲──── roster, queues ──── Network: loss, delay, duplication, reordering, partitions ────▼        │
//!            │ faults: crashes at any step; full, corrupt and wiped disks; operator: membership changes, repair    │
//!            └──▶ invariants at every step; a majority serves after the faults; client history at the end ─────────┘
//! ```
//! A member's loop matches the server's raft thread: send the messages that need no write, submit log writes, apply
//! committed entries. Messages that depend on a write are sent after its sync. Each step takes time, and a crash may
//! occur between any two. The same seed gives a byte-identical run.
//!
//! This crate must not access clocks, random numbers, files, threads or the network: all of them are simulated.

mod auto_membership;
mod clients;
mod disk;
mod faults;
mod flaw;
mod holders;
mod invariants;
mod limits;
mod member;
mod network;
mod operator;
mod rivals;
mod script;
mod simulation;

pub use auto_membership::{AutoMembershipCounts, run_auto_membership};
pub use flaw::Flaw;
pub use invariants::Counts;
pub use rivals::{RivalCounts, run_rivals};
pub use simulation::{
    CheckResults, Failure, Report, check_history_with_flaw, flaws_of_script, run, run_script, run_script_with_flaw,
    run_traced, run_with_flaw,
};
