//! One interface to the three queues.

use std::path::PathBuf;

use async_trait::async_trait;
use eyrie_milvus::QueueKind;
use eyrie_milvus::wal::WoodpeckerFormat;
use eyrie_object_storage::bucket::Bucket;

use crate::rebuild::{Rebuilder, Sink};
use crate::woodpecker::{Store, Writer};
use crate::{Batch, Channel, Error, KafkaConfig, Message, QueueConfig, Result, kafka, rocksmq, woodpecker};

/// Milvus's queue.
#[derive(Clone, Debug)]
pub struct Queue {
    backend: Backend,
    /// The version in which Woodpecker's files are written.
    format: WoodpeckerFormat,
}

#[derive(Clone, Debug)]
enum Backend {
    RocksMq(PathBuf),
    Kafka(KafkaConfig),
    /// The folder `wp` of Milvus's bucket.
    Woodpecker(Bucket),
    LocalWoodpecker(PathBuf),
}

/// Follows the channels of a queue, and never changes it.
#[async_trait]
pub trait QueueReader: Send {
    /// Reads consecutive messages, beginning with the message `from`, or else with the oldest later one. Reads about
    /// `max_bytes`, but at least two messages if there are two. Does not wait for new ones. A channel that does not
    /// exist has none.
    ///
    /// Where messages are missing in the middle, the batch ends. A read from the last message before such a gap begins
    /// behind the gap, as if `from` had been dropped too.
    ///
    /// # Errors
    /// The queue cannot be reached, or is damaged. The reader remains usable.
    async fn read(&mut self, channel: &Channel, from: &[u8], max_bytes: usize) -> Result<Batch>;
}

/// Rebuilds a queue. What an earlier writer left of the same messages is continued.
#[async_trait]
pub trait QueueWriter: Send {
    /// Appends messages with their IDs, in the queue's order. Kafka numbers them from 0, as [`crate::Numbering`] does.
    ///
    /// # Errors
    /// [`ErrorKind::NotEmpty`](crate::ErrorKind::NotEmpty) if the channel has other messages. After any error, the
    /// writer refuses all calls.
    async fn append(&mut self, channel: &Channel, messages: Vec<Message>) -> Result<()>;

    /// Makes all messages durable, reads them back and compares them.
    ///
    /// # Errors
    /// [`ErrorKind::NotEmpty`](crate::ErrorKind::NotEmpty) if a channel has more messages than were appended.
    async fn finish(self: Box<Self>) -> Result<Rebuilt>;
}

/// What Milvus needs in addition to a rebuilt queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rebuilt {
    /// Woodpecker's keys `logs/<channel>` and `logs/<channel>/segments/<n>`, relative to its prefix, and their values.
    pub keys: Vec<(String, Option<Vec<u8>>)>,
}

impl Queue {
    /// Describes a queue without accessing it. Woodpecker needs `bucket`: Milvus's bucket and its `minio.rootPath`.
    ///
    /// # Errors
    /// [`ErrorKind::Config`](crate::ErrorKind::Config) if the settings are invalid.
    pub fn new(config: &QueueConfig, bucket: Option<(Bucket, String)>) -> Result<Queue> {
        config.check()?;

        let backend = match config {
            QueueConfig::RocksMq { path } => Backend::RocksMq(path.components().collect()),
            QueueConfig::Kafka(kafka) => Backend::Kafka(kafka.clone()),
            QueueConfig::Woodpecker => {
                let (bucket, root) = bucket.ok_or_else(|| Error::config("Woodpecker needs Milvus's bucket"))?;
                Backend::Woodpecker(bucket.below(&root)?.below("wp")?)
            }
            QueueConfig::LocalWoodpecker { path } => Backend::LocalWoodpecker(path.components().collect()),
        };
        Ok(Self { backend, format: WoodpeckerFormat::default() })
    }

    /// Makes a writer of Woodpecker use this version of its files. Readers take all known ones.
    #[must_use]
    pub fn with_format(self, format: WoodpeckerFormat) -> Self {
        Self { format, ..self }
    }

