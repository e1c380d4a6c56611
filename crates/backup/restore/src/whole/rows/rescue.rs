//! Reads the messages that a queue has and the archive lacks, into temporary files of the row log's format.

use std::path::Path;

use eyrie_archive::limits::ROWS_PART_LEN;
use eyrie_archive::rows::{TemporaryRows, last_of};
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::record::{ChannelMark, RowFile, RowLogStart, RowMark};
use eyrie_catalog::{Revision, UnixMillis};
use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::wal::{Body, LogMessage, LogPositions};
use eyrie_milvus_queues::{Channel, Numbering, Queue, QueueConfig};
use eyrie_source::queue::{LogState, Probe, begin_channel, has_checkpoints, last_read_ms, list_used_channels, read_on};
use futures::future::join_all;

/// The channels above the highest used one that are searched for later collections. Milvus has 16 by default, and takes the
/// least used ones first.
const LATER_CHANNELS_MAX: u32 = 16;
/// How far the clock of rocksmq may be behind that of the backup.
const CLOCK_DIFFERENCE_MAX_MS: u64 = 3600 * 1000;

/// The rest of a queue. Its files are removed on drop.
#[derive(Debug)]
pub(crate) struct RescuedRows {
    /// The queue.
    pub(crate) from: QueueConfig,
    /// Whether the rescued rows follow the row log. Otherwise they begin at Milvus's checkpoints.
    pub(crate) follows_log: bool,
    pub(crate) folder: TemporaryRows,
    pub(crate) files: Vec<RowFile>,
    /// The time of the newest message in the queue, or an earlier one at which they must end.
    pub(crate) end: HybridTs,
    /// What could not be read.
    pub(crate) shortfall: Option<Shortfall>,
}

/// The logs of a Woodpecker service that a rescue has not read to their end.
#[derive(Debug)]
pub(crate) struct Shortfall {
    pub(crate) channels: Vec<String>,
    /// Of each, it has the writes that were acknowledged before this time.
    pub(crate) until_ms: UnixMillis,
    pub(crate) error: Error,
}

/// Why the read of a channel has ended before the channel.
enum Interruption {
    /// The queue does not have the next message.
    Gap,
    Failure(Error),
}

/// A queue, and the keys of the Milvus that wrote it.
pub(crate) struct Rescue<'a> {
    pub(crate) config: &'a QueueConfig,
    pub(crate) queue: Queue,
    pub(crate) positions: &'a LogPositions,
    /// The folder for temporary files.
    pub(crate) scratch: &'a Path,
}

