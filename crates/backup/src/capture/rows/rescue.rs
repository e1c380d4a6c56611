//! Reads the messages that a queue has and the archive lacks, into temporary files of the row log's format.

use std::path::Path;

use eyrie_archive::record::{ChannelMark, RowFile, RowLogStart, RowMark};
use eyrie_archive::{Revision, TimelineId, UnixMillis};
use eyrie_message_queue::{Channel, Queue, QueueConfig};
use eyrie_milvus::ids::HybridTs;
use eyrie_milvus::wal::{Body, LogMessage, LogPositions};
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl};
use eyrie_object_storage::crypto::Recipients;

use super::state::{LogState, begin_channel};
use crate::Result;
use crate::limits::{ROWS_BATCH_LEN, ROWS_PART_LEN};
use crate::repository::rows::{self, last_of};
use crate::scratch::Scratch;

/// The rest of a queue. Its files are removed on drop.
#[derive(Debug)]
pub(crate) struct RescuedRows {
    /// The queue.
    pub(crate) from: QueueConfig,
    /// Whether they follow the row log. Otherwise they begin at Milvus's checkpoints.
    pub(crate) follows_log: bool,
    pub(crate) bucket: Bucket,
    pub(crate) files: Vec<RowFile>,
    /// The time of the newest message in the queue, or an earlier one at which they must end.
    pub(crate) end: HybridTs,
    _folder: Scratch,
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
        // a log that has read nothing fits every queue
        if marks.iter().all(|mark| mark.time.is_none()) {
            return Ok(None);
        }
        // the last message of a channel may be a tick that is older than the write before it
        self.read(RowMark { channels: marks, newest_ms: log.newest_ms, ..RowMark::default() }, true).await
    }

    /// The messages after Milvus's checkpoints. `None` if the queue does not have those.
    pub(crate) async fn read_from_checkpoints(&self) -> Result<Option<RescuedRows>> {
        let kind = self.config.kind();
        let used = self.positions.channels(kind);
        if used.is_empty() || !super::has_checkpoints(&self.queue, kind, self.positions).await? {
            return Ok(None);
        }
        let channels = used.iter().map(|one| begin_channel(kind, &one.name, &one.checkpoints)).collect();
        self.read(RowMark { channels, ..RowMark::default() }, false).await
    }

    /// The time of the newest write that the queue has in these channels, whoever has written it.
    pub(crate) async fn find_newest_write(&self) -> Result<Option<HybridTs>> {
        let (kind, mut reader, mut newest) = (self.config.kind(), self.queue.reader(), None);
        for used in self.positions.channels(kind) {
            let (channel, mut from) = (Channel { name: used.name, log_id: used.log_id }, kind.start().to_vec());
            loop {
                let batch = reader.read(&channel, &from, ROWS_BATCH_LEN).await?;
                let decoded = batch.messages.iter().map(|one| LogMessage::decode(&one.properties, &one.payload));
                newest = newest.max(decoded.filter(|one| one.body != Body::Tick).map(|one| one.time).max());
                match batch.messages.last().filter(|_| !batch.is_at_end) {
                    Some(last) => from = last.id.to_vec(),
                    None => break,
                }
            }
        }
        Ok(newest)
    }

    async fn read(&self, from: RowMark, follows_log: bool) -> Result<Option<RescuedRows>> {
        let folder = Scratch::make(self.scratch, "eyrie-rescue-")?;
        let bucket = Bucket::open(&BucketConfig::new(BucketUrl::File(folder.path().to_owned())))?;
        let start = RowLogStart {
            began_ms: UnixMillis::now(),
            from: Revision::default(),
            queue: self.config.type_name().into(),
            is_streaming: self.positions.is_streaming(),
            lacks_until_ms: None,
        };
        let mut log = LogState::new(start, from, self.config.kind());

        let (mut reader, mut files) = (self.queue.reader(), Vec::new());
        for index in 0..log.mark.channels.len() {
            let name = log.mark.channels[index].name.clone();
            let channel = Channel { log_id: self.positions.log_id(&name), name };
            loop {
                let batch = reader.read(&channel, &log.mark.channels[index].id, ROWS_BATCH_LEN).await?;
                if log.take(index, batch.messages).is_err() {
                    return Ok(None);
                }
                if (batch.is_at_end || log.pending_len() >= ROWS_PART_LEN)
                    && let Some(part) = log.cut()
                {
                    files.push(rows::write(&bucket, &Recipients::default(), TimelineId(1), part).await?);
                }
                if batch.is_at_end {
                    break;
                }
            }
        }

        let last_read = log.mark.channels.iter().filter_map(|channel| channel.time).map(HybridTs);
        let end = last_read.fold(last_of(log.mark.newest_ms), HybridTs::max);
        Ok(Some(RescuedRows { from: self.config.clone(), follows_log, bucket, files, end, _folder: folder }))
    }
}
