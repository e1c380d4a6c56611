//! Woodpecker: a log per channel, as objects `wp/<log ID>/<segment>/<block>.blk` in Milvus's bucket, or as
//! files `<log ID>/<segment>/data.log` on its volume. As a service, it has the newest segments on its own servers.

mod format;
mod local_log;
mod local_reader;
mod log;
mod members;
mod positions;
mod read_ahead;
mod reader;
mod scan;
mod servers;
mod service_reader;
mod store;
mod uploads;
mod writer;

use std::path::PathBuf;

use async_trait::async_trait;
use bytes::Bytes;
use prost::Message as _;

use self::local_reader::LocalReader;
use self::reader::Reader;
pub(crate) use self::servers::has_any_log;
use self::service_reader::ServiceReader;
pub(crate) use self::store::Store;
pub(crate) use self::writer::Writer;
use crate::backend::Backend;
use crate::files::run_blocking;
use crate::message::Envelope;
use crate::rebuild::Sink;
use crate::{Channel, Error, Message, Needs, Preparation, QueueReader, Result, Retention, limits};

/// A decoded message ID. Entries count from 0 in each segment.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub(crate) struct Position {
    #[prost(int64, tag = "1")]
    pub(crate) segment: i64,
    #[prost(int64, tag = "2")]
    pub(crate) entry: i64,
}

impl Position {
    pub(crate) fn from_id(id: &[u8]) -> Result<Self> {
        // Protobuf skips unknown fields, which the ID of another queue may look like. Only zeros may be written out.
        let is_exact = |position: &Self| {
            let zeros = usize::from(position.segment == 0) + usize::from(position.entry == 0);
            id.len() <= position.encoded_len() + 2 * zeros
        };
        let position = Self::decode(id).ok().filter(is_exact);
        position.ok_or_else(|| Error::foreign_id(id, "Woodpecker"))
    }

    pub(crate) fn id(self) -> Bytes {
        self.encode_to_vec().into()
    }

    /// The message that the entry at this position has; `None` if it is invalid.
    fn decode_entry(self, entry: Bytes) -> Option<Message> {
        let Envelope { payload, properties } = Envelope::decode(entry).ok()?;
        Some(Message { id: self.id(), properties, payload })
    }
}

impl Store {
    /// Even an empty segment would make Milvus lose what it writes under that number.
    async fn is_log_empty(&self, channel: &Channel) -> Result<bool> {
        let Some(id) = channel.log_id else { return Ok(true) };
        if self.open(id)?.first_segment_from(0).await?.is_some() {
            return Ok(false);
        }
        match self {
            Self::Bucket(bucket) if channel.is_served() => {
                Ok(!ServiceReader::new(bucket).has_recent_messages(id, channel).await?)
            }
            Self::Bucket(_) | Self::Folder(_) => Ok(true),
        }
    }
}

#[async_trait]
impl Backend for Store {
    fn reader(&self) -> Box<dyn QueueReader> {
        match self {
            Self::Bucket(bucket) => Box::new(Reader::new(bucket)),
            Self::Folder(path) => Box::new(LocalReader::new(path)),
        }
    }

    async fn open_sink(&self, channels: &[Channel], needs: &Needs) -> Result<Box<dyn Sink>> {
        Ok(Box::new(Writer::new(Some(self.clone()), needs, channels)))
    }

    async fn is_empty(&self, channels: &[Channel]) -> Result<bool> {
        for group in channels.chunks(limits::WOODPECKER_CHANNELS_AT_ONCE) {
            let mut checks = Vec::new();
            for channel in group {
                checks.push(self.is_log_empty(channel));
            }
            for is_empty in futures::future::join_all(checks).await {
                if !is_empty? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    async fn check_reachable(&self) -> Result<()> {
        // the bucket is that of Milvus's objects
        let Self::Folder(path) = self.clone() else { return Ok(()) };
        run_blocking(move || std::fs::read_dir(&path).map(drop).map_err(|error| Error::io("read", &path, error))).await
    }

    async fn check_unlocked(&self) -> Result<()> {
        let Self::Folder(path) = self.clone() else { return Ok(()) };
        run_blocking(move || local_log::check_unlocked(&path)).await
    }

    async fn check_needs(&self, _channels: &[Channel], _needs: &Needs) -> Result<Vec<Preparation>> {
        Ok(Vec::new())
    }

    async fn move_aside(&self, suffix: &str) -> Result<Vec<PathBuf>> {
        let suffix = suffix.to_owned();
        match self.clone() {
            Self::Folder(path) => run_blocking(move || local_log::move_aside(&path, &suffix)).await,
            Self::Bucket(bucket) => Err(Error::not_empty(format!(
                "Woodpecker's objects cannot be renamed; move everything below {bucket}/ elsewhere, for example with \
                 `aws s3 mv --recursive` or `mc mv --recursive`"
            ))),
        }
    }

    async fn list_topics(&self) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    async fn delete_topics(&self, _names: &[String]) -> Result<()> {
        Err(crate::Error::config("Woodpecker has no topics to delete"))
    }

    async fn read_retention(&self, _channels: &[Channel]) -> Result<Option<Retention>> {
        Ok(None)
    }
}
