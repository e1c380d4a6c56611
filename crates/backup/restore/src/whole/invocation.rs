//! What a restore knows about its caller.

use std::path::PathBuf;

use eyrie_archive::config::{Config, SourceConfig};
use eyrie_archive::findings::Warning;
use eyrie_milvus_queues::QueueConfig;
use eyrie_object_storage::bucket::{BucketConfig, BucketUrl};

use super::AgentRequest;
use crate::render::Renderer;

/// What a restore needs to know about its caller to choose safe defaults, and to give advice.
#[derive(Debug, Clone, Default)]
pub struct Invocation {
    /// Words the findings for the caller's command.
    pub renderer: Renderer,
    /// The configuration file.
    pub config_file: Option<PathBuf>,
    /// A file with the private key, for the configuration that the restore writes.
    pub key_file: Option<PathBuf>,
    /// The agent to install, on a machine that has none.
    pub agent: Option<AgentRequest>,
    /// The directory on which the store has run last. The settings of an earlier point in time may name another.
    pub last_data_dir: Option<PathBuf>,
    /// Whether the user reads the plan before it runs, so that the report need not repeat it.
    pub shows_plan: bool,
    /// The caller has found that the old store still runs.
    pub is_old_store_running: bool,
    /// Whether the archive is a replica of that configuration.
    pub is_replica: bool,
    /// The configuration declares a large loss at the source as intended.
    pub accepts_loss: bool,
    /// Whether the configuration names Milvus's bucket.
    pub has_bucket: bool,
    /// Whether the target bucket has the archive's settings, because it was named without its own.
    pub borrows_server: bool,
    /// The address that the user has given for the objects.
    pub named_bucket: Option<BucketUrl>,
    /// Whether the user has also given settings or a root path for that bucket.
    pub has_bucket_settings: bool,
    /// The configuration names a store.
    pub has_source: bool,
    /// What the caller has found out. Plan and report begin with these.
    pub warnings: Vec<Warning>,
    /// The running store. After a restore of objects only, the bucket is checked against its keys.
    pub source: Option<SourceConfig>,
    /// The archive, if the restore is to write settings for Milvus and its backup.
    pub archive: Option<BucketConfig>,
    /// The configured queue, which is checked with it.
    pub queue: Option<QueueConfig>,
    /// The user has asked neither for a rollback nor for other targets, so a queue or bucket that cannot be reached is an error.
    /// For `restore`, the plan derives this from the request.
    pub needs_proof_of_loss: bool,
    /// Whether the revision is raised from the newest one in the archive, instead of from the restored one.
    pub raises_above_archive: bool,
    /// The user asks to replace the damaged objects of a bucket, and nothing else. Existing objects are then read even
    /// if their listing is unchanged.
    pub only_repairs_objects: bool,
    /// The caller compares the objects with the object index later. A large index is then not read if the catalog calls
    /// the point in time complete.
    pub checks_objects_later: bool,
}

impl Invocation {
    /// The defaults for a command with this configuration.
    pub fn new(config: &Config, renderer: Renderer) -> Self {
        Self {
            renderer,
            accepts_loss: !config.keeps_before_loss(),
            has_bucket: config.milvus.is_some(),
            has_source: !config.source.endpoints.is_empty(),
            queue: config.milvus.as_ref().and_then(|milvus| milvus.queue.clone()),
            raises_above_archive: true,
            ..Self::default()
        }
    }
}
