//! rocksmq: a RocksDB inside Milvus's process, whose files are read and written here without RocksDB.
//!
//! Its keys are `<topic>/<ID>`. Milvus writes the IDs of a topic in ascending order and once each, and deletes only
//! ranges of them. So a key needs no sequence number, and the logs have only later messages than the tables.

mod database;
mod folder;
mod log_index;
mod rocksdb;
mod scan;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use prost::Message as _;

use self::database::Database;
pub(crate) use self::writer::Writer;
use crate::files::run_blocking;
use crate::message::{Envelope, decode_number, encode_number};
use crate::{Batch, Channel, Error, Message, QueueReader, Result};

/// Since Milvus 2.6, a value is this prefix and an envelope. Before, it is the payload.
const ENVELOPE_PREFIX: &[u8] = b"\xff\xfe\xfd\xfcSTREAM";

pub(crate) struct Reader(Arc<Mutex<Database>>);

impl Reader {
    pub(crate) fn new(path: &Path) -> Self {
        Self(Arc::new(Mutex::new(Database::new(path))))
    }
}

#[async_trait]
impl QueueReader for Reader {
    async fn read(&mut self, channel: &Channel, from: &[u8], max_bytes: usize) -> Result<Batch> {
        let from = decode_number(from)?;
        let topic = channel.name.clone();
        run_locked(&self.0, move |database| database.read(&topic, from, max_bytes)).await
    }
}

pub(crate) async fn is_empty(path: &Path) -> Result<bool> {
    let path = path.to_owned();
    run_blocking(move || Ok(writer::written_topics(&path)?.is_some_and(|topics| topics.is_empty()))).await
}

pub(crate) async fn check_unlocked(path: &Path) -> Result<()> {
    let path = path.to_owned();
    run_blocking(move || folder::check_unlocked(&path)).await
}

pub(crate) async fn move_aside(path: &Path, suffix: &str) -> Result<Vec<PathBuf>> {
    let path = path.to_owned();
    let suffix = suffix.to_owned();
    run_blocking(move || folder::move_aside(&path, &suffix)).await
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
