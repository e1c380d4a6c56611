//! The changes of one revision: the unit of the change log, which is never split.

use bytes::Bytes;
use eyrie_basics::UnixMillis;
use eyrie_disk::snapshot::{SnapshotFile, is_bump};
use eyrie_milvus_formats::census::Census;
use eyrie_state::{LeaseId, Position, Revision, record};

/// All changes of one revision, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevisionChanges {
    pub revision: Revision,
    /// When the backup received the revision; never earlier than the change itself.
    pub received_at: UnixMillis,
    /// The revision's changes; at least one.
    pub events: Vec<Event>,
}

/// One change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A key was written.
    Put {
        key: Bytes,
        /// The key's value; may be empty.
        value: Bytes,
        /// Revision that created the key.
        create_revision: Revision,
        /// Number of writes since creation, including this one.
        version: i64,
        /// The attached lease; 0 for none.
        lease: LeaseId,
    },
    /// A key was deleted.
    Delete { key: Bytes },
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

/// Visits the complete history in a snapshot file, revision by revision, oldest first. For changes before the last
/// compaction, only the last one of each key exists, so these revisions may be incomplete.
///
/// # Errors
/// A record is invalid.
pub fn read_history(file: &SnapshotFile, mut visit: impl FnMut(RevisionChanges)) -> Result<(), eyrie_disk::Error> {
    let mut pending: Option<RevisionChanges> = None;
    file.history::<eyrie_disk::Error>(|at: Position, tombstone, bytes| {
        let revision = at.revision();
        let events = if is_bump(bytes) { Vec::new() } else { vec![event(bytes, tombstone)] };
        match &mut pending {
            Some(open) if open.revision == revision => open.events.extend(events),
            _ => {
                let next = RevisionChanges { revision, received_at: UnixMillis::default(), events };
                if let Some(complete) = pending.replace(next) {
                    visit(complete);
                }
            }
        }
        Ok(())
    })?;
    if let Some(complete) = pending {
        visit(complete);
    }
    Ok(())
}

fn event(bytes: &[u8], tombstone: bool) -> Event {
    let bytes = Bytes::copy_from_slice(bytes);
    // validated by `SnapshotFile::history`
    let view = record::view_valid(&bytes);
    if tombstone {
        return Event::Delete { key: bytes.slice(view.key) };
    }
    Event::Put {
        key: bytes.slice(view.key),
        value: bytes.slice(view.value),
        create_revision: Revision(view.create_revision),
        version: view.version,
        lease: view.lease,
    }
}