    /// Returns a reader. Keep it: it remembers connections and positions.
    pub fn reader(&self) -> Box<dyn QueueReader> {
        match &self.backend {
            Backend::RocksMq(path) => Box::new(rocksmq::Reader::new(path)),
            Backend::Kafka(config) => Box::new(kafka::Reader::new(config)),
            Backend::Woodpecker(bucket) => Box::new(woodpecker::Reader::new(bucket)),
            Backend::LocalWoodpecker(path) => Box::new(woodpecker::LocalReader::new(path)),
        }
    }

    /// Whether the channels are unused, or do not exist. Of rocksmq, which is rebuilt as a whole, all channels count.
    ///
    /// # Errors
    /// The queue cannot be reached.
    pub async fn is_empty(&self, channels: &[Channel]) -> Result<bool> {
        match &self.backend {
            Backend::RocksMq(path) => rocksmq::is_empty(path).await,
            Backend::Kafka(config) => kafka::is_empty(config, channels).await,
            Backend::Woodpecker(bucket) => woodpecker::is_empty(&Store::Bucket(bucket.clone()), channels).await,
            Backend::LocalWoodpecker(path) => woodpecker::is_empty(&Store::Folder(path.clone()), channels).await,
        }
    }

    /// Renames the folders of a queue on a volume to `<name>.<suffix>`, and returns the new names. The files of a rocksmq that
    /// cannot be renamed, such as a mount point, move into a folder of that name inside it.
    ///
    /// # Errors
    /// [`ErrorKind::NotEmpty`](crate::ErrorKind::NotEmpty) while Milvus runs, if a new name exists, and for other
    /// queues.
    pub async fn move_aside(&self, suffix: &str) -> Result<Vec<PathBuf>> {
        match &self.backend {
            Backend::RocksMq(path) => rocksmq::move_aside(path, suffix).await,
            Backend::LocalWoodpecker(path) => woodpecker::move_aside(path, suffix).await,
            Backend::Kafka(config) => Err(Error::not_empty(format!(
                "Kafka's topics cannot be renamed; if their messages are no longer needed, delete each topic of this \
                 Milvus with `kafka-topics.sh --bootstrap-server {} --delete --topic NAME`",
                config.brokers.join(",")
            ))),
            Backend::Woodpecker(bucket) => Err(Error::not_empty(format!(
                "Woodpecker's objects cannot be renamed; move everything below {bucket}/ elsewhere, for example with \
                 `aws s3 mv --recursive` or `mc mv --recursive`"
            ))),
        }
    }

    /// Returns a writer for these channels.
    ///
    /// # Errors
    /// [`ErrorKind::NotEmpty`](crate::ErrorKind::NotEmpty) if it is clear already that the queue cannot be continued.
    pub async fn writer(&self, channels: &[Channel]) -> Result<Box<dyn QueueWriter>> {
        let sink: Box<dyn Sink> = match &self.backend {
            Backend::RocksMq(path) => Box::new(rocksmq::Writer::open(path, channels).await?),
            Backend::Kafka(config) => Box::new(kafka::Writer::open(config, channels).await?),
            Backend::Woodpecker(bucket) => Box::new(Writer::new(Store::Bucket(bucket.clone()), self.format, channels)),
            Backend::LocalWoodpecker(path) => Box::new(Writer::new(Store::Folder(path.clone()), self.format, channels)),
        };

        // Only now does the writer of rocksmq hold its lock.
        let is_empty = self.is_empty(channels).await?;
        Ok(Box::new(Rebuilder::new(self.clone(), sink, channels, is_empty)))
    }

    /// Checks that no Milvus runs on a queue on a volume. Other queues do not show that.
    ///
    /// # Errors
    /// One does, or the folder can't be written.
    pub async fn check_unlocked(&self) -> Result<()> {
        match &self.backend {
            Backend::RocksMq(path) => rocksmq::check_unlocked(path).await,
            Backend::LocalWoodpecker(path) => woodpecker::check_unlocked(path).await,
            Backend::Kafka(_) | Backend::Woodpecker(_) => Ok(()),
        }
    }

    pub(crate) fn kind(&self) -> QueueKind {
        match self.backend {
            Backend::RocksMq(_) => QueueKind::RocksMq,
            Backend::Kafka(_) => QueueKind::Kafka,
            Backend::Woodpecker(_) | Backend::LocalWoodpecker(_) => QueueKind::Woodpecker,
        }
    }
}
