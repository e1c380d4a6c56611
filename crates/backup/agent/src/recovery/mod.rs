//! The rules and the data work of `eyrie recover`.
//!
//! ```text
//! worker    executes one task; `examine` is the first
//! plain     turns the plan for a Milvus without containers into one restore
//! signs_of_life  whether a store that cannot be read still exists; `target_check` says when a restore must ask that
//! described the defaults of a restore without containers, from the archive
//! live      what the store, the bucket, the queue and the archive have now
//! point     one point in time: its preview, its objects and queue, and each member
//! replay    what the members need to know of the queue
//! first_backup  a shard of `init --workers`
//! data_dir  replaces the content of a data directory, and keeps the old one
//! replaced  keeps the content of objects that are replaced
//! secrets   names the missing secrets of a configuration together
//! stopped   proves that what was stopped does not respond
//! topics    deletes the topics of a broker whose writes are archived; `old_topics` does so without containers
//! verify    rows, searches and the backup after the start
//! ```
//! Whoever calls these has stopped what must not run. Each function can be repeated after an interruption.
//!
//! All workers must report the same hash of the keys. Without containers, `plain` examines in its own process, and executes the
//! steps as one ordinary restore.

mod data_dir;
mod described;
mod examine;
mod first_backup;
mod live;
mod needs;
mod old_topics;
mod plain;
mod point;
mod replaced;
mod replay;
mod secrets;
mod signs_of_life;
mod stopped;
mod target_check;
mod topics;
mod verify;
mod worker;

pub use self::described::{choose_data_dir, choose_format, read_last_setup};
pub use self::live::heal_bucket;
pub use self::needs::list_needed_programs;
pub use self::old_topics::OldTopics;
pub use self::plain::{NeededRestore, PlainRecovery, complete_config, examine_plain, rehearse_plain};
pub use self::secrets::check_secrets;
pub use self::target_check::check_target;
pub use self::worker::{MemberTargets, Worker, to_failure};

/// The refusal of a request, because of what the deployment shows.
pub fn refuse(error: eyrie_deployment::Error) -> eyrie_archive::Error {
    eyrie_archive::Error::wrap(eyrie_archive::ErrorKind::Request, error)
}
