//! Collects messages for the next part of the row log, and counts their rows. Pure.

use std::collections::BTreeMap;

use eyrie_archive::rows::{Part, RowCount, encode_message, millis_of};
use eyrie_catalog::UnixMillis;
use eyrie_milvus_formats::ids::{CollectionId, HybridTs};
use eyrie_milvus_formats::wal::{Body, Request};
use eyrie_milvus_queues::Message;

#[derive(Debug, Default)]
pub(super) struct PartBuilder {
    content: Vec<u8>,
    oldest_ms: Option<UnixMillis>,
    /// The inserted and the deleted rows of each request.
    requests: BTreeMap<(CollectionId, HybridTs), (u64, u64)>,
}

impl PartBuilder {
    pub(super) fn len(&self) -> usize {
        self.content.len()
    }

    /// Adds a message that a restore needs.
    pub(super) fn add(&mut self, channel: &str, message: &Message, time: HybridTs) {
        encode_message(&mut self.content, channel, time, message);
        let at_ms = millis_of(time);
        self.oldest_ms = Some(self.oldest_ms.map_or(at_ms, |oldest| oldest.min(at_ms)));
    }

    /// Counts the rows of a request whose last message is added.
    pub(super) fn count(&mut self, request: &Request<Body>) {
        for body in &request.messages {
            let (Body::Insert(rows) | Body::Delete(rows)) = body else { continue };
            let (inserted, deleted) = self.requests.entry((rows.path.collection, request.time)).or_default();
            let total = if matches!(body, Body::Insert(_)) { inserted } else { deleted };
            *total = total.saturating_add(rows.count);
        }
    }

    /// Counts a message that may change rows in a way that this release does not understand.
    pub(super) fn count_unknown(&mut self, time: HybridTs) {
        self.requests.entry((RowCount::NOT_UNDERSTOOD, time)).or_default().0 += 1;
    }

    /// Adds a message that only precedes those, such as a time tick.
    pub(super) fn add_context(&mut self, channel: &str, message: &Message) {
        encode_message(&mut self.content, channel, message.decode().time, message);
    }

    /// The part; `None` without messages.
    pub(super) fn finish(self, number: u64, before_ms: UnixMillis, newest_ms: UnixMillis) -> Option<Part> {
        let mut counts: Vec<RowCount> = Vec::new();
        for ((collection, time), (inserted, deleted)) in self.requests {
            let upserted = inserted.min(deleted);
            let inserted = inserted - upserted;
            let deleted = deleted - upserted;
            let at_ms = millis_of(time);
            let count = RowCount { part: number, at_ms, collection, inserted, deleted, upserted };
            match counts.last_mut() {
                Some(last) if last.collection == collection && last.at_ms.0 / 1000 == at_ms.0 / 1000 => {
                    last.add_rows(count)
                }
                _ => counts.push(count),
            }
        }
        Some(Part { number, oldest_ms: self.oldest_ms?, before_ms, newest_ms, counts, content: self.content })
    }
}
