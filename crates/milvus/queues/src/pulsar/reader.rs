//! Reads topics, and proves that no message was skipped.
//!
//! Within a ledger, the numbers of the entries prove it. Any other step must show again in a new subscription: Pulsar
//! deletes the oldest ledgers first, so nothing after a message that is still there can be missing.

use std::collections::HashMap;

use async_trait::async_trait;

use super::entry::Delivery;
use super::subscription::Subscription;
use super::{Position, PulsarConfig};
use crate::batch::BatchBuilder;
use crate::{Batch, Channel, Error, ErrorKind, QueueReader, Result};

pub(super) struct Reader {
    config: PulsarConfig,
    /// By channel. A failed or canceled read drops its own.
    cursors: HashMap<String, Cursor>,
}

struct Cursor {
    subscription: Subscription,
    /// The last message that a read has returned.
    last: Option<Delivery>,
}

#[async_trait]
impl QueueReader for Reader {
    async fn read(&mut self, channel: &Channel, from: &[u8], max_bytes: usize) -> Result<Batch> {
        let from = Position::from_id(from)?;
        let is_at_from = |cursor: &Cursor| cursor.last.as_ref().is_some_and(|last| last.position == from);
        if let Some(cursor) = self.cursors.remove(&channel.name).filter(is_at_from) {
            match self.read_on(&channel.name, cursor, from, max_bytes).await {
                // The broker may have closed an idle connection, or the topic may have another owner.
                Err(error) if error.kind == ErrorKind::Unavailable => {}
                result => return result,
            }
        }

        match Subscription::open(&self.config, &channel.name, from).await? {
            Some(subscription) => {
                self.read_on(&channel.name, Cursor { subscription, last: None }, from, max_bytes).await
            }
            None => Ok(BatchBuilder::new(from.id(), max_bytes).finish_at_end()),
        }
    }
}

impl Reader {
    pub(super) fn new(config: &PulsarConfig) -> Self {
        Self { config: config.clone(), cursors: HashMap::new() }
    }

    async fn read_on(&mut self, channel: &str, mut cursor: Cursor, from: Position, max_bytes: usize) -> Result<Batch> {
        let mut batch = BatchBuilder::new(from.id(), max_bytes);
        if let Some(last) = &cursor.last {
            batch.push(last.message.clone());
        }
        cursor.subscription.request_end().await?;

        let batch = loop {
            if batch.is_full() {
                break batch.finish_early();
            }
            let Some(next) = cursor.subscription.next().await? else {
                cursor.check_end()?;
                break batch.finish_at_end();
            };

            match cursor.last.as_ref().map(|last| last.position) {
                None if next.position < from => continue,
                None if !from.is_message() && !next.is_first_sent => batch.note_lost_beginning(),
                Some(last) if !is_next(&self.config, channel, last, next.position).await? && !batch.try_skip_gap() => {
                    return Ok(batch.finish_early());
                }
                None | Some(_) => {}
            }
            batch.push(next.message.clone());
            cursor.last = Some(next);
        };

        self.cursors.insert(channel.to_owned(), cursor);
        Ok(batch)
    }
}

impl Cursor {
    /// A topic that has lost all its messages has no end, and may have had later ones than those that were read.
    fn check_end(&self) -> Result<()> {
        if self.last.is_some() && self.subscription.end().is_some_and(|end| !end.is_message()) {
            return Err(Error::unavailable(format!("{} has lost its messages", self.subscription.topic)));
        }
        Ok(())
    }
}

/// Whether it is certain that `next` follows `last`.
async fn is_next(config: &PulsarConfig, channel: &str, last: Position, next: Position) -> Result<bool> {
    if next.adjoins(last) {
        return Ok(true);
    }
    let Some(mut subscription) = Subscription::open(config, channel, last).await? else { return Ok(false) };
    subscription.request_end().await?;

    let mut has_last = false;
    while let Some(Delivery { position, .. }) = subscription.next().await? {
        if position <= last {
            has_last = position == last;
        } else if has_last && position != next {
            // a time to live also moves subscriptions, and a new one gets what the retention has kept
            return Err(Error::unavailable(format!("{} has skipped messages that it still has", subscription.topic)));
        } else {
            return Ok(has_last);
        }
    }
    Ok(false)
}
