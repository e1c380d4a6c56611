//! The changes of Milvus's keys that the replay of a queue needs.

use std::collections::BTreeSet;

use eyrie_milvus_formats::ids::SegmentPath;
use eyrie_milvus_formats::imports::ImportCommit;
use eyrie_milvus_formats::{Key, QueueKind, Roots};
use eyrie_source::receipt::ReplaySummary;
use serde::{Deserialize, Serialize};

use crate::whole::live_keys::Edit;

/// The changes for one Milvus. They have no rows, so a restore of further members can be given them instead of the queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayKeys {
    /// Milvus's `etcd.rootPath`.
    pub(in crate::whole) root: String,
    /// The prefix of Woodpecker's keys. A Milvus that had another queue may not have one yet.
    #[serde(default)]
    woodpecker: Option<String>,
    /// The type of the rebuilt queue; `None` if the old one is kept.
    pub(in crate::whole) rebuilt: Option<QueueKind>,
    /// Keys to add, or to replace: new segments, and Woodpecker's logs.
    added: Vec<(String, Vec<u8>)>,
    /// The segments that get rows.
    pub(in crate::whole) replayed: BTreeSet<SegmentPath>,
    /// L0 segments to drop, because their deletes are replayed.
    pub(in crate::whole) superseded: BTreeSet<SegmentPath>,
    /// Segments to drop, because a truncate or the drop of their partition is replayed.
    #[serde(default)]
    pub(in crate::whole) removed: BTreeSet<SegmentPath>,
    /// The commits of imports that only the queue has.
    #[serde(default)]
    pub(in crate::whole) committed: Vec<ImportCommit>,
    /// The highest ID of Woodpecker's rebuilt logs.
    pub(in crate::whole) last_log_id: u64,
    /// The replayed writes, for the receipt.
    #[serde(default)]
    pub(in crate::whole) summary: Option<ReplaySummary>,
}

impl ReplayKeys {
    pub(super) fn new(roots: &Roots, rebuilt: Option<QueueKind>, added: &[(Key, Vec<u8>)]) -> Self {
        Self {
            root: roots.root.clone(),
            woodpecker: roots.woodpecker.clone(),
            rebuilt,
            added: added.iter().map(|(key, value)| (key.print(roots), value.clone())).collect(),
            ..Self::default()
        }
    }

    /// The roots of its Milvus, once that has the added keys.
    pub(in crate::whole) fn complete_roots(&self, roots: &Roots) -> Roots {
        Roots { woodpecker: self.woodpecker.clone().or_else(|| roots.woodpecker.clone()), ..roots.clone() }
    }

    /// The edits that add its keys to a Milvus that moves from `roots` to `new_roots`.
    pub(in crate::whole) fn edits(&self, roots: &Roots, new_roots: &Roots) -> Vec<Edit> {
        let roots = self.complete_roots(roots);
        let new_roots = roots.moved_to(new_roots.root.as_str());
        let add = |(key, value): &(String, Vec<u8>)| {
            let moved = Key::parse(&roots, key.as_bytes()).map_or_else(|_| key.clone(), |key| key.print(&new_roots));
            Edit { key: key.clone().into(), to: Some((moved.into(), value.clone().into())) }
        };
        self.added.iter().map(add).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_of_a_new_woodpecker_move_with_the_root() {
        let old = Roots::new("old");
        let new = Roots::new("new");
        let added = [(Key::Woodpecker("logs/dml_0".into()), Vec::new())];
        let keys = ReplayKeys::new(&old.clone().with_woodpecker_setting("own"), Some(QueueKind::Woodpecker), &added);

        let (moved, _) = keys.edits(&old, &new).remove(0).to.unwrap();
        assert_eq!(moved, "new/own/logs/dml_0");
    }
}
