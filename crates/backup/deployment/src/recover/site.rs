//! What a recovery needs from Kubernetes or Compose.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::task::{Member, Order, Reply, StoreFormat};
use super::{Counts, Journal, Neighbor};
use crate::init::Locations;
use crate::limits::{POLL_FIRST, POLL_MAX};
use crate::{Error, ErrorKind, Result};

/// Receives lines for the user while a recovery runs.
pub type Progress<'a> = &'a (dyn Fn(ProgressLine) + Sync);

/// One of these lines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProgressLine {
    /// The line begins a step.
    Step(String),
    /// The line begins a step of a recovery's journal.
    JournalStep {
        /// The step with its number.
        step: String,
        /// What this step and the following ones do together. Only the first of these steps has it.
        phase: Option<String>,
    },
    /// The line belongs to the present step.
    Detail(String),
    /// How far the workers of that step have come.
    Counts(Counts),
}

/// The number of pods with which each workload is started, by name.
pub type Replicas = BTreeMap<String, u32>;

/// The place where a Milvus runs. Each change can be repeated.
pub trait Site {
    /// Milvus's parts.
    fn layout(&self) -> &Layout;

    /// The journal of an unfinished recovery.
    ///
    /// # Errors
    /// It cannot be read.
    fn read_journal(&mut self) -> Result<Option<Journal>>;

    /// Stores the journal.
    ///
    /// # Errors
    /// That has failed, or another command has taken over the recovery.
    fn write_journal(&mut self, journal: &Journal) -> Result<()>;

    /// Deletes the journal, if there is one.
    ///
    /// # Errors
    /// That has failed.
    fn delete_journal(&mut self) -> Result<()>;

    /// Whether a part runs, or is meant to.
    ///
    /// # Errors
    /// The platform does not respond.
    fn is_started(&self, part: Part) -> Result<bool>;

    /// How to keep another program from starting a part, as an imperative sentence.
    fn advise_pause(&self, part: Part) -> String;

    /// Stops a part, and waits until none of its processes is left.
    ///
    /// # Errors
    /// That has failed, or takes too long.
    fn stop(&mut self, part: Part) -> Result<()>;

    /// Starts a part. It may not be ready yet when this returns.
    ///
    /// # Errors
    /// That has failed.
    fn start(&mut self, part: Part, replicas: &Replicas) -> Result<()>;

    /// Ends the workers of earlier commands, and waits until they are gone.
    ///
    /// # Errors
    /// That has failed, or takes too long.
    fn end_workers(&mut self) -> Result<()>;

    /// Whether the volume of a member exists.
    ///
    /// # Errors
    /// The platform does not respond.
    fn has_volume(&self, member: usize) -> Result<bool>;

    /// The Milvus with this name, and those others whose agents are known to have the same archive.
    ///
    /// # Errors
    /// The named one is not found.
    fn neighbors(&self, named: Option<&str>) -> Result<Vec<Neighbor>>;

    /// Runs one worker for each order, at the same time and with [`Access::Archive`]. The replies are in that order.
    ///
    /// # Errors
    /// As [`Site::run_worker`], or see [`Layout::one_worker_because`].
    fn run_workers(&mut self, orders: &[Order], progress: Progress<'_>) -> Result<Vec<Reply>>;

    /// Runs a worker to its end. It can read `archive_folder`.
    ///
    /// # Errors
    /// It cannot be started, or has ended without a reply.
    fn run_worker(
        &mut self,
        access: Access,
        archive_folder: Option<&str>,
        order: &Order,
        progress: Progress<'_>,
    ) -> Result<Reply>;
}

/// What is stopped and started together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    /// All processes of Milvus.
    Milvus,
    /// The backup agent.
    Agent,
    /// All members of the store.
    Store,
}

/// The volumes of a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Only the archive.
    Archive,
    /// All of the agent, and Milvus's for reading.
    ReadMilvus,
    /// Milvus's, as Milvus's user.
    WriteMilvus,
    /// The volume of a member for reading, at [`StoreLayout::MOUNT`].
    ReadMember(usize),
    /// Like `ReadMember`, for writing, as the member's user.
    WriteMember(usize),
}

