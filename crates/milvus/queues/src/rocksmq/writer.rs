//! Writes both databases of rocksmq, each as one log that RocksDB recovers as after a crash.
//!
//! The logs are written under a temporary name, so an existing queue stays as it is until all messages are compared.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use eyrie_basics::UnixMillis;

use super::database::Database;
use super::folder::{self, FileKind};
use super::rocksdb::log::LogWriter;
use super::rocksdb::{manifest, write_batch};
use super::{encode_value, run_locked};
use crate::files::run_blocking;
use crate::message::{decode_number, write_groups};
use crate::rebuild::Sink;
use crate::{Channel, Error, ErrorKind, Message, Rebuilt, Result, files, limits};

const TEMPORARY_LOG: &str = "eyrie-restore.tmp";
const TEMPORARY_CURRENT: &str = "eyrie-current.tmp";

/// Smaller IDs are not timestamps, but for example Kafka's offsets. As text, they would sort behind Milvus's next IDs.
const ID_MIN: i64 = 1 << 56;
/// The bits of an ID below its milliseconds.
const LOGICAL_BITS: u32 = 18;

pub(crate) struct Writer(Arc<Mutex<NewQueue>>);

struct NewQueue {
    messages: NewDatabase,
    metadata: NewDatabase,
    /// The size of each topic's last page.
    page_bytes: BTreeMap<String, usize>,
    last_id: i64,
}

struct NewDatabase {
    folder: PathBuf,
    log: LogWriter<BufWriter<File>>,
    next_sequence: u64,
    _lock: File,
}

impl Writer {
    pub(crate) async fn open(path: &Path, channels: &[Channel]) -> Result<Self> {
        let path = path.to_owned();
        let topics = channels.iter().map(|channel| channel.name.clone()).collect();
        let queue = run_blocking(move || NewQueue::create(&path, topics)).await?;
        Ok(Self(Arc::new(Mutex::new(queue))))
    }
}

#[async_trait]
impl Sink for Writer {
    async fn write(&mut self, channel: &Channel, messages: Vec<Message>, _present: usize) -> Result<()> {
        let topic = channel.name.clone();
        run_locked(&self.0, move |queue| queue.write(&topic, &messages)).await
    }

    async fn commit(&mut self) -> Result<Rebuilt> {
        run_locked(&self.0, NewQueue::commit).await?;
        Ok(Rebuilt::default())
    }
}

/// The topics that have messages. Returns `None` for a queue that a writer cannot have left: with tables, or damaged.
pub(super) fn written_topics(path: &Path) -> Result<Option<BTreeSet<String>>> {
    if !files::exists(&path.join("CURRENT"))? {
        let has_data =
            files::exists(path)? && folder::numbered_files(path)?.iter().any(|file| file.kind != FileKind::Manifest);
        return Ok((!has_data).then(BTreeSet::new));
    }
    match Database::new(path).topics_in_logs() {
        Err(error) if error.kind == ErrorKind::Damaged => Ok(None),
        result => result,
    }
}

impl NewQueue {
    fn create(path: &Path, topics: BTreeSet<String>) -> Result<Self> {
        if let Some(topic) = topics.iter().find(|topic| topic.is_empty() || topic.contains('/')) {
            return Err(Error::config(format!("`{topic}` cannot be the name of a topic of rocksmq")));
        }

        let messages = NewDatabase::create(path)?;
        if !written_topics(path)?.is_some_and(|written| written.is_subset(&topics)) {
            return Err(Error::not_empty(format!(
                "{} contains messages that do not belong to this restore",
                path.display()
            )));
        }

        let metadata = NewDatabase::create(&folder::metadata_path(path))?;
        Ok(Self { messages, metadata, page_bytes: topics.into_iter().map(|topic| (topic, 0)).collect(), last_id: 0 })
    }

    fn write(&mut self, topic: &str, messages: &[Message]) -> Result<()> {
        for group in write_groups(messages, limits::WRITE_BYTES) {
            let mut puts = Vec::with_capacity(group.len());
            for message in group {
                let id = decode_number(&message.id)?;
                if id < ID_MIN {
                    return Err(Error::config(format!("the message {id} of {topic} does not come from rocksmq")));
                }
                let value = encode_value(message);
                self.add_to_page(topic, id, value.len())?;
                self.last_id = self.last_id.max(id);
                puts.push((format!("{topic}/{id}"), value));
            }
            self.messages.put(&puts)?;
        }
        Ok(())
    }

