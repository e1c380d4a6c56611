//! rocksmq: a RocksDB inside Milvus's process, whose files are read and written here without RocksDB.
//!
//! Its keys are `<topic>/<ID>`. Milvus writes the IDs of a topic in ascending order and once each, and deletes only
//! ranges of them. So a key needs no sequence number, and the logs have only later messages than the tables.

mod database;
pub(crate) mod folder;
mod log_index;
mod rocksdb;
mod scan;
mod writer;

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use prost::Message as _;

use self::database::Database;
use self::writer::Writer;
use crate::backend::Backend;
use crate::files::run_blocking;
use crate::message::{Envelope, decode_number, encode_number};
use crate::rebuild::Sink;
use crate::{Batch, Channel, Error, Message, Needs, Preparation, QueueReader, Result, Retention};

/// Since Milvus 2.6, a value is this prefix and an envelope. Before, it is the payload.
const ENVELOPE_PREFIX: &[u8] = b"\xff\xfe\xfd\xfcSTREAM";

/// The rocksmq in this folder.
#[derive(Debug)]
pub(crate) struct RocksMq(pub(crate) PathBuf);

struct Reader(Arc<Mutex<Database>>);

#[async_trait]
impl QueueReader for Reader {
    async fn read(&mut self, channel: &Channel, from: &[u8], max_bytes: usize) -> Result<Batch> {
        let from = decode_number(from)?;
        let topic = channel.name.clone();
        run_locked(&self.0, move |database| database.read(&topic, from, max_bytes)).await
    }
}

#[async_trait]
impl Backend for RocksMq {
    fn reader(&self) -> Box<dyn QueueReader> {
        Box::new(Reader(Arc::new(Mutex::new(Database::new(&self.0)))))
    }

    async fn open_sink(&self, channels: &[Channel], _needs: &Needs) -> Result<Box<dyn Sink>> {
        Ok(Box::new(Writer::open(&self.0, channels).await?))
    }

    async fn is_empty(&self, _channels: &[Channel]) -> Result<bool> {
        let path = self.0.clone();
        run_blocking(move || Ok(writer::written_topics(&path)?.is_some_and(|topics| topics.is_empty()))).await
    }

    async fn check_reachable(&self) -> Result<()> {
        let path = self.0.join("CURRENT");
        run_blocking(move || std::fs::File::open(&path).map(drop).map_err(|error| Error::io("read", &path, error)))
            .await
    }

    async fn check_unlocked(&self) -> Result<()> {
        let path = self.0.clone();
        run_blocking(move || folder::check_unlocked(&path)).await
    }

    async fn check_needs(&self, _channels: &[Channel], _needs: &Needs) -> Result<Vec<Preparation>> {
        Ok(Vec::new())
    }

    async fn move_aside(&self, suffix: &str) -> Result<Vec<PathBuf>> {
        let path = self.0.clone();
        let suffix = suffix.to_owned();
        run_blocking(move || folder::move_aside(&path, &suffix)).await
    }

    async fn list_topics(&self) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    async fn delete_topics(&self, _names: &[String]) -> Result<()> {
        Err(crate::Error::config("rocksmq has no topics to delete"))
    }

    async fn read_retention(&self, _channels: &[Channel]) -> Result<Option<Retention>> {
        Ok(None)
    }
}

/// The lock keeps the state consistent if the caller is canceled while the work goes on.
async fn run_locked<S: Send + 'static, T: Send + 'static>(
    state: &Arc<Mutex<S>>,
    work: impl FnOnce(&mut S) -> Result<T> + Send + 'static,
) -> Result<T> {
    let state = Arc::clone(state);
    run_blocking(move || {
        let mut state = state.lock().map_err(|_| Error::unavailable("earlier work on rocksmq's files has panicked"))?;
        work(&mut state)
    })
    .await
}

/// The topic and ID in a key. Returns `None` for `properties/<topic>/<ID>`, where early releases keep tracing data.
fn parse_key(key: &[u8]) -> Option<(&str, i64)> {
    let (topic, id) = str::from_utf8(key).ok()?.split_once('/')?;
    Some((topic, id.parse().ok()?))
}

/// A value that is no envelope with properties stays as it is, so that it is written back unchanged.
fn decode_message(id: i64, value: Bytes) -> Message {
    let envelope = value.starts_with(ENVELOPE_PREFIX).then(|| Envelope::decode(value.slice(ENVELOPE_PREFIX.len()..)));
    let Envelope { payload, properties } = match envelope {
        Some(Ok(envelope)) if !envelope.properties.is_empty() => envelope,
        _ => Envelope { payload: value, ..Envelope::default() },
    };
    Message { id: encode_number(id), properties, payload }
}

fn encode_value(message: &Message) -> Bytes {
    if message.properties.is_empty() {
        return message.payload.clone();
    }
    [ENVELOPE_PREFIX, &message.envelope().encode_to_vec()[..]].concat().into()
}
