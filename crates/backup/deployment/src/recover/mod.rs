//! Recovers a Milvus where it runs.
//!
//! ```text
//! worker: examine ─▶ diagnosis ─▶ journal with the steps ─▶ stop ─▶ workers: restore ─▶ start ─▶ worker: verify
//! ```
//! A *worker* is a container like the backup agent's that executes one [`task::Task`]. Only workers read the archive
//! and write data. The [`Journal`] counts the completed steps, and each step can be repeated, so a recovery continues
//! after any interruption. Only `run`, `hold` and `first_backup` have I/O; they drive a [`Site`].

mod counts;
mod diagnosis;
mod first_backup;
mod heartbeat;
mod hold;
mod journal;
mod member;
mod neighbors;
mod own_store;
mod plain;
mod proof;
mod report;
mod run;
mod site;
pub mod task;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use counts::Counts;
pub use diagnosis::{Diagnosis, parse_release};
pub(crate) use heartbeat::Heartbeat;
pub use journal::{Journal, Step};
pub(crate) use member::{StoreProcess, cluster_of};
pub use neighbors::Neighbor;
pub use plain::Host;
pub use proof::SignsOfLife;
pub use report::Report;
pub use run::{Prepared, Recovery};
use serde::{Deserialize, Serialize};
pub(crate) use site::wait_until;
pub use site::{Access, Layout, Part, Progress, ProgressLine, QueueLayout, Replicas, Site, StoreLayout};

use self::task::StoreFormat;
use eyrie_milvus_settings::Secret;

/// What the user has asked for.
#[derive(Debug, Clone)]
pub struct Options {
    /// The flags that a continued recovery must not change.
    pub choice: Choice,
    /// `choice.at`, with a relative or local time replaced by an absolute one.
    pub absolute_at: Option<String>,
    /// The user has emptied a queue that a recovery cannot move aside.
    pub is_queue_empty: bool,
    /// Gives up an unfinished recovery, and plans a new one.
    pub starts_over: bool,
    /// The plan is only shown.
    pub is_dry_run: bool,
    /// Where a snapshot is saved for a store that the user restores.
    pub snapshot_folder: std::path::PathBuf,
    /// The limit of each wait.
    pub timeout: Duration,
    /// The text of the private keys.
    pub keys: Secret,
    /// The flags that name Milvus and the keys, for commands in messages.
    pub flags: Vec<String>,
    /// The time, in seconds since the Unix epoch.
    pub now_secs: u64,
}

/// What is restored, and how.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Choice {
    /// The point in time, as it was typed. With it, also a healthy Milvus is rolled back.
    pub at: Option<String>,
    pub timeline: Option<u32>,
    /// Accepts that the archive lacks objects.
    pub is_partial: bool,
    /// Milvus replays its present queue.
    pub keeps_queue: bool,
    /// The store's server, if its image does not show it.
    pub format: Option<StoreFormat>,
    /// The number of workers that copy the objects, if there are several.
    pub workers: Option<u32>,
    /// The Milvus that keeps the archive, while this one becomes a copy.
    pub beside: Option<String>,
}

impl Options {
    /// This command with other flags for the choice, in backticks.
    fn command(&self, more: &[&str]) -> String {
        let words = self.flags_beside(more).into_iter().chain(more.iter().map(ToString::to_string));
        format!(
            "`{} {}`",
            eyrie_text::command_name!("recover"),
            words.map(eyrie_text::shell_word).collect::<Vec<_>>().join(" ")
        )
    }

    /// The flags that any other command for this Milvus needs, unless they are among `more`.
    fn flags_beside(&self, more: &[&str]) -> Vec<String> {
        let store = self.choice.format.map(|format| ("--store", format.to_string().to_lowercase()));
        let chosen = self.choice.beside.clone().map(|old| ("--beside", old)).into_iter().chain(store);
        let kept = chosen.filter(|(flag, _)| !more.contains(flag)).flat_map(|(flag, value)| [flag.to_owned(), value]);
        self.flags.iter().cloned().chain(kept).collect()
    }
}
