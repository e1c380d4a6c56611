//! The Milvus instances with keys in a timeline, and whether their objects are backed up.
//!
//! An archive contains all keys of an etcd cluster, but only the objects of the Milvus instances that its source names.
//! If several instances share a cluster, the others are restored without objects, and the user must be informed.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::catalog::Timeline;

/// A Milvus instance and the extent of its backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Installation {
    /// The installation's `etcd.rootPath`.
    pub root: String,
    /// What the archive contains of it.
    pub archived: Archived,
}

/// Extent of the backup of a Milvus instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, strum::Display)]
#[serde(rename_all = "snake_case")]
pub enum Archived {
    /// The installation's keys and the objects that they reference.
    #[strum(to_string = "keys and objects")]
    KeysAndObjects,
    #[strum(to_string = "keys only")]
    KeysOnly,
}

/// The known Milvus instances of a timeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Installations {
    /// The instances, sorted by root path.
    pub known: Vec<Installation>,
    /// Whether the list is complete: the first release recorded only instances whose objects are mirrored.
    pub complete: bool,
}

impl Timeline {
    /// What the archive contains of the Milvus instance with this root path.
    pub fn archived(&self, root: &str) -> Archived {
        let roots = &self.source.milvus_roots;
        let named = roots.is_empty() || roots.iter().any(|known| known == root);
        if self.source.objects && named { Archived::KeysAndObjects } else { Archived::KeysOnly }
    }

    /// The Milvus instances known from the catalog.
    pub fn installations(&self) -> Installations {
        let recorded = self.fulls.values().filter_map(|full| full.taken.milvus_roots.as_ref());
        let mut roots: BTreeSet<&String> = recorded.flatten().collect();
        let complete = self.fulls.values().next_back().is_some_and(|full| full.taken.milvus_roots.is_some());
        if !complete {
            roots.extend(&self.source.milvus_roots);
        }
        Installations { complete, ..self.installations_at(roots.into_iter().cloned()) }
    }

    /// The Milvus instances with these root paths, where the complete list is known from the keys.
    pub fn installations_at(&self, roots: impl IntoIterator<Item = String>) -> Installations {
        let one = |root: String| Installation { archived: self.archived(&root), root };
        Installations { known: roots.into_iter().map(one).collect(), complete: true }
    }
}
