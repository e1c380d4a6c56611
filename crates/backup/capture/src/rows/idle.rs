//! Keeps the idle channels of a Woodpecker in the bucket cheap, without claiming more than their reads show.
//!
//! One request shows that a log has no next block. But a deleted log has none either, so such a round counts only if a
//! second request *confirms* that each of these logs still has its last block.

use std::time::{Duration, Instant};

use super::{Failure, Follower};
use crate::limits::{
    ROWS_BUCKET_IDLE_READ_EVERY, ROWS_BUCKET_MIXED_READ_EVERY, ROWS_BUCKET_READ_EVERY, ROWS_CHANNELS_AT_ONCE,
};

/// What the reads of a round have found.
#[derive(Debug, Default)]
pub(super) struct Activity {
    /// The indexes of the channels in which only the next block was looked for.
    pub(super) idle: Vec<usize>,
    /// Whether a channel had a new message.
    pub(super) has_messages: bool,
}

impl Activity {
    /// The time until the next round, so that an idle channel takes less than one request a second.
    pub(super) fn choose_interval(&self) -> Duration {
        match (self.idle.is_empty(), self.has_messages) {
            (true, true) => ROWS_BUCKET_READ_EVERY,
            (false, true) => ROWS_BUCKET_MIXED_READ_EVERY,
            (_, false) => ROWS_BUCKET_IDLE_READ_EVERY,
        }
    }
}

impl Follower {
    /// Confirms the idle channels of this round, if a new mark is needed. Returns whether the round may count.
    pub(super) async fn confirm_idle_channels(&mut self) -> Result<bool, Failure> {
        if !self.activity.idle.is_empty() && !self.is_mark_due() {
            return Ok(false);
        }

        let mut doubtful = Vec::new();
        for group in self.activity.idle.clone().chunks(ROWS_CHANNELS_AT_ONCE) {
            doubtful.extend(self.list_changed_logs(group).await?);
        }
        // compaction also removes blocks, and only a read tells that from a loss
        self.read_to_end(&doubtful, None).await?;
        self.confirmed_at = Instant::now();
        Ok(true)
    }

    fn is_mark_due(&self) -> bool {
        let Some(log) = &self.log else { return false };
        let is_awaited = *self.links.awaited_ms.borrow() > log.mark.until_ms;
        let has_new_needs = self.links.followed.borrow().needs != log.mark.needs;
        let is_old = self.confirmed_at.elapsed() + self.interval / 2 >= self.idle_mark_every;
        self.activity.has_messages || is_awaited || has_new_needs || is_old
    }

    /// The channels whose logs no longer have the block that was read last.
    async fn list_changed_logs(&mut self, indexes: &[usize]) -> Result<Vec<usize>, Failure> {
        let mut checks = Vec::new();
        for (mark, kind) in self.list_marks(indexes) {
            let channel = self.channel(&mark.name);
            let mut reader = self.take_reader(&mark.name, kind)?;
            checks.push(async move { (reader.confirm_idle(&channel).await, mark.name, kind, reader) });
        }

        let mut changed = Vec::new();
        for (index, (is_confirmed, name, kind, reader)) in indexes.iter().zip(futures::future::join_all(checks).await) {
            self.keep_reader(&name, kind, reader);
            changed.extend((!is_confirmed?).then_some(*index));
        }
        Ok(changed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::ROWS_IDLE_MARK_EVERY;

    #[test]
    fn an_idle_channel_takes_less_than_one_request_a_second() {
        let beside_writes = Activity { idle: vec![0], has_messages: true }.choose_interval();
        assert!(beside_writes > Duration::from_secs(2) && beside_writes < Duration::from_millis(2500));

        let alone = Activity { idle: vec![0], has_messages: false }.choose_interval();
        let rounds = (1..).find(|rounds| alone * *rounds + alone / 2 >= ROWS_IDLE_MARK_EVERY).unwrap();
        assert!(alone * rounds > Duration::from_secs(u64::from(rounds) + 1));
    }
}