    /// Retention deletes whole pages, which are named after their last message.
    fn add_to_page(&mut self, topic: &str, id: i64, len: usize) -> Result<()> {
        let page_bytes = self.page_bytes.entry(topic.to_owned()).or_default();
        *page_bytes += len;
        if *page_bytes <= limits::ROCKSMQ_PAGE_BYTES {
            return Ok(());
        }

        self.metadata.put(&[
            (format!("page_message_size/{topic}/{id}"), std::mem::take(page_bytes).to_string().into()),
            (format!("page_ts/{topic}/{id}"), now_in_secs()),
        ])
    }

    fn commit(&mut self) -> Result<()> {
        // Older releases take new IDs from the clock, but not from before this time in nanoseconds.
        let next_id_nanos = ((self.last_id >> LOGICAL_BITS) + 1).saturating_mul(1_000_000);
        let mut puts = vec![("rmq_id".to_owned(), Bytes::copy_from_slice(&next_id_nanos.to_be_bytes()))];
        for (topic, page_bytes) in &self.page_bytes {
            puts.push((format!("topic_id/{topic}"), now_in_secs()));
            puts.push((format!("message_size/{topic}"), page_bytes.to_string().into()));
        }
        self.metadata.put(&puts)?;

        self.metadata.commit()?;
        self.messages.commit()
    }
}

impl NewDatabase {
    fn create(path: &Path) -> Result<Self> {
        files::create_folder(path)?;
        let lock = folder::lock(path)?;
        let log = LogWriter::new(BufWriter::new(files::create_file(path, TEMPORARY_LOG)?));
        Ok(Self { folder: path.to_owned(), log, next_sequence: 1, _lock: lock })
    }

    fn put(&mut self, puts: &[(String, Bytes)]) -> Result<()> {
        let record = write_batch::encode_puts(self.next_sequence, puts);
        self.next_sequence += puts.len() as u64;
        self.log.append(&record).map_err(|error| Error::io("write in", &self.folder, error))
    }

    /// Replaces the folder's database. After each step it has the old messages, or the new ones that continue them.
    fn commit(&mut self) -> Result<()> {
        let output = &mut self.log.output;
        let synced = output.flush().and_then(|()| output.get_ref().sync_all());
        synced.map_err(|error| Error::io("write in", &self.folder, error))?;

        let old_files = folder::numbered_files(&self.folder)?;
        let manifest_number = old_files.iter().map(|file| file.number).max().unwrap_or_default() + 1;
        let log_number = manifest_number + 1;
        let log_path = self.folder.join(format!("{log_number:06}.log"));

        // A log without `CURRENT` would look like the remains of another queue.
        if files::exists(&self.folder.join("CURRENT"))? {
            files::rename(&self.folder.join(TEMPORARY_LOG), &log_path)?;
            self.switch_manifest(manifest_number, log_number)?;
        } else {
            self.switch_manifest(manifest_number, log_number)?;
            files::rename(&self.folder.join(TEMPORARY_LOG), &log_path)?;
        }

        for file in old_files {
            std::fs::remove_file(&file.path).map_err(|error| Error::io("remove", &file.path, error))?;
        }
        files::sync(&self.folder)
    }

    fn switch_manifest(&self, manifest_number: u64, log_number: u64) -> Result<()> {
        let failed = |error: std::io::Error| Error::io("write in", &self.folder, error);
        let name = format!("MANIFEST-{manifest_number:06}");
        let mut log = LogWriter::new(files::create_file(&self.folder, &name)?);
        log.append(&manifest::encode_first_edit(log_number)).and_then(|()| log.output.sync_all()).map_err(failed)?;

        let mut current = files::create_file(&self.folder, TEMPORARY_CURRENT)?;
        writeln!(current, "{name}").and_then(|()| current.sync_all()).map_err(failed)?;
        files::sync(&self.folder)?;
        files::rename(&self.folder.join(TEMPORARY_CURRENT), &self.folder.join("CURRENT"))?;
        files::sync(&self.folder)
    }
}

impl Drop for NewDatabase {
    /// Frees the space of a restore that has failed.
    fn drop(&mut self) {
        let _ = std::fs::remove_file(self.folder.join(TEMPORARY_LOG));
    }
}

fn now_in_secs() -> Bytes {
    UnixMillis::now().seconds().to_string().into()
}
