//! One interface to all queues.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use eyrie_milvus_formats::QueueKind;
use eyrie_object_storage::bucket::Bucket;

use crate::backend::Backend;
use crate::network::Retries;
use crate::rebuild::{QueueWriter, other_messages, read_after};
use crate::rocksmq::RocksMq;
use crate::woodpecker::{self, Store};
use crate::{Batch, Channel, Error, IdleChannel, Message, Needs, Preparation, QueueConfig, Result, Retention, limits};

/// Milvus's queue.
#[derive(Clone, Debug)]
pub struct Queue {
    backend: Arc<dyn Backend>,
    pub(crate) kind: QueueKind,
    pub(crate) needs: Needs,
    /// The logs of a Woodpecker in Milvus's bucket.
    logs: Option<Bucket>,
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

    /// The first message that [`QueueReader::read`] would return, as cheaply as the queue allows.
    ///
    /// # Errors
    /// As [`QueueReader::read`].
    async fn read_first(&mut self, channel: &Channel, from: &[u8]) -> Result<Option<Message>> {
        Ok(self.read(channel, from, 1).await?.messages.into_iter().next())
    }

    /// Repeats a read that has reached the end of a Woodpecker in the bucket at the message `from`, with one
    /// request. `None` if a read is needed, and for other queues.
    ///
    /// The batch counts only if Woodpecker's keys show *afterwards* that [`IdleChannel::segment`] is not completed and
    /// that no later segment exists. Otherwise the caller must read. A deleted log looks idle too: only
    /// [`QueueReader::confirm_idle`] proves that nothing was written.
    ///
    /// # Errors
    /// As [`QueueReader::read`].
    async fn read_idle(&mut self, _channel: &Channel, _from: &[u8]) -> Result<Option<IdleChannel>> {
        Ok(None)
    }

    /// After [`QueueReader::read_idle`]: whether the log still has the block of its last message. Otherwise the caller
    /// must read.
    ///
    /// # Errors
    /// As [`QueueReader::read`].
    async fn confirm_idle(&mut self, _channel: &Channel) -> Result<bool> {
        Ok(false)
    }

    /// The messages with the lowest and the highest of these IDs, if the queue has them and shows without reading the
    /// others that it has those too. `None` proves nothing: the caller must look for each.
    ///
    /// # Errors
    /// As [`QueueReader::read`].
    async fn read_outermost(&mut self, _channel: &Channel, _ids: &[Vec<u8>]) -> Result<Option<Vec<Message>>> {
        Ok(None)
    }

    /// After a read has failed: whether the queue has shown that this is the last message of the channel, although it
    /// did not return it. Woodpecker's servers do that from their restart until Milvus's next write.
    fn ends_with(&self, _channel: &Channel, _id: &[u8]) -> bool {
        false
    }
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

