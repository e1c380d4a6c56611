//! Reads the channels of a round, and passes their messages to the log.

use eyrie_archive::limits::ROWS_PART_LEN;
use eyrie_catalog::record::ChannelMark;
use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_queues::{Batch, Channel, QueueReader};
use eyrie_source::etcd::Source;
use eyrie_source::queue::read_on;

use super::checkpoints::find_longest_silence;
use super::idle::Activity;
use super::keys::is_next_segment;
use super::{Failure, Follower};
use crate::limits::{ROWS_CHANNELS_AT_ONCE, ROWS_CLOCK_LIMIT};

/// What a channel has returned.
struct Polled {
    /// As of [`read_on`].
    batch: Option<Batch>,
    /// Whether only its next block was looked for.
    is_idle: bool,
}

impl Follower {
    /// Reads each channel to its end, or to the announcement of a switch. `source` is absent while it does not respond.
    /// Returns whether the round may count.
    pub(super) async fn read_channels(&mut self, source: Option<&Source>) -> Result<bool, Failure> {
        self.activity = Activity::default();
        let Some(log) = &mut self.log else { return Ok(true) };
        log.announced.clear();

        let all: Vec<usize> = (0..log.mark.channels.len()).collect();
        self.read_to_end(&all, source).await?;
        let is_confirmed = self.confirm_idle_channels().await?;

        if self.log.as_ref().is_some_and(|log| log.has_unreadable) {
            self.warn_once(
                "Milvus's queue has messages that this release cannot decode. These messages are archived, but a \
                 restore skips them. Upgrade Eyrie",
            );
        }
        Ok(is_confirmed)
    }

    /// Reads the channels with these indexes. Without `source`, none is taken for idle.
    pub(super) async fn read_to_end(&mut self, indexes: &[usize], source: Option<&Source>) -> Result<(), Failure> {
        let shares_files = self.list_marks(indexes).iter().any(|(_, kind)| kind.shares_files());
        let at_once = if shares_files { 1 } else { ROWS_CHANNELS_AT_ONCE };

        // a reader keeps what it has read ahead until it reaches the end, so only one group is under way
        for group in indexes.chunks(ROWS_CHANNELS_AT_ONCE) {
            let mut unread = group.to_vec();
            while !unread.is_empty() {
                for indexes in std::mem::take(&mut unread).chunks(at_once) {
                    unread.extend(self.read_batches(indexes, source).await?);
                }
            }
        }
        Ok(())
    }

    /// The marks of the channels with these indexes, and the queues in which they are read.
    pub(super) fn list_marks(&self, indexes: &[usize]) -> Vec<(ChannelMark, QueueKind)> {
        let Some(log) = &self.log else { return Vec::new() };
        let marks = indexes.iter().map(|index| &log.mark.channels[*index]);
        marks.map(|mark| (mark.clone(), log.kind_of(mark))).collect()
    }

    /// Reads on in these channels. Returns those that are not at their end.
    async fn read_batches(&mut self, indexes: &[usize], source: Option<&Source>) -> Result<Vec<usize>, Failure> {
        let marks = self.list_marks(indexes);
        let mut reads = Vec::new();
        for (mark, kind) in &marks {
            let channel = self.channel(&mark.name);
            let mut reader = self.take_reader(&mark.name, *kind)?;
            let prefix = self.positions.as_ref().and_then(|positions| positions.keys.segment_prefix(&mark.name));
            let keys = source.zip(prefix.map(str::to_owned));
            reads.push(async move { (poll(&mut *reader, &channel, mark, keys).await, reader) });
        }

        let mut unread = Vec::new();
        let results = futures::future::join_all(reads).await;
        for ((index, (mark, kind)), (polled, reader)) in indexes.iter().zip(&marks).zip(results) {
            self.keep_reader(&mark.name, *kind, reader);
            let Polled { batch: Some(mut batch), is_idle } = polled? else { continue };
            self.activity.idle.extend(is_idle.then_some(*index));
            self.activity.has_messages |= batch.messages.len() > usize::from(mark.time.is_some());

            let Some(log) = &mut self.log else { break };
            let warning = batch.warning.take();
            let Ok(is_at_end) = log.take_batch(*index, batch) else { return Err(self.note_gap(mark, *kind)) };

            unread.extend((!is_at_end).then_some(*index));
            if log.pending_len() >= ROWS_PART_LEN {
                self.cut().await.map_err(Failure::Fatal)?;
            }
            if let Some(warning) = warning {
                self.warn_once(&warning);
            }
        }
        Ok(unread)
    }

    /// Woodpecker's files are deleted one by one, so any of its logs may have lost unread messages before this gap showed.
    fn note_gap(&mut self, mark: &ChannelMark, kind: QueueKind) -> Failure {
        if kind == QueueKind::Woodpecker
            && let Some(silent_ms) = self.log.as_ref().and_then(|log| find_longest_silence(&log.mark.channels))
        {
            self.withdraw_claims(silent_ms);
        }
        Failure::lost_after(mark)
    }
}

/// Like [`read_on`], but cheaper for an idle Woodpecker in the bucket, if the source shows that it has no new segment.
/// `keys` are that source, and the prefix of the keys of the channel's segments.
async fn poll(
    reader: &mut dyn QueueReader,
    channel: &Channel,
    mark: &ChannelMark,
    keys: Option<(&Source, String)>,
) -> eyrie_milvus_queues::Result<Polled> {
    if let Some((source, prefix)) = keys
        && let Some(idle) = reader.read_idle(channel, &mark.id).await?
    {
        let checked = tokio::time::timeout(ROWS_CLOCK_LIMIT, is_next_segment(source, &prefix, idle.segment)).await;
        if matches!(checked, Ok(Ok(true))) {
            return Ok(Polled { batch: Some(idle.batch), is_idle: true });
        }
    }
    Ok(Polled { batch: read_on(reader, channel, mark).await?, is_idle: false })
}
