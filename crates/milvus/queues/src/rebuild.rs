//! What all writers share: comparing with the messages that a queue has already, and reading back.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use async_trait::async_trait;
use bytes::Bytes;
use eyrie_milvus_formats::QueueKind;
use sha2::{Digest, Sha256};

use crate::message::encode_number;
use crate::network::Retries;
use crate::woodpecker::{self, Position};
use crate::{Channel, Error, Message, Queue, QueueReader, Rebuilt, Result, compare_ids, limits};

/// Stores messages in one kind of queue.
#[async_trait]
pub(crate) trait Sink: Send {
    /// Takes the next messages of a channel, with their final IDs if those are known. The queue has the first `present`
    /// already.
    async fn write(&mut self, channel: &Channel, messages: Vec<Message>, present: usize) -> Result<()>;

    /// Stores what it has held back of the writes since the last call.
    async fn flush(&mut self) -> Result<()> {
        Ok(())
    }

    /// Makes all messages durable and visible.
    async fn commit(&mut self) -> Result<Rebuilt>;
}

/// The sink of a dry run, for a queue without keys.
struct Discard;

/// Rebuilds a queue of any kind. What an earlier writer left of the same messages is continued.
pub struct QueueWriter {
    queue: Queue,
    sink: Box<dyn Sink>,
    existing: Box<dyn QueueReader>,
    channels: BTreeMap<Channel, Progress>,
    /// Set while an append runs, so that it stays set if that fails or is canceled.
    is_incomplete: bool,
    /// Whether the sink stores nothing.
    is_dry: bool,
}

/// What was appended to one channel.
#[derive(Default)]
struct Progress {
    count: i64,
    last_id: Option<Bytes>,
    digest: Sha256,
    /// Whether the queue is known to have had no messages beyond these.
    is_past_existing: bool,
}

impl QueueWriter {
    pub(crate) fn new(queue: &Queue, sink: Box<dyn Sink>, channels: &[Channel], is_empty: bool) -> Self {
        let progress = || Progress { is_past_existing: is_empty, ..Progress::default() };
        let channels = channels.iter().map(|channel| (channel.clone(), progress())).collect();
        Self { existing: queue.reader(), queue: queue.clone(), sink, channels, is_incomplete: false, is_dry: false }
    }

    /// A writer whose sink stores nothing: it gets all messages as new ones, and none is read back.
    pub(crate) fn dry(queue: &Queue, channels: &[Channel], is_empty: bool) -> Self {
        let sink: Box<dyn Sink> = match queue.kind {
            QueueKind::Woodpecker => Box::new(woodpecker::Writer::new(None, &queue.needs, channels)),
            QueueKind::RocksMq | QueueKind::Kafka | QueueKind::Pulsar => Box::new(Discard),
        };
        Self { is_dry: true, ..Self::new(queue, sink, channels, is_empty) }
    }

    /// Appends messages with their IDs, in the queue's order. Kafka numbers them from 0, as [`crate::Numbering`] does.
    /// Pulsar chooses others.
    ///
    /// # Errors
    /// [`ErrorKind::NotEmpty`](crate::ErrorKind::NotEmpty) if the channel has other messages. After any error, the
    /// writer refuses all calls.
    pub async fn append(&mut self, channel: &Channel, messages: Vec<Message>) -> Result<()> {
        self.append_all(vec![(channel.clone(), messages)]).await
    }

    /// Appends to several channels. Woodpecker's objects of one call are uploaded side by side.
    ///
    /// # Errors
    /// As [`QueueWriter::append`].
    pub async fn append_all(&mut self, batches: Vec<(Channel, Vec<Message>)>) -> Result<()> {
        self.check_complete()?;
        self.is_incomplete = true;

        for (channel, messages) in batches {
            self.write(&channel, messages).await?;
        }
        self.sink.flush().await?;
        self.is_incomplete = false;
        Ok(())
    }

    /// Makes all messages durable, reads them back and compares them.
    ///
    /// # Errors
    /// [`ErrorKind::NotEmpty`](crate::ErrorKind::NotEmpty) if a channel has more messages than were appended.
    pub async fn finish(self) -> Result<Rebuilt> {
        self.check_complete()?;
        let Self { queue, mut sink, mut existing, channels, is_dry, .. } = self;
        let kind = queue.kind;

        for (channel, progress) in &channels {
            if !progress.is_past_existing
                && !read_after(&mut *existing, kind, channel, progress.last_id.as_ref(), 0).await?.is_empty()
            {
                return Err(other_messages(channel));
            }
        }
        drop(existing);

        let rebuilt = sink.commit().await?;
        if is_dry {
            return Ok(rebuilt);
        }

        let mut readers = queue.readers();
        let max_bytes = (limits::COMPARE_BYTES / readers.len()).max(limits::WRITE_BYTES);
        let channels: Vec<(Channel, Progress)> = channels.into_iter().collect();
        for group in channels.chunks(readers.len()) {
            let mut checks = Vec::new();
            for ((channel, written), reader) in group.iter().zip(&mut readers) {
                checks.push(verify(&mut **reader, kind, channel, written, max_bytes));
            }
            futures::future::try_join_all(checks).await?;
        }
        Ok(rebuilt)
    }

