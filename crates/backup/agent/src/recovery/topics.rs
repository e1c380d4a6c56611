//! Deletes Milvus's topics on a broker, once it has read in them that the archive has all their writes.

use std::time::{Duration, Instant};

use async_recursion::async_recursion as boxed;
use eyrie_archive::rows::millis_of;
use eyrie_archive::{Error, Result};
use eyrie_catalog::record::RowMark;
use eyrie_catalog::{Catalog, Timeline, TimelineId};
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::wal::{Body, LogMessage};
use eyrie_milvus_queues::{Channel, Message, Queue, QueueConfig};
use eyrie_object_storage::progress::Reporter;
use eyrie_source::limits::ROWS_BATCH_LEN;
use eyrie_text::plural;

use crate::limits::{RECOVERY_CALL_LIMIT, RECOVERY_POLL};

/// What follows the prefix in the names of the topics that have rows, before their number.
const ROW_TOPIC: &str = "-rootcoord-dml_";
/// Like `ROW_TOPIC`, for those in which Milvus 2.2 repeats deletes.
const DELTA_TOPIC: &str = "-rootcoord-delta_";
/// The endings of the others, which have only ticks and copies.
const OTHER_TOPICS: [&str; 4] =
    ["-datacoord-timetick-channel", "-replicate-msg", "-rootcoord-timetick", "-rootcoord-statistics"];

/// The topics of one Milvus, which is stopped.
pub(super) struct Topics<'a> {
    pub(super) config: &'a QueueConfig,
    pub(super) prefix: &'a str,
    /// The end of the row log that has their writes. Without one, they must have none.
    pub(super) archived: Option<&'a RowMark>,
    /// Whether the restore is meant to have the newest of these writes.
    pub(super) is_newest: bool,
}