/// The parts of a Milvus.
#[derive(Debug, Clone)]
pub struct Layout {
    /// The name of the release or of the project.
    pub name: String,
    /// Milvus's `etcd.rootPath`.
    pub root: String,
    /// Milvus's release, if the tag of its image names one.
    pub version: Option<String>,
    /// The beginning of the names of its topics.
    pub topic_prefix: String,
    /// Milvus's `woodpecker.meta.prefix`, unless the recovery writes its settings.
    pub woodpecker_prefix: Option<String>,
    /// Where Milvus has its data.
    pub locations: Locations,
    /// Milvus's API, as a worker reaches it.
    pub address: Option<String>,
    /// The store, or why a recovery cannot replace its data. Unless it is embedded, the user then restores a snapshot.
    pub store: Result<StoreLayout>,
    /// Whether the store runs inside Milvus.
    pub is_embedded: bool,
    pub queue: QueueLayout,
    /// The sizes of the workloads now; for a stopped one, the size before an unfinished recovery, or that it needs.
    pub replicas: Replicas,
    /// Why several workers cannot copy the objects; none if they can.
    pub one_worker_because: Option<&'static str>,
    /// The command that shows why Milvus or the store does not run.
    pub status_command: String,
}

/// The members of the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreLayout {
    /// The members' settings, with the data directories as they see them.
    pub members: Vec<Member>,
    /// Where each one's volume is mounted in its own container.
    pub mount_paths: Vec<String>,
    /// The members' server, judged by its image.
    pub format: StoreFormat,
}

/// What a recovery can do with the queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueueLayout {
    /// The recovery can move this folder aside, and rebuild it.
    Rocksmq(String),
    /// Nothing: the queue ends with Milvus's pod, or has ended with its container.
    Temporary,
    /// The user must empty it, by this imperative sentence.
    External(String),
}

impl StoreLayout {
    /// Where a worker finds the volume of a member.
    pub const MOUNT: &str = "/eyrie-member";

    /// A member with its data directory as a worker sees it.
    pub(super) fn member_in_worker(&self, index: usize) -> Member {
        let member = &self.members[index];
        let inner = member.data_dir.strip_prefix(self.mount_paths[index].trim_end_matches('/')).unwrap_or_default();
        Member { data_dir: format!("{}{inner}", Self::MOUNT), ..member.clone() }
    }

    /// A path of a worker as the member sees it.
    pub(super) fn path_in_member(&self, index: usize, path: &str) -> String {
        path.replacen(Self::MOUNT, self.mount_paths[index].trim_end_matches('/'), 1)
    }
}

impl QueueLayout {
    /// The layout of a queue that is not a rocksmq.
    pub(crate) fn external(settings: &eyrie_milvus_settings::MilvusSettings) -> Self {
        use eyrie_milvus_settings::Queue;
        let prefix = &settings.topic_prefix;
        // the prefix alone may also begin that of another Milvus
        let topics =
            format!("whose names begin with {prefix}-rootcoord-, {prefix}-datacoord- or {prefix}-replicate-msg");
        Self::External(match &settings.queue {
            Queue::Kafka(_) => format!("delete the topics in Kafka {topics}"),
            Queue::Pulsar(_) => format!("delete the topics in Pulsar {topics}"),
            Queue::Woodpecker => "move aside the prefix wp/ under Milvus's root path in its bucket".to_owned(),
            Queue::LocalWoodpecker { path } => format!("move aside the folder {path} on Milvus's volume"),
            Queue::Rocksmq { .. } => "remove Milvus's container, which contains the queue".to_owned(),
            Queue::Other(kind) => format!("empty Milvus's queue, {kind}"),
        })
    }
}

/// Polls until `check` returns `Ok(Ok(_))`. The text of `Ok(Err(_))` says what is still missing.
pub(crate) fn wait_until<T>(limit: Duration, mut check: impl FnMut() -> Result<Result<T, String>>) -> Result<T> {
    let began = Instant::now();
    let mut pause = POLL_FIRST;
    loop {
        match check()? {
            Ok(value) => return Ok(value),
            Err(missing) if began.elapsed() >= limit => {
                return Err(Error::new(ErrorKind::Timeout, format!("after {} s, {missing}", limit.as_secs())));
            }
            Err(_) => std::thread::sleep(pause),
        }
        pause = (pause * 3 / 2).min(POLL_MAX);
    }
}
