//! The agent's verdict at one time, and the notices that follow from it. No I/O.
//!
//! ```text
//! Facts ─▶ findings ─▶ assess ─▶ Health ─▶ the console, /healthz, /status, /metrics, the heartbeat
//!             └▶ the archive        └▶ NoticeTracker ─▶ one notice when an alarm begins, and one when it ends
//! ```

mod facts;
mod health;
mod notices;
mod of_agent;
mod polls;
mod replicas;
#[cfg(test)]
mod tests;
mod tracker;

pub(crate) use self::facts::{ArchiveSummary, Facts, JobFacts, JobQueue, Phase, WaitingJob};
pub use self::facts::{CriticalFinding, SourceReport};
pub use self::health::Health;
pub use self::of_agent::unflushed_collections;
pub(crate) use self::polls::Polls;
pub use self::replicas::ReplicaStatus;
pub(crate) use self::replicas::{ReplicaFacts, ReplicaFailure};
pub(crate) use self::tracker::{AlarmChange, NoticeTracker, WHOLE_AGENT};