impl Rescue<'_> {
    /// The messages after the mark of a row log. `None` if the queue does not have the last ones of that log.
    pub(crate) async fn read_after(&self, log: &RowMark) -> Result<Option<RescuedRows>> {
        let used = self.positions.channels(self.config.kind());
        let marks = log.channels.iter().filter(|mark| used.iter().any(|channel| channel.name == mark.name));
        let marks: Vec<ChannelMark> = marks.cloned().collect();
        let is_elsewhere =
            |mark: &ChannelMark| mark.queue.as_ref().is_some_and(|queue| queue != self.config.type_name());
        // a log that has read nothing fits every queue
        if marks.iter().all(|mark| mark.time.is_none()) || marks.iter().any(is_elsewhere) {
            return Ok(None);
        }
        // the last message of a channel may be a tick that is older than the write before it
        self.read(RowMark { channels: marks, newest_ms: log.newest_ms, ..RowMark::default() }, true).await
    }

    /// The messages after Milvus's checkpoints. `None` if the queue does not have those.
    pub(crate) async fn read_from_checkpoints(&self) -> Result<Option<RescuedRows>> {
        let kind = self.config.kind();
        let used = self.positions.channels(kind);
        if used.is_empty() || !has_checkpoints(&self.queue, kind, self.positions).await? {
            return Ok(None);
        }
        let channels = used.iter().map(|one| begin_channel(kind, &one.name, &one.checkpoints)).collect();
        self.read(RowMark { channels, ..RowMark::default() }, false).await
    }

    /// The time of the newest write that the queue has in any channel of this Milvus, whoever has written it.
    pub(crate) async fn find_newest_write(&self, since_ms: UnixMillis) -> Result<Option<HybridTs>> {
        let channels = [list_used_channels(self.positions, self.config.kind()), self.list_unused_channels()].concat();
        Ok(self.scan(&channels, since_ms).await?.0)
    }

    /// The rows that were inserted after this time in channels that the keys do not use, and so into later collections.
    pub(crate) async fn count_rows_of_later_collections(&self, since_ms: UnixMillis) -> Result<u64> {
        Ok(self.scan(&self.list_unused_channels(), since_ms).await?.1)
    }

    fn list_unused_channels(&self) -> Vec<Channel> {
        let kind = self.config.kind();
        // a topic would have to be read from its beginning
        if kind.is_broker() {
            return Vec::new();
        }

        let names = self.positions.list_unused_channels(|known| known.saturating_add(LATER_CHANNELS_MAX));
        let channels = names.iter().map(|name| Channel::of(self.positions, name));
        channels.filter(|channel| channel.log_id.is_some() || !kind.has_keys()).collect()
    }

    /// As [`scan_channel`], for all of these channels.
    async fn scan(&self, channels: &[Channel], since_ms: UnixMillis) -> Result<(Option<HybridTs>, u64)> {
        let mut newest = None::<HybridTs>;
        let mut rows = 0u64;
        let mut readers = self.queue.readers();
        for group in channels.chunks(readers.len()) {
            let mut scans = Vec::new();
            for (channel, reader) in group.iter().zip(&mut readers) {
                let probe = Probe { reader: &mut **reader, kind: self.config.kind(), channel: channel.clone() };
                scans.push(scan_channel(probe, since_ms));
            }
            for scanned in join_all(scans).await {
                let (time, count) = scanned?;
                newest = newest.max(time);
                rows = rows.saturating_add(count);
            }
        }
        Ok((newest, rows))
    }

    async fn read(&self, from: RowMark, follows_log: bool) -> Result<Option<RescuedRows>> {
        let folder = TemporaryRows::create(self.scratch)?;
        let start = RowLogStart {
            began_ms: UnixMillis::now(),
            from: Revision::default(),
            queue: self.config.type_name().into(),
            is_streaming: self.positions.is_streaming(),
            lacks_until_ms: None,
        };
        let mut log = LogState::new(start, from, self.config.kind());

        let mut files = Vec::new();
        let Some(interrupted) = self.read_channels(&mut log, &folder, &mut files).await? else { return Ok(None) };

        let has_only_gaps = interrupted.iter().all(|(_, cause)| matches!(cause, Interruption::Gap));
        let shortfall = match Shortfall::of(interrupted) {
            Some(_) if files.is_empty() && has_only_gaps => return Ok(None),
            Some(shortfall) if files.is_empty() => return Err(shortfall.error),
            shortfall => shortfall,
        };

        let last_read = log.mark.channels.iter().filter_map(|channel| channel.time).map(HybridTs);
        let end = last_read.fold(last_of(log.mark.newest_ms), HybridTs::max);
        let from = self.config.clone();
        Ok(Some(RescuedRows { from, follows_log, folder, files, end, shortfall }))
    }

    /// Reads the channels of a log to their ends, into `files` in `folder`. Returns the channels of a service that end
    /// early; `None` if any other has a gap.
    async fn read_channels(
        &self,
        log: &mut LogState,
        folder: &TemporaryRows,
        files: &mut Vec<RowFile>,
    ) -> Result<Option<Vec<(ChannelMark, Interruption)>>> {
        let channels: Vec<Channel> =
            log.mark.channels.iter().map(|mark| Channel::of(self.positions, &mark.name)).collect();
        let indexes: Vec<usize> = (0..channels.len()).collect();
        let mut readers = self.queue.readers();
        let mut interrupted: Vec<(ChannelMark, Interruption)> = Vec::new();

        for group in indexes.chunks(readers.len()) {
            let mut unread = group.to_vec();
            while !unread.is_empty() {
                let mut reads = Vec::new();
                for (index, reader) in group.iter().zip(&mut readers) {
                    if unread.contains(index) {
                        reads.push(read_on(&mut **reader, &channels[*index], &log.mark.channels[*index]));
                    }
                }
                let batches = join_all(reads).await;

                for (index, batch) in std::mem::take(&mut unread).into_iter().zip(batches) {
                    // each log of a service has its own servers, and a transaction is within one log
                    let is_served = *self.config == QueueConfig::Woodpecker && channels[index].later_servers.is_some();
                    let is_at_end = match batch {
                        Ok(Some(batch)) => log.take_batch(index, batch).map_err(|_| Interruption::Gap),
                        Ok(None) => Ok(true),
                        Err(error) => Err(Interruption::Failure(error.into())),
                    };
                    match is_at_end {
                        Ok(true) => {}
                        Ok(false) => unread.push(index),
                        Err(cause) if is_served => interrupted.push((log.mark.channels[index].clone(), cause)),
                        Err(Interruption::Gap) => return Ok(None),
                        Err(Interruption::Failure(error)) => return Err(error),
                    }
                    if log.pending_len() >= ROWS_PART_LEN {
                        store_part(log, folder, files).await?;
                    }
                }
            }
            store_part(log, folder, files).await?;
        }

        interrupted.sort_by(|(one, _), (other, _)| one.name.cmp(&other.name));
        Ok(Some(interrupted))
    }
}

