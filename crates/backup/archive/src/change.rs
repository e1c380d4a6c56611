//! The changes of one revision: the unit of the change log, which is never split.

use bytes::Bytes;
use eyrie_basics::UnixMillis;
use eyrie_milvus_formats::census::Census;
use eyrie_state::{LeaseId, Revision};

/// All changes of one revision, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevisionChanges {
    /// The revision.
    pub revision: Revision,
    /// When the backup received the revision; never earlier than the change itself.
    pub received_at: UnixMillis,
    /// Its changes; at least one.
    pub events: Vec<Event>,
}

/// One change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A key was written.
    Put {
        /// The key.
        key: Bytes,
        /// Its value; may be empty.
        value: Bytes,
        /// Revision that created the key.
        create_revision: Revision,
        /// Number of writes since creation, including this one.
        version: i64,
        /// The attached lease; 0 for none.
        lease: LeaseId,
    },
    /// A key was deleted.
    Delete {
        /// The key.
        key: Bytes,
    },
}

impl Event {
    /// The changed key.
    pub fn key(&self) -> &Bytes {
        match self {
            Event::Put { key, .. } | Event::Delete { key } => key,
        }
    }

    /// Applies the change to a census of collections.
    pub fn apply_to(&self, census: &mut Census) {
        match self {
            Event::Put { key, value, .. } => census.put(key, value),
            Event::Delete { key } => census.delete(key),
        }
    }

    /// The value; `None` for a deletion.
    pub fn value(&self) -> Option<&Bytes> {
        match self {
            Event::Put { value, .. } => Some(value),
            Event::Delete { .. } => None,
        }
    }
}

impl RevisionChanges {
    /// Total bytes of keys and values.
    pub fn weight(&self) -> usize {
        self.events.iter().map(|event| event.key().len() + event.value().map_or(0, Bytes::len)).sum()
    }
}
