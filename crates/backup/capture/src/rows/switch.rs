//! Moves the channels of a row log to the queue that Milvus has switched to, without a gap.
//!
//! A channel rests at the announcement until the new queue has a later message. That message shows where the old queue
//! ends, also if Milvus has switched back since.

use eyrie_archive::rows::millis_of;
use eyrie_archive::{Error, ErrorKind};
use eyrie_catalog::record::{ChannelMark, SwitchedQueue};
use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::wal::{NamedQueue, is_opening_tick};
use eyrie_milvus_queues::Message;
use eyrie_source::limits::ROWS_BATCH_LEN;
use eyrie_source::queue::{Probe, check_first};

use super::{Failure, Follower};

impl Follower {
    /// Moves the channels that rest at an announcement. Returns whether there were any.
    pub(super) async fn follow_switches(&mut self) -> Result<bool, Failure> {
        let Some(log) = &self.log else { return Ok(false) };
        let describe = |(index, mark): (usize, &ChannelMark)| {
            Some((index, mark.clone(), log.kind_of(mark), *log.announced.get(&mark.name)?))
        };
        let resting: Vec<_> = log.mark.channels.iter().enumerate().filter_map(describe).collect();

        let mut outcome = Ok(!resting.is_empty());
        for (index, mark, old_kind, target) in resting {
            // Woodpecker's new logs have keys, and the checkpoints move
            self.are_positions_stale = true;
            let kind = target.kind.ok_or_else(describe_unknown_queue)?;
            let config = self.locate(kind)?;
            let Some(first) = self.find_first_after(&mark, kind, target.time).await? else {
                outcome = Err(Failure::Switching(format!(
                    "Milvus began to switch its message queue at {}, and {config} has received no message since. Check \
                     in Milvus's log that the switch has finished. If the new queue is elsewhere, set `milvus.queue` \
                     to the new queue, and restart the backup",
                    millis_of(target.time)
                )));
                continue;
            };

            let mut messages = self.read_rest(&mark, old_kind, first.decode().time).await?;
            messages.push(first);
            if let Some(log) = &mut self.log {
                log.switch_channel(index, config.type_name(), messages);
            }
            self.searched.remove(&mark.name);
            self.checked.remove(&mark.name);
            self.readers.retain(|(of, _), _| *of != old_kind);
            self.backup
                .reporter
                .info(format!("Milvus has switched {} to {config}; the backup now reads the new queue", mark.name));
        }
        outcome
    }

    /// Notes in the mark whether Milvus uses another queue than the configured one.
    pub(super) fn note_switched_queue(&mut self) -> Result<(), Failure> {
        let Some(log) = &self.log else { return Ok(()) };
        let Some(kind) = log.mark.channels.first().map(|first| log.kind_of(first)) else { return Ok(()) };
        let queue = self.locate(kind)?.type_name();
        let configured = self.config.type_name();

        if let Some(log) = &mut self.log {
            log.mark.switched = (queue != configured)
                .then(|| Box::new(SwitchedQueue { queue: queue.into(), configured: configured.into() }));
        }
        Ok(())
    }

    /// Why the log must end, if it waits for a queue that Milvus has left.
    pub(super) fn describe_abandoned_queue(&self) -> Option<String> {
        let log = self.log.as_ref()?;
        log.mark.channels.iter().find_map(|mark| {
            let reached = NamedQueue { kind: Some(log.kind_of(mark)), time: HybridTs(mark.time.unwrap_or(0)) };
            let awaited = log.announced.get(&mark.name).unwrap_or(&reached);
            let channel = self.positions.as_ref()?.channel(&mark.name).filter(|channel| !channel.is_switching)?;
            let used = channel.queue.filter(|used| used.kind != awaited.kind && used.time >= awaited.time)?;
            Some(format!(
                "Milvus has switched to {}, and the rest of the old queue cannot be read",
                used.kind?.setting()
            ))
        })
    }

    /// The first message of the new queue after the announcement; `None` if Milvus has not opened that queue yet.
    async fn find_first_after(
        &mut self,
        mark: &ChannelMark,
        kind: QueueKind,
        announced: HybridTs,
    ) -> Result<Option<Message>, Failure> {
        loop {
            let from = self.searched.get(&mark.name).map_or(kind.start(), Vec::as_slice).to_vec();
            let Probe { reader, channel, .. } = self.probe(&mark.name, kind)?;
            let mut batch = reader.read(&channel, &from, ROWS_BATCH_LEN).await?;

            if let Some(index) = batch.messages.iter().position(|message| message.decode().time > announced) {
                let first = batch.messages.swap_remove(index);
                // otherwise retention may have dropped writes before it
                let is_first = index > 0 || kind.is_start(&first.id) || is_opening_tick(kind, &first.properties);
                return if is_first { Ok(Some(first)) } else { Err(Failure::lost_after(mark)) };
            }

            self.searched.extend(batch.messages.last().map(|last| (mark.name.clone(), last.id.to_vec())));
            if batch.is_at_end {
                return Ok(None);
            }
        }
    }

    /// The messages of the old queue between the announcement and `end`. A write that was under way may be among them.
    async fn read_rest(&mut self, mark: &ChannelMark, kind: QueueKind, end: HybridTs) -> Result<Vec<Message>, Failure> {
        let Probe { reader, channel, .. } = self.probe(&mark.name, kind)?;
        let mut cursor = mark.clone();
        let mut rest = Vec::new();
        loop {
            let batch = reader.read(&channel, &cursor.id, ROWS_BATCH_LEN).await?;
            check_first(kind, &cursor, batch.messages.first()).map_err(|_| Failure::lost_after(mark))?;

            for message in batch.messages.into_iter().skip(1) {
                if message.decode().time >= end {
                    return Ok(rest);
                }
                cursor.id = message.id.to_vec();
                cursor.time = Some(message.decode().time.0);
                rest.push(message);
            }
            if batch.is_at_end {
                return Ok(rest);
            }
        }
    }
}

pub(super) fn describe_unknown_queue() -> Error {
    Error::new(ErrorKind::SourceConfig, "Milvus uses a kind of message queue that this release of Eyrie does not know")
        .advise("upgrade Eyrie; until then, limit the loss of rows with `milvus.max-unflushed`")
}
