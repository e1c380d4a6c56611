//! What a restore does not bring back.

use std::fmt;

use eyrie_catalog::UnixMillis;
use eyrie_catalog::record::QueueWindow;
use eyrie_milvus_formats::transform::LostWindow;
use eyrie_text::printable;

use super::ChangeWarning;
use crate::wording::plural;

/// Data that a restore leaves out.
#[derive(Debug, Clone)]
pub enum Loss {
    /// Later revisions, or objects that the point in time is known to lack, as the catalog describes them.
    OfCatalog(String),
    /// The unflushed writes after the end of the row log, which is earlier than the point in time.
    LaterWrites(UnixMillis),
    /// So many inserts and deletes after a change that is not replayed.
    AfterChange(ChangeWarning, u64),
    /// Objects of one collection.
    Objects(IncompleteCollection),
    /// A Milvus in the same store.
    Instance {
        /// The instance's `etcd.rootPath`.
        root: String,
        /// The number of its keys.
        key_count: u64,
        /// Whether the archive has its objects, so that it is only not selected.
        has_objects: bool,
    },
    /// The writes that one collection had only in the message queue.
    Unflushed {
        /// The collection, and when they began.
        window: LostWindow,
        /// The period of the writes, in milliseconds.
        behind_ms: u64,
    },
    /// Deletes that no checkpoint proves to be in the archive.
    Deletes {
        /// The period of the deletes.
        window: QueueWindow,
        /// Whether the old queue can belong to the point in time.
        may_keep_queue: bool,
    },
}

/// A collection that cannot be loaded, because required objects are missing or wrong.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IncompleteCollection {
    pub name: String,
    /// The number of those objects.
    pub count: u64,
    /// The rows of the segments that lack them.
    pub rows: u64,
    /// The deletes of those segments.
    pub deletes: u64,
    /// The first of them, each with its fault.
    pub examples: Vec<(String, String)>,
}

impl fmt::Display for IncompleteCollection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let examples: Vec<String> =
            self.examples.iter().map(|(path, fault)| format!("{} ({fault})", printable(path))).collect();
        write!(f, "{} is missing {}: {}", printable(&self.name), plural(self.count, "object"), examples.join(", "))?;
        match self.count - examples.len() as u64 {
            0 => {}
            more => write!(f, " and {more} more")?,
        }

        let counts = [(self.rows, "row"), (self.deletes, "delete")].into_iter().filter(|(count, _)| *count > 0);
        let counts: Vec<String> = counts.map(|(count, unit)| plural(count, unit)).collect();
        if counts.is_empty() { Ok(()) } else { write!(f, "; the affected segments contain {}", counts.join(" and ")) }
    }
}
