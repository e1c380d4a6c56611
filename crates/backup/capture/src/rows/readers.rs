//! Opens and keeps the follower's readers. During a switch, they are those of two queues.

use std::time::Duration;

use eyrie_archive::{Error, ErrorKind};
use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_queues::{Channel, Queue, QueueConfig, QueueReader};
use eyrie_source::milvus_bucket::MilvusBucket;
use eyrie_source::queue::{Probe, locate_queue};

use super::{Failure, Follower};
use crate::limits::{ROWS_READ_EVERY, ROWS_SERVICE_READ_EVERY};

impl Follower {
    /// The time from the beginning of one round to that of the next.
    pub(super) fn choose_interval(&self) -> Duration {
        let Some(positions) = &self.positions else { return ROWS_READ_EVERY };
        let is_in_bucket = self.located.get(&positions.kind) == Some(&QueueConfig::Woodpecker);
        if positions.is_in_service() {
            ROWS_SERVICE_READ_EVERY
        } else if is_in_bucket {
            self.activity.choose_interval()
        } else {
            ROWS_READ_EVERY
        }
    }

    /// Milvus's queue of this kind.
    pub(super) fn locate(&mut self, kind: QueueKind) -> Result<QueueConfig, Failure> {
        let config = match (self.located.get(&kind), &self.backup.config.milvus) {
            (Some(known), _) => return Ok(known.clone()),
            (None, Some(section)) => locate_queue(section, kind)?,
            (None, None) => self.config.clone(),
        };
        self.located.insert(kind, config.clone());
        Ok(config)
    }

    pub(super) fn probe(&mut self, name: &str, kind: QueueKind) -> Result<Probe<'_>, Failure> {
        let channel = self.channel(name);
        let reader = self.take_reader(name, kind)?;
        Ok(Probe { reader: &mut **self.readers.entry(name_reader(name, kind)).or_insert(reader), kind, channel })
    }

    pub(super) fn take_reader(&mut self, channel: &str, kind: QueueKind) -> Result<Box<dyn QueueReader>, Failure> {
        if let Some(reader) = self.readers.remove(&name_reader(channel, kind)) {
            return Ok(reader);
        }
        let bucket = self.backup.milvus.as_ref().map(MilvusBucket::with_root);
        Ok(Queue::new(&self.locate(kind)?, bucket)?.reader())
    }

    pub(super) fn keep_reader(&mut self, channel: &str, kind: QueueKind, reader: Box<dyn QueueReader>) {
        self.readers.insert(name_reader(channel, kind), reader);
    }

    pub(super) fn channel(&self, name: &str) -> Channel {
        match &self.positions {
            Some(positions) => Channel::of(&positions.keys, name),
            None => Channel::new(name.to_owned(), None),
        }
    }

    pub(super) fn not_the_queue(&self, kind: QueueKind, what: &str) -> Failure {
        let queue = self.located.get(&kind).unwrap_or(&self.config);
        let next = "check that `milvus.queue` points to the queue of this Milvus, and not to a copy. If the setting is \
             correct, flush Milvus's collections";
        Failure::Queue(Error::new(ErrorKind::SourceConfig, format!("the queue {queue} {what}")).advise(next))
    }
}

/// All channels of rocksmq are in the same files. Those of other queues have a reader each, and are read at once.
fn name_reader(channel: &str, kind: QueueKind) -> (QueueKind, String) {
    (kind, if kind.shares_files() { String::new() } else { channel.to_owned() })
}