    fn check_complete(&self) -> Result<()> {
        if self.is_incomplete {
            return Err(Error::unavailable("the queue is incomplete, because an earlier write has failed"));
        }
        Ok(())
    }

    /// Compares the messages with those that the queue has, and gives them to the sink.
    async fn write(&mut self, channel: &Channel, mut messages: Vec<Message>) -> Result<()> {
        let kind = self.queue.kind;
        let unknown = || Error::config(format!("the writer was not opened for the channel {}", channel.name));
        let progress = self.channels.get_mut(channel).ok_or_else(unknown)?;
        let mut last_present = progress.last_id.clone();
        for message in &mut messages {
            progress.assign_id(kind, message).map_err(|error| error.within(&channel.name))?;
            progress.record(kind, message);
        }

        let mut present = 0;
        while !progress.is_past_existing && present < messages.len() {
            let rest = &mut messages[present..];
            let max_bytes = rest.iter().map(Message::size).sum::<usize>().min(limits::COMPARE_BYTES);
            let existing = read_after(&mut *self.existing, kind, channel, last_present.as_ref(), max_bytes).await?;
            let count = existing.len().min(rest.len());
            for (found, message) in existing.iter().zip(rest) {
                if !found.has_content_of(message) || found.id != message.id && !kind.chooses_ids() {
                    return Err(other_messages(channel));
                }
                message.id = found.id.clone();
            }
            present += count;
            progress.is_past_existing = count == 0;
            last_present = existing[..count].last().map(|message| message.id.clone());
        }

        // that of a message which is not written yet is not asked for
        if let Some(last) = messages.last() {
            progress.last_id = Some(last.id.clone());
        }
        self.sink.write(channel, messages, if self.is_dry { 0 } else { present }).await
    }
}

#[async_trait]
impl Sink for Discard {
    async fn write(&mut self, _channel: &Channel, _messages: Vec<Message>, _present: usize) -> Result<()> {
        Ok(())
    }

    async fn commit(&mut self) -> Result<Rebuilt> {
        Ok(Rebuilt::default())
    }
}

impl Progress {
    /// Gives the next message the ID with which it will be read back.
    fn assign_id(&self, kind: QueueKind, message: &mut Message) -> Result<()> {
        match kind {
            QueueKind::Kafka => message.id = encode_number(self.count),
            QueueKind::Woodpecker => message.id = Position::from_id(&message.id)?.id(),
            QueueKind::RocksMq => {}
            QueueKind::Pulsar => return Ok(()),
        }
        if self.last_id.as_ref().is_some_and(|last| compare_ids(kind, last, &message.id) != Some(Ordering::Less)) {
            return Err(Error::config("the IDs of the messages to restore do not increase"));
        }
        Ok(())
    }

    fn record(&mut self, kind: QueueKind, message: &Message) {
        self.count += 1;
        self.last_id = Some(message.id.clone());

        self.digest.update(message.properties.len().to_le_bytes());
        let properties = message.properties.iter().flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]);
        let id = if kind.chooses_ids() { &[] } else { &message.id[..] };
        for part in properties.chain([id, &message.payload[..]]) {
            self.digest.update(part.len().to_le_bytes());
            self.digest.update(part);
        }
    }
}

/// Reads a whole channel, and compares it with what was written.
async fn verify(
    reader: &mut dyn QueueReader,
    kind: QueueKind,
    channel: &Channel,
    written: &Progress,
    max_bytes: usize,
) -> Result<()> {
    let mut read = Progress::default();
    while read.count <= written.count {
        let messages = read_after(reader, kind, channel, read.last_id.as_ref(), max_bytes).await?;
        if messages.is_empty() {
            break;
        }
        for message in &messages {
            read.record(kind, message);
        }
    }

    if read.digest.finalize() != written.digest.clone().finalize() {
        return Err(Error::damaged(format!(
            "the rebuilt channel {} differs from what was written: {} messages were written, {} were read back",
            channel.name, written.count, read.count
        )));
    }
    Ok(())
}

/// Reads the messages after `last`, or the first ones. Returns none only at the end of the channel.
pub(crate) async fn read_after(
    reader: &mut dyn QueueReader,
    kind: QueueKind,
    channel: &Channel,
    last: Option<&Bytes>,
    max_bytes: usize,
) -> Result<Vec<Message>> {
    let mut retries = Retries::new();
    let mut batch = loop {
        match reader.read(channel, last.map_or(kind.start(), |id| &id[..]), max_bytes).await {
            Err(error) if kind.is_broker() => retries.pause_after(error).await?,
            result => break result?,
        }
    };
    if let Some(last) = last {
        if batch.messages.first().is_none_or(|first| first.id != *last) {
            return Err(Error::damaged(format!("the channel {} has lost messages during the restore", channel.name)));
        }
        batch.messages.remove(0);
    }

    if batch.messages.is_empty() && !batch.is_at_end {
        return Err(other_messages(channel));
    }
    Ok(batch.messages)
}

pub(crate) fn other_messages(channel: &Channel) -> Error {
    Error::not_empty(format!("the channel {} contains messages that do not belong to this restore", channel.name))
}
