//! What needs both the backup and the restore: the agent, which keeps a backup running, the drill, and the recovery.
//!
//! ```text
//! Agent ─▶ supervisor ─▶ tail (the only writer) ◀── jobs on a schedule: full, verify, expire, drill, bucket and others
//!                         └─▶ Event ─▶ Status ─▶ alarms ─▶ metrics, health, console, notices
//! archive, cluster ─▶ Monitor ─────────┘
//!
//! drill:     restore into a temporary directory ─▶ start a store ─▶ compare ─▶ record in the catalog
//! recovery:  examine what is lost ─▶ restore objects, queue and members ─▶ verify Milvus and its backup
//! ```
//! Start with [`Agent`] in `run.rs`.
//!
//! Each line uses only those below it:
//!
//! ```text
//! init, recovery     the rules of `eyrie init`; the tasks of `eyrie recover`
//! doctor             diagnoses a cluster
//! all other files    the agent
//! drill              proves that the archive can be restored
//! ```

mod alarm_watch;
pub mod alarms;
pub mod assessment;
mod backlog;
mod backup_id;
mod bucket;
mod clock;
mod connections;
mod control;
mod descriptions;
pub mod doctor;
pub mod drill;
mod error;
mod flushes;
mod grant_keeper;
mod http;
pub mod init;
mod job_history;
mod jobs;
pub mod limits;
mod lock_keeper;
mod lost_records;
mod metrics;
mod milvus_watch;
mod monitor;
mod notify;
pub mod recovery;
mod release_watch;
mod replicas;
mod report_keeper;
mod run;
mod status;
mod supervisor;
pub mod time_left;

pub use self::backlog::describe_backlog;
pub use self::backup_id::identify_backup;
pub use self::bucket::BucketDamage;
pub use self::connections::{ConnectionEnds, serve_http};
pub use self::control::{CancelError, JobControl, Jobs, LogLine, RunningJob};
pub use self::descriptions::describe_schedule;
pub use self::error::AgentError;
pub use self::job_history::{JobResult, JobState};
pub use self::jobs::Job;
pub use self::milvus_watch::{Followed, locate};
pub use self::monitor::{KnownArchive, Monitor, SourceCheck};
pub(crate) use self::notify::Severity;
pub use self::notify::send_test_notice;
pub use self::run::{Agent, AgentHandle, StartOptions};
pub use self::status::{LastDrill, State, Status};
