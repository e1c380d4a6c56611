//! Follows channels that were emptied under a running streaming service, which writes nothing to an idle channel.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::time::Instant;

use eyrie_archive::rows::{last_of, millis_of};
use eyrie_catalog::UnixMillis;
use eyrie_catalog::record::ChannelMark;
use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::wal::{Body, LogMessage};
use eyrie_milvus_queues::{Message, compare_ids};

use super::{Failure, Follower};
use crate::limits::ROWS_SEARCH_PAUSE_FACTOR;

impl Follower {
    /// A channel's oldest message; `None` if the channel is empty.
    pub(super) async fn read_oldest(&mut self, name: &str, kind: QueueKind) -> Result<Option<Message>, Failure> {
        let probe = self.probe(name, kind)?;
        Ok(probe.reader.read(&probe.channel, kind.start(), 1).await?.messages.into_iter().next())
    }

    /// Begins the `empty` channels at the start of the queue, if one of the `others` shows that the queue is Milvus's.
    pub(super) async fn begin_empty_channels(
        &mut self,
        empty: &mut [(ChannelMark, QueueKind)],
        others: &[(ChannelMark, QueueKind)],
    ) -> Result<(), Failure> {
        let Some((newest, kind)) = empty.iter().max_by_key(|(mark, _)| self.find_last_use(mark)).cloned() else {
            return Ok(());
        };
        let found_empty_ms = UnixMillis::now();

        // A foreign queue has no such write, and a copy that has one would have the messages of the empty channels too.
        let last_use = self.find_last_use(&newest);
        let Some(written) = self.find_own_write(others, last_use).await? else {
            return Err(self.lacks_checkpoint(&newest, kind));
        };

        for (mark, kind) in empty {
            let channel = self.positions.as_ref().and_then(|positions| positions.channel(&mark.name));
            if let Some(channel) = channel {
                self.earlier.lost_ids.extend(channel.known_positions().map(|(_, id)| (mark.name.clone(), id.clone())));
            }
            mark.id = kind.start().to_vec();
            mark.since_ms = found_empty_ms.max(UnixMillis(millis_of(written).max(mark.since_ms).0 + 1));
        }
        Ok(())
    }

    /// Whether a checkpoint still names a message from before the log's gap. In an idle channel, only its time advances.
    pub(super) async fn is_before_emptying(
        &mut self,
        name: &str,
        kind: QueueKind,
        checkpoint: &(HybridTs, Vec<u8>),
    ) -> Result<bool, Failure> {
        let follows_gap =
            self.log.as_ref().is_some_and(|log| log.start.is_streaming && log.start.lacks_until_ms.is_some());
        let is_lost =
            self.earlier.lost_ids.iter().any(|(channel, id)| {
                channel == name && compare_ids(kind, &checkpoint.1, id).is_some_and(Ordering::is_le)
            });
        Ok(follows_gap
            && is_lost
            && self.read_oldest(name, kind).await?.is_none_or(|oldest| checkpoint.0 < oldest.decode().time))
    }

    /// A time at which a channel had messages; zero if the last log has found it empty already.
    fn find_last_use(&self, channel: &ChannelMark) -> HybridTs {
        let end = self.earlier.last.iter().find(|end| end.name == channel.name && end.queue == channel.queue);
        let was_emptied = self.earlier.lost_ids.iter().any(|(name, _)| *name == channel.name);
        match end.map(|end| end.time) {
            Some(Some(time)) => HybridTs(time),
            Some(None) if was_emptied => HybridTs(0),
            _ => last_of(channel.since_ms),
        }
    }

    /// The time of a later insert or delete in a collection of this Milvus.
    async fn find_own_write(
        &mut self,
        channels: &[(ChannelMark, QueueKind)],
        after: HybridTs,
    ) -> Result<Option<HybridTs>, Failure> {
        let Some(positions) = &self.positions else { return Ok(None) };
        let own: BTreeSet<_> = positions.keys.shards.iter().map(|shard| shard.collection).collect();
        let is_wanted = |message: &LogMessage<'_>| {
            message.time > after
                && matches!(&message.body, Body::Insert(rows) | Body::Delete(rows) if own.contains(&rows.path.collection))
        };

        // the flushed part of a channel may be long, so it comes last
        let began = Instant::now();
        for is_from_start in [false, true] {
            for (mark, kind) in channels {
                let from = if is_from_start { kind.start() } else { &mark.id[..] };
                if let Some(write) = self.probe(&mark.name, *kind)?.search(from, is_wanted).await? {
                    return Ok(Some(write.decode().time));
                }
            }
        }
        tokio::time::sleep(began.elapsed() * ROWS_SEARCH_PAUSE_FACTOR).await;
        Ok(None)
    }
}