impl Topics<'_> {
    /// Returns why they were not deleted, if they were not. `limit` is the time in which the broker must respond.
    #[boxed(?Send)]
    pub(super) async fn clear(&self, limit: Duration, reporter: &Reporter) -> Option<String> {
        match self.delete_if_archived(limit, reporter).await {
            Ok(obstacle) => obstacle,
            Err(error) => Some(format!("this command cannot delete the topics: {}", error.cause)),
        }
    }

    /// Whether some have messages, and [`Self::clear`] would delete them now.
    #[boxed(?Send)]
    pub(super) async fn can_be_cleared(&self) -> bool {
        let survey = async {
            let queue = Queue::new(self.config, None)?;
            let Ok(names) = self.survey(&queue).await? else { return Ok(false) };
            let channels: Vec<Channel> = names.into_iter().map(|name| Channel::new(name, None)).collect();
            Ok::<_, Error>(!queue.is_empty(&channels).await?)
        };
        survey.await.unwrap_or(false)
    }

    async fn delete_if_archived(&self, limit: Duration, reporter: &Reporter) -> Result<Option<String>> {
        let queue = Queue::new(self.config, None)?;
        // the broker may have just been started
        let began = Instant::now();
        while queue.check_reachable().await.is_err() && began.elapsed() < limit.min(RECOVERY_CALL_LIMIT) {
            tokio::time::sleep(RECOVERY_POLL).await;
        }

        let names = match self.survey(&queue).await? {
            Ok(names) => names,
            Err(obstacle) => return Ok(Some(obstacle)),
        };
        queue.delete_topics(&names).await?;
        reporter.info(format!("deleted {} of {}", plural(names.len() as u64, "topic"), self.config));
        Ok(None)
    }

    /// The topics' names, or why they must stay.
    async fn survey(&self, queue: &Queue) -> Result<Result<Vec<String>, String>> {
        let mut names = queue.list_topics().await?;
        names.retain(|name| self.is_own(name));
        // a restore ends at the last time tick
        let unfinished = self.archived.filter(|log| self.is_newest && log.newest_ms > log.complete_ms);
        if let Some(log) = unfinished
            && !names.is_empty()
        {
            return Ok(Err(format!(
                "the queue contains writes after {} that the archive cannot restore",
                log.complete_ms
            )));
        }

        for name in names.iter().filter(|name| self.has_number(name, ROW_TOPIC)) {
            if let Some(time) = self.find_unarchived_write(queue, name).await? {
                return Ok(Err(format!(
                    "the topic {name} contains a write from {} that may not be in the archive",
                    millis_of(time)
                )));
            }
        }
        Ok(Ok(names))
    }

    /// The prefix alone may also begin that of another Milvus.
    fn is_own(&self, name: &str) -> bool {
        [ROW_TOPIC, DELTA_TOPIC].iter().any(|kind| self.has_number(name, kind))
            || name.strip_prefix(self.prefix).is_some_and(|rest| OTHER_TOPICS.contains(&rest))
    }

    fn has_number(&self, name: &str, kind: &str) -> bool {
        let number = name.strip_prefix(self.prefix).and_then(|rest| rest.strip_prefix(kind));
        number.is_some_and(|number| number.parse::<u32>().is_ok())
    }

    /// If the topic has the last message of the row log, every later write counts. Otherwise their times decide.
    async fn find_unarchived_write(&self, queue: &Queue, name: &str) -> Result<Option<HybridTs>> {
        let mut reader = queue.reader();
        let channel = Channel::new(name.to_owned(), None);
        let decode_time = |message: &Message| LogMessage::decode(&message.properties, &message.payload).time;
        let mut mark = self.archived.and_then(|log| log.channels.iter().find(|mark| mark.name == name));
        if let Some(known) = mark {
            let first = reader.read(&channel, &known.id, 1).await?.messages.into_iter().next();
            mark = mark.filter(|_| {
                first.is_some_and(|first| first.id == known.id && Some(decode_time(&first).0) == known.time)
            });
        }
        let is_unarchived =
            |time: HybridTs| mark.is_some() || self.archived.is_none_or(|log| millis_of(time) >= log.complete_ms);

        let mut from = mark.map_or_else(|| self.config.kind().start().to_vec(), |mark| mark.id.clone());
        let mut is_first_new = mark.is_none();
        loop {
            let batch = reader.read(&channel, &from, ROWS_BATCH_LEN).await?;
            let new = batch.messages.iter().filter(|message| is_first_new || message.id != from);
            if let Some(time) = new.filter_map(find_write).find(|time| is_unarchived(*time)) {
                return Ok(Some(time));
            }
            match batch.messages.last().filter(|_| !batch.is_at_end) {
                Some(last) => (from, is_first_new) = (last.id.to_vec(), false),
                None => return Ok(None),
            }
        }
    }
}

/// The end of the row log that has the writes in Milvus's queue, when a point of this timeline is restored. That is the
/// log of the current timeline only if Milvus has gone on there with the same collections, and not on an emptied store.
pub(super) fn find_archived_end(catalog: &Catalog, restored: TimelineId) -> Option<&RowMark> {
    let restored = catalog.timelines().find(|line| line.id == restored)?;
    let current = catalog.current();
    let list_ids =
        |line: &Timeline| -> Vec<i64> { line.all_summaries().flat_map(|summary| summary.ids.clone()).collect() };
    let known = list_ids(restored);
    let line = if list_ids(current).iter().any(|id| known.contains(id)) { current } else { restored };
    line.rows.logs.last().map(|log| &log.mark)
}

/// The time of a message that may change rows.
fn find_write(message: &Message) -> Option<HybridTs> {
    let decoded = LogMessage::decode(&message.properties, &message.payload);
    match decoded.body {
        Body::Insert(_) | Body::Delete(_) | Body::Commit | Body::Unknown => Some(decoded.time),
        // its time is not known, so it counts as the newest
        Body::Unreadable if !message.payload.is_empty() => {
            Some(HybridTs::from_unix_ms(eyrie_basics::UnixMillis::now().unsigned()))
        }
        Body::Tick | Body::NewSegment(_) | Body::Begin | Body::Rollback | Body::Other | Body::Unreadable => None,
    }
}
