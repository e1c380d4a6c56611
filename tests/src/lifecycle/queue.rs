//! Milvus's message queue: a rocksmq that the real RocksDB writes, with time ticks as in a running Milvus.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};

use super::model::{CHANNEL, Checkpoint, PARTITION, UNSAVED_SEGMENTS};
use crate::clock::now_ms;
use crate::rocksmq::{DELETE, INSERT, RocksDb, TICK};
use crate::small_milvus::Message;

const TICK_PERIOD: Duration = Duration::from_millis(500);
/// The bits of a hybrid timestamp below its milliseconds.
const LOGICAL_BITS: u32 = 18;

/// An insert or a delete.
#[derive(Debug, Clone)]
pub(super) struct Write {
    /// A hybrid timestamp.
    pub(super) time: u64,
    pub(super) collection: u64,
    /// The message in hex.
    pub(super) payload: String,
}

pub(super) struct Queue {
    /// Every write that the queue ever had, oldest first.
    pub(super) written: Vec<Write>,
    /// The writes of the present history that no restore has discarded.
    pub(super) live: Vec<Write>,
    /// Whether the queue has ever dropped a message, or was replaced.
    pub(super) has_lost_messages: bool,
    /// The first position in the queue that a restore has written, if any. That queue has no earlier position.
    pub(super) rebuilt_from: Option<Checkpoint>,
    folder: PathBuf,
    producer: Arc<Mutex<Producer>>,
    /// Its end stops the ticks.
    _ticker: SyncSender<()>,
}

struct Producer {
    database: Option<RocksDb>,
    last_time: u64,
    clock_offset_secs: i64,
}

impl Write {
    pub(super) fn time_ms(&self) -> u64 {
        self.time >> LOGICAL_BITS
    }
}

impl Queue {
    pub(super) fn start(folder: &Path) -> Result<Self> {
        let producer = Producer { database: Some(RocksDb::open(folder)?), last_time: 0, clock_offset_secs: 0 };
        let producer = Arc::new(Mutex::new(producer));
        let (ticker, stopped) = sync_channel(0);
        let ticking = producer.clone();
        std::thread::spawn(move || {
            while stopped.recv_timeout(TICK_PERIOD) == Err(RecvTimeoutError::Timeout) {
                // it fails while the queue is closed
                let _ = ticking.lock().unwrap_or_else(PoisonError::into_inner).append(TICK, |request| request);
            }
        });

        let folder = folder.to_owned();
        Ok(Self {
            written: Vec::new(),
            live: Vec::new(),
            has_lost_messages: false,
            rebuilt_from: None,
            folder,
            producer,
            _ticker: ticker,
        })
    }

    /// Inserts or deletes rows. A tick follows, so that the write counts.
    pub(super) fn write(&mut self, collection: u64, is_delete: bool) -> Result<()> {
        let mut producer = self.lock();
        let payload = if is_delete {
            producer.append(DELETE, |request| request.number(7, collection).number(8, u64::MAX).number(11, 1))?
        } else {
            let columns = Message::default().bytes(2, "a column").0;
            producer.append(INSERT, |request| {
                let request =
                    request.number(7, collection).number(8, PARTITION).number(9, UNSAVED_SEGMENTS + collection);
                request.bytes(13, columns).number(14, 3)
            })?
        };
        let write = Write { time: producer.last_time, collection, payload };
        producer.append(TICK, |request| request)?;
        drop(producer);

        self.written.push(write.clone());
        self.live.push(write);
        Ok(())
    }

    /// Writes a tick, and returns its position.
    pub(super) fn tick(&self) -> Result<Checkpoint> {
        let mut producer = self.lock();
        producer.append(TICK, |request| request)?;
        Ok(Checkpoint { id: message_id(producer.last_time), time: producer.last_time })
    }

    /// Deletes the messages before a checkpoint, as retention does.
    pub(super) fn drop_before(&mut self, checkpoint: Checkpoint) -> Result<()> {
        self.has_lost_messages = true;
        let mut producer = self.lock();
        producer.database()?.ask(&format!("delete {CHANNEL} 0 {}", checkpoint.id)).map(drop)
    }

    /// Milvus's machine has the same clock as the backup's.
    pub(super) fn set_clock(&self, offset_secs: i64) {
        self.lock().clock_offset_secs = offset_secs;
    }

    /// Milvus stops.
    pub(super) fn close(&self) {
        self.lock().database = None;
    }

    /// Milvus starts on the queue that a restore has written.
    pub(super) fn reopen(&mut self) -> Result<()> {
        let mut database = RocksDb::open(&self.folder)?;
        let payloads = database.read_writes(CHANNEL)?;
        self.live = self.written.iter().filter(|write| payloads.contains(&write.payload)).cloned().collect();
        self.has_lost_messages = true;
        self.lock().database = Some(database);
        self.rebuilt_from = Some(self.tick()?);
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Producer> {
        self.producer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.close();
    }
}

impl Producer {
    /// Returns the payload in hex. Each message has a millisecond of its own.
    fn append(&mut self, kind: u64, add_fields: impl FnOnce(Message) -> Message) -> Result<String> {
        std::thread::sleep(Duration::from_millis(2));
        let time = now_ms()?.saturating_add_signed(self.clock_offset_secs * 1000) << LOGICAL_BITS;
        let base = Message::default().number(1, kind).number(3, time);
        let message = add_fields(Message::default().bytes(1, base.0));
        let payload = self.database()?.append(CHANNEL, message_id(time), &message.0)?;
        self.last_time = time;
        Ok(payload)
    }

    fn database(&mut self) -> Result<&mut RocksDb> {
        self.database.as_mut().context("the queue is closed")
    }
}

/// Rocksmq takes its IDs from the same clock, a little later.
fn message_id(time: u64) -> u64 {
    time + 7
}
