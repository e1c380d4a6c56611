//! The result of a read, and the rules for where it ends, which all queues share.

use bytes::Bytes;

use crate::Message;

/// Consecutive messages of one channel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// The messages in the queue's order.
    pub messages: Vec<Message>,
    /// Whether nothing is left that the queue had acknowledged before the read began.
    pub is_at_end: bool,
    /// Whether a read from the start has found that the first messages are gone, in a queue whose IDs do not show that.
    pub lacks_beginning: bool,
    /// What was read although this release does not know it, as a sentence for the user.
    pub warning: Option<String>,
}

/// A log of Woodpecker whose next block does not exist. See [`crate::QueueReader::read_idle`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdleChannel {
    /// The requested message alone.
    pub batch: Batch,
    /// The segment of that block.
    pub segment: i64,
}

/// A batch that is being read.
pub(crate) struct BatchBuilder {
    from: Bytes,
    max_bytes: usize,
    bytes: usize,
    batch: Batch,
}

impl BatchBuilder {
    /// `from` is the requested ID, encoded as the reader encodes IDs.
    pub(crate) fn new(from: Bytes, max_bytes: usize) -> Self {
        Self { from, max_bytes, bytes: 0, batch: Batch::default() }
    }

    pub(crate) fn push(&mut self, message: Message) {
        self.bytes += message.size();
        self.batch.messages.push(message);
    }

    pub(crate) fn note_lost_beginning(&mut self) {
        self.batch.lacks_beginning = true;
    }

    pub(crate) fn warn(&mut self, warning: Option<String>) {
        self.batch.warning = self.batch.warning.take().or(warning);
    }

    pub(crate) fn last(&self) -> Option<&Message> {
        self.batch.messages.last()
    }

    /// The first message repeats the last one of the batch before, so only a second one is progress.
    pub(crate) fn is_full(&self) -> bool {
        self.batch.messages.len() >= 2 && self.bytes >= self.max_bytes
    }

    /// Records that messages are missing after those so far, and returns whether the batch may continue behind them.
    ///
    /// A batch of only the requested message would never advance. That message is dropped, which shows the gap.
    pub(crate) fn try_skip_gap(&mut self) -> bool {
        if matches!(&self.batch.messages[..], [only] if only.id == self.from) {
            self.batch.messages.clear();
            self.bytes = 0;
        }
        self.batch.messages.is_empty()
    }

    /// Ends the batch at the end of the channel.
    pub(crate) fn finish_at_end(self) -> Batch {
        Batch { is_at_end: true, ..self.batch }
    }

    /// Ends the batch where more may follow.
    pub(crate) fn finish_early(self) -> Batch {
        self.batch
    }
}