impl Shortfall {
    /// Each channel comes with the mark of its last message that was read. `None` if there is no channel.
    fn of(interrupted: Vec<(ChannelMark, Interruption)>) -> Option<Self> {
        let until_ms = interrupted.iter().map(|(mark, _)| last_read_ms(mark)).min()?;
        let channels = interrupted.iter().map(|(mark, _)| mark.name.clone()).collect();

        let errors = interrupted.into_iter().map(|(mark, cause)| match cause {
            Interruption::Failure(error) => error,
            Interruption::Gap => {
                let cause = format!("neither the bucket nor a server has the next messages of {}", mark.name);
                Error::new(ErrorKind::SourceUnavailable, cause)
            }
        });
        // damage in one channel must not hide that another one may be readable later
        let error = errors.min_by_key(|error| error.kind == ErrorKind::SourceUnusable)?;
        Some(Self { channels, until_ms, error })
    }
}

/// Reads at least the messages from this time on. Returns the time of the newest write, and the rows of later inserts.
async fn scan_channel(mut probe: Probe<'_>, since_ms: UnixMillis) -> Result<(Option<HybridTs>, u64)> {
    let start = match probe.kind {
        // its IDs are times
        kind @ QueueKind::RocksMq => {
            let earlier = HybridTs::from_unix_ms(since_ms.since(UnixMillis(0)).saturating_sub(CLOCK_DIFFERENCE_MAX_MS));
            Numbering::new(kind).next_id(earlier, 0).to_vec()
        }
        kind @ (QueueKind::Kafka | QueueKind::Pulsar | QueueKind::Woodpecker) => kind.start().to_vec(),
    };

    let mut newest = None::<HybridTs>;
    let mut count = 0u64;
    let visit = |message: &LogMessage<'_>| {
        if message.body != Body::Tick {
            newest = newest.max(Some(message.time));
        }
        if let (Body::Insert(rows), true) = (message.body, message.time > last_of(since_ms)) {
            count = count.saturating_add(rows.count);
        }
        false
    };
    probe.search(&start, visit).await?;
    Ok((newest, count))
}

async fn store_part(log: &mut LogState, folder: &TemporaryRows, files: &mut Vec<RowFile>) -> Result<()> {
    if let Some(part) = log.cut() {
        files.push(folder.write(part).await?);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(name: &str, read_ms: Option<u64>) -> ChannelMark {
        let time = read_ms.map(|read_ms| HybridTs::from_unix_ms(read_ms).0);
        ChannelMark { time, since_ms: UnixMillis(50), ..begin_channel(QueueKind::Woodpecker, name, &[]) }
    }

    #[test]
    fn a_partial_rescue_is_complete_only_up_to_its_shortest_channel() {
        let until = |times: &[Option<u64>]| {
            let interrupted = times.iter().map(|time| (mark("a", *time), Interruption::Gap)).collect();
            Shortfall::of(interrupted).map(|shortfall| shortfall.until_ms)
        };
        assert_eq!(until(&[]), None);
        assert_eq!(until(&[Some(900), Some(700)]), Some(UnixMillis(700)));
        assert_eq!(until(&[Some(900), None]), Some(UnixMillis(50)));
    }

    #[test]
    fn damage_in_one_channel_does_not_hide_that_another_is_unreachable() {
        let fail = |name, kind| (mark(name, None), Interruption::Failure(Error::new(kind, "failed")));
        let interrupted = vec![fail("a", ErrorKind::SourceUnusable), fail("b", ErrorKind::SourceUnavailable)];

        let shortfall = Shortfall::of(interrupted).unwrap();
        assert_eq!(shortfall.channels, ["a", "b"]);
        assert_eq!(shortfall.error.kind, ErrorKind::SourceUnavailable);
    }
}