        let mut logs = None;
        let backend: Arc<dyn Backend> = match config {
            QueueConfig::RocksMq { path } => Arc::new(RocksMq(path.components().collect())),
            QueueConfig::Kafka(kafka) => Arc::new(kafka.clone()),
            QueueConfig::Pulsar(pulsar) => Arc::new(pulsar.clone()),
            QueueConfig::Woodpecker => {
                let (bucket, root) = bucket.ok_or_else(|| Error::config("Woodpecker needs Milvus's bucket"))?;
                let below = bucket.below(&root)?.below("wp")?;
                logs = Some(below.clone());
                Arc::new(Store::Bucket(below))
            }
            QueueConfig::LocalWoodpecker { path } => Arc::new(Store::Folder(path.components().collect())),
        };
        Ok(Self { backend, kind: config.kind(), needs: Needs::default(), logs })
    }

    /// Tells a writer what the restore needs.
    #[must_use]
    pub fn with_needs(self, needs: Needs) -> Self {
        Self { needs, ..self }
    }

    /// This queue, with Woodpecker's objects under the same names in another bucket. Other queues stay as they are.
    ///
    /// # Errors
    /// [`ErrorKind::Config`](crate::ErrorKind::Config) if these names are invalid.
    pub fn with_logs_in(&self, bucket: &Bucket) -> Result<Self> {
        let Some(logs) = &self.logs else { return Ok(self.clone()) };
        let moved = bucket.below(logs.prefix())?;
        Ok(Self { backend: Arc::new(Store::Bucket(moved.clone())), logs: Some(moved), ..self.clone() })
    }

    /// Returns a reader. Keep it: it remembers connections and positions.
    pub fn reader(&self) -> Box<dyn QueueReader> {
        self.backend.reader()
    }

    /// Returns a reader for each channel that is worth reading at the same time; at least one.
    pub fn readers(&self) -> Vec<Box<dyn QueueReader>> {
        let count = if self.logs.is_some() { limits::WOODPECKER_CHANNELS_AT_ONCE } else { 1 };
        (0..count).map(|_| self.reader()).collect()
    }

    /// Whether the channels can be rebuilt without a deletion. Of rocksmq, which is rebuilt as a whole, all channels count.
    ///
    /// # Errors
    /// The queue cannot be reached.
    pub async fn is_empty(&self, channels: &[Channel]) -> Result<bool> {
        self.backend.is_empty(channels).await
    }

    /// Whether one of [`Needs::woodpecker_servers`] has the beginning of a log with the ID of one of these channels. A
    /// server that cannot be reached has none.
    pub async fn is_on_servers(&self, channels: &[Channel]) -> bool {
        let Some(logs) = &self.logs else { return false };
        let ids: Vec<u64> = channels.iter().filter_map(|channel| channel.log_id).collect();
        woodpecker::has_any_log(logs, &self.needs.woodpecker_servers, &ids).await
    }

    /// Renames the folders of a queue on a volume to `<name>.<suffix>`, and returns the new names. The files of a rocksmq that
    /// cannot be renamed, such as a mount point, move into a folder of that name inside it.
    ///
    /// # Errors
    /// [`ErrorKind::NotEmpty`](crate::ErrorKind::NotEmpty) while Milvus runs, if a new name exists, and for other
    /// queues.
    pub async fn move_aside(&self, suffix: &str) -> Result<Vec<PathBuf>> {
        self.backend.move_aside(suffix).await
    }

    /// The names of all topics of a broker, in Pulsar those of the namespace. Other queues have none.
    ///
    /// # Errors
    /// The broker cannot be reached, or refuses.
    pub async fn list_topics(&self) -> Result<Vec<String>> {
        self.backend.list_topics().await
    }

    /// Deletes topics of a broker with all their messages, and waits until they are gone. They need not exist.
    ///
    /// # Errors
    /// The broker refuses, or this is another queue.
    pub async fn delete_topics(&self, names: &[String]) -> Result<()> {
        self.backend.delete_topics(names).await?;

        let mut retries = Retries::new();
        while let Some(left) = self.list_topics().await?.into_iter().find(|name| names.contains(name)) {
            retries
                .pause_after(Error::unavailable(format!("the topic {left} still exists; a client may use it")))
                .await?;
        }
        Ok(())
    }

    /// Returns a writer for these channels.
    ///
    /// # Errors
    /// [`ErrorKind::NotEmpty`](crate::ErrorKind::NotEmpty) if it is clear already that the queue cannot be continued.
    pub async fn writer(&self, channels: &[Channel]) -> Result<QueueWriter> {
        let sink = self.backend.open_sink(channels, &self.needs).await?;

        // Only now do the writers of rocksmq and Pulsar hold their locks.
        let is_empty = self.is_empty(channels).await?;
        Ok(QueueWriter::new(self, sink, channels, is_empty))
    }

    /// Returns a writer that stores nothing, and gives the keys that a real one would give in an empty queue.
    pub fn dry_writer(&self, channels: &[Channel]) -> QueueWriter {
        QueueWriter::dry(self, channels, true)
    }

    /// Like [`Queue::dry_writer`], but refuses other messages in these channels, as a real writer would.
    ///
    /// # Errors
    /// As [`Queue::writer`].
    pub async fn comparing_writer(&self, channels: &[Channel]) -> Result<QueueWriter> {
        // A topic whose messages have expired has nothing to compare, but no longer begins at offset 0.
        if self.kind == QueueKind::Kafka {
            let mut reader = self.reader();
            for channel in channels {
                let was_used = !self.is_empty(std::slice::from_ref(channel)).await?;
                if was_used && read_after(&mut *reader, self.kind, channel, None, 0).await?.is_empty() {
                    return Err(other_messages(channel));
                }
            }
        }

        let is_empty = self.is_empty(channels).await?;
        Ok(QueueWriter::dry(self, channels, is_empty))
    }

    /// Checks that the queue exists. A broker gets a request with the login.
    ///
    /// # Errors
    /// It cannot be reached, or refuses the login.
    pub async fn check_reachable(&self) -> Result<()> {
        self.backend.check_reachable().await
    }

    /// Checks that no Milvus runs on a queue on a volume. Other queues do not show that.
    ///
    /// # Errors
    /// One does, or the folder can't be written.
    pub async fn check_unlocked(&self) -> Result<()> {
        self.backend.check_unlocked().await
    }

    /// Checks that a broker would take these channels with their [`Needs`]. Changes nothing.
    ///
    /// # Errors
    /// A right is missing, or a limit is too low.
    pub async fn check_needs(&self, channels: &[Channel]) -> Result<Vec<Preparation>> {
        self.backend.check_needs(channels, &self.needs).await
    }

    /// The shortest retention of these channels of a broker; without any, that of a new one. `None` for a queue whose
    /// retention is a setting of Milvus.
    ///
    /// # Errors
    /// The broker does not tell.
    pub async fn read_retention(&self, channels: &[Channel]) -> Result<Option<Retention>> {
        self.backend.read_retention(channels).await
    }
}
