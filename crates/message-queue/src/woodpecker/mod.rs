//! Woodpecker: a log per channel, as objects `wp/<log ID>/<segment>/<block>.blk` in Milvus's bucket, or as
//! files `<log ID>/<segment>/data.log` on its volume. As a service, it has the newest segments on its own servers.

mod format;
mod local_log;
mod local_reader;
mod log;
mod members;
mod reader;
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
use self::service_reader::{Keys, ServiceReader};
pub(crate) use self::store::Store;
pub(crate) use self::writer::Writer;
use crate::backend::Backend;
use crate::files::run_blocking;
use crate::rebuild::Sink;
use crate::{Channel, Error, Needs, Preparation, QueueReader, Result, Retention};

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

    /// Even an empty segment would make Milvus lose what it writes under that number.
    async fn is_empty(&self, channels: &[Channel]) -> Result<bool> {
        for channel in channels {
            let Some(id) = channel.log_id else { continue };
            if self.open(id)?.first_segment_from(0).await?.is_some() {
                return Ok(false);
            }
            if let Self::Bucket(bucket) = self
                && channel.is_served()
                && ServiceReader::new(bucket).has_recent_messages(id, Keys::of(channel)).await?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn check_reachable(&self) -> Result<()> {
        // the bucket is that of Milvus's objects
        let Self::Folder(path) = self.clone() else { return Ok(()) };
        run_blocking(move || std::fs::read_dir(&path).map(drop).map_err(|error| Error::io("read", &path, &error))).await
    }

    async fn check_unlocked(&self) -> Result<()> {
        match self {
            Self::Bucket(_) => Ok(()),
            Self::Folder(path) => local_log::check_unlocked(path).await,
        }
    }

    async fn check_needs(&self, _channels: &[Channel], _needs: &Needs) -> Result<Vec<Preparation>> {
        Ok(Vec::new())
    }

    async fn move_aside(&self, suffix: &str) -> Result<Vec<PathBuf>> {
        match self {
            Self::Folder(path) => local_log::move_aside(path, suffix).await,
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
