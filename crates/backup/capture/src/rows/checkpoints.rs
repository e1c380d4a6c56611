//! Compares Milvus's checkpoints with what the follower has read. A queue that lacks one is not the one that Milvus writes to.

use std::cmp::Ordering;

use eyrie_archive::rows::millis_of;
use eyrie_catalog::UnixMillis;
use eyrie_catalog::record::ChannelMark;
use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::wal::PhysicalChannel;
use eyrie_milvus_queues::compare_ids;
use eyrie_source::queue::last_read_ms;

use super::switch::describe_unknown_queue;
use super::{Failure, Follower};

/// How long a write to another queue can go unnoticed: Milvus saves a checkpoint within 10 s, and that is read within 30 s.
const UNNOTICED_MAX_MS: i64 = 90_000;

impl Follower {
    /// Checks all channels, which were read to their end after the checkpoints.
    pub(super) async fn check_checkpoints(&mut self) -> Result<(), Failure> {
        let (Some(log), Some(positions)) = (&self.log, &self.positions) else { return Ok(()) };
        let mut unreadable = positions.keys.unreadable_key().map(|key| format!("the value of Milvus's key {key}"));

        let mut unchecked = Vec::new();
        for mark in &log.mark.channels {
            let Some(channel) = positions.channel(&mark.name) else { continue };
            let kind = log.kind_of(mark);
            if channel.is_switching {
                return Err(Failure::switching(channel));
            }
            if let Some(other) = channel.queue.filter(|named| named.kind != Some(kind)) {
                self.withdraw_claims(last_read_ms(mark));
                return Err(describe_other_queue(kind, other.kind));
            }

            let Some(newest) = find_newest_position(kind, channel) else {
                unreadable = Some(format!("Milvus's checkpoint of {} as a position in {}", mark.name, kind.setting()));
                continue;
            };
            // this log says that it lacks the messages at such a checkpoint
            let is_in_gap = log.start.lacks_until_ms.is_some() && millis_of(newest.0) < mark.since_ms;
            let is_in_lost_end = self.earlier.continued_at.get(&mark.name).is_some_and(|time| newest.0 < *time);
            if !is_in_gap && !is_in_lost_end && self.checked.get(&mark.name) != Some(&newest.1) {
                unchecked.push((mark.clone(), kind, newest.clone()));
            }
        }

        for (mark, kind, checkpoint) in unchecked {
            if let Some(fault) = self.find_fault(&mark, kind, &checkpoint).await?
                && !self.is_before_emptying(&mark.name, kind, &checkpoint).await?
            {
                self.withdraw_claims(last_read_ms(&mark));
                return Err(self.not_the_queue(kind, &format!("{fault} Milvus's checkpoint of {}", mark.name)));
            }
            self.checked.insert(mark.name, checkpoint.1);
        }

        let Some(what) = unreadable else { return Ok(()) };
        Err(Failure::Unproven(format!(
            "the backup cannot read {what}. The backup still copies the queue, but cannot confirm that the copy has \
             all writes. Check that `milvus.queue` points to the queue of this Milvus. If the setting is correct, \
             upgrade Eyrie"
        )))
    }

    async fn find_fault(
        &mut self,
        mark: &ChannelMark,
        kind: QueueKind,
        checkpoint: &(HybridTs, Vec<u8>),
    ) -> Result<Option<&'static str>, Failure> {
        if compare_ids(kind, &checkpoint.1, &mark.id).is_none_or(Ordering::is_gt) {
            return Ok(Some("ends before"));
        }

        let recalled = self.log.as_ref().and_then(|log| log.recall(&mark.name, &checkpoint.1));
        if recalled.is_some_and(|message| message.fits(checkpoint.0)) {
            return Ok(None);
        }

        // The log has read on without a gap, so it has what retention has dropped since.
        let mut probe = self.probe(&mark.name, kind)?;
        let is_known =
            probe.has_checkpoint(checkpoint).await? || probe.find_oldest_after(&checkpoint.1).await?.is_some();
        Ok((!is_known).then_some("lacks the message at"))
    }

    /// The rounds that found a channel silent since this time have proved nothing. Before 2.6, ticks prove each round.
    pub(super) fn withdraw_claims(&mut self, silent_ms: UnixMillis) {
        if self.reported.is_none()
            && let Some(log) = self.log.as_mut().filter(|log| log.start.is_streaming)
        {
            log.withdraw_after(silent_ms.max(UnixMillis(log.mark.until_ms.0 - UNNOTICED_MAX_MS)));
        }
    }
}

/// Since when the channel with the oldest last message is silent.
pub(super) fn find_longest_silence(marks: &[ChannelMark]) -> Option<UnixMillis> {
    marks.iter().map(last_read_ms).min()
}

/// `None` if any position is not one of this kind of queue.
fn find_newest_position(kind: QueueKind, channel: &PhysicalChannel) -> Option<&(HybridTs, Vec<u8>)> {
    if channel.has_unreadable_progress {
        return None;
    }
    let first = channel.known_positions().next()?;
    channel.known_positions().try_fold(first, |newest, position| {
        Some(if compare_ids(kind, &position.1, &newest.1)?.is_ge() { position } else { newest })
    })
}

fn describe_other_queue(read: QueueKind, used: Option<QueueKind>) -> Failure {
    let Some(used) = used else { return describe_unknown_queue().into() };
    Failure::Lost(format!(
        "Milvus's checkpoints are in {}, but the {} that the backup has read shows no switch to that queue",
        used.setting(),
        read.setting()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_silent_channel_has_the_oldest_last_message_or_beginning() {
        let mark = |name: &str, since_ms, last_ms: Option<u64>| ChannelMark {
            name: name.to_owned(),
            since_ms: UnixMillis(since_ms),
            id: Vec::new(),
            time: last_ms.map(|last_ms| HybridTs::from_unix_ms(last_ms).0),
            complete_ms: UnixMillis(0),
            queue: None,
        };
        let marks = [mark("busy", 10, Some(900)), mark("quiet", 20, Some(500)), mark("empty", 400, None)];
        assert_eq!(find_longest_silence(&marks[..2]), Some(UnixMillis(500)));
        assert_eq!(find_longest_silence(&marks), Some(UnixMillis(400)));
    }
}
