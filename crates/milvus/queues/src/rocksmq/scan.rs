//! Selects the messages of one read from keys that are offered in ascending order.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::rocksdb::Deletion;
use super::{decode_message, parse_key};
use crate::batch::BatchBuilder;
use crate::message::encode_number;

/// IDs are hybrid timestamps, which have 18 digits from 1982 to 2090. Only these sort as text like as numbers.
const SORTABLE_ID_MIN: i64 = 10_i64.pow(17);

pub(super) struct Scan {
    pub(super) topic: String,
    pub(super) next_id: i64,
    /// The topic's keys from the requested one on, without those that are deleted at their start.
    pub(super) keys: Range<Vec<u8>>,
    /// The deletions that reach into `keys`.
    deletions: Vec<Deletion>,
    previous_key: Vec<u8>,
    pub(super) batch: BatchBuilder,
}

impl Scan {
    pub(super) fn new(topic: &str, from: i64, max_bytes: usize) -> Self {
        let start = format!("{topic}/{}", if from < SORTABLE_ID_MIN { 0 } else { from });
        Self {
            topic: topic.to_owned(),
            next_id: from,
            // A colon follows the digits.
            keys: start.into_bytes()..format!("{topic}/:").into_bytes(),
            deletions: Vec::new(),
            previous_key: Vec::new(),
            batch: BatchBuilder::new(encode_number(from), max_bytes),
        }
    }

    /// Hides deleted keys. Compactions remove them in any order, so those that are left may have gaps.
    pub(super) fn add_deletions(&mut self, deletions: &[Deletion]) {
        let is_relevant = |deletion: &&Deletion| deletion.end > self.keys.start && deletion.start < self.keys.end;
        self.deletions.extend(deletions.iter().filter(is_relevant).cloned());

        while let Some(deletion) = self.deletions.iter().find(|deletion| deletion.contains(&self.keys.start)) {
            self.keys.start.clone_from(&deletion.end);
        }
        self.deletions.retain(|deletion| deletion.end > self.keys.start);
    }

    /// Takes the message if it belongs to the batch. Breaks if the batch ends here.
    pub(super) fn offer(&mut self, key: &[u8], value: Bytes) -> ControlFlow<()> {
        let Some((topic, id)) = parse_key(key) else { return ControlFlow::Continue(()) };
        let is_deleted = key < &self.keys.start[..]
            || self.deletions.iter().any(|deletion| &deletion.start[..] <= key && key < &deletion.end[..]);
        if topic != self.topic || id < self.next_id || is_deleted {
            return ControlFlow::Continue(());
        }

        let follows_gap =
            self.deletions.iter().any(|deletion| deletion.end > self.previous_key && &deletion.end[..] <= key);
        if follows_gap && !self.batch.try_skip_gap() {
            return ControlFlow::Break(());
        }

        self.batch.push(decode_message(id, value));
        self.next_id = id.saturating_add(1);
        key.clone_into(&mut self.previous_key);
        if self.batch.is_full() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}
