//! What each kind of queue implements. No method has a default, so the compiler asks a new kind for all of them.

use std::fmt::Debug;
use std::path::PathBuf;

use async_trait::async_trait;
use eyrie_milvus_formats::wal::WoodpeckerFormat;

use crate::rebuild::Sink;
use crate::{Channel, QueueReader, Result, Retention};

/// One queue. The methods of [`crate::Queue`] state the contracts.
#[async_trait]
pub(crate) trait Backend: Debug + Send + Sync {
    fn reader(&self) -> Box<dyn QueueReader>;

    async fn open_sink(&self, channels: &[Channel], needs: &Needs) -> Result<Box<dyn Sink>>;

    async fn is_empty(&self, channels: &[Channel]) -> Result<bool>;

    async fn check_reachable(&self) -> Result<()>;

    async fn check_unlocked(&self) -> Result<()>;

    async fn check_needs(&self, channels: &[Channel], needs: &Needs) -> Result<Vec<Preparation>>;

    async fn move_aside(&self, suffix: &str) -> Result<Vec<PathBuf>>;

    async fn list_topics(&self) -> Result<Vec<String>>;

    async fn delete_topics(&self, names: &[String]) -> Result<()>;

    async fn read_retention(&self, channels: &[Channel]) -> Result<Option<Retention>>;
}

/// What a restore needs of a queue, beside empty channels.
#[derive(Clone, Debug, Default)]
pub struct Needs {
    /// The version in which Woodpecker's files are written.
    pub woodpecker_format: WoodpeckerFormat,
    /// Whether all of Woodpecker's segments are sealed. Milvus reads those from its bucket, also if Woodpecker runs
    /// as a service.
    pub seals_woodpecker: bool,
    /// The servers of that service, which delete these segments when they expire.
    pub woodpecker_servers: Vec<String>,
    /// The largest [`crate::Message::estimate_stored_size`].
    pub largest_message_bytes: usize,
    /// The topics that get no messages, but without which Milvus does not work.
    pub other_topics: Vec<String>,
    /// Whether the plan has promised [`Preparation::SetsRetention`].
    pub longer_retention: bool,
}

/// What a writer does to a broker beside writing the channels, or cannot find out about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Preparation {
    /// The restore creates these of [`Needs::other_topics`], because the broker would not.
    CreatesTopics(Vec<String>),
    /// The topics that it creates take messages of so many bytes, because the broker's default may be too low.
    RaisesMessageLimit(usize),
    /// The restore gives the topics a retention of a week, because the broker would delete their messages before Milvus has
    /// read them.
    SetsRetention {
        /// The command that sets one for all topics of Milvus.
        command: String,
    },
    /// The broker may delete the messages before Milvus has read them.
    RetentionUnknown {
        /// Why the retention cannot be read.
        cause: String,
        /// The command that sets one.
        command: String,
    },
}
